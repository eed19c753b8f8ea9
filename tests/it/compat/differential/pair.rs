//! Runs Holdfast beside OpenBao and Vault.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::table::Request;
use crate::support::http::send_raw;
use crate::support::ports::Ports;
use crate::support::{HttpResponse, Node, bao, find_program, poll_until};

pub struct Pair {
    /// OpenBao, except after [`Pair::with_vault_alone`].
    pub peer: Side,
    /// The real Vault, if the test asks for it and it is installed.
    pub vault: Option<Side>,
    pub own: Side,
    processes: Vec<Child>,
    _own_process: Node,
    _ports: Ports,
    _folder: tempfile::TempDir,
}

/// One of the servers.
pub struct Side {
    port: u16,
    /// Values of earlier answers, by name.
    pub saved_values: BTreeMap<String, String>,
}

/// The answers of all servers to one request.
pub struct Answers {
    pub peer: HttpResponse,
    pub vault: Option<HttpResponse>,
    pub own: HttpResponse,
}

impl Pair {
    /// Starts OpenBao and Holdfast in development mode: unsealed, with only KV v2 at `secret/`.
    pub fn start(name: &str) -> Pair {
        Pair::develop(name, bao::binary(), None)
    }

    /// Like [`Pair::start`], but also starts Vault.
    pub fn with_vault(name: &str) -> Pair {
        Pair::develop(name, bao::binary(), find_program("vault"))
    }

    /// Like [`Pair::start`], with Vault in the place of OpenBao.
    pub fn with_vault_alone(name: &str, vault: &Path) -> Pair {
        Pair::develop(name, vault, None)
    }

    fn develop(name: &str, peer: &Path, vault: Option<PathBuf>) -> Pair {
        let mut pair = Pair::spawn(name, peer, vault, |port, _, _| {
            let listen = format!("-dev-listen-address=127.0.0.1:{port}");
            ["-dev", "-dev-root-token-id=root", "-dev-no-store-token", &listen].map(String::from).to_vec()
        });
        let output = |name: &str| std::fs::read_to_string(pair._folder.path().join(name)).unwrap_or_default();
        pair.peer.take_over("the peer", || output("peer"));
        if let Some(vault) = &mut pair.vault {
            vault.take_over("Vault", || output("Vault"));
        }
        let node = &pair._own_process;
        pair.own.take_over("Holdfast", || node.log());
        pair
    }

    /// Starts all with storage in memory and without initialising them.
    pub fn start_new(name: &str, with_vault: bool) -> Pair {
        let vault = if with_vault { find_program("vault") } else { None };
        let pair = Pair::spawn(name, bao::binary(), vault, |port, folder, is_vault| {
            // The peers disable these endpoints by default, each in its own way.
            let (mut open, mut access) = ("", "");
            if is_vault {
                access = "enable_unauthenticated_access = [\"rekey\", \"generate-root\"]\n";
            } else {
                open =
                    "  disable_unauthed_rekey_endpoints = false\n  disable_unauthed_generate_root_endpoints = false\n";
            }
            let listener =
                format!("listener \"tcp\" {{\n  address = \"127.0.0.1:{port}\"\n  tls_disable = true\n{open}}}\n");
            let addresses =
                format!("api_addr = \"http://127.0.0.1:{port}\"\ncluster_addr = \"http://127.0.0.1:{}\"\n", port + 1);
            let file = folder.join(format!("{port}.hcl"));
            let text = format!("storage \"inmem\" {{}}\ndisable_mlock = true\n{access}{listener}{addresses}");
            std::fs::write(&file, text).expect("a file");
            vec![format!("-config={}", file.display())]
        });
        for side in [&pair.peer, &pair.own].into_iter().chain(&pair.vault) {
            poll_until("it answers", 30, || {
                (side.ask("GET", "/v1/sys/seal-status", &[], "").status == 200).then_some(())
            });
        }
        pair
    }

    /// Starts all with the arguments for their ports. The last parameter of `args` is true for Vault.
    fn spawn(name: &str, peer: &Path, vault: Option<PathBuf>, args: impl Fn(u16, &Path, bool) -> Vec<String>) -> Pair {
        let folder = tempfile::tempdir().expect("a folder");
        let mut ports = Ports::reserve();
        // The cluster port is the next one after the API port.
        let mut two = || (ports.next(), ports.next());
        let (own_port, own_cluster) = two();
        let mut processes = Vec::new();
        let mut start = |name: &str, program: &Path| {
            let (port, _) = two();
            let output = File::create(folder.path().join(name)).expect("a file");
            let mut command = Command::new(program);
            command
                .env_clear()
                .envs(crate::support::NO_METADATA)
                .env("PATH", "/usr/bin:/bin")
                .env("HOME", folder.path())
                .current_dir(folder.path());
            command.arg("server").args(args(port, folder.path(), name == "Vault")).stdin(Stdio::null());
            command.stdout(output.try_clone().expect("a file")).stderr(output);
            processes.push(command.spawn().expect("the peer starts"));
            Side { port, saved_values: BTreeMap::new() }
        };
        let peer = start("peer", peer);
        let vault = vault.map(|vault| start("Vault", &vault));
        let mut node = Node::new(name, folder.path().join("own"), own_port, own_cluster);
        let args = args(own_port, folder.path(), false);
        node.spawn(&args.iter().map(String::as_str).collect::<Vec<_>>());
        let own = Side { port: own_port, saved_values: BTreeMap::new() };
        Pair { peer, vault, own, processes, _own_process: node, _ports: ports, _folder: folder }
    }

    /// Sends a request to all and returns their answers.
    pub fn ask(&self, request: &Request) -> Answers {
        std::thread::scope(|scope| {
            let peer = scope.spawn(|| self.peer.send(request));
            let vault = self.vault.as_ref().map(|vault| scope.spawn(|| vault.send(request)));
            let own = self.own.send(request);
            let vault = vault.map(|answer| answer.join().expect("an answer"));
            Answers { peer: peer.join().expect("an answer"), vault, own }
        })
    }

    /// Keeps the values that later requests need.
    pub fn keep(&mut self, request: &Request, answers: &Answers) {
        self.peer.keep(request, &answers.peer);
        self.own.keep(request, &answers.own);
        if let (Some(vault), Some(answer)) = (&mut self.vault, &answers.vault) {
            vault.keep(request, answer);
        }
    }

    /// Gives all servers values for `{{name}}`.
    pub fn give(&mut self, values: &BTreeMap<String, String>) {
        for side in [&mut self.peer, &mut self.own].into_iter().chain(&mut self.vault) {
            side.saved_values.extend(values.clone());
        }
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Side {
    /// Waits until the server is ready, and reads the root token and the unseal key from its output.
    fn take_over(&mut self, name: &str, output: impl Fn() -> String) {
        let key = poll_until(&format!("{name} serves"), 30, || {
            let text = output();
            let key = text.lines().find_map(|line| line.trim().strip_prefix("Unseal Key: "))?.to_string();
            let mount =
                send_raw(self.port, &self.bytes("GET", "/v1/secret/config", &[("X-Vault-Token", "root")], "")).ok()?;
            (mount.status == 200).then_some(key)
        });
        self.saved_values.insert("unseal_key".into(), key);
        self.saved_values.insert("root".into(), "root".into());
    }

    fn keep(&mut self, request: &Request, answer: &HttpResponse) {
        let body = answer.json();
        for (name, pointer) in &request.keep {
            let value = match body.pointer(pointer) {
                Some(serde_json::Value::String(text)) => text.clone(),
                Some(other) => other.to_string(),
                None => format!("no-{name}"),
            };
            self.saved_values.insert(name.clone(), value);
        }
    }

    fn send(&self, request: &Request) -> HttpResponse {
        let (method, path) = request.line();
        let token = self.fill(&request.token);
        let headers: Vec<(&str, String)> = (!token.is_empty())
            .then_some(("X-Vault-Token", token))
            .into_iter()
            .chain(request.headers.iter().map(|(name, value)| (name.as_str(), self.fill(value))))
            .collect();
        let headers: Vec<(&str, &str)> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        self.ask(method, &self.fill(&path), &headers, &self.fill(&request.body))
    }

    /// Returns the address of the API.
    pub fn address(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Sends a request. Returns an answer with status 0 if there is none.
    pub fn ask(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> HttpResponse {
        send_raw(self.port, &self.bytes(method, path, headers, body)).unwrap_or_default()
    }

    fn bytes(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Vec<u8> {
        let mut head = format!("{method} {path} HTTP/1.1\r\nHost: 127.0.0.1:{}\r\nConnection: close\r\n", self.port);
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        if !body.is_empty() || matches!(method, "POST" | "PUT" | "PATCH") {
            head.push_str(&format!("Content-Length: {}\r\n", body.len()));
        }
        format!("{head}\r\n{body}").into_bytes()
    }

    /// Returns the text with names replaced by the values of earlier answers.
    pub fn fill(&self, text: &str) -> String {
        let mut text = text.to_string();
        for (name, value) in &self.saved_values {
            text = text.replace(&format!("{{{{{name}}}}}"), value);
        }
        text
    }

    /// Returns the text with values of earlier answers replaced by their names, the opposite of [`Side::fill`].
    pub fn unfill(&self, text: &str) -> String {
        let mut text = text.to_string();
        for (name, value) in self.saved_values.iter().filter(|(_, value)| value.len() >= 8) {
            text = text.replace(value.as_str(), &format!("{{{{{name}}}}}"));
        }
        text
    }
}
