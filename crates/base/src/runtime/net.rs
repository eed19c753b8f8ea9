//! Streams and listeners by name. A simulation adds a layer for names below, so that a node can change its address
//! and keep its disk.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// A byte stream in both directions.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// A connected stream.
pub type Stream = Box<dyn Io>;

/// Returns the number of written bytes that the peer's host has not acknowledged; `None` once the connection is gone.
pub type AckGauge = Box<dyn FnMut() -> Option<usize> + Send>;

/// The peer of an accepted stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// A TCP peer.
    Tcp(SocketAddr),
    /// The peer of a Unix socket, which has no address.
    Unix,
}

/// One address of a network interface of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    pub name: String,
    pub address: std::net::IpAddr,
    /// Number of address bits that belong to the network.
    pub prefix: u8,
    /// Whether the interface is up.
    pub is_up: bool,
    /// Whether the default route uses the interface.
    pub is_default: bool,
}

/// The file of a unix socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SocketFile {
    pub path: PathBuf,
    pub mode: u32,
    /// Owner of the file, by name or number; `None` for the user of this process.
    pub user: Option<String>,
    /// Group of the file, by name or number; `None` for the group of this process.
    pub group: Option<String>,
}

impl SocketFile {
    /// Returns a socket file that only the user of this process may use.
    pub fn private(path: PathBuf) -> SocketFile {
        SocketFile { path, mode: 0o600, user: None, group: None }
    }
}

/// The operations that a network must provide.
pub trait NetworkSource: Send + Sync + 'static {
    /// Connects to `host:port` (a name, an IPv4 address or an IPv6 address in brackets). The caller sets the deadline.
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>>;
    /// Like `connect`, with a gauge if the network has one.
    fn connect_with_gauge(&self, address: String) -> BoxFuture<'static, io::Result<(Stream, Option<AckGauge>)>> {
        let connecting = self.connect(address);
        Box::pin(async move { Ok((connecting.await?, None)) })
    }
    /// Returns the addresses of `host:port`. A simulation knows only those that the text contains.
    fn lookup(&self, address: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let found = address.parse().map(|address| vec![address]);
        Box::pin(async move { found.map_err(|_| io::ErrorKind::NotFound.into()) })
    }
    /// Listens on `host:port`. Port 0 chooses a free port.
    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>>;
    /// Listens on a Unix socket. Replaces the file of a socket that is no longer in use.
    fn listen_unix(&self, file: &SocketFile) -> io::Result<Listener>;
    /// Connects to a unix socket.
    fn connect_unix(&self, path: &Path) -> BoxFuture<'static, io::Result<Stream>>;
    /// Returns a socket that sends datagrams to `host:port`.
    fn datagrams(&self, address: String) -> BoxFuture<'static, io::Result<DatagramSocket>> {
        Box::pin(async move { Err(no_datagrams_error(&address)) })
    }
    /// Returns a socket that sends datagrams to a unix socket.
    fn datagrams_unix(&self, path: &Path) -> BoxFuture<'static, io::Result<DatagramSocket>> {
        let error = no_datagrams_error(&path.display().to_string());
        Box::pin(async move { Err(error) })
    }
    /// Returns the addresses of this machine. A simulation has none.
    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        Ok(Vec::new())
    }
}

fn no_datagrams_error(to: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("this network does not support datagrams: {to}"))
}

/// The operations that a datagram socket must provide.
pub trait DatagramSource: Send + Sync + 'static {
    /// Sends one datagram, complete or not at all.
    fn send(&self, bytes: Bytes) -> BoxFuture<'_, io::Result<()>>;
    /// Returns the error that the receiver's host has sent back for an earlier datagram.
    fn take_error(&self) -> io::Result<()> {
        Ok(())
    }
}

/// A socket that sends datagrams to one address.
pub struct DatagramSocket(Box<dyn DatagramSource>);

impl DatagramSocket {
    pub fn new(source: impl DatagramSource) -> DatagramSocket {
        DatagramSocket(Box::new(source))
    }

    /// Sends one datagram, complete or not at all. The call may block forever (a full Unix socket), so set a deadline.
    pub async fn send(&self, bytes: Bytes) -> io::Result<()> {
        self.0.send(bytes).await
    }

    /// See [`DatagramSource::take_error`].
    pub fn take_error(&self) -> io::Result<()> {
        self.0.take_error()
    }
}

/// The operations that a listener must provide.
pub trait ListenerSource: Send + Sync + 'static {
    /// Returns the next connection.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Stream, Peer)>>;
    /// Returns the bound address; `None` for a unix socket.
    fn local(&self) -> Option<SocketAddr>;
}

/// A bound listener.
pub struct Listener(Box<dyn ListenerSource>);

impl Listener {
    pub fn new(source: impl ListenerSource) -> Listener {
        Listener(Box::new(source))
    }

    /// Returns the next connection. An error concerns a single connection or a lack of resources (EMFILE), so the
    /// caller should continue after a pause.
    pub async fn accept(&self) -> io::Result<(Stream, Peer)> {
        self.0.accept().await
    }

    /// Returns the bound address; `None` for a unix socket.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.0.local()
    }
}

/// A handle to the node's network.
#[derive(Clone)]
pub struct Network(
    pub(super) Arc<dyn NetworkSource>,
    /// In a rehearsal: the network without the confinement.
    pub(super) Option<Arc<dyn NetworkSource>>,
    /// In a sandbox: its rules, and the runtime outside.
    pub(super) Option<Arc<super::sandbox::SandboxOrigin>>,
);

impl Network {
    pub fn new(source: impl NetworkSource) -> Network {
        Network(Arc::new(source), None, None)
    }

    /// Connects to `host:port`. The call may block forever (a lost packet in a simulation), so set a deadline.
    pub async fn connect(&self, address: &str) -> io::Result<Stream> {
        self.0.connect(address.to_string()).await
    }

    /// Like [`Network::connect`], for a protocol without answers. A simulation has no gauge, and neither has a kernel
    /// without socket diagnostics.
    pub async fn connect_with_gauge(&self, address: &str) -> io::Result<(Stream, Option<AckGauge>)> {
        self.0.connect_with_gauge(address.to_string()).await
    }

    /// Returns the addresses of `host:port`.
    pub async fn lookup(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        self.0.lookup(address.to_string()).await
    }

    /// Listens on `host:port`.
    pub async fn listen(&self, address: &str) -> io::Result<Listener> {
        self.0.listen(address.to_string()).await
    }

    /// Listens on a Unix socket. Replaces the file of a socket that is no longer in use. The file is removed together
    /// with the listener.
    ///
    /// # Errors
    /// `AddrInUse` if another process listens there, `NotFound` if the user or group is unknown.
    pub fn listen_unix(&self, file: &SocketFile) -> io::Result<Listener> {
        self.0.listen_unix(file)
    }

    /// Connects to a unix socket.
    pub async fn connect_unix(&self, path: &Path) -> io::Result<Stream> {
        self.0.connect_unix(path).await
    }

    /// Returns a socket that sends datagrams to `host:port`.
    pub async fn connect_datagram(&self, address: &str) -> io::Result<DatagramSocket> {
        self.0.datagrams(address.to_string()).await
    }

    /// Returns a socket that sends datagrams to a unix socket.
    pub async fn connect_unix_datagram(&self, path: &Path) -> io::Result<DatagramSocket> {
        self.0.datagrams_unix(path).await
    }

    /// Returns the addresses of this machine.
    pub fn interfaces(&self) -> io::Result<Vec<Interface>> {
        self.0.interfaces()
    }
}

impl std::fmt::Debug for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Network")
    }
}

/// The resolver has no address for a name. [`io::ErrorKind`] has no kind for this.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct LookupError(io::Error);

/// Marks an error of the resolver for [`is_lookup_error`]. Malformed addresses and errors of the system stay unmarked.
#[cfg(not(madsim))]
pub(super) fn mark_lookup_error(error: io::Error) -> io::Error {
    match error.raw_os_error().is_some() || error.kind() == io::ErrorKind::InvalidInput {
        true => error,
        false => io::Error::new(error.kind(), LookupError(error)),
    }
}

/// Returns whether [`Network::connect`] failed because the host's name could not be resolved.
pub fn is_lookup_error(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<LookupError>())
}
