//! Users and groups of the system, and the owners and permissions of files.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown};
use std::path::Path;

/// Removes the permissions of all users except the owner from a directory. The directory may be missing.
///
/// # Errors
/// If this process may not change the permissions.
pub fn restrict_to_owner(directory: &Path) -> io::Result<()> {
    let mode = match fs::metadata(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        metadata => metadata?.permissions().mode(),
    };
    match mode & 0o077 {
        0 => Ok(()),
        _ => fs::set_permissions(directory, fs::Permissions::from_mode(mode & 0o700)),
    }
}

/// Returns whether the file is a pipe, whose content can be read only once.
pub fn is_pipe(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.file_type().is_fifo())
}

/// Returns the path to which a finished file can be renamed, so that it appears at `path` and no link is replaced.
///
/// # Errors
/// If that would replace a device or a pipe, such as `/dev/null`.
pub fn rename_target(path: &Path) -> io::Result<std::path::PathBuf> {
    const LINKS_MAX: usize = 40;
    if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut target = path.to_path_buf();
    for _ in 0..LINKS_MAX {
        let Ok(next) = fs::read_link(&target) else { return Ok(target) };
        target = target.parent().unwrap_or(Path::new("")).join(next);
    }
    Err(io::Error::other("it leads through too many symbolic links"))
}

/// Gives a file to the user and group that its directory belongs to.
///
/// # Errors
/// If this process may not change the owner.
pub fn inherit_directory_owner(file: &Path) -> io::Result<()> {
    let directory = file.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let (wanted, present) = (fs::metadata(directory)?, fs::metadata(file)?);
    match (wanted.uid(), wanted.gid()) == (present.uid(), present.gid()) {
        true => Ok(()),
        false => chown(file, Some(wanted.uid()), Some(wanted.gid())),
    }
}

/// Sets owner and group of a file, by names or numbers, and then its permissions. `None` leaves a value unchanged.
///
/// # Errors
/// If the user or group does not exist, or if this process may not set them.
pub fn set_owner_and_mode(
    file: &Path,
    to_user: Option<&str>,
    to_group: Option<&str>,
    mode: Option<u32>,
) -> io::Result<()> {
    if to_user.is_some() || to_group.is_some() {
        chown(file, to_user.map(resolve_user).transpose()?, to_group.map(resolve_group).transpose()?)?;
    }
    mode.map_or(Ok(()), |mode| fs::set_permissions(file, fs::Permissions::from_mode(mode)))
}

/// Returns whether a file has this owner and mode already. `None` matches any.
///
/// # Errors
/// If the file, the user or the group does not exist.
pub fn has_owner_and_mode(file: &Path, user: Option<&str>, group: Option<&str>, mode: Option<u32>) -> io::Result<bool> {
    let found = fs::metadata(file)?;
    Ok(user.map(resolve_user).transpose()?.is_none_or(|user| user == found.uid())
        && group.map(resolve_group).transpose()?.is_none_or(|group| group == found.gid())
        && mode.is_none_or(|mode| mode == found.mode() & 0o7777))
}

/// Returns the umask that the process had at the first call. Reading it changes it for an instant, so make that call
/// before you start programs.
pub fn umask() -> u32 {
    static UMASK: std::sync::LazyLock<u32> = std::sync::LazyLock::new(|| {
        let mask = rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
        rustix::process::umask(mask);
        mask.bits()
    });
    *UMASK
}

/// Returns the owner of a file, by name or number, or `None` if the owner is the user of this process.
pub fn foreign_owner(path: &Path) -> io::Result<Option<String>> {
    let owner = nix::unistd::Uid::from_raw(fs::metadata(path)?.uid());
    if owner == nix::unistd::geteuid() {
        return Ok(None);
    }
    let name = nix::unistd::User::from_uid(owner).ok().flatten().map(|user| user.name);
    Ok(Some(name.unwrap_or_else(|| owner.to_string())))
}

/// Returns the name of a directory's owner, if this process runs as root and the owner is another known user. That user
/// could not open the files that this process creates there.
pub fn owner_locked_out(directory: &Path) -> Option<String> {
    let owner = nix::unistd::Uid::from_raw(fs::metadata(directory).ok()?.uid());
    if owner.is_root() || !nix::unistd::geteuid().is_root() {
        return None;
    }
    Some(nix::unistd::User::from_uid(owner).ok()??.name)
}

/// Returns the permissions of a file, which are nine bits.
///
/// # Errors
/// If the file is missing, or if this process has no access to its directory.
pub fn file_mode(path: &Path) -> io::Result<u32> {
    Ok(fs::metadata(path)?.permissions().mode() & 0o777)
}

/// Returns user and group of a file, by number, for the file that will replace it. Returns `None` if this process may
/// not set them.
///
/// # Errors
/// If the file is missing, or if this process has no access to its directory.
pub fn owner_to_keep(path: &Path) -> io::Result<Option<[String; 2]>> {
    let file = fs::metadata(path)?;
    Ok(nix::unistd::geteuid().is_root().then(|| [file.uid().to_string(), file.gid().to_string()]))
}

/// Returns the number of a user, given by name or number.
pub fn resolve_user(name: &str) -> io::Result<u32> {
    let found = || nix::unistd::User::from_name(name).map(|found| found.map(|user| user.uid.as_raw()));
    resolve_id(name, "user", found)
}

/// Returns the number of a group, given by name or number.
pub fn resolve_group(name: &str) -> io::Result<u32> {
    let found = || nix::unistd::Group::from_name(name).map(|found| found.map(|group| group.gid.as_raw()));
    resolve_id(name, "group", found)
}

fn resolve_id(name: &str, what: &str, find: impl FnOnce() -> nix::Result<Option<u32>>) -> io::Result<u32> {
    match name.parse() {
        Ok(number) => Ok(number),
        Err(_) => find()?.ok_or_else(|| {
            io::Error::new(io::ErrorKind::NotFound, format!("there is no {what} with the name {name:?}"))
        }),
    }
}
