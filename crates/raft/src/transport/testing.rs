//! An in-memory network for tests. Streams can be cut or silenced by name.
#![allow(clippy::unwrap_used, reason = "only tests call this code")]

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use ed25519_dalek::SigningKey;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::mpsc;

use super::{PeerInfo, Transport, TransportConfig};
use crate::grant::Grant;
use crate::identity::{Cluster, Identity};
use crate::types::Member;
use holdfast_base::runtime::net::{ListenerSource, NetworkSource, Peer, SocketFile};
use holdfast_base::runtime::trace::TraceSink;
use holdfast_base::runtime::{Listener, Network, Runtime, Stream, Trace};
use holdfast_base::sync::Mutex;

#[derive(Clone, Default)]
pub struct TestNet(Arc<TestNetInner>);

#[derive(Default)]
struct TestNetInner {
    listeners: Mutex<BTreeMap<String, mpsc::UnboundedSender<Stream>>>,
    silent: Arc<AtomicBool>,
    pause: Arc<AtomicU64>,
    dials: AtomicUsize,
    trace: Mutex<Trace>,
}

impl TestNet {
    /// Drops all bytes of open and future streams, until switched off.
    pub fn set_silent(&self, silent: bool) {
        self.0.silent.store(silent, Ordering::SeqCst);
    }

    /// Delays each 16 KiB by `pause` milliseconds, in both directions.
    pub fn slow_down(&self, pause: u64) {
        self.0.pause.store(pause, Ordering::SeqCst);
    }

    /// Returns the number of streams that were opened.
    pub fn dial_count(&self) -> usize {
        self.0.dials.load(Ordering::SeqCst)
    }

    /// Passes the events of nodes that start from now on to `sink`.
    pub fn set_trace(&self, sink: impl TraceSink) {
        *self.0.trace.lock() = Trace::new(sink);
    }

    /// Returns the production runtime with this network.
    pub fn runtime(&self) -> Runtime {
        let trace = self.0.trace.lock().clone();
        Runtime { net: Network::new(self.clone()), trace, ..Runtime::real() }
    }
}

impl NetworkSource for TestNet {
    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let listener = self.0.listeners.lock().get(&address).cloned();
        self.0.dials.fetch_add(1, Ordering::SeqCst);
        let (silent, pause) = (Arc::clone(&self.0.silent), Arc::clone(&self.0.pause));
        Box::pin(async move {
            let (near, middle) = tokio::io::duplex(1 << 16);
            let (other, far) = tokio::io::duplex(1 << 16);
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            listener.ok_or_else(refused)?.send(Box::new(far)).map_err(|_| refused())?;
            let (from_near, to_near) = tokio::io::split(middle);
            let (from_far, to_far) = tokio::io::split(other);
            tokio::spawn(forward_bytes(from_near, to_far, Arc::clone(&silent), Arc::clone(&pause)));
            tokio::spawn(forward_bytes(from_far, to_near, silent, pause));
            Ok(Box::new(near) as Stream)
        })
    }

    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.0.listeners.lock().insert(address, sender);
        Box::pin(async move { Ok(Listener::new(TestListener(holdfast_base::runtime::TaskLock::new(receiver)))) })
    }

    fn listen_unix(&self, _file: &SocketFile) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn connect_unix(&self, _path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

async fn forward_bytes(
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    silent: Arc<AtomicBool>,
    pause: Arc<AtomicU64>,
) {
    let mut buffer = vec![0; 1 << 14];
    // After a lost byte no further byte arrives, as in a simulated TCP without retransmission.
    let mut lost = false;
    loop {
        match from.read(&mut buffer).await {
            Ok(0) | Err(_) => break,
            Ok(length) => {
                tokio::time::sleep(Duration::from_millis(pause.load(Ordering::SeqCst))).await;
                lost |= silent.load(Ordering::SeqCst);
                if !lost && to.write_all(&buffer[..length]).await.is_err() {
                    break;
                }
            }
        }
    }
    let _ = to.shutdown().await;
}

struct TestListener(holdfast_base::runtime::TaskLock<mpsc::UnboundedReceiver<Stream>>);

impl ListenerSource for TestListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Stream, Peer)>> {
        Box::pin(async move {
            match self.0.lock().await.recv().await {
                Some(stream) => Ok((stream, Peer::Tcp(SocketAddr::from(([127, 0, 0, 1], 1))))),
                None => std::future::pending().await,
            }
        })
    }

    fn local(&self) -> Option<SocketAddr> {
        None
    }
}

pub fn cluster_key() -> SigningKey {
    SigningKey::from_bytes(&[1; 32])
}

/// Makes `identity` a member of the cluster that the tests use.
pub async fn join_test_cluster(identity: &Identity) {
    let key = cluster_key();
    let grant = Grant::sign(&key, "c", identity.incarnation(), identity.public_key(), &identity.label());
    let cluster = Cluster { id: "c".into(), keys: vec![key.verifying_key().to_bytes()], grant };
    identity.join_cluster(cluster).await.unwrap();
}

pub struct TestNode {
    pub transport: Transport,
    pub directory: std::path::PathBuf,
}

impl TestNode {
    /// Starts a node whose address is its label.
    pub async fn start(net: &TestNet, root: &Path, label: &str) -> TestNode {
        TestNode::start_at(net, &root.join(label), label, label).await
    }

    /// Starts a node with a directory and an address.
    pub async fn start_at(net: &TestNet, directory: &Path, label: &str, address: &str) -> TestNode {
        let runtime = net.runtime();
        let identity = Identity::open(&runtime, directory, None, label, crate::version::KNOWN).await.unwrap();
        let config = TransportConfig { keep_connected: std::time::Duration::ZERO, ..TransportConfig::default() };
        let listener = runtime.net.listen(address).await.unwrap();
        let transport = Transport::start(&runtime, identity, vec![listener], address, config).await.unwrap();
        TestNode { transport, directory: directory.to_path_buf() }
    }

    pub fn member(&self) -> Member {
        let identity = self.transport.identity();
        Member { label: identity.label(), address: identity.label(), public_key: identity.public_key() }
    }

    pub fn id(&self) -> u64 {
        self.transport.identity().incarnation()
    }
}

/// Starts `count` members that know each other.
pub async fn cluster(net: &TestNet, root: &Path, count: usize) -> Vec<TestNode> {
    let mut nodes = Vec::new();
    for at in 0..count {
        let node = TestNode::start(net, root, &format!("n{at}")).await;
        join_test_cluster(node.transport.identity()).await;
        nodes.push(node);
    }
    let members: BTreeMap<u64, Member> = nodes.iter().map(|node| (node.id(), node.member())).collect();
    for node in &nodes {
        node.transport.set_members(members.clone());
    }
    nodes
}

/// Returns a handler that answers with the result of `answer`.
pub fn handler_from(
    answer: impl Fn(&PeerInfo, &[u8]) -> Result<Vec<u8>, String> + Send + Sync + 'static,
) -> super::Handler {
    Arc::new(move |peer, body| {
        let answer = answer(&peer, &body).map(bytes::Bytes::from);
        Box::pin(std::future::ready(answer))
    })
}
