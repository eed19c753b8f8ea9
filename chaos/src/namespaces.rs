//! Isolated namespaces for a run, with their own network, mounts and process ids. They end with the run. Nothing in
//! them can reach the machine's network or signal other processes.

use std::io::Write;
use std::net::IpAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Returns the command that runs a program in new namespaces, without the program itself.
///
/// If this process ends in any way, `setpriv` lets the kernel kill `unshare`, and `unshare` kills all processes in the
/// namespaces.
pub fn unshare_command() -> Vec<&'static str> {
    let mut words = vec!["setpriv", "--pdeathsig", "KILL", "unshare"];
    if !rustix::process::geteuid().is_root() {
        words.extend(["--user", "--map-root-user"]);
    }
    words.extend(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    words
}

/// Returns why this machine cannot create the namespaces; `None` if it can.
pub fn unsupported_reason() -> Option<String> {
    for (program, package) in [
        ("setpriv", "util-linux"),
        ("unshare", "util-linux"),
        ("nsenter", "util-linux"),
        ("mount", "mount"),
        ("ip", "iproute2"),
        ("nft", "nftables"),
        ("strace", "strace"),
    ] {
        if Command::new(program).arg("--version").output().is_err() && Command::new(program).arg("-V").output().is_err()
        {
            return Some(format!("`{program}` is missing: apt-get install {package}"));
        }
    }
    // Tries all kernel features that a run needs, in namespaces that end immediately.
    const PROBE: &str = "ip link add name b type bridge && ip link add name v type veth peer name w && mount -t tmpfs none /mnt && \
                         nft add table inet t";
    let words = unshare_command();
    let output = Command::new(words[0]).args(&words[1..]).args(["sh", "-c", PROBE]).stdin(Stdio::null()).output();
    match output {
        Ok(output) if output.status.success() => None,
        Ok(output) => {
            let said = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
            Some(format!("this machine does not allow new namespaces: {said}"))
        }
        Err(error) => Some(format!("{}: {error}", words[0])),
    }
}

/// Runs a program until it ends.
///
/// # Errors
/// If the program fails. The error contains the command line and the program's output.
pub fn run_command(words: &[&str], input: &str) -> Result<(), String> {
    let failed = |what: String| format!("{}: {what}", words.join(" "));
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| failed(error.to_string()))?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(input.as_bytes()).map_err(|error| failed(error.to_string()))?;
    }
    let output = child.wait_with_output().map_err(|error| failed(error.to_string()))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_string())),
    }
}

/// Creates the network switch that connects all nodes. `own` are the addresses of the clients, the KMS and the
/// collectors.
///
/// # Errors
/// If one of the programs fails.
pub fn create_switch(own: &[IpAddr]) -> Result<(), String> {
    run_command(&["ip", "link", "set", "lo", "up"], "")?;
    run_command(&["ip", "link", "add", SWITCH, "type", "bridge"], "")?;
    for address in own {
        run_command(&["ip", "address", "add", &format!("{address}/16"), "dev", SWITCH], "")?;
    }
    run_command(&["ip", "link", "set", SWITCH, "up"], "")
}

/// Mounts an in-memory file system of this size.
///
/// # Errors
/// If `mount` fails.
pub fn mount_tmpfs(at: &Path, bytes: u64) -> Result<(), String> {
    std::fs::create_dir_all(at).map_err(|error| format!("{}: {error}", at.display()))?;
    run_command(
        &["mount", "-t", "tmpfs", "-o", &format!("size={bytes},mode=755"), "holdfast-chaos", &at.display().to_string()],
        "",
    )
}

/// Network of one machine. It exists as long as the process `holder`.
pub struct Machine {
    holder: Child,
    /// Program that slows the links down, if the scenario needs it.
    link: Option<Child>,
}

impl Machine {
    /// Creates a machine with its own network and connects it to the switch.
    ///
    /// # Errors
    /// If one of the programs fails.
    pub fn new(name: &str, address: IpAddr) -> Result<Machine, String> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sleep", "infinity"]).stdin(Stdio::null()).stdout(Stdio::null());
        let holder = command.spawn().map_err(|error| format!("unshare: {error}"))?;
        let machine = Machine { holder, link: None };
        machine.wait_for_network()?;
        let (pid, outside) = (machine.holder.id().to_string(), format!("to-{name}"));
        run_command(&["ip", "link", "add", &outside, "type", "veth", "peer", "name", INSIDE, "netns", &pid], "")?;
        run_command(&["ip", "link", "set", &outside, "master", SWITCH, "up"], "")?;
        machine.run_command(&["ip", "link", "set", "lo", "up"], "")?;
        machine.set_connected(true)?;
        machine.set_address(address)?;
        Ok(machine)
    }

    /// Waits for the new network, which `unshare` creates shortly after its start.
    fn wait_for_network(&self) -> Result<(), String> {
        let network = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/net")).ok();
        let (ours, from) = (network("self"), Instant::now());
        while from.elapsed() < Duration::from_secs(10) {
            let theirs = network(&self.holder.id().to_string());
            if theirs.is_some() && theirs != ours {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        Err("unshare: no network within ten seconds".to_string())
    }

    /// Returns the command that runs a program on this machine, without the program itself.
    pub fn nsenter_command(&self) -> [String; 2] {
        ["nsenter".to_string(), format!("--net=/proc/{}/ns/net", self.holder.id())]
    }

    /// Runs a program on this machine until it ends.
    ///
    /// # Errors
    /// See [`run_command`].
    pub fn run_command(&self, words: &[&str], input: &str) -> Result<(), String> {
        let entrance = self.nsenter_command();
        let all: Vec<&str> = entrance.iter().map(String::as_str).chain(words.iter().copied()).collect();
        run_command(&all, input)
    }

    /// Connects the machine to the switch, or disconnects it.
    ///
    /// # Errors
    /// If `ip` fails.
    pub fn set_connected(&self, plugged: bool) -> Result<(), String> {
        self.run_command(&["ip", "link", "set", INSIDE, if plugged { "up" } else { "down" }], "")
    }

    /// Redirects the machine's connections to other servers through a program that can slow them down (`link.rs`). The
    /// file `delays` contains the delays.
    ///
    /// # Errors
    /// If `nft` fails, or if the program does not start.
    pub fn start_link_proxy(&mut self, delays: &Path, seed: u64) -> Result<(), String> {
        let own = std::env::current_exe().map_err(|error| error.to_string())?;
        let [enter, network] = self.nsenter_command();
        let mut command = Command::new(enter);
        command.arg(network).arg(own).args(["link", "--seed", &seed.to_string(), "--delays"]).arg(delays);
        self.link = Some(command.stdin(Stdio::null()).spawn().map_err(|error| format!("link: {error}"))?);
        self.run_command(&["nft", "-f", "-"], &crate::slow_link::redirect_rules())
    }

    /// Replaces the address of the machine.
    ///
    /// # Errors
    /// If `ip` fails.
    pub fn set_address(&self, address: IpAddr) -> Result<(), String> {
        self.run_command(&["ip", "address", "flush", "dev", INSIDE], "")?;
        self.run_command(&["ip", "address", "add", &format!("{address}/16"), "dev", INSIDE], "")
    }

    /// Drops incoming messages. `lost` contains the sender's address, and how many of a million messages are dropped.
    ///
    /// # Errors
    /// If `nft` fails.
    pub fn set_packet_loss(&self, lost: &[(IpAddr, u64)]) -> Result<(), String> {
        self.run_command(&["nft", "-f", "-"], &firewall_rules(lost))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for child in [Some(&mut self.holder), self.link.as_mut()].into_iter().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Returns all firewall rules of a machine. They replace the previous rules in one step.
fn firewall_rules(lost: &[(IpAddr, u64)]) -> String {
    let rule = |(from, millionths): &(IpAddr, u64)| match millionths {
        1_000_000.. => format!("    ip saddr {from} drop\n"),
        _ => format!("    ip saddr {from} numgen random mod 1000000 < {millionths} drop\n"),
    };
    let rules: String = lost.iter().filter(|(_, millionths)| *millionths > 0).map(rule).collect();
    format!(
        "table inet chaos\ndelete table inet chaos\ntable inet chaos {{\n  chain input {{\n    \
         type filter hook input priority 0\n{rules}  }}\n}}\n"
    )
}

/// Name of the switch.
const SWITCH: &str = "switch";
/// Name of the network interface on each machine.
const INSIDE: &str = "eth0";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn firewall_rules_drop_messages_of_cut_and_lossy_links() {
        let from = |last| IpAddr::from([10, 0, 1, last]);
        let text = firewall_rules(&[(from(2), 1_000_000), (from(3), 50_000), (from(4), 0)]);
        assert!(text.contains("    ip saddr 10.0.1.2 drop\n"), "{text}");
        assert!(text.contains("    ip saddr 10.0.1.3 numgen random mod 1000000 < 50000 drop\n"), "{text}");
        assert!(!text.contains("10.0.1.4"), "{text}");
    }
}
