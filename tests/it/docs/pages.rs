//! The commands in `README.md` and `docs/`, as a reader types them.

use std::path::Path;
use std::process::Command;

use crate::support::programs::skip;

/// `tests/pages/run` gives each page a machine of its own, in namespaces.
#[test]
fn commands_of_all_pages_work() {
    needs!(
        "certbot",
        "curl",
        "gpg",
        "ip",
        "jq",
        "openssl",
        "postgresql",
        "prometheus",
        "python3",
        "slapd",
        "ssh",
        "sshd"
    );
    let runner = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/pages/run");
    let mut command = Command::new(runner);
    let output = command.args([env!("CARGO_BIN_EXE_holdfast"), "README.md", "docs"]).output().expect("bash");
    let said = String::from_utf8_lossy(&output.stdout);
    if output.status.code() == Some(77) {
        skip(said.trim());
        return;
    }
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
}
