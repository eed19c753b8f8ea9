//! Lets a part of the server see the old and the new values of the records that `apply` changes.

use bytes::Bytes;

/// The values are as stored, and so encrypted.
#[derive(Clone, Debug)]
pub struct RecordChange {
    /// Index of the log entry.
    pub index: u64,
    pub key: Bytes,
    pub before: Option<Bytes>,
    pub after: Option<Bytes>,
}

/// Its functions run on the thread that applies entries. They do not see the deletion of a prefix, or a replaced state.
pub trait RecordWatcher: Send + Sync {
    fn is_watched(&self, key: &[u8]) -> bool;

    /// Gets the changes of a commit in their order, before readers see its index.
    fn on_changes(&self, changes: Vec<RecordChange>);
}
