//! Shows the progress of long operations. A line on the terminal says what the command waits for and for how long,
//! and how much is done if that is known. Nothing is printed if standard error is not a terminal.

use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, interval_at};

/// Counts the bytes or steps that have been processed.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    done: AtomicU64,
    /// Total number of bytes; 0 if unknown.
    all: AtomicU64,
}

impl Progress {
    /// Sets the total number of bytes.
    pub fn set_total(&self, bytes: u64) {
        self.0.all.store(bytes, Ordering::Relaxed);
    }

    /// Adds bytes that have been processed.
    pub fn add(&self, bytes: usize) {
        self.0.done.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    fn percent(&self) -> Option<usize> {
        let (done, all) = (self.0.done.load(Ordering::Relaxed), self.0.all.load(Ordering::Relaxed));
        let percent = done.min(all).saturating_mul(100).checked_div(all)?;
        usize::try_from(percent).ok()
    }
}

/// Waits for `work`. If it takes long, a terminal shows `what`.
pub async fn with_spinner<T>(what: &str, work: impl Future<Output = T>) -> T {
    with_progress_bar(what, &Progress::default(), work).await
}

/// Like [`with_spinner`], for work that counts its progress.
pub async fn with_progress_bar<T>(what: &str, progress: &Progress, work: impl Future<Output = T>) -> T {
    if !std::io::stderr().is_terminal() {
        return work.await;
    }
    let started = Instant::now();
    let mut ticks = interval_at(started + PATIENCE, STEP);
    let mut work = std::pin::pin!(work);
    for step in 0.. {
        tokio::select! {
            biased;
            done = &mut work => {
                if step > 0 {
                    draw("\r\x1b[K");
                }
                return done;
            }
            _ = ticks.tick() => {
                let text = match progress.percent() {
                    Some(percent) => format_progress_bar(what, percent, started.elapsed()),
                    None => format_spinner(what, step, started.elapsed()),
                };
                draw(&format!("\r{text}\x1b[K"));
            }
        }
    }
    work.await
}

fn draw(text: &str) {
    let mut stderr = std::io::stderr().lock();
    let _ = stderr.write_all(text.as_bytes()).and_then(|()| stderr.flush());
}

/// Formats `[  ====    ] Waiting for the server, 3 s`. The duration is unknown, so the bar only moves.
fn format_spinner(what: &str, step: usize, elapsed: Duration) -> String {
    let ways = BAR_COLUMNS - BAR.len();
    let at = match step % (2 * ways) {
        there if there <= ways => there,
        back => 2 * ways - back,
    };
    format!("[{}{BAR}{}] {what}, {} s", " ".repeat(at), " ".repeat(ways - at), elapsed.as_secs())
}

/// Formats `[=======             ] Restoring the snapshot, 35 %, 3 s`.
fn format_progress_bar(what: &str, percent: usize, elapsed: Duration) -> String {
    let full = BAR_COLUMNS * percent / 100;
    let (done, left) = ("=".repeat(full), " ".repeat(BAR_COLUMNS - full));
    format!("[{done}{left}] {what}, {percent} %, {} s", elapsed.as_secs())
}

const PATIENCE: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(100);
const BAR: &str = "====";
const BAR_COLUMNS: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_moves_back_and_forth() {
        let bar = |step| format_spinner("Moving", step, Duration::from_secs(3));
        assert_eq!(bar(0), "[====                ] Moving, 3 s");
        assert_eq!(bar(2), "[  ====              ] Moving, 3 s");
        assert_eq!(bar(16), "[                ====] Moving, 3 s");
        assert_eq!(bar(17), "[               ==== ] Moving, 3 s");
        assert_eq!(bar(31), bar(1));
        assert_eq!(bar(32), bar(0));
    }

    #[test]
    fn a_known_share_fills_the_bar() {
        let progress = Progress::default();
        assert_eq!(progress.percent(), None);
        progress.set_total(200);
        progress.add(71);
        assert_eq!(progress.percent(), Some(35));
        assert_eq!(
            format_progress_bar("Reading", 35, Duration::from_secs(3)),
            "[=======             ] Reading, 35 %, 3 s"
        );
        // A log may grow while it is read.
        progress.add(1000);
        assert_eq!(progress.percent(), Some(100));
        assert_eq!(
            format_progress_bar("Reading", 100, Duration::from_secs(4)),
            "[====================] Reading, 100 %, 4 s"
        );
    }

    #[tokio::test]
    async fn returns_the_result_of_the_work() {
        assert_eq!(with_spinner("x", async { 7 }).await, 7);
    }
}
