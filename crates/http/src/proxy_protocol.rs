//! The PROXY protocol, versions 1 and 2: a layer 4 balancer sends the client's address in a header before the first
//! byte (<https://www.haproxy.org/download/1.8/doc/proxy-protocol.txt>).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use holdfast_base::runtime::Stream;
use holdfast_base::runtime::net::Peer;
use holdfast_config::listener::{ProxyBehavior, ProxyProtocol};

/// Reads the header of a new connection and returns the client's address. Without a header the peer is the client. The
/// caller sets the deadline.
///
/// # Errors
/// If the peer is not authorized or its header is malformed. The caller has to close the connection.
pub async fn accept(mut stream: Stream, peer: Peer, options: &ProxyProtocol) -> io::Result<(Stream, Peer)> {
    let authorized = match &peer {
        Peer::Tcp(address) => options.authorized.iter().any(|block| block.contains(address.ip())),
        Peer::Unix => true,
    };
    if options.behavior == ProxyBehavior::DenyUnauthorized && !authorized {
        return Err(invalid_header("the peer is not in proxy_protocol_authorized_addrs"));
    }
    let mut read = BytesMut::new();
    let header = loop {
        match parse_header(&read)? {
            ParseResult::Header { len, client } => break Some((len, client)),
            ParseResult::NoHeader => break None,
            ParseResult::Incomplete => {
                if stream.read_buf(&mut read).await? == 0 {
                    break None;
                }
            }
        }
    };
    let believed = options.behavior == ProxyBehavior::UseAlways || authorized;
    let mut header_peer = None;
    if let Some((len, client)) = header {
        read.advance(len);
        header_peer = client.filter(|_| believed);
    }
    let peer = header_peer.map_or(peer, Peer::Tcp);
    if read.is_empty() {
        return Ok((stream, peer));
    }
    Ok((Box::new(PrefixedStream { prefix: read, stream }), peer))
}

/// The start of a connection.
#[derive(Debug, PartialEq, Eq)]
enum ParseResult {
    /// A header of this length; `client` is `None` if it contains no address (health checks of the balancer).
    Header { len: usize, client: Option<SocketAddr> },
    /// The bytes are not a PROXY protocol header.
    NoHeader,
    /// Too few bytes to decide.
    Incomplete,
}

fn parse_header(bytes: &[u8]) -> io::Result<ParseResult> {
    let begins = |signature: &[u8]| {
        let common = bytes.len().min(signature.len());
        bytes[..common] == signature[..common]
    };
    if begins(V2) && !bytes.is_empty() {
        return if bytes.len() < V2.len() + 4 { Ok(ParseResult::Incomplete) } else { parse_v2(bytes) };
    }
    if begins(V1) {
        return if bytes.len() < V1.len() { Ok(ParseResult::Incomplete) } else { parse_v1(bytes) };
    }
    Ok(ParseResult::NoHeader)
}

/// Parses version 1: `PROXY TCP4 192.0.2.1 192.0.2.2 1000 443\r\n`, at most 107 bytes.
fn parse_v1(bytes: &[u8]) -> io::Result<ParseResult> {
    let Some(end) = bytes.iter().take(V1_MAX).position(|byte| *byte == b'\n') else {
        return if bytes.len() < V1_MAX {
            Ok(ParseResult::Incomplete)
        } else {
            Err(invalid_header("the PROXY header has no end"))
        };
    };
    let line = std::str::from_utf8(&bytes[..end]).map_err(|_| invalid_header("the PROXY header is not text"))?;
    let words: Vec<&str> = line.trim_end_matches('\r').split(' ').collect();
    let client = match words.as_slice() {
        ["PROXY", "UNKNOWN", ..] => None,
        ["PROXY", "TCP4" | "TCP6", source, _, port, _] => {
            let (Ok(address), Ok(port)) = (source.parse::<IpAddr>(), port.parse::<u16>()) else {
                return Err(invalid_header("the PROXY header has no address"));
            };
            Some(SocketAddr::new(address, port))
        }
        _ => return Err(invalid_header("the connection does not begin with a PROXY header")),
    };
    Ok(ParseResult::Header { len: end + 1, client })
}

/// Parses version 2: a signature of twelve bytes, version and command, family, length, addresses, and further fields,
/// which are skipped.
fn parse_v2(bytes: &[u8]) -> io::Result<ParseResult> {
    let (kind, family) = (bytes[12], bytes[13]);
    let len = 16 + usize::from(u16::from_be_bytes([bytes[14], bytes[15]]));
    if kind >> 4 != 2 || kind & 0xf > 1 {
        return Err(invalid_header("the PROXY header has an unknown version"));
    }
    if len > V2_MAX {
        return Err(invalid_header("the PROXY header is too long"));
    }
    let Some(mut rest) = bytes.get(16..len) else { return Ok(ParseResult::Incomplete) };
    let is_local = kind & 0xf == 0;
    let client = match family >> 4 {
        1 if !is_local && rest.len() >= 12 => {
            let address = Ipv4Addr::from_bits(rest.get_u32());
            rest.advance(4);
            Some(SocketAddr::new(address.into(), rest.get_u16()))
        }
        2 if !is_local && rest.len() >= 36 => {
            let address = Ipv6Addr::from_bits(rest.get_u128());
            rest.advance(16);
            Some(SocketAddr::new(address.into(), rest.get_u16()))
        }
        1 | 2 if !is_local => return Err(invalid_header("the PROXY header has no address")),
        _ => None,
    };
    Ok(ParseResult::Header { len, client })
}

fn invalid_header(text: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// A stream that first returns bytes that were read too early.
struct PrefixedStream {
    prefix: BytesMut,
    stream: Stream,
}

impl AsyncRead for PrefixedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let len = self.prefix.len().min(buf.remaining());
        buf.put_slice(&self.prefix.split_to(len));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PrefixedStream {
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
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

const V1: &[u8] = b"PROXY ";
const V1_MAX: usize = 107;
const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// Maximum length of a version 2 header in bytes; no load balancer sends longer ones.
const V2_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::AsyncWriteExt;

    use super::*;
    use holdfast_base::cidr::Cidr;

    async fn run_accept(sent: &[u8], behavior: ProxyBehavior, authorized: &str) -> io::Result<(String, Vec<u8>)> {
        let (mut near, far) = tokio::io::duplex(8192);
        near.write_all(sent).await?;
        drop(near);
        let options = ProxyProtocol { behavior, authorized: Cidr::parse(authorized).into_iter().collect() };
        let peer = Peer::Tcp("10.0.0.9:5".parse().unwrap());
        let (mut stream, peer) = accept(Box::new(far), peer, &options).await?;
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await?;
        Ok((format!("{peer:?}"), rest))
    }

    fn v2_header(kind: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let mut bytes = V2.to_vec();
        bytes.extend([kind, family]);
        bytes.extend(u16::try_from(rest.len()).unwrap().to_be_bytes());
        bytes.extend(rest);
        bytes
    }

    #[tokio::test]
    async fn both_versions_contain_the_clients_address() {
        let header_peer = ("Tcp(192.0.2.1:1000)".to_string(), b"GET".to_vec());
        let v1 = b"PROXY TCP4 192.0.2.1 192.0.2.2 1000 443\r\nGET";
        let mut second = v2_header(0x21, 0x11, &[192, 0, 2, 1, 192, 0, 2, 2, 0x03, 0xe8, 0x01, 0xbb, 9, 9]);
        second.extend(b"GET");
        for sent in [&v1[..], &second] {
            assert_eq!(run_accept(sent, ProxyBehavior::UseAlways, "").await.unwrap(), header_peer);
            assert_eq!(run_accept(sent, ProxyBehavior::AllowAuthorized, "10.0.0.0/8").await.unwrap(), header_peer);
            assert_eq!(run_accept(sent, ProxyBehavior::DenyUnauthorized, "10.0.0.9").await.unwrap(), header_peer);
            let ignored = run_accept(sent, ProxyBehavior::AllowAuthorized, "10.1.0.0/16").await.unwrap();
            assert_eq!(ignored, ("Tcp(10.0.0.9:5)".to_string(), b"GET".to_vec()));
            assert!(run_accept(sent, ProxyBehavior::DenyUnauthorized, "10.1.0.0/16").await.is_err());
        }
        for plain in
            [&b"GET / HTTP/1.1\r\n"[..], b"P", b"", b"\x16\x03", &v2_header(0x20, 0, b""), b"PROXY UNKNOWN\r\n"]
        {
            assert_eq!(run_accept(plain, ProxyBehavior::UseAlways, "").await.unwrap().0, "Tcp(10.0.0.9:5)");
        }
        for broken in [
            &b"PROXY TCP4 x y 1 2\r\n"[..],
            b"PROXY \r\n",
            &[b"PROXY "[..].to_vec(), vec![b'a'; 200]].concat(),
            &v2_header(0x31, 0x11, &[0; 12]),
            &v2_header(0x21, 0x11, &[0; 4]),
        ] {
            assert!(run_accept(broken, ProxyBehavior::UseAlways, "").await.is_err(), "{broken:?}");
        }
    }

    proptest! {
        #[test]
        fn no_bytes_panic(tail in prop::collection::vec(any::<u8>(), 0..150), signature in 0..3_usize) {
            let bytes = [[b"", V1, V2][signature], &tail].concat();
            let _ = parse_header(&bytes);
        }
    }
}
