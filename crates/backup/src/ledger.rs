//! The record of the snapshots that this cluster has stored or adopted. The server may lack the right to read objects, and
//! a clone of its disk has its id. So only this record tells them from foreign ones (protocol.md, "Rules of recovery").
//!
//! Its kind stays when the cluster restores its own snapshot, and is not sent to a second site. Its key has the
//! cluster's id, so a cluster that starts from the snapshot of another one owns nothing.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::records::Schedule;
use holdfast_backend::logical::Result;
use holdfast_base::archive::Ancestors;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::UnixTime;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Under `Kind::ClusterSecret`: the start of the keys of [`Ledger`].
const PREFIX: &str = "backups/";

/// Maximum number of recorded snapshots in one folder, at nine bytes each. Older ones are kept and reported.
const SNAPSHOTS_MAX: usize = 50_000;

/// Number of snapshots that stay recorded although the store does not list them: the upload of a former active node may
/// still arrive.
const UNLISTED_MAX: usize = 16;

/// Number of earlier snapshots that a snapshot names, at twenty bytes each.
const NAMED_MAX: usize = 200;

/// Number of other folders of which a snapshot names the last ones, and their number. The last upload may have failed.
const OTHER_FOLDERS_MAX: u32 = 16;
const NAMED_OF_OTHER_FOLDER: usize = 3;

/// This cluster's snapshots in one folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ledger {
    /// The times in the snapshots' names, by `file_prefix`.
    snapshots: BTreeMap<String, BTreeSet<i64>>,
    /// Sizes that this cluster's `latest.snap` may have: before and after the last upload.
    pub(super) latest_sizes: Vec<u64>,
    /// ETag of this cluster's `latest.snap`. It is unknown from the start of an upload until the commit after it.
    pub(super) latest_etag: Option<String>,
    #[serde(skip)]
    uploads: UploadSizes,
    #[serde(skip)]
    pub(super) inherited: Inherited,
}

/// The time of the last snapshot of an earlier release, which recorded no local files. Those up to this time belong to
/// the cluster whose id they contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Inherited(pub(super) UnixTime);

impl Record for Inherited {
    const NAME: &'static str = "time of the last unrecorded snapshot";
}

fn inherited_key(ledger: &[u8]) -> Bytes {
    [ledger, b"/inherited"].concat().into()
}

/// The sizes of the uploads that the store has not yet listed whole, by their times. Release 0.3.0 reads the ledger, so
/// they have a record of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct UploadSizes(BTreeMap<i64, u64>);

impl Record for UploadSizes {
    const NAME: &'static str = "record of unconfirmed uploads";
}

fn uploads_key(ledger: &[u8]) -> Bytes {
    [ledger, b"/uploads"].concat().into()
}

impl Record for Ledger {
    const NAME: &'static str = "record of this cluster's snapshots";
}

impl Ledger {
    pub(super) fn key(unsealed: &UnsealedKeys, schedule: &Schedule) -> Bytes {
        let [kind, bucket, folder, _] = schedule.destination();
        // Two stores may have buckets of the same name.
        let store = ["aws_s3_endpoint", "google_endpoint", "azure_endpoint", "azure_account_name"]
            .map(|name| schedule.settings.get(name).map_or("", String::as_str));
        let place = blake3::hash([kind, store.join("\0").as_str(), bucket, folder].join("\0").as_bytes());
        let name = format!("{PREFIX}{}/{}", unsealed.secrets.cluster.cluster_id, place.to_hex());
        schema::key(Kind::ClusterSecret, name.as_bytes())
    }

    pub(super) async fn load(txn: &mut BarrierTxn, key: &[u8]) -> Result<Ledger> {
        let uploads = load_or_default(txn, &uploads_key(key)).await?;
        let inherited = load_or_default(txn, &inherited_key(key)).await?;
        Ok(Ledger { uploads, inherited, ..load_or_default(txn, key).await? })
    }

    /// Returns the last snapshots of the cluster's other folders. An operator may have moved their files to that of `key`.
    pub(super) async fn last_of_other_folders(txn: &mut BarrierTxn, key: &[u8]) -> Result<Vec<UnixTime>> {
        let prefix = &key[..key.len() - 2 * blake3::OUT_LEN];
        // A folder has up to three records.
        let keys = txn.scan_keys(prefix, &schema::prefix_end(prefix), 3 * OTHER_FOLDERS_MAX).await?;
        let mut times = Vec::new();
        for other in keys.iter().filter(|other| other.len() == key.len() && **other != key) {
            let ledger: Ledger = load_or_default(txn, other).await?;
            let last = ledger.snapshots.values().flat_map(|times| times.iter().rev().take(NAMED_OF_OTHER_FOLDER));
            times.extend(last.copied().map(UnixTime));
        }
        Ok(times)
    }

    /// Stores the ledger with an upload that begins. `listed` has the sizes in the store, by time.
    pub(super) fn store_with_upload(
        &mut self,
        txn: &mut BarrierTxn,
        key: &Bytes,
        upload: Option<(UnixTime, u64)>,
        listed: &BTreeMap<i64, u64>,
    ) {
        let is_recorded = |time: &i64| self.snapshots.values().any(|times| times.contains(time));
        self.uploads.0.retain(|time, size| listed.get(time) != Some(&*size) && is_recorded(time));
        self.uploads.0.extend(upload.map(|(taken_at, size)| (taken_at.0, size)));
        txn.put_record(uploads_key(key), &self.uploads);
        if self.inherited != Inherited::default() {
            txn.put_record(inherited_key(key), &self.inherited);
        }
        txn.put_record(key.clone(), &*self);
    }

    /// Returns the snapshots that the next one descends from. `unrecorded` are further ones.
    pub(super) fn to_ancestors(&self, unrecorded: impl Iterator<Item = UnixTime>) -> Ancestors {
        let all: BTreeSet<i64> =
            self.snapshots.values().flatten().copied().chain(unrecorded.map(|time| time.0)).collect();
        let mut newest_first = all.into_iter().rev();
        let times = newest_first.by_ref().take(NAMED_MAX).collect();
        Ancestors { times, until: newest_first.next().unwrap_or(0).max(self.inherited.0.0) }
    }

    /// Returns whether the store has only a part of an upload.
    pub(super) fn is_incomplete(&self, taken_at: UnixTime, listed_size: u64) -> bool {
        self.uploads.0.get(&taken_at.0).is_some_and(|size| *size != listed_size)
    }

    pub(super) fn contains(&self, file_prefix: &str, taken_at: UnixTime) -> bool {
        self.snapshots.get(file_prefix).is_some_and(|times| times.contains(&taken_at.0))
    }

    pub(super) fn insert(&mut self, file_prefix: &str, taken_at: UnixTime) {
        let is_full = self.snapshots.values().map(BTreeSet::len).sum::<usize>() >= SNAPSHOTS_MAX;
        let times = self.snapshots.entry(file_prefix.to_string()).or_default();
        if times.insert(taken_at.0) && is_full {
            times.pop_first();
        }
    }

    pub(super) fn remove(&mut self, file_prefix: &str, taken_at: UnixTime) {
        if let Some(times) = self.snapshots.get_mut(file_prefix) {
            times.remove(&taken_at.0);
        }
    }

    /// Removes the snapshots that were deleted, or whose upload failed.
    pub(super) fn remove_unlisted(&mut self, file_prefix: &str, listed: &BTreeMap<i64, u64>) {
        let Some(times) = self.snapshots.get_mut(file_prefix) else { return };
        let unlisted: Vec<i64> = times.iter().filter(|time| !listed.contains_key(time)).copied().collect();
        for time in unlisted.iter().rev().skip(UNLISTED_MAX) {
            times.remove(time);
        }
    }
}

async fn load_or_default<T: Record + Default>(txn: &mut BarrierTxn, key: &[u8]) -> Result<T> {
    let stored = txn.get(key).await?;
    Ok(stored.map(|bytes| codec::decode(key, &bytes)).transpose()?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let mut ledger = Ledger { latest_sizes: vec![7], latest_etag: Some("e".into()), ..Ledger::default() };
        ledger.insert("a", UnixTime(3));
        assert_eq!(hex::encode(codec::encode(&ledger)), "0101016101060107010165");
        codec::assert_stored_as(&Inherited(UnixTime(3)), "0106");
    }

    #[test]
    fn the_record_is_bounded() {
        let mut ledger = Ledger::default();
        (0..=50_000).for_each(|time| ledger.insert("a", UnixTime(time)));
        assert_eq!([0, 1].map(|time| ledger.contains("a", UnixTime(time))), [false, true]);
        let ancestors = ledger.to_ancestors(std::iter::empty());
        assert_eq!((ancestors.times.len(), ancestors.until), (200, 49_800));
        ledger.remove_unlisted("a", &BTreeMap::from([(5, 1)]));
        assert!(ledger.snapshots["a"].iter().copied().eq([5].into_iter().chain(49_985..=50_000)));
    }
}
