//! Bodies that pass through the agent. Short ones are read completely, long ones are forwarded in parts.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::client::forward::Rest;
use holdfast_base::limits::agent as limits;

/// Reads a body of up to [`limits::BODY_HELD`] bytes. Of a longer body, returns the part that was read, and the rest.
///
/// # Errors
/// If the body ends too early, or if its next part does not arrive in time.
pub(super) async fn buffer_body<B>(mut body: B) -> io::Result<(Bytes, Option<B>)>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    if body.size_hint().lower() > limits::BODY_HELD as u64 {
        return Ok((Bytes::new(), Some(body)));
    }
    let mut held = BytesMut::new();
    while let Some(part) = next_chunk(&mut body).await {
        held.extend_from_slice(&part?);
        if held.len() > limits::BODY_HELD {
            return Ok((held.freeze(), Some(body)));
        }
    }
    Ok((held.freeze(), None))
}

/// Joins the part of a request's body that was read, and the rest.
pub(super) fn chain_body(first: Bytes, rest: Incoming) -> BoxStream<'static, io::Result<Bytes>> {
    let rest = stream::unfold(rest, |mut rest| async move { Some((next_chunk(&mut rest).await?, rest)) });
    stream::iter([Ok(first)]).chain(rest).boxed()
}

/// Returns the next part, or `None` at the end.
async fn next_chunk<B>(body: &mut B) -> Option<io::Result<Bytes>>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    loop {
        let frame = match tokio::time::timeout(limits::BODY_PART_TIME, body.frame()).await {
            Ok(frame) => frame?,
            Err(_) => {
                return Some(Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "the next part of the body did not arrive in time",
                )));
            }
        };
        match frame.map(Frame::into_data) {
            Ok(Ok(part)) => return Some(Ok(part)),
            // Ignores trailers.
            Ok(Err(_)) => {}
            Err(error) => return Some(Err(io::Error::other(error))),
        }
    }
}

/// The body of an answer: the part that was read, and then the rest from the server.
#[derive(Default)]
pub(super) struct ProxyBody {
    first: Bytes,
    rest: Option<Rest>,
    end: Option<End>,
}

type End = Pin<Box<dyn Future<Output = u8> + Send + Sync>>;

impl ProxyBody {
    /// Makes a body of the part that was read, and the rest, if there is one.
    pub fn new(first: Bytes, rest: Option<Rest>) -> ProxyBody {
        ProxyBody { first, rest, end: None }
    }

    /// Breaks an endless answer off at `end`. The agent's stop would wait for it otherwise.
    pub fn until(self, end: End) -> ProxyBody {
        ProxyBody { end: Some(end), ..self }
    }
}

impl From<Bytes> for ProxyBody {
    fn from(whole: Bytes) -> ProxyBody {
        ProxyBody::new(whole, None)
    }
}

impl Body for ProxyBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if !self.first.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.first)))));
        }
        if self.end.as_mut().is_some_and(|end| end.as_mut().poll(cx).is_ready()) {
            self.end = None;
            return Poll::Ready(Some(Err(io::ErrorKind::ConnectionAborted.into())));
        }
        match &mut self.rest {
            Some(rest) => Pin::new(rest).poll_frame(cx),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_empty() && self.rest.as_ref().is_none_or(Rest::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let first = self.first.len() as u64;
        let rest = self.rest.as_ref().map_or(SizeHint::with_exact(0), Rest::size_hint);
        let mut hint = SizeHint::new();
        hint.set_lower(first + rest.lower());
        if let Some(upper) = rest.upper() {
            hint.set_upper(first + upper);
        }
        hint
    }
}
