//! An LDAP directory in memory, for tests of what this server asks.

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::{BoxFuture, ready};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use holdfast_base::runtime::net::{NetworkSource, SocketFile};
use holdfast_base::runtime::{Listener, Network, Runtime, Stream};
use holdfast_ldap::ber::{self, BerReader, encode_integer, encode_sequence, encode_value};

pub(super) const BIND: u8 = 0x60;
pub(super) const SEARCH: u8 = 0x63;
pub(super) const MODIFY: u8 = 0x66;

/// A request to the directory.
pub(super) struct LdapRequest {
    pub tag: u8,
    /// The request with its controls.
    bytes: Vec<u8>,
}

impl LdapRequest {
    pub(super) fn contains(&self, text: impl AsRef<[u8]>) -> bool {
        let text = text.as_ref();
        self.bytes.windows(text.len()).any(|part| part == text)
    }
}

/// Returns the answers to a request; each may have controls at its end.
type Responder = dyn Fn(&LdapRequest) -> Vec<Vec<u8>> + Send + Sync;

/// A directory, and its TLS if connections begin with it.
struct FakeDirectory(Arc<Responder>, Option<tokio_rustls::TlsAcceptor>);

/// A runtime in which every address leads to a directory with these answers.
pub(super) fn runtime_with_directory(
    answers: impl Fn(&LdapRequest) -> Vec<Vec<u8>> + Send + Sync + 'static,
) -> Runtime {
    Runtime { net: Network::new(FakeDirectory(Arc::new(answers), None)), ..Runtime::real() }
}

/// A runtime whose directory has only this version of TLS, and accepts every request.
pub(super) fn runtime_with_tls_directory(version: &'static rustls::SupportedProtocolVersion) -> Runtime {
    let made = rcgen::generate_simple_self_signed(["directory.test".to_string()]).expect("a certificate");
    let key = rustls::pki_types::PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_protocol_versions(&[version])
        .expect("a known version")
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .expect("a matching key");
    let fake =
        FakeDirectory(Arc::new(|asked: &LdapRequest| vec![encode_result(asked, 0)]), Some(Arc::new(config).into()));
    Runtime { net: Network::new(fake), ..Runtime::real() }
}

/// The end of a request.
pub(super) fn encode_result(asked: &LdapRequest, code: u8) -> Vec<u8> {
    let tag = if asked.tag == SEARCH { 0x65 } else { asked.tag + 1 };
    encode_sequence(tag, &[encode_value(0x0a, &[code]), encode_value(4, b""), encode_value(4, b"")])
}

/// An entry with one value.
pub(super) fn encode_entry(dn: &str, attribute: &str, text: &str) -> Vec<u8> {
    let values = encode_sequence(0x31, &[encode_value(4, text.as_bytes())]);
    let attributes = encode_sequence(0x30, &[encode_sequence(0x30, &[encode_value(4, attribute.as_bytes()), values])]);
    encode_sequence(0x64, &[encode_value(4, dn.as_bytes()), attributes])
}

async fn serve_connection(mut stream: Stream, answers: Arc<Responder>) -> io::Result<()> {
    let mut unread = Vec::new();
    while stream.read_buf(&mut unread).await? > 0 {
        while let Some(length) = ber::first_value_length(&unread).expect("BER").filter(|length| *length <= unread.len())
        {
            let rest = unread.split_off(length);
            let message = std::mem::replace(&mut unread, rest);
            let mut parts = BerReader(BerReader(&message).expect(0x30).expect("a message"));
            let id = parts.expect(2).expect("an id").iter().fold(0, |id, byte| id << 8 | u32::from(*byte));
            let asked = LdapRequest { tag: parts.0[0], bytes: parts.0.to_vec() };
            for answer in answers(&asked) {
                stream.write_all(&encode_sequence(0x30, &[encode_integer(2, id), answer])).await?;
            }
        }
    }
    Ok(())
}

impl NetworkSource for FakeDirectory {
    fn connect(&self, _address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let (client, server) = tokio::io::duplex(64 * 1024);
        let (answers, tls) = (Arc::clone(&self.0), self.1.clone());
        tokio::spawn(async move {
            match tls {
                Some(tls) => serve_connection(Box::new(tls.accept(server).await?), answers).await,
                None => serve_connection(Box::new(server), answers).await,
            }
        });
        Box::pin(ready(Ok(Box::new(client) as Stream)))
    }

    fn listen(&self, _address: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(ready(Err(io::ErrorKind::Unsupported.into())))
    }

    fn listen_unix(&self, _file: &SocketFile) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn connect_unix(&self, _path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        Box::pin(ready(Err(io::ErrorKind::Unsupported.into())))
    }
}
