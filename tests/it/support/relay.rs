//! A TCP relay on loopback in front of a cluster port, which stands for a load balancer and for the line between sites.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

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
        Relay::start_with_latency(Duration::ZERO).await
    }

    /// The latency applies to each direction.
    pub async fn start_with_latency(latency: Duration) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let ((passage, allowed), (target, address)) = (watch::channel(RelayMode::All), watch::channel(String::new()));
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if *allowed.borrow() == RelayMode::All {
                    tokio::spawn(forward_connection(client, address.borrow().clone(), latency, allowed.clone()));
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

async fn forward_connection(
    mut client: TcpStream,
    address: String,
    latency: Duration,
    mut allowed: watch::Receiver<RelayMode>,
) {
    let Ok(mut server) = TcpStream::connect(address).await else { return };
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    let copy = async {
        tokio::try_join!(copy_delayed(from_client, to_server, latency), copy_delayed(from_server, to_client, latency))
    };
    tokio::select! {
        biased;
        _ = allowed.wait_for(|passage| *passage == RelayMode::Nothing) => {}
        _ = copy => {}
    }
}

/// Reads ahead while earlier data waits, so that the delays do not add up.
async fn copy_delayed(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, latency: Duration) -> std::io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(256);
    let read = async move {
        loop {
            let mut chunk = Vec::with_capacity(16 << 10);
            if from.read_buf(&mut chunk).await? == 0 || sender.send((Instant::now() + latency, chunk)).await.is_err() {
                return Ok(());
            }
        }
    };
    let write = async {
        while let Some((due, chunk)) = in_flight.recv().await {
            tokio::time::sleep_until(due).await;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
