//! The position of the job that adds old records to each [`ReferenceIndex`](holdfast_backend::reference_index::ReferenceIndex)
//! of the cluster. A restore replaces the position together with the records, so the job then begins again if it must.

use serde::{Deserialize, Serialize};

use super::settings;
use crate::record_writer::RecordWriter;
use holdfast_backend::logical::Result;
use holdfast_base::records::codec::{self, Record};
use holdfast_raft::barrier::BarrierTxn;

/// Nodes of earlier versions write records without their entries.
pub const CLUSTER_VERSION: u32 = 8;

pub const SETTING: &str = "reference-index";

/// The default is the beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceCursor {
    pub is_complete: bool,
    pub namespace: u32,
    /// The UUID of the mount, or zeros for the namespace itself, and the folder of the entries.
    pub index: ([u8; 16], String),
    /// Name of the last record that has its entries.
    pub after: String,
}

impl Record for ReferenceCursor {
    const NAME: &'static str = "position of the indexing of references";
}

impl ReferenceCursor {
    pub fn complete() -> ReferenceCursor {
        ReferenceCursor { is_complete: true, ..ReferenceCursor::default() }
    }

    pub async fn load(txn: &mut BarrierTxn) -> Result<ReferenceCursor> {
        Ok(settings::get(txn, SETTING).await?.unwrap_or_default())
    }

    pub fn store(&self, txn: &mut impl RecordWriter) {
        txn.put_record(settings::key(SETTING), self);
    }
}

/// Only a restore takes a complete index back, and each commit is bound to its epoch. So this stays out of the read set.
pub(crate) async fn is_complete(txn: &mut BarrierTxn) -> Result<bool> {
    let key = settings::key(SETTING);
    let Some(stored) = txn.get_untracked(&key).await? else { return Ok(false) };
    Ok(codec::decode::<ReferenceCursor>(&key, &stored)?.is_complete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let cursor =
            ReferenceCursor { is_complete: false, namespace: 2, index: ([7; 16], "e".into()), after: "a".into() };
        codec::assert_stored_as(&cursor, &format!("010002{}01650161", "07".repeat(16)));
    }
}
