//! The targets of devices.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;

use super::chain_state::{ChainState, SignerSlot};
use super::file::LogFile;
use super::pieces::{PIECE_BYTES, concat_lines, is_long, report_piece};
use super::queue::QueuedLine;
use super::socket::{Address, Socket};
use super::syslog::SyslogFormat;
use crate::audit::options::{Options, Target};
use holdfast_base::runtime::disk::StandardStream;
use holdfast_base::runtime::{Offload, Pool, Runtime, UnixTime};

/// Target of a device.
pub(super) enum Sink {
    File(LogFile, Offload),
    Standard(StandardStream, Offload),
    Socket(Socket, Option<SyslogFormat>),
}

impl Sink {
    pub(super) fn new(options: &Options, signer: &SignerSlot, runtime: &Runtime) -> Sink {
        let socket = |address| Socket::new(runtime.clone(), address, options.write_timeout);
        match &options.target {
            Target::File(file) => {
                let chained = options.chain.then(|| ChainState::new(signer.clone(), &options.prefix));
                Sink::File(LogFile::new(runtime.disk.for_audit_logs(), file, chained), runtime.offload.clone())
            }
            Target::StandardOutput => Sink::Standard(StandardStream::Output, runtime.offload.clone()),
            Target::StandardError => Sink::Standard(StandardStream::Error, runtime.offload.clone()),
            Target::Discard => Sink::Standard(StandardStream::Null, runtime.offload.clone()),
            Target::Tcp(address) => Sink::Socket(socket(Address::Tcp(address.clone())), None),
            Target::Tls(address, tls) => Sink::Socket(socket(Address::Tls(address.clone(), tls.clone())), None),
            Target::Udp(address) => Sink::Socket(socket(Address::Udp(address.clone())), None),
            Target::Unix(path) => Sink::Socket(socket(Address::Unix(vec![path.clone()])), None),
            Target::Syslog { facility, tag, rfc5424, socket: path } => {
                let paths = path.clone().map_or_else(|| SYSLOG_SOCKETS.map(PathBuf::from).to_vec(), |path| vec![path]);
                let frame = SyslogFormat { facility: *facility, tag: tag.clone(), rfc5424: *rfc5424 };
                Sink::Socket(socket(Address::Unix(paths)), Some(frame))
            }
        }
    }

    /// Returns whether a write that times out must still be awaited, because it continues in a thread.
    pub(super) fn is_uncancellable(&self) -> bool {
        matches!(self, Sink::File(..) | Sink::Standard(..))
    }

    /// Returns how many of the first lines to write at once. A socket gets a long line alone, and each line alone after
    /// a failure. So a line that the receiver refuses holds no other line back.
    pub(super) fn lines_per_write(&self, lines: &[QueuedLine], is_retry: bool) -> usize {
        match self {
            Sink::Socket(..) if is_retry => 1,
            Sink::Socket(..) => lines.iter().take_while(|line| !is_long(&line.text)).count().max(1),
            _ => lines.len(),
        }
    }

    pub(super) fn is_interrupted(&self) -> bool {
        matches!(self, Sink::Socket(socket, _) if socket.is_interrupted())
    }

    pub(super) fn reopen(&mut self) {
        if let Sink::File(file, _) = self {
            file.reopen();
        }
    }

    /// Returns the address of a socket; empty for other targets.
    pub(super) fn address(&self) -> String {
        if let Sink::Socket(socket, _) = self { socket.address() } else { String::new() }
    }

    /// Checks that lines could be written, without writing one.
    pub(super) async fn check_writable(&mut self, now: UnixTime) -> io::Result<()> {
        match self {
            Sink::File(file, _) => match file.linked_stream().await {
                Some(_) => Ok(()),
                None => file.check_writable(now).await,
            },
            Sink::Socket(socket, _) => socket.connect().await,
            Sink::Standard(..) => Ok(()),
        }
    }

    /// Writes lines. Returns how many were written, and the error of the next one.
    pub(super) async fn write(
        &mut self,
        lines: &[Bytes],
        now: UnixTime,
        progress: &Arc<Notify>,
    ) -> (usize, io::Result<()>) {
        let all = |result: io::Result<()>| (if result.is_ok() { lines.len() } else { 0 }, result);
        match self {
            Sink::File(file, offload) => all(match file.linked_stream().await {
                Some(stream) => write_to_stream(stream, offload, lines, progress).await,
                None => file.write(lines, now).await,
            }),
            Sink::Standard(stream, offload) => all(write_to_stream(*stream, offload, lines, progress).await),
            Sink::Socket(socket, None) => socket.write(lines, progress).await,
            Sink::Socket(socket, Some(frame)) => {
                let framed: Vec<Bytes> = lines.iter().map(|line| frame.format_message(line, now)).collect();
                socket.write(&framed, progress).await
            }
        }
    }
}

async fn write_to_stream(
    stream: StandardStream,
    offload: &Offload,
    lines: &[Bytes],
    progress: &Arc<Notify>,
) -> io::Result<()> {
    if stream == StandardStream::Null {
        return Ok(());
    }
    let (text, progress) = (concat_lines(lines), Arc::clone(progress));
    let write = move || match stream {
        StandardStream::Error => write_pieces(io::stderr().lock(), &text, &progress),
        _ => write_pieces(io::stdout().lock(), &text, &progress),
    };
    offload.run(Pool::Audit, write).await
}

fn write_pieces(mut out: impl Write, text: &[u8], progress: &Notify) -> io::Result<()> {
    for piece in text.chunks(PIECE_BYTES) {
        out.write_all(piece)?;
        report_piece(piece, progress);
    }
    out.flush()
}

/// Sockets of the system log. The first that exists is used.
const SYSLOG_SOCKETS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];
