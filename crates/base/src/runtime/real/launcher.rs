//! The first steps of a program's process: it checks the file, confines itself, and becomes the program.
//!
//! A thread of the server cannot do this. It would share its Landlock domain with the program, which could then read the
//! server's memory.

use std::convert::Infallible;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use landlock::{
    ABI, Access, AccessFs, PathBeneath, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetStatus, Scope,
    path_beneath_rules,
};
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::runtime::programs::{FOLDER_VARIABLES, ProgramSpec};

/// The first argument with which the server's own program calls [`launch_program`].
pub const LAUNCH_ARGUMENT: &str = "--launch-confined-program";

/// What programs need in order to start, to resolve names and to verify certificates. The rest of `/etc` and `/usr/local` may
/// have the server's configuration, keys and data.
const SYSTEM_FILES: &str = "/bin /lib /lib64 /usr/bin /usr/lib /usr/lib64 /usr/share/ca-certificates /usr/share/zoneinfo \
    /usr/local/share/ca-certificates /etc/ca-certificates /etc/pki/ca-trust /etc/pki/tls/certs /etc/ssl/certs /etc/ssl/cert.pem \
    /etc/gai.conf /etc/group /etc/host.conf /etc/hosts /etc/ld.so.cache /etc/localtime /etc/mime.types /etc/nsswitch.conf \
    /etc/os-release /etc/passwd /etc/protocols /etc/resolv.conf /etc/services /dev/random /dev/urandom /proc/self /proc/cpuinfo \
    /proc/meminfo /proc/stat /proc/sys/kernel/hostname /proc/sys/net /sys/fs/cgroup /sys/kernel/mm";

/// The standard input of the launcher.
#[derive(Serialize, Deserialize)]
pub(super) struct Launch {
    pub spec: ProgramSpec,
    pub folder: PathBuf,
    /// The id of the server's process.
    pub server: u32,
}

/// Returns only if the program cannot start.
pub fn launch_program() -> ExitCode {
    let Err(error) = launch();
    let _ = writeln!(io::stderr(), "{error}");
    ExitCode::FAILURE
}

fn launch() -> Result<Infallible, Box<dyn Error>> {
    let Launch { spec, folder, server } = serde_json::from_reader(io::stdin().lock())?;
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if getppid() != Pid::from_raw(server.try_into()?) {
        return Err("the server has ended".into());
    }
    // If memory runs out, the kernel must not choose the server.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
    let named = |error: io::Error| format!("{}: {error}", spec.path.display());
    let file = File::open(&spec.path).map_err(named)?;
    let found = hash_file(&file).map_err(named)?;
    if !found.eq_ignore_ascii_case(&spec.sha256) {
        return Err(
            format!("{} has the SHA-256 {found}, but {} is registered", spec.path.display(), spec.sha256).into()
        );
    }
    confine(&file, &folder, &spec.readable)?;
    // By its descriptor, because another file may have taken the name since the check.
    let mut command = Command::new(format!("/proc/self/fd/{}", file.as_raw_fd()));
    command.arg0(&spec.path).args(&spec.args).current_dir(&folder).stdin(Stdio::null());
    Err(named(command.envs(&spec.env).envs(FOLDER_VARIABLES.map(|name| (name, &folder))).exec()).into())
}

fn hash_file(mut file: &File) -> io::Result<String> {
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let (mut hash, mut buffer) = (Sha256::new(), vec![0; 256 << 10]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(hash.finalize())),
            length => hash.update(&buffer[..length]),
        }
    }
}

/// Any Landlock domain also keeps a process from tracing those outside of it.
fn confine(program: &File, folder: &Path, readable: &[PathBuf]) -> Result<(), Box<dyn Error>> {
    let (all, reads) = (AccessFs::from_all(ABI::V6), AccessFs::from_read(ABI::V6));
    let status = (Ruleset::default().handle_access(all)?.scope(Scope::Signal)?.create()?)
        .add_rule(PathBeneath::new(program, AccessFs::ReadFile | AccessFs::Execute))?
        .add_rules(path_beneath_rules(SYSTEM_FILES.split_whitespace(), reads))?
        .add_rules(path_beneath_rules(readable, reads))?
        .add_rules(path_beneath_rules(
            [folder, Path::new("/dev/null")],
            all & !AccessFs::MakeBlock & !AccessFs::MakeChar,
        ))?
        .restrict_self()?;
    match status.ruleset {
        RulesetStatus::NotEnforced => {
            Err("this system has no Landlock, so the program could read the server's data".into())
        }
        _ => Ok(()),
    }
}
