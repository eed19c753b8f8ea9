use std::path::PathBuf;

use super::*;
use crate::self_signed;
use holdfast_base::runtime::{Entropy, Runtime};

struct TlsFiles {
    directory: tempfile::TempDir,
    runtime: Runtime,
}

impl TlsFiles {
    fn new() -> TlsFiles {
        TlsFiles { directory: tempfile::tempdir().unwrap(), runtime: Runtime::real() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    async fn write(&self, name: &str, text: &str) {
        self.runtime.disk.replace(&self.path(name), text.to_string().into()).await.unwrap();
    }

    async fn write_cert_and_key(&self, seed: u64) -> self_signed::SelfSignedCerts {
        let made = self_signed::self_signed(&Entropy::seeded_u64(seed), &["localhost".to_string()]).unwrap();
        self.write("cert.pem", &made.cert).await;
        self.write("key.pem", &made.key).await;
        self.write("ca.pem", &made.ca).await;
        made
    }

    fn options(&self) -> listener::Tls {
        listener::Tls::new(self.path("cert.pem"), self.path("key.pem"))
    }

    async fn load(&self, options: listener::Tls) -> Result<Tls, String> {
        let loaded = Tls::load(options, true, self.runtime.disk.clone(), self.runtime.clock.clone()).await;
        loaded.map_err(|error| error.to_string())
    }

    async fn load_error(&self, options: listener::Tls) -> String {
        self.load(options).await.err().expect("an error")
    }
}

#[tokio::test]
async fn errors_name_the_file_or_the_key() {
    let files = TlsFiles::new();
    assert!(files.load_error(files.options()).await.starts_with("tls_cert_file /"));
    files.write_cert_and_key(1).await;
    assert!(files.load(files.options()).await.is_ok());

    files.write("cert.pem", "nothing").await;
    assert!(files.load_error(files.options()).await.contains("cert.pem: it contains no certificate"));
    files.write_cert_and_key(1).await;
    files.write("key.pem", "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n").await;
    assert!(files.load_error(files.options()).await.contains("key.pem: the private key is encrypted"));
    let other = self_signed::self_signed(&Entropy::seeded_u64(2), &["localhost".to_string()]).unwrap();
    files.write("key.pem", &other.key).await;
    let error = files.load_error(files.options()).await;
    assert!(error.starts_with("tls_key_file") && error.contains("key.pem"), "{error}");

    files.write_cert_and_key(1).await;
    let require = |name: &str| listener::Tls { client_auth: ClientAuth::Required(files.path(name)), ..files.options() };
    assert!(files.load_error(require("none.pem")).await.starts_with("tls_client_ca_file /"));
    assert!(files.load(require("ca.pem")).await.is_ok());
}

#[tokio::test]
async fn only_the_configured_versions_and_suites_are_used() {
    let suites = |names: &[&str]| {
        let provider = crypto_provider(&names.iter().map(ToString::to_string).collect::<Vec<_>>());
        provider.cipher_suites.iter().filter(|suite| suite.tls13().is_none()).count()
    };
    assert_eq!([suites(&[]), suites(&["TLS_AES_128_GCM_SHA256"])], [6, 0]);
    for name in listener::CIPHER_SUITES {
        assert_eq!(suites(&[name]), usize::from(name.contains("_ECDHE_")), "{name}");
    }
    let options = listener::Tls::new("c".into(), "k".into());
    assert_eq!(protocol_versions(&options).len(), 2);
    assert_eq!(
        protocol_versions(&listener::Tls { max_version: TlsVersion::Tls12, ..options.clone() }),
        [&rustls::version::TLS12]
    );
    assert_eq!(
        protocol_versions(&listener::Tls { min_version: TlsVersion::Tls13, ..options }),
        [&rustls::version::TLS13]
    );
}

#[tokio::test]
async fn a_reload_is_all_or_nothing() {
    let files = TlsFiles::new();
    files.write_cert_and_key(1).await;
    let options = listener::Tls { client_auth: ClientAuth::Optional(Some(files.path("ca.pem"))), ..files.options() };
    let tls = files.load(options).await.unwrap();
    let first = tls.current();
    assert_eq!(tls.expires_at(), Some(4_733_510_400), "2120-01-01");
    // The new pair is valid, but the client CA is not, so nothing changes.
    files.write_cert_and_key(2).await;
    files.write("ca.pem", "nothing").await;
    assert!(tls.stage().await.is_err());
    assert!(Arc::ptr_eq(&first, &tls.current()));
    files.write_cert_and_key(2).await;
    let staged = tls.stage().await.unwrap();
    assert!(Arc::ptr_eq(&first, &tls.current()));
    tls.activate(staged);
    assert!(!Arc::ptr_eq(&first, &tls.current()));
}

#[tokio::test]
async fn a_renewal_waits_for_complete_files() {
    let files = TlsFiles::new();
    files.write_cert_and_key(1).await;
    let (tls, mut seen) = (files.load(files.options()).await.unwrap(), None);
    let new = self_signed::self_signed(&Entropy::seeded_u64(2), &["localhost".to_string()]).unwrap();
    files.write("cert.pem", &new.cert).await;
    assert!(!tls.renew(&mut seen).await.unwrap());
    assert!(tls.renew(&mut seen).await.is_err(), "the key is still the old one");
    files.write("key.pem", &new.key).await;
    files.write("cert.pem", &format!("{}{}", new.cert, new.ca)).await;
    assert!(!tls.renew(&mut seen).await.unwrap(), "the chain is still growing");
    assert!(tls.renew(&mut seen).await.unwrap());
    assert_eq!(tls.certificates().chain.len(), 2);
    assert!(!tls.renew(&mut seen).await.unwrap());
}

#[tokio::test]
async fn an_invalid_certificate_replaces_no_valid_one() {
    let (files, key) = (TlsFiles::new(), rcgen::KeyPair::generate().unwrap());
    files.write("key.pem", &key.serialize_pem()).await;
    let [expired, valid, early] = [(2000, 2001), (2000, 2200), (2199, 2200)].map(|(from, to)| {
        let mut params = rcgen::CertificateParams::default();
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(from, 1, 1), rcgen::date_time_ymd(to, 1, 1));
        params.self_signed(&key).unwrap().pem()
    });
    let expired_issuer = format!("{valid}{expired}");
    let malformed_issuer = valid.clone() + &valid.replacen(valid.split_inclusive('\n').nth(3).unwrap(), "", 1);
    let cases = [
        (&valid, &malformed_issuer, false),
        (&valid, &expired, false),
        (&valid, &early, false),
        (&valid, &expired_issuer, false),
        (&expired_issuer, &expired, false),
        (&expired_issuer, &expired_issuer, true),
        (&expired, &expired, true),
        (&expired, &valid, true),
    ];
    for (number, (old, new, is_accepted)) in cases.into_iter().enumerate() {
        files.write("cert.pem", old).await;
        let tls = files.load(files.options()).await.unwrap();
        files.write("cert.pem", new).await;
        assert_eq!(tls.stage().await.is_ok(), is_accepted, "case {number}");
    }
}

#[tokio::test]
async fn a_listener_that_verifies_clients_resumes_no_session() {
    let files = TlsFiles::new();
    files.write_cert_and_key(1).await;
    for (client_auth, resumes) in [(ClientAuth::None, true), (ClientAuth::Required(files.path("ca.pem")), false)] {
        let options = listener::Tls { client_auth, ..files.options() };
        let loaded = load_server_config(&options, true, &files.runtime.disk, &files.runtime.clock).await.unwrap();
        assert_eq!(loaded.config.session_storage.can_cache(), resumes);
    }
}

#[tokio::test]
async fn a_renewed_chain_needs_its_intermediate() {
    let (files, key) = (TlsFiles::new(), rcgen::KeyPair::generate().unwrap());
    let named = |name: &str| {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params
    };
    // `a/b` is the certificate of `a` that `b` has issued.
    let chain = |links: &str| -> String {
        let pairs = links.split(' ').map(|link| link.split_once('/').unwrap());
        let sign =
            |(name, issuer)| named(name).signed_by(&key, &rcgen::Issuer::new(named(issuer), &key)).unwrap().pem();
        // `cat` joins the markers of files without a final newline.
        pairs.map(sign).map(|pem| pem.trim_end().to_string()).collect()
    };
    files.write("key.pem", &key.serialize_pem()).await;
    for (old, new, is_accepted) in [
        ("leaf/r1 r1/root", "leaf/r1", false),
        ("leaf/r1 r1/root", "leaf/r2", false),
        ("leaf/r1 r1/root", "leaf/r2 root/root", false),
        ("leaf/r1 r1/root", "leaf/r2 r1/root", false),
        ("leaf/root", "leaf/r2 root/root", false),
        ("leaf/r1 r1/root", "leaf/r2 r2/root", true),
        ("leaf/r1 r1/root", "leaf/r2 r2/other", true),
        ("leaf/r1 r1/root", "leaf/root", true),
        ("leaf/r1 r1/root root/root", "leaf/root", true),
        ("leaf/r1 r1/root", "leaf/other other/other", true),
        ("leaf/r1 r1/root", "leaf/leaf", true),
        ("leaf/root root/root", "leaf/root", true),
        ("leaf/root", "leaf/other", true),
    ] {
        files.write("cert.pem", &chain(old)).await;
        let (tls, mut seen) = (files.load(files.options()).await.unwrap(), None);
        assert_eq!(tls.certificates().chain.len(), old.split(' ').count());
        for file in ["cert.pem", "other.pem"] {
            files.write(file, &chain(new)).await;
        }
        assert_eq!(tls.stage().await.is_ok(), is_accepted, "{old} to {new}");
        assert!(
            tls.stage_with(&listener::Tls { cert_file: files.path("other.pem"), ..files.options() }, true)
                .await
                .is_ok()
        );
        assert!(!tls.renew(&mut seen).await.unwrap());
        assert_eq!(tls.renew(&mut seen).await.is_ok(), is_accepted, "{old} to {new}");
    }
}
