//! Applies a restore, or a secondary's copy of its primary. Both replace the state like the installation of a snapshot.
//! The node may stop after each step. Until `CURRENT` is switched the old state is valid, and the entry is applied again.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::Bytes;

use super::StateMachine;
use crate::command::{ApplyResult, CommandBody, Write};
use crate::lineage;
use crate::sites::{FollowProgress, InstallCopy, Mode};
use crate::staged::StagedFile;
use crate::state::apply::{ENTRY_ALLOWANCE, ReplicationEvent};
use crate::state::engine::{Blocking, Changes, Engine, StateMeta};
use crate::state::shared::StateInner;
use crate::state::site::read_site_records;
use crate::state::{Hashes, VersionedValue};
use crate::types::Entry;
use holdfast_base::archive::pairs::PairReader;
use holdfast_base::records::{codec, schema};
use holdfast_base::runtime::Pool;
use holdfast_base::runtime::disk::File;
use holdfast_base::runtime::failpoint::{die_at, mark_if, plant};

/// The restore that an entry contains.
pub(super) struct Restore {
    file: StagedFile,
    origin: RestoreOrigin,
}

enum RestoreOrigin {
    /// An archive; `foreign` if it comes with other keys.
    Archive {
        foreign: bool,
    },
    Primary(Box<InstallCopy>),
}

impl Restore {
    /// Returns the restore in `entry`, if it is to be carried out. Otherwise it fails like any other command.
    pub(super) fn from_entry(entry: &Entry, shared: &StateInner) -> Option<Restore> {
        let openraft::EntryPayload::Normal(command) = &entry.payload else { return None };
        let (body, site) = (command.replaces_state().then(|| command.decode())?.ok()?, shared.site());
        let standing = &site.standing;
        match body {
            _ if body.epoch() != Some(site.epoch) => None,
            CommandBody::Restore { file, foreign, .. } if !standing.is_copy_read_only() => {
                Some(Restore { file, origin: RestoreOrigin::Archive { foreign } })
            }
            CommandBody::Adopt(adopt) => {
                let holds =
                    standing.mode == Mode::Secondary && adopt.turn == standing.turn && adopt.site.before == site.own;
                holds.then_some(Restore { file: adopt.file, origin: RestoreOrigin::Primary(adopt) })
            }
            _ => None,
        }
    }

    /// Returns whether the record under this key stays, whatever the file contains.
    fn keeps_record(&self, key: &[u8]) -> bool {
        match self.origin {
            RestoreOrigin::Archive { foreign } => {
                schema::kinds_kept_on_restore(foreign).iter().any(|kind| key.first() == Some(&(*kind as u8)))
            }
            RestoreOrigin::Primary(_) => schema::is_site_local(key),
        }
    }
}

impl StateMachine {
    /// Replaces the state by the content of the file.
    ///
    /// # Errors
    /// An I/O error; the state is then faulted.
    pub(super) async fn restore(&mut self, entry: &Entry, restore: Restore) -> io::Result<ApplyResult> {
        self.shared.check_fault()?;
        let restored = self.restore_now(entry, restore).await;
        restored.map_err(|error| self.shared.set_fault(error))
    }

    async fn restore_now(&mut self, entry: &Entry, restore: Restore) -> io::Result<ApplyResult> {
        let index = entry.log_id.index;
        let fetch =
            self.fetch.clone().ok_or_else(|| io::Error::other("this state has no function to fetch archives"))?;
        let file = fetch(restore.file).await?;
        let what = match restore.origin {
            RestoreOrigin::Archive { .. } => "restoring a snapshot archive",
            RestoreOrigin::Primary(_) => "installing a copy of the primary's data",
        };
        tracing::info!(index, bytes = restore.file.len, "{what}: it replaces the state of this node");
        let generation = self.generation + 1;
        let directory = self.home.create_generation_dir(generation).await?;
        let engine = Engine::create(&self.home, &directory).await?;
        let kept = match &restore.origin {
            RestoreOrigin::Archive { foreign } => self.preserved_records(*foreign).await?,
            RestoreOrigin::Primary(adopt) => self.site_records_for_copy(adopt).await?,
        };
        let mut meta = StateMeta {
            applied: Some(entry.log_id),
            membership: self.meta.membership.clone(),
            epoch: self.meta.epoch + 1,
            hashes: Hashes::default(),
            log_bytes: self.meta.log_bytes.saturating_add(ENTRY_ALLOWANCE),
        };
        self.fill_engine(&engine, &directory, &file, &restore, kept, &mut meta).await?;
        die_at("a restored state that is not switched to");
        self.switch_generation(engine, generation, &meta).await?;
        let site = self.shared.site();
        match (site.head(), site.standing.position()) {
            (Some(head), _) => {
                self.handle_event(ReplicationEvent::Shared { reign: head.position.reign, index, content: site.content })
            }
            (_, Some(at)) => self.handle_event(ReplicationEvent::Followed {
                reign: at.reign,
                index: at.index,
                content: site.content,
            }),
            _ => {}
        }
        Ok(ApplyResult { index, outcome: crate::command::Outcome::Done { more: false } })
    }

    /// Returns the records that the site has beside the new copy.
    async fn site_records_for_copy(&self, adopt: &InstallCopy) -> io::Result<BTreeMap<Bytes, Bytes>> {
        let engine = self.engine.clone();
        let own = self.home.offload.run(Pool::State, move || read_site_records(&engine)).await?;
        let mut own: BTreeMap<Bytes, Bytes> = own.into_iter().map(|(key, found)| (key, found.value)).collect();
        for write in adopt.site.writes.iter().filter(|write| schema::is_site_local(write.key())) {
            match write {
                Write::Put { key, value } => own.insert(key.clone(), value.clone()),
                Write::Delete { key } => own.remove(key),
            };
        }
        let followed =
            FollowProgress { position: adopt.at, is_final: false, diverged: false, current_at: Some(adopt.current_at) };
        own.insert(
            schema::key(schema::Kind::Replication, b""),
            codec::encode(&self.shared.site().standing.with_progress(followed)),
        );
        Ok(own)
    }

    /// Returns the records that a restore does not replace: the cluster's identity, its removed members, its version,
    /// and, unless the archive comes with other keys, its seal. So no node becomes sealed, and the current shares
    /// stay valid.
    async fn preserved_records(&self, foreign: bool) -> io::Result<BTreeMap<Bytes, Bytes>> {
        let engine = self.engine.clone();
        let read = move || {
            let mut kept = BTreeMap::new();
            let kinds = schema::kinds_kept_on_restore(foreign);
            plant!("restore-keeps-later", let kinds = [kinds, &[schema::Kind::Data]].concat().leak());
            for kind in kinds {
                let from = schema::key(*kind, b"");
                let pairs = engine.scan(&from, &schema::prefix_end(&from), usize::MAX)?;
                kept.extend(pairs.into_iter().map(|(key, found)| (key, found.value)));
            }
            Ok(kept)
        };
        self.home.offload.run(Pool::State, read).await
    }

    /// Writes all keys of the file except those of kept kinds, and then the kept records. All keys get the revision
    /// of this entry.
    async fn fill_engine(
        &self,
        engine: &Engine,
        directory: &Path,
        file: &File,
        restore: &Restore,
        kept: BTreeMap<Bytes, Bytes>,
        meta: &mut StateMeta,
    ) -> io::Result<()> {
        let revision = meta.index();
        let (is_foreign, len) = (matches!(restore.origin, RestoreOrigin::Archive { foreign: true }), restore.file.len);
        let (mut pairs, mut offset, mut unflushed) = (PairReader::default(), 0, 0);
        let mut changes: Changes =
            kept.into_iter().map(|(key, value)| (key, Some(VersionedValue { revision, value }))).collect();
        let mut bytes = 0;
        loop {
            while let Some((key, value)) = pairs.next_pair().map_err(io::Error::other)? {
                if is_foreign && key == schema::key(schema::Kind::Init, b"") {
                    lineage::merge_lineage(&mut changes, &value, revision);
                }
                if restore.keeps_record(&key) {
                    continue;
                }
                bytes += key.len() + value.len();
                // The value is copied, so that it does not keep the whole read buffer in memory.
                let value = Bytes::copy_from_slice(&value);
                changes.insert(Bytes::copy_from_slice(&key), Some(VersionedValue { revision, value }));
            }
            let at_end = offset >= len;
            if at_end || mark_if("restore-second-commit", bytes >= self.home.limits.restore_commit_bytes) {
                unflushed += self.commit_restored_records(engine, std::mem::take(&mut changes), meta).await?;
                bytes = 0;
            }
            if at_end || unflushed >= self.home.limits.restore_flush_bytes && !engine.never_blocks() {
                engine.flush(&self.home, directory, true).await?;
                unflushed = 0;
            }
            if at_end {
                break;
            }
            let left = usize::try_from(len - offset).unwrap_or(usize::MAX);
            let piece = file.read_at(offset, left.min(self.home.limits.restore_commit_bytes)).await?;
            offset += piece.len() as u64;
            pairs.push(&piece);
        }
        match pairs.is_empty() {
            true => Ok(()),
            false => Err(io::Error::new(io::ErrorKind::InvalidData, "the archive ends within a record")),
        }
    }

    async fn commit_restored_records(
        &self,
        engine: &Engine,
        changes: Changes,
        meta: &mut StateMeta,
    ) -> io::Result<u64> {
        let written = super::estimate_commit_bytes(&changes, 1);
        let (engine, mut next) = (engine.clone(), meta.clone());
        let work = move || {
            for (key, change) in &changes {
                if let Some(found) = change {
                    next.hashes.insert(key, found);
                }
            }
            engine.commit(&changes, &next, Blocking::Yes)?;
            io::Result::Ok(next)
        };
        *meta = self.home.offload.run(Pool::State, work).await?;
        Ok(written)
    }
}
