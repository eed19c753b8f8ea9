//! Collects what the listeners report: answers by status, failed handshakes and certificates. A request does nothing
//! else for the journal.

use std::collections::BTreeMap;

use super::event::{HandshakeFailure, Slot};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::sync::Mutex;

/// The status for a request whose client left before the answer, as in the logs of nginx.
pub(super) const ABANDONED: u16 = 499;

/// The status for a request whose client left during its upload, which is no failure of the server.
const INCOMPLETE: u16 = 400;

#[derive(Default)]
pub struct AnswerCounters {
    pub(super) reads: AnswerCounter,
    pub(super) writes: AnswerCounter,
    pub(super) others: AnswerCounter,
    pub(super) services: AnswerCounter,
    pub(super) failed_handshakes: Mutex<BTreeMap<HandshakeFailure, u32>>,
    /// The expiry of each listener's certificate, by the listener's address.
    pub(super) certificates: Mutex<BTreeMap<String, i64>>,
}

impl AnswerCounters {
    /// Begins to count an HTTP request. `sys/` is counted apart, because a health check also succeeds during an outage.
    pub fn begin_request(&self, method: &str, url_path: &str) -> PendingAnswer<'_> {
        let is_data = url_path.strip_prefix("/v1/").is_some_and(|path| !path.starts_with("sys/"));
        match method {
            "GET" | "LIST" | "SCAN" if is_data => self.reads.begin(),
            "POST" | "PUT" | "PATCH" | "DELETE" if is_data => self.writes.begin(),
            _ => self.others.begin(),
        }
    }

    pub fn count_failed_handshake(&self, reason: HandshakeFailure) {
        *self.failed_handshakes.lock().entry(reason).or_default() += 1;
    }

    pub fn set_certificate(&self, listener: String, expires: i64) {
        self.certificates.lock().insert(listener, expires);
    }

    /// Counts the result of a backend's call to another service.
    pub(crate) fn count_service_call<T>(&self, result: &Result<T>) {
        self.services.begin().finish(match result {
            Ok(_) => 200,
            Err(Error::Unavailable(_) | Error::Unknown(_)) => 503,
            Err(_) => 400,
        });
    }
}

#[derive(Default)]
pub(super) struct AnswerCounter(Mutex<AnswerCounts>);

#[derive(Default)]
struct AnswerCounts {
    by_status: BTreeMap<u16, u64>,
    running: u64,
    was_running: bool,
}

impl AnswerCounter {
    fn begin(&self) -> PendingAnswer<'_> {
        self.0.lock().running += 1;
        PendingAnswer { counter: self, status: None, is_uploading: false }
    }

    /// Moves the counts since the last call to `totals`, and returns their summary.
    pub(super) fn drain(&self, totals: &mut BTreeMap<u16, u64>, is_success: fn(u16) -> bool) -> Slot {
        let mut counts = self.0.lock();
        let has_waited = counts.was_running && counts.running > 0 && counts.by_status.is_empty();
        let mut slot = if has_waited { Slot::Waiting } else { Slot::Idle };
        counts.was_running = counts.running > 0;
        for (status, count) in std::mem::take(&mut counts.by_status) {
            *totals.entry(status).or_default() += count;
            if is_success(status) {
                slot = slot.merge(Slot::Succeeded);
            } else if status >= ABANDONED {
                slot = slot.merge(Slot::Failed);
            }
        }
        slot
    }
}

/// A running request. If it is dropped without a status, it counts as abandoned by its client.
pub struct PendingAnswer<'a> {
    counter: &'a AnswerCounter,
    status: Option<u16>,
    is_uploading: bool,
}

impl PendingAnswer<'_> {
    /// A request does not count as waiting while the server waits for its body. Otherwise one slow client, even without
    /// a token, would look like an outage.
    pub fn set_uploading(&mut self, is_uploading: bool) {
        match (std::mem::replace(&mut self.is_uploading, is_uploading), is_uploading) {
            (false, true) => self.counter.0.lock().running -= 1,
            (true, false) => self.counter.0.lock().running += 1,
            _ => {}
        }
    }

    pub fn finish(mut self, status: u16) {
        self.status = Some(status);
        drop(self);
    }
}

impl Drop for PendingAnswer<'_> {
    fn drop(&mut self) {
        let mut counts = self.counter.0.lock();
        counts.running -= u64::from(!self.is_uploading);
        let status = self.status.unwrap_or(if self.is_uploading { INCOMPLETE } else { ABANDONED });
        *counts.by_status.entry(status).or_default() += 1;
    }
}
