//! Stores the snapshots of a schedule, and deletes surplus ones. A cluster deletes or replaces only its *own* snapshots:
//! those in its [`Ledger`]. It keeps and reports all others, the *foreign* ones.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use crate::backup_path::BackupPath;
use crate::ledger::Ledger;
use crate::log_archive::folder::BackupFolder;
use crate::protection::Protection;
use crate::records::{Schedule, Status, UnrecordedUpload};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::archive::{Ancestors, ArchivePart, Reader};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::failpoint::plant;
use holdfast_core::Core;
use holdfast_node::object_store::{Store, StoreError, StoredObject};
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

const ENDING: &str = ".snap";

/// Fixed name of the newest snapshot, for scripts. Retention never counts or deletes this copy.
pub(super) const LATEST: &str = "latest.snap";

/// Digits of a time in nanoseconds. Scripts use shorter numbers, such as `vault-snapshot-20260101.snap`.
const TIME_DIGITS: usize = 19;

/// Bytes at the start of a file that are searched for its `meta.json`.
const HEAD_BYTES: u64 = 16 << 10;

/// Number of commits that try to record an upload.
const RECORD_ATTEMPTS: u32 = 3;

/// Maximum number of uploads of a schedule that wait for their record. Further ones count as foreign.
const UNRECORDED_MAX: usize = 1000;

/// The directory, or the folder in an object store, that has the snapshots of a schedule.
pub(crate) struct Destination<'a> {
    core: &'a Core,
    unsealed: &'a UnsealedKeys,
    schedule: &'a Schedule,
    /// `None` for a local directory.
    store: Option<Arc<Store>>,
    protection: Protection,
}

/// A complete snapshot that still has its temporary name.
pub(super) struct NewSnapshot<'a> {
    pub(super) path: &'a Path,
    pub(super) size: u64,
    pub(super) taken_at: UnixTime,
}

/// Result of storing a snapshot.
#[derive(Debug, Default)]
pub(super) struct StoreReport {
    pub(super) url: String,
    /// Failures of the other steps.
    pub(super) warnings: Vec<String>,
    /// Names of the foreign snapshots; `None` if they are unknown.
    pub(super) foreign: Option<Vec<String>>,
    pub(super) is_latest_stale: bool,
    pub(super) unrecorded: Vec<UnrecordedUpload>,
}

#[derive(Clone)]
pub(crate) struct StoredSnapshot {
    taken_at: UnixTime,
    name: String,
    pub size: u64,
}

struct SnapshotInventory {
    /// The newest first.
    snapshots: Vec<StoredSnapshot>,
    /// Size of `latest.snap`, if it exists and the schedule writes it.
    latest_size: Option<u64>,
    latest_etag: Option<String>,
}

impl SnapshotInventory {
    fn has_foreign_latest(&self, ledger: &Ledger) -> bool {
        match (&self.latest_etag, &ledger.latest_etag) {
            (Some(listed), Some(recorded)) => listed != recorded,
            _ => self.latest_size.is_some_and(|size| !ledger.latest_sizes.contains(&size)),
        }
    }

    /// Returns whether `latest.snap` is the copy of the last snapshot before an upgrade. Scripts that fetch this name
    /// must continue to get the newest snapshot. The original stays.
    fn has_latest_from_before_upgrade(&self, before: &Status, founded: UnixTime) -> bool {
        let is_original = |snapshot: &StoredSnapshot| {
            before.url.rsplit('/').next() == Some(snapshot.name.as_str())
                && Some(snapshot.size) == self.latest_size
                // An older status came with the snapshot of another cluster.
                && snapshot.taken_at.0 >= founded.0
        };
        before.foreign.is_none() && self.snapshots.first().is_some_and(is_original)
    }
}

impl<'a> Destination<'a> {
    /// Sends no request yet.
    pub(crate) async fn open(
        core: &'a Core,
        unsealed: &'a UnsealedKeys,
        schedule: &'a Schedule,
    ) -> Result<Destination<'a>> {
        let store = match schedule.object_store_options()? {
            Some(options) => Some(Store::new(&core.runtime, options, core.mounts.environment()).await.map(Arc::new)),
            None => None,
        };
        let store = store.transpose().map_err(object_store_error)?;
        let protection = schedule.protection(core, unsealed).await?;
        Ok(Destination { core, unsealed, schedule, store, protection })
    }

    /// Makes the present foreign snapshots this cluster's own. Returns their names.
    pub(crate) async fn adopt(&self, txn: &mut BarrierTxn, dry_run: bool) -> Result<Vec<String>> {
        let (inventory, key) = (self.list().await?, Ledger::key(self.unsealed, self.schedule));
        let mut ledger = self.load_ledger(txn).await?;
        let (_, foreign) = self.split_by_owner(&inventory, &ledger).await;
        if !dry_run && !foreign.is_empty() {
            for snapshot in &inventory.snapshots {
                ledger.insert(&self.schedule.file_prefix, snapshot.taken_at);
            }
            if inventory.has_foreign_latest(&ledger) {
                ledger.latest_sizes = inventory.latest_size.into_iter().collect();
                ledger.latest_etag = inventory.latest_etag;
            }
            txn.put_record(key, &ledger);
        }
        Ok(foreign)
    }

    /// Stores a snapshot, and deletes surplus old ones. `before` is the schedule's last result.
    pub(super) async fn put(&self, new: &NewSnapshot<'_>, term: u64, before: Option<&Status>) -> Result<StoreReport> {
        match &self.store {
            None => self.put_locally(new, term, before).await,
            Some(store) => self.upload(store, new, term, before).await,
        }
    }

    async fn put_locally(&self, new: &NewSnapshot<'_>, term: u64, before: Option<&Status>) -> Result<StoreReport> {
        let (schedule, size) = (self.schedule, new.size);
        let max = schedule.space_limit();
        if size > max {
            return Err(Error::invalid(format!("the snapshot has {size} bytes, but local_max_space is {max}")));
        }
        let inventory = self.list().await?;
        let recorded = match self.record_upload(new, term, &inventory, before).await {
            Err(Error::Standby) => return Err(Error::Standby),
            recorded => recorded,
        };
        let path = self.directory().join(&schedule.file_name(new.taken_at));
        path.replace_with(new.path).await?;
        let ledger = match recorded {
            Ok(ledger) => ledger,
            Err(error) => return Ok(self.report_unrecorded(path.url(), new, before, &error)),
        };
        let (own, foreign) = self.split_by_owner(&inventory, &ledger).await;
        let room = schedule.held_space_limit(self.core.runtime.clock.now()) - size;
        let warnings = Vec::from_iter(self.delete_surplus(&own, room, new.taken_at, before).await);
        if let Err(error) = self.forget_deleted_files(&own, term).await {
            tracing::debug!(%error, "could not remove deleted snapshots from their record, where they do no harm");
        }
        Ok(StoreReport { url: path.url(), warnings, foreign: Some(foreign), ..StoreReport::default() })
    }

    /// Removes from the ledger those of these files that are gone. Other missing files may be on another node's disk.
    async fn forget_deleted_files(&self, own: &[StoredSnapshot], term: u64) -> Result<()> {
        let listed: BTreeSet<UnixTime> = self.list().await?.snapshots.iter().map(|file| file.taken_at).collect();
        let mut txn = self.core.state.begin_job(self.unsealed, NamespaceId::ROOT, term);
        let mut ledger = self.load_ledger(&mut txn).await?;
        let deleted = Vec::from_iter(own.iter().map(|file| file.taken_at).filter(|time| !listed.contains(time)));
        if deleted.is_empty() {
            return Ok(());
        }
        deleted.into_iter().for_each(|time| ledger.remove(&self.schedule.file_prefix, time));
        txn.put_record(Ledger::key(self.unsealed, self.schedule), &ledger);
        self.core.state.commit(txn).await
    }

    async fn load_ledger(&self, txn: &mut BarrierTxn) -> Result<Ledger> {
        let mut ledger = Ledger::load(txn, &Ledger::key(self.unsealed, self.schedule)).await?;
        ledger.inherited = ledger.inherited.max(self.protection.inherited);
        Ok(ledger)
    }

    /// Returns the snapshots that the next one descends from. `before` is the schedule's last result.
    pub(super) async fn ancestors(&self, before: Option<&Status>) -> Result<Ancestors> {
        let mut txn = self.core.state.begin_in(self.unsealed, NamespaceId::ROOT);
        let ledger = self.load_ledger(&mut txn).await?;
        let moved = Ledger::last_of_other_folders(&mut txn, &Ledger::key(self.unsealed, self.schedule)).await?;
        Ok(ledger.to_ancestors(self.unrecorded(before).map(|upload| upload.taken_at).chain(moved)))
    }

    fn report_unrecorded(
        &self,
        url: String,
        new: &NewSnapshot<'_>,
        before: Option<&Status>,
        error: &Error,
    ) -> StoreReport {
        let warnings = vec![format!("the snapshot could not be recorded, so it replaces no other: {error}")];
        let cluster_id = self.unsealed.secrets.cluster.cluster_id.clone();
        let upload = UnrecordedUpload { cluster_id, taken_at: new.taken_at };
        let unrecorded = self.unrecorded(before).chain([upload]).take(UNRECORDED_MAX).collect();
        StoreReport { url, warnings, foreign: None, is_latest_stale: self.schedule.latest, unrecorded }
    }

    async fn upload(
        &self,
        store: &Store,
        new: &NewSnapshot<'_>,
        term: u64,
        before: Option<&Status>,
    ) -> Result<StoreReport> {
        let folder = self.schedule.folder();
        let name = format!("{folder}{}", self.schedule.file_name(new.taken_at));
        let file = self.core.raft.disk().open(new.path, FileOptions::READ).await?;
        let recorded = match self.list().await {
            Ok(inventory) => match self.record_upload(new, term, &inventory, before).await {
                // The next active node takes this snapshot.
                Err(Error::Standby) => return Err(Error::Standby),
                // A cluster that refuses writes needs its backup most.
                result => result.map(|ledger| (inventory, ledger)),
            },
            Err(outage @ Error::Unavailable(_)) => return Err(outage),
            // A missing right to list must not end the backups.
            Err(refusal) => Err(refusal),
        };
        if let Err(error) = store.put(&name, &file, new.size).await.map_err(object_store_error) {
            if !matches!(error, Error::Unavailable(_)) {
                self.delete_if_incomplete(store, &name, new).await;
            }
            return Err(error);
        }
        let (url, mut warnings) = (store.url(&name), Vec::new());
        let (inventory, ledger) = match recorded {
            Ok(recorded) => recorded,
            Err(error) => return Ok(self.report_unrecorded(url, new, before, &error)),
        };
        let mut is_latest_stale = inventory.has_foreign_latest(&ledger);
        // An object store either replaces an object completely or keeps the old object.
        if self.schedule.latest && !is_latest_stale {
            if let Err(error) = store.put(&format!("{folder}{LATEST}"), &file, new.size).await {
                is_latest_stale = true;
                warnings.push(format!("{LATEST} could not be replaced by the new snapshot: {error}"));
            } else if let Err(error) = self.record_latest_etag(store, new.size, term).await {
                tracing::warn!(%error, "could not record the ETag of {LATEST}, will recognise it by its size");
            }
        }
        let (own, foreign) = self.split_by_owner(&inventory, &ledger).await;
        warnings.extend(self.delete_surplus(&own, u64::MAX, new.taken_at, before).await);
        Ok(StoreReport { url, warnings, foreign: Some(foreign), is_latest_stale, unrecorded: Vec::new() })
    }

    /// An incomplete upload that stays is reported as foreign.
    async fn delete_if_incomplete(&self, store: &Store, name: &str, new: &NewSnapshot<'_>) {
        let is_incomplete = |stored: &StoredSnapshot| name.ends_with(&stored.name) && stored.size != new.size;
        if self.list().await.is_ok_and(|inventory| inventory.snapshots.iter().any(is_incomplete))
            && let Err(error) = store.delete(name).await
        {
            tracing::error!(%error, "could not delete the incomplete upload {}: delete it by hand", store.url(name));
        }
    }

    fn directory(&self) -> BackupPath {
        BackupPath::new(self.core, &self.schedule.path_prefix)
    }

    pub(crate) fn folder(&self) -> BackupFolder {
        match &self.store {
            Some(store) => BackupFolder::Bucket(Arc::clone(store), self.schedule.folder()),
            None => self.directory().into_folder(),
        }
    }

    /// Returns whether the folder has a snapshot of this cluster that is newer than the one with this name.
    pub(super) async fn has_newer_snapshot(&self, name: &str) -> Result<bool> {
        let mut inventory = self.list().await?;
        inventory
            .snapshots
            .retain(|snapshot| snapshot.name.as_str() > name && !self.protection.belongs_to_twin(snapshot.taken_at));
        let mut txn = self.core.state.begin_in(self.unsealed, NamespaceId::ROOT);
        let ledger = self.load_ledger(&mut txn).await?;
        Ok(!self.split_by_owner(&inventory, &ledger).await.0.is_empty())
    }

    /// Returns the times in the names of the foreign snapshots.
    pub(super) async fn foreign_times(&self) -> Result<Vec<UnixTime>> {
        let inventory = self.list().await?;
        let ledger = self.load_ledger(&mut self.core.state.begin_in(self.unsealed, NamespaceId::ROOT)).await?;
        Ok(self.split_by_owner(&inventory, &ledger).await.1.iter().filter_map(|name| parse_name_time(name)).collect())
    }

    /// Returns the time and the name of the newest snapshot of this cluster that is not after `time`.
    pub(crate) async fn find_snapshot_before(&self, time: UnixTime) -> Result<Option<(UnixTime, String)>> {
        let mut inventory = self.list().await?;
        inventory.snapshots.retain(|snapshot| snapshot.taken_at <= time);
        let mut txn = self.core.state.begin_in(self.unsealed, NamespaceId::ROOT);
        let ledger = self.load_ledger(&mut txn).await?;
        let newest = self.split_by_owner(&inventory, &ledger).await.0.into_iter().next();
        Ok(newest.map(|snapshot| (snapshot.taken_at, snapshot.name)))
    }

    /// Returns a warning if surplus snapshots stay.
    async fn delete_surplus(
        &self,
        own: &[StoredSnapshot],
        room: u64,
        now: UnixTime,
        before: Option<&Status>,
    ) -> Option<String> {
        let own: Vec<StoredSnapshot> =
            own.iter().filter(|old| !self.protection.belongs_to_twin(old.taken_at)).cloned().collect();
        let check = before.map(|before| &before.check).filter(|_| !self.schedule.verify_interval.is_zero());
        let verified = check.and_then(|check| parse_name_time(&check.verified_url));
        let surplus = self.schedule.surplus_snapshots(&own, room, now, &self.protection, verified);
        let mut names: Vec<String> = surplus.map(|old| old.name.clone()).collect();
        if !names.is_empty() && before.is_some_and(|before| before.holds_retention(self.schedule)) {
            return Some("old snapshots stay until a self-check passes".into());
        }
        // The names differ only in their times.
        names.sort();
        let error = self.folder().delete_files(names.into_iter()).await.err()?;
        Some(format!("old snapshots could not be removed: {error}"))
    }

    /// Returns this cluster's uploads that wait for their record.
    fn unrecorded(&self, before: Option<&Status>) -> std::vec::IntoIter<UnrecordedUpload> {
        let mut uploads = before.map(|before| before.unrecorded.clone()).unwrap_or_default();
        uploads.retain(|upload| upload.cluster_id == self.unsealed.secrets.cluster.cluster_id);
        uploads.into_iter()
    }

    /// Commits the record of an upload before it begins, so that the next active node knows the object too.
    async fn record_upload(
        &self,
        new: &NewSnapshot<'_>,
        term: u64,
        inventory: &SnapshotInventory,
        before: Option<&Status>,
    ) -> Result<Ledger> {
        let founded = self.unsealed.secrets.cluster.created;
        let inherits_latest = before.is_some_and(|before| inventory.has_latest_from_before_upgrade(before, founded));
        let (key, prefix) = (Ledger::key(self.unsealed, self.schedule), &self.schedule.file_prefix);
        let listed = inventory.snapshots.iter().map(|snapshot| (snapshot.taken_at.0, snapshot.size)).collect();
        let mut attempt = 1;
        loop {
            let mut txn = self.core.state.begin_job(self.unsealed, NamespaceId::ROOT, term);
            let mut ledger = self.load_ledger(&mut txn).await?;
            self.unrecorded(before).for_each(|upload| ledger.insert(prefix, upload.taken_at));
            // A directory may be on each node's own disk.
            if self.store.is_some() {
                ledger.remove_unlisted(prefix, &listed);
            }
            ledger.insert(prefix, new.taken_at);
            if self.schedule.latest && (inherits_latest || !inventory.has_foreign_latest(&ledger)) {
                ledger.latest_sizes = inventory.latest_size.into_iter().chain([new.size]).collect();
                ledger.latest_etag = None;
            }
            // A local file gets its name only when it is complete.
            let upload = self.store.is_some().then_some((new.taken_at, new.size));
            ledger.store_with_upload(&mut txn, &key, upload, &listed);
            match self.core.state.commit(txn).await {
                Err(Error::Conflict) if attempt < RECORD_ATTEMPTS => attempt += 1,
                result => return result.map(|()| ledger),
            }
        }
    }

    /// Commits the ETag of the uploaded `latest.snap`, since the snapshot of another cluster may have the same size.
    async fn record_latest_etag(&self, store: &Store, size: u64, term: u64) -> Result<()> {
        let latest = self.find_latest(store).await?.filter(|latest| latest.size == size);
        let key = Ledger::key(self.unsealed, self.schedule);
        let mut txn = self.core.state.begin_job(self.unsealed, NamespaceId::ROOT, term);
        let mut ledger = self.load_ledger(&mut txn).await?;
        ledger.latest_etag = latest.and_then(|latest| latest.etag);
        txn.put_record(key, &ledger);
        self.core.state.commit(txn).await
    }

    async fn find_latest(&self, store: &Store) -> Result<Option<StoredObject>> {
        store.find_object(&format!("{}{LATEST}", self.schedule.folder())).await.map_err(object_store_error)
    }

    async fn list(&self) -> Result<SnapshotInventory> {
        let schedule = self.schedule;
        let Some(store) = &self.store else {
            let entries = self.directory().list().await?;
            let snapshots = schedule.stored_snapshots(entries.into_iter().map(|entry| (entry.name, entry.len)));
            return Ok(SnapshotInventory { snapshots, latest_size: None, latest_etag: None });
        };
        let folder = schedule.folder();
        let latest = if schedule.latest { self.find_latest(store).await? } else { None };
        let (latest_size, latest_etag) = latest.map_or((None, None), |latest| (Some(latest.size), latest.etag));
        let found = store.list(&format!("{folder}{}-", schedule.file_prefix)).await.map_err(object_store_error)?;
        let found = found.into_iter().filter_map(|(name, size)| Some((name.strip_prefix(&folder)?.to_string(), size)));
        Ok(SnapshotInventory { snapshots: schedule.stored_snapshots(found), latest_size, latest_etag })
    }

    /// Returns this cluster's own snapshots, and the names of the foreign ones.
    async fn split_by_owner(
        &self,
        inventory: &SnapshotInventory,
        ledger: &Ledger,
    ) -> (Vec<StoredSnapshot>, Vec<String>) {
        let (mut own, mut foreign) = (Vec::new(), Vec::new());
        if inventory.has_foreign_latest(ledger) {
            foreign.push(LATEST.to_string());
        }
        for snapshot in &inventory.snapshots {
            let mut is_own = ledger.contains(&self.schedule.file_prefix, snapshot.taken_at);
            if !is_own && self.store.is_none() && snapshot.taken_at <= ledger.inherited.0 {
                let path = self.directory().join(&snapshot.name);
                is_own = read_cluster_and_index(&path).await.is_some_and(|(id, index)| {
                    id == self.unsealed.secrets.cluster.cluster_id
                        && !self.protection.has_lost_writes(index, snapshot.taken_at)
                });
            }
            // It is no backup, so it must not displace a whole one.
            is_own &= !ledger.is_incomplete(snapshot.taken_at, snapshot.size);
            plant!("deletes-foreign-snapshots", is_own = true);
            match is_own {
                true => own.push(snapshot.clone()),
                false => foreign.push(snapshot.name.clone()),
            }
        }
        (own, foreign)
    }
}

/// Returns the id of the cluster that made a snapshot, and its index; `None` if the file is unreadable or from another product.
async fn read_cluster_and_index(path: &BackupPath) -> Option<(String, u64)> {
    let file = path.open().await.ok()?;
    let length = file.size().await.ok()?.min(HEAD_BYTES);
    let head = file.read_at(0, usize::try_from(length).ok()?).await.ok()?;
    match Reader::default().push(&head).ok()?.into_iter().next()? {
        ArchivePart::Meta(meta) => meta.holdfast.map(|own| (own.cluster_id, meta.index)),
        ArchivePart::State(_) => None,
    }
}

/// Returns the time in the name of any schedule's snapshot.
pub(super) fn parse_name_time(name: &str) -> Option<UnixTime> {
    let (_, digits) = name.strip_suffix(ENDING)?.rsplit_once('-')?;
    digits.parse().ok().filter(|_| digits.len() == TIME_DIGITS).map(UnixTime)
}

pub(super) fn object_store_error(error: StoreError) -> Error {
    match error.is_transient() {
        true => Error::Unavailable(error.to_string()),
        false => Error::invalid(error.to_string()),
    }
}

impl Schedule {
    fn file_name(&self, taken_at: UnixTime) -> String {
        format!("{}-{:0TIME_DIGITS$}{ENDING}", self.file_prefix, taken_at.0)
    }

    /// Returns the snapshots of this schedule among the files, the newest first. Only names that the schedule itself
    /// creates count.
    pub(crate) fn stored_snapshots(&self, files: impl Iterator<Item = (String, u64)>) -> Vec<StoredSnapshot> {
        let moment = |name: &str| {
            let middle = name.strip_prefix(&self.file_prefix)?.strip_prefix('-')?.strip_suffix(ENDING)?;
            middle.parse().ok().map(UnixTime).filter(|time| self.file_name(*time) == name)
        };
        let found = files.filter_map(|(name, size)| Some(StoredSnapshot { taken_at: moment(&name)?, name, size }));
        let mut found: Vec<StoredSnapshot> = found.collect();
        found.sort_by_key(|one| std::cmp::Reverse(one.taken_at.0));
        found
    }

    /// Returns the old snapshots to delete after a new one was stored: beyond the number to keep, too old, or beyond
    /// `room` bytes. The one of the time `verified` gives way only to that last limit.
    fn surplus_snapshots<'a>(
        &self,
        kept: &'a [StoredSnapshot],
        room: u64,
        now: UnixTime,
        protection: &'a Protection,
        verified: Option<UnixTime>,
    ) -> impl Iterator<Item = &'a StoredSnapshot> {
        let (retain, cutoff) = (self.retain, self.age_cutoff(kept.iter().map(|old| old.taken_at), now));
        let mut sum = 0u64;
        // Snapshots from a clock that was ahead must not displace all later ones.
        let mut kept: Vec<&StoredSnapshot> = kept.iter().collect();
        kept.sort_by_key(|old| now.abs_diff(old.taken_at));
        kept.into_iter()
            .enumerate()
            .filter(move |(at, old)| {
                sum = sum.saturating_add(old.size);
                let is_expired =
                    retain > 0 && *at as u64 + 1 >= retain || cutoff.is_some_and(|cutoff| old.taken_at < cutoff);
                is_expired && !protection.is_recent(old.taken_at) && Some(old.taken_at) != verified || sum > room
            })
            .map(|(_, old)| old)
    }

    /// Returns the folder in the object store, with a slash at its end.
    pub(super) fn folder(&self) -> String {
        match self.path_prefix.trim_matches('/') {
            "" => String::new(),
            folder => format!("{folder}/"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::*;
    use crate::testing::initialized_core;
    use holdfast_base::sync::Mutex;
    use holdfast_node::state::testing::new_unsealed_keys;
    use holdfast_outbound::testing::{FakeWebServer, make_response};

    /// The bucket refuses a `latest.snap` of this size.
    const REFUSED_SIZE: u8 = 9;

    /// A bucket in memory, with the size of each object. Its schedule retains one snapshot and `latest.snap`.
    #[derive(Default)]
    struct Bucket(Arc<Mutex<BTreeMap<String, usize>>>);

    impl Bucket {
        fn server(&self) -> FakeWebServer {
            let objects = Arc::clone(&self.0);
            FakeWebServer::new(move |request| {
                let (mut objects, size) = (objects.lock(), request.body.len());
                match request.line.split_once(" /bucket/") {
                    Some(("PUT", LATEST)) if size == usize::from(REFUSED_SIZE) => return make_response(403, ""),
                    Some(("PUT", name)) => objects.insert(name.to_string(), size),
                    Some(("DELETE", name)) => objects.remove(name),
                    _ => None,
                };
                let entry = |(name, size)| format!("<Contents><Key>{name}</Key><Size>{size}</Size></Contents>");
                let entries: Vec<String> = objects.iter().map(entry).collect();
                make_response(200, format!("<ListBucketResult>{}</ListBucketResult>", entries.concat()))
            })
        }

        /// Uploads a snapshot whose time and size are `number`, and updates `status` as the schedule does.
        async fn put(&self, core: &Core, unsealed: &UnsealedKeys, term: u64, number: u8, status: &mut Status) {
            let settings = [
                ("aws_s3_bucket", "bucket"),
                ("aws_s3_region", "us-east-1"),
                ("aws_s3_endpoint", "http://store.test"),
                ("aws_s3_force_path_style", "true"),
                ("aws_access_key_id", "test"),
                ("aws_secret_access_key", "test"),
            ];
            let schedule = Schedule {
                storage_type: "aws-s3".into(),
                settings: settings.map(|(name, text)| (name.to_string(), text.to_string())).into(),
                path_prefix: String::new(),
                latest: true,
                ..Schedule::sample()
            };
            let options = schedule.object_store_options().unwrap().unwrap();
            let store = Store::new(&self.server().runtime(), options, &Arc::default()).await.unwrap();
            let path = core.raft.data_dir().join("new");
            core.raft.disk().replace(&path, vec![b'x'; usize::from(number)].into()).await.unwrap();
            let new = NewSnapshot { path: &path, size: number.into(), taken_at: UnixTime(number.into()) };
            let destination = Destination {
                core,
                unsealed,
                schedule: &schedule,
                store: Some(Arc::new(store)),
                protection: Protection::default(),
            };
            let report = destination.put(&new, term, Some(&*status)).await.unwrap();
            (status.is_latest_stale, status.unrecorded) = (report.is_latest_stale, report.unrecorded);
        }

        /// Returns the size of `latest.snap`, followed by the sizes of the dated snapshots.
        fn sizes(&self) -> Vec<usize> {
            self.0.lock().values().copied().collect()
        }
    }

    #[tokio::test]
    async fn uploads_continue_while_commits_fail() {
        let ((core, unsealed), bucket, mut status) = (initialized_core().await, Bucket::default(), Status::default());
        let (term, ..) = core.raft.term_and_indexes();
        bucket.put(&core, &unsealed, term, 1, &mut status).await;
        // No commit of another term succeeds.
        for number in [2, 3] {
            bucket.put(&core, &unsealed, term + 1, number, &mut status).await;
        }
        assert_eq!((bucket.sizes(), status.is_latest_stale), (vec![1, 1, 2, 3], true));

        let (other_cluster, mut restored) = (new_unsealed_keys(&core.runtime), status.clone());
        bucket.put(&core, &other_cluster, term, 4, &mut restored).await;
        assert_eq!((bucket.sizes(), restored.is_latest_stale), (vec![1, 1, 2, 3, 4], true));

        bucket.put(&core, &unsealed, term, 5, &mut status).await;
        assert_eq!((bucket.sizes(), status), (vec![5, 4, 5], Status::default()));
        core.raft.stop().await;
    }

    #[tokio::test]
    async fn a_refused_latest_is_reported_until_it_is_replaced() {
        let ((core, unsealed), bucket, mut status) = (initialized_core().await, Bucket::default(), Status::default());
        let (term, ..) = core.raft.term_and_indexes();
        for (number, latest, is_stale) in [(1, 1, false), (REFUSED_SIZE, 1, true), (10, 10, false)] {
            bucket.put(&core, &unsealed, term, number, &mut status).await;
            assert_eq!((bucket.sizes(), status.is_latest_stale), (vec![latest, usize::from(number)], is_stale));
        }
        core.raft.stop().await;
    }

    #[test]
    fn only_an_upgraded_cluster_inherits_latest() {
        let inherits = |status: &Status, latest_size, founded| {
            let snapshots = vec![StoredSnapshot { taken_at: UnixTime(5), name: "a-5.snap".into(), size: 10 }];
            SnapshotInventory { snapshots, latest_size: Some(latest_size), latest_etag: None }
                .has_latest_from_before_upgrade(status, UnixTime(founded))
        };
        let old: Status = serde_json::from_str(r#"{"start":5,"end":6,"error":"","url":"s3://b/a-5.snap"}"#).unwrap();
        assert!(inherits(&old, 10, 1));
        assert!(!inherits(&old, 11, 1), "another cluster has replaced it");
        assert!(!inherits(&old, 10, 7), "the status is from a restored snapshot");
        assert!(!inherits(&Status::default(), 10, 1), "all attempts have failed");
        assert!(!inherits(&Status { foreign: Some(1), ..old }, 10, 1), "this release has taken the snapshot");
    }

    #[test]
    fn surplus_snapshots_are_deleted() {
        let day = |days: i64| UnixTime(days * 24 * 3600 * 1_000_000_000);
        let mut schedule = Schedule::sample();
        (schedule.retain, schedule.file_prefix) = (3, "a".into());
        let files = |days: &[i64]| {
            let named = days.iter().map(|days| (format!("a-{:019}.snap", day(*days).0), 10));
            let others = ["a-b.snap", "b-1.snap", "a-1.snap.part", "a-20260101.snap"];
            named.chain(others.map(|name| (name.to_string(), 1))).collect()
        };
        let goes = |schedule: &Schedule, files: Vec<(String, u64)>, room| -> Vec<i64> {
            let kept = schedule.stored_snapshots(files.into_iter());
            schedule
                .surplus_snapshots(&kept, room, day(100), &Protection::default(), None)
                .map(|old| old.taken_at.0 / day(1).0)
                .collect()
        };
        assert_eq!(goes(&schedule, files(&[90, 99, 95, 98]), 1000), [95, 90]);
        assert_eq!(goes(&schedule, files(&[98, 99, 400, 401]), 1000), [400, 401], "the clock was ahead");
        assert_eq!(goes(&schedule, files(&[90, 99]), 1000), [0i64; 0]);
        assert_eq!(goes(&schedule, files(&[90, 99]), 15), [90], "there is room for one beside the new one");
        (schedule.retain, schedule.retain_days, schedule.interval) = (0, 5, Duration::from_secs(2 * 24 * 3600));
        assert_eq!(goes(&schedule, files(&[90, 99, 95, 94]), 1000), [94, 90]);
        schedule.interval /= 2;
        assert_eq!(goes(&schedule, files(&[1, 2, 3, 4, 5]), 1000), [1], "a jump of the clock counts as two days");
        assert_eq!(goes(&schedule, files(&[2, 3, 4, 5, 99]), 1000), [2], "the clock stays ahead");
    }
}
