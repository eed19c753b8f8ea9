//! The library's network on turmoil's TCP, with what turmoil lacks: addresses that the driver can change (`10.0.1.2`)
//! while a node keeps its disk, refused connections to dead processes, and suspended processes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::runtime::Trace;
use holdfast_base::runtime::net::{Listener, ListenerSource, NetworkSource, Peer, SocketFile, Stream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

use super::host::COLLECTOR_PORT;
use crate::check::plaintext::PlaintextScanner;
use crate::fault::dependencies::CONSUL_ADDRESS;
use crate::fault::gate::IoGate;
use crate::fault::outage::{self, Outage};
use crate::fault::routes::Routes;

/// The virtual address of each host. Clones share the table.
#[derive(Clone, Default)]
pub struct AddressTable(Arc<Mutex<AddressState>>);

#[derive(Default)]
struct AddressState {
    host_of: BTreeMap<IpAddr, String>,
    address_of: BTreeMap<String, IpAddr>,
    /// Hosts that run without a process: they refuse connections.
    refusing: BTreeSet<String>,
    /// Cuts in one direction, as (from, to).
    cut: BTreeSet<(String, String)>,
    /// Links on which a firewall refuses connections, as (from, to).
    rejected: BTreeSet<(String, String)>,
    /// The reset signals of the open connections, by (from, to).
    resets: BTreeMap<(String, String), Vec<Weak<IoGate>>>,
    /// The firewall of each port, by host and port. While its gate is closed, no packet reaches the port.
    ports: BTreeMap<(String, u16), IoGate>,
    routes: Routes,
    /// Number of connections to each address.
    turns: BTreeMap<IpAddr, usize>,
}

impl AddressTable {
    /// Gives `host` the virtual address `address`. Its old address becomes invalid.
    pub fn assign(&self, host: &str, address: IpAddr) {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(old) = table.address_of.insert(host.to_string(), address) {
            table.host_of.remove(&old);
        }
        table.host_of.insert(address, host.to_string());
    }

    /// Returns the present address of `host`. Panics if the host has none.
    pub fn address(&self, host: &str) -> IpAddr {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).address_of[host]
    }

    /// Sets whether `host` refuses connections, because its process is dead while the machine runs.
    pub fn set_refusing(&self, host: &str, refusing: bool) {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if refusing {
            table.refusing.insert(host.to_string())
        } else {
            table.refusing.remove(host)
        };
    }

    /// Sets the present cuts. A refusal does not pass a cut.
    pub fn set_cut_links(&self, cut: BTreeSet<(String, String)>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).cut = cut;
    }

    /// Breaks the connections between two hosts, whichever has opened them. With `rejects`, new ones are refused.
    pub fn reset_connections(&self, a: &str, b: &str, rejects: bool) {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for link in [(a.to_string(), b.to_string()), (b.to_string(), a.to_string())] {
            let signals = table.resets.remove(&link).unwrap_or_default();
            signals.iter().filter_map(Weak::upgrade).for_each(|signal| signal.open());
            if rejects {
                table.rejected.insert(link);
            }
        }
    }

    /// Returns the gate that all packets to this port must pass.
    pub fn port_gate(&self, host: &str, port: u16) -> IoGate {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).ports.entry((host.to_string(), port)).or_default().clone()
    }

    /// Ends all rejections, and opens all blocked ports.
    pub fn open_firewalls(&self) {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        table.rejected.clear();
        table.ports.values().for_each(IoGate::open);
    }

    /// Returns a gate that opens when a new connection on this link is reset.
    fn new_reset_signal(&self, from: &str, to: &str) -> Arc<IoGate> {
        let signal = Arc::new(IoGate::default());
        signal.close();
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let signals = table.resets.entry((from.to_string(), to.to_string())).or_default();
        signals.retain(|signal| signal.strong_count() > 0);
        signals.push(Arc::downgrade(&signal));
        signal
    }

    pub fn set_routes(&self, routes: Routes) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).routes = routes;
    }

    /// Returns the address at which a connection of the host `from` ends, unless a firewall or a balancer refuses it.
    fn destination(&self, from: &str, to: IpAddr) -> Option<IpAddr> {
        let mut table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(from) = table.address_of.get(from).copied() else { return Some(to) };
        let turn = *table.turns.entry(to).and_modify(|turn| *turn += 1).or_default();
        table.routes.destination(from, to, turn)
    }

    fn is_refused(&self, from: &str, to: &str) -> bool {
        let table = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let cut = |a: &str, b: &str| table.cut.contains(&(a.to_string(), b.to_string()));
        let is_rejected = table.rejected.contains(&(from.to_string(), to.to_string()));
        (table.refusing.contains(to) || is_rejected) && !cut(from, to) && !cut(to, from)
    }

    fn host(&self, address: IpAddr) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).host_of.get(&address).cloned()
    }
}

pub struct SimNetwork {
    pub host: String,
    /// The addresses of all hosts.
    pub names: AddressTable,
    /// The gate, which is closed while the process is suspended.
    pub gate: IoGate,
    /// The collector of the node's audit entries.
    pub collector: AuditCollector,
    pub outage: Outage,
    /// The trace for connects and accepts.
    pub trace: Trace,
    /// The search for secrets in all bytes that are sent.
    pub wire: Arc<PlaintextScanner>,
}

/// Reads the output of a node's audit socket. Clones share it.
#[derive(Clone, Default)]
pub struct AuditCollector {
    /// The gate, which is closed while the collector does not read.
    pub gate: IoGate,
    log: Arc<Mutex<Vec<u8>>>,
}

impl AuditCollector {
    /// Keeps entries that were shipped from a file.
    pub fn add_entries(&self, entries: &[u8]) {
        self.log.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(entries);
    }

    /// Returns all bytes that the collector has read.
    pub fn log(&self) -> Vec<u8> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Returns a connection to the collector of audit entries, which reads everything while its gate is open.
fn connect_collector(collector: AuditCollector) -> Stream {
    let (ours, mut theirs) = tokio::io::duplex(4096);
    tokio::spawn(async move {
        let mut read = [0; 4096];
        loop {
            collector.gate.wait_until_open().await;
            let Ok(length @ 1..) = theirs.read(&mut read).await else { return };
            collector.log.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(&read[..length]);
        }
    });
    Box::new(ours)
}

impl NetworkSource for SimNetwork {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let (me, names, gate, trace) = (self.host.clone(), self.names.clone(), self.gate.clone(), self.trace.clone());
        let (collector, wire) = (self.collector.clone(), Arc::clone(&self.wire));
        Box::pin(self.outage.clone().connect(address.clone(), async move {
            gate.wait_until_open().await;
            if address == CONSUL_ADDRESS {
                return Ok(outage::answer_with(&[outage::PAGE]));
            }
            if address == format!("collector:{COLLECTOR_PORT}") {
                return Ok(connect_collector(collector));
            }
            let (ip, port) = parse_address(&address)?;
            let Some(ip) = names.destination(&me, ip) else { return refuse_connection(&trace, &address).await };
            let target = if ip.is_loopback() { Some(me.clone()) } else { names.host(ip) };
            let Some(target) = target else {
                trace.event("net", format_args!("connect {address} nobody"));
                tokio::time::sleep(NOBODY_ANSWERS).await;
                return Err(io::ErrorKind::HostUnreachable.into());
            };
            // TCP repeats a dropped packet until it passes.
            let port_gate = names.port_gate(&target, port);
            port_gate.wait_until_open().await;
            // In turmoil a connect to a crashed host waits forever, but a real machine refuses it at once.
            if names.is_refused(&me, &target) {
                return refuse_connection(&trace, &address).await;
            }
            let reset = Some(names.new_reset_signal(&me, &target));
            let result = TcpStream::connect((target.as_str(), port)).await;
            gate.wait_until_open().await;
            match &result {
                Ok(_) => trace.event("net", format_args!("connect {address} ok")),
                Err(error) => trace.event("net", format_args!("connect {address} {:?}", error.kind())),
            }
            let place = format!("the traffic from {me} to {address}");
            Ok(Box::new(SimStream { inner: result?, gate, reset, port_gate: Some(port_gate), wire, place }) as Stream)
        }))
    }

    fn lookup(&self, address: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        Box::pin(std::future::ready(parse_address(&address).map(|found| vec![SocketAddr::from(found)])))
    }

    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        let (me, names, gate, trace) = (self.host.clone(), self.names.clone(), self.gate.clone(), self.trace.clone());
        let wire = Arc::clone(&self.wire);
        Box::pin(async move {
            let (ip, port) = parse_address(&address)?;
            let own = names.address(&me);
            if !ip.is_unspecified() && !ip.is_loopback() && ip != own {
                return Err(io::ErrorKind::AddrNotAvailable.into());
            }
            let inner = TcpListener::bind((IpAddr::from([0, 0, 0, 0]), port)).await?;
            let local = SocketAddr::new(if ip.is_unspecified() { ip } else { own }, inner.local_addr()?.port());
            trace.event("net", format_args!("listen {local}"));
            Ok(Listener::new(SimListener { inner, wire, local, me, names, gate, trace }))
        })
    }

    fn listen_unix(&self, _file: &SocketFile) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn connect_unix(&self, _path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }
}

async fn refuse_connection(trace: &Trace, address: &str) -> io::Result<Stream> {
    trace.event("net", format_args!("connect {address} refused"));
    tokio::time::sleep(Duration::from_millis(1)).await;
    Err(io::ErrorKind::ConnectionRefused.into())
}

/// Time after which a connection to an unused address fails.
const NOBODY_ANSWERS: Duration = Duration::from_secs(3);

fn parse_address(address: &str) -> io::Result<(IpAddr, u16)> {
    let parsed = match address.strip_prefix("localhost:") {
        Some(port) => port.parse().ok().map(|port| SocketAddr::from(([127, 0, 0, 1], port))),
        None => address.parse().ok(),
    };
    let parsed = parsed.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("no such host: {address}")))?;
    Ok((parsed.ip(), parsed.port()))
}

struct SimListener {
    inner: TcpListener,
    wire: Arc<PlaintextScanner>,
    local: SocketAddr,
    me: String,
    names: AddressTable,
    gate: IoGate,
    trace: Trace,
}

impl ListenerSource for SimListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Stream, Peer)>> {
        Box::pin(async move {
            let (inner, from) = self.inner.accept().await?;
            self.gate.wait_until_open().await;
            let peer = turmoil::reverse_lookup(from.ip()).ok_or(io::ErrorKind::HostUnreachable)?;
            let ip = if peer == self.me { IpAddr::from([127, 0, 0, 1]) } else { self.names.address(&peer) };
            self.trace.event("net", format_args!("accept :{} from {ip}", self.local.port()));
            let place = format!("the traffic to {ip} from port {}", self.local.port());
            let (gate, wire) = (self.gate.clone(), Arc::clone(&self.wire));
            let stream = SimStream { inner, gate, reset: None, port_gate: None, wire, place };
            Ok((Box::new(stream) as Stream, Peer::Tcp(SocketAddr::new(ip, from.port()))))
        })
    }

    fn local(&self) -> Option<SocketAddr> {
        Some(self.local)
    }
}

/// A connection that blocks while its node is suspended.
struct SimStream {
    inner: TcpStream,
    gate: IoGate,
    /// Opens at a reset. Only the connecting end has it: the other end sees that this one closes.
    reset: Option<Arc<IoGate>>,
    /// The firewall of the port to which this end has connected.
    port_gate: Option<IoGate>,
    wire: Arc<PlaintextScanner>,
    /// Description of the traffic, for messages about secrets in it.
    place: String,
}

impl AsyncRead for SimStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.gate.poll_open(cx));
        if self.reset.as_ref().is_some_and(|reset| reset.poll_open(cx).is_ready()) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        std::task::ready!(self.gate.poll_open(cx));
        if let Some(port_gate) = &self.port_gate {
            std::task::ready!(port_gate.poll_open(cx));
        }
        self.wire.scan(&self.place, buf);
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // turmoil fails the second shutdown of a stream, which a real socket accepts.
        match Pin::new(&mut self.inner).poll_shutdown(cx) {
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            result => result,
        }
    }
}
