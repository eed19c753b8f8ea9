//! The content of a checkpoint, read in pages while other work continues.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::Checkpoint;
use crate::state::engine::Engine;
use crate::state::size::SizeCounter;
use crate::state::{Pair, Site, StateMeta, StateSize, VersionedValue};
use holdfast_base::records::schema;
use holdfast_base::runtime::{Offload, Pool};

/// Approximate size of the keys and values in a page, in bytes.
const PAGE_BYTES: usize = 1 << 20;

/// The keys and values of a checkpoint. Its files are kept while this exists.
pub struct CheckpointReader {
    engine: Engine,
    offload: Offload,
    meta: StateMeta,
    counted: SizeCounter,
    /// `None` for the open state, whose pages fail if it changes.
    checkpoint: Option<Checkpoint>,
}

impl CheckpointReader {
    /// Opens a checkpoint for reading.
    pub async fn open(offload: &Offload, checkpoint: Checkpoint) -> io::Result<CheckpointReader> {
        let manifest = checkpoint.manifest();
        let engine =
            Engine::open_read_only(manifest.engine, checkpoint.disk(), offload, checkpoint.directory()).await?;
        let (meta, counted) = (manifest.meta.clone(), checkpoint.size_counter().clone());
        Ok(CheckpointReader { engine, offload: offload.clone(), meta, counted, checkpoint: Some(checkpoint) })
    }

    /// Reads an open state that nothing writes to. This needs no new file.
    pub(crate) async fn of_engine(offload: &Offload, engine: Engine) -> io::Result<CheckpointReader> {
        let reader = engine.clone();
        let meta = offload.run(Pool::State, move || reader.meta()).await?;
        Ok(CheckpointReader {
            engine,
            offload: offload.clone(),
            meta,
            counted: SizeCounter::default(),
            checkpoint: None,
        })
    }

    pub fn meta(&self) -> &StateMeta {
        &self.meta
    }

    /// Returns the pairs from `from` on, in order, that fit into a page; empty if there are no more.
    pub async fn read_page(&self, from: Vec<u8>) -> io::Result<Vec<Pair>> {
        let engine = self.engine.clone();
        let read = move || {
            let (mut pairs, mut bytes) = (Vec::new(), 0);
            engine.visit(&from, &END, &mut |key, revision, value| {
                bytes += key.len() + value.len();
                let found = VersionedValue { revision, value: Bytes::copy_from_slice(value) };
                pairs.push((Bytes::copy_from_slice(key), found));
                if bytes < PAGE_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            Ok(pairs)
        };
        self.offload.run(Pool::State, read).await
    }

    /// Replaces the content of `page` by the next pairs from `from` on, in order, as written by `put`. Returns the
    /// page and the key at which the next page begins, or `None` if this was the last page.
    pub async fn write_page(
        &self,
        from: Vec<u8>,
        mut page: Vec<u8>,
        put: fn(&mut Vec<u8>, &[u8], &[u8]),
    ) -> io::Result<(Vec<u8>, Option<Vec<u8>>)> {
        let (engine, open_at) = (self.engine.clone(), self.checkpoint.is_none().then_some(self.meta.applied));
        let write = move || {
            let mut next = None;
            page.clear();
            engine.visit(&from, &END, &mut |key, _, value| {
                put(&mut page, key, value);
                if page.len() < PAGE_BYTES {
                    return ControlFlow::Continue(());
                }
                next = Some(schema::key_after(key));
                ControlFlow::Break(())
            })?;
            match open_at {
                Some(applied) if engine.meta()?.applied != applied => Err(io::Error::other("the state has changed")),
                _ => Ok((page, next)),
            }
        };
        self.offload.run(Pool::State, write).await
    }

    /// Returns the value of `key`.
    pub async fn get(&self, key: Bytes) -> io::Result<Option<Bytes>> {
        let engine = self.engine.clone();
        self.offload.run(Pool::State, move || Ok(engine.get(&key)?.map(|found| found.value))).await
    }

    /// Returns the standing in replication at this checkpoint.
    pub async fn site(&self) -> io::Result<Site> {
        let (engine, meta) = (self.engine.clone(), self.meta.clone());
        self.offload.run(Pool::State, move || Site::read(&engine, &meta)).await
    }

    /// Passes key, revision and value of the pairs in `from..to` to `visit`, until that returns `Break`. `to` is `None`
    /// for the end of all keys. Returns `found`, in which `visit` collects its results.
    pub async fn scan_range<T: Send + 'static>(
        &self,
        (from, to): (Bytes, Option<Bytes>),
        mut found: T,
        visit: impl Fn(&mut T, &[u8], u64, &[u8]) -> ControlFlow<()> + Send + 'static,
    ) -> io::Result<T> {
        let engine = self.engine.clone();
        let read = move || {
            let to = to.as_deref().unwrap_or(&END);
            engine.visit(&from, to, &mut |key, revision, value| visit(&mut found, key, revision, value))?;
            Ok(found)
        };
        self.offload.run(Pool::State, read).await
    }

    /// Returns the number and size of all pairs. Reads all of them, unless an earlier checkpoint was counted.
    pub async fn state_size(&self) -> io::Result<StateSize> {
        if let Some(known) = self.counted.total() {
            return Ok(known);
        }
        let (mut from, mut extent) = (Vec::new(), StateSize::default());
        loop {
            let engine = self.engine.clone();
            let read = move || {
                let (mut last, mut found) = (None, StateSize::default());
                engine.visit(&from, &END, &mut |key, _, value| {
                    found.insert(key, value);
                    if found.bytes < COUNT_BYTES {
                        return ControlFlow::Continue(());
                    }
                    last = Some(schema::key_after(key));
                    ControlFlow::Break(())
                })?;
                io::Result::Ok((last, found))
            };
            let (last, found) = self.offload.run(Pool::State, read).await?;
            extent = extent.plus(found);
            match last {
                Some(next) => from = next,
                None => break,
            }
        }
        self.counted.set_total(extent);
        Ok(extent)
    }

    /// Drops the known extent because it was wrong; the next call counts again.
    pub fn reset_state_size(&self) {
        self.counted.reset();
    }
}

/// A key after every possible key.
const END: [u8; 8] = [0xff; 8];

/// Number of bytes to count before other tasks on the same thread may run.
const COUNT_BYTES: u64 = 64 << 20;
