//! A network with loopback only, for tests with programs that would call a cloud.

use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use super::programs::skip;

/// Set for the process that runs a test inside its network.
const INSIDE: &str = "HOLDFAST_OWN_NETWORK";

/// Runs the rest of a test, and all programs that it starts, in a network namespace with loopback only.
macro_rules! in_own_network {
    () => {
        if !$crate::support::network::is_isolated() {
            return $crate::support::network::repeat_test_in_isolation();
        }
    };
}

pub fn is_isolated() -> bool {
    std::env::var_os(INSIDE).is_some()
}

/// Hides a folder of the system behind an empty one. Only the present test and its programs see that.
pub fn hide_folder(path: &str) {
    assert!(is_isolated(), "the test must begin with in_own_network!()");
    let output = Command::new("mount").args(["--no-mtab", "-t", "tmpfs", "tmpfs", path]).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
}

/// A file system in memory that a test can fill. Only the present test and its programs see it.
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    pub fn mount(path: PathBuf) -> SmallDisk {
        assert!(is_isolated(), "the test must begin with in_own_network!()");
        std::fs::create_dir_all(&path).expect("a folder");
        let flags = ["--no-mtab", "-t", "tmpfs", "-o", "size=256m,mode=700", "tmpfs"];
        let output = Command::new("mount").args(flags).arg(&path).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        SmallDisk(path)
    }

    /// Takes all free space.
    pub fn fill(&self) {
        let mut file = std::fs::File::options().create(true).append(true).open(self.0.join("filler")).expect("a file");
        let zeros = vec![0; 1 << 20];
        while file.write_all(&zeros).is_ok() {}
    }

    pub fn free(&self) {
        std::fs::remove_file(self.0.join("filler")).expect("the disk was filled");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Otherwise the folder of the test could not be deleted.
        let _ = Command::new("umount").args(["--no-mtab", "--lazy"]).arg(&self.0).output();
    }
}

/// A firewall rule that drops all packets to a TCP port until it is dropped itself. Only the present test and its programs
/// are affected.
pub struct BlockedPort(u16);

impl BlockedPort {
    pub fn new(port: u16) -> BlockedPort {
        assert!(is_isolated(), "the test must begin with in_own_network!()");
        let chain = format!("chain input {{ type filter hook input priority 0; tcp dport {port} drop; }}");
        let output = nft(&format!("table inet port{port} {{ {chain}; }}")).expect("it runs");
        assert!(output.status.success(), "{output:?}");
        BlockedPort(port)
    }
}

impl Drop for BlockedPort {
    fn drop(&mut self) {
        let _ = nft(&format!("delete table inet port{}", self.0));
    }
}

fn nft(command: &str) -> std::io::Result<std::process::Output> {
    Command::new(super::programs::find("nft").expect("it is installed")).arg(command).output()
}

/// Runs the present test in another process with a new network, and fails if it fails there.
pub fn repeat_test_in_isolation() {
    if !new_network().arg("true").output().is_ok_and(|output| output.status.success()) {
        return skip("needs `unshare`, `ip`, and the right to create a network namespace");
    }
    let test = std::thread::current().name().expect("the name of the test").to_string();
    let mut command = new_network();
    command.arg(std::env::current_exe().expect("this program")).args(["--exact", &test, "--nocapture"]);
    let output = command.env(INSIDE, "1").output().expect("the test starts");
    let printed = String::from_utf8_lossy(&output.stdout);
    print!("{printed}");
    // `eprint!` would hide the line of a skipped test.
    let _ = std::io::stderr().write_all(&output.stderr);
    assert!(output.status.success() && printed.contains(" 1 passed"), "{test} has failed in its own network");
}

/// Returns a command whose further arguments are a program to run in a new network, with its own mounts.
fn new_network() -> Command {
    use std::os::unix::fs::MetadataExt;
    let mut command = Command::new("unshare");
    if std::fs::metadata("/proc/self").is_ok_and(|process| process.uid() != 0) {
        command.args(["--user", "--map-root-user"]);
    }
    command.args(["--net", "--mount", "sh", "-c", "PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec \"$@\"", "sh"]);
    command
}
