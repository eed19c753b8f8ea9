//! Debian's `certbot` gets, renews and revokes certificates. It proves its names by DNS, so that all requests go to
//! ports of this test.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::{file, must, run};
use crate::support::listener::connections;
use crate::support::{Cluster, Node, assert_contains_all};

/// A DNS server that only knows TXT records, which are the files of a folder, one for each name.
fn resolver(port: u16, folder: PathBuf) {
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
    let streams = connections(listener);
    std::thread::spawn(move || {
        for mut stream in streams {
            let _ = resolve(&mut stream, &folder);
        }
    });
}

fn resolve(stream: &mut TcpStream, folder: &Path) -> std::io::Result<()> {
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut question = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut question)?;
    // After a header of twelve bytes, each label of the name follows its length. An empty label ends the name.
    let (mut labels, mut at) = (Vec::new(), 12);
    while question[at] > 0 {
        let end = at + 1 + usize::from(question[at]);
        labels.push(String::from_utf8_lossy(&question[at + 1..end]).into_owned());
        at = end;
    }
    let text = std::fs::read(folder.join(labels.join("."))).unwrap_or_default();
    let (code, count) = if text.is_empty() { (3, 0) } else { (0, 1) };
    let mut answer = question[..2].to_vec();
    answer.extend([0x81, 0x80 | code, 0, 1, 0, count, 0, 0, 0, 0]);
    answer.extend(&question[12..]);
    if count > 0 {
        let length = u8::try_from(text.len()).expect("a short text");
        answer.extend([0xc0, 12, 0, 16, 0, 1, 0, 0, 0, 1, 0, length + 1, length]);
        answer.extend(text);
    }
    let length = u16::try_from(answer.len()).expect("a short answer");
    stream.write_all(&[&length.to_be_bytes()[..], &answer].concat())
}

/// `certbot` with its own folders. It writes the records for the DNS server into `names`.
struct Client<'a> {
    home: &'a Path,
    names: &'a Path,
}

impl Client<'_> {
    fn run(&self, directory: &str, args: &[&str]) -> (bool, String) {
        let folder = self.home.display();
        let hook = format!(
            "printf %s \"$CERTBOT_VALIDATION\" > '{}/_acme-challenge.'\"$CERTBOT_DOMAIN\"",
            self.names.display()
        );
        let folders = ["config", "work", "logs"].map(|name| format!("--{name}-dir={folder}/{name}"));
        let mut all = vec![args[0], "--non-interactive", "--server", directory];
        all.extend(folders.iter().map(String::as_str));
        if args[0] != "revoke" {
            all.extend(["--manual", "--preferred-challenges=dns", "--manual-auth-hook", &hook]);
            all.extend(["--agree-tos", "--register-unsafely-without-email"]);
        }
        all.extend(&args[1..]);
        run(self.home, "certbot", &all)
    }

    #[track_caller]
    fn must(&self, directory: &str, args: &[&str]) -> String {
        let (is_well, said) = self.run(directory, args);
        assert!(is_well, "certbot {}\n{said}", args.join(" "));
        said
    }
}

/// Mounts PKI with a root, a role and ACME, which uses this DNS server.
fn serve(node: &Node, root: &str, resolver: u16) {
    let write = |path: &str, body: Value| node.http("POST", path, root, &body).ok();
    write("sys/mounts/pki", json!({ "type": "pki", "config": { "max_lease_ttl": "8760h" } }));
    write("pki/root/generate/internal", json!({ "common_name": "Root", "key_type": "ec", "ttl": "8000h" }));
    write("pki/roles/web", json!({ "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "any" }));
    write("pki/config/cluster", json!({ "path": format!("{}/v1/pki", node.address()) }));
    write(
        "pki/config/acme",
        json!({ "enabled": true, "default_directory_policy": "sign-verbatim", "dns_resolver": format!("127.0.0.1:{resolver}") }),
    );
}

#[test]
fn certbot_gets_renews_and_revokes_certificates() {
    needs!("certbot", "openssl");
    let mut cluster = Cluster::start_ready(1);
    let (port, root) = (cluster.ports.next(), cluster.root.clone());
    let (home, names) = (cluster.folder.path().join("certbot"), cluster.folder.path().join("names"));
    for folder in [&home, &names] {
        std::fs::create_dir_all(folder).expect("a folder");
    }
    resolver(port, names.clone());
    let node = &cluster.nodes[0];
    serve(node, &root, port);
    let client = Client { home: &home, names: &names };
    let directory = format!("{}/v1/pki/acme/directory", node.address());
    client.must(&directory, &["certonly", "--cert-name=first", "-d", "a.example.com", "-d", "*.b.example.com"]);
    let (live, above) = (home.join("config/live/first"), node.get("pki/ca/pem", "").text());
    let above = file(&home, "root.pem", above);
    let check = |host: &str| {
        let (chain, leaf) = (live.join("chain.pem").display().to_string(), live.join("cert.pem").display().to_string());
        let args = [
            "verify",
            "-purpose",
            "sslserver",
            "-verify_hostname",
            host,
            "-CAfile",
            &above,
            "-untrusted",
            &chain,
            &leaf,
        ];
        run(&home, "openssl", &args)
    };
    for (host, fits) in [("a.example.com", true), ("x.b.example.com", true), ("c.example.com", false)] {
        let (is_well, said) = check(host);
        assert_eq!(is_well, fits, "{host}: {said}");
    }
    let serial = || {
        let leaf = live.join("cert.pem").display().to_string();
        let shown = must(&home, "openssl", &["x509", "-noout", "-serial", "-in", &leaf]);
        let digits = shown.trim().trim_start_matches("serial=").to_ascii_lowercase();
        digits.as_bytes().chunks(2).map(|two| String::from_utf8_lossy(two).into_owned()).collect::<Vec<_>>().join(":")
    };
    let before = serial();
    client.must(&directory, &["renew", "--force-renewal", "--no-random-sleep-on-renew"]);
    assert_ne!(serial(), before);
    let leaf = live.join("cert.pem").display().to_string();
    client.must(&directory, &["revoke", "--cert-path", &leaf, "--no-delete-after-revoke"]);
    let revoked = |serial: &str| node.get(&format!("pki/cert/{serial}"), "").ok()["data"]["revocation_time"].clone();
    assert_ne!(revoked(&serial()), json!(0));
    assert_eq!(revoked(&before), json!(0));

    // A role allows only some names. If accounts must be bound, a client without the secret is refused.
    let directory = format!("{}/v1/pki/roles/web/acme/directory", node.address());
    assert!(!client.run(&directory, &["certonly", "--cert-name=second", "-d", "a.example.org"]).0);
    // The output for an error depends on the version of certbot, so the test reads its log.
    let log = std::fs::read_to_string(home.join("logs/letsencrypt.log")).expect("a log");
    assert_contains_all(&log, &["rejectedIdentifier", "a.example.org not allowed by this role"]);
    node.http("POST", "pki/config/acme", &root, &json!({ "eab_policy": "always-required" })).ok();
    let wanted = ["certonly", "--cert-name=second", "-d", "a.example.com"];
    assert!(!client.run(&directory, &wanted).0);
    let secret = node.http("POST", "pki/roles/web/acme/new-eab", &root, &json!({})).ok()["data"].clone();
    let text = |name: &str| secret[name].as_str().expect("text").to_string();
    let (id, key) = (text("id"), text("key"));
    // The first account is not bound, so this client needs another one.
    let home = cluster.folder.path().join("other");
    std::fs::create_dir_all(&home).expect("a folder");
    let other = Client { home: &home, names: &names };
    other.must(&directory, &[&wanted[..], &["--eab-kid", &id, "--eab-hmac-key", &key]].concat());
}
