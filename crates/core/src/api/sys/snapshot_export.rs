//! Writes the loaded snapshot as an archive for a restore, without the access that was taken away since its time.
//!
//! The differences go into a second scratch state, the *overlay*, in which an empty value deletes a record. The seal
//! and the keyring are the live ones, because the live keyring has encrypted the overlay.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::request::batch_key;
use crate::snapshots::loaded::{self, LoadedSnapshot};
use crate::snapshots::save::{PARTS, SUMS_CONTEXT, put_record};
use crate::snapshots::scratch::disk_error;
use holdfast_backend::logical::{Error, RawBody, Response, Result};
use holdfast_backend::token::keys;
use holdfast_base::archive::{FORMAT, Meta, Writer};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::Pool;
use holdfast_node::state::{UnsealedKeys, settings};
use holdfast_node::token_store::{self, imported};
use holdfast_raft::command::Write;
use holdfast_raft::scratch::ScratchState;
use holdfast_raft::sites::ReplicatedStep;
use holdfast_raft::state::{PageCursor, Pair, State};

/// Approximate size of one part of the response, in bytes.
const PART_BYTES: usize = 1 << 20;

struct Export {
    core: Core,
    unsealed: UnsealedKeys,
    loaded: Arc<LoadedSnapshot>,
    overlay: ScratchState,
}

/// The records of a snapshot with those of its overlay, in the order of their keys.
struct MergedRecords<'a> {
    snapshot: RecordQueue<'a>,
    overlay: RecordQueue<'a>,
    count: u64,
}

struct RecordQueue<'a> {
    pages: PageCursor<'a>,
    page: VecDeque<Pair>,
}

pub(super) async fn export(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let keeps_tokens = context.request.flag("keep_tokens")?.unwrap_or(false);
    let loaded = loaded::find(core, context.param())?;
    loaded.contents()?;
    let overlay = ScratchState::create(&core.raft).await.map_err(disk_error)?;
    let export =
        Export { core: core.clone(), unsealed: context.unsealed.clone(), loaded: Arc::clone(&loaded), overlay };
    let (parts, rest) = mpsc::channel(PARTS);
    tokio::spawn(async move {
        let outcome = tokio::select! {
            biased;
            () = parts.closed() => Ok(()),
            () = loaded.wait_until_unloaded() => Err(Error::Unavailable("the snapshot was unloaded".into())),
            outcome = export.run(keeps_tokens, &parts) => outcome,
        };
        if let Err(error) = outcome {
            tracing::warn!(%error, "exporting the loaded snapshot failed: the client's file is incomplete");
        }
    });
    let raw = RawBody { content_type: "application/gzip", body: Bytes::new(), status: 200 };
    Ok(Response { raw: Some(raw), rest: Some(rest), ..Response::default() })
}

impl Export {
    async fn run(mut self, keeps_tokens: bool, parts: &mpsc::Sender<Bytes>) -> Result<()> {
        let contents = self.loaded.contents()?;
        let snapshot = contents.state.state();
        if !keeps_tokens {
            self.update_tokens(&snapshot).await?;
        }
        for name in [batch_key::NAME, batch_key::ISSUERS, imported::SETTING] {
            let key = settings::key(name);
            self.copy_live_range(&snapshot, &key, &schema::key_after(&key)).await?;
        }
        // The keyring is read last, so that it has the keys of all other live records.
        self.copy_live_range(&snapshot, b"", &schema::prefix_end(&[Kind::ClusterSecret as u8])).await?;
        // After a restore, the live records would be from two states.
        loaded::find(&self.core, &self.loaded.id)?;
        self.send(&snapshot, contents.meta.clone(), parts).await
    }

    /// Revokes the tokens that are invalid today. The others get today's expiry, parent and remaining uses.
    async fn update_tokens(&mut self, snapshot: &State) -> Result<()> {
        let mut pages = snapshot.pages(&schema::key(Kind::Token, b""));
        while let Some(page) = pages.keys().await? {
            let (core, unsealed) = (&self.core, self.core.node.require_unsealed().await?);
            let mut txn = self.loaded.begin(core, &unsealed, NamespaceId::ROOT)?;
            let mut live = core.state.begin_in(&unsealed, NamespaceId::ROOT);
            for key in page {
                let Some(hash) = keys::parse_token(&key) else { continue };
                let Some(old) = token_store::get(&mut txn, &hash).await? else { continue };
                match core.access.valid_token_by_hash(&unsealed, &mut live, &hash).await?.map(|found| found.entry) {
                    Some(present) if present.accessor == old.accessor => {
                        if let Some(parent) = old.parent.filter(|_| present.parent.is_none()) {
                            txn.delete(keys::child(&parent, &hash));
                        }
                        if *present != old {
                            token_store::update(&mut txn, &hash, &old, &present);
                        }
                    }
                    _ => token_store::revoke(&mut txn, &unsealed.secrets.salt, &hash, &old),
                }
            }
            self.write(txn.into_batch().writes).await?;
        }
        Ok(())
    }

    /// Replaces the few records of `from..to` by the live ones.
    async fn copy_live_range(&mut self, snapshot: &State, from: &[u8], to: &[u8]) -> Result<()> {
        let old = snapshot.keys(from, to, usize::MAX).await?;
        let live = self.core.state.reader(NamespaceId::ROOT).scan(from, to, usize::MAX).await?;
        let mut writes: Vec<Write> = old.into_iter().map(|key| Write::Delete { key }).collect();
        writes.extend(live.into_iter().map(|(key, found)| Write::Put { key, value: found.value }));
        self.write(writes).await
    }

    async fn write(&mut self, mut writes: Vec<Write>) -> Result<()> {
        for write in &mut writes {
            if let Write::Delete { key } = write {
                *write = Write::Put { key: key.clone(), value: Bytes::new() };
            }
        }
        self.overlay.apply_steps(vec![ReplicatedStep::Write { writes, sealed: Vec::new() }]).await.map_err(disk_error)
    }

    /// Reads the records twice, because an archive begins with their size.
    async fn send(&self, snapshot: &State, mut meta: Meta, parts: &mpsc::Sender<Bytes>) -> Result<()> {
        let (runtime, overlay) = (&self.core.runtime, self.overlay.state());
        let mut records = MergedRecords::new(snapshot, &overlay);
        (meta.id, meta.size) = (format!("holdfast-{}-{}", meta.term, meta.index), 0);
        while let Some(part) = records.next_part().await? {
            meta.size += part.len() as u64;
            tokio::task::yield_now().await;
        }
        let own = meta.holdfast.get_or_insert_default();
        (own.format, own.keys) = (FORMAT, records.count);
        own.cluster_version = own.cluster_version.max(self.core.replication.data_version());
        own.cluster_id.clone_from(&self.unsealed.secrets.cluster.cluster_id);
        own.kinds = schema::NAMES.iter().map(|(kind, name)| (*kind as u8, name.to_string())).collect();

        let gone = |_| Error::Unavailable("the client has left".into());
        let mut writer = Writer::begin(&meta, self.loaded.contents()?.time.unwrap_or_else(|| runtime.clock.now()));
        let mut records = MergedRecords::new(snapshot, &overlay);
        while let Some(part) = records.next_part().await? {
            let write = move || {
                writer.write_state(&part);
                writer
            };
            writer = runtime.offload.run(Pool::Compute, write).await;
            let output = writer.take_output();
            if !output.is_empty() {
                parts.send(output).await.map_err(gone)?;
            }
        }
        let sums = writer.end_state();
        let sealed = self.unsealed.keyring.seal(&runtime.entropy, SUMS_CONTEXT, sums.as_bytes());
        parts.send(writer.finish(&sums, &sealed.into_bytes())).await.map_err(gone)?;
        // An empty part marks the end. Without it the client gets an error.
        parts.send(Bytes::new()).await.map_err(gone)
    }
}

impl<'a> MergedRecords<'a> {
    fn new(snapshot: &'a State, overlay: &'a State) -> MergedRecords<'a> {
        let queue = |state: &'a State| RecordQueue { pages: state.pages(b""), page: VecDeque::new() };
        MergedRecords { snapshot: queue(snapshot), overlay: queue(overlay), count: 0 }
    }

    /// Returns the next records in the form of an archive; `None` after the last.
    async fn next_part(&mut self) -> Result<Option<Vec<u8>>> {
        let mut part = Vec::new();
        while part.len() < PART_BYTES {
            let next_keys = [self.snapshot.next_key().await?, self.overlay.next_key().await?];
            let Some(key) = next_keys.into_iter().flatten().min() else { break };
            let value = match (self.snapshot.take(&key), self.overlay.take(&key)) {
                (_, Some(new)) => (!new.is_empty()).then_some(new),
                (old, None) => old,
            };
            if let Some(value) = value {
                put_record(&mut part, &key, &value);
                self.count += 1;
            }
        }
        Ok((!part.is_empty()).then_some(part))
    }
}

impl RecordQueue<'_> {
    async fn next_key(&mut self) -> Result<Option<Bytes>> {
        if self.page.is_empty() {
            self.page = self.pages.records().await?.unwrap_or_default().into();
        }
        Ok(self.page.front().map(|(key, _)| key.clone()))
    }

    /// Removes the next record if it has this key, and returns its value.
    fn take(&mut self, key: &Bytes) -> Option<Bytes> {
        self.page.front().filter(|(next, _)| next == key)?;
        self.page.pop_front().map(|(_, found)| found.value)
    }
}
