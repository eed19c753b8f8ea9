//! Advice on the paths that operators choose. A service or a container sees other file systems than the operator's shell.

use std::io;
use std::path::{Path, PathBuf};

use super::Disk;

/// Adds the usual remedy to the error of a write to `path`.
pub fn with_remedy(error: io::Error, path: &Path) -> io::Error {
    let is_in_home = ["/home", "/root", "/run/user"].iter().any(|home| path.starts_with(home));
    let remedy = match error.kind() {
        io::ErrorKind::ReadOnlyFilesystem => {
            "under systemd, add the directory to ReadWritePaths= (systemctl edit holdfast) and restart the node; in a \
             container, mount a volume there"
        }
        io::ErrorKind::PermissionDenied if is_in_home => {
            "under systemd, ProtectHome= closes home directories, so choose another place; otherwise create the \
             directory, and make the server's user its owner"
        }
        io::ErrorKind::PermissionDenied => {
            "create this file or a separate directory, and make the server's user its owner"
        }
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{error}; {remedy}"))
}

/// Returns a warning if the files at `path` end with the service, the container or a reboot. A server whose `data_dir` is
/// temporary too is an experiment, and gets none.
pub async fn temporary_path_warning(disk: &Disk, path: &Path, data_dir: &Path) -> Option<String> {
    let mounts = disk.mount_table()?;
    let reason = loss_reason(&mounts, &disk.real_path(path).await.ok()?)?;
    let keeps_data = loss_reason(&mounts, &disk.real_path(data_dir).await.ok()?).is_none();
    keeps_data.then(|| format!("{} is temporary: {reason}", path.display()))
}

/// Returns a file in the service's `logs` directory, if systemd deletes the log at `path` when the service stops. No other
/// service can read the log there, so none misses it.
pub fn persistent_log_path(disk: &Disk, path: &Path, logs: &Path) -> Option<PathBuf> {
    replace_private_path(&disk.mount_table()?, path, logs)
}

fn replace_private_path(mounts: &str, path: &Path, logs: &Path) -> Option<PathBuf> {
    let name = path.to_string_lossy().replace('/', "-");
    (loss_reason(mounts, path) == Some(PRIVATE_TMP))
        .then(|| logs.join(format!("moved{}.log", name.trim_end_matches(".log"))))
}

const PRIVATE_TMP: &str = "systemd deletes it when the service stops (PrivateTmp=)";

/// `mounts` has the format of proc_pid_mountinfo(5).
fn loss_reason(mounts: &str, path: &Path) -> Option<&'static str> {
    let parents = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(3);
        let (source, target) = (fields.next()?, fields.next()?.replace("\\040", " "));
        let kind = fields.skip_while(|field| *field != "-").nth(1)?;
        path.starts_with(&target).then_some((target, source, kind))
    });
    // Of several mounts at one place, the last one is visible.
    let (target, source, kind) = parents.max_by_key(|(target, ..)| target.len())?;
    match kind {
        _ if source.contains("/systemd-private-") => Some(PRIVATE_TMP),
        _ if source.contains("/kubernetes.io~empty-dir/") => Some("Kubernetes deletes it with the pod (emptyDir)"),
        "tmpfs" | "ramfs" => Some("it is only in memory"),
        "overlay" if target == "/" => Some("it is on no volume, and ends with the container"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_mount_decides_whether_a_path_is_temporary() {
        let mounts = "1 0 0:30 / / ro - overlay overlay rw\n\
            2 1 8:1 / /var rw shared:1 - ext4 /dev/sda1 rw\n\
            3 2 8:2 / /var/tmp rw - ext4 /dev/sda2 rw\n\
            4 3 8:2 /systemd-private-0f-holdfast.service-x/tmp /var/tmp rw shared:2 master:1 - ext4 /dev/sda2 rw\n\
            5 1 0:31 / /run rw - tmpfs tmpfs rw\n\
            6 5 8:3 / /run/usb\\040disk rw - xfs /dev/sdb rw\n\
            7 1 8:1 /lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/home /home/vault rw - ext4 /dev/sda1 rw\n";
        for (path, word) in [
            ("/var/tmp/backups", "PrivateTmp"),
            ("/run/vault", "memory"),
            ("/home/vault", "emptyDir"),
            ("/backup", "container"),
        ] {
            assert!(loss_reason(mounts, Path::new(path)).is_some_and(|reason| reason.contains(word)), "{path}");
        }
        for path in ["/var/tmp2", "/run/usb disk/backups"] {
            assert_eq!(loss_reason(mounts, Path::new(path)), None, "{path}");
        }
        let replace = |path| replace_private_path(mounts, Path::new(path), Path::new("/var/log/vault"));
        assert_eq!(replace("/var/tmp/audit.log"), Some("/var/log/vault/moved-var-tmp-audit.log".into()));
        assert_eq!([replace("/home/vault/audit.log"), replace("/var/audit.log")], [None, None]);
    }

    #[test]
    fn the_remedy_names_the_setting_that_refuses_a_write() {
        let text = |kind: io::ErrorKind, path| with_remedy(kind.into(), Path::new(path)).to_string();
        assert!(text(io::ErrorKind::ReadOnlyFilesystem, "/backup").contains("ReadWritePaths="));
        assert!(text(io::ErrorKind::PermissionDenied, "/home/backup").contains("ProtectHome="));
        assert!(!text(io::ErrorKind::PermissionDenied, "/backup").contains("systemd"));
        assert!(!text(io::ErrorKind::StorageFull, "/backup").contains(';'));
    }
}
