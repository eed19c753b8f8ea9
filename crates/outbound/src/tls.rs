//! TLS as a client: trusted authorities, and the client's own certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, alg_id};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::ConnectError;
use holdfast_base::runtime::{Pool, Runtime, Stream};
use holdfast_base::x509::{accept_version1, as_version3, is_ca_used_as_leaf};

/// Certificates and keys, as files or as text. Files are read through the runtime's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// PEM file of trusted certificates. It has priority over `ca_path`.
    pub ca_cert: Option<PathBuf>,
    /// Trusted certificates as PEM text. They have priority over `ca_cert`.
    pub ca_cert_bytes: Option<Vec<u8>>,
    /// Directory of PEM files of trusted certificates.
    pub ca_path: Option<PathBuf>,
    /// PEM file of the client's certificate chain.
    pub client_cert: Option<PathBuf>,
    /// PEM file of the client's private key.
    pub client_key: Option<PathBuf>,
    /// The client's certificate chain and private key as PEM text. They have priority over the files.
    pub client_pem: Option<(Vec<u8>, Vec<u8>)>,
    /// Name that the server's certificate must have, instead of the address's host.
    pub server_name: Option<String>,
    /// Whether the server's certificate is not verified.
    pub skip_verify: bool,
    /// Whether a trusted certificate is accepted for any name.
    pub any_name: bool,
}

impl TlsFiles {
    /// Returns whether any file must be read.
    pub fn has_files(&self) -> bool {
        [&self.ca_cert, &self.ca_path, &self.client_cert, &self.client_key].into_iter().any(Option::is_some)
    }
}

/// The content of [`TlsFiles`].
#[derive(PartialEq, Eq)]
pub(crate) struct TlsMaterial {
    /// Trusted certificates; `None` if the server's certificate is not verified.
    trusted: Option<Vec<CertificateDer<'static>>>,
    /// See [`TlsFiles::any_name`].
    any_name: bool,
    /// The client's certificate chain and private key.
    identity: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
}

impl TlsMaterial {
    pub(crate) async fn read(runtime: &Runtime, files: &TlsFiles) -> Result<TlsMaterial, String> {
        let trusted = match files.skip_verify {
            true => None,
            false => Some(load_trusted_roots(runtime, files).await?),
        };
        let identity = match (&files.client_pem, &files.client_cert, &files.client_key) {
            (Some((chain, key)), ..) => {
                Some(parse_identity(chain, key).map_err(|what| format!("the client's {what} is not PEM"))?)
            }
            (None, None, None) => None,
            (None, Some(cert), Some(key)) => Some(load_identity(runtime, cert, key).await?),
            _ => return Err("both client cert and client key must be provided".to_string()),
        };
        Ok(TlsMaterial { trusted, any_name: files.any_name, identity })
    }

    pub(crate) fn config(&self, runtime: &Runtime) -> Result<Arc<rustls::ClientConfig>, String> {
        self.config_with_versions(runtime, rustls::DEFAULT_VERSIONS)
    }

    fn config_with_versions(
        &self,
        runtime: &Runtime,
        versions: &[&'static rustls::SupportedProtocolVersion],
    ) -> Result<Arc<rustls::ClientConfig>, String> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier: Arc<dyn ServerCertVerifier> = match &self.trusted {
            None => Arc::new(NoVerifier(Arc::clone(&provider))),
            Some(trusted) => Arc::new(Verifier::new(trusted.clone(), self.any_name, &provider)?),
        };
        let builder =
            rustls::ClientConfig::builder_with_details(Arc::clone(&provider), Arc::new(runtime.clock.clone()))
                .with_protocol_versions(versions)
                .map_err(|error| error.to_string())?
                .dangerous()
                .with_custom_certificate_verifier(verifier);
        let config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some((chain, key)) => {
                // rustls compares the key only with a certificate of version 3. The server gets the original bytes.
                let readable = chain.iter().map(|certificate| as_version3(certificate).into_owned()).collect();
                let checked =
                    CertifiedKey::from_der(readable, key.clone_key(), &provider).map_err(|error| error.to_string())?;
                let identity = SingleCertAndKey::from(CertifiedKey::new(chain.clone(), checked.key));
                builder.with_client_cert_resolver(Arc::new(identity))
            }
        };
        Ok(Arc::new(config))
    }
}

/// Builds the configuration that `files` describe.
pub async fn build_config(runtime: &Runtime, files: &TlsFiles) -> Result<Arc<rustls::ClientConfig>, String> {
    TlsMaterial::read(runtime, files).await?.config(runtime)
}

/// Like [`build_config`], without TLS 1.3.
pub async fn build_tls12_config(runtime: &Runtime, files: &TlsFiles) -> Result<Arc<rustls::ClientConfig>, String> {
    TlsMaterial::read(runtime, files).await?.config_with_versions(runtime, &[&rustls::version::TLS12])
}

/// Performs the handshake. The errors have the words of Go's TLS client where users know them.
pub async fn connect(config: Arc<rustls::ClientConfig>, name: &str, stream: Stream) -> Result<Stream, String> {
    Ok(handshake(config, name, stream).await?.stream)
}

/// A connection after its handshake.
pub struct TlsConnection {
    pub stream: Stream,
    pub is_tls13: bool,
    /// The server's certificate in DER.
    pub certificate: Vec<u8>,
}

/// Like [`connect`], for callers that have further conditions for the connection.
pub async fn handshake(config: Arc<rustls::ClientConfig>, name: &str, stream: Stream) -> Result<TlsConnection, String> {
    try_handshake(config, name, stream).await.map_err(|error| error.to_string())
}

/// Like [`handshake`], with the kind of the error.
pub(crate) async fn try_handshake(
    config: Arc<rustls::ClientConfig>,
    name: &str,
    stream: Stream,
) -> Result<TlsConnection, ConnectError> {
    let server_name = ServerName::try_from(name.to_string())
        .map_err(|_| ConnectError::Settings(format!("invalid server name {name:?}")))?;
    match tokio_rustls::TlsConnector::from(config).connect(server_name, stream).await {
        Ok(stream) => {
            let session = stream.get_ref().1;
            let is_tls13 = session.protocol_version() == Some(rustls::ProtocolVersion::TLSv1_3);
            let certificate = session.peer_certificates().and_then(|chain| chain.first());
            let certificate = certificate.map(|der| der.to_vec()).unwrap_or_default();
            Ok(TlsConnection { stream: Box::new(stream), is_tls13, certificate })
        }
        Err(error) => match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
            Some(tls @ Error::InvalidCertificate(_)) => Err(ConnectError::Certificate(describe_error(tls, name))),
            Some(tls) => Err(ConnectError::Handshake(describe_error(tls, name))),
            None => Err(ConnectError::Handshake(match error.kind() {
                std::io::ErrorKind::UnexpectedEof => "EOF".to_string(),
                _ => error.to_string(),
            })),
        },
    }
}

async fn load_trusted_roots(runtime: &Runtime, files: &TlsFiles) -> Result<Vec<CertificateDer<'static>>, String> {
    if let Some(bytes) = &files.ca_cert_bytes {
        return parse_certificates(bytes).ok_or_else(|| "Error appending CA: Couldn't parse PEM".to_string());
    }
    if let Some(path) = &files.ca_cert {
        let bytes = read_file(runtime, path).await.map_err(|reason| format!("Error loading CA File: {reason}"))?;
        return parse_certificates(&bytes)
            .ok_or_else(|| format!("Error loading CA File: Couldn't parse PEM in: {}", path.display()));
    }
    if let Some(directory) = &files.ca_path {
        let failed = |error: std::io::Error| match error.kind() {
            std::io::ErrorKind::NotFound => format!("lstat {}: no such file or directory", directory.display()),
            _ => format!("Error loading CA path {}: {error}", directory.display()),
        };
        // The path may be a file, and a directory may contain further directories, also as links.
        let (mut all, mut places) = (Vec::new(), vec![(directory.clone(), 0)]);
        while let Some((place, depth)) = places.pop() {
            match runtime.disk.list(&place).await {
                Ok(entries) if depth < CA_PATH_DEPTH => {
                    places.extend(entries.into_iter().rev().map(|entry| (place.join(entry.name), depth + 1)));
                }
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::NotADirectory => {
                    let bytes = runtime.disk.read(&place).await.map_err(failed)?;
                    all.extend(parse_certificates(&bytes).unwrap_or_default());
                }
                Err(error) => return Err(failed(error)),
            }
        }
        return Ok(all);
    }
    let found = runtime.offload.run(Pool::Disk, rustls_native_certs::load_native_certs).await;
    Ok(found.certs)
}

/// Maximum depth of directories below a CA path.
const CA_PATH_DEPTH: usize = 8;

async fn load_identity(
    runtime: &Runtime,
    cert: &Path,
    key: &Path,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), String> {
    let (chain_pem, key_pem) = (read_file(runtime, cert).await?, read_file(runtime, key).await?);
    parse_identity(&chain_pem, &key_pem)
        .map_err(|what| format!("no {what} in {}", if what == "certificate" { cert } else { key }.display()))
}

/// Returns a certificate chain and its key. The error names the missing one.
fn parse_identity(
    chain: &[u8],
    key: &[u8],
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), &'static str> {
    let chain = parse_certificates(chain).ok_or("certificate")?;
    Ok((chain, holdfast_base::text::pem::private_key(key).map_err(|_| "private key")?))
}

async fn read_file(runtime: &Runtime, path: &Path) -> Result<bytes::Bytes, String> {
    runtime.disk.read(path).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => format!("open {}: no such file or directory", path.display()),
        _ => format!("open {}: {error}", path.display()),
    })
}

/// Returns the certificates of a PEM text, or `None` if there is none or one is invalid.
fn parse_certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    holdfast_base::text::pem::certificates(pem).ok()
}

fn describe_error(error: &Error, name: &str) -> String {
    let reason = match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "certificate signed by unknown authority".to_string()
        }
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. })
            if presented.is_empty() =>
        {
            format!(
                "certificate is not valid for {name}: it has no subject alternative name, and its common name is ignored"
            )
        }
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }) => {
            let names: Vec<&str> = presented.iter().map(|name| strip_name_type(name)).collect();
            format!("certificate is valid for {}, not {name}", names.join(", "))
        }
        Error::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. },
        ) => "certificate has expired or is not yet valid".to_string(),
        Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType) => {
            return "http: server gave HTTP response to HTTPS client".to_string();
        }
        Error::AlertReceived(alert) => {
            return format!("remote error: tls: {}", camel_case_to_words(&format!("{alert:?}")));
        }
        other => return format!("tls: {other}"),
    };
    format!("tls: failed to verify certificate: x509: {reason}")
}

/// Converts `BadCertificate` to `bad certificate`.
fn camel_case_to_words(camel: &str) -> String {
    let mut text = String::new();
    for (at, letter) in camel.chars().enumerate() {
        if letter.is_uppercase() && at > 0 {
            text.push(' ');
        }
        text.extend(letter.to_lowercase());
    }
    text
}

/// Converts `DnsName("a")` and `IpAddress(1.2.3.4)` to `a` and `1.2.3.4`.
fn strip_name_type(name: &str) -> &str {
    let inner = name.split_once('(').map_or(name, |(_, inner)| inner.trim_end_matches(')'));
    inner.trim_matches('"')
}

/// Verifies certificates like the web PKI, but also accepts a self-signed certificate that is itself trusted.
/// `openssl req -x509` creates such certificates with the CA flag, and Go's clients accept them. A certificate of
/// version 1 has no names, so it is accepted only with `any_name`.
#[derive(Debug)]
struct Verifier {
    web: Option<Arc<WebPkiServerVerifier>>,
    roots: Arc<RootCertStore>,
    trusted: Vec<CertificateDer<'static>>,
    any_name: bool,
    provider: Arc<CryptoProvider>,
}

impl Verifier {
    fn new(
        trusted: Vec<CertificateDer<'static>>,
        any_name: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Verifier, String> {
        let provider = Arc::new(accept_version1(CryptoProvider::clone(provider)));
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let roots = Arc::new(roots);
        let web = match roots.is_empty() {
            true => None,
            false => Some(
                WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
                    .build()
                    .map_err(|error| error.to_string())?,
            ),
        };
        Ok(Verifier { web, roots, trusted, any_name, provider })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(web) = &self.web else {
            return Err(Error::InvalidCertificate(CertificateError::UnknownIssuer));
        };
        let end_entity = &as_version3(end_entity);
        let result = match self.any_name {
            false => web.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now),
            true => {
                let algorithms = self.provider.signature_verification_algorithms.all;
                let certificate = ParsedCertificate::try_from(end_entity)?;
                verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)
                    .map(|()| ServerCertVerified::assertion())
            }
        };
        match result {
            Err(error) if is_ca_used_as_leaf(&error) => {
                // The dates were checked before this error can occur.
                if !self.trusted.contains(end_entity) {
                    return Err(Error::InvalidCertificate(CertificateError::UnknownIssuer));
                }
                if !self.any_name {
                    verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                }
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, &as_version3(cert), signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, &as_version3(cert), signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Accepts any certificate: `-tls-skip-verify`. The server must still have its key, because PostgreSQL's channel binding
/// relies on that. Keys that cannot be checked pass, so that old devices stay reachable.
#[derive(Debug)]
struct NoVerifier(Arc<CryptoProvider>);

/// Returns a certificate in the form that rustls reads, if rustls can check signatures by its key. That excludes RSA keys
/// below 2048 and above 8192 bits.
fn with_checkable_key<'a>(certificate: &'a CertificateDer<'_>) -> Option<CertificateDer<'a>> {
    /// The sizes of these two keys in DER, with their algorithm.
    const RSA_BYTES: std::ops::RangeInclusive<usize> = 294..=1062;
    let certificate = as_version3(certificate);
    let key = ParsedCertificate::try_from(&certificate).ok()?.subject_public_key_info();
    let is_rsa = key.windows(alg_id::RSA_ENCRYPTION.len()).any(|bytes| *bytes == *alg_id::RSA_ENCRYPTION);
    (!is_rsa || RSA_BYTES.contains(&key.len())).then_some(certificate)
}

impl ServerCertVerifier for NoVerifier {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(cert) = with_checkable_key(cert) else { return Ok(HandshakeSignatureValid::assertion()) };
        rustls::crypto::verify_tls12_signature(message, &cert, signature, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(cert) = with_checkable_key(cert) else { return Ok(HandshakeSignatureValid::assertion()) };
        rustls::crypto::verify_tls13_signature(message, &cert, signature, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority(name: &str) -> String {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem()
    }

    #[tokio::test]
    async fn a_ca_path_may_be_a_file_or_a_directory_with_directories() {
        let runtime = Runtime::real();
        let directory = tempfile::tempdir().unwrap();
        let (top, below) = (directory.path().join("top.pem"), directory.path().join("below"));
        runtime.disk.create_dir_all(&below).await.unwrap();
        runtime.disk.replace(&top, authority("a").into()).await.unwrap();
        runtime.disk.replace(&below.join("b.pem"), authority("b").into()).await.unwrap();
        let count = async |path: &Path| {
            let files = TlsFiles { ca_path: Some(path.to_path_buf()), ..TlsFiles::default() };
            load_trusted_roots(&runtime, &files).await.map(|found| found.len())
        };
        assert_eq!(count(&top).await, Ok(1));
        assert_eq!(count(directory.path()).await, Ok(2));
        assert!(count(&below.join("none")).await.unwrap_err().contains("no such file"));
    }

    #[test]
    fn any_name_still_requires_a_trusted_authority() {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let (own, other) = (issuer(), issuer());
        let params = rcgen::CertificateParams::new(vec!["database".to_string()]).unwrap();
        let leaf = params.signed_by(&rcgen::KeyPair::generate().unwrap(), &own).unwrap();
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(1_700_000_000));
        let verify = |ca: &CertificateDer<'static>, any_name: bool, name: &str| {
            let verifier = Verifier::new(vec![ca.clone()], any_name, &provider).unwrap();
            verifier.verify_server_cert(leaf.der(), &[], &name.to_string().try_into().unwrap(), &[], now).is_ok()
        };
        for (ca, any_name, name, is_valid) in [
            (own.der(), false, "database", true),
            (own.der(), false, "127.0.0.1", false),
            (own.der(), true, "127.0.0.1", true),
            (other.der(), true, "database", false),
        ] {
            assert_eq!(verify(ca, any_name, name), is_valid, "{any_name} {name}");
        }
    }

    #[test]
    fn a_certificate_with_only_a_common_name_gets_a_clear_error() {
        let verify = |names: &[&str]| {
            let mut params =
                rcgen::CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
            params.distinguished_name.push(rcgen::DnType::CommonName, "localhost");
            let made = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            let certificate = ParsedCertificate::try_from(made.der()).unwrap();
            describe_error(
                &verify_server_name(&certificate, &"localhost".try_into().unwrap()).unwrap_err(),
                "localhost",
            )
        };
        assert!(verify(&[]).contains("it has no subject alternative name"));
        assert!(verify(&["other"]).ends_with("certificate is valid for other, not localhost"));
    }

    /// Returns a certificate of version 1 that is valid from 2020 to 2060.
    fn version_1(issuer: &rcgen::CertifiedIssuer<'_, rcgen::KeyPair>, key: &rcgen::KeyPair) -> CertificateDer<'static> {
        use rcgen::{PublicKeyData, SigningKey};
        let der = |tag: u8, parts: &[&[u8]]| {
            let content = parts.concat();
            let head = match u16::try_from(content.len()).unwrap().to_be_bytes() {
                [0, low @ 0..=0x7f] => vec![tag, low],
                [0, low] => vec![tag, 0x81, low],
                [high, low] => vec![tag, 0x82, high, low],
            };
            [head, content].concat()
        };
        let mut roots = RootCertStore::empty();
        roots.add(issuer.der().clone()).unwrap();
        let name = der(0x30, &[&roots.roots[0].subject]);
        let algorithm = der(0x30, &[&rustls::pki_types::alg_id::ECDSA_SHA256]);
        let validity = der(0x30, &[b"\x17\x0d200101000000Z\x18\x0f20600101000000Z"]);
        let signed = der(0x30, &[&[2, 1, 1], &algorithm, &name, &validity, &name, &key.subject_public_key_info()]);
        let signature = der(3, &[&[0], &issuer.key().sign(&signed).unwrap()]);
        der(0x30, &[&signed, &algorithm, &signature]).into()
    }

    fn issuer() -> rcgen::CertifiedIssuer<'static, rcgen::KeyPair> {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        rcgen::CertifiedIssuer::self_signed(params, rcgen::KeyPair::generate().unwrap()).unwrap()
    }

    #[test]
    fn a_certificate_of_version_1_needs_a_trusted_issuer_and_valid_dates() {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let (own, same_name, key) = (issuer(), issuer(), rcgen::KeyPair::generate().unwrap());
        for (signer, trusted, any_name, year, refusal) in [
            (&own, &own, true, 2030, ""),
            (&own, &own, false, 2030, "no subject alternative name"),
            (&own, &own, true, 2019, "not yet valid"),
            (&own, &own, true, 2061, "has expired"),
            (&same_name, &own, true, 2030, "BadSignature"),
        ] {
            let verifier = Verifier::new(vec![trusted.der().clone()], any_name, &provider).unwrap();
            let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs((year - 1970) * 31_557_600));
            let verified =
                verifier.verify_server_cert(&version_1(signer, &key), &[], &"db".try_into().unwrap(), &[], now);
            let said = verified.err().map(|error| describe_error(&error, "db")).unwrap_or_default();
            assert!(said.contains(refusal) && said.is_empty() == refusal.is_empty(), "{refusal}: {said}");
        }
    }

    #[tokio::test]
    async fn a_server_needs_the_key_of_its_certificate() {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let (ca, own, other) = (issuer(), rcgen::KeyPair::generate().unwrap(), rcgen::KeyPair::generate().unwrap());
        let version_3 = rcgen::CertificateParams::new(Vec::new()).unwrap().signed_by(&own, &ca).unwrap();
        let connects = async |certificate: &CertificateDer<'static>, key: &rcgen::KeyPair, version, skip_verify| {
            let key = provider.key_provider.load_private_key(key.serialize_der().try_into().unwrap()).unwrap();
            let identity = SingleCertAndKey::from(CertifiedKey::new(vec![certificate.clone()], key));
            let server = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider));
            let server = server.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
            let server = tokio_rustls::TlsAcceptor::from(Arc::new(server.with_cert_resolver(Arc::new(identity))));
            let ca_cert_bytes = Some(ca.pem().into_bytes());
            let files = TlsFiles { ca_cert_bytes, any_name: true, skip_verify, ..TlsFiles::default() };
            let config = build_config(&Runtime::real(), &files).await.unwrap();
            let (near, far) = tokio::io::duplex(1 << 16);
            tokio::join!(connect(config, "db", Box::new(near)), server.accept(far)).0.is_ok()
        };
        for certificate in [&version_1(&ca, &own), version_3.der()] {
            for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
                for skip_verify in [false, true] {
                    assert!(connects(certificate, &own, version, skip_verify).await, "{version:?} {skip_verify}");
                    assert!(!connects(certificate, &other, version, skip_verify).await, "{version:?} {skip_verify}");
                }
            }
        }
    }
}
