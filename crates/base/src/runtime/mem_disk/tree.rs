//! Files and directories by number, with the changes of names that a power cut can undo.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};

use super::content::FileContent;

const ROOT: u64 = 0;

/// All files and directories of one disk.
#[derive(Clone)]
pub(super) struct FileTree {
    next: u64,
    files: BTreeMap<u64, FileContent>,
    dirs: BTreeMap<u64, Dir>,
    /// Renames from one directory to another. The journal of a file system handles them in one step, so both names
    /// become durable together.
    moves: Vec<PendingMove>,
}

#[derive(Clone, Default)]
struct Dir {
    live: BTreeMap<String, u64>,
    durable: BTreeMap<String, u64>,
    /// Changes since the last sync, in order.
    pending: Vec<DirChange>,
}

#[derive(Clone)]
enum DirChange {
    Link(String, u64),
    Unlink(String),
    Rename(String, String),
}

#[derive(Clone)]
struct PendingMove {
    from: u64,
    to: u64,
    name: String,
    node: u64,
}

impl FileTree {
    pub(super) fn new() -> FileTree {
        FileTree {
            next: ROOT + 1,
            files: BTreeMap::new(),
            dirs: BTreeMap::from([(ROOT, Dir::default())]),
            moves: Vec::new(),
        }
    }

    pub(super) fn file(&mut self, node: u64) -> Option<&mut FileContent> {
        self.files.get_mut(&node)
    }

    /// Returns the file at `path`, if there is one.
    pub(super) fn find_file(&self, path: &Path) -> io::Result<Option<u64>> {
        let (dir, name) = self.find_parent(path)?;
        match self.dirs[&dir].live.get(&name) {
            Some(node) if self.dirs.contains_key(node) => Err(io::ErrorKind::IsADirectory.into()),
            found => Ok(found.copied()),
        }
    }

    pub(super) fn create_file(&mut self, path: &Path) -> io::Result<u64> {
        let (dir, name) = self.find_parent(path)?;
        let node = self.new_node();
        self.files.insert(node, FileContent::default());
        self.change_dir_entry(dir, DirChange::Link(name, node));
        Ok(node)
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let (from_dir, from_name) = self.find_parent(from)?;
        let (to_dir, to_name) = self.find_parent(to)?;
        let node = *self.dirs[&from_dir].live.get(&from_name).ok_or(io::ErrorKind::NotFound)?;
        if to != from && to.starts_with(from) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        if let Some(replaced) = self.dirs[&to_dir].live.get(&to_name) {
            match self.dirs.get(replaced) {
                None if self.dirs.contains_key(&node) => return Err(io::ErrorKind::NotADirectory.into()),
                Some(dir) if !dir.live.is_empty() => return Err(io::ErrorKind::DirectoryNotEmpty.into()),
                Some(_) if self.files.contains_key(&node) => return Err(io::ErrorKind::IsADirectory.into()),
                _ => {}
            }
        }
        if from_dir == to_dir {
            self.change_dir_entry(from_dir, DirChange::Rename(from_name, to_name));
        } else {
            self.change_dir_entry(to_dir, DirChange::Link(to_name, node));
            self.change_dir_entry(from_dir, DirChange::Unlink(from_name.clone()));
            self.moves.push(PendingMove { from: from_dir, to: to_dir, name: from_name, node });
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let (dir, name) = self.find_parent(path)?;
        let node = self.dirs[&dir].live.get(&name).ok_or(io::ErrorKind::NotFound)?;
        if self.dirs.get(node).is_some_and(|removed| !removed.live.is_empty()) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        self.change_dir_entry(dir, DirChange::Unlink(name));
        Ok(())
    }

    /// Removes the directory at `path`, depth first and by name, like the system calls of a recursive removal.
    pub(super) fn remove_all(&mut self, path: &Path) -> io::Result<()> {
        let (dir, name) = match self.find_parent(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            result => result?,
        };
        let Some(node) = self.dirs[&dir].live.get(&name).copied() else { return Ok(()) };
        if self.files.contains_key(&node) {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        self.remove_dir_contents(node);
        self.change_dir_entry(dir, DirChange::Unlink(name));
        Ok(())
    }

    pub(super) fn create_dir_all(&mut self, path: &Path) -> io::Result<()> {
        let mut dir = ROOT;
        for name in split_path(path)? {
            dir = match self.dirs[&dir].live.get(&name) {
                Some(node) if self.dirs.contains_key(node) => *node,
                Some(_) => return Err(io::ErrorKind::NotADirectory.into()),
                None => {
                    let node = self.new_node();
                    self.dirs.insert(node, Dir::default());
                    self.change_dir_entry(dir, DirChange::Link(name, node));
                    node
                }
            };
        }
        Ok(())
    }

    /// Returns for each entry the name, whether it is a directory, and the length.
    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<(String, bool, u64)>> {
        let dir = self.find_dir(path)?;
        let entry = |(name, node): (&String, &u64)| {
            (name.clone(), self.dirs.contains_key(node), self.files.get(node).map_or(0, FileContent::len))
        };
        Ok(self.dirs[&dir].live.iter().map(entry).collect())
    }

    pub(super) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        let node = self.find_dir(path)?;
        let mut synced = BTreeSet::from([node]);
        for moved in &self.moves {
            if moved.from == node || moved.to == node {
                synced.extend([moved.from, moved.to]);
            }
        }
        self.moves.retain(|moved| !synced.contains(&moved.from) && !synced.contains(&moved.to));
        for dir in synced {
            if let Some(dir) = self.dirs.get_mut(&dir) {
                dir.pending.clear();
                dir.durable = dir.live.clone();
            }
        }
        Ok(())
    }

    /// Keeps everything that was written, as after the end of a process.
    pub(super) fn sync_all(&mut self) {
        for content in self.files.values_mut() {
            content.sync();
        }
        for dir in self.dirs.values_mut() {
            dir.pending.clear();
            dir.durable = dir.live.clone();
        }
        self.moves.clear();
        self.remove_unreachable(&BTreeSet::new());
    }

    /// Keeps or loses data that was not synced, depending on `draw`: each sector and each length independently, and
    /// of the changed names in a directory the first ones.
    pub(super) fn power_cut(&mut self, draw: &mut dyn FnMut(u64) -> u64) {
        for dir in self.dirs.values_mut() {
            let pending = std::mem::take(&mut dir.pending);
            let kept = if pending.is_empty() { 0 } else { draw(pending.len() as u64 + 1) as usize };
            for change in pending.into_iter().take(kept) {
                change.apply(&mut dir.durable);
            }
        }
        for moved in std::mem::take(&mut self.moves) {
            let named = self.dirs.values().any(|dir| dir.durable.values().any(|node| *node == moved.node));
            if !named && let Some(dir) = self.dirs.get_mut(&moved.from) {
                dir.durable.entry(moved.name).or_insert(moved.node);
            }
        }
        for dir in self.dirs.values_mut() {
            dir.live = dir.durable.clone();
        }
        self.remove_unreachable(&BTreeSet::new());
        for content in self.files.values_mut() {
            content.power_cut(draw);
        }
    }

    /// Removes files that are not open and have no name, not even one that a power cut could restore.
    pub(super) fn remove_unreachable(&mut self, open: &BTreeSet<u64>) {
        let mut reached = open.clone();
        let mut next = vec![ROOT];
        while let Some(node) = next.pop() {
            reached.insert(node);
            let Some(dir) = self.dirs.get(&node) else { continue };
            let pending = dir.pending.iter().filter_map(|change| match change {
                DirChange::Link(_, node) => Some(node),
                _ => None,
            });
            next.extend(dir.live.values().chain(dir.durable.values()).chain(pending).filter(|n| !reached.contains(n)));
        }
        self.files.retain(|node, _| reached.contains(node));
        self.dirs.retain(|node, _| reached.contains(node));
    }

    /// Returns all files with their absolute paths, sorted.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        let mut next = vec![(ROOT, PathBuf::from("/"))];
        while let Some((node, path)) = next.pop() {
            match self.dirs.get(&node) {
                Some(dir) => next.extend(dir.live.iter().map(|(name, node)| (*node, path.join(name)))),
                None => paths.push(path),
            }
        }
        paths.sort();
        paths
    }

    fn remove_dir_contents(&mut self, node: u64) {
        let Some(dir) = self.dirs.get(&node) else { return };
        for (name, child) in dir.live.clone() {
            self.remove_dir_contents(child);
            self.change_dir_entry(node, DirChange::Unlink(name));
        }
    }

    fn change_dir_entry(&mut self, dir: u64, change: DirChange) {
        let dir = self.dirs.get_mut(&dir).expect("a directory that was just found");
        change.clone().apply(&mut dir.live);
        dir.pending.push(change);
    }

    fn new_node(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    fn find_dir(&self, path: &Path) -> io::Result<u64> {
        self.resolve_dir(split_path(path)?)
    }

    fn find_parent(&self, path: &Path) -> io::Result<(u64, String)> {
        let mut names = split_path(path)?;
        let name = names.pop().ok_or(io::ErrorKind::InvalidInput)?;
        Ok((self.resolve_dir(names)?, name))
    }

    fn resolve_dir(&self, names: Vec<String>) -> io::Result<u64> {
        names.into_iter().try_fold(ROOT, |dir, name| match self.dirs[&dir].live.get(&name) {
            Some(node) if self.dirs.contains_key(node) => Ok(*node),
            Some(_) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        })
    }
}

impl DirChange {
    fn apply(self, names: &mut BTreeMap<String, u64>) {
        match self {
            DirChange::Link(name, node) => {
                names.insert(name, node);
            }
            DirChange::Unlink(name) => {
                names.remove(&name);
            }
            DirChange::Rename(from, to) => {
                if let Some(node) = names.remove(&from) {
                    names.insert(to, node);
                }
            }
        }
    }
}

/// Returns the parts of a path. A relative path begins at the root, because there is no working directory.
fn split_path(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name.to_str().ok_or(io::ErrorKind::InvalidFilename)?.to_string()),
            Component::ParentDir => drop(names.pop()),
            _ => {}
        }
    }
    Ok(names)
}
