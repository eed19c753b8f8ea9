//! Bodies of requests and answers, complete or in parts.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};

use crate::TransportError;
use crate::pool::{Sender, innermost_reason};

pub struct Body(Content);

enum Content {
    Whole(Bytes),
    Parts(UnsyncBoxBody<Bytes, io::Error>),
}

impl Body {
    /// Returns a body that is read while it is sent. If the service must know the length first, set `Content-Length`.
    /// An error of the stream cancels the request.
    pub fn stream(parts: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Body {
        Body(Content::Parts(BodyExt::boxed_unsync(StreamBody::new(parts.map_ok(Frame::data)))))
    }

    /// Returns the same body again; `None` for a stream.
    pub(crate) fn try_clone(&self) -> Option<Body> {
        match &self.0 {
            Content::Whole(whole) => Some(whole.clone().into()),
            Content::Parts(_) => None,
        }
    }

    pub(crate) fn boxed(self) -> UnsyncBoxBody<Bytes, io::Error> {
        match self.0 {
            Content::Whole(whole) => Full::new(whole).map_err(|never| match never {}).boxed_unsync(),
            Content::Parts(parts) => parts,
        }
    }
}

impl From<Bytes> for Body {
    fn from(whole: Bytes) -> Body {
        Body(Content::Whole(whole))
    }
}

/// The body of an answer, which is read in parts.
pub struct BodyReader {
    // Keeps the connection open.
    _sender: Sender,
    body: Incoming,
    deadline: Duration,
}

impl BodyReader {
    pub(crate) fn new(sender: Sender, body: Incoming, deadline: Duration) -> BodyReader {
        BodyReader { _sender: sender, body, deadline }
    }

    /// Returns the next part; `None` at the end.
    ///
    /// # Errors
    /// If the connection breaks, or if the next part does not arrive in time. The parts before are then incomplete.
    pub async fn next(&mut self) -> Option<Result<Bytes, TransportError>> {
        loop {
            let frame = match tokio::time::timeout(self.deadline, self.body.frame()).await {
                Ok(frame) => frame?,
                Err(_) => {
                    let reason = format!("reading the response: no data arrived within {:?}", self.deadline);
                    return Some(Err(TransportError::unanswered(reason)));
                }
            };
            match frame.map(Frame::into_data) {
                Ok(Ok(part)) => return Some(Ok(part)),
                // Ignores trailers.
                Ok(Err(_)) => {}
                Err(error) => {
                    let reason = format!("reading the response: {}", innermost_reason(&error));
                    return Some(Err(TransportError::unanswered(reason)));
                }
            }
        }
    }
}
