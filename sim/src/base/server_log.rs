//! The log lines of a run's servers. They are kept until the end of the run to search them for secrets, and printed on
//! request.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::runtime::{Handle, Id};
pub use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

thread_local! {
    /// The name of the host of each runtime.
    static SPEAKERS: RefCell<HashMap<Id, Arc<str>>> = RefCell::default();
}

/// Puts this name before all log lines of the present runtime. turmoil's span has the name too, but creating it for
/// each host and step would cost more than the step itself.
pub fn set_current_host(name: &Arc<str>) {
    SPEAKERS.with_borrow_mut(|speakers| speakers.insert(Handle::current().id(), Arc::clone(name)));
}

/// Returns the name of the host that runs now.
pub fn current_host() -> Option<Arc<str>> {
    SPEAKERS.with_borrow(|speakers| speakers.get(&Handle::try_current().ok()?.id()).cloned())
}

/// The log of all servers in this process. Clones share it.
#[derive(Clone, Default)]
pub struct ServerLog(Arc<Mutex<Vec<u8>>>);

impl ServerLog {
    /// Keeps all log lines from now on, with the node's name. Lines from the level `show` on also go to standard error.
    pub fn capture(show: Option<LevelFilter>) -> ServerLog {
        let log = ServerLog::default();
        let (kept, level) = (log.clone(), show.unwrap_or(LevelFilter::INFO));
        let subscriber = tracing_subscriber::fmt().without_time().with_ansi(false).with_max_level(level);
        let writer = move || LineWriter { log: kept.clone(), is_printed: show.is_some() };
        let without_turmoil = Targets::new().with_default(level).with_target("turmoil", LevelFilter::OFF);
        // A process has one log. A second run in the same process is a mistake that other checks find.
        let _ = subscriber.with_writer(writer).finish().with(without_turmoil).try_init();
        log
    }

    /// Returns the whole log.
    pub fn bytes(&self) -> Vec<u8> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Destination of one line.
struct LineWriter {
    log: ServerLog,
    is_printed: bool,
}

impl Write for LineWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = [current_host().as_deref().unwrap_or("world").as_bytes(), b" ", bytes].concat();
        self.log.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(&line);
        if self.is_printed {
            // The logger would report an error with a macro that panics.
            let _ = io::stderr().write_all(&line);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn log_lines_are_kept() {
        let log = ServerLog::default();
        let mut lines = LineWriter { log: log.clone(), is_printed: false };
        lines.write_all(b"a line\n").unwrap();
        set_current_host(&Arc::from("n1"));
        lines.write_all(b"another\n").unwrap();
        assert_eq!(log.bytes(), b"world a line\nn1 another\n");
    }
}
