//! Certificates for test servers: a CA, and a certificate for loopback addresses that it signed.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};

pub struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    key: String,
}

impl TestCa {
    pub fn new(name: &str) -> TestCa {
        let mut params = CertificateParams::new(Vec::<String>::new()).expect("parameters");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("a certificate").pem();
        let text = key.serialize_pem();
        TestCa { issuer: Issuer::new(params, key), pem, key: text }
    }

    /// Returns the CA's own certificate.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Returns the settings of a server with a new certificate for a host.
    pub fn server_config(&self, host: &str) -> Arc<rustls::ServerConfig> {
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new([host.to_string()]).expect("parameters");
        let chain = vec![params.signed_by(&key, &self.issuer).expect("a certificate").der().clone()];
        let key = rustls::pki_types::PrivateKeyDer::Pkcs8(key.serialize_der().into());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        Arc::new(builder.expect("versions").with_no_client_auth().with_single_cert(chain, key).expect("settings"))
    }

    /// Writes `ca.crt`, `ca.key`, `vault.crt` and `vault.key` into a folder. Returns the path of `ca.crt`.
    pub fn write_files(&self, folder: &Path, name: &str) -> PathBuf {
        self.write_files_for(folder, name, &["localhost", "127.0.0.1", "vault-1.internal"])
    }

    /// Does the same as [`TestCa::write_files`] with a certificate for these hosts.
    pub fn write_files_for(&self, folder: &Path, name: &str, hosts: &[&str]) -> PathBuf {
        let names: Vec<String> = hosts.iter().map(|host| host.to_string()).collect();
        let mut params = CertificateParams::new(names).expect("parameters");
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        std::fs::create_dir_all(folder).expect("a folder");
        std::fs::write(folder.join("ca.crt"), &self.pem).expect("a file");
        std::fs::write(folder.join("ca.key"), &self.key).expect("a file");
        std::fs::write(folder.join("vault.crt"), certificate.pem()).expect("a file");
        std::fs::write(folder.join("vault.key"), key.serialize_pem()).expect("a file");
        folder.join("ca.crt")
    }
}
