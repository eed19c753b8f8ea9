//! A connection: handshake, HTTP/1.1 or HTTP/2, idle time, shutdown.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::{Body, Frame, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use holdfast_backend::logical::Client;
use holdfast_base::runtime::net::Io;
use holdfast_base::runtime::{Stream, box_in_place};
use holdfast_base::sync::Mutex;

use crate::app::App;
use crate::completeness::Completeness;
use crate::connections::ConnectionUsage;
use crate::service::Service;
use crate::tls::ALPN_HTTP2;
use holdfast_base::limits::http as limits;
use holdfast_core::journal::event::HandshakeFailure;

/// Limits for slow clients and large headers.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum time between two requests.
    pub idle_time: Duration,
    /// Maximum time for the head of a request, from its first byte on.
    pub head_time: Duration,
    /// Maximum size of a request's head in bytes.
    pub head_bytes: usize,
}

/// Serves a connection to its end. When `stop` fires or its sender is dropped, the running requests are completed and
/// no others are accepted.
pub async fn serve(
    stream: Stream,
    tls: Option<Arc<ServerConfig>>,
    app: App,
    client: Client,
    limits: Limits,
    usage: Arc<ConnectionUsage>,
    stop: oneshot::Receiver<()>,
) {
    let Some(tls) = tls else {
        // Without TLS there is no ALPN, and HTTP/2 with prior knowledge is not supported, so this is HTTP/1.1.
        return serve_http1(stream, app, client, limits, usage, stop).await;
    };
    let stream = match tokio::time::timeout(limits::HANDSHAKE_TIME, accept_tls(stream, tls, &app.service)).await {
        Ok(Ok(Some(stream))) => stream,
        Ok(Ok(None)) => return,
        Ok(Err(error)) => return app.service.report_handshake_error(&client, &error),
        Err(_) => return app.service.report_handshake_error(&client, &io::Error::other("it took too long")),
    };
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let client = Client { certificates: certificates.iter().map(|one| one.to_vec()).collect(), ..client };
    if stream.get_ref().1.alpn_protocol() == Some(ALPN_HTTP2) {
        serve_http2(stream, app, client, limits, usage, stop).await;
    } else {
        serve_http1(stream, app, client, limits, usage, stop).await;
    }
}

/// Returns `None` if the client disconnected without sending anything, as port probes do, or if it used plain HTTP and
/// got an error.
async fn accept_tls(
    stream: Stream,
    tls: Arc<ServerConfig>,
    service: &Service,
) -> io::Result<Option<TlsStream<Peekable<Stream>>>> {
    let mut stream = Peekable { stream, next: None };
    match poll_fn(|cx| stream.poll_peek(cx)).await? {
        None => Ok(None),
        Some(TLS_HANDSHAKE) => TlsAcceptor::from(tls).accept(stream).await.map(Some),
        Some(_) => {
            service.count_failed_handshake(HandshakeFailure::PlainHttp);
            stream.write_all(PLAIN).await?;
            stream.shutdown().await?;
            // Reads the remaining data of the client. If the connection were closed earlier, the client would get a
            // connection reset instead of the answer.
            let mut nowhere = tokio::io::sink();
            let rest = tokio::io::copy(&mut stream, &mut nowhere);
            let _ = tokio::time::timeout(limits::DISCARD_TIME, rest).await;
            Ok(None)
        }
    }
}

/// The first byte of a TLS client (RFC 8446, section 5.1).
const TLS_HANDSHAKE: u8 = 0x16;

/// The answer to a client that uses plain HTTP on a TLS port.
const PLAIN: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

fn serve_http1(
    stream: impl Io,
    app: App,
    client: Client,
    limits: Limits,
    usage: Arc<ConnectionUsage>,
    mut stop: oneshot::Receiver<()>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let activity = Arc::new(ConnectionState::new(usage));
        let stream = WatchedStream { stream: Peekable { stream, next: None }, activity: Arc::clone(&activity) };
        let connection = http1::Builder::new()
            .auto_date_header(false)
            // Scripts search for `Location:` with this capital letter.
            .title_case_headers(true)
            // A request continues if the client closes its side of the connection.
            .half_close(true)
            .timer(TokioTimer::new())
            // hyper counts this time from the end of the previous request, so a short time would close idle
            // connections. `WatchedStream` has the limit for the head.
            .header_read_timeout(limits.idle_time)
            .max_buf_size(limits.head_bytes)
            .max_headers(limits::HEADERS)
            .serve_connection(TokioIo::new(stream), service_fn(request_handler(app, client, limits, &activity)))
            .with_upgrades();
        run_connection(pin!(connection), |connection| connection.graceful_shutdown(), &mut stop, &activity, limits)
            .await;
        let upgraded = activity.upgraded.lock().take();
        if let Some(upgraded) = upgraded.filter(|_| !*activity.ending.borrow()) {
            futures_util::future::select(upgraded, stop).await;
        }
    })
}

fn serve_http2(
    stream: impl Io,
    app: App,
    client: Client,
    limits: Limits,
    usage: Arc<ConnectionUsage>,
    mut stop: oneshot::Receiver<()>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let activity = Arc::new(ConnectionState::new(usage));
        let connection = http2::Builder::new(TokioExecutor::new())
            .auto_date_header(false)
            .timer(TokioTimer::new())
            .max_concurrent_streams(limits::HTTP2_STREAMS)
            .max_header_list_size(u32::try_from(limits.head_bytes.min(limits::HEAD_BYTES_HTTP2)).unwrap_or(u32::MAX))
            .keep_alive_interval(limits.idle_time)
            .serve_connection(TokioIo::new(stream), service_fn(request_handler(app, client, limits, &activity)));
        run_connection(pin!(connection), |connection| connection.graceful_shutdown(), &mut stop, &activity, limits)
            .await;
    })
}

/// Client and connection of a request.
#[derive(Clone)]
pub struct RequestOrigin {
    pub client: Client,
    /// A place among the requests of the connection, released when the request has ended completely.
    pub place: Arc<OwnedSemaphorePermit>,
    activity: Arc<ConnectionState>,
}

impl RequestOrigin {
    /// Sends a body whose parts are created while it is sent. The body ends with its sender, or when the connection is
    /// asked to end; until then the request counts as running. With `marked`, the last part is empty. If that part is
    /// missing, the answer breaks off with an error, so that the client notices that it is incomplete.
    pub fn stream_body(
        &self,
        parts: mpsc::Receiver<Bytes>,
        marked: bool,
    ) -> impl Body<Data = Bytes, Error = io::Error> + Send + use<> {
        self.stream_checked_body(parts, if marked { Completeness::AwaitsEndMark } else { Completeness::Complete })
    }

    /// Runs `work` when the connection has changed its protocol. Until its end, the request counts as running.
    pub(crate) fn continue_after_upgrade(&self, work: impl Future<Output = ()> + Send + 'static) {
        let under_way = self.activity.begin_request();
        *self.activity.upgraded.lock() = Some(Box::pin(async move {
            work.await;
            drop(under_way);
        }));
    }

    /// Like [`RequestOrigin::stream_body`], with any rule for the end of the body.
    pub(crate) fn stream_checked_body(
        &self,
        parts: mpsc::Receiver<Bytes>,
        completeness: Completeness,
    ) -> StreamBody<BoxStream<'static, io::Result<Frame<Bytes>>>> {
        self.activity.stream_body(parts, completeness)
    }
}

/// Answers a request; hyper calls this for each one. Also counts the requests of the connection.
fn request_handler(
    app: App,
    client: Client,
    limits: Limits,
    activity: &Arc<ConnectionState>,
) -> impl Fn(http::Request<Incoming>) -> BoxFuture<'static, io::Result<axum::response::Response>> + use<> {
    // A clone of `app` would change several counters that all threads share.
    let (app, activity) = (Arc::new(app), Arc::clone(activity));
    move |request| {
        let (app, client, begun) = (Arc::clone(&app), client.clone(), activity.begin_request());
        let activity = Arc::clone(&activity);
        box_in_place(|| async move {
            let under_way =
                begun.ok_or_else(|| io::Error::other("the connection was closed to make room for another one"))?;
            // hyper applies its limit only to an incomplete head, and one read may complete a longer one.
            if crate::body::header_bytes(request.headers()) > limits.head_bytes {
                return Ok(crate::app::to_http_response(&app.service, crate::Refusal::TooLong("head").reply("")));
            }
            // After an HTTP/2 reset the client may open another stream at once, while the request still runs. Without
            // places, one connection could start any number of requests.
            let place = Arc::clone(&activity.request_permits).acquire_owned().await.map_err(io::Error::other)?;
            let is_http2 = request.version() == http::Version::HTTP_2;
            let mut answer = app.route(RequestOrigin { client, place: Arc::new(place), activity }, request).await;
            // The connection ends with an answer that says so. If it ended while idle, a request could be on its way.
            if app.service.handler.is_draining() {
                if is_http2 {
                    under_way.0.needs_goaway.store(true, Ordering::Release);
                } else {
                    answer.headers_mut().insert(http::header::CONNECTION, http::HeaderValue::from_static("close"));
                }
            }
            drop(under_way);
            Ok(answer)
        })
    }
}

/// Runs a connection to its end. It is asked to end when the server stops or the connection has been idle for too long.
async fn run_connection<C: Future>(
    mut connection: Pin<&mut C>,
    end: impl Fn(Pin<&mut C>),
    stop: &mut oneshot::Receiver<()>,
    activity: &ConnectionState,
    limits: Limits,
) {
    let mut ending = pin!(wait_for_stop_or_idle(stop, activity, limits.idle_time));
    let mut broken = pin!(wait_for_client_timeout(activity, limits));
    let (mut asked, mut sent_goaway) = (false, false);
    loop {
        tokio::select! {
            biased;
            // Errors of a connection are not logged: the client disconnected or sent no valid HTTP.
            _ = connection.as_mut() => return,
            () = broken.as_mut() => return,
            () = ending.as_mut(), if !asked => {
                asked = true;
                activity.ending.send_replace(true);
                end(connection.as_mut());
            }
            // This needs no waker: the answer that sets the flag wakes the connection.
            () = poll_fn(|_| activity.poll_goaway()), if !sent_goaway => {
                sent_goaway = true;
                end(connection.as_mut());
            }
        }
    }
}

/// Returns when the server stops or the connection has been idle for too long.
async fn wait_for_stop_or_idle(stop: &mut oneshot::Receiver<()>, activity: &ConnectionState, idle_time: Duration) {
    tokio::select! {
        biased;
        _ = stop => {}
        () = activity.wait_until_idle(idle_time) => {}
    }
}

/// Returns when the client is too slow: a head is not completed, or an answer is not read.
async fn wait_for_client_timeout(activity: &ConnectionState, limits: Limits) {
    tokio::select! {
        biased;
        () = activity.wait_for_head_timeout(limits.head_time) => {}
        // The connection was asked to end after one idle time and has not ended within another.
        () = activity.wait_until_idle(limits.idle_time * 2) => {}
    }
}

/// The state of a connection.
struct ConnectionState {
    usage: Arc<ConnectionUsage>,
    /// Time at which the first byte of an incomplete head arrived.
    head_since: Mutex<Option<Instant>>,
    /// Places for running requests, including those whose client has disconnected.
    request_permits: Arc<Semaphore>,
    /// Number of answers that are being sent in parts.
    streaming: AtomicUsize,
    /// True once the connection was asked to end.
    ending: watch::Sender<bool>,
    /// True once the client of HTTP/2 must move to another connection. Its running requests and streams continue.
    needs_goaway: AtomicBool,
    upgraded: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl ConnectionState {
    fn new(usage: Arc<ConnectionUsage>) -> ConnectionState {
        ConnectionState {
            usage,
            head_since: Mutex::new(None),
            request_permits: Arc::new(Semaphore::new(limits::HTTP2_STREAMS as usize)),
            streaming: AtomicUsize::new(0),
            ending: watch::Sender::new(false),
            needs_goaway: AtomicBool::new(false),
            upgraded: Mutex::new(None),
        }
    }

    fn poll_goaway(&self) -> Poll<()> {
        if self.needs_goaway.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
    }

    fn stream_body(
        self: &Arc<Self>,
        parts: mpsc::Receiver<Bytes>,
        mut completeness: Completeness,
    ) -> StreamBody<BoxStream<'static, io::Result<Frame<Bytes>>>> {
        // The request still runs, so the connection is not idle.
        let (in_parts, mut ending) = (self.begin_request().map(StreamGuard::begin), self.ending.subscribe());
        let shared = Arc::new(Mutex::new((parts, in_parts)));
        if matches!(completeness, Completeness::Complete) {
            tokio::spawn(release_when_ended(Arc::downgrade(&shared)));
        }
        let parts = stream::poll_fn(move |cx| shared.lock().0.poll_recv(cx));
        let ended = async move { drop(ending.wait_for(|ending| *ending).await) };
        let end = stream::once(std::future::ready(None));
        let frames = parts.take_until(Box::pin(ended)).map(Some).chain(end).filter_map(move |part| {
            std::future::ready(match part {
                Some(part) => {
                    completeness.push(&part);
                    Some(Ok(Frame::data(part)))
                }
                None if completeness.is_complete() => None,
                None => Some(Err(io::Error::other("the answer was cut off"))),
            })
        });
        StreamBody::new(frames.boxed())
    }

    /// Starts a request; `None` if the connection has been chosen for closing.
    fn begin_request(self: &Arc<Self>) -> Option<InFlight> {
        *self.head_since.lock() = None;
        self.usage.begin().then(|| InFlight(Arc::clone(self)))
    }

    /// Records the time at which a head begins. Call this when bytes have arrived.
    fn note_bytes_received(&self) {
        if self.usage.idle_since().is_none() {
            return;
        }
        self.head_since.lock().get_or_insert_with(Instant::now);
    }

    /// Returns when the connection has had no request for this time.
    async fn wait_until_idle(&self, time: Duration) {
        loop {
            match self.usage.idle_since() {
                Some(since) if since.elapsed() >= time => return,
                Some(since) => tokio::time::sleep_until(since + time).await,
                None => tokio::time::sleep(time).await,
            }
        }
    }

    /// Returns when a head takes longer than this time. Poll this after the connection, in the same task: a head begins
    /// only while the connection is polled, so no waker is needed. A waker would poll each request once more.
    async fn wait_for_head_timeout(&self, time: Duration) {
        let head_since = || *self.head_since.lock();
        loop {
            let since = poll_fn(|_| head_since().map_or(Poll::Pending, Poll::Ready)).await;
            if since.elapsed() >= time {
                return;
            }
            tokio::time::sleep_until(since + time).await;
        }
    }
}

/// Lets a connection count as idle once its endless answer has ended, even if the client never reads the last parts.
async fn release_when_ended(stream: std::sync::Weak<Mutex<(mpsc::Receiver<Bytes>, Option<StreamGuard>)>>) {
    const LOOK: Duration = Duration::from_secs(30);
    while stream.upgrade().is_some_and(|stream| !stream.lock().0.is_closed()) {
        tokio::time::sleep(LOOK).await;
    }
    drop(stream.upgrade().map(|stream| stream.lock().1.take()));
}

/// A running request; ends on drop.
struct InFlight(Arc<ConnectionState>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.usage.end();
    }
}

/// An answer that is being sent in parts; ends on drop.
struct StreamGuard(InFlight);

impl StreamGuard {
    fn begin(under_way: InFlight) -> StreamGuard {
        under_way.0.streaming.fetch_add(1, Ordering::Relaxed);
        StreamGuard(under_way)
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.0.0.streaming.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A stream whose next byte can be read in advance.
struct Peekable<S> {
    stream: S,
    /// Next byte of the stream, if it was already read.
    next: Option<u8>,
}

impl<S: Io> Peekable<S> {
    /// Returns the next byte without consuming it; `None` at the end.
    fn poll_peek(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<u8>>> {
        if self.next.is_none() {
            let mut byte = [0];
            let mut buf = ReadBuf::new(&mut byte);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buf))?;
            self.next = buf.filled().first().copied();
        }
        Poll::Ready(Ok(self.next))
    }
}

impl<S: Io> AsyncRead for Peekable<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.next.take_if(|_| buf.remaining() > 0) {
            Some(byte) => {
                buf.put_slice(&[byte]);
                Poll::Ready(Ok(()))
            }
            None => Pin::new(&mut self.stream).poll_read(cx, buf),
        }
    }
}

impl<S: Io> AsyncWrite for Peekable<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// A stream that notices when the head of a request starts.
struct WatchedStream<S> {
    stream: Peekable<S>,
    activity: Arc<ConnectionState>,
}

impl<S: Io> WatchedStream<S> {
    /// Fails if the client has disconnected during an answer in parts. hyper does not read during an answer, and a log
    /// may have no new lines for hours.
    fn check_disconnected(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.activity.streaming.load(Ordering::Relaxed) == 0 {
            return Ok(());
        }
        match self.stream.poll_peek(cx)? {
            Poll::Ready(None) => Err(io::ErrorKind::BrokenPipe.into()),
            Poll::Ready(Some(_)) | Poll::Pending => Ok(()),
        }
    }
}

impl<S: Io> AsyncRead for WatchedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        if buf.filled().len() > before {
            self.activity.note_bytes_received();
        }
        Poll::Ready(read)
    }
}

impl<S: Io> AsyncWrite for WatchedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    /// Otherwise hyper copies each answer into a buffer, which keeps its largest size as long as the connection lasts.
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_disconnected(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
