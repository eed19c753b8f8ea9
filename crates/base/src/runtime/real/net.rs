//! Sockets, addresses and network interfaces.

use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

#[cfg(not(madsim))]
use bytes::Bytes;
use futures_util::future::BoxFuture;
use nix::sys::socket::SockaddrStorage;

#[cfg(not(madsim))]
use super::resolver::resolve;
use super::users::{resolve_group, resolve_user};
#[cfg(not(madsim))]
use crate::runtime::net::{AckGauge, DatagramSocket, DatagramSource};
use crate::runtime::net::{Interface, Listener, ListenerSource, Network, NetworkSource, Peer, SocketFile, Stream};

/// Returns the real sockets, or, if compiled for madsim, simulated ones.
pub fn network() -> Network {
    Network::new(RealNetwork)
}

/// Returns the first address of a host. An IPv4 address is preferred, because most lists of networks contain such
/// addresses.
pub fn resolve_host(host: &str) -> io::Result<IpAddr> {
    let all = Vec::from_iter((host, 0).to_socket_addrs()?);
    let found = all.iter().find(|address| address.is_ipv4()).or(all.first());
    found.map(|address| address.ip()).ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the name has no address"))
}

struct RealNetwork;

impl NetworkSource for RealNetwork {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        Box::pin(async move {
            #[cfg(not(madsim))]
            let stream = connect_tcp(address).await?;
            #[cfg(madsim)]
            let stream = tokio::net::TcpStream::connect(address).await?;
            Ok(Box::new(set_low_latency(stream)?) as Stream)
        })
    }

    #[cfg(not(madsim))]
    fn connect_with_gauge(&self, address: String) -> BoxFuture<'static, io::Result<(Stream, Option<AckGauge>)>> {
        Box::pin(async move {
            let stream = set_low_latency(connect_tcp(address).await?)?;
            let gauge = super::ack_gauge::open(stream.local_addr()?, stream.peer_addr()?);
            Ok((Box::new(stream) as Stream, gauge))
        })
    }

    #[cfg(not(madsim))]
    fn lookup(&self, address: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        Box::pin(resolve(address))
    }

    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(async move {
            let bound = match (tokio::net::TcpListener::bind(&address).await, address.strip_prefix("[::]:")) {
                // On a machine without IPv6, this means all interfaces.
                (Err(error), Some(port)) if error.raw_os_error() == Some(nix::libc::EAFNOSUPPORT) => {
                    tokio::net::TcpListener::bind(format!("0.0.0.0:{port}")).await
                }
                (bound, _) => bound,
            };
            Ok(Listener::new(RealTcpListener(bound?)))
        })
    }

    fn listen_unix(&self, file: &SocketFile) -> io::Result<Listener> {
        let path = &file.path;
        match fs::symlink_metadata(path) {
            Ok(file) if !file.file_type().is_socket() => {
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the path exists and is not a socket"));
            }
            // Only a refusal proves that nobody listens. The socket's mode may also keep this process out.
            Ok(_) => match std::os::unix::net::UnixStream::connect(path) {
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path)?,
                Err(error) => {
                    let text = format!("another process may use this socket ({error}): remove it if none does");
                    return Err(io::Error::new(io::ErrorKind::AddrInUse, text));
                }
                Ok(_) => {
                    return Err(io::Error::new(io::ErrorKind::AddrInUse, "another process listens on this socket"));
                }
            },
            Err(_) => {}
        }
        let listener = tokio::net::UnixListener::bind(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(file.mode))?;
        std::os::unix::fs::chown(
            path,
            file.user.as_deref().map(resolve_user).transpose()?,
            file.group.as_deref().map(resolve_group).transpose()?,
        )?;
        let inode = fs::metadata(path)?.ino();
        Ok(Listener::new(RealUnixListener { listener, path: path.clone(), inode }))
    }

    fn connect_unix(&self, path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        let path = path.to_path_buf();
        Box::pin(async move { Ok(Box::new(tokio::net::UnixStream::connect(path).await?) as Stream) })
    }

    #[cfg(not(madsim))]
    fn datagrams(&self, address: String) -> BoxFuture<'static, io::Result<DatagramSocket>> {
        Box::pin(async move {
            // The socket must have the address family of its target.
            let mut refused = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
            for to in resolve(address).await? {
                let own = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
                let socket = tokio::net::UdpSocket::bind(own).await?;
                match socket.connect(to).await {
                    Ok(()) => return Ok(DatagramSocket::new(RealUdp(socket))),
                    Err(error) => refused = error,
                }
            }
            Err(refused)
        })
    }

    #[cfg(not(madsim))]
    fn datagrams_unix(&self, path: &Path) -> BoxFuture<'static, io::Result<DatagramSocket>> {
        let path = path.to_path_buf();
        Box::pin(async move {
            let socket = tokio::net::UnixDatagram::unbound()?;
            socket.connect(path)?;
            Ok(DatagramSocket::new(RealUnixDatagram(socket)))
        })
    }

    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        let default = default_interfaces();
        let one = |found: nix::ifaddrs::InterfaceAddress| {
            let ip = |address: &SockaddrStorage| match (address.as_sockaddr_in(), address.as_sockaddr_in6()) {
                (Some(v4), _) => Some(IpAddr::V4(v4.ip())),
                (_, Some(v6)) => Some(IpAddr::V6(v6.ip())),
                _ => None,
            };
            let prefix = match found.netmask.as_ref().and_then(ip) {
                Some(IpAddr::V4(mask)) => mask.to_bits().count_ones(),
                Some(IpAddr::V6(mask)) => mask.to_bits().count_ones(),
                None => 0,
            };
            Some(Interface {
                address: found.address.as_ref().and_then(ip)?,
                prefix: u8::try_from(prefix).unwrap_or(0),
                is_up: found.flags.contains(nix::net::if_::InterfaceFlags::IFF_UP),
                is_default: default.contains(&found.interface_name),
                name: found.interface_name,
            })
        };
        Ok(nix::ifaddrs::getifaddrs()?.filter_map(one).collect())
    }
}

/// Returns the names of the interfaces with a default route, from Linux's route table.
fn default_interfaces() -> Vec<String> {
    let v4 = fs::read_to_string("/proc/net/route").unwrap_or_default();
    let v6 = fs::read_to_string("/proc/net/ipv6_route").unwrap_or_default();
    let v4 = v4.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let v4 = v4.filter(|words| words.get(1) == Some(&"00000000")).filter_map(|words| words.first().copied());
    let v6 = v6.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let v6 = v6.filter(|words| words.get(1) == Some(&"00")).filter_map(|words| words.last().copied());
    v4.chain(v6).filter(|name| *name != "lo").map(String::from).collect()
}

#[cfg(not(madsim))]
async fn connect_tcp(address: String) -> io::Result<tokio::net::TcpStream> {
    crate::runtime::dial::connect_to_any(resolve(address).await?, tokio::net::TcpStream::connect).await
}

/// Sends small messages at once. On a slow line they also do not wait behind megabytes in the kernel.
fn set_low_latency(stream: tokio::net::TcpStream) -> io::Result<tokio::net::TcpStream> {
    stream.set_nodelay(true)?;
    #[cfg(not(madsim))]
    socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES)?;
    Ok(stream)
}

/// Maximum number of unsent bytes that the kernel buffers for a connection.
#[cfg(not(madsim))]
const UNSENT_BYTES: u32 = 64 * 1024;

#[cfg(not(madsim))]
struct RealUdp(tokio::net::UdpSocket);

#[cfg(not(madsim))]
impl DatagramSource for RealUdp {
    fn take_error(&self) -> io::Result<()> {
        self.0.take_error()?.map_or(Ok(()), Err)
    }

    fn send(&self, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.0.send(&bytes).await.map(drop) })
    }
}

#[cfg(not(madsim))]
struct RealUnixDatagram(tokio::net::UnixDatagram);

#[cfg(not(madsim))]
impl DatagramSource for RealUnixDatagram {
    fn send(&self, bytes: Bytes) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move { self.0.send(&bytes).await.map(drop) })
    }
}

struct RealTcpListener(tokio::net::TcpListener);

impl ListenerSource for RealTcpListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Stream, Peer)>> {
        Box::pin(async move {
            let (stream, peer) = self.0.accept().await?;
            Ok((Box::new(set_low_latency(stream)?) as Stream, Peer::Tcp(peer)))
        })
    }

    fn local(&self) -> Option<SocketAddr> {
        self.0.local_addr().ok()
    }
}

/// A Unix socket. Its file is removed with it, unless another socket has replaced the file.
struct RealUnixListener {
    listener: tokio::net::UnixListener,
    path: PathBuf,
    inode: u64,
}

impl Drop for RealUnixListener {
    fn drop(&mut self) {
        if fs::metadata(&self.path).is_ok_and(|file| file.ino() == self.inode) {
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl ListenerSource for RealUnixListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Stream, Peer)>> {
        Box::pin(async move {
            let (stream, _) = self.listener.accept().await?;
            Ok((Box::new(stream) as Stream, Peer::Unix))
        })
    }

    fn local(&self) -> Option<SocketAddr> {
        None
    }
}
