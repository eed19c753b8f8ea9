//! Mutual TLS between the host and one process. Each side accepts exactly the certificate that it got at the start.

use std::io;
use std::sync::Arc;

use aws_lc_rs::signature::Ed25519KeyPair;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use holdfast_base::runtime::{Clock, Entropy, Stream};

/// The name that plugins expect in the certificate.
const NAME: &str = "localhost";

/// A key with its self-signed certificate.
pub struct Identity {
    pub certificate: rcgen::Certificate,
    key: KeyPair,
}

impl Identity {
    pub fn generate(entropy: &Entropy) -> io::Result<Identity> {
        let key = Ed25519KeyPair::from_seed_unchecked(&entropy.bytes::<32>()).map_err(io::Error::other)?;
        Identity::of_key(key.to_pkcs8v1().map_err(io::Error::other)?.as_ref()).map_err(io::Error::other)
    }

    pub fn of_key(pkcs8: &[u8]) -> Result<Identity, rcgen::Error> {
        let (key, mut params) = (KeyPair::try_from(pkcs8)?, CertificateParams::new([NAME.to_string()])?);
        params.distinguished_name.push(DnType::CommonName, NAME);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ok(Identity { certificate: params.self_signed(&key)?, key })
    }
}

#[derive(Clone)]
pub struct Tls {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl Tls {
    pub fn new(own: &Identity, peer: Vec<u8>, clock: &Clock) -> Result<Tls, rustls::Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier =
            Arc::new(PinnedPeer { certificate: peer, algorithms: provider.signature_verification_algorithms });
        let (chain, key) = (vec![own.certificate.der().clone()], PrivateKeyDer::Pkcs8(own.key.serialize_der().into()));
        let mut client = ClientConfig::builder_with_details(Arc::clone(&provider), Arc::new(clock.clone()))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_auth_cert(chain.clone(), key.clone_key())?;
        let mut server = ServerConfig::builder_with_details(provider, Arc::new(clock.clone()))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key)?;
        (client.alpn_protocols, server.alpn_protocols) = (vec![b"h2".to_vec()], vec![b"h2".to_vec()]);
        server.send_tls13_tickets = 0;
        Ok(Tls { connector: Arc::new(client).into(), acceptor: Arc::new(server).into() })
    }

    pub async fn connect(&self, stream: Stream) -> io::Result<Stream> {
        Ok(Box::new(self.connector.connect(ServerName::try_from(NAME).map_err(io::Error::other)?, stream).await?))
    }

    pub async fn accept(&self, stream: Stream) -> io::Result<Stream> {
        Ok(Box::new(self.acceptor.accept(stream).await?))
    }
}

#[derive(Debug)]
struct PinnedPeer {
    certificate: Vec<u8>,
    algorithms: WebPkiSupportedAlgorithms,
}

type Verdict<T> = Result<T, rustls::Error>;

impl PinnedPeer {
    fn check(&self, shown: &CertificateDer<'_>) -> Verdict<()> {
        (**shown == self.certificate).then_some(()).ok_or(CertificateError::UnknownIssuer.into())
    }
}

/// The methods that the verifiers of both directions have in common.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Verdict<HandshakeSignatureValid> {
            Err(rustls::PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Verdict<HandshakeSignatureValid> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for PinnedPeer {
    signature_checks!();

    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Verdict<ServerCertVerified> {
        self.check(shown).map(|()| ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for PinnedPeer {
    signature_checks!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Verdict<ClientCertVerified> {
        self.check(shown).map(|()| ClientCertVerified::assertion())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_base::runtime::Runtime;

    #[tokio::test]
    async fn each_side_accepts_only_its_peer() {
        let runtime = Runtime::real();
        let [host, plugin, stranger] = [(); 3].map(|()| Identity::generate(&runtime.entropy).unwrap());
        let tls = |own, peer: &Identity| Tls::new(own, peer.certificate.der().to_vec(), &runtime.clock).unwrap();
        for (client, server, connects) in [
            (tls(&plugin, &host), tls(&host, &plugin), true),
            (tls(&stranger, &host), tls(&host, &plugin), false),
            (tls(&host, &plugin), tls(&stranger, &host), false),
        ] {
            let (near, far) = tokio::io::duplex(1 << 16);
            let (near, far) = tokio::join!(client.connect(Box::new(near)), server.accept(Box::new(far)));
            assert_eq!(near.is_ok() && far.is_ok(), connects);
        }
    }
}
