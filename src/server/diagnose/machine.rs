//! Checks the machine: limits of the process, the data directory, and the speed and free space of its disk.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use rustix::process::{Resource, getrlimit};

use super::Report;
use super::systemd_unit::SystemdUnit;
use holdfast_base::limits::DISK_RESERVE;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::{Pool, Runtime, real};
use holdfast_config::Config;

/// Number of open files that a busy server needs: one for each connection, and some for its data.
const OPEN_FILES: u64 = 65_536;

/// Number of writes that are measured.
const PROBES: usize = 50;

/// Bytes of each write.
const PROBE_BYTES: usize = 4096;

/// Writes that take longer than this slow every request down.
const SLOW: Duration = Duration::from_millis(10);

/// Writes that take longer than this make the cluster change its leader.
const STUCK: Duration = Duration::from_millis(500);

/// The free disk space in bytes below which a warning is printed.
const LITTLE_SPACE: u64 = 1 << 30;

/// File systems on which a write to allocated space may need more space, by their number in `statfs`.
const WITHOUT_RESERVATION: [(u32, &str); 3] = [(0x2fc1_2fc1, "ZFS"), (0x9123_683e, "btrfs"), (0x6969, "NFS")];

/// Checks the limits that the server's unit sets, and otherwise those of this process.
pub(super) fn check_limits(config: &Config, unit: Option<&SystemdUnit>, report: &mut Report) {
    let limit = |name: &str, resource| match unit.and_then(|unit| unit.limit(name)) {
        Some(limit) => ("the service", limit),
        // The server raises its soft limit of files.
        None if resource == Resource::Nofile => ("this process", getrlimit(resource).maximum.unwrap_or(u64::MAX)),
        None => ("this process", getrlimit(resource).current.unwrap_or(u64::MAX)),
    };
    match limit("LimitNOFILE", Resource::Nofile) {
        (who, files) if files < OPEN_FILES => report.warning(
            "limits",
            format!("{who} may open {files} files: connections get only half of them"),
            format!("LimitNOFILE={OPEN_FILES} in the unit, or ulimit -n {OPEN_FILES}"),
        ),
        (who, _) => report.success("limits", format!("{who} may open enough files")),
    }
    if config.disable_mlock {
        report.warning(
            "limits",
            "memory is not locked (disable_mlock): secrets may reach the swap",
            "switch swap off, or remove disable_mlock",
        );
        return;
    }
    match limit("LimitMEMLOCK", Resource::Memlock).1 {
        u64::MAX => report.success("limits", "memory can be locked"),
        bytes => report.warning(
            "limits",
            format!(
                "only {bytes} bytes of memory may be locked: without the capability IPC_LOCK the server does not start"
            ),
            "LimitMEMLOCK=infinity in the unit, or setcap cap_ipc_lock=+ep on the program, or disable_mlock = true",
        ),
    }
}

pub(super) async fn check_storage(runtime: &Runtime, config: &Config, report: &mut Report) {
    let Some(path) = &config.storage.path else {
        return report.warning(
            "storage",
            "all data is in memory and is lost when the process ends",
            "use storage \"raft\" to keep data",
        );
    };
    let shown = path.display();
    match runtime.disk.list(path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            report.success("storage", format!("{shown} does not exist yet: the first start creates it"));
        }
        Err(error) if error.kind() == ErrorKind::NotADirectory => {
            report.failure(
                "storage",
                format!("{shown} is a file"),
                "set \"path\" to a directory that only this server uses",
            );
        }
        Err(error) => report.failure(
            "storage",
            format!("{shown} cannot be read: {error}"),
            format!(
                "run this command as the server's user, and make that user the owner of the directory: chown -R vault: \
                     {shown}"
            ),
        ),
        Ok(_) => match file_mode(runtime, path).await {
            Ok(mode) if mode & 0o077 != 0 => report.warning(
                "storage",
                format!("other users can access {shown} (mode {mode:o})"),
                format!("chmod 700 {shown}; the server does so when it starts"),
            ),
            _ => report.success("storage", format!("only the server can access {shown}")),
        },
    }
}

/// Returns the permissions of a file.
pub(super) async fn file_mode(runtime: &Runtime, path: &Path) -> std::io::Result<u32> {
    let path = path.to_path_buf();
    runtime.offload.run(Pool::Disk, move || real::file_mode(&path)).await
}

/// Measures this disk, because each commit waits for a sync to it.
pub(super) async fn check_disk(runtime: &Runtime, config: &Config, report: &mut Report) {
    let Some(path) = &config.storage.path else { return };
    let shown = path.display();
    match runtime.disk.free_space(path).await {
        Ok(free) if free < 2 * DISK_RESERVE => report.failure(
            "disk",
            format!("{} MiB are free at {shown}: writes are refused below {} MiB", free >> 20, DISK_RESERVE >> 20),
            "free some space, or move the data to a larger disk",
        ),
        Ok(free) if free < LITTLE_SPACE => {
            report.warning("disk", format!("only {} MiB are free at {shown}", free >> 20), "free some space");
        }
        Ok(free) => report.success("disk", format!("{} GiB are free at {shown}", free >> 30)),
        // The directory does not exist yet, or this was reported already.
        Err(_) => return,
    }
    let folder = path.clone();
    if let Ok(status) = runtime.offload.run(Pool::Disk, move || rustix::fs::statfs(&folder)).await {
        check_file_system(status.f_type as u32, path, report);
    }
    let probe = path.join(format!(".diagnose-{}", runtime.entropy.uuid()));
    let times = measure_syncs(runtime, &probe).await;
    let _ = runtime.disk.remove(&probe).await;
    match times {
        Err(error) => report.failure(
            "disk",
            format!("{shown} cannot be written: {error}"),
            format!(
                "run this command as the server's user, and make that user the owner of the directory: chown -R vault: \
                     {shown}"
            ),
        ),
        Ok(mut times) => {
            times.sort();
            let (median, worst) = (times[times.len() / 2], times[times.len() - 1]);
            let ms = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1000.0);
            let message = format!("a synced write takes {}, the slowest of {PROBES} took {}", ms(median), ms(worst));
            match (median > SLOW, worst > STUCK) {
                (false, false) => report.success("disk", message),
                (true, _) => report.warning(
                    "disk",
                    format!("{message}: every request that writes waits that long"),
                    "use a local SSD, and let nothing else write to it",
                ),
                (false, true) => report.warning(
                    "disk",
                    format!("{message}: another node may take over the lead during such a pause"),
                    "find out what else writes to this disk, or raise performance_multiplier",
                ),
            }
        }
    }
}

/// The log and the journal reserve space with `fallocate`, so that they can still write to a full disk.
pub(super) fn check_file_system(magic: u32, path: &Path, report: &mut Report) {
    if let Some((_, name)) = WITHOUT_RESERVATION.iter().find(|(known, _)| *known == magic) {
        report.warning(
            "disk",
            format!(
                "{} is on {name}, which may not reserve space: a full disk can stop the journal and a seal",
                path.display()
            ),
            "use ext4 or XFS on a local disk",
        );
    }
}

async fn measure_syncs(runtime: &Runtime, probe: &Path) -> std::io::Result<Vec<Duration>> {
    let file = runtime.disk.open(probe, FileOptions::NEW).await?;
    file.preallocate((PROBES * PROBE_BYTES) as u64).await?;
    file.sync().await?;
    let mut times = Vec::new();
    for number in 0..PROBES {
        let start = runtime.clock.boot();
        file.write_and_sync((number * PROBE_BYTES) as u64, Bytes::from(vec![1; PROBE_BYTES])).await?;
        times.push(runtime.clock.boot().saturating_sub(start));
    }
    Ok(times)
}
