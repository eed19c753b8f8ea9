//! The directories of the state's generations, `state/<generation>/`. The file `state/CURRENT` names the current
//! generation, and the state is replaced only by changing that file. Other generations are left over from a crash.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::engine::{Engine, EngineKind};
use crate::conditions::REJOIN;
use holdfast_base::limits::Limits;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::{Disk, Offload, Runtime, real};

/// The reason why a state directory cannot be opened. The message contains the path.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("state in {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{}: damaged: {reason}; {REJOIN}", path.display())]
    Current { path: PathBuf, reason: &'static str },
    #[error("{}: written by the storage engine {found}, but this node is configured for {wanted}", path.display())]
    Engine {
        path: PathBuf,
        found: String,
        /// The configured engine.
        wanted: &'static str,
    },
    /// The generation named in `CURRENT` cannot be opened.
    #[error("state in {} is damaged: {source}; {REJOIN}", path.display())]
    Generation {
        path: PathBuf,
        /// The engine's error, which contains the file if it is known.
        source: io::Error,
    },
}

impl OpenError {
    /// Returns an error that tells the operator to wipe a damaged generation, but not one that merely could not be
    /// read (files of another user, too few file descriptors, a process that is still ending).
    pub(crate) fn from_generation(path: PathBuf, source: io::Error) -> OpenError {
        match source.kind() {
            io::ErrorKind::InvalidData => OpenError::Generation { path, source },
            _ => OpenError::Io { path, source },
        }
    }
}

/// The directories of one node's state.
#[derive(Clone)]
pub(crate) struct StateDirs {
    pub(crate) kind: EngineKind,
    /// The disk that contains `directory`. RocksDB always uses the real file system, also in simulations.
    pub(crate) disk: Disk,
    pub(crate) offload: Offload,
    /// Whether RocksDB compacts in its own threads. Off in simulations, because their timing cannot be repeated.
    pub(crate) compaction: bool,
    directory: PathBuf,
    pub(crate) limits: &'static Limits,
}

impl StateDirs {
    pub(crate) fn new(runtime: &Runtime, kind: EngineKind, directory: &Path, compaction: bool) -> StateDirs {
        let disk = match kind {
            EngineKind::Rocks => real::disk(runtime.offload.clone()),
            EngineKind::Memory => runtime.disk.clone(),
        };
        let (offload, limits) = (runtime.offload.clone(), runtime.limits);
        StateDirs { kind, disk, offload, compaction, directory: directory.to_path_buf(), limits }
    }

    /// Opens the current generation, or creates the first one, and removes all others.
    pub(crate) async fn open(&self) -> Result<(u64, Engine), OpenError> {
        let io = |source| OpenError::Io { path: self.state_dir(), source };
        self.disk.create_dir_all(&self.state_dir()).await.map_err(io)?;
        self.disk.create_dir_all(&self.snapshots_dir()).await.map_err(io)?;
        self.disk.sync_dir(&self.directory).await.map_err(io)?;
        let opened = match self.read_current_generation().await? {
            Some(generation) => {
                let path = self.generation_dir(generation);
                let opened = Engine::open(self, &path).await;
                (generation, opened.map_err(|source| OpenError::from_generation(path, source))?)
            }
            None => (FIRST, self.create(FIRST).await.map_err(io)?),
        };
        for entry in self.disk.list(&self.state_dir()).await.map_err(io)? {
            if entry.is_dir && entry.name.parse::<u64>().is_ok_and(|generation| generation != opened.0) {
                self.disk.remove_all(&self.state_dir().join(&entry.name)).await.map_err(io)?;
            }
        }
        Ok(opened)
    }

    async fn create(&self, generation: u64) -> io::Result<Engine> {
        let directory = self.create_generation_dir(generation).await?;
        let engine = Engine::create(self, &directory).await?;
        self.set_current_generation(generation).await?;
        Ok(engine)
    }

    /// Creates an empty directory for a generation.
    pub(crate) async fn create_generation_dir(&self, generation: u64) -> io::Result<PathBuf> {
        let directory = self.generation_dir(generation);
        self.disk.remove_all(&directory).await?;
        self.disk.create_dir_all(&directory).await?;
        Ok(directory)
    }

    /// Durably makes `generation` the current one. The caller must first sync its files.
    pub(crate) async fn set_current_generation(&self, generation: u64) -> io::Result<()> {
        self.disk.sync_dir(&self.generation_dir(generation)).await?;
        self.disk.sync_dir(&self.state_dir()).await?;
        let line = format!("{} {generation}", self.kind.name());
        let line = format!("{line} {:08x}\n", crc32c::crc32c(line.as_bytes()));
        self.disk.replace(&self.current_file(), Bytes::from(line)).await
    }

    async fn read_current_generation(&self) -> Result<Option<u64>, OpenError> {
        let path = self.current_file();
        let bytes = match self.disk.read_if_exists(&path).await {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(None),
            Err(source) => return Err(OpenError::Io { path, source }),
        };
        match parse_current_file(&bytes) {
            Ok((kind, generation)) if kind == self.kind.name() => Ok(Some(generation)),
            Ok((kind, _)) => Err(OpenError::Engine { path, found: kind.to_string(), wanted: self.kind.name() }),
            Err(reason) => Err(OpenError::Current { path, reason }),
        }
    }

    /// Returns the number of free bytes on the state's disk, or the maximum if it is unknown.
    pub(crate) async fn free_space(&self) -> u64 {
        self.disk.free_space(&self.directory).await.unwrap_or(u64::MAX)
    }

    /// Returns whether somebody has deleted the files of the open state.
    pub(crate) async fn is_deleted(&self) -> bool {
        let opened = self.disk.open(&self.current_file(), FileOptions::READ).await;
        opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// Returns the directory of a generation.
    pub(crate) fn generation_dir(&self, generation: u64) -> PathBuf {
        self.state_dir().join(generation.to_string())
    }

    fn state_dir(&self) -> PathBuf {
        self.directory.join("state")
    }

    fn current_file(&self) -> PathBuf {
        self.state_dir().join("CURRENT")
    }

    /// Returns the directory of checkpoints.
    pub(crate) fn snapshots_dir(&self) -> PathBuf {
        self.directory.join("snapshots")
    }
}

/// Parses `<engine> <generation> <CRC32C of the text before, in hex>\n`.
fn parse_current_file(bytes: &[u8]) -> Result<(&str, u64), &'static str> {
    let text = std::str::from_utf8(bytes).map_err(|_| "it is not text")?;
    let line = text.strip_suffix('\n').ok_or("its line is incomplete")?;
    let (line, crc) = line.rsplit_once(' ').ok_or("it has no checksum")?;
    if crc.len() != 8 || u32::from_str_radix(crc, 16) != Ok(crc32c::crc32c(line.as_bytes())) {
        return Err("its checksum is wrong");
    }
    let (kind, generation) = line.split_once(' ').ok_or("it contains no generation")?;
    Ok((kind, generation.parse().map_err(|_| "it contains no generation")?))
}

const FIRST: u64 = 1;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn current_decodes_to_the_encoded_generation() {
        let line = b"rocksdb 12";
        let text = format!("rocksdb 12 {:08x}\n", crc32c::crc32c(line));
        assert_eq!(parse_current_file(text.as_bytes()), Ok(("rocksdb", 12)));
        assert!(parse_current_file(text.replace("12", "13").as_bytes()).is_err());
        assert!(parse_current_file(b"").is_err());
    }

    proptest! {
        #[test]
        fn no_bytes_panic(bytes: Vec<u8>, text: String) {
            let _ = parse_current_file(&bytes);
            let _ = parse_current_file(text.as_bytes());
        }
    }
}
