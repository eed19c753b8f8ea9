//! A TCP relay on loopback in front of a cluster port, which stands for a load balancer and for the line between sites.

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// What the relay lets through.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RelayMode {
    All,
    /// Only connections that exist already, like a balancer that has taken the node out of its pool.
    Established,
    Nothing,
}

/// The relay stops when it is dropped.
pub struct Relay {
    pub port: u16,
    mode: watch::Sender<RelayMode>,
    target: watch::Sender<String>,
    task: tokio::task::JoinHandle<()>,
}

impl Relay {
    pub async fn start() -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let ((passage, allowed), (target, address)) = (watch::channel(RelayMode::All), watch::channel(String::new()));
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if *allowed.borrow() == RelayMode::All {
                    tokio::spawn(forward_connection(client, address.borrow().clone(), allowed.clone()));
                }
            }
        });
        Relay { port, mode: passage, target, task }
    }

    pub fn set_target(&self, address: String) {
        self.target.send_replace(address);
    }

    pub fn target(&self) -> String {
        self.target.borrow().clone()
    }

    pub fn set_mode(&self, passage: RelayMode) {
        self.mode.send_replace(passage);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn forward_connection(mut client: TcpStream, address: String, mut allowed: watch::Receiver<RelayMode>) {
    let Ok(mut server) = TcpStream::connect(address).await else { return };
    tokio::select! {
        biased;
        _ = allowed.wait_for(|passage| *passage == RelayMode::Nothing) => {}
        _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
    }
}
