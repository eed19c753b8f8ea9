//! The entry point of the container image, and the unit of the service.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::support::root;

#[test]
fn the_entry_point_starts_a_server_as_vaults_image_does() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = folder.path().join("holdfast");
    std::fs::write(&program, "#!/bin/sh\necho \"$@\"\ncat ./*/local.json 2>/dev/null || true\n").expect("a file");
    std::fs::copy(root().join("deploy/container/entrypoint"), folder.path().join("entrypoint")).expect("a copy");
    for name in ["empty", "full", "closed"] {
        std::fs::create_dir(folder.path().join(name)).expect("a folder");
    }
    std::fs::write(folder.path().join("full/vault.hcl"), "").expect("a file");
    let open = ["holdfast", "entrypoint", "empty", "full"].map(|name| (name, 0o755));
    for (name, mode) in open.into_iter().chain([(".", 0o1777), ("closed", 0o600)]) {
        std::fs::set_permissions(folder.path().join(name), std::fs::Permissions::from_mode(mode)).expect("a mode");
    }
    let run = |config: &str, local: &str, words: &str| {
        let mut shell = Command::new("/bin/sh");
        shell.arg("entrypoint").args(words.split_whitespace()).current_dir(folder.path());
        // No mode keeps root out.
        if rustix::process::geteuid().is_root() {
            shell.uid(65534);
        }
        shell
            .env_clear()
            .env("PATH", format!("{}:/usr/bin:/bin", folder.path().display()))
            .env("TMPDIR", folder.path());
        let output = shell.env("VAULT_CONFIG_DIR", config).env("VAULT_LOCAL_CONFIG", local).output().expect("it runs");
        String::from_utf8_lossy(&output.stdout).trim().to_string()
    };
    for (config, words, expected) in [
        ("empty", "", "server -dev"),
        ("full", "", "server -config=full"),
        ("full", "server", "server -config=full"),
        ("full", "server -config=full/vault.hcl", "server -config=full/vault.hcl"),
        ("empty", "server -dev", "server -dev"),
        ("full", "holdfast server", "server"),
        ("closed", "", "server -config=closed"),
        ("closed/config", "", "server -config=closed/config"),
        ("closed/vault/config", "server", "server -config=closed/vault/config"),
        ("absent", "", "server"),
        ("absent/config", "server -dev", "server -dev"),
        ("full", "status", "status"),
    ] {
        assert_eq!(run(config, "", words), expected, "{config}: {words}");
    }
    let local = run("empty", r#"{"ui": true}"#, "");
    assert!(local.starts_with("server -config=/") && local.ends_with("/local.json\n{\"ui\": true}"), "{local}");
}

/// The call belongs to the group `@resources`, and the last line that names a call decides.
#[test]
fn the_service_may_lower_the_priority_of_compactions() {
    let unit = std::fs::read_to_string(root().join("deploy/systemd/holdfast.service")).expect("the unit");
    let mut filters = unit.lines().filter_map(|line| line.strip_prefix("SystemCallFilter="));
    let last = filters.rfind(|filter| filter.contains("@resources") || filter.contains("setpriority"));
    assert!(last.is_some_and(|filter| !filter.starts_with('~')), "{last:?}");
}

#[test]
fn the_service_waits_for_a_restore_of_any_length() {
    let unit = std::fs::read_to_string(root().join("deploy/systemd/holdfast.service")).expect("the unit");
    let last = unit.lines().rfind(|line| line.starts_with("TimeoutStartSec=") || line.starts_with("TimeoutSec="));
    assert_eq!(last, Some("TimeoutStartSec=infinity"));
}
