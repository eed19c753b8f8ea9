//! tonic's client and server on one HTTP/2 connection each.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream as MessageStream};
use http::uri::{PathAndQuery, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper_util::rt::TokioIo;
use prost::Message;
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;

use holdfast_base::runtime::Stream;

const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// Calls that a plugin may have open at the host.
const CALLBACKS_MAX: u32 = 256;

pub type ServerRequest = http::Request<Incoming>;
pub type ServerResponse = http::Response<Body>;

/// hyper's own executor would start tasks outside of a simulation.
#[derive(Clone, Copy)]
struct Spawner;

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for Spawner {
    fn execute(&self, work: F) {
        tokio::spawn(work);
    }
}

/// A client's connection. It repeats no call.
#[derive(Clone)]
pub struct Channel(SendRequest<Body>);

impl tower_service::Service<http::Request<Body>> for Channel {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Self::Response>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

impl Channel {
    /// The second result drives the connection, and returns at its end.
    pub async fn open(stream: Stream) -> hyper::Result<(Channel, BoxFuture<'static, ()>)> {
        let (sender, connection) = hyper::client::conn::http2::handshake(Spawner, TokioIo::new(stream)).await?;
        Ok((Channel(sender), Box::pin(connection.map(drop))))
    }

    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    pub async fn call<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        method: &'static str,
        message: Q,
    ) -> Result<A, Status> {
        let reply =
            self.client().unary(new_request(message), PathAndQuery::from_static(method), ProstCodec::default()).await;
        reply.map(tonic::Response::into_inner)
    }

    pub async fn stream<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        method: &'static str,
        messages: impl MessageStream<Item = Q> + Send + 'static,
    ) -> Result<Streaming<A>, Status> {
        let path = PathAndQuery::from_static(method);
        self.client()
            .streaming(new_request(messages), path, ProstCodec::default())
            .await
            .map(tonic::Response::into_inner)
    }

    fn client(&self) -> tonic::client::Grpc<Channel> {
        tonic::client::Grpc::with_origin(self.clone(), Uri::from_static("https://localhost"))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }
}

/// A plugin that could serve several mounts needs the id of one. Here, each process serves one.
fn new_request<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("multiplex_id", MetadataValue::from_static("1"));
    request
}

/// Serves one connection until it ends.
pub async fn serve<F>(stream: Stream, handle: impl Fn(ServerRequest) -> F + Send + 'static)
where
    F: Future<Output = ServerResponse> + Send + 'static,
{
    let service = hyper::service::service_fn(move |request| handle(request).map(Ok::<_, Infallible>));
    let mut server = hyper::server::conn::http2::Builder::new(Spawner);
    server.auto_date_header(false).max_concurrent_streams(CALLBACKS_MAX);
    let _ = server.serve_connection(TokioIo::new(stream), service).await;
}

/// Answers a call that has one message in each direction.
pub async fn reply<Q, A, F>(request: ServerRequest, handle: impl FnOnce(Q) -> F) -> ServerResponse
where
    Q: Message + Default + 'static,
    A: Message + 'static,
    F: Future<Output = Result<A, Status>> + Send,
{
    let mut server =
        tonic::server::Grpc::new(ProstCodec::<A, Q>::default()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    server.unary(Handler(Some(handle)), request).await
}

struct Handler<H>(Option<H>);

impl<Q, A, F: Future<Output = Result<A, Status>>, H: FnOnce(Q) -> F> tonic::server::UnaryService<Q> for Handler<H> {
    type Response = A;
    type Future = futures_util::future::MapOk<F, fn(A) -> tonic::Response<A>>;

    fn call(&mut self, request: tonic::Request<Q>) -> Self::Future {
        let handle = self.0.take().expect("tonic calls a service once for each request");
        futures_util::TryFutureExt::map_ok(handle(request.into_inner()), tonic::Response::new)
    }
}
