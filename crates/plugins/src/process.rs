//! Starts the process of a plugin, and connects to it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use futures_util::{StreamExt, stream};
use prost::Message;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::sync::{Semaphore, watch};
use tokio::task::AbortHandle;
use tonic::{Code, Status};

use crate::catalog::{PluginKind, Registration};
use crate::output::{self, LINE_BYTES_MAX};
use crate::unwrap::UnwrapServer;
use crate::wire::Text;
use crate::wire::grpc::Channel;
use crate::wire::tls::{Identity, Tls};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::limits::OUTSIDE;
use holdfast_base::runtime::failpoint::plant;
use holdfast_base::runtime::programs::{Program, ProgramSpec};
use holdfast_base::runtime::{Network, Runtime};
use holdfast_base::sync::Mutex;
use holdfast_core::Core;

/// The version of Vault whose protocol the host speaks. Plugins choose features by it.
pub(crate) const VAULT_VERSION: &str = "2.0.1";

/// Includes the time to hash the file.
const START_DEADLINE: Duration = Duration::from_secs(30);

/// Calls that the host may have open at one process.
const CALLS_MAX: u32 = 128;

/// The variables that every plugin gets from the server. Others may have the credentials of the seal.
const PASSED_VARIABLES: &str =
    "HTTP_PROXY HTTPS_PROXY NO_PROXY http_proxy https_proxy no_proxy SSL_CERT_DIR SSL_CERT_FILE TZ";

/// Ends its tasks when it is dropped.
#[derive(Default)]
pub(crate) struct Tasks(Vec<AbortHandle>);

impl Tasks {
    pub fn spawn(&mut self, work: impl Future<Output: Send> + Send + 'static) {
        self.0.retain(|task| !task.is_finished());
        self.0.push(tokio::spawn(work).abort_handle());
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.0.iter().for_each(AbortHandle::abort);
    }
}

/// The process is killed when this is dropped.
pub(crate) struct Process {
    pub client: Arc<Client>,
    pub tls: Tls,
    pub folder: PathBuf,
    pub net: Network,
    pub tasks: Tasks,
}

/// Calls a process. It may outlive it.
pub(crate) struct Client {
    pub channel: Channel,
    permits: Semaphore,
    /// The first reason why the process cannot be used any more.
    end: watch::Sender<Option<String>>,
}

impl Client {
    /// The inner error comes from the plugin.
    ///
    /// # Errors
    /// `Unavailable` if the plugin did not get the call, and otherwise `Unknown`.
    pub async fn try_call<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        method: &'static str,
        message: Q,
    ) -> Result<Result<A, Status>> {
        let deadline = tokio::time::Instant::now() + OUTSIDE;
        let permit = tokio::time::timeout_at(deadline, self.permits.acquire()).await;
        let permit = permit.map_err(|_| Error::Unavailable(format!("the plugin is busy with {CALLS_MAX} requests")))?;
        if permit.is_err() || !self.is_running() {
            return Err(Error::Unavailable("the plugin is restarting".into()));
        }
        match tokio::time::timeout_at(deadline, self.channel.call(method, message)).await {
            Ok(Err(status)) if std::error::Error::source(&status).is_some() => {
                Err(Error::Unknown("the plugin ended during the request".into()))
            }
            Ok(reply) => Ok(reply),
            Err(_) => Err(Error::Unknown(format!("the plugin gave no answer within {OUTSIDE:?}"))),
        }
    }

    pub async fn call<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        method: &'static str,
        message: Q,
    ) -> Result<A> {
        self.try_call(method, message)
            .await?
            .map_err(|status| Error::Unknown(format!("the plugin failed: {}", status.message())))
    }

    /// Returns the version that the plugin reports; empty if it has none.
    pub async fn version(&self) -> Result<String> {
        match self.try_call("/logical.PluginVersion/Version", ()).await? {
            Ok(Text { text }) => Ok(text),
            Err(status) if status.code() == Code::Unimplemented => Ok(String::new()),
            Err(status) => Err(Error::Unknown(status.message().into())),
        }
    }

    pub fn is_running(&self) -> bool {
        self.end.borrow().is_none() && !self.channel.is_closed()
    }

    /// Refuses all further calls.
    pub fn end(&self, reason: impl Into<String>) {
        set_end(&self.end, reason.into());
    }

    pub async fn wait_for_end(&self) -> String {
        wait_for_end(&self.end).await
    }

    /// Waits for the open calls, each of which has a deadline. Later ones are refused.
    pub async fn drain(&self) {
        let _all = self.permits.acquire_many(CALLS_MAX).await;
        self.permits.close();
    }
}

fn set_end(end: &watch::Sender<Option<String>>, reason: String) {
    end.send_if_modified(|known| known.is_none() && known.replace(reason).is_none());
}

async fn wait_for_end(end: &watch::Sender<Option<String>>) -> String {
    let mut end = end.subscribe();
    end.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone()).unwrap_or_default()
}

impl Drop for Process {
    fn drop(&mut self) {
        plant!("plugin-not-fenced", return std::mem::forget(std::mem::take(&mut self.tasks)));
        self.client.end("was stopped");
    }
}

impl Process {
    /// # Errors
    /// `Unavailable` with the reason.
    pub async fn start(core: &Core, kind: PluginKind, name: &str, registration: &Registration) -> Result<Process> {
        let mut spec = program_spec(core, kind, registration)?;
        let start = async {
            let identity = Identity::generate(&core.runtime.entropy)?;
            let mut automatic = spec.clone();
            automatic.env.insert("PLUGIN_CLIENT_CERT".into(), identity.certificate.pem());
            automatic.env.extend(both_products("PLUGIN_AUTOMTLS_ENABLED", "true"));
            match connect(&core.runtime, name, automatic, &identity).await {
                // Plugins from before 2022 fetch their key from the host, by a wrapping token.
                Err(error) if error.to_string().contains("plugin tls init") => {
                    let server = UnwrapServer::start(&core.runtime).await?;
                    spec.env.insert("PLUGIN_PROTOCOL_VERSIONS".into(), "3,4,5".into());
                    spec.env.extend(both_products("UNWRAP_TOKEN", &server.token));
                    connect(&core.runtime, name, spec, &server.identity).await
                }
                started => started,
            }
        };
        let late = |_| Err(io::Error::other(format!("it was not ready within {START_DEADLINE:?}")));
        let started = tokio::time::timeout(START_DEADLINE, start).await.unwrap_or_else(late);
        started.map_err(|error| Error::Unavailable(format!("the plugin {name:?} did not start: {error}")))
    }
}

fn both_products(name: &str, value: &str) -> [(String, String); 2] {
    ["VAULT", "BAO"].map(|product| (format!("{product}_{name}"), value.to_string()))
}

fn program_spec(core: &Core, kind: PluginKind, registration: &Registration) -> Result<ProgramSpec> {
    let (settings, own) = (&core.settings.plugins, core.mounts.environment());
    let passed = PASSED_VARIABLES.split(' ').chain(settings.passed_variables.iter().map(String::as_str));
    let mut env: BTreeMap<String, String> =
        passed.filter_map(|name| Some((name.into(), own.get(name)?.clone()))).collect();
    env.entry("PATH".into()).or_insert_with(|| "/usr/bin:/bin".into());
    let (cookie, versions) = match kind {
        PluginKind::Database => (("VAULT_DATABASE_PLUGIN", "926a0820-aea2-be28-51d6-83cdf00e8edb"), "5,6"),
        PluginKind::Auth | PluginKind::Secret => {
            (("VAULT_BACKEND_PLUGIN", "6669da05-b1c8-4f49-97d9-c8e5bed98e20"), "5")
        }
    };
    let trusted = ["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().filter_map(|name| own.get(name));
    let readable = trusted.flat_map(std::env::split_paths).chain(settings.readable_paths.iter().cloned()).collect();
    let registered = registration.env.iter().filter_map(|pair| pair.split_once('='));
    let pairs = registered.chain([cookie, ("PLUGIN_PROTOCOL_VERSIONS", versions)]);
    env.extend(pairs.map(|(name, value)| (name.to_string(), value.to_string())));
    env.extend([both_products("VERSION", VAULT_VERSION), both_products("PLUGIN_METADATA_MODE", "false")].concat());
    let temp_directory = settings.temp_directory.clone().or_else(|| own.get("TMPDIR").map(PathBuf::from));
    Ok(ProgramSpec {
        path: registration.path(core)?,
        sha256: registration.sha256.clone(),
        args: registration.args.clone(),
        env,
        readable,
        temp_directory: temp_directory.unwrap_or_else(|| "/tmp".into()),
    })
}

async fn connect(runtime: &Runtime, name: &str, spec: ProgramSpec, own: &Identity) -> io::Result<Process> {
    let shares_key = !spec.env.contains_key("PLUGIN_CLIENT_CERT");
    let Program { stdout, stderr, folder, net, end: exit, replaced_file } = runtime.programs.start(spec).await?;
    let (mut tasks, end, last_line) = (Tasks::default(), watch::Sender::new(None), Arc::new(Mutex::default()));
    let log = output::forward(stderr, name.to_string(), runtime.clock.clone(), Arc::clone(&last_line));
    let (ended, mut stdout) = (end.clone(), BufReader::new(stdout));
    tasks.spawn(async move { set_end(&ended, tokio::join!(exit, log).0) });
    let mut line = String::new();
    if (&mut stdout).take(LINE_BYTES_MAX).read_line(&mut line).await? == 0 {
        let exit = wait_for_end(&end).await;
        return Err(io::Error::other(format!("it {exit}: {}", last_line.lock())));
    }
    let (socket, certificate) = parse_greeting(&line, &folder).map_err(io::Error::other)?;
    let peer = if shares_key { own.certificate.der().to_vec() } else { certificate };
    let tls = Tls::new(own, peer, &runtime.clock).map_err(io::Error::other)?;
    let stream = tls.connect(net.connect_unix(socket).await?).await?;
    let (channel, connection) = Channel::open(stream).await.map_err(io::Error::other)?;
    tasks.spawn(connection);
    // A plugin blocks if nobody takes what it prints.
    tasks.spawn(async move { tokio::io::copy(&mut stdout, &mut tokio::io::sink()).await });
    let printer = channel.clone();
    tasks.spawn(async move {
        let printed = printer.stream::<(), ()>("/plugin.GRPCStdio/StreamStdio", stream::iter([()])).await;
        stream::iter(printed).flatten().count().await
    });
    let client = Arc::new(Client { channel, permits: Semaphore::new(CALLS_MAX as usize), end });
    let outdated = Arc::clone(&client);
    tasks.spawn(async move {
        let file = replaced_file.await;
        outdated.drain().await;
        outdated.end(format!("was stopped, because {} was replaced", file.display()));
    });
    Ok(Process { client, tls, folder, net, tasks })
}

/// Returns the socket and the certificate in the first line that a plugin prints.
pub fn parse_greeting<'a>(line: &'a str, folder: &Path) -> Result<(&'a Path, Vec<u8>), String> {
    let parts: Vec<&str> = line.trim_end().split('|').collect();
    let ["1", "3" | "4" | "5" | "6", "unix", socket, "grpc", rest @ ..] = &parts[..] else {
        return Err(format!(
            "it is no plugin of Vault that speaks gRPC: it printed {:.80}",
            line.trim_end().escape_debug().to_string()
        ));
    };
    let socket = Path::new(*socket);
    // Old plugins ask `TMPDIR`, which is this folder too.
    if socket.parent() != Some(folder) {
        return Err(format!("its socket {} is outside of its folder", socket.display()));
    }
    let certificate = STANDARD_NO_PAD.decode(rest.first().unwrap_or(&""));
    Ok((socket, certificate.map_err(|error| format!("its certificate is damaged: {error}"))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_greeting_names_a_socket_in_the_folder() {
        let parse = |line| parse_greeting(line, Path::new("/t/a"));
        assert_eq!(parse("1|5|unix|/t/a/s|grpc|AQI\n"), Ok((Path::new("/t/a/s"), vec![1, 2])));
        assert_eq!(parse("1|4|unix|/t/a/s|grpc"), Ok((Path::new("/t/a/s"), Vec::new())));
        for line in [
            "",
            "hello",
            "1|5|tcp|:1|grpc|",
            "1|3|unix|/t/a/s|netrpc|",
            "1|5|unix|/t/a/../s|grpc|",
            "1|5|unix|/t/a/s|grpc|*",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
