//! Replaces `rocks` in a build without the feature `rocksdb`. No generation can be created or opened, and the error
//! names the missing feature. Such a build keeps the state in memory only (`server -dev`, `storage "inmem"`).

use std::convert::Infallible;
use std::io;
use std::path::Path;

use super::VersionedValue;
use super::engine::{Blocking, Changes, StateMeta, Visitor};

/// Type without values, for builds without RocksDB.
pub(crate) struct RocksEngine(Infallible);

impl RocksEngine {
    pub(super) fn create(directory: &Path, _compaction: bool) -> io::Result<RocksEngine> {
        Err(disabled_error(directory))
    }

    pub(super) fn create_scratch(directory: &Path, _compaction: bool) -> io::Result<RocksEngine> {
        Err(disabled_error(directory))
    }

    pub(super) fn open(directory: &Path, _compaction: bool) -> io::Result<RocksEngine> {
        Err(disabled_error(directory))
    }

    pub(super) fn open_read_only(directory: &Path) -> io::Result<RocksEngine> {
        Err(disabled_error(directory))
    }

    pub(super) fn checkpoint_meta(directory: &Path) -> io::Result<StateMeta> {
        Err(disabled_error(directory))
    }

    pub(super) fn meta(&self) -> io::Result<StateMeta> {
        match self.0 {}
    }

    pub(super) fn get(&self, _key: &[u8]) -> io::Result<Option<VersionedValue>> {
        match self.0 {}
    }

    pub(super) fn get_uncached(&self, _key: &[u8]) -> io::Result<Option<VersionedValue>> {
        match self.0 {}
    }

    pub(super) fn get_cached(&self, _key: &[u8]) -> Option<io::Result<Option<VersionedValue>>> {
        match self.0 {}
    }

    pub(super) fn visit(&self, _from: &[u8], _to: &[u8], _visitor: &mut Visitor<'_>) -> io::Result<()> {
        match self.0 {}
    }

    pub(super) fn commit(&self, _changes: &Changes, _meta: &StateMeta, _blocking: Blocking) -> io::Result<()> {
        match self.0 {}
    }

    pub(super) fn compact(&self, _room: u64) -> io::Result<()> {
        match self.0 {}
    }

    pub(super) fn flush(&self, _wait: bool) -> io::Result<()> {
        match self.0 {}
    }

    pub(super) fn checkpoint(&self, _target: &Path) -> io::Result<()> {
        match self.0 {}
    }
}

fn disabled_error(directory: &Path) -> io::Error {
    let message = format!("{}: this build cannot keep state on disk: it was made without RocksDB", directory.display());
    io::Error::new(io::ErrorKind::Unsupported, message)
}
