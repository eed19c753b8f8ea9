//! Lets callers share a read index: those that arrive while a quorum confirms the leadership share the next confirmation.

use std::future::Future;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::error::ReadIndexError;
use holdfast_base::sync::Mutex;

/// Maximum number of times that other tasks may run before the shared work begins.
const TURNS_MAX: usize = 8;

/// Collects callers that need a read index.
#[derive(Clone, Default)]
pub struct ReadBatcher<T>(Arc<Mutex<WaiterQueue<T>>>);

#[derive(Default)]
struct WaiterQueue<T> {
    running: bool,
    waiters: Vec<oneshot::Sender<Result<T, ReadIndexError>>>,
    /// Number of callers that the last confirmation has served.
    last_round: usize,
}

impl<T> WaiterQueue<T> {
    fn expects_company(&self) -> bool {
        self.last_round.max(self.waiters.len()) > 1
    }
}

impl<T: Clone + Send + 'static> ReadBatcher<T> {
    /// Returns a read index that `confirm` has obtained after this call began. One `confirm` serves many callers.
    pub async fn get<F, Fut>(&self, confirm: F) -> Result<T, ReadIndexError>
    where
        F: Fn() -> Fut + Send + 'static,
        Fut: Future<Output = Result<T, ReadIndexError>> + Send,
    {
        let (sender, receiver) = oneshot::channel();
        let start = {
            let mut waiting = self.lock();
            waiting.waiters.push(sender);
            !std::mem::replace(&mut waiting.running, true)
        };
        if start {
            let batcher = self.clone();
            tokio::spawn(async move { batcher.run(confirm).await });
        }
        receiver.await.unwrap_or_else(|_| Err(ReadIndexError("the node is stopping".into())))
    }

    async fn run<F, Fut>(self, confirm: F)
    where
        F: Fn() -> Fut + Send + 'static,
        Fut: Future<Output = Result<T, ReadIndexError>> + Send,
    {
        // If this task is aborted, the waiting callers get an error, and the next caller starts a new task.
        let mut running = RunGuard(Some(self.clone()));
        loop {
            // A lone client would wait for turns in which nobody comes.
            if self.lock().expects_company() {
                gather_callers(|| self.lock().waiters.len()).await;
            }
            let waiters = {
                let mut waiting = self.lock();
                if waiting.waiters.is_empty() {
                    waiting.running = false;
                    // Cleared under the lock: later callers start a new task.
                    running.0 = None;
                    return;
                }
                waiting.last_round = waiting.waiters.len();
                std::mem::take(&mut waiting.waiters)
            };
            let answer = confirm().await;
            for waiter in waiters {
                let _ = waiter.send(answer.clone());
            }
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, WaiterQueue<T>> {
        self.0.lock()
    }
}

/// Lets other tasks run while that raises the `count` of callers: a confirmation or an entry costs every node more work
/// than a request does.
pub(crate) async fn gather_callers(count: impl Fn() -> usize) {
    let mut asking = 0;
    for _ in 0..TURNS_MAX {
        tokio::task::yield_now().await;
        let now = count();
        if now == asking {
            break;
        }
        asking = now;
    }
}

/// `None` once the task has ended normally.
struct RunGuard<T>(Option<ReadBatcher<T>>);

impl<T> Drop for RunGuard<T> {
    fn drop(&mut self) {
        if let Some(batcher) = &self.0 {
            let mut waiting = batcher.0.lock();
            waiting.running = false;
            waiting.waiters.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn callers_share_a_confirmation_that_began_after_their_calls() {
        let batcher = ReadBatcher::<u64>::default();
        let (rounds, gate) = (Arc::new(AtomicU64::new(0)), Arc::new(Semaphore::new(0)));
        let confirm = {
            let (rounds, gate) = (Arc::clone(&rounds), Arc::clone(&gate));
            move || {
                let (round, gate) = (rounds.fetch_add(1, Ordering::SeqCst), Arc::clone(&gate));
                async move {
                    gate.acquire().await.expect("an open gate").forget();
                    Ok(round)
                }
            }
        };
        let ask = || {
            let (batcher, confirm) = (batcher.clone(), confirm.clone());
            tokio::spawn(async move { batcher.get(confirm).await })
        };
        let first = ask();
        while rounds.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        let late: Vec<_> = (0..50).map(|_| ask()).collect();
        while batcher.lock().waiters.len() < late.len() {
            tokio::task::yield_now().await;
        }
        gate.add_permits(2);
        assert_eq!(first.await.expect("joined"), Ok(0));
        for caller in late {
            assert_eq!(caller.await.expect("joined"), Ok(1), "a round that began before the call does not count");
        }
        assert_eq!(rounds.load(Ordering::SeqCst), 2);
    }

    /// A caller that arrives when the task ends must get an answer too.
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_task_that_ends_drops_no_caller() {
        let batcher = ReadBatcher::<u64>::default();
        let ask = |_| {
            let batcher = batcher.clone();
            tokio::spawn(async move {
                for _ in 0..20_000 {
                    assert_eq!(batcher.get(|| std::future::ready(Ok(1))).await, Ok(1));
                }
            })
        };
        for caller in (0..8).map(ask).collect::<Vec<_>>() {
            caller.await.expect("every caller gets an index");
        }
    }

    /// The caller takes the lock directly after the task has released it. This is rare with [`ReadBatcher::get`] alone.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_task_that_has_ended_leaves_the_next_caller_in_the_queue() {
        for _ in 0..300 {
            let batcher = ReadBatcher::<u64>::default();
            batcher.lock().running = true;
            let task = tokio::spawn(batcher.clone().run(|| std::future::ready(Ok(1))));
            loop {
                let mut waiting = batcher.lock();
                if !waiting.running {
                    waiting.waiters.push(oneshot::channel().0);
                    break;
                }
            }
            task.await.expect("joined");
            assert_eq!(batcher.lock().waiters.len(), 1);
        }
    }
}
