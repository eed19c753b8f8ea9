//! Damage to a disk while its node is down: flipped bits, a wiped disk, an older copy put back.

use std::io;
use std::path::{Path, PathBuf};

use holdfast_core::journal::file::DIRECTORY as JOURNAL_DIRECTORY;

use crate::base::rng::SeededRng;
use crate::config::installation::{AUDIT, BACKUP, DATA, RESTORE_FILE};
use crate::fault::disk::{DiskImage, MemDisk};

/// The places in which a simulated node has its data.
pub struct NodeStorage<'a> {
    /// Name of the node.
    pub name: &'a str,
    /// Number of the node, from 0.
    pub index: usize,
    pub disk: &'a MemDisk,
    /// The node's directory on the real file system.
    pub real_dir: PathBuf,
}

/// A copy of all data of a node: its simulated disk and its directory on the real file system.
pub struct NodeImage {
    pub node: usize,
    disk: DiskImage,
    real: tempfile::TempDir,
}

/// Copies all data of `node`.
pub fn take_image(node: &NodeStorage<'_>) -> io::Result<NodeImage> {
    let real = tempfile::tempdir()?;
    copy_tree(&node.real_dir, real.path())?;
    Ok(NodeImage { node: node.index, disk: node.disk.image(), real })
}

pub async fn restore_image(node: &NodeStorage<'_>, copy: &NodeImage) -> io::Result<()> {
    remove_folder(&node.real_dir)?;
    copy_tree(copy.real.path(), &node.real_dir)?;
    preserve_other_disks(node, || node.disk.restore(&copy.disk)).await
}

/// Changes the whole disk of a node except its audit logs and backups, which are on other disks.
async fn preserve_other_disks(node: &NodeStorage<'_>, change: impl FnOnce()) -> io::Result<()> {
    let paths = node.disk.paths().into_iter().filter(|path| path.starts_with(AUDIT) || path.starts_with(BACKUP));
    let files: Vec<_> = paths.filter_map(|path| Some((node.disk.bytes(&path)?, path))).collect();
    change();
    let disk = node.disk.disk();
    for (bytes, path) in files {
        let folder = path.parent().unwrap_or(Path::new(AUDIT));
        disk.create_dir_all(folder).await?;
        disk.replace(&path, bytes.into()).await?;
        disk.sync_dir(folder).await?;
        disk.sync_dir(Path::new("/")).await?;
    }
    Ok(())
}

/// Deletes all data of `node`.
pub async fn wipe(node: &NodeStorage<'_>) -> io::Result<()> {
    remove_folder(&node.real_dir)?;
    preserve_other_disks(node, || node.disk.wipe()).await
}

/// Writes the snapshot with which `server -restore` starts a node, and the file that lets it restore alone.
pub async fn prepare_restore(node: &NodeStorage<'_>, snapshot: bytes::Bytes, is_alone: bool) -> io::Result<()> {
    let disk = node.disk.disk();
    disk.create_dir_all(Path::new(DATA)).await?;
    if is_alone {
        disk.replace(&Path::new(DATA).join("restore-alone"), bytes::Bytes::new()).await?;
    }
    disk.replace(Path::new(RESTORE_FILE), snapshot).await
}

/// While a node has this file, its configuration has no `retry_join`.
pub const NO_TARGETS_FILE: &str = "/no-targets";

pub async fn set_targets(node: &NodeStorage<'_>, has_targets: bool) -> io::Result<()> {
    let (disk, path) = (node.disk.disk(), Path::new(NO_TARGETS_FILE));
    match (has_targets, disk.read_if_exists(path).await?) {
        (false, None) => disk.replace(path, bytes::Bytes::new()).await,
        (true, Some(_)) => disk.remove(path).await.and(disk.sync_dir(Path::new("/")).await),
        _ => Ok(()),
    }
}

/// Writes the snapshot and the marker with which `server -restore -rehearsal` starts a node.
pub async fn prepare_rehearsal(node: &NodeStorage<'_>, snapshot: bytes::Bytes) -> io::Result<()> {
    prepare_restore(node, snapshot, false).await?;
    node.disk.disk().replace(&Path::new(DATA).join("rehearsal"), bytes::Bytes::new()).await
}

/// Flips one to three bits of one synced byte in a drawn file whose path contains `part`, and returns the place. Spares
/// the newest bytes (see [`NEWEST`]) and zeros: files are preallocated and padded with zeros, and nothing depends on
/// them. Returns `NotFound` if there is no such byte.
pub fn flip_bits(node: &NodeStorage<'_>, part: &str, draw: &SeededRng) -> io::Result<String> {
    let (path, offset, mask) = draw_bit_flip(read_files(node, part), part, draw)?;
    node.disk.flip_bits(&path, offset, mask)?;
    Ok(format!("{}:{offset} mask={mask:08b}", path.display()))
}

pub fn can_flip_bits(node: &NodeStorage<'_>, part: &str) -> bool {
    !damageable_offsets(read_files(node, part), part).is_empty()
}

fn read_files(node: &NodeStorage<'_>, part: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = node.disk.paths().into_iter().filter(|path| path.to_string_lossy().contains(part));
    paths.map(|path| (path.clone(), node.disk.bytes(&path).unwrap_or_default())).collect()
}

/// Does the same as [`flip_bits`] to real files below `folder`.
pub fn flip_bits_in_files(folder: &Path, part: &str, draw: &SeededRng) -> io::Result<String> {
    let mut files = Vec::new();
    for_each_file(folder, &mut |path, bytes| {
        if path.contains(part) {
            files.push((PathBuf::from(path), bytes.to_vec()));
        }
    });
    files.sort();
    let (path, offset, mask) = draw_bit_flip(files, part, draw)?;
    let mut bytes = std::fs::read(&path)?;
    bytes[offset as usize] ^= mask;
    std::fs::write(&path, bytes)?;
    Ok(format!("{}:{offset} mask={mask:08b}", path.display()))
}

/// Calls `give` with the path and the contents of every readable file below `folder`.
pub fn for_each_file(folder: &Path, give: &mut dyn FnMut(&str, &[u8])) {
    let mut folders = vec![folder.to_path_buf()];
    while let Some(folder) = folders.pop() {
        let entries = std::fs::read_dir(&folder).into_iter().flatten();
        for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
            match std::fs::read(&path) {
                Ok(bytes) => give(&path.to_string_lossy(), &bytes),
                Err(_) if path.is_dir() => folders.push(path),
                Err(_) => {}
            }
        }
    }
}

/// Returns the files in which the fault atlas allows damage, each with the offsets.
fn damageable_offsets(files: Vec<(PathBuf, Vec<u8>)>, part: &str) -> Vec<(PathBuf, Vec<u64>)> {
    // Damage to the journal would spare the store, so a scenario must ask for it.
    let is_journal = |path: &Path| path.parent().is_some_and(|folder| folder.ends_with(JOURNAL_DIRECTORY));
    let files = files.into_iter().filter(|(path, _)| !is_journal(path) || part.contains(JOURNAL_DIRECTORY));
    let (mut spared, mut found) = (0, Vec::new());
    // Start with the newest file.
    for (path, bytes) in files.rev() {
        let mut written: Vec<u64> = (0..).zip(&bytes).filter(|(_, byte)| **byte != 0).map(|(at, _)| at).collect();
        if path.parent().is_some_and(|folder| folder.ends_with("log")) {
            let end = written.last().map_or(0, |last| last + 1);
            let last_group = bytes.windows(GROUP_MAGIC.len()).rposition(|start| start == GROUP_MAGIC);
            written.retain(|at| spared + end - at > NEWEST && last_group.is_none_or(|start| *at < start as u64));
            spared += end;
        }
        if !written.is_empty() {
            found.insert(0, (path, written));
        }
    }
    found
}

/// Draws a file, an offset in it and the bits to flip.
fn draw_bit_flip(files: Vec<(PathBuf, Vec<u8>)>, part: &str, draw: &SeededRng) -> io::Result<(PathBuf, u64, u8)> {
    let mut files = damageable_offsets(files, part);
    if files.is_empty() {
        return Err(io::Error::new(
            io::ErrorKind::NotFound,
            format!("no file with `{part}` in its path has a byte to damage"),
        ));
    }
    let (path, written) = files.swap_remove(draw.index(files.len()));
    let offset = written[draw.index(written.len())];
    let mask = (0..=draw.number_below(3)).fold(0, |mask, _| mask | 1 << draw.number_below(8));
    Ok((path, offset, mask))
}

/// Number of bytes at the end of a log that are never damaged. Only the next group marks a group as synced. Until then,
/// damage looks like a torn write.
const NEWEST: u64 = 8192;

/// The first bytes of a group in the log. The last group may be longer than [`NEWEST`].
const GROUP_MAGIC: &[u8] = b"HfL1";

/// Writes the file that lets a node continue without the other nodes.
pub async fn write_peers_file(node: &NodeStorage<'_>) -> io::Result<()> {
    let (file, text) = peers_file(node.name);
    node.disk.disk().replace(&Path::new(DATA).join(file), text.into_bytes().into()).await
}

/// Returns that file's path below the node's data, and its text.
pub fn peers_file(name: &str) -> (&'static str, String) {
    (holdfast_raft::recover::PEERS, format!("[{{\"id\": \"{name}\"}}]"))
}

/// Removes a folder with all its files, if it exists.
pub fn remove_folder(folder: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Copies a folder with all its files except RocksDB's lock, if it exists.
pub fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir_all(to)?;
    let entries = match std::fs::read_dir(from) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default();
        if path.is_dir() {
            copy_tree(&path, &to.join(name))?;
        } else if name != "LOCK" {
            std::fs::copy(&path, to.join(name))?;
        }
    }
    Ok(())
}
