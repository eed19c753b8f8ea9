//! Socket targets: streams or datagrams. Reconnects after the receiver was gone.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;

use super::pieces::{PIECE_BYTES, concat_lines, is_too_long, report_piece};
use super::resend_buffer::{GAUGE_PAUSE, ResendBuffer};
use crate::audit::options::TlsTarget;
use holdfast_base::runtime::net::{AckGauge, DatagramSocket, Stream};
use holdfast_base::runtime::{Network, Runtime};
use holdfast_outbound::tls::{self, TlsFiles};

/// Address of a receiver.
#[derive(Clone, Debug)]
pub(super) enum Address {
    /// `HOST:PORT`, TCP.
    Tcp(String),
    /// `HOST:PORT`, TCP with TLS.
    Tls(String, TlsTarget),
    /// `HOST:PORT`, UDP.
    Udp(String),
    /// Unix socket; datagrams if the socket supports them.
    Unix(Vec<PathBuf>),
}

enum Connection {
    Stream(Stream),
    Datagrams(DatagramSocket),
}

/// A connection that is opened again after it breaks.
pub(super) struct Socket {
    runtime: Runtime,
    address: Address,
    connection: Option<Connection>,
    /// Whether the last try had a connection, and did not send all its lines.
    is_interrupted: bool,
    /// Whether the receiver has closed the last connection. It may close each one without reading.
    was_closed: bool,
    /// Whether the connection is a UDP socket that has sent nothing yet. Only a datagram can provoke a refusal.
    is_untried: bool,
    /// Time for which a doubtful connection must stay open before it gets lines.
    probation: Duration,
    write_timeout: Duration,
    unacknowledged: Box<ResendBuffer>,
}

const PROBATION: Duration = Duration::from_millis(250);

/// Time after two deadlines for which a silent connection is kept. A new one may then reach another host.
const SILENCE_MAX: Duration = Duration::from_secs(15);

impl Socket {
    pub(super) fn new(runtime: Runtime, address: Address, write_timeout: Duration) -> Socket {
        let probation = PROBATION.min(write_timeout / 4);
        Socket {
            runtime,
            address,
            connection: None,
            is_interrupted: false,
            was_closed: false,
            is_untried: false,
            probation,
            write_timeout,
            unacknowledged: Box::new(ResendBuffer::new()),
        }
    }

    /// Returns whether the last write failed although the receiver had accepted the connection.
    pub(super) fn is_interrupted(&self) -> bool {
        self.is_interrupted
    }

    /// Returns the address for error messages.
    pub(super) fn address(&self) -> String {
        match &self.address {
            Address::Tcp(address) | Address::Tls(address, _) | Address::Udp(address) => address.clone(),
            Address::Unix(paths) => {
                paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" or ")
            }
        }
    }

    /// Returns the lines that ended connections may not have delivered, and the number of such lines that are given up.
    pub(super) fn take_undelivered(&mut self) -> (Vec<Bytes>, usize) {
        if self.connection.is_none() {
            self.unacknowledged.replace_gauge(None);
        }
        self.unacknowledged.take_orphans()
    }

    /// Returns when to ask again, if written lines still wait for their acknowledgement. After a reset, nobody can tell.
    pub(super) fn next_reading(&mut self) -> Option<Duration> {
        self.unacknowledged.has_lines().then_some(GAUGE_PAUSE)
    }

    /// Waits while the receiver's host does not acknowledge earlier lines, so that the caller's deadline covers them.
    pub(super) async fn connect(&mut self) -> io::Result<()> {
        while let Some(Connection::Stream(stream)) = &mut self.connection {
            let silence = self.unacknowledged.silence();
            if is_closed_by_peer(stream) {
                (self.connection, self.was_closed) = (None, true);
            } else if silence <= self.write_timeout / 4 {
                break;
            } else if silence > self.write_timeout.saturating_mul(2).saturating_add(SILENCE_MAX) {
                self.connection = None;
            } else {
                tokio::time::sleep(GAUGE_PAUSE).await;
            }
        }
        if self.connection.is_none() {
            let mut connection = self.open().await?;
            // In TLS 1.3, the receiver judges our certificate only after our side of the handshake has ended.
            let is_doubtful = self.was_closed || matches!(self.address, Address::Tls(..));
            if is_doubtful
                && let Connection::Stream(stream) = &mut connection
                && let Ok(error) = tokio::time::timeout(self.probation, wait_for_close(stream)).await
            {
                return Err(add_address(&self.address(), &error));
            }
            (self.connection, self.was_closed) = (Some(connection), false);
            self.is_untried = matches!(self.address, Address::Udp(_));
        }
        Ok(())
    }

    async fn open(&mut self) -> io::Result<Connection> {
        let net = &self.runtime.net;
        let watch = |(stream, gauge)| {
            self.unacknowledged.replace_gauge(gauge);
            Connection::Stream(stream)
        };
        let opened = match &self.address {
            Address::Tcp(address) => net.connect_with_gauge(address).await.map(watch),
            Address::Tls(address, target) => connect_tls(&self.runtime, address, target).await.map(watch),
            Address::Udp(address) => net.connect_datagram(address).await.map(Connection::Datagrams),
            Address::Unix(paths) => return connect_unix(net, paths).await,
        };
        opened.map_err(|error| add_address(&self.address(), &error))
    }

    /// Sends lines. Returns how many were sent, and the error of the next one. If a stream breaks, reconnects and sends
    /// the whole batch once more. So a line may arrive twice, but never in part on the new connection. Notifies
    /// `progress` after each [`PIECE_BYTES`].
    pub(super) async fn write(&mut self, lines: &[Bytes], progress: &Notify) -> (usize, io::Result<()>) {
        let mut sent = 0;
        for last in [false, true] {
            let result = self.try_write(&lines[sent..], &mut sent, progress).await;
            match result {
                Ok(()) => return (sent, Ok(())),
                Err(error) if last || is_too_long(&error) => return (sent, Err(error)),
                Err(_) => self.connection = None,
            }
        }
        (sent, Ok(()))
    }

    async fn try_write(&mut self, lines: &[Bytes], sent: &mut usize, progress: &Notify) -> io::Result<()> {
        self.is_interrupted = false;
        self.connect().await?;
        self.is_interrupted = true;
        let sending = self.send(lines, sent, progress).await;
        self.is_interrupted = sending.is_err();
        // The caller recognizes a line that is too long by the original error.
        sending.map_err(|error| if is_too_long(&error) { error } else { add_address(&self.address(), &error) })
    }

    async fn send(&mut self, lines: &[Bytes], sent: &mut usize, progress: &Notify) -> io::Result<()> {
        // Take the connection out while writing, so that it closes if this future is dropped. The receiver never
        // gets half a line.
        let Some(mut connection) = self.connection.take() else { return Err(io::ErrorKind::NotConnected.into()) };
        match &mut connection {
            Connection::Stream(stream) => {
                for piece in concat_lines(lines).chunks(PIECE_BYTES) {
                    stream.write_all(piece).await?;
                    report_piece(piece, progress);
                }
                stream.flush().await?;
                self.unacknowledged.add(lines);
                *sent += lines.len();
            }
            Connection::Datagrams(datagrams) => {
                for line in lines {
                    datagrams.send(line.clone()).await?;
                    if std::mem::take(&mut self.is_untried) {
                        tokio::time::sleep(self.probation).await;
                    }
                    datagrams.take_error()?;
                    *sent += 1;
                }
            }
        }
        self.connection = Some(connection);
        Ok(())
    }
}

/// Adds the address to an error.
fn add_address(address: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{address}: {error}"))
}

/// Connects with TLS. Reads the certificate files each time, because they may have been replaced.
async fn connect_tls(runtime: &Runtime, address: &str, target: &TlsTarget) -> io::Result<(Stream, Option<AckGauge>)> {
    let files = TlsFiles {
        ca_cert: target.ca_file.clone(),
        ca_cert_bytes: target.ca_pem.clone().map(String::into_bytes),
        client_cert: target.cert_file.clone(),
        client_key: target.key_file.clone(),
        ..TlsFiles::default()
    };
    let config = tls::build_config(runtime, &files).await.map_err(io::Error::other)?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = target.server_name.as_deref().unwrap_or(host);
    let (stream, gauge) = runtime.net.connect_with_gauge(address).await?;
    Ok((tls::connect(config, name, stream).await.map_err(io::Error::other)?, gauge))
}

/// Connects to the first socket that accepts datagrams or a connection. The error has the reason for each path.
async fn connect_unix(net: &Network, paths: &[PathBuf]) -> io::Result<Connection> {
    let (mut kind, mut reasons) = (io::ErrorKind::NotFound, Vec::new());
    for path in paths {
        let mut failed = match net.connect_unix_datagram(path).await {
            Ok(datagrams) => return Ok(Connection::Datagrams(datagrams)),
            Err(error) => error,
        };
        match net.connect_unix(path).await {
            Ok(stream) => return Ok(Connection::Stream(stream)),
            // Nothing listens at this path: keep the earlier error.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => failed = error,
        }
        if failed.kind() != io::ErrorKind::NotFound {
            kind = failed.kind();
        }
        reasons.push(format!("{}: {failed}", path.display()));
    }
    Err(io::Error::new(kind, reasons.join("; ")))
}

fn is_closed_by_peer(stream: &mut Stream) -> bool {
    wait_for_close(stream).now_or_never().is_some()
}

/// Returns the reason when the receiver has closed the connection. Ignores data that it sends.
async fn wait_for_close(stream: &mut Stream) -> io::Error {
    let mut unread = [0; 512];
    loop {
        match stream.read(&mut unread).await {
            Ok(0) => return io::Error::other("the receiver has closed the connection at once"),
            Ok(_) => {}
            Err(error) => return error,
        }
    }
}
