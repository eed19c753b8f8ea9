//! Commands and scripts of users, run with the stock client and with ours against our server. `tests/peer/` has the
//! scripts and the two programs that compare the results.

use std::process::Command;

use crate::support::bao;
use crate::support::ports::Ports;
use crate::support::root;

/// Each area or script is a separate test, so that they run in parallel and fail by name.
macro_rules! compared {
    ($program:literal, $folder:literal, $all:ident: $($name:ident)*) => {
        $(#[test] fn $name() { compare($program, &stringify!($name).replace("cli_", "")); })*

        #[test]
        fn $all() {
            let tested: Vec<String> = [$(stringify!($name).replace("cli_", "")),*].to_vec();
            let files = std::fs::read_dir(root().join("tests/peer").join($folder)).expect("a folder");
            let name = |file: std::io::Result<std::fs::DirEntry>| file.expect("a file").path().with_extension("");
            let mut there: Vec<String> =
                files.map(|file| name(file).file_name().expect("a name").to_string_lossy().into_owned()).collect();
            there.sort();
            assert_eq!(tested, there);
        }
    };
}

compared! { "cli_diff.sh", "cli", every_area_of_commands_is_run: cli_auth cli_kv cli_odd cli_paths cli_raft cli_rest }
compared! { "scripts.sh", "scripts", every_script_is_run:
    kv_tutorial policies_and_tokens policies_tutorial tokens_tutorial wrapping_tutorial
}

fn compare(program: &str, what: &str) {
    needs!("bao", "curl", "jq");
    let mut ports = Ports::reserve();
    let own = env!("CARGO_BIN_EXE_holdfast");
    let output = Command::new(root().join("tests/peer").join(program))
        .arg(bao::binary())
        .args([own, own, what])
        .env("PORT", ports.next().to_string())
        .output()
        .expect("the program starts");
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "\n{said}");
}

/// Random sequences of requests, compared with OpenBao, and with Holdfast itself over restarts and changes of the
/// leader.
macro_rules! sequences {
    ($($name:ident: $against:literal $area:literal;)*) => {
        mod sequences {
            $(#[test] fn $name() { super::sequence($against, $area); })*
        }
    };
}

sequences! {
    kv2: "the peer" "kv2";
    tokens: "the peer" "tokens";
    wrapping: "the peer" "wrapping";
    mounts: "the peer" "mounts";
    policies: "the peer" "policies";
    restarts: "--restarts" "tokens";
    leaders: "--cluster" "kv2";
}

fn sequence(against: &str, area: &str) {
    needs!("python3");
    if against == "the peer" {
        needs!("bao");
    }
    let mut ports = Ports::reserve();
    let port = ports.next();
    let mut command = Command::new("python3");
    command.arg(root().join("tests/peer/sequences.py"));
    match against {
        "the peer" => command.arg(bao::binary()),
        mode => command.arg(mode),
    };
    let output = command.args([env!("CARGO_BIN_EXE_holdfast"), area, "1"]).env("PORT", port.to_string()).output();
    let output = output.expect("python3 starts");
    assert!(
        output.status.success(),
        "\n{}",
        String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr)
    );
}
