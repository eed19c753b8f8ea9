//! Files for code that blocks its thread.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures_util::FutureExt;

use holdfast_backend::import::{ImportError, ImportResult};
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::{Disk, Entropy, File, Offload, Runtime, UnixTime, real};

/// The disk, the folder for temporary files, the time and the random numbers of a migration.
#[derive(Clone)]
pub struct Workspace {
    /// Its operations are complete when they are polled for the first time.
    disk: Disk,
    folder: PathBuf,
    pub(super) now: UnixTime,
    pub(super) entropy: Entropy,
}

impl Workspace {
    pub fn new(runtime: &Runtime, folder: PathBuf) -> Workspace {
        let (now, entropy) = (runtime.clock.now(), runtime.entropy.clone());
        Workspace { disk: real::disk(Offload::inline()), folder, now, entropy }
    }

    pub(super) fn open(&self, path: &Path, options: FileOptions) -> ImportResult<BlockingFile> {
        let verb = if options.create { "create" } else { "open" };
        Ok(BlockingFile { file: complete(verb, path, self.disk.open(path, options))?, path: path.to_path_buf() })
    }

    /// Creates a file and removes its name, so that the file ends with the process, however the process ends.
    pub(super) fn temporary_file(&self) -> ImportResult<BlockingFile> {
        let path = self.folder.join(format!("holdfast-migrate-{:016x}.tmp", self.entropy.next_u64()));
        let file = self.open(&path, FileOptions::NEW)?;
        complete("remove", &path, self.disk.remove(&path))?;
        Ok(file)
    }

    /// Creates the file at `path` with the bytes that `write` writes, completely or not at all.
    pub(super) fn create_whole(
        &self,
        path: &Path,
        write: impl FnOnce(&BlockingFile) -> ImportResult<()>,
    ) -> ImportResult<()> {
        let mut partial = path.as_os_str().to_os_string();
        partial.push(format!(".{:08x}.partial", self.entropy.next_u64() >> 32));
        let file = self.open(Path::new(&partial), FileOptions::NEW)?;
        let written = write(&file)
            .and_then(|()| complete("sync", &file.path, file.file.sync()))
            .and_then(|()| complete("rename", &file.path, self.disk.rename(&file.path, path)));
        if written.is_err() {
            // The first error says more than one of this removal.
            let _ = complete("remove", &file.path, self.disk.remove(&file.path));
            return written;
        }
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        complete("sync", folder, self.disk.sync_dir(folder))
    }
}

pub(super) struct BlockingFile {
    file: File,
    path: PathBuf,
}

impl BlockingFile {
    pub(super) fn size(&self) -> ImportResult<u64> {
        complete("read", &self.path, self.file.size())
    }

    pub(super) fn read_at(&self, offset: u64, length: u64) -> ImportResult<Bytes> {
        complete("read", &self.path, self.file.read_at(offset, usize::try_from(length).unwrap_or(usize::MAX)))
    }

    /// Writes the bytes at `offset`, and moves it to their end.
    pub(super) fn write(&self, offset: &mut u64, bytes: Bytes) -> ImportResult<()> {
        let at = *offset;
        *offset += bytes.len() as u64;
        complete("write", &self.path, self.file.write_at(at, bytes))
    }
}

fn complete<T>(verb: &str, path: &Path, operation: impl Future<Output = io::Result<T>>) -> ImportResult<T> {
    // Within a task, tokio would make a finished operation yield from time to time.
    let result = tokio::task::unconstrained(operation).now_or_never();
    let result = result.unwrap_or_else(|| Err(io::ErrorKind::WouldBlock.into()));
    result.map_err(|error| ImportError::Failed(format!("cannot {verb} {}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_leaves_no_file() {
        let runtime = Runtime::real();
        let folder = std::env::temp_dir().join(runtime.entropy.uuid());
        let (workspace, path) = (Workspace::new(&runtime, folder.clone()), folder.join("new.snap"));
        complete("create", &folder, workspace.disk.create_dir_all(&folder)).unwrap();
        let full = Err(ImportError::Failed("the disk is full".into()));
        for (result, expected) in [(full, vec![]), (Ok(()), vec!["new.snap"])] {
            let written = workspace.create_whole(&path, |file| file.write(&mut 0, "half".into()).and(result.clone()));
            assert_eq!(written, result);
            let files = complete("list", &folder, workspace.disk.list(&folder)).unwrap();
            assert_eq!(files.iter().map(|file| file.name.as_str()).collect::<Vec<_>>(), expected);
        }
        complete("remove", &folder, workspace.disk.remove_all(&folder)).unwrap();
    }
}
