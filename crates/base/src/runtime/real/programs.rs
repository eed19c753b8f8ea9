//! Starts programs through [`launcher`](super::launcher), and watches each from a thread of its own. The kernel kills a program
//! when that thread ends, so none outlives the server.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rustix::process::{Pid, Signal};
use tokio::net::unix::pipe;
use tokio::sync::oneshot;

use super::launcher::{LAUNCH_ARGUMENT, Launch};
use crate::limits::PROGRAM_MEMORY_BYTES;
use crate::runtime::programs::{Program, ProgramSource, ProgramSpec};

const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Programs read these files again while they run.
const RESOLVER_FILES: [&str; 3] = ["/etc/hosts", "/etc/nsswitch.conf", "/etc/resolv.conf"];

pub(super) struct RealPrograms;

impl ProgramSource for RealPrograms {
    fn start(&self, spec: ProgramSpec) -> BoxFuture<'static, io::Result<Program>> {
        Box::pin(async move {
            let mut name = [0; 8];
            super::fill_random(&mut name);
            let folder = spec.temp_directory.join(format!("holdfast-{}", hex::encode(name)));
            let launch = Launch { spec, folder: folder.clone(), server: std::process::id() };
            let ((stdout, stdout_end), (stderr, stderr_end)) = (io::pipe()?, io::pipe()?);
            let ((keep_running, is_wanted), (report_end, ended)) = (mpsc::channel::<()>(), oneshot::channel());
            let (report_file, mut replaced) = tokio::sync::mpsc::channel(1);
            std::thread::Builder::new().name("program".into()).spawn(move || {
                let end = run(&launch, [stdout_end.into(), stderr_end.into()], &is_wanted, &report_file);
                let _ = fs::remove_dir_all(&launch.folder);
                let _ = report_end.send(end.unwrap_or_else(|error| format!("could not start: {error}")));
            })?;
            let end = Box::pin(async move {
                let _kills_when_dropped = keep_running;
                ended.await.unwrap_or_default()
            });
            let stdout = Box::new(pipe::Receiver::from_owned_fd(stdout.into())?);
            let stderr = Box::new(pipe::Receiver::from_owned_fd(stderr.into())?);
            let replaced_file = Box::pin(async move {
                match replaced.recv().await {
                    Some(path) => path,
                    None => std::future::pending().await,
                }
            });
            Ok(Program { stdout, stderr, folder, net: super::network(), end, replaced_file })
        })
    }
}

fn run(
    launch: &Launch,
    [stdout, stderr]: [Stdio; 2],
    is_wanted: &mpsc::Receiver<()>,
    replaced: &tokio::sync::mpsc::Sender<PathBuf>,
) -> io::Result<String> {
    let in_folder = |error: io::Error| io::Error::other(format!("{}: {error}", launch.folder.display()));
    fs::DirBuilder::new().mode(0o700).create(&launch.folder).map_err(in_folder)?;
    let readable = RESOLVER_FILES.map(Path::new).into_iter().chain(launch.spec.readable.iter().map(PathBuf::as_path));
    let allowed: Vec<_> = readable.map(|path| (path, inode(path))).collect();
    // An upgrade may have replaced the file of this program.
    let mut child = (Command::new("/proc/self/exe").arg(LAUNCH_ARGUMENT).env_clear().process_group(0))
        .stdin(Stdio::piped())
        .stdout(stdout)
        .stderr(stderr)
        .spawn()?;
    // The environment may have secrets, which the command line would show to all users. A launcher that has failed says why.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(&serde_json::to_vec(launch)?));
    let cause = watch(&child, is_wanted, || {
        // Landlock allows an inode, not a name.
        if let Some((path, _)) = allowed.iter().find(|(path, old)| inode(path).is_some_and(|new| Some(new) != *old)) {
            let _ = replaced.try_send(path.to_path_buf());
        }
    });
    // The process is not collected yet, so no other group can have its number.
    let _ = rustix::process::kill_process_group(Pid::from_child(&child), Signal::KILL);
    let status = child.wait()?;
    Ok(cause.unwrap_or_else(|| format!("ended with {status}")))
}

fn inode(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|found| (found.dev(), found.ino()))
}

/// Returns when the program has ended, or with the reason why it must end.
fn watch(child: &Child, is_wanted: &mpsc::Receiver<()>, check_files: impl Fn()) -> Option<String> {
    use rustix::process::{WaitId, WaitIdOptions, waitid};
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    let statm = PathBuf::from(format!("/proc/{}/statm", child.id()));
    while is_wanted.recv_timeout(WATCH_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
        if !matches!(waitid(WaitId::Pid(Pid::from_child(child)), options), Ok(None)) {
            break;
        }
        check_files();
        // A limit on the address space would not do: Go reserves far more than it uses.
        let pages = fs::read_to_string(&statm).ok().and_then(|text| text.split(' ').nth(1)?.parse::<usize>().ok());
        if pages.is_some_and(|pages| pages * rustix::param::page_size() > PROGRAM_MEMORY_BYTES) {
            return Some(format!("was killed for using more than {} MiB of memory", PROGRAM_MEMORY_BYTES >> 20));
        }
    }
    None
}
