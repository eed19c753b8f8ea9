//! A secret engine that speaks the protocol of plugins over sockets in memory. It runs as tasks on its node's host.
//!
//! A request to `calls/ID/KIND` writes one record a few times. Then it returns a lease, or the process dies or hangs.

use std::collections::BTreeMap;
use std::io::{self, Cursor};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_base::runtime::net::{Listener, ListenerSource, NetworkSource, Peer, SocketFile};
use holdfast_base::runtime::programs::{Program, ProgramSource, ProgramSpec};
use holdfast_base::runtime::{Network, Runtime, Stream};
use holdfast_plugins::wire::backend::{
    Entry, EntryMessage, Lifetime, Request, RequestArguments, RequestReply, Response, Secret,
};
use holdfast_plugins::wire::grpc::{self, Channel, ServerRequest, ServerResponse, reply};
use holdfast_plugins::wire::tls::{Identity, Tls};
use holdfast_plugins::wire::{Number, Text};
use tokio::sync::{Notify, mpsc};
use tonic::Status;

use crate::history::plugins::{EVENT, FOREIGN_WRITE, RECEIVED};

/// The name of the plugin and of its file, which is empty.
pub const NAME: &str = "ledger";
pub const SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

const FOLDER: &str = "/tmp/plugin";
const KEY: &str = "writer";
const LEASE_NANOS: i64 = 3_000_000_000;

/// Starts instances with the clock, the entropy and the trace of their node.
pub struct Launcher(pub Runtime);

impl ProgramSource for Launcher {
    fn start(&self, spec: ProgramSpec) -> BoxFuture<'static, io::Result<Program>> {
        Box::pin(std::future::ready(start(self.0.clone(), &spec)))
    }
}

fn start(runtime: Runtime, spec: &ProgramSpec) -> io::Result<Program> {
    let identity = Identity::generate(&runtime.entropy)?;
    let host = spec.env.get("PLUGIN_CLIENT_CERT").map_or("", String::as_str);
    let (_, host) = x509_parser::pem::parse_x509_pem(host.as_bytes()).map_err(|_| io::ErrorKind::InvalidInput)?;
    let tls = Tls::new(&identity, host.contents, &runtime.clock).map_err(io::Error::other)?;
    let (net, socket) = (Network::new(Sockets::default()), Path::new(FOLDER).join("plugin"));
    let greeting =
        format!("1|5|unix|{}|grpc|{}\n", socket.display(), STANDARD_NO_PAD.encode(identity.certificate.der()));
    let listener = net.listen_unix(&SocketFile::private(socket))?;
    let instance = Arc::new(Instance {
        name: runtime.entropy.uuid().into(),
        runtime,
        tls,
        net: net.clone(),
        storage: OnceLock::new(),
        has_written: AtomicBool::new(false),
        is_hung: AtomicBool::new(false),
        death: Notify::new(),
    });
    let end = Box::pin(async move {
        let serve = async {
            let stream = instance.tls.accept(listener.accept().await?.0).await?;
            let instance = Arc::clone(&instance);
            grpc::serve(stream, move |request| Arc::clone(&instance).answer(request)).await;
            io::Result::Ok(())
        };
        tokio::select! {
            biased;
            () = instance.death.notified() => "was killed".to_string(),
            _ = serve => "has lost its host".to_string(),
        }
    });
    let (stdout, stderr) = (Box::new(Cursor::new(greeting)), Box::new(tokio::io::empty()));
    Ok(Program { stdout, stderr, folder: FOLDER.into(), net, end, replaced_file: Box::pin(std::future::pending()) })
}

struct Instance {
    /// The value that it writes.
    name: Bytes,
    runtime: Runtime,
    tls: Tls,
    net: Network,
    /// The connection to the host, and the record as it was at the start.
    storage: OnceLock<(Channel, Bytes)>,
    has_written: AtomicBool,
    is_hung: AtomicBool,
    death: Notify,
}

impl Instance {
    async fn answer(self: Arc<Self>, request: ServerRequest) -> ServerResponse {
        if self.is_hung.load(Ordering::Relaxed) {
            return std::future::pending().await;
        }
        let (this, uri) = (&*self, request.uri().clone());
        match uri.path().strip_prefix("/pb.Backend/") {
            Some("Type") => reply(request, |()| async { Ok(Number { number: 1 }) }).await,
            Some("Initialize") => reply(request, |()| this.initialize()).await,
            Some("HandleRequest") => {
                reply(request, |RequestArguments { request }| this.handle(request.unwrap_or_default())).await
            }
            Some(_) => reply(request, |()| async { Ok(()) }).await,
            None => Status::unimplemented("").into_http(),
        }
    }

    async fn initialize(&self) -> Result<(), Status> {
        let stream = self.tls.connect(self.net.connect_unix(&Path::new(FOLDER).join("host")).await?).await?;
        let (channel, connection) = Channel::open(stream).await.map_err(|error| Status::unknown(error.to_string()))?;
        tokio::spawn(connection);
        let first = read(&channel).await?;
        let _ = self.storage.set((channel, first));
        Ok(())
    }

    async fn handle(&self, request: Request) -> Result<RequestReply, Status> {
        let parts: Vec<&str> = request.path.split('/').collect();
        let ("update", ["calls", id, kind]) = (request.operation.as_str(), &parts[..]) else {
            return Ok(RequestReply::default());
        };
        self.runtime.trace.event(EVENT, format_args!("{RECEIVED}{id}"));
        for _ in 0..2 {
            self.write().await?;
            tokio::time::sleep(Duration::from_millis(self.runtime.entropy.bytes::<1>()[0].into())).await;
        }
        match *kind {
            "die" => self.death.notify_one(),
            "hang" => self.is_hung.store(true, Ordering::Relaxed),
            _ => {
                let lifetime = Some(Lifetime { ttl: LEASE_NANOS, ..Lifetime::default() });
                let secret = Some(Secret { lifetime, internal_data: "{}".into() });
                let response = Some(Response { secret, data: "{}".into(), ..Response::default() });
                return Ok(RequestReply { response, error: None });
            }
        }
        std::future::pending().await
    }

    /// While this instance may write, the record is as it found it, or as it left it.
    async fn write(&self) -> Result<(), Status> {
        let (channel, first) = self.storage.get().ok_or_else(|| Status::unavailable("no storage"))?;
        let has_written = self.has_written.load(Ordering::Relaxed);
        let found = read(channel).await?;
        let entry = Some(Entry { key: KEY.into(), value: self.name.clone() });
        let Text { text: error } =
            channel.call("/pb.Storage/Put", EntryMessage { entry, error: String::new() }).await?;
        check(error)?;
        self.has_written.store(true, Ordering::Relaxed);
        if found != self.name && (has_written || found != *first) {
            self.runtime.trace.event(EVENT, format_args!("{FOREIGN_WRITE}"));
        }
        Ok(())
    }
}

async fn read(channel: &Channel) -> Result<Bytes, Status> {
    let EntryMessage { entry, error } = channel.call("/pb.Storage/Get", Text { text: KEY.into() }).await?;
    check(error).map(|()| entry.unwrap_or_default().value)
}

fn check(error: String) -> Result<(), Status> {
    if error.is_empty() { Ok(()) } else { Err(Status::unknown(error)) }
}

/// The sockets in the folder of one process.
#[derive(Default)]
struct Sockets(Mutex<BTreeMap<PathBuf, mpsc::UnboundedSender<Stream>>>);

struct Backlog(tokio::sync::Mutex<mpsc::UnboundedReceiver<Stream>>);

impl NetworkSource for Sockets {
    fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Stream>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn listen_unix(&self, file: &SocketFile) -> io::Result<Listener> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(file.path.clone(), sender);
        Ok(Listener::new(Backlog(receiver.into())))
    }

    fn connect_unix(&self, path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        let (near, far) = tokio::io::duplex(1 << 16);
        let sockets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_accepted = sockets.get(path).is_some_and(|backlog| backlog.send(Box::new(far)).is_ok());
        let result: io::Result<Stream> =
            if is_accepted { Ok(Box::new(near)) } else { Err(io::ErrorKind::ConnectionRefused.into()) };
        Box::pin(std::future::ready(result))
    }
}

impl ListenerSource for Backlog {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Stream, Peer)>> {
        Box::pin(async {
            let stream = self.0.lock().await.recv().await;
            Ok((stream.ok_or(io::ErrorKind::ConnectionAborted)?, Peer::Unix))
        })
    }

    fn local(&self) -> Option<std::net::SocketAddr> {
        None
    }
}
