//! Sends the lines of a subscription to events as the messages of a WebSocket (RFC 6455).

use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::header_names;

/// A client that reads nothing for this time is disconnected.
const PATIENCE: Duration = Duration::from_secs(30);

/// Clients send only control frames, which are much shorter.
const READ_BYTES: usize = 1024;

/// A valid handshake of a client.
pub(crate) struct Handshake {
    /// The headers that accept it.
    pub headers: http::HeaderMap,
    upgrade: OnUpgrade,
}

impl Handshake {
    pub fn take<B>(request: &mut http::Request<B>) -> Option<Handshake> {
        request
            .headers()
            .get(http::header::UPGRADE)
            .filter(|_| request.uri().path().contains("/sys/events/subscribe/"))?;
        let headers = create_response_with_body(request, || ()).ok()?.into_parts().0.headers;
        // Vault's Proxy appends its present token at each reconnection.
        if let Some(token) = request.headers().get_all(&header_names::TOKEN).iter().next_back().cloned() {
            request.headers_mut().insert(&header_names::TOKEN, token);
        }
        Some(Handshake { headers, upgrade: hyper::upgrade::on(request) })
    }

    /// Runs after the answer with status 101. An error only means that the client is gone.
    pub async fn send_lines(self, mut parts: mpsc::Receiver<Bytes>) -> Result<(), Error> {
        let stream = TokioIo::new(self.upgrade.await.map_err(std::io::Error::other)?);
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .max_message_size(Some(READ_BYTES))
            .max_frame_size(Some(READ_BYTES));
        let mut socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await;
        loop {
            let part = tokio::select! {
                biased;
                part = parts.recv() => part,
                // Reading also answers pings, and the client's close.
                message = socket.next() => match message.transpose()? {
                    Some(_) => continue,
                    None => return Ok(()),
                },
            };
            let send = async {
                let Some(part) = &part else { return socket.close(None).await };
                for line in part.split_inclusive(|byte| *byte == b'\n') {
                    socket.feed(to_message(part.slice_ref(line.trim_ascii_end()))?).await?;
                }
                socket.flush().await
            };
            tokio::time::timeout(PATIENCE, send).await.map_err(std::io::Error::from)??;
            if part.is_none() {
                return Ok(());
            }
        }
    }
}

/// Vault's Proxy disconnects at a message that is no event, so heartbeats and errors become control frames.
fn to_message(line: Bytes) -> Result<Message, Error> {
    if line.is_empty() {
        return Ok(Message::Ping(line));
    }
    if !line.starts_with(b"{\"errors\":") {
        return Ok(Message::Text(line.try_into()?));
    }
    let last: Value = serde_json::from_slice(&line).unwrap_or_default();
    Ok(Message::Close(Some(CloseFrame {
        code: CloseCode::Away,
        reason: last["errors"][0].as_str().unwrap_or_default().into(),
    })))
}
