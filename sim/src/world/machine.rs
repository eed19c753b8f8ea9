//! A machine with its own asynchronous runtime, whose clock moves only with the world's steps.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::runtime::{Builder, RngSeed, Runtime, UnhandledPanic};
use tokio::task::JoinHandle;

use crate::draw::Draw;
use crate::said;

/// A machine. It runs nothing before its start.
pub struct Machine {
    name: Arc<str>,
    software: Box<dyn FnMut() -> BoxFuture<'static, ()>>,
    draw: Draw,
    running: Option<Running>,
    /// Time that has passed since the last step.
    behind: Duration,
    /// Time after which the next step is due if no message arrives before.
    due: Duration,
    /// Time since a task has run.
    rested: Duration,
}

struct Running {
    runtime: Runtime,
    main: JoinHandle<()>,
    idle: Arc<Idle>,
}

impl Machine {
    /// Creates a machine that runs `software` at each start. `draw` decides the order of its tasks.
    pub fn new(name: &str, draw: Draw, software: impl FnMut() -> BoxFuture<'static, ()> + 'static) -> Machine {
        let (running, behind, due, rested) = Default::default();
        Machine { name: Arc::from(name), software: Box::new(software), draw, running, behind, due, rested }
    }

    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Whether its software has ended.
    pub fn is_finished(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.main.is_finished())
    }

    /// Starts the software, after ending all running tasks. Panics if the operating system has no memory for a runtime.
    pub fn start(&mut self) {
        self.stop();
        let idle = Arc::new(Idle::default());
        let (parked, polled) = (Arc::clone(&idle), Arc::clone(&idle));
        let seed: Vec<u8> = (0..4).flat_map(|_| self.draw.bits().to_le_bytes()).collect();
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&seed))
            .unhandled_panic(UnhandledPanic::ShutdownRuntime)
            .on_thread_park(move || parked.set())
            .on_before_task_poll(move |_| polled.has_worked.store(true, Ordering::Relaxed))
            .build()
            .expect("a runtime");
        (self.behind, self.due, self.rested) = Default::default();
        let main = runtime.spawn((self.software)());
        self.running = Some(Running { runtime, main, idle });
    }

    /// Ends all tasks immediately and drops their data.
    pub fn stop(&mut self) {
        said::speaks(&self.name);
        self.running = None;
    }

    /// Lets `time` pass. The tasks run at once if the machine has mail, otherwise after a pause: in most steps no timer
    /// is due, and tokio does not tell when the next one is. The pause grows while the machine has nothing to do. So
    /// timers fire a little late, as on a busy machine.
    pub fn pass(&mut self, time: Duration, has_mail: bool) {
        self.behind += time;
        if !has_mail && self.behind < self.due {
            return;
        }
        let behind = std::mem::take(&mut self.behind);
        self.step(behind);
        let has_worked = |running: &Running| running.idle.has_worked.swap(false, Ordering::Relaxed);
        self.rested = if self.running.as_ref().is_some_and(has_worked) { Duration::ZERO } else { self.rested + behind };
        let longest = (self.rested.as_millis() as u64 / 2).clamp(BUSY_PAUSE_MS, IDLE_PAUSE_MS);
        self.due = Duration::from_millis(1 + self.draw.below(longest));
    }

    /// Moves the clock forward and runs all tasks until each waits for a later time or for another machine. Panics if a
    /// task panics.
    pub fn step(&mut self, time: Duration) {
        let Some(Running { runtime, idle, .. }) = &self.running else { return };
        said::speaks(&self.name);
        runtime.block_on(async {
            tokio::time::advance(time).await;
            idle.wait().await;
        });
    }
}

/// Longest time between two steps of a machine that has just worked, and of an idle one, in milliseconds.
const BUSY_PAUSE_MS: u64 = 4;
const IDLE_PAUSE_MS: u64 = 32;

/// Whether all tasks of a runtime wait.
#[derive(Default)]
struct Idle {
    is_idle: AtomicBool,
    /// Whether a task has run since the machine last looked.
    has_worked: AtomicBool,
    waiting: Mutex<Option<Waker>>,
}

impl Idle {
    /// The runtime calls this when all its tasks wait. It would then move its clock to the next timer, so this function
    /// wakes the step to prevent that.
    fn set(&self) {
        self.is_idle.store(true, Ordering::Relaxed);
        if let Some(waiting) = &*self.waiting.lock().unwrap_or_else(PoisonError::into_inner) {
            waiting.wake_by_ref();
        }
    }

    fn wait(&self) -> impl Future<Output = ()> {
        self.is_idle.store(false, Ordering::Relaxed);
        std::future::poll_fn(|context| {
            if self.is_idle.load(Ordering::Relaxed) {
                return Poll::Ready(());
            }
            let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            if !waiting.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                *waiting = Some(context.waker().clone());
            }
            Poll::Pending
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn timers_fire_in_their_own_step() {
        let fired = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&fired);
        let mut machine = Machine::new("n1", Draw::new(1, "test"), move || {
            let log = Arc::clone(&log);
            Box::pin(async move {
                for after in [3, 1, 500] {
                    tokio::time::sleep(after * MS).await;
                    log.lock().unwrap().push(after);
                }
            })
        });
        machine.step(MS);
        assert!(!machine.is_running(), "nothing was started");
        machine.start();
        let mut seen = Vec::new();
        for _ in 0..600 {
            machine.step(MS);
            seen.push(fired.lock().unwrap().len());
        }
        let steps_until = |count| seen.iter().position(|seen| *seen == count).unwrap() + 1;
        // The software starts in the first step.
        assert_eq!([1, 2, 3].map(steps_until), [4, 5, 505]);
        assert!(machine.is_finished());
        machine.stop();
        assert!(!machine.is_running());
    }

    #[test]
    fn an_idle_machine_skips_steps_and_its_timers_are_never_early() {
        for (wait, latest) in [(1, 5), (7, 11), (40, 60), (5000, 5032)] {
            let software =
                move || -> BoxFuture<'static, ()> { Box::pin(async move { tokio::time::sleep(wait * MS).await }) };
            let mut machine = Machine::new("n1", Draw::new(1, "test"), software);
            machine.start();
            machine.pass(MS, false);
            let (mut passed, mut steps) = (0, 0);
            while !machine.is_finished() {
                machine.pass(MS, false);
                passed += 1;
                steps += u32::from(machine.behind.is_zero());
            }
            assert!((wait..=latest).contains(&passed), "a timer of {wait} ms fired after {passed} ms");
            assert!(steps <= 20 + wait / 12, "{steps} steps in {wait} ms");
        }
    }
}
