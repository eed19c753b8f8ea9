//! Finds the end of an archive with a few requests, where a full list may take minutes. Each restore point
//! also commits the name of a recent segment. That is only a hint: the folder decides where the timeline ends.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::folder::BackupFolder;
use super::inventory::SegmentName;
use crate::Backups;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::{self, Kind};
use holdfast_core::Core;
use holdfast_raft::barrier::BarrierTxn;

/// Under `Kind::ClusterSecret`, which stays in a restore and is not sent to a second site.
const NAME: &[u8] = b"archive-end";

/// Maximum number of lists that follow the segments from the hint. An older hint is useless.
const LISTS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EndHint {
    pub(super) timeline: String,
    /// Index before the first entry of a stored segment.
    pub(super) after: u64,
}

impl Record for EndHint {
    const NAME: &'static str = "hint for the end of the log archive";
}

impl EndHint {
    pub(super) fn has_key(key: &[u8]) -> bool {
        key.split_first() == Some((&(Kind::ClusterSecret as u8), NAME))
    }

    /// Adds the segment that this node has stored last to the transaction of a restore point.
    pub(super) async fn update(core: &Core, txn: &mut BarrierTxn) -> Result<()> {
        let writer = Backups::of(core).log_archive.writer.lock().upgrade();
        if let Some(hint) = writer.and_then(|writer| writer.end_hint())
            && EndHint::read(txn).await?.as_ref() != Some(&hint)
        {
            txn.put_record(schema::key(Kind::ClusterSecret, NAME), &hint);
        }
        Ok(())
    }

    /// Returns a timeline with its last segments and their sizes. Returns `None` if only a full list can find the end.
    pub(super) async fn follow(
        core: &Core,
        folder: &BackupFolder,
    ) -> Result<Option<(String, Vec<(SegmentName, u64)>)>> {
        let unsealed = core.node.require_unsealed().await?;
        let hint = EndHint::read(&mut core.state.begin_in(&unsealed, NamespaceId::ROOT)).await?;
        let Some(EndHint { timeline, after }) = hint else { return Ok(None) };
        // Segments of two leaders may overlap, so each end may have a successor.
        let (mut ends, mut segments) = (BTreeSet::from([after]), Vec::new());
        for _ in 0..LISTS_MAX {
            let Some(after) = ends.pop_first() else { break };
            for (segment, size) in folder.list_segments_after(&timeline, after).await? {
                ends.insert(segment.last);
                segments.push((segment, size));
            }
        }
        Ok((ends.is_empty() && !segments.is_empty()).then_some((timeline, segments)))
    }

    async fn read(txn: &mut BarrierTxn) -> Result<Option<EndHint>> {
        let key = schema::key(Kind::ClusterSecret, NAME);
        Ok(txn.get(&key).await?.map(|bytes| codec::decode::<EndHint>(&key, &bytes)).transpose()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        codec::assert_stored_as(&EndHint { timeline: "a".into(), after: 7 }, "01016107");
        let key = schema::key(Kind::ClusterSecret, NAME);
        assert!(EndHint::has_key(&key) && schema::is_site_local(&key));
    }
}
