//! Accepts connections, and stops gracefully.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use holdfast_backend::logical::{Client, ListenerAccess};
use holdfast_base::runtime::net::{Peer, SocketFile};
use holdfast_base::runtime::{Listener, Runtime, Stream};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_base::telemetry::{LogThrottle, Metric, Metrics};
use holdfast_config::listener::{self, ForwardedFor, ProxyProtocol, ServedPaths};
use holdfast_core::journal::event::HandshakeFailure;

use crate::Handler;
use crate::app::App;
use crate::body::BodyBudget;
use crate::connection::{self, Limits};
use crate::connections::{ConnectionHandle, ConnectionUsage, Connections};
use crate::headers::{self, ResponseHeaders, StatusPattern};
use crate::proxy_protocol;
use crate::service::Service;
use crate::tls::{Tls, TlsError};
use holdfast_base::limits::http as limits;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// `host:port`.
    Tcp(String),
    /// A Unix socket.
    Unix(SocketFile),
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Address::Tcp(address) => f.write_str(address),
            Address::Unix(file) => write!(f, "unix:{}", file.path.display()),
        }
    }
}

#[derive(Clone, Debug)]
pub struct ListenerOptions {
    pub address: Address,
    pub tls: Option<listener::Tls>,
    /// Whether to offer HTTP/2 by ALPN; there is no HTTP/2 without TLS.
    pub http2: bool,
    /// Maximum size of a request's body in bytes.
    pub max_request_size: usize,
    /// Deadline of a request, except for streams.
    pub max_request_duration: Duration,
    /// Maximum number of connections. If all are in use, the listener closes idle ones; if none is idle, new
    /// connections wait in the system's backlog.
    pub max_connections: usize,
    /// A connection without a request is closed after this time.
    pub idle_time: Duration,
    /// Deadline for the head of a request, from its first byte on.
    pub head_time: Duration,
    /// The operator's headers: statuses, name, value. Later ones override earlier ones.
    pub headers: Vec<(StatusPattern, String, String)>,
    /// PROXY protocol settings.
    pub proxy: Option<ProxyProtocol>,
    /// `X-Forwarded-For` settings.
    pub forwarded_for: Option<ForwardedFor>,
    /// Endpoints that need no token.
    pub access: ListenerAccess,
    /// Whether to serve the console at `/ui/`.
    pub console: bool,
    /// Whether the listener serves metrics, the rest of the API, or both.
    pub serves: ServedPaths,
    /// An additional path for metrics.
    pub metrics_path: Option<String>,
    /// Fields that are left empty in answers to clients without a token.
    pub hidden: Vec<&'static str>,
    /// Requests whose path begins with one of these get status 405.
    pub closed: Vec<&'static str>,
    /// Whether requests need `X-Vault-Request: true`, except health checks and metrics.
    pub requires_header: bool,
}

impl ListenerOptions {
    /// Returns a plain text listener with the defaults.
    pub fn new(address: Address) -> ListenerOptions {
        ListenerOptions {
            address,
            tls: None,
            http2: true,
            max_request_size: limits::REQUEST_SIZE,
            max_request_duration: limits::REQUEST_DURATION,
            max_connections: limits::CONNECTIONS,
            idle_time: limits::IDLE_TIME,
            head_time: limits::HEAD_TIME,
            headers: Vec::new(),
            proxy: None,
            forwarded_for: None,
            access: ListenerAccess::default(),
            console: false,
            serves: ServedPaths::All,
            metrics_path: None,
            hidden: Vec::new(),
            closed: Vec::new(),
            requires_header: false,
        }
    }
}

/// The connections of each listener for which this process may open files.
static CONNECTIONS_BY_FILES: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Leaves half of the process's `files` to the storage, which faults if it cannot open one. Call it before the listeners start.
pub fn share_open_files(files: u64, listeners: usize) {
    let each = usize::try_from(files / 2).unwrap_or(usize::MAX) / listeners.max(1);
    CONNECTIONS_BY_FILES.store(each.max(1), Ordering::Relaxed);
}

#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("listener {address}: {error}")]
    Bind { address: String, error: io::Error },
    #[error("listener {address}: {error}")]
    Tls { address: String, error: TlsError },
    /// A reload cannot apply this change.
    #[error("listener {address}: {change}, which needs a restart")]
    NeedsRestart { address: String, change: &'static str },
    /// A custom header is invalid.
    #[error("listener {address}: custom header {name:?}: the name or the value is not valid")]
    Header { address: String, name: String },
}

/// The running listeners of a node.
pub struct Server {
    listeners: Vec<Arc<RunningListener>>,
    connections: Arc<Connections>,
    /// Listeners that are bound but do not accept yet.
    waiting: Mutex<Vec<(Listener, Arc<RunningListener>)>>,
    /// Dropping a sender ends its accept loop.
    accepting: Mutex<Vec<oneshot::Sender<()>>>,
}

struct RunningListener {
    /// Number in the order of the configuration.
    number: usize,
    address: Address,
    local: Option<SocketAddr>,
    tls: Option<Tls>,
    /// Whether to load renewed certificates without a signal.
    is_watched: AtomicBool,
    metrics: Metrics,
    app: App,
    proxy: Option<ProxyProtocol>,
    access: ListenerAccess,
    limits: Limits,
    connection_permits: Arc<Semaphore>,
}

impl Server {
    /// Binds all listeners and loads their TLS files. Clients that connect wait until [`Server::accept`].
    ///
    /// # Errors
    /// The error names the listener.
    // The future is boxed so that this crate compiles it, and not the crate that awaits it.
    #[inline(never)]
    pub fn bind(
        runtime: &Runtime,
        listeners: Vec<ListenerOptions>,
        handler: Arc<dyn Handler>,
        metrics: Metrics,
    ) -> BoxFuture<'_, Result<Server, ListenError>> {
        Box::pin(Server::bind_all(runtime, listeners, handler, metrics))
    }

    async fn bind_all(
        runtime: &Runtime,
        listeners: Vec<ListenerOptions>,
        handler: Arc<dyn Handler>,
        metrics: Metrics,
    ) -> Result<Server, ListenError> {
        let budget = BodyBudget::with_default_limits();
        let mut bound = Vec::new();
        for options in listeners {
            bound.push(bind_listener(runtime, bound.len(), options, &handler, &metrics, &budget).await?);
        }
        Ok(Server {
            listeners: bound.iter().map(|(_, shared)| Arc::clone(shared)).collect(),
            connections: Arc::new(Connections::new(metrics)),
            waiting: Mutex::new(bound),
            accepting: Mutex::default(),
        })
    }

    /// Binds all listeners and accepts connections.
    ///
    /// # Errors
    /// Like [`Server::bind`].
    pub async fn start(
        runtime: &Runtime,
        listeners: Vec<ListenerOptions>,
        handler: Arc<dyn Handler>,
        metrics: Metrics,
    ) -> Result<Server, ListenError> {
        let server = Server::bind(runtime, listeners, handler, metrics).await?;
        server.accept();
        Ok(server)
    }

    pub fn accept(&self) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        for (listener, shared) in waiting {
            let (sender, stop) = oneshot::channel();
            self.accepting.lock().push(sender);
            tokio::spawn(accept_loop(listener, shared, Arc::clone(&self.connections), stop));
        }
    }

    /// Returns the bound addresses in the order of the configuration; `None` for a Unix socket.
    pub fn addresses(&self) -> Vec<Option<SocketAddr>> {
        self.listeners.iter().map(|running| running.local).collect()
    }

    /// Returns the position of each running listener in a configuration that was read again.
    fn find_positions(&self, configured: &[ListenerOptions]) -> Vec<Option<usize>> {
        let find = |running: &Arc<RunningListener>| {
            // Several listeners can have the port 0.
            let earlier = self.listeners[..running.number].iter().filter(|other| other.address == running.address);
            (0..configured.len()).filter(|at| configured[*at].address == running.address).nth(earlier.count())
        };
        self.listeners.iter().map(find).collect()
    }

    /// Checks that a configuration has the running listeners, and TLS on the same ones.
    ///
    /// # Errors
    /// The error names a listener that differs.
    pub fn check_same_listeners(&self, configured: &[ListenerOptions]) -> Result<(), ListenError> {
        let differs =
            |address: &Address, change| Err(ListenError::NeedsRestart { address: address.to_string(), change });
        let positions = self.find_positions(configured);
        for (running, position) in self.listeners.iter().zip(&positions) {
            match position.map(|at| &configured[at]) {
                None => return differs(&running.address, "it was removed or changed"),
                Some(options) if options.tls.is_some() != running.tls.is_some() => {
                    return differs(&running.address, "tls_disable has changed");
                }
                Some(_) => {}
            }
        }
        match (0..configured.len()).find(|at| !positions.contains(&Some(*at))) {
            Some(at) => differs(&configured[at].address, "it is new"),
            None => Ok(()),
        }
    }

    /// Applies the TLS settings of `configured`, and reads the certificates, keys and client CAs again. A listener that has no
    /// TLS there keeps its settings. `watched` has the positions with `tls_auto_reload`. If any file is unusable, no listener
    /// changes.
    ///
    /// # Errors
    /// The error names the listener and the file.
    pub async fn reload_tls(
        &self,
        configured: &[ListenerOptions],
        watched: &BTreeSet<usize>,
    ) -> Result<(), ListenError> {
        let mut staged = Vec::new();
        for (running, position) in self.listeners.iter().zip(self.find_positions(configured)) {
            let Some(tls) = &running.tls else { continue };
            let position = position.filter(|at| configured[*at].tls.is_some());
            let wanted = position.and_then(|at| Some((configured[at].tls.clone()?, configured[at].http2)));
            let (options, http2) = wanted.unwrap_or_else(|| tls.settings());
            let read = tls.stage_with(&options, http2).await;
            let read = read.map_err(|error| ListenError::Tls { address: running.address.to_string(), error })?;
            staged.push((running, tls, read, position));
        }
        for (running, tls, read, position) in staged {
            let ((before, _), earlier_cas) = (tls.settings(), tls.client_cas());
            tls.activate(read);
            running.record_certificate_expiry();
            if let Some(position) = position {
                running.is_watched.store(watched.contains(&position), Ordering::Relaxed);
            }
            // An open connection would keep a client in that the new rules refuse.
            let ((after, _), cas) = (tls.settings(), tls.client_cas());
            if (listener::Tls { cert_file: after.cert_file.clone(), key_file: after.key_file.clone(), ..before })
                != after
                || earlier_cas.iter().any(|ca| !cas.contains(ca))
            {
                self.connections.stop_listener(running.number);
            }
        }
        Ok(())
    }

    /// Loads renewed certificates of the listeners at these positions in the configuration, as long as the future is polled.
    pub async fn watch_tls(&self, positions: &BTreeSet<usize>) -> std::convert::Infallible {
        let watchers = self.listeners.iter().map(|running| async move {
            let Some(tls) = &running.tls else { return };
            running.is_watched.store(positions.contains(&running.number), Ordering::Relaxed);
            let renewed = || running.record_certificate_expiry();
            match tls.watch(&running.address.to_string(), &running.metrics, &running.is_watched, renewed).await {}
        });
        futures_util::future::join_all(watchers.collect::<Vec<_>>()).await;
        std::future::pending().await
    }

    /// Replaces the operator's headers; all listeners or none.
    ///
    /// # Errors
    /// The error names the listener and the header.
    pub fn set_headers(&self, configured: &[ListenerOptions]) -> Result<(), ListenError> {
        let mut parsed = Vec::new();
        for (running, position) in self.listeners.iter().zip(self.find_positions(configured)) {
            let Some(position) = position else { continue };
            let invalid = |name| ListenError::Header { address: running.address.to_string(), name };
            parsed.push((running, headers::parse(&configured[position].headers).map_err(invalid)?));
        }
        for (running, custom) in parsed {
            running.app.service.headers.set_custom(custom);
        }
        Ok(())
    }

    /// Sets the level at which all listeners log completed requests; `None` for no such lines.
    pub fn set_request_log(&self, level: Option<holdfast_config::logging::Level>) {
        for running in &self.listeners {
            *running.app.request_log.write() = level;
        }
    }

    pub fn open_connections(&self) -> usize {
        self.connections.open_count()
    }

    /// Stops accepting, completes running requests, closes idle connections, and closes the others at the deadline.
    pub async fn shutdown(&self, deadline: Duration) {
        self.accepting.lock().clear();
        self.connections.stop_all();
        if tokio::time::timeout(deadline, self.connections.wait_until_empty()).await.is_err() {
            let left = self.open_connections();
            tracing::warn!(target: "http", connections = left, "stopping, and closing connections with unanswered requests");
            self.connections.abort_all();
        }
    }
}

impl RunningListener {
    /// Gives the expiry of the certificate to the metrics and the journal. Otherwise an expired certificate is noticed
    /// only when clients refuse it.
    fn record_certificate_expiry(&self) {
        let Some(end) = self.tls.as_ref().and_then(Tls::expires_at) else { return };
        let (service, address) = (&self.app.service, self.address.to_string());
        service.metrics.set_with_labels(Metric::CertificateEnd, &[&address], end as f64);
        if let Some(counters) = service.handler.answer_counters() {
            counters.set_certificate(address, end);
        }
    }
}

async fn bind_listener(
    runtime: &Runtime,
    number: usize,
    options: ListenerOptions,
    handler: &Arc<dyn Handler>,
    metrics: &Metrics,
    budget: &BodyBudget,
) -> Result<(Listener, Arc<RunningListener>), ListenError> {
    let address = options.address.to_string();
    let custom =
        headers::parse(&options.headers).map_err(|name| ListenError::Header { address: address.clone(), name })?;
    let tls = match options.tls {
        None => None,
        Some(tls) => {
            let loaded = Tls::load(tls, options.http2, runtime.disk.clone(), runtime.clock.clone()).await;
            Some(loaded.map_err(|error| ListenError::Tls { address: address.clone(), error })?)
        }
    };
    let listener = match &options.address {
        Address::Tcp(address) => runtime.net.listen(address).await,
        Address::Unix(file) => runtime.net.listen_unix(file),
    };
    let listener = listener.map_err(|error| ListenError::Bind { address: address.clone(), error })?;
    let service = Arc::new(Service {
        handler: Arc::clone(handler),
        metrics: metrics.clone(),
        clock: runtime.clock.clone(),
        ids: runtime.entropy.fork(),
        offload: runtime.offload.clone(),
        budget: budget.clone(),
        max_request_size: options.max_request_size,
        max_request_duration: options.max_request_duration,
        headers: ResponseHeaders::new(runtime.clock.clone(), tls.is_some(), custom),
        forwarded_for: options.forwarded_for,
        serves: options.serves,
        hidden: options.hidden,
        closed: options.closed,
        requires_header: options.requires_header,
        under_way: crate::service::InFlightCounter::default(),
        throttle: LogThrottle::default(),
    });
    let running = RunningListener {
        number,
        local: listener.local_addr(),
        address: options.address,
        tls,
        is_watched: AtomicBool::new(false),
        metrics: metrics.clone(),
        app: App::new(service, options.console, options.metrics_path),
        proxy: options.proxy,
        access: options.access,
        limits: Limits {
            idle_time: options.idle_time,
            head_time: options.head_time.min(options.idle_time),
            head_bytes: limits::HEAD_BYTES,
        },
        connection_permits: Arc::new(Semaphore::new(
            options.max_connections.min(CONNECTIONS_BY_FILES.load(Ordering::Relaxed)),
        )),
    };
    running.record_certificate_expiry();
    Ok((listener, Arc::new(running)))
}

async fn accept_loop(
    listener: Listener,
    running: Arc<RunningListener>,
    connections: Arc<Connections>,
    mut stop: oneshot::Receiver<()>,
) {
    loop {
        // Waits for a place first: connections without one stay in the system's backlog, where they cost nothing.
        let accepted = async {
            let place = acquire_connection_permit(&running, &connections).await?;
            let (stream, peer) = listener.accept().await?;
            io::Result::Ok((place, stream, peer))
        };
        let accepted = tokio::select! {
            biased;
            _ = &mut stop => return,
            accepted = accepted => accepted,
        };
        match accepted {
            Ok((place, stream, peer)) => spawn_connection(&running, &connections, place, stream, peer),
            Err(error) => {
                running.app.service.count_failed_handshake(HandshakeFailure::NotAccepted);
                running.metrics.report_dependency_failure(Part::Listener, &running.address.to_string(), &error);
                tracing::warn!(target: "http", listener = %running.address, %error, "could not accept a connection, will retry");
                tokio::select! {
                    biased;
                    _ = &mut stop => return,
                    () = tokio::time::sleep(limits::ACCEPT_PAUSE) => {}
                }
            }
        }
    }
}

/// Waits for a place for a connection. If all are taken, idle connections are closed.
async fn acquire_connection_permit(
    running: &RunningListener,
    connections: &Connections,
) -> io::Result<OwnedSemaphorePermit> {
    loop {
        if let Ok(place) = Arc::clone(&running.connection_permits).try_acquire_owned() {
            return Ok(place);
        }
        let service = &running.app.service;
        if service.throttle.allows(&service.clock, "full") {
            let listener = &running.address;
            tracing::warn!(target: "http", %listener, "too many connections: closing idle ones");
        }
        connections.close_idle(running.number);
        let place = Arc::clone(&running.connection_permits).acquire_owned();
        if let Ok(place) = tokio::time::timeout(limits::ROOM_PAUSE, place).await {
            return place.map_err(io::Error::other);
        }
    }
}

fn spawn_connection(
    running: &Arc<RunningListener>,
    connections: &Arc<Connections>,
    place: OwnedSemaphorePermit,
    stream: Stream,
    peer: Peer,
) {
    let Some(ConnectionHandle { guard: ticket, usage, stop, aborted: broken_off }) =
        connections.register(running.number)
    else {
        return;
    };
    let crowded = connections.open_count() > limits::CROWDED;
    let head_bytes = if crowded { limits::HEAD_BYTES_CROWDED } else { running.limits.head_bytes };
    let limits = Limits { head_bytes, ..running.limits };
    let running = Arc::clone(running);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = broken_off => {}
            () = serve_connection(running, stream, peer, limits, usage, stop) => {}
        }
        drop((ticket, place));
    });
}

async fn serve_connection(
    running: Arc<RunningListener>,
    stream: Stream,
    peer: Peer,
    limits: Limits,
    usage: Arc<ConnectionUsage>,
    stop: oneshot::Receiver<()>,
) {
    let (stream, peer) = match &running.proxy {
        None => (stream, peer),
        Some(options) => {
            let accepted = proxy_protocol::accept(stream, peer, options);
            match tokio::time::timeout(limits::HANDSHAKE_TIME, accepted).await {
                Ok(Ok(accepted)) => accepted,
                Ok(Err(error)) => {
                    tracing::warn!(target: "http", listener = %running.address, %error, "closed a connection because of its PROXY protocol header");
                    return;
                }
                Err(_) => return,
            }
        }
    };
    let client = match peer {
        Peer::Tcp(address) => {
            let (address, port) = (address.ip().to_canonical().to_string(), address.port());
            Client { address: address.into(), port, access: running.access, ..Client::default() }
        }
        Peer::Unix => Client { access: running.access, ..Client::default() },
    };
    let tls = running.tls.as_ref().map(Tls::current);
    connection::serve(stream, tls, running.app.clone(), client, limits, usage, stop).await;
}

#[cfg(test)]
#[path = "listener_tests.rs"]
mod tests;
