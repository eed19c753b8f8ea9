//! Moves heavy work off the runtime's worker threads, which Raft and all connections need.
//!
//! A [`Meter`] counts the bytes that a request has brought or read. Beyond [`INLINE_BYTES`], or after
//! [`Meter::leave_workers`], each poll of the request waits for a [slot](super::slots) of its account and runs beside
//! the workers. So no handler must know whether its loops are long.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use super::delay::hold_point;
use super::shares::TenantId;
use super::slots::{Account, Owner};
use super::{Offload, Runtime};

/// Work that is linear in this number of bytes takes less than a millisecond.
pub const INLINE_BYTES: usize = 64 * 1024;

/// The thread on which a poll runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Unmetered,
    Worker,
    Slot,
    /// Beside the workers but without a slot, for a [`shared`] section.
    Spare,
}

thread_local! {
    static PLACE: Cell<Place> = const { Cell::new(Place::Unmetered) };
    /// The count of the work that this thread polls.
    static BYTES: Cell<usize> = const { Cell::new(0) };
    /// Whether this poll has ended inside a [`shared`] section.
    static IS_SHARED: Cell<bool> = const { Cell::new(false) };
    static TENANT: Cell<Option<TenantId>> = const { Cell::new(None) };
}

/// Returns the tenant of the request that this thread polls. Its jobs in the pools count for that tenant.
pub(super) fn current_tenant() -> Option<TenantId> {
    TENANT.get()
}

/// Counts bytes that the caller is about to decode or search. Work that they make heavy leaves the workers first.
pub fn charge(bytes: usize) -> impl Future<Output = ()> {
    let total = BYTES.get().saturating_add(bytes);
    BYTES.set(total);
    yield_if(total > INLINE_BYTES && PLACE.get() == Place::Worker)
}

/// Runs a computation for a request. A long one waits for a slot first: each takes a thread, and hundreds starve Raft.
pub async fn run_in_slot(offload: &Offload, tenant: TenantId, is_long: bool, work: impl FnOnce()) {
    let mut _slot = None;
    if is_long && PLACE.get() == Place::Unmetered {
        _slot = Some(Box::pin(offload.slots().acquire(Account { owner: Owner::Answers(tenant), caller: b"" })).await);
    } else if is_long {
        charge(INLINE_BYTES + 1).await;
    }
    offload.run_on_this_thread(is_long, work);
}

/// Runs short work that waits for or holds something that other tenants need. Its polls wait for no slot, because a
/// tenant whose slots are busy would otherwise block all others.
pub async fn shared<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let poll = |context: &mut Context<'_>| {
        let polled = work.as_mut().poll(context);
        IS_SHARED.set(IS_SHARED.get() || polled.is_pending());
        polled
    };
    let output = poll_fn(poll).await;
    yield_if(PLACE.get() == Place::Spare).await;
    output
}

/// Unlike `yield_now`, this wakes the task at once, so it changes no order in a simulation.
fn yield_if(mut is_needed: bool) -> impl Future<Output = ()> {
    poll_fn(move |context| {
        if !std::mem::take(&mut is_needed) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// The costs of one attempt of a request.
pub struct Meter<'a> {
    runtime: &'a Runtime,
    bytes: usize,
    is_shared: bool,
    tenant: Option<TenantId>,
    /// The time of all polls beside the workers.
    pub slot_time: Duration,
}

impl<'a> Meter<'a> {
    /// `bytes` is the size of the request.
    pub fn new(runtime: &'a Runtime, bytes: usize) -> Meter<'a> {
        Meter { runtime, bytes, is_shared: false, tenant: None, slot_time: Duration::ZERO }
    }

    /// Makes all later polls run in slots.
    pub fn leave_workers(&mut self) {
        self.bytes = usize::MAX;
    }

    /// Runs a part of the request.
    pub async fn run<F: Future + Send>(&mut self, account: Account<'_>, mut work: Pin<&mut F>) -> F::Output
    where
        F::Output: Send,
    {
        self.tenant = account.owner.tenant();
        let while_light = |context: &mut Context<'_>| {
            if !self.is_heavy()
                && let Poll::Ready(output) = self.poll_at(Place::Worker, work.as_mut(), context)
            {
                return Poll::Ready(Some(output));
            }
            if self.is_heavy() { Poll::Ready(None) } else { Poll::Pending }
        };
        if let Some(output) = poll_fn(while_light).await {
            return output;
        }
        Box::pin(self.run_in_slots(account, work)).await
    }

    /// Runs work that has only one task, such as the background jobs, and so needs no slot. A poll runs beside the workers
    /// if the one before it has counted much.
    pub async fn run_without_slots<T>(mut self, mut work: Pin<&mut (dyn Future<Output = T> + Send + '_)>) -> T {
        poll_fn(|context| match std::mem::take(&mut self.bytes) > INLINE_BYTES {
            true => self.poll_beside_workers(Place::Slot, work.as_mut(), context),
            false => self.poll_at(Place::Worker, work.as_mut(), context),
        })
        .await
    }

    fn is_heavy(&self) -> bool {
        self.bytes > INLINE_BYTES
    }

    async fn run_in_slots<T: Send>(
        &mut self,
        account: Account<'_>,
        mut work: Pin<&mut (dyn Future<Output = T> + Send + '_)>,
    ) -> T {
        let slots = self.runtime.offload.slots();
        loop {
            let slot = if self.is_shared { None } else { Some(slots.acquire(account).await) };
            // A simulated poll takes no time. Here a scenario lets one last.
            if slot.is_some() && matches!(account.owner, Owner::Tenant(_)) {
                hold_point("tenant-slot").await;
            }
            let place = if slot.is_some() { Place::Slot } else { Place::Spare };
            let polled = poll_fn(|context| Poll::Ready(self.poll_beside_workers(place, work.as_mut(), context))).await;
            drop(slot);
            if let Poll::Ready(output) = polled {
                return output;
            }
            // The work has registered the waker of this task.
            let mut is_woken = false;
            poll_fn(|_| if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending }).await;
        }
    }

    fn poll_beside_workers<F: Future + ?Sized>(
        &mut self,
        place: Place,
        work: Pin<&mut F>,
        context: &mut Context<'_>,
    ) -> Poll<F::Output> {
        let (runtime, mut polled) = (self.runtime, Poll::Pending);
        let began = runtime.clock.boot();
        runtime.offload.run_on_this_thread(true, || polled = self.poll_at(place, work, context));
        self.slot_time += runtime.clock.boot().saturating_sub(began);
        polled
    }

    fn poll_at<F: Future + ?Sized>(
        &mut self,
        place: Place,
        work: Pin<&mut F>,
        context: &mut Context<'_>,
    ) -> Poll<F::Output> {
        let tenant = TENANT.replace(self.tenant);
        let _outer = OuterPoll(PLACE.replace(place), BYTES.replace(self.bytes), IS_SHARED.replace(false), tenant);
        let polled = work.poll(context);
        (self.bytes, self.is_shared) = (BYTES.get(), IS_SHARED.get());
        polled
    }
}

/// Restores the thread's variables, also after a panic.
struct OuterPoll(Place, usize, bool, Option<TenantId>);

impl Drop for OuterPoll {
    fn drop(&mut self) {
        PLACE.set(self.0);
        BYTES.set(self.1);
        IS_SHARED.set(self.2);
        TENANT.set(self.3);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const ACCOUNT: Account<'static> = Account { owner: Owner::Tenant(TenantId(1)), caller: b"a" };

    fn runtime() -> Runtime {
        Runtime { offload: Offload::inline(), ..Runtime::real() }
    }

    #[tokio::test]
    async fn work_leaves_the_workers_before_it_decodes_much() {
        let runtime = runtime();
        let work = async {
            charge(INLINE_BYTES - 1).await;
            assert!(PLACE.get() == Place::Worker);
            charge(1).await;
            assert!(PLACE.get() == Place::Slot);
        };
        Meter::new(&runtime, 1).run(ACCOUNT, pin!(work)).await;
        assert!(PLACE.get() == Place::Unmetered);
    }

    #[tokio::test]
    async fn a_long_answer_waits_only_for_those_of_its_tenant() {
        let offload = runtime().offload;
        let account = Account { owner: Owner::Answers(TenantId(1)), caller: b"" };
        let _busy = Vec::from_iter(std::iter::from_fn(|| offload.slots().acquire(account).now_or_never()));
        let runs = |tenant, is_long| run_in_slot(&offload, TenantId(tenant), is_long, || {}).now_or_never().is_some();
        assert_eq!([runs(1, true), runs(1, false), runs(2, true)], [false, true, true]);
    }

    #[tokio::test]
    async fn only_a_shared_section_continues_while_the_slots_are_busy() {
        let (runtime, (sender, receiver)) = (runtime(), tokio::sync::oneshot::channel());
        let (ended, mut has_ended) = tokio::sync::oneshot::channel();
        let work = pin!(async {
            shared(async { ended.send(receiver.await) }).await.unwrap();
            PLACE.get() == Place::Slot
        });
        let mut meter = Meter::new(&runtime, usize::MAX);
        let mut running = pin!(meter.run(ACCOUNT, work));
        assert_eq!(running.as_mut().now_or_never(), None);
        let busy = runtime.offload.slots().acquire(ACCOUNT).await;
        sender.send(()).unwrap();
        assert_eq!([(); 2].map(|()| running.as_mut().now_or_never()), [None, None]);
        assert!(has_ended.try_recv().is_ok());
        drop(busy);
        assert!(running.await);
    }
}
