//! TLS of the API listeners: rustls with PEM files. All files are reloaded together or not at all.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls::{RootCertStore, ServerConfig, SupportedProtocolVersion};
use x509_parser::prelude::{FromDer, X509Certificate};

use holdfast_base::runtime::{Clock, Disk};
use holdfast_base::sync::RwLock;
use holdfast_base::telemetry::Metrics;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_base::text::pem;
use holdfast_base::x509::{accept_version1, as_version3, is_ca_used_as_leaf, is_unsupported_version};
use holdfast_config::listener::{self, ClientAuth, TlsVersion};
use holdfast_core::journal::event::HandshakeFailure;

/// Time between two checks for renewed certificates.
const WATCH_PERIOD: Duration = Duration::from_secs(5);

/// The reason why TLS could not be set up. Each error names the file or the key.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The suites are not usable with the allowed versions.
    #[error("tls_cipher_suites: {0}")]
    Suites(Error),
    #[error("{key} {}: {error}", path.display())]
    File { key: &'static str, path: PathBuf, error: io::Error },
    /// The content of a file is invalid.
    #[error("{key} {}: {reason}", path.display())]
    Content { key: &'static str, path: PathBuf, reason: String },
}

/// TLS settings for new connections; they can be reloaded.
pub struct Tls {
    disk: Disk,
    clock: Clock,
    current: RwLock<LoadedTls>,
}

struct LoadedTls {
    options: listener::Tls,
    http2: bool,
    config: Arc<ServerConfig>,
    /// Expiry of the first certificate of the chain, in seconds since 1970.
    expires_at: Option<i64>,
    certificates: Certificates,
}

/// The public parts of the files. A new key always comes with a new certificate.
#[derive(Clone, PartialEq)]
struct Certificates {
    chain: Vec<CertificateDer<'static>>,
    client_cas: Option<(PathBuf, Vec<CertificateDer<'static>>)>,
}

impl Certificates {
    async fn load(options: &listener::Tls, disk: &Disk) -> Result<Certificates, TlsError> {
        let chain = load_certificates(disk, "tls_cert_file", &options.cert_file).await?;
        Ok(Certificates { chain, client_cas: load_client_cas(options, disk).await? })
    }

    /// Returns whether the chain lacks the issuer of its first certificate, and clients probably lack it too. A single
    /// certificate after a single one is taken for that of another root.
    fn lacks_intermediate_after(&self, earlier: &Certificates) -> bool {
        let (chain, earlier) = (self.parse_chain(), earlier.parse_chain());
        let (Some(leaf), Some(earlier_leaf)) = (chain.first(), earlier.first()) else { return false };
        let has_issuer = |chain: &[X509Certificate<'_>], of: &X509Certificate<'_>| {
            chain.iter().any(|ca| ca.subject().as_raw() == of.issuer().as_raw())
        };
        let is_root = |ca: &X509Certificate<'_>| ca.subject().as_raw() == ca.issuer().as_raw();
        // Clients have accepted the earlier chain, so they have the issuers at which it ended.
        let is_trusted = earlier.iter().any(|known| {
            known.issuer().as_raw() == leaf.issuer().as_raw() && (is_root(known) || !has_issuer(&earlier, known))
        });
        let had_intermediate =
            earlier.iter().any(|ca| ca.subject().as_raw() == earlier_leaf.issuer().as_raw() && !is_root(ca));
        !has_issuer(&chain, leaf) && !is_trusted && (had_intermediate || chain.len() > 1)
    }

    fn parse_chain(&self) -> Vec<X509Certificate<'_>> {
        self.chain.iter().filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1)).collect()
    }

    /// Returns the position of the chain's first certificate that is malformed or not valid at `now`, and the reason.
    fn first_invalid(&self, now: i64) -> Option<(usize, String)> {
        self.chain.iter().enumerate().find_map(|(position, der)| {
            let Ok((_, certificate)) = X509Certificate::from_der(der) else {
                return Some((position, format!("certificate {} of the chain is malformed", position + 1)));
            };
            let (subject, from, to) =
                (certificate.subject(), certificate.validity().not_before, certificate.validity().not_after);
            let is_valid = (from.timestamp()..=to.timestamp()).contains(&now);
            (!is_valid).then(|| (position, format!("the certificate of {subject} is valid only from {from} to {to}")))
        })
    }
}

/// Files that were read and checked, but are not in use yet.
pub struct StagedTls(LoadedTls);

impl Tls {
    /// Loads certificate, key and client CA.
    ///
    /// # Errors
    /// If a file is unusable; the error names it.
    pub async fn load(options: listener::Tls, http2: bool, disk: Disk, clock: Clock) -> Result<Tls, TlsError> {
        let material = load_server_config(&options, http2, &disk, &clock).await?;
        Ok(Tls { disk, clock, current: RwLock::new(material) })
    }

    /// Reads and checks all files again. They are used from [`Tls::activate`] on.
    ///
    /// # Errors
    /// If a file is unusable, or if a chain that is incomplete, expired or not yet valid would replace a valid one. The
    /// error names the file.
    pub async fn stage(&self) -> Result<StagedTls, TlsError> {
        let (options, http2) = self.settings();
        self.stage_with(&options, http2).await
    }

    /// Like [`Tls::stage`], with other settings.
    pub(crate) async fn stage_with(&self, options: &listener::Tls, http2: bool) -> Result<StagedTls, TlsError> {
        let loaded = load_server_config(options, http2, &self.disk, &self.clock).await?;
        let now = self.clock.now().seconds();
        let present = self.certificates();
        let invalid = present.first_invalid(now).map(|(position, _)| position);
        // Log rotation sends SIGHUP too, so only another path says that the operator wants such a chain.
        let is_renewal = options.cert_file == self.settings().0.cert_file && invalid != Some(0);
        let reason = match loaded.certificates.first_invalid(now) {
            // Some chains always end with an expired certificate, which clients skip.
            Some((position, reason)) if invalid.is_none_or(|known| position < known) => reason,
            _ if is_renewal && loaded.certificates.lacks_intermediate_after(&present) => {
                "it lacks the intermediate certificate: append the certificate of the issuer, even if that is a root"
                    .into()
            }
            _ => return Ok(StagedTls(loaded)),
        };
        Err(TlsError::Content { key: "tls_cert_file", path: options.cert_file.clone(), reason })
    }

    pub(crate) fn client_cas(&self) -> Vec<CertificateDer<'static>> {
        self.certificates().client_cas.map(|(_, cas)| cas).unwrap_or_default()
    }

    /// Loads the files whenever their certificates change, and then calls `renewed`. `listener` is for the log.
    pub(crate) async fn watch(
        &self,
        listener: &str,
        metrics: &Metrics,
        is_on: &AtomicBool,
        renewed: impl Fn(),
    ) -> Infallible {
        let (mut seen, mut logged) = (None, None);
        loop {
            tokio::time::sleep(WATCH_PERIOD).await;
            if !is_on.load(Ordering::Relaxed) {
                continue;
            }
            let result = self.renew(&mut seen).await.map_err(|error| error.to_string());
            match &result {
                Ok(true) => {
                    tracing::info!(target: "http", listener, "loaded renewed TLS certificates");
                    renewed();
                }
                Err(error) if logged.as_ref() != Some(error) => {
                    tracing::warn!(target: "http", listener, %error, "could not load the changed TLS files: keeping the old ones, will retry");
                }
                _ => {}
            }
            logged = result.err().inspect(|error| metrics.report_dependency_failure(Part::TlsFiles, listener, error));
        }
    }

    /// Activates changed certificates if the previous check has `seen` the same ones: a chain that is half written may
    /// look complete. Returns whether it did.
    async fn renew(&self, seen: &mut Option<Certificates>) -> Result<bool, TlsError> {
        let (before, (options, _)) = (seen.take(), self.settings());
        let found = seen.insert(Certificates::load(&options, &self.disk).await?);
        if *found == self.certificates() || before.as_ref() != Some(&*found) {
            return Ok(false);
        }
        let staged = self.stage().await?;
        // A reload may have changed the settings in the meantime.
        let is_unchanged =
            staged.0.certificates == *found && (staged.0.options.clone(), staged.0.http2) == self.settings();
        if is_unchanged {
            self.activate(staged);
        }
        Ok(is_unchanged)
    }

    /// Returns the options, and whether HTTP/2 is offered.
    pub(crate) fn settings(&self) -> (listener::Tls, bool) {
        let current = self.current.read();
        (current.options.clone(), current.http2)
    }

    fn certificates(&self) -> Certificates {
        self.current.read().certificates.clone()
    }

    /// Uses the new files for new connections. Sessions of the old ones cannot be resumed, because their session store
    /// is dropped.
    pub fn activate(&self, staged: StagedTls) {
        *self.current.write() = staged.0;
    }

    /// Returns the settings for the next connection.
    pub fn current(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current.read().config)
    }

    /// Returns the time at which the certificate expires, in seconds since 1970.
    pub fn expires_at(&self) -> Option<i64> {
        self.current.read().expires_at
    }
}

async fn load_server_config(
    options: &listener::Tls,
    http2: bool,
    disk: &Disk,
    clock: &Clock,
) -> Result<LoadedTls, TlsError> {
    let certificates = Certificates::load(options, disk).await?;
    let Certificates { chain, client_cas } = certificates.clone();
    let end = chain.iter().filter_map(certificate_expiry).min();
    let key = load_private_key(disk, &options.key_file).await?;
    let provider = Arc::new(accept_version1(crypto_provider(&options.cipher_suites)));
    let builder = ServerConfig::builder_with_details(Arc::clone(&provider), Arc::new(clock.clone()))
        .with_protocol_versions(&protocol_versions(options))
        .map_err(TlsError::Suites)?;
    let builder = match client_cas {
        None if options.client_auth == ClientAuth::None => builder.with_no_client_auth(),
        None => builder.with_client_cert_verifier(Arc::new(AnyClientCert(provider))),
        Some((path, trusted)) => {
            let mut roots = RootCertStore::empty();
            for certificate in &trusted {
                roots.add(certificate.clone()).map_err(|error| TlsError::Content {
                    key: "tls_client_ca_file",
                    path: path.clone(),
                    reason: error.to_string(),
                })?;
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
            let web = verifier.build().map_err(|error| TlsError::Content {
                key: "tls_client_ca_file",
                path: path.clone(),
                reason: error.to_string(),
            })?;
            builder.with_client_cert_verifier(Arc::new(TrustedClientCert { web, trusted }))
        }
    };
    let mut config = builder.with_single_cert(chain, key).map_err(|error| {
        let (key, path) = match error {
            rustls::Error::InconsistentKeys(_) => ("tls_key_file", &options.key_file),
            _ => ("tls_cert_file", &options.cert_file),
        };
        TlsError::Content { key, path: path.clone(), reason: explain_tls_error(&error) }
    })?;
    if certificates.client_cas.is_some() {
        // A resumed session would skip the check of the client's certificate, which may have expired.
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    config.alpn_protocols = match http2 {
        true => vec![ALPN_HTTP2.to_vec(), b"http/1.1".to_vec()],
        false => vec![b"http/1.1".to_vec()],
    };
    Ok(LoadedTls { options: options.clone(), http2, config: Arc::new(config), expires_at: end, certificates })
}

fn certificate_expiry(certificate: &CertificateDer<'static>) -> Option<i64> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    Some(certificate.validity().not_after.timestamp())
}

/// Returns the authorities that have to sign client certificates if these are required, and the file with them.
async fn load_client_cas(
    options: &listener::Tls,
    disk: &Disk,
) -> Result<Option<(PathBuf, Vec<CertificateDer<'static>>)>, TlsError> {
    let (path, required) = match &options.client_auth {
        ClientAuth::None | ClientAuth::Optional(None) => return Ok(None),
        ClientAuth::Optional(Some(path)) => (path, false),
        ClientAuth::Required(path) => (path, true),
    };
    let trusted = load_certificates(disk, "tls_client_ca_file", path).await?;
    Ok(required.then(|| (path.clone(), trusted)))
}

/// Explains a TLS error to the operator who created the certificate.
pub(crate) fn explain_tls_error(error: &Error) -> String {
    match is_unsupported_version(error) {
        true => "the certificate has X.509 version 1; create one with version 3 (openssl x509 -req ... -extfile FILE)"
            .into(),
        false => error.to_string(),
    }
}

pub(crate) fn classify_tls_error(error: &Error) -> HandshakeFailure {
    use rustls::AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRevoked, CertificateUnknown, UnknownCA,
    };
    match error {
        Error::AlertReceived(
            BadCertificate | CertificateExpired | CertificateRevoked | CertificateUnknown | UnknownCA,
        ) => HandshakeFailure::ServerCertificate,
        Error::NoCertificatesPresented | Error::InvalidCertificate(_) => HandshakeFailure::ClientCertificate,
        _ => HandshakeFailure::Other,
    }
}

/// Verifies client certificates like the web PKI, but also accepts a self-signed certificate that is itself in
/// `tls_client_ca_file`. `openssl req -x509` creates such certificates with the CA flag, and Go's servers accept them.
#[derive(Debug)]
struct TrustedClientCert {
    web: Arc<dyn ClientCertVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl ClientCertVerifier for TrustedClientCert {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.web.verify_client_cert(&as_version3(end_entity), intermediates, now) {
            // The dates were checked before this error can occur.
            Err(error) if is_ca_used_as_leaf(&error) && self.trusted.contains(end_entity) => {
                Ok(ClientCertVerified::assertion())
            }
            result => result,
        }
    }

    fn client_auth_mandatory(&self) -> bool {
        self.web.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.web.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.web.verify_tls12_signature(message, &as_version3(cert), signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.web.verify_tls13_signature(message, &as_version3(cert), signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.web.supported_verify_schemes()
    }
}

/// Accepts every certificate whose private key the client has, and clients without one. The auth method `cert` verifies
/// the certificate, because each of its roles trusts another authority.
#[derive(Debug)]
struct AnyClientCert(Arc<CryptoProvider>);

impl ClientCertVerifier for AnyClientCert {
    fn verify_client_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(
            message,
            &as_version3(cert),
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(
            message,
            &as_version3(cert),
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

async fn read_file(disk: &Disk, key: &'static str, path: &Path) -> Result<bytes::Bytes, TlsError> {
    disk.read(path).await.map_err(|error| TlsError::File { key, path: path.to_path_buf(), error })
}

async fn load_certificates(
    disk: &Disk,
    key: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let bytes = read_file(disk, key, path).await?;
    pem::certificates(&bytes).map_err(|reason| TlsError::Content { key, path: path.into(), reason: reason.into() })
}

async fn load_private_key(disk: &Disk, path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let key = "tls_key_file";
    let bytes = read_file(disk, key, path).await?;
    pem::private_key(&bytes).map_err(|reason| TlsError::Content { key, path: path.into(), reason: reason.into() })
}

fn protocol_versions(options: &listener::Tls) -> Vec<&'static SupportedProtocolVersion> {
    match (options.min_version, options.max_version) {
        (TlsVersion::Tls13, _) => vec![&rustls::version::TLS13],
        (_, TlsVersion::Tls12) => vec![&rustls::version::TLS12],
        (TlsVersion::Tls12, TlsVersion::Tls13) => vec![&rustls::version::TLS13, &rustls::version::TLS12],
    }
}

/// Returns aws-lc with the requested suites in our order of preference. The suites of TLS 1.3 are always enabled, as
/// in Go.
fn crypto_provider(names: &[String]) -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    provider.cipher_suites.retain(|suite| {
        let is_named = |name: &String| suite.suite().as_str() == Some(name.as_str());
        names.is_empty() || suite.tls13().is_some() || names.iter().any(is_named)
    });
    provider
}

/// The name of HTTP/2 in ALPN.
pub const ALPN_HTTP2: &[u8] = b"h2";

#[cfg(test)]
#[path = "tls_tests.rs"]
mod tests;
