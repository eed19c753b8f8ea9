//! Reports reads, commits and cache hits to a simulation, which checks the server's rules with them
//! (`docs/simulation-reference.md`, "Rules inside the server"). Without the feature `mutants` both macros add no code.

/// Calls a function of this module: `observe!(read_key(state, key))`, or `observe!(let tag = proposing(&body))`.
#[cfg(feature = "mutants")]
#[macro_export]
macro_rules! observe {
    (let $variable:ident = $function:ident $arguments:tt) => {
        let $variable = $crate::observer::$function $arguments;
    };
    ($function:ident $arguments:tt) => {
        if $crate::observer::is_observed() {
            $crate::observer::$function $arguments;
        }
    };
}

/// Does nothing in this build.
#[cfg(not(feature = "mutants"))]
#[macro_export]
macro_rules! observe {
    ($($call:tt)*) => {};
}

/// Returns a future whose events belong together, such as a request or one step of a job.
#[cfg(feature = "mutants")]
#[macro_export]
macro_rules! in_scope {
    ($name:expr, boxed $work:expr) => {
        $crate::observer::in_boxed_scope($name, $work)
    };
    ($name:expr, $work:expr) => {
        $crate::observer::ScopedFuture::new($name, $work)
    };
}

/// Returns the future itself in this build.
#[cfg(not(feature = "mutants"))]
#[macro_export]
macro_rules! in_scope {
    ($name:expr, boxed $work:expr) => {
        $work
    };
    ($name:expr, $work:expr) => {
        $work
    };
}

#[cfg(feature = "mutants")]
pub use simulated::*;

#[cfg(feature = "mutants")]
mod simulated {
    use std::cell::{Cell, RefCell};
    use std::collections::BTreeMap;
    use std::ops::ControlFlow;
    use std::pin::Pin;
    use std::sync::Arc;
    use std::task::{Context, Poll};

    use futures_util::future::BoxFuture;

    use crate::command::{ApplyResult, Batch, CommandBody, Write};
    use crate::state::State;
    use crate::state::engine::Changes;
    use crate::{ProposeError, Raft};
    use holdfast_base::records::schema;

    /// Receives the events of all nodes of a simulation.
    pub trait Observer {
        fn on_event(&self, scope: Option<Scope>, event: &Event<'_>);
        /// Returns whether the proposal that was just answered must end with an unknown outcome.
        fn loses_answer(&self) -> bool {
            false
        }
    }

    /// A request, or one step of a job.
    #[derive(Clone, Copy, Debug)]
    pub struct Scope {
        pub id: u64,
        /// `request`, or the Rust path of a job's function.
        pub name: &'static str,
    }

    pub enum Event<'a> {
        /// An attempt of a request begins, before its read index.
        RequestArrives(&'a Raft),
        /// The attempt begins to read. `open` decrypts the value of a key.
        RequestReads {
            raft: &'a Raft,
            path: &'a str,
            has_read_index: bool,
            open: Decrypter,
        },
        /// `number` counts all reads of the simulation.
        Read {
            number: u64,
            keys: ReadKeys,
        },
        /// A transaction has ended. It began before the read with the number `first_read`.
        Prepared {
            first_read: u64,
            batch: &'a Batch,
        },
        Proposing(Option<BatchTag>),
        Answered {
            raft: &'a Raft,
            tag: Option<BatchTag>,
            result: &'a Result<ApplyResult, ProposeError>,
        },
        Applied(BatchTag),
        /// A view has returned another revision of this key or prefix than the store has.
        StaleCache(&'a [u8]),
        ScopeEnds,
    }

    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum ReadKeys {
        Key(Vec<u8>),
        Range(Vec<u8>, Vec<u8>),
        /// A cached table of all keys with this prefix.
        Table(Vec<u8>),
    }

    pub type Decrypter = Arc<dyn Fn(&[u8], &[u8]) -> Option<Vec<u8>> + Send + Sync>;

    /// The end of a batch's first encrypted value, which a random nonce makes unique.
    pub type BatchTag = [u8; 16];

    /// The number of records and their highest revision. Each write changes one of them.
    pub type TableDigest = (usize, u64);

    thread_local! {
        static OBSERVERS: RefCell<Vec<Box<dyn Observer>>> = RefCell::default();
        static SCOPE: Cell<Option<Scope>> = const { Cell::new(None) };
        static SCOPES: Cell<u64> = const { Cell::new(0) };
        static READS: Cell<u64> = const { Cell::new(0) };
        /// The digest of each cached table and the index of its last comparison, by the table's address.
        static TABLES: RefCell<BTreeMap<usize, (Option<TableDigest>, u64)>> = RefCell::default();
    }

    /// Adds an observer for all nodes in this thread.
    pub fn add_observer(observer: impl Observer + 'static) {
        OBSERVERS.with_borrow_mut(|observers| observers.push(Box::new(observer)));
    }

    pub fn is_observed() -> bool {
        OBSERVERS.try_with(|observers| !observers.borrow().is_empty()).unwrap_or(false)
    }

    pub fn current_scope() -> Option<Scope> {
        SCOPE.get()
    }

    fn notify(scope: Option<Scope>, event: &Event<'_>) {
        OBSERVERS.with_borrow(|observers| observers.iter().for_each(|observer| observer.on_event(scope, event)));
    }

    pub fn report(event: Event<'_>) {
        notify(SCOPE.get(), &event);
    }

    pub fn request_arrives(raft: &Raft) {
        report(Event::RequestArrives(raft));
    }

    pub fn request_reads(raft: &Raft, path: &str, has_read_index: bool, open: Decrypter) {
        report(Event::RequestReads { raft, path, has_read_index, open });
    }

    pub(crate) fn next_read() -> u64 {
        READS.get()
    }

    pub(crate) fn prepared(first_read: u64, batch: &Batch) {
        report(Event::Prepared { first_read, batch });
    }

    fn read(state: &State, keys: ReadKeys) {
        // A loaded snapshot never changes.
        if state.inner().scratch_guard.is_none() {
            report_read(keys);
        }
    }

    fn report_read(keys: ReadKeys) {
        report(Event::Read { number: READS.replace(READS.get() + 1), keys });
    }

    pub(crate) fn read_key(state: &State, key: &[u8]) {
        read(state, ReadKeys::Key(key.to_vec()));
    }

    pub(crate) fn read_keys(state: &State, keys: &[bytes::Bytes]) {
        keys.iter().for_each(|key| read_key(state, key));
    }

    pub(crate) fn read_range(state: &State, from: &[u8], to: &[u8]) {
        read(state, ReadKeys::Range(from.to_vec(), to.to_vec()));
    }

    pub fn read_table(state: &State, prefixes: &[Vec<u8>]) {
        prefixes.iter().for_each(|prefix| read(state, ReadKeys::Table(prefix.clone())));
    }

    /// Reports the record that a lookup has found in a cached table; `None` if the record needs no check.
    pub fn read_table_record(key: Option<Vec<u8>>) {
        if let Some(key) = key {
            report_read(ReadKeys::Key(key));
        }
    }

    pub fn record_hit(state: &State, key: &[u8], revision: u64) {
        read_key(state, key);
        let stored = digest(state, [(key, schema::key_after(key))]);
        if !is_applying(state) && stored.is_some_and(|stored| stored != (1, revision)) {
            report(Event::StaleCache(key));
        }
    }

    /// Call this before the table is loaded, and pass the result to [`table_built`].
    pub fn table_digest(state: &State, prefixes: &[Vec<u8>]) -> Option<TableDigest> {
        digest(state, prefixes.iter().map(|prefix| (prefix.as_slice(), schema::prefix_end(prefix))))
    }

    pub fn table_built<D>(table: &Arc<D>, digest: Option<TableDigest>) {
        TABLES.with_borrow_mut(|tables| tables.insert(Arc::as_ptr(table).addr(), (digest, 0)));
    }

    pub fn table_hit<D>(state: &State, table: &Arc<D>, prefixes: &[Vec<u8>]) {
        let is_stale = TABLES.with_borrow_mut(|tables| match tables.get_mut(&Arc::as_ptr(table).addr()) {
            Some((loaded, compared)) if !is_applying(state) && *compared != state.applied() => {
                *compared = state.applied();
                table_digest(state, prefixes).zip(*loaded).is_some_and(|(stored, loaded)| stored != loaded)
            }
            _ => false,
        });
        if is_stale {
            report(Event::StaleCache(prefixes.first().map_or(&[], Vec::as_slice)));
        }
    }

    /// The store has the writes of an entry before the views are marked.
    fn is_applying(state: &State) -> bool {
        state.observed_index() > state.applied()
    }

    /// Returns `None` with RocksDB, whose reads would slow the simulation.
    fn digest<'a>(state: &State, ranges: impl IntoIterator<Item = (&'a [u8], Vec<u8>)>) -> Option<TableDigest> {
        let engine = Some(state.inner().engine()).filter(|engine| is_observed() && engine.never_blocks())?;
        let (mut count, mut highest) = (0, 0);
        for (from, to) in ranges {
            let visited = engine.visit(from, &to, &mut |_, revision, _| {
                (count, highest) = (count + 1, revision.max(highest));
                ControlFlow::Continue(())
            });
            visited.ok()?;
        }
        Some((count, highest))
    }

    pub(crate) fn proposing(body: &CommandBody) -> Option<BatchTag> {
        let writes = if let CommandBody::Batch(batch) = body { batch.writes.as_slice() } else { &[] };
        let tag = writes.iter().find_map(|write| match write {
            Write::Put { key, value } if schema::is_encrypted(key) => value.last_chunk().copied(),
            _ => None,
        });
        report(Event::Proposing(tag));
        tag
    }

    pub(crate) fn answered(
        raft: &Raft,
        tag: Option<BatchTag>,
        result: Result<ApplyResult, ProposeError>,
    ) -> Result<ApplyResult, ProposeError> {
        report(Event::Answered { raft, tag, result: &result });
        let is_lost = OBSERVERS.with_borrow(|observers| observers.iter().any(|observer| observer.loses_answer()));
        if is_lost { Err(ProposeError::timed_out()) } else { result }
    }

    pub(crate) fn applied(changes: &Changes) {
        let tags = changes.values().flatten().filter_map(|written| written.value.last_chunk());
        tags.for_each(|tag| report(Event::Applied(*tag)));
    }

    pub fn in_boxed_scope<'a, T: 'a>(name: &'static str, work: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
        if is_observed() { Box::pin(ScopedFuture::new(name, work)) } else { work }
    }

    pub struct ScopedFuture<F> {
        scope: Scope,
        work: Pin<Box<F>>,
    }

    impl<F> ScopedFuture<F> {
        pub fn new(name: &'static str, work: F) -> ScopedFuture<F> {
            ScopedFuture { scope: Scope { id: SCOPES.replace(SCOPES.get() + 1), name }, work: Box::pin(work) }
        }
    }

    impl<F: Future> Future for ScopedFuture<F> {
        type Output = F::Output;

        fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
            let outer = SCOPE.replace(Some(self.scope));
            let polled = self.work.as_mut().poll(context);
            SCOPE.set(outer);
            polled
        }
    }

    impl<F> Drop for ScopedFuture<F> {
        fn drop(&mut self) {
            if is_observed() {
                notify(Some(self.scope), &Event::ScopeEnds);
            }
        }
    }
}
