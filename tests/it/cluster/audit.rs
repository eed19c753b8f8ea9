//! Audit devices on real processes: changes that would stop a node or lose entries.

use std::io::Read;
use std::process::{Command, Stdio};

use crate::support::ports::Ports;
use crate::support::{call, poll_until, tested_program};

/// The standard output of the server is a pipe, as in a container.
#[test]
fn an_audit_file_may_be_a_link_to_a_device_file() {
    for (target, is_printed) in [("/dev/stdout", true), ("/dev/null", false)] {
        let (folder, mut ports) = (tempfile::tempdir().expect("a folder"), Ports::reserve());
        let (port, [log, config]) = (ports.next(), ["audit.log", "vault.hcl"].map(|name| folder.path().join(name)));
        std::os::unix::fs::symlink(target, &log).expect("a link");
        std::fs::write(&config, stanza("file", &log)).expect("a file");
        let mut command = Command::new(tested_program());
        command.args(["server", "-dev", "-dev-root-token-id=root", "-dev-no-store-token", "-config"]).arg(&config);
        command.arg(format!("-dev-listen-address=127.0.0.1:{port}"));
        let mut server = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("a server");
        let mut output = server.stdout.take().expect("a pipe");
        let reader = std::thread::spawn(move || {
            let mut printed = String::new();
            output.read_to_string(&mut printed).map(|_| printed)
        });
        let status = poll_until("the server answers or ends", 60, || {
            let answer = call(port, "GET", "sys/policies/acl", &[("X-Vault-Token", "wrong")], b"");
            answer.map(|answer| answer.status).ok().or_else(|| server.try_wait().expect("its state").map(|_| 0))
        });
        server.kill().and_then(|()| server.wait()).expect("it ends");
        let printed = reader.join().expect("it ends").expect("text");
        assert_eq!((status, printed.contains("sys/policies/acl")), (403, is_printed), "{target}");
    }
}

fn stanza(name: &str, file: &std::path::Path) -> String {
    format!("audit \"file\" \"{name}\" {{ options {{ file_path = \"{}\" }} }}\n", file.display())
}
