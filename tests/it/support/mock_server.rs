//! Runs our client against a server with prepared answers, to test its requests and its output without a cluster.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use tempfile::TempDir;

/// A server that sends the answers in order and keeps the requests.
pub struct MockServer {
    /// `http://127.0.0.1:port`.
    pub address: String,
    requests: Arc<Mutex<Vec<String>>>,
}

/// Result of a command.
#[derive(Debug)]
pub struct CommandOutput {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
    /// The received requests with headers and body.
    pub requests: Vec<String>,
}

impl MockServer {
    /// Starts a server with these answers, each a status and a body. Each answer uses its own connection.
    pub fn start(answers: &[(u16, &str)]) -> MockServer {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = format!("http://{}", listener.local_addr().expect("an address"));
        let answers: Vec<(u16, String)> = answers.iter().map(|(status, body)| (*status, body.to_string())).collect();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let theirs = Arc::clone(&seen);
        // The thread ends with the test's process.
        std::thread::spawn(move || {
            for (status, body) in answers {
                let Ok((mut stream, _)) = listener.accept() else { return };
                let mut reader = BufReader::new(&stream);
                let (mut head, mut length) = (String::new(), 0);
                while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head).is_ok_and(|count| count > 0) {
                    let line = head.lines().last().unwrap_or_default().to_ascii_lowercase();
                    if let Some(value) = line.strip_prefix("content-length:") {
                        length = value.trim().parse().unwrap_or(0);
                    }
                }
                let mut sent = vec![0; length];
                let _ = reader.read_exact(&mut sent);
                theirs.lock().expect("no panic").push(format!("{head}{}", String::from_utf8_lossy(&sent)));
                let answer = format!(
                    "HTTP/1.1 {status} x\r\nContent-Length: {}\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n{body}",
                    body.len()
                );
                let _ = stream.write_all(answer.as_bytes());
            }
        });
        MockServer { address, requests: seen }
    }

    /// Returns the received requests with headers and body.
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("no panic").clone()
    }

    /// Runs our client under the name `vault`, with these words and only these environment variables.
    #[track_caller]
    pub fn run(&self, args: &[&str], env: &[(&str, &str)]) -> CommandOutput {
        self.run_with_stdin(args, env, Stdio::null())
    }

    /// Does the same as [`MockServer::run`] with this file as standard input.
    #[track_caller]
    pub fn run_with_stdin(&self, args: &[&str], env: &[(&str, &str)], input: impl Into<Stdio>) -> CommandOutput {
        let home = TempDir::new().expect("a folder");
        let link = home.path().join("vault");
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_holdfast"), &link).expect("a link");
        let mut command = Command::new(link);
        command
            .args(args)
            .env_clear()
            .envs(super::NO_METADATA)
            .env("HOME", home.path())
            .env("VAULT_ADDR", &self.address);
        command.env("VAULT_TOKEN", "root").envs(env.iter().copied()).stdin(input);
        let output = command.output().expect("the client runs");
        CommandOutput {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            requests: std::mem::take(&mut *self.requests.lock().expect("no panic")),
        }
    }
}

impl CommandOutput {
    /// Returns the methods and paths of the requests.
    pub fn request_lines(&self) -> Vec<&str> {
        self.requests.iter().map(|request| request.split(" HTTP/1.1").next().unwrap_or_default()).collect()
    }
}
