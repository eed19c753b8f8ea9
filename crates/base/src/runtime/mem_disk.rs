//! A disk in memory, for `-dev`, `storage "inmem"` and simulations.
//!
//! It simulates durability. Data that was written but not synced (bytes by 512-byte sector, lengths, names in
//! directories) may be lost in a [`MemDisk::power_cut`]. Nothing is lost in a [`MemDisk::crash`]. Every call
//! completes at once, and the same calls and random values give the same result.

mod content;
#[cfg(test)]
mod tests;
mod tree;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};

use self::tree::FileTree;
use super::disk::{DirEntry, Disk, DiskSource, FileOptions, FileSource};
use crate::sync::Mutex;

/// A disk in memory. Clones share it. Paths begin at its root, whether absolute or not.
#[derive(Clone)]
pub struct MemDisk(Arc<Mutex<DiskState>>);

/// A copy of all files of a [`MemDisk`] at one moment.
#[derive(Clone)]
pub struct DiskImage(FileTree);

struct DiskState {
    tree: FileTree,
    /// Number of restarts. Handles from before a restart are invalid.
    boot: u64,
    /// Number of open handles for each file.
    open: BTreeMap<u64, u64>,
}

impl MemDisk {
    /// Returns an empty disk.
    pub fn new() -> MemDisk {
        MemDisk(Arc::new(Mutex::new(DiskState { tree: FileTree::new(), boot: 0, open: BTreeMap::new() })))
    }

    /// Returns a handle for a [`super::Runtime`].
    pub fn disk(&self) -> Disk {
        Disk::new(self.clone())
    }

    /// Simulates a power cut. `draw(n)` must return a number in `0..n`. Each sector and each length that was not
    /// synced is kept or lost. Of the changed names in a directory without [`DiskSource::sync_dir`], only the first
    /// changes are kept. Open files become invalid: all their methods fail.
    pub fn power_cut(&self, draw: &mut dyn FnMut(u64) -> u64) {
        let mut world = self.lock_state();
        world.tree.power_cut(draw);
        world.restart();
    }

    /// Simulates the end of the process: all written data is kept, and open files become invalid.
    pub fn crash(&self) {
        let mut world = self.lock_state();
        world.tree.sync_all();
        world.restart();
    }

    /// Returns a copy of all files, as written.
    pub fn image(&self) -> DiskImage {
        let mut tree = self.lock_state().tree.clone();
        tree.sync_all();
        DiskImage(tree)
    }

    /// Replaces all files by an earlier copy. Open files become invalid.
    pub fn restore(&self, image: &DiskImage) {
        let mut world = self.lock_state();
        world.tree = image.0.clone();
        world.restart();
    }

    /// Empties the disk. Open files become invalid.
    pub fn wipe(&self) {
        self.restore(&DiskImage(FileTree::new()));
    }

    /// Flips the bits of `mask` in the byte at `offset` of a file, without any error.
    ///
    /// # Errors
    /// If the file or the byte does not exist.
    pub fn flip_bits(&self, path: &Path, offset: u64, mask: u8) -> io::Result<()> {
        let mut world = self.lock_state();
        let node = world.tree.find_file(path)?.ok_or(io::ErrorKind::NotFound)?;
        let rotten = world.tree.file(node).is_some_and(|content| content.flip_bits(offset, mask));
        rotten.then_some(()).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Returns all files, sorted.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.lock_state().tree.paths()
    }

    /// Returns a file's bytes as written, or `None` if it is missing.
    pub fn bytes(&self, path: &Path) -> Option<Vec<u8>> {
        let mut world = self.lock_state();
        let node = world.tree.find_file(path).ok()??;
        let content = world.tree.file(node)?;
        content.read(0, usize::try_from(content.len()).ok()?).ok()
    }

    fn lock_state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock()
    }

    fn run_now<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut DiskState) -> io::Result<T>,
    ) -> BoxFuture<'static, io::Result<T>> {
        Box::pin(ready(work(&mut self.lock_state())))
    }
}

impl DiskState {
    fn restart(&mut self) {
        self.boot += 1;
        self.open.clear();
    }

    fn remove_unreachable(&mut self) {
        let open: BTreeSet<u64> = self.open.keys().copied().collect();
        self.tree.remove_unreachable(&open);
    }

    fn open(&mut self, path: &Path, open: FileOptions) -> io::Result<u64> {
        let node = match self.tree.find_file(path)? {
            Some(_) if open.create && open.exclusive => return Err(io::ErrorKind::AlreadyExists.into()),
            Some(node) => node,
            None if open.create && !open.read_only => self.tree.create_file(path)?,
            None => return Err(io::ErrorKind::NotFound.into()),
        };
        if open.truncate
            && let Some(content) = self.tree.file(node)
        {
            content.set_len(0);
        }
        *self.open.entry(node).or_default() += 1;
        Ok(node)
    }
}

impl DiskSource for MemDisk {
    fn open(&self, path: PathBuf, open: FileOptions) -> BoxFuture<'static, io::Result<Box<dyn FileSource>>> {
        let disk = self.clone();
        self.run_now(|world| {
            let node = world.open(&path, open)?;
            Ok(Box::new(MemFile { disk, node, boot: world.boot, read_only: open.read_only }) as Box<dyn FileSource>)
        })
    }

    fn rename(&self, from: PathBuf, to: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.run_now(|world| world.tree.rename(&from, &to))
    }

    fn remove(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.run_now(|world| world.tree.remove(&path))
    }

    fn remove_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.run_now(|world| world.tree.remove_all(&path))
    }

    fn create_dir_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.run_now(|world| world.tree.create_dir_all(&path))
    }

    fn list(&self, path: PathBuf) -> BoxFuture<'static, io::Result<Vec<DirEntry>>> {
        self.run_now(|world| {
            let entry = |(name, is_dir, len)| DirEntry { name, is_dir, len };
            Ok(world.tree.list(&path)?.into_iter().map(entry).collect())
        })
    }

    fn sync_dir(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.run_now(|world| {
            world.tree.sync_dir(&path)?;
            world.remove_unreachable();
            Ok(())
        })
    }

    fn free_space(&self, _path: PathBuf) -> BoxFuture<'static, io::Result<u64>> {
        Box::pin(ready(Ok(FREE_SPACE)))
    }
}

struct MemFile {
    disk: MemDisk,
    node: u64,
    boot: u64,
    read_only: bool,
}

impl MemFile {
    fn run_now<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut content::FileContent) -> io::Result<T>,
    ) -> BoxFuture<'static, io::Result<T>> {
        let (boot, node) = (self.boot, self.node);
        self.disk.run_now(|world| {
            if world.boot != boot {
                return Err(io::Error::other("the file was opened before the disk was restarted"));
            }
            work(world.tree.file(node).ok_or(io::ErrorKind::NotFound)?)
        })
    }

    fn modify(
        &self,
        work: impl FnOnce(&mut content::FileContent) -> io::Result<()>,
    ) -> BoxFuture<'static, io::Result<()>> {
        if self.read_only {
            return Box::pin(ready(Err(io::ErrorKind::PermissionDenied.into())));
        }
        self.run_now(work)
    }
}

impl FileSource for MemFile {
    fn read_at(&self, offset: u64, len: usize) -> BoxFuture<'static, io::Result<Bytes>> {
        self.run_now(|content| content.read(offset, len).map(Bytes::from))
    }

    fn write_at(&self, offset: u64, bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        self.modify(|content| content.write(offset, &bytes))
    }

    fn sync(&self) -> BoxFuture<'static, io::Result<()>> {
        self.run_now(|content| {
            content.sync();
            Ok(())
        })
    }

    fn len(&self) -> BoxFuture<'static, io::Result<u64>> {
        self.run_now(|content| Ok(content.len()))
    }

    fn set_len(&self, len: u64) -> BoxFuture<'static, io::Result<()>> {
        self.modify(|content| {
            content.set_len(len);
            Ok(())
        })
    }

    fn preallocate(&self, len: u64) -> BoxFuture<'static, io::Result<()>> {
        self.modify(|content| {
            content.set_len(len.max(content.len()));
            Ok(())
        })
    }
}

impl Drop for MemFile {
    fn drop(&mut self) {
        let mut world = self.disk.lock_state();
        if world.boot == self.boot
            && let Some(handles) = world.open.get_mut(&self.node)
        {
            *handles -= 1;
            if *handles == 0 {
                world.open.remove(&self.node);
            }
        }
    }
}

impl Default for MemDisk {
    fn default() -> MemDisk {
        MemDisk::new()
    }
}

impl std::fmt::Debug for MemDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MemDisk")
    }
}

/// Number of bytes that a disk in memory reports as free, more than any reserve. Full disks are simulated by another
/// layer.
const FREE_SPACE: u64 = 1 << 40;
