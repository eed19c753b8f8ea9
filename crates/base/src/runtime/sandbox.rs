//! The runtime of a mount in a child namespace, whose administrator the operator does not trust. Backends reach the
//! outside only through their [`Runtime`], so they need no checks of their own.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::dial::connect_to_any;
use super::disk::{DirEntry, DiskSource, FileOptions, FileSource};
use super::net::{NetworkSource, SocketFile};
use super::shares::{SemaphoreTable, Share, ShareTable, TenantId};
use super::{Disk, Listener, Network, Programs, Runtime, Stream, answer_memory};
use crate::{cidr, limits};

type IoFuture<T> = BoxFuture<'static, io::Result<T>>;

/// The parts of the server's machine that the root has allowed to a namespace. The default allows nothing. Records store
/// this struct.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostAccess {
    /// The environment variables, the cloud identity and the Kubernetes service account of the server.
    pub server_identity: bool,
    /// The HTTP proxies in the environment, with their passwords.
    pub proxy: bool,
    /// Reads of all files.
    pub files: bool,
    pub unix_sockets: bool,
    /// Local addresses, each a block or an address with a port.
    pub addresses: Vec<String>,
}

impl HostAccess {
    fn allows_address(&self, address: SocketAddr) -> bool {
        let matches = |entry: &String| match entry.parse::<SocketAddr>() {
            Ok(one) => one.ip().to_canonical() == address.ip().to_canonical() && one.port() == address.port(),
            Err(_) => cidr::block_contains(entry, address.ip()),
        };
        !cidr::is_local(address.ip()) || self.addresses.iter().any(matches)
    }

    fn allows_variable(&self, name: &str) -> bool {
        let is_of_proxy =
            ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"].iter().any(|known| name.eq_ignore_ascii_case(known));
        if is_of_proxy { self.proxy } else { self.server_identity }
    }
}

/// The permissions of a namespace and the limits of its tenant. The default allows no connection at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SandboxRules {
    pub access: HostAccess,
    pub tenant: TenantId,
    pub max_connections: usize,
    pub max_memory_bytes: usize,
}

/// The accounts that all sandboxes of a node share.
#[derive(Clone, Default)]
pub struct SandboxAccounts {
    pub connections: ShareTable,
    pub memory: ShareTable,
    /// The part of `memory` that running requests hold for their records.
    pub records: ShareTable,
    /// The one request of each tenant that exceeds its memory.
    pub(super) overdrafts: ShareTable,
    lookups: Arc<SemaphoreTable<TenantId>>,
}

/// A backend's whole view of the machine.
pub struct Sandbox {
    pub rules: Arc<SandboxRules>,
    pub runtime: Runtime,
    pub environment: Arc<BTreeMap<String, String>>,
    pub accounts: SandboxAccounts,
}

impl Sandbox {
    pub fn new(
        host: &Runtime,
        environment: &BTreeMap<String, String>,
        rules: SandboxRules,
        accounts: &SandboxAccounts,
    ) -> Sandbox {
        let rules = Arc::new(rules);
        let restrict = |source: &Arc<dyn NetworkSource>| -> Arc<dyn NetworkSource> {
            Arc::new(SandboxNetwork { host: Arc::clone(source), rules: Arc::clone(&rules), accounts: accounts.clone() })
        };
        let origin = SandboxOrigin { host: host.clone(), rules: Arc::clone(&rules) };
        let runtime = Runtime {
            net: Network(restrict(&host.net.0), host.net.1.as_ref().map(restrict), Some(Arc::new(origin))),
            disk: Disk::new(ReadOnlyDisk(rules.access.files.then(|| host.disk.clone()))),
            offload: host.offload.for_tenant(rules.tenant),
            programs: Programs::default(),
            ..host.clone()
        };
        let allowed = environment.iter().filter(|(name, _)| rules.access.allows_variable(name));
        let environment = Arc::new(allowed.map(|(name, value)| (name.clone(), value.clone())).collect());
        Sandbox { rules, runtime, environment, accounts: accounts.clone() }
    }
}

/// Marks the network of a sandbox.
pub(super) struct SandboxOrigin {
    host: Runtime,
    rules: Arc<SandboxRules>,
}

impl Runtime {
    pub fn is_sandboxed(&self) -> bool {
        self.net.2.is_some()
    }

    /// # Errors
    /// In a sandbox that may not use the server's identity.
    pub fn check_server_identity(&self) -> io::Result<()> {
        match &self.net.2 {
            Some(origin) if !origin.rules.access.server_identity => Err(identity_error()),
            _ => Ok(()),
        }
    }

    /// Returns the runtime for the metadata services and files that hold the server's own credentials. If a sandbox may
    /// not use them, this runtime refuses everything. Never give it an address or a path that a client has chosen.
    #[must_use]
    pub fn for_server_identity(&self) -> Runtime {
        match &self.net.2 {
            None => self.clone(),
            Some(origin) if !origin.rules.access.server_identity => {
                let net = Network(Arc::new(NoMetadataNetwork), None, Some(Arc::clone(origin)));
                Runtime { net, disk: Disk::new(ReadOnlyDisk(None)), ..self.clone() }
            }
            Some(origin) if self.is_rehearsal() => origin.host.clone(),
            Some(origin) => origin.host.with_open_network(),
        }
    }

    /// Checks a `host:port` to which a proxy will connect. The proxy resolves the name again, and may know names that
    /// this machine does not know, so it needs rules of its own.
    ///
    /// # Errors
    /// In a sandbox, if one of the addresses is forbidden.
    pub async fn check_proxy_target(&self, address: &str) -> io::Result<()> {
        let Some(origin) = &self.net.2 else { return Ok(()) };
        let found = self.net.lookup(address).await.unwrap_or_default();
        match found.into_iter().all(|found| origin.rules.access.allows_address(found)) {
            true => Ok(()),
            false => Err(address_error()),
        }
    }
}

fn permission_error(action: &str, field: &str) -> io::Error {
    let text = format!("this namespace may not {action}: the operator can set {field} in sys/config/host-access");
    io::Error::new(io::ErrorKind::PermissionDenied, text)
}

fn identity_error() -> io::Error {
    permission_error("use the server's own credentials", "allow_server_identity")
}

fn address_error() -> io::Error {
    permission_error("connect to a loopback or link-local address", "allowed_addresses")
}

fn fail<T>(error: impl Into<io::Error>) -> IoFuture<T> {
    let error: io::Error = error.into();
    Box::pin(async move { Err(error) })
}

#[derive(Clone)]
struct SandboxNetwork {
    host: Arc<dyn NetworkSource>,
    rules: Arc<SandboxRules>,
    accounts: SandboxAccounts,
}

impl SandboxNetwork {
    /// Counts a socket from the start of the attempt until the stream is dropped.
    async fn count_connection(&self, connect: impl FnOnce() -> IoFuture<Stream>) -> io::Result<Stream> {
        let most = self.rules.max_connections;
        let share = self.accounts.connections.try_take(self.rules.tenant, 1, most).ok_or_else(|| {
            io::Error::other(format!("this namespace has {most} open connections, which is its max_connections"))
        })?;
        let stream = connect().await?;
        Ok(Box::new(CountedStream { stream, _share: share }))
    }

    /// Connects to the addresses that were checked, because the name may resolve differently the next time.
    async fn connect_if_allowed(self, address: String) -> io::Result<Stream> {
        let mut found = self.lookup(address).await?;
        found.retain(|found| self.rules.access.allows_address(*found));
        if found.is_empty() {
            return Err(address_error());
        }
        connect_to_any(found, move |address| self.connect_to_address(address)).await
    }

    fn connect_to_address(&self, address: SocketAddr) -> IoFuture<Stream> {
        let network = self.clone();
        Box::pin(async move { network.count_connection(|| network.host.connect(address.to_string())).await })
    }
}

impl NetworkSource for SandboxNetwork {
    fn connect(&self, address: String) -> IoFuture<Stream> {
        Box::pin(self.clone().connect_if_allowed(address))
    }

    fn lookup(&self, address: String) -> IoFuture<Vec<SocketAddr>> {
        let SandboxNetwork { host, rules, accounts } = self.clone();
        Box::pin(async move {
            if let Ok(literal) = address.parse::<SocketAddr>() {
                return Ok(vec![literal]);
            }
            let permit = accounts.lookups.acquire(rules.tenant, limits::tenant::LOOKUPS).await;
            // The resolver's thread cannot be cancelled, so the permit must outlive a caller that gives up.
            let lookup = tokio::spawn(async move {
                let found = host.lookup(address).await;
                drop(permit);
                found
            });
            lookup.await.map_err(|error| io::Error::other(error.to_string()))?
        })
    }

    fn connect_unix(&self, path: &Path) -> IoFuture<Stream> {
        if !self.rules.access.unix_sockets {
            return fail(permission_error("connect to a unix socket", "allow_unix_sockets"));
        }
        let (network, path) = (self.clone(), path.to_path_buf());
        Box::pin(async move { network.count_connection(|| network.host.connect_unix(&path)).await })
    }

    fn listen(&self, _address: String) -> IoFuture<Listener> {
        fail(io::ErrorKind::Unsupported)
    }

    fn listen_unix(&self, _file: &SocketFile) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

struct NoMetadataNetwork;

impl NetworkSource for NoMetadataNetwork {
    fn connect(&self, _address: String) -> IoFuture<Stream> {
        fail(identity_error())
    }

    fn connect_unix(&self, _path: &Path) -> IoFuture<Stream> {
        fail(identity_error())
    }

    fn listen(&self, _address: String) -> IoFuture<Listener> {
        fail(io::ErrorKind::Unsupported)
    }

    fn listen_unix(&self, _file: &SocketFile) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

struct CountedStream {
    stream: Stream,
    _share: Share,
}

impl AsyncRead for CountedStream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, into))?;
        let charged = answer_memory::charge(into.filled().len() - before);
        Poll::Ready(charged.inspect_err(|_| into.set_filled(before)))
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Without a disk it refuses reads too, with the same error whether the file exists or not.
struct ReadOnlyDisk(Option<Disk>);

fn refuse_read<T>() -> IoFuture<T> {
    fail(permission_error("read the server's files", "allow_files"))
}

impl DiskSource for ReadOnlyDisk {
    fn open(&self, path: PathBuf, open: FileOptions) -> IoFuture<Box<dyn FileSource>> {
        match &self.0 {
            _ if open != FileOptions::READ => fail(io::ErrorKind::PermissionDenied),
            Some(disk) => disk.0.open(path, open),
            None => refuse_read(),
        }
    }

    fn list(&self, path: PathBuf) -> IoFuture<Vec<DirEntry>> {
        self.0.as_ref().map_or_else(refuse_read, |disk| disk.0.list(path))
    }

    fn rename(&self, _from: PathBuf, _to: PathBuf) -> IoFuture<()> {
        fail(io::ErrorKind::PermissionDenied)
    }

    fn remove(&self, _path: PathBuf) -> IoFuture<()> {
        fail(io::ErrorKind::PermissionDenied)
    }

    fn remove_all(&self, _path: PathBuf) -> IoFuture<()> {
        fail(io::ErrorKind::PermissionDenied)
    }

    fn create_dir_all(&self, _path: PathBuf) -> IoFuture<()> {
        fail(io::ErrorKind::PermissionDenied)
    }

    fn sync_dir(&self, _path: PathBuf) -> IoFuture<()> {
        fail(io::ErrorKind::PermissionDenied)
    }

    fn free_space(&self, _path: PathBuf) -> IoFuture<u64> {
        fail(io::ErrorKind::PermissionDenied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::Mutex;

    /// A network without sockets that records its connections. The addresses of a name are its words.
    #[derive(Clone, Default)]
    struct FakeNetwork(Arc<Mutex<Vec<String>>>);

    impl NetworkSource for FakeNetwork {
        fn connect(&self, address: String) -> IoFuture<Stream> {
            self.0.lock().push(address);
            Box::pin(async { Ok(Box::new(tokio::io::duplex(1).0) as Stream) })
        }

        fn lookup(&self, name: String) -> IoFuture<Vec<SocketAddr>> {
            let found: Vec<SocketAddr> = name.split(' ').filter_map(|word| word.parse().ok()).collect();
            Box::pin(async move { Ok(found) })
        }

        fn connect_unix(&self, path: &Path) -> IoFuture<Stream> {
            self.connect(path.display().to_string())
        }

        fn listen(&self, _address: String) -> IoFuture<Listener> {
            fail(io::ErrorKind::Unsupported)
        }

        fn listen_unix(&self, _file: &SocketFile) -> io::Result<Listener> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    fn host(network: &FakeNetwork) -> Runtime {
        Runtime { net: Network::new(network.clone()), ..Runtime::real() }
    }

    fn sandbox(host: &Runtime, access: HostAccess) -> Sandbox {
        let environment: BTreeMap<_, _> =
            ["AWS_ACCESS_KEY_ID", "https_proxy"].map(|name| (name.to_string(), "x".to_string())).into();
        let rules = SandboxRules { access, max_connections: 1, ..SandboxRules::default() };
        Sandbox::new(host, &environment, rules, &SandboxAccounts::default())
    }

    #[track_caller]
    fn assert_needs<T>(result: io::Result<T>, field: &str) {
        assert!(result.is_err_and(|error| error.to_string().contains(field)));
    }

    #[tokio::test]
    async fn only_checked_addresses_are_connected() {
        let network = FakeNetwork::default();
        let addresses = vec!["127.0.0.1:5432".to_string(), "127.1.0.0/16".to_string()];
        let runtime = sandbox(&host(&network), HostAccess { addresses, ..HostAccess::default() }).runtime;
        let local = ["127.0.0.1:1", "0.0.0.0:1", "[::]:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "169.254.1.1:1"];
        for address in local.into_iter().chain(["[fe80::1%2]:1", "[64:ff9b::a9fe:101]:1", "name 169.254.1.1:1"]) {
            assert_needs(runtime.net.connect(address).await, "allowed_addresses");
            assert_needs(runtime.check_proxy_target(address).await, "allowed_addresses");
        }
        for address in ["127.0.0.1:5432", "127.1.2.3:1", "name 127.0.0.1:1 10.0.0.1:1"] {
            assert!(runtime.net.connect(address).await.is_ok(), "{address}");
        }
        assert_eq!(*network.0.lock(), ["127.0.0.1:5432", "127.1.2.3:1", "10.0.0.1:1"]);
    }

    #[tokio::test]
    async fn each_permission_opens_only_its_part() {
        let (host, folder) = (host(&FakeNetwork::default()), tempfile::tempdir().unwrap());
        let file = folder.path().join("file");
        host.disk.replace(&file, "text".into()).await.unwrap();
        for allowed in 0..5 {
            let [server_identity, proxy, files, unix_sockets] = [1, 2, 3, 4].map(|number| number == allowed);
            let access = HostAccess { server_identity, proxy, files, unix_sockets, addresses: Vec::new() };
            let Sandbox { runtime, environment, .. } = sandbox(&host, access);
            let own = runtime.for_server_identity();
            assert_eq!(environment.contains_key("AWS_ACCESS_KEY_ID"), server_identity);
            assert_eq!(own.net.connect("169.254.1.1:1").await.is_ok(), server_identity);
            assert_eq!(own.disk.read(&file).await.is_ok(), server_identity);
            assert_eq!(environment.contains_key("https_proxy"), proxy);
            assert_eq!(runtime.disk.read(&file).await.is_ok(), files);
            assert_eq!(runtime.net.connect_unix(&file).await.is_ok(), unix_sockets);
            assert!(runtime.disk.replace(&file, "other".into()).await.is_err());
            assert_needs(runtime.net.connect("169.254.1.1:1").await, "allowed_addresses");
        }
    }

    #[tokio::test]
    async fn a_connection_counts_until_it_is_dropped() {
        let net = sandbox(&host(&FakeNetwork::default()), HostAccess::default()).runtime.net;
        let open = net.connect("10.0.0.1:1").await.unwrap();
        assert_needs(net.connect("10.0.0.2:1").await, "max_connections");
        drop(open);
        assert!(net.connect("10.0.0.2:1").await.is_ok());
    }

    #[tokio::test]
    async fn the_open_network_of_a_rehearsal_stays_in_the_sandbox() {
        let rehearsal = host(&FakeNetwork::default()).for_rehearsal(Path::new("data"));
        let runtime = sandbox(&rehearsal, HostAccess::default()).runtime;
        assert_needs(runtime.net.connect("10.0.0.1:1").await, "a rehearsal");
        let open = runtime.with_open_network();
        assert!(open.net.connect("10.0.0.1:1").await.is_ok());
        assert_needs(open.net.connect("127.0.0.1:1").await, "allowed_addresses");
        assert_needs(open.check_server_identity(), "allow_server_identity");
    }

    #[tokio::test]
    async fn a_stream_counts_the_bytes_that_a_call_reads() {
        let sandbox = sandbox(&host(&FakeNetwork::default()), HostAccess::default());
        let answer = io::Cursor::new(vec![0_u8; limits::tenant::FREE_ANSWER_BYTES + 1]);
        let share = sandbox.accounts.connections.try_take(TenantId(1), 1, 1).unwrap();
        let mut stream = CountedStream { stream: Box::new(answer), _share: share };
        let read = async move { tokio::io::copy(&mut stream, &mut tokio::io::sink()).await };
        assert_needs(answer_memory::AnswerMemory::new(&sandbox).scope(Box::pin(read)).await, "max_memory_bytes");
    }
}
