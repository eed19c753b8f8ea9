//! The commands in `README.md` and `docs/`, as a reader types them.

use std::io::Write;
use std::path::Path;
use std::process::Command;

/// `tests/pages/run` gives each page a machine of its own, in namespaces.
#[test]
fn commands_of_all_pages_work() {
    let runner = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/pages/run");
    let mut command = Command::new(runner);
    let output = command.args([env!("CARGO_BIN_EXE_holdfast"), "README.md", "docs"]).output().expect("bash");
    let said = String::from_utf8_lossy(&output.stdout);
    if output.status.code() == Some(77) {
        assert!(std::env::var_os("HOLDFAST_NEEDS_ALL").is_none(), "{said}");
        // `eprintln!` would not work here, because the output of successful tests is hidden.
        let _ = writeln!(std::io::stderr(), "SKIPPED pages: {said}");
        return;
    }
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
}
