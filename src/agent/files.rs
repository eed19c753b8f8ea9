//! Replaces files that other programs read at the same time.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::{Pool, Runtime, real};

/// Owner and permissions of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileAccess {
    /// The permissions. `None` keeps those of the existing file, or uses `default_mode` for a new one.
    pub mode: Option<u32>,
    /// The permissions of a new file if `mode` is `None`.
    pub default_mode: u32,
    /// The owner, by name or number; `None` for this process's user.
    pub user: Option<String>,
    /// The group, by name or number; `None` for this process's group.
    pub group: Option<String>,
}

/// Returns the permissions of a file with a secret, if its settings name none.
pub fn default_mode() -> u32 {
    0o640 & !real::umask()
}

/// Returns whether an existing file has the owner and the permissions that `access` names.
pub async fn has_access(runtime: &Runtime, path: &Path, access: &FileAccess) -> io::Result<bool> {
    let (path, FileAccess { mode, user, group, .. }) = (path.to_path_buf(), access.clone());
    let look = move || real::has_owner_and_mode(&path, user.as_deref(), group.as_deref(), mode);
    Ok(!runtime.disk.has_permissions() || runtime.offload.run(Pool::Disk, look).await?)
}

/// Creates or replaces a file atomically: readers see either the old or the new text, and the file never has more
/// permissions than requested. If the path is a symbolic link, its target is replaced.
///
/// # Errors
/// If the user or group does not exist, or if this process may not set them. The old file stays then.
pub async fn write(runtime: &Runtime, path: &Path, bytes: Bytes, access: &FileAccess) -> io::Result<()> {
    let path = runtime.disk.real_path(path).await?;
    let mut temporary = path.as_os_str().to_os_string();
    temporary.push(format!(".{}", runtime.entropy.uuid()));
    let temporary = PathBuf::from(temporary);
    let written = write_and_rename(runtime, &path, &temporary, bytes, access).await;
    if written.is_err() {
        let _ = runtime.disk.remove(&temporary).await;
    }
    written
}

async fn write_and_rename(
    runtime: &Runtime,
    path: &Path,
    temporary: &Path,
    bytes: Bytes,
    access: &FileAccess,
) -> io::Result<()> {
    // Only the owner may read the file until its permissions are set.
    let file = runtime.disk.open(temporary, FileOptions::NEW).await?;
    file.write_at(0, bytes).await?;
    file.sync().await?;
    let (access, old, new) = (access.clone(), path.to_path_buf(), temporary.to_path_buf());
    let given = move || {
        let mode = access.mode.or_else(|| real::file_mode(&old).ok()).unwrap_or(access.default_mode);
        real::set_owner_and_mode(&new, access.user.as_deref(), access.group.as_deref(), Some(mode))
    };
    if runtime.disk.has_permissions() {
        runtime.offload.run(Pool::Disk, given).await?;
    }
    runtime.disk.rename(temporary, path).await?;
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    runtime.disk.sync_dir(directory).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_replaced_with_its_permissions() {
        let home = tempfile::tempdir().unwrap();
        let (runtime, path) = (Runtime::real(), home.path().join("token"));
        let mode = || real::file_mode(&path).unwrap();
        let write = |access: FileAccess| {
            let (runtime, path) = (runtime.clone(), path.clone());
            async move { write(&runtime, &path, Bytes::from_static(b"text"), &access).await }
        };
        write(FileAccess { default_mode: 0o644, ..FileAccess::default() }).await.unwrap();
        assert_eq!(mode(), 0o644);
        write(FileAccess { mode: Some(0o640), ..FileAccess::default() }).await.unwrap();
        assert_eq!(mode(), 0o640);
        write(FileAccess { default_mode: 0o644, ..FileAccess::default() }).await.unwrap();
        assert_eq!(mode(), 0o640);
        // If the owner cannot be set, nothing is changed, and no temporary file is left.
        let nobody = FileAccess { user: Some("no such user".into()), mode: Some(0o600), ..FileAccess::default() };
        assert!(write(nobody).await.is_err());
        assert_eq!((mode(), runtime.disk.list(home.path()).await.unwrap().len()), (0o640, 1));
    }
}
