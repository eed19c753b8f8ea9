//! The broken dependency of a simulated node. Its disk and its network ask here before each call.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use holdfast_base::runtime::Stream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::Sleep;

use super::dependencies::{Failure, Place};
use super::gate::IoGate;

/// Time of each call to a slow disk, and of each write to a slow service.
const SLOW_CALL: Duration = Duration::from_millis(60);
const SLOW_WRITE: Duration = Duration::from_millis(400);

/// An audit device has two seconds for a write.
const LATE_WRITE: Duration = Duration::from_secs(3);

pub const PAGE: &[u8] = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 20\r\n\r\n<html>Welcome</html>";
const FORBIDDEN: &[u8] = b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";

/// PostgreSQL declines TLS, and then refuses the password.
const WRONG_PASSWORD: &[&[u8]] = &[b"N", b"E\0\0\0\x33SFATAL\0C28P01\0Mpassword authentication failed\0\0"];

/// Clones share the outage.
#[derive(Clone, Default)]
pub struct Outage {
    state: Arc<Mutex<OutageState>>,
    /// Closed while the outage lasts.
    end: IoGate,
}

#[derive(Default)]
struct OutageState {
    broken: Option<(Place, Failure)>,
    was_hit: bool,
}

impl Outage {
    pub fn begin(&self, place: Place, failure: Failure) {
        *self.state() = OutageState { broken: Some((place, failure)), was_hit: false };
        self.end.close();
    }

    pub fn end(&self) {
        self.state().broken = None;
        self.end.open();
    }

    pub fn lasts(&self) -> bool {
        self.end.is_closed()
    }

    /// Returns whether any call has met the failure.
    pub fn was_hit(&self) -> bool {
        self.state().was_hit
    }

    /// Delays or fails a call to a file.
    pub(super) async fn pass_disk_call(&self, path: &Path, call: &str, needs_space: bool) -> io::Result<()> {
        let applies = |place, failure| match (place, failure) {
            (Place::Folder(folder), Failure::Full) => needs_space && path.starts_with(folder),
            (Place::Folder(folder), Failure::NoInodes) => needs_space && call == "open" && path.starts_with(folder),
            (Place::Folder(folder), Failure::Late) => call == "write" && path.starts_with(folder),
            (Place::Folder(folder), _) => path.starts_with(folder),
            _ => false,
        };
        match self.meet(applies) {
            Some(Failure::Slow) => tokio::time::sleep(SLOW_CALL).await,
            Some(Failure::Late) => tokio::time::sleep(LATE_WRITE).await,
            Some(Failure::Hung) => self.end.wait_until_open().await,
            Some(Failure::Error) => return Err(rustix::io::Errno::IO.into()),
            Some(Failure::Full | Failure::NoInodes) => return Err(rustix::io::Errno::NOSPC.into()),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn is_full(&self, path: &Path) -> bool {
        self.meet(|place, failure| {
            failure == Failure::Full && matches!(place, Place::Folder(folder) if path.starts_with(folder))
        })
        .is_some()
    }

    /// Opens a connection by `connect`, unless the failure takes its place. A later outage reaches this connection too.
    pub async fn connect(
        self,
        address: String,
        connect: impl Future<Output = io::Result<Stream>>,
    ) -> io::Result<Stream> {
        match self.meet_address(&address) {
            Some(Failure::Unresolved) => {
                return Err(io::Error::other("failed to lookup address information: Name or service not known"));
            }
            Some(Failure::Refused) => return Err(io::ErrorKind::ConnectionRefused.into()),
            Some(Failure::Silent) => self.end.wait_until_open().await,
            Some(Failure::Deaf) => {
                let (ours, unread) = tokio::io::duplex(4096);
                tokio::spawn(async move {
                    self.end.wait_until_open().await;
                    drop(unread);
                });
                return Ok(Box::new(ours));
            }
            Some(Failure::WrongAnswer) => return Ok(answer_with(&[PAGE])),
            Some(Failure::ExpiredCredential) if address.ends_with(":5432") => return Ok(answer_with(WRONG_PASSWORD)),
            Some(Failure::ExpiredCredential) => return Ok(answer_with(&[FORBIDDEN])),
            _ => {}
        }
        Ok(Box::new(ExposedStream { inner: connect.await?, address, outage: self, delay: None }))
    }

    fn meet_address(&self, address: &str) -> Option<Failure> {
        self.meet(|place, _| matches!(place, Place::Address(text) if address.contains(text)))
    }

    fn meet(&self, applies: impl FnOnce(Place, Failure) -> bool) -> Option<Failure> {
        let mut state = self.state();
        let (_, failure) = state.broken.filter(|(place, failure)| applies(*place, *failure))?;
        state.was_hit = true;
        Some(failure)
    }

    fn state(&self) -> MutexGuard<'_, OutageState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns a connection to a service that gives these answers, whatever it is asked.
pub fn answer_with(answers: &'static [&'static [u8]]) -> Stream {
    let (ours, mut theirs) = tokio::io::duplex(1 << 20);
    tokio::spawn(async move {
        for answer in answers {
            if theirs.read(&mut [0; 4096]).await? > 0 {
                tokio::time::sleep(Duration::from_millis(2)).await;
                theirs.write_all(answer).await?;
            }
        }
        io::Result::Ok(())
    });
    Box::new(ours)
}

struct ExposedStream {
    inner: Stream,
    address: String,
    outage: Outage,
    delay: Option<Pin<Box<Sleep>>>,
}

impl AsyncRead for ExposedStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl AsyncWrite for ExposedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.outage.meet_address(&self.address) {
            None => {}
            Some(Failure::Silent | Failure::Deaf) => ready!(self.outage.end.poll_open(cx)),
            Some(Failure::Slow) => {
                ready!(self.delay.get_or_insert_with(|| Box::pin(tokio::time::sleep(SLOW_WRITE))).as_mut().poll(cx))
            }
            Some(_) => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.delay.take_if(|delay| delay.is_elapsed());
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
