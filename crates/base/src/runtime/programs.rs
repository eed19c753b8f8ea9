//! Programs that run beside the server, such as plugins.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncRead;

use super::Network;

/// The variables that name [`Program::folder`] to the program.
pub const FOLDER_VARIABLES: [&str; 3] = ["HOME", "TMPDIR", "PLUGIN_UNIX_SOCKET_DIR"];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProgramSpec {
    pub path: PathBuf,
    /// The program starts only if its file has this hash, in hex.
    pub sha256: String,
    pub args: Vec<String>,
    /// The whole environment, apart from [`FOLDER_VARIABLES`].
    pub env: BTreeMap<String, String>,
    /// Files and folders that the program may read, in addition to the system's libraries, certificates and name servers.
    pub readable: Vec<PathBuf>,
    /// The parent of [`Program::folder`].
    pub temp_directory: PathBuf,
}

/// A started program.
pub struct Program {
    pub stdout: Box<dyn AsyncRead + Send + Unpin>,
    pub stderr: Box<dyn AsyncRead + Send + Unpin>,
    /// The only place in which the program may write. It is deleted at the program's end.
    pub folder: PathBuf,
    /// Reaches the sockets in `folder`.
    pub net: Network,
    /// Waits for the program's end, and describes it. The program is killed if this is dropped.
    pub end: BoxFuture<'static, String>,
    /// Returns when a file that the program may read was replaced. Only a new process can read the new file.
    pub replaced_file: BoxFuture<'static, PathBuf>,
}

pub trait ProgramSource: Send + Sync + 'static {
    fn start(&self, spec: ProgramSpec) -> BoxFuture<'static, io::Result<Program>>;
}

/// A handle that starts programs. The default refuses all, as in a rehearsal and in the sandbox of a tenant.
#[derive(Clone, Default)]
pub struct Programs(Option<Arc<dyn ProgramSource>>);

impl Programs {
    pub fn new(source: impl ProgramSource) -> Programs {
        Programs(Some(Arc::new(source)))
    }

    pub async fn start(&self, spec: ProgramSpec) -> io::Result<Program> {
        let refusal = || io::Error::new(io::ErrorKind::PermissionDenied, "no program may run here");
        self.0.as_ref().ok_or_else(refusal)?.start(spec).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Runtime;
    use crate::runtime::sandbox::Sandbox;

    #[tokio::test]
    async fn a_rehearsal_and_a_sandbox_start_nothing() {
        let real = Runtime::real();
        let rehearsal = real.for_rehearsal("/".as_ref());
        let sandbox = Sandbox::new(&real, &BTreeMap::new(), Default::default(), &Default::default());
        for runtime in [rehearsal.with_open_network(), rehearsal, sandbox.runtime] {
            let started = runtime.programs.start(ProgramSpec::default()).await;
            assert!(started.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied));
        }
    }
}
