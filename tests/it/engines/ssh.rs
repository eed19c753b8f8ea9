//! Debian's `sshd` and `ssh` accept certificates that the SSH engine signed.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::{Running, file, must, run};
use crate::support::ports::Ports;
use crate::support::{LocalNode, assert_contains_all, poll_until};

/// Starts an SSH server on loopback that accepts users with certificates of these keys and has this host certificate.
fn serve(home: &Path, port: u16, trusted: &str) -> Running {
    let folder = home.display();
    let settings = format!(
        "Port {port}\nListenAddress 127.0.0.1\nHostKey {folder}/host\nHostCertificate {folder}/host-cert.pub\n\
         TrustedUserCAKeys {trusted}\nPidFile none\nUsePAM no\nStrictModes no\nAuthorizedKeysFile none\n\
         PasswordAuthentication no\nKbdInteractiveAuthentication no\nPermitRootLogin prohibit-password\n"
    );
    let settings = file(home, "sshd_config", settings);
    // Debian's service creates this folder. Only a server of root needs it.
    let _ = std::fs::create_dir("/run/sshd");
    let mut command = Command::new("/usr/sbin/sshd");
    command.args(["-D", "-e", "-f", &settings]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut server = Running(command.spawn().expect("sshd is there: run `ci/setup --tests`"));
    poll_until("sshd listens", 20, || {
        assert!(server.0.try_wait().expect("a child").is_none(), "sshd ended: {settings}");
        std::net::TcpStream::connect(("127.0.0.1", port)).ok().map(drop)
    });
    server
}

#[tokio::test(flavor = "multi_thread")]
async fn ssh_logs_in_with_a_signed_key() {
    needs!("ssh", "sshd");
    let (node, mut ports) = (LocalNode::start().await, Ports::reserve());
    let folder = tempfile::tempdir().expect("a folder");
    let (home, port) = (folder.path(), ports.next());
    let who = must(home, "id", &["-un"]).trim().to_string();
    for name in ["host", "person"] {
        must(home, "ssh-keygen", &["-q", "-t", "ed25519", "-N", "", "-f", name]);
    }
    let public = |name: &str| std::fs::read_to_string(home.join(format!("{name}.pub"))).expect("a public key");
    let text = |answer: &Value, field: &str| answer[field].as_str().expect("text").to_string();

    node.write("sys/mounts/ssh", json!({ "type": "ssh" })).await;
    let mut trusted = String::new();
    for kind in ["ed25519", "ec", "ssh-rsa"] {
        let issuer = json!({ "generate_signing_key": true, "key_type": kind });
        trusted += &text(&node.write(&format!("ssh/issuers/import/{kind}"), issuer).await, "public_key");
        let role = json!({
            "key_type": "ca", "allow_user_certificates": true, "allowed_users": format!("{who},nobody-here"),
            "default_user": who, "issuer_ref": kind, "ttl": "5m",
        });
        node.write(&format!("ssh/roles/{kind}"), role).await;
    }
    let role = json!({
        "key_type": "ca", "allow_host_certificates": true, "allowed_domains": "example.com", "allow_subdomains": true,
        "issuer_ref": "ed25519", "ttl": "5m",
    });
    node.write("ssh/roles/hosts", role).await;
    let wish = json!({ "public_key": public("host"), "cert_type": "host", "valid_principals": "web.example.com" });
    file(home, "host-cert.pub", text(&node.write("ssh/sign/hosts", wish).await, "signed_key"));
    let known: String = trusted.lines().map(|key| format!("@cert-authority *.example.com {key}\n")).collect();
    let (known, trusted) = (file(home, "known", known), file(home, "trusted", trusted));
    let _server = serve(home, port, &trusted);

    let log_in = |key: &str, host: &str| {
        let options = [
            format!("UserKnownHostsFile={known}"),
            format!("CertificateFile={}/{key}-cert.pub", home.display()),
            format!("HostKeyAlias={host}"),
            "GlobalKnownHostsFile=/dev/null".into(),
            "StrictHostKeyChecking=yes".into(),
            "IdentitiesOnly=yes".into(),
            "IdentityAgent=none".into(),
            "BatchMode=yes".into(),
        ];
        let (port, to) = (port.to_string(), format!("{who}@127.0.0.1"));
        let mut args = vec!["-F", "none", "-i", key, "-p", &port];
        args.extend(options.iter().flat_map(|option| ["-o", option.as_str()]));
        args.extend([to.as_str(), "echo", "logged in"]);
        run(home, "ssh", &args)
    };
    for kind in ["ed25519", "ec", "ssh-rsa"] {
        let signed = node.write(&format!("ssh/sign/{kind}"), json!({ "public_key": public("person") })).await;
        file(home, "person-cert.pub", text(&signed, "signed_key"));
        let (is_in, said) = log_in("person", "web.example.com");
        assert!(is_in && said.contains("logged in"), "{kind}: {said}");
        let (is_in, said) = log_in("person", "web.example.org");
        assert!(!is_in, "{kind}: the host has no certificate for this name");
        assert_contains_all(&said, &["Host key verification failed"]);

        let issued = node.write(&format!("ssh/issue/{kind}"), json!({ "key_type": "ed25519" })).await;
        let _ = std::fs::remove_file(home.join("issued"));
        let private = file(home, "issued", text(&issued, "private_key"));
        must(home, "chmod", &["600", &private]);
        file(home, "issued-cert.pub", text(&issued, "signed_key"));
        let (is_in, said) = log_in("issued", "web.example.com");
        assert!(is_in, "{kind}: {said}");
    }
    let wish = json!({ "public_key": public("person"), "valid_principals": "nobody-here" });
    file(home, "person-cert.pub", text(&node.write("ssh/sign/ec", wish).await, "signed_key"));
    let (is_in, said) = log_in("person", "web.example.com");
    assert!(!is_in, "a certificate for somebody else");
    assert_contains_all(&said, &["Permission denied"]);
}
