//! A minimal HTTP/1.1 client, which uses little of the processor time. It sends one request at a time on a persistent
//! connection and reads only the length from the headers.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The API of a node.
#[derive(Clone)]
pub struct Endpoint {
    pub address: SocketAddr,
    /// `None` for plain HTTP.
    pub tls: Option<TlsConnector>,
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// A persistent connection.
pub struct Connection {
    stream: Box<dyn Stream>,
    input: Vec<u8>,
}

/// An answer. Its body is valid until the next request.
pub struct HttpResponse<'a> {
    pub status: u16,
    /// The complete body.
    pub body: &'a [u8],
}

impl Connection {
    /// Opens a connection without TLS.
    pub async fn open(address: SocketAddr) -> io::Result<Connection> {
        Connection::open_endpoint(&Endpoint { address, tls: None }).await
    }

    pub async fn open_endpoint(endpoint: &Endpoint) -> io::Result<Connection> {
        let stream = TcpStream::connect(endpoint.address).await?;
        stream.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match &endpoint.tls {
            Some(tls) => Box::new(tls.connect(endpoint.address.ip().into(), stream).await?),
            None => Box::new(stream),
        };
        Ok(Connection { stream, input: Vec::with_capacity(4096) })
    }

    /// Sends a complete request and reads the answer, which must have a length or consist of chunks.
    pub async fn send(&mut self, request: &[u8]) -> io::Result<HttpResponse<'_>> {
        self.stream.write_all(request).await?;
        self.stream.flush().await?;
        self.input.clear();
        let (status, start, length) = loop {
            self.read_up_to(self.input.len() + 1).await?;
            if let Some(head) = parse_head(&self.input)? {
                break head;
            }
        };
        let end = match length {
            Some(length) => start + length,
            None => self.join_chunks(start).await?,
        };
        self.read_up_to(end).await?;
        Ok(HttpResponse { status, body: &self.input[start..end] })
    }

    /// Reads until the input has at least this length.
    async fn read_up_to(&mut self, length: usize) -> io::Result<()> {
        while self.input.len() < length {
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }

    /// Reads a body of chunks that begins at `start`, removes their frames, and returns its end. Go's servers send
    /// larger answers in this form.
    async fn join_chunks(&mut self, start: usize) -> io::Result<usize> {
        let mut end = start;
        loop {
            let Some(digits) = self.input[end..].windows(2).position(|two| two == b"\r\n") else {
                self.read_up_to(self.input.len() + 1).await?;
                continue;
            };
            let size = u32::from_str_radix(&String::from_utf8_lossy(&self.input[end..end + digits]), 16);
            let size = size.map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "a chunk has no size"))? as usize;
            self.input.drain(end..end + digits + 2);
            end += size;
            self.read_up_to(end + 2).await?;
            self.input.drain(end..end + 2);
            if size == 0 {
                return Ok(end);
            }
        }
    }
}

/// Requests an answer of unknown length, after which the server closes the connection. Returns the body. The status
/// must be 200.
pub async fn read_to_end(address: SocketAddr, path: &str, token: &str) -> io::Result<Vec<u8>> {
    let mut connection = Connection::open(address).await?;
    let request = format!("GET /v1/{path} HTTP/1.0\r\nHost: localhost\r\nX-Vault-Token: {token}\r\n\r\n");
    connection.stream.write_all(request.as_bytes()).await?;
    while connection.stream.read_buf(&mut connection.input).await? > 0 {}
    let input = &connection.input[..];
    let end = input.windows(4).position(|four| four == b"\r\n\r\n");
    match end.filter(|_| input.get(9..12) == Some(b"200")) {
        Some(end) => Ok(input[end + 4..].to_vec()),
        None => Err(io::Error::new(io::ErrorKind::InvalidData, String::from_utf8_lossy(input).into_owned())),
    }
}

/// Does the same as [`read_to_end`], but returns only the length of the body.
pub async fn count_body_bytes(address: SocketAddr, path: &str, token: &str) -> io::Result<u64> {
    let mut connection = Connection::open(address).await?;
    let request = format!("GET /v1/{path} HTTP/1.0\r\nHost: localhost\r\nX-Vault-Token: {token}\r\n\r\n");
    connection.stream.write_all(request.as_bytes()).await?;
    let mut input = vec![0; 256 << 10];
    let (mut length, mut is_good) = (0, None);
    loop {
        let read = connection.stream.read(&mut input).await?;
        let is_good = *is_good.get_or_insert_with(|| input.get(9..12) == Some(b"200"));
        if !is_good {
            let text = String::from_utf8_lossy(&input[..read]).into_owned();
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        if read == 0 {
            return Ok(length);
        }
        length += read as u64;
    }
}

/// Returns a request in the format of HTTP/1.1.
pub fn format_request(method: &str, path: &str, token: &str, body: &str) -> Vec<u8> {
    let token = if token.is_empty() { String::new() } else { format!("X-Vault-Token: {token}\r\n") };
    let length = body.len();
    format!("{method} /v1/{path} HTTP/1.1\r\nHost: localhost\r\n{token}Content-Length: {length}\r\n\r\n{body}")
        .into_bytes()
}

/// Returns the status, the start of the body and its length, once all headers have arrived. Chunks have no length.
fn parse_head(input: &[u8]) -> io::Result<Option<(u16, usize, Option<usize>)>> {
    let Some(end) = input.windows(4).position(|four| four == b"\r\n\r\n") else { return Ok(None) };
    let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_string());
    let text = std::str::from_utf8(&input[..end]).map_err(|_| invalid("the headers are no text"))?;
    let mut lines = text.split("\r\n");
    let status = lines.next().and_then(|line| line.split(' ').nth(1)).and_then(|code| code.parse().ok());
    let status = status.ok_or_else(|| invalid("the answer has no status"))?;
    let mut length = None;
    for line in lines {
        let Some((name, value)) = line.split_once(':') else { continue };
        if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse().ok();
        } else if name.eq_ignore_ascii_case("transfer-encoding") && value.trim() == "chunked" {
            return Ok(Some((status, end + 4, None)));
        }
    }
    match length {
        Some(length) => Ok(Some((status, end + 4, Some(length)))),
        None if status == 204 => Ok(Some((status, end + 4, Some(0)))),
        None => Err(invalid("the answer has no length")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn chunks_are_joined_however_they_arrive() {
        let answer =
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\na\r\nb\r\nA\r\n0123456789\r\n0\r\n\r\n";
        for bytes_per_read in 1..=answer.len() {
            let (client, mut server) = tokio::io::duplex(bytes_per_read);
            let mut connection = Connection { stream: Box::new(client), input: Vec::new() };
            tokio::spawn(async move { server.write_all(answer).await });
            let response = connection.send(b"").await.expect("the answer is complete");
            assert_eq!((response.status, response.body), (200, &b"a\r\nb0123456789"[..]));
        }
    }
}
