//! A reload applies a changed TLS setting, or names its failure.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};

use crate::support::tls::TestCa;
use crate::support::{Cluster, ExtraConfig, poll_until};

type Connection = rustls::StreamOwned<rustls::ClientConnection, TcpStream>;

/// Connects as a client without a certificate, which has only TLS 1.2 and one CA.
fn connect(port: u16, ca: &TestCa) -> Connection {
    connect_as(port, ca, None)
}

/// `files` is the folder of the client's certificate.
fn connect_as(port: u16, ca: &TestCa, files: Option<&std::path::Path>) -> Connection {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.pem().as_bytes()).expect("a certificate")).expect("a CA");
    let builder = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS12]).expect("a version");
    let builder = builder.with_root_certificates(roots);
    let config = Arc::new(match files {
        Some(files) => {
            let chain = vec![CertificateDer::from_pem_file(files.join("vault.crt")).expect("a certificate")];
            let key = PrivateKeyDer::from_pem_file(files.join("vault.key")).expect("a key");
            builder.with_client_auth_cert(chain, key).expect("a pair")
        }
        None => builder.with_no_client_auth(),
    });
    let client = rustls::ClientConnection::new(config, ServerName::try_from("127.0.0.1").expect("a name"));
    let socket = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    socket.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    rustls::StreamOwned::new(client.expect("a client"), socket)
}

fn is_served(connection: &mut Connection) -> bool {
    connection.write_all(b"HEAD /v1/sys/health HTTP/1.1\r\nHost: x\r\n\r\n").is_ok()
        && connection.read(&mut [0; 4096]).is_ok_and(|count| count > 0)
}

#[test]
fn each_tls_setting_is_applied_or_named() {
    let mut cluster = Cluster::prepare(1, &ExtraConfig::default());
    let (folder, [first, second]) = (cluster.folder.path().join("tls"), ["first", "second"].map(TestCa::new));
    first.write_files(&folder.join("first"), "first");
    let ca = second.write_files(&folder.join("second"), "second");
    let files = |name: &str| {
        format!("tls_cert_file = \"{0}/vault.crt\"\n tls_key_file = \"{0}/vault.key\"\n", folder.join(name).display())
    };
    let port = cluster.add_listener(&files("first"));
    let node = &mut cluster.nodes[0];
    let original = std::fs::read_to_string(node.config_path()).expect("a file");
    node.start();
    let reload = |text: String, part: Option<&str>| {
        let known = node.log().len();
        std::fs::write(node.config_path(), &text).expect("a file");
        node.signal(Signal::HUP);
        let log = poll_until("the reload ends", 30, || {
            Some(node.log()[known..].to_string()).filter(|log| log.contains("reload finished"))
        });
        let error = log.lines().find(|line| line.contains("could not reload"));
        assert!(error.is_some() == part.is_some() && log.contains(part.unwrap_or_default()), "{text}: {log}");
    };
    let required = format!("tls_require_and_verify_client_cert = true\n tls_client_ca_file = \"{}\"", ca.display());
    let suite = "tls_cipher_suites = \"TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256\"";
    // Each row has the listener's lines, a part of the error, and the CA with which the client is served afterwards.
    for (lines, part, served) in [
        (files("second"), None, Some(&second)),
        (files("first") + &required, None, None),
        (files("first") + "tls_min_version = \"tls13\"", None, None),
        (files("first") + suite, None, None),
        (files("missing"), Some("missing/vault.crt"), Some(&first)),
        ("tls_disable = true".to_string(), Some("tls_disable has changed"), Some(&first)),
    ] {
        reload(original.clone(), None);
        let mut open = connect(port, &first);
        assert!(is_served(&mut open), "before {lines}");
        reload(original.replace(&files("first"), &lines), part);
        assert_eq!(is_served(&mut connect(port, served.unwrap_or(&first))), served.is_some(), "{lines}");
        poll_until("only stricter rules end an open connection", 30, || {
            (is_served(&mut open) == served.is_some()).then_some(())
        });
    }
    let with_ca = original.replace(&files("first"), &(files("first") + &required));
    reload(with_ca.clone(), None);
    let mut open = connect_as(port, &first, Some(&folder.join("second")));
    assert!(is_served(&mut open));
    std::fs::write(&ca, first.pem()).expect("a file");
    reload(with_ca, None);
    poll_until("the removal of a client CA ends an open connection", 30, || (!is_served(&mut open)).then_some(()));
    reload(original.replace(&format!(":{port}\""), ":1\""), Some("it was removed or changed"));
}
