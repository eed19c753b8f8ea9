//! Tidy: removes expired certificates, revocations, issuers and ACME accounts, on request or at intervals. It commits
//! after each page, so that a new active node continues where the previous one stopped.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::authority::Authority;
use super::role::merge_request_fields;
use super::{acme, crl, store};
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::{Call, MountTxn, json};
use holdfast_base::runtime::{Entropy, UnixTime};

/// Options of a tidy run. The fields have the names of the API.
#[derive(Clone, Serialize, Deserialize)]
#[serde(default)]
struct Options {
    acme_account_safety_buffer: u64,
    /// Whether to run automatically, and how long after the last run.
    enabled: bool,
    interval_duration: u64,
    issuer_safety_buffer: u64,
    maintain_stored_certificate_counts: bool,
    max_startup_backoff_duration: u64,
    min_startup_backoff_duration: u64,
    page_size: i64,
    pause_duration: String,
    publish_stored_certificate_count_metrics: bool,
    revoked_safety_buffer: u64,
    safety_buffer: u64,
    tidy_acme: bool,
    tidy_cert_store: bool,
    tidy_expired_issuers: bool,
    tidy_invalid_certs: bool,
    tidy_move_legacy_ca_bundle: bool,
    tidy_revoked_cert_issuer_associations: bool,
    tidy_revoked_certs: bool,
}

/// Options of `config/auto-tidy` that do not apply to a single run.
const OF_AUTO: [&str; 6] = [
    "enabled",
    "interval_duration",
    "maintain_stored_certificate_counts",
    "max_startup_backoff_duration",
    "min_startup_backoff_duration",
    "publish_stored_certificate_count_metrics",
];

/// State of the running or last tidy run.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct TidyRun {
    options: Options,
    /// Parts that are not finished, and the last name that was checked in the first of them.
    left: Vec<TidyPart>,
    after: String,
    started: Option<UnixTime>,
    finished: Option<UnixTime>,
    is_cancelled: bool,
    certificates: usize,
    revoked: usize,
    accounts: usize,
    acme: acme::TidyCounts,
    /// End of the run before this one.
    previous_finished: Option<UnixTime>,
    /// End of the startup backoff that delays the next automatic run. It is stored, so that frequent restarts cannot
    /// delay that run forever.
    next_not_before: Option<UnixTime>,
}

/// A kind of record to tidy.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum TidyPart {
    Certificates,
    Revoked,
    Issuers,
    Acme,
}

const DAY: u64 = 24 * 3600;

impl Default for Options {
    fn default() -> Options {
        Options {
            acme_account_safety_buffer: 30 * DAY,
            enabled: false,
            interval_duration: DAY / 2,
            issuer_safety_buffer: 365 * DAY,
            maintain_stored_certificate_counts: false,
            max_startup_backoff_duration: 900,
            min_startup_backoff_duration: 300,
            page_size: 1000,
            pause_duration: "0s".into(),
            publish_stored_certificate_count_metrics: false,
            revoked_safety_buffer: 3 * DAY,
            safety_buffer: 3 * DAY,
            tidy_acme: false,
            tidy_cert_store: false,
            tidy_expired_issuers: false,
            tidy_invalid_certs: false,
            tidy_move_legacy_ca_bundle: false,
            tidy_revoked_cert_issuer_associations: false,
            tidy_revoked_certs: false,
        }
    }
}

impl Options {
    /// Returns the parts to tidy. Ignores flags for data that only older servers left behind.
    fn parts(&self) -> Vec<TidyPart> {
        let parts = [
            (self.tidy_cert_store, TidyPart::Certificates),
            (self.tidy_revoked_certs, TidyPart::Revoked),
            (self.tidy_expired_issuers, TidyPart::Issuers),
            (self.tidy_acme, TidyPart::Acme),
        ];
        parts.into_iter().filter(|(asked, _)| *asked).map(|(_, part)| part).collect()
    }

    fn draw_startup_backoff(&self, entropy: &Entropy) -> Duration {
        let spread = self.max_startup_backoff_duration.saturating_sub(self.min_startup_backoff_duration);
        Duration::from_secs(self.min_startup_backoff_duration + entropy.next_u64() % spread.saturating_add(1))
    }

    fn selects_nothing(&self) -> bool {
        let of_others =
            self.tidy_invalid_certs || self.tidy_move_legacy_ca_bundle || self.tidy_revoked_cert_issuer_associations;
        self.parts().is_empty() && !of_others
    }
}

/// Returns the options with the fields of the request.
fn update_options(own: &Options, request: &Request) -> Result<Options> {
    let unread = |error: serde_json::Error| Error::invalid(format!("invalid settings: {error}"));
    let Value::Object(mut fields) = serde_json::to_value(own).map_err(unread)? else {
        return Err(Error::Internal("the settings are not an object".into()));
    };
    merge_request_fields(&mut fields, request)?;
    for field in ["safety_buffer", "revoked_safety_buffer", "issuer_safety_buffer", "acme_account_safety_buffer"] {
        if fields.get(field).and_then(Value::as_u64) == Some(0) {
            return Err(Error::invalid(format!("{field} must be greater than zero")));
        }
    }
    let mut changed: Options = serde_json::from_value(Value::Object(fields)).map_err(unread)?;
    let is_given = |field: &str| request.data.get(field).is_some_and(|value| !value.is_null());
    if is_given("safety_buffer") && !is_given("revoked_safety_buffer") {
        changed.revoked_safety_buffer = changed.safety_buffer;
    }
    if changed.pause_duration.is_empty() {
        changed.pause_duration = Options::default().pause_duration;
    }
    Ok(changed)
}

pub(super) async fn begin(mut call: Call<'_>) -> Result<Response> {
    let request = call.request;
    let mut options = update_options(&Options::default(), request)?;
    options.tidy_revoked_certs |= request.flag("tidy_revocation_list")?.unwrap_or(false);
    let accepted = |text: &str| Ok(Response { accepted: true, ..Response::empty() }.warn(text));
    if options.selects_nothing() {
        return accepted(&format!("Manual tidy requested but no tidy operations were set. {NOTHING}"));
    }
    let last: Option<TidyRun> = json::get(call.txn, RUN).await?;
    if last.as_ref().is_some_and(|run| run.finished.is_none()) {
        return accepted("Tidy operation already in progress.");
    }
    let mut run = TidyRun::new(options, last.as_ref(), call.now);
    // Finish small parts, of one page, at once.
    for _ in 0..run.left.len() {
        if !run.tidy_next_page(&mut call).await? {
            break;
        }
    }
    json::put(call.txn, RUN, &run);
    accepted("Tidy operation successfully started. It runs in the background; read tidy-status for its state.")
}

impl TidyRun {
    fn new(options: Options, last: Option<&TidyRun>, now: UnixTime) -> TidyRun {
        let left = options.parts();
        let finished = left.is_empty().then_some(now);
        let previous_finished = last.and_then(|run| run.finished);
        TidyRun { left, options, started: Some(now), finished, previous_finished, ..TidyRun::default() }
    }

    /// Tidies one page. Returns whether this finished a part.
    async fn tidy_next_page(&mut self, call: &mut Call<'_>) -> Result<bool> {
        let Some(part) = self.left.first().copied() else { return Ok(true) };
        let buffer = Duration::from_secs(match part {
            TidyPart::Certificates => self.options.safety_buffer,
            TidyPart::Revoked => self.options.revoked_safety_buffer,
            TidyPart::Issuers => self.options.issuer_safety_buffer,
            TidyPart::Acme => self.options.acme_account_safety_buffer,
        });
        let (removed, next) = match part {
            TidyPart::Certificates => crl::tidy(call, store::CERTS, &self.after, buffer).await?,
            TidyPart::Revoked => crl::tidy(call, crl::REVOKED, &self.after, buffer).await?,
            TidyPart::Issuers => (remove_expired_issuers(call, buffer).await?, None),
            TidyPart::Acme => acme::tidy(call, &self.after, buffer, &mut self.acme).await?,
        };
        match part {
            TidyPart::Certificates => self.certificates += removed,
            TidyPart::Revoked => self.revoked += removed,
            TidyPart::Acme => self.accounts += removed,
            TidyPart::Issuers => {}
        }
        let ended = next.is_none();
        if ended {
            self.left.remove(0);
        }
        self.after = next.unwrap_or_default();
        if self.left.is_empty() {
            self.finished = Some(call.now);
        }
        Ok(ended)
    }
}

async fn load_active_run(txn: &mut dyn MountTxn) -> Result<Option<TidyRun>> {
    let run: Option<TidyRun> = json::get(txn, RUN).await?;
    Ok(run.filter(|run| run.finished.is_none()))
}

/// Cancels the running tidy run.
pub(super) async fn cancel(call: Call<'_>) -> Result<Response> {
    match load_active_run(call.txn).await? {
        None => Ok(Response::empty().warn("Tidy operation cannot be cancelled as none is currently running.")),
        Some(run) => {
            let run = TidyRun { finished: Some(call.now), is_cancelled: true, ..run };
            json::put(call.txn, RUN, &run);
            Ok(Response::data(run_to_json(&run)))
        }
    }
}

/// Returns the state of the last tidy run.
pub(super) async fn status(mut call: Call<'_>) -> Result<Response> {
    let run: Option<TidyRun> = json::get(call.txn, RUN).await?;
    let mut shown = match run {
        Some(run) => run_to_json(&run),
        None => {
            let Value::Object(known) = run_to_json(&TidyRun::default()) else { return Err(Error::Unsupported) };
            let mut shown = Value::Object(known.into_iter().map(|(name, _)| (name, Value::Null)).collect());
            shown["state"] = json!("Inactive");
            shown
        }
    };
    let auto: Options = json::get(call.txn, AUTO).await?.unwrap_or_default();
    if auto.maintain_stored_certificate_counts {
        for (field, folder) in
            [("current_cert_store_count", store::CERTS), ("current_revoked_cert_count", crl::REVOKED)]
        {
            let count = count_records(&mut call, folder).await?;
            shown[field] = json!(count);
        }
    }
    Ok(Response::data(shown))
}

/// Counts by listing, because all requests that issue a certificate would conflict on a stored counter.
async fn count_records(call: &mut Call<'_>, folder: &str) -> Result<usize> {
    let (mut count, mut after) = (0, String::new());
    loop {
        let mut names = call.txn.list(folder, &after, call.limits.list_page).await?;
        count += names.len();
        let Some(last) = names.pop() else { return Ok(count) };
        after = last;
    }
}

fn run_to_json(run: &TidyRun) -> Value {
    let state = match run.finished {
        Some(_) if run.is_cancelled => "Cancelled",
        Some(_) => "Finished",
        None => "Running",
    };
    let mut shown = serde_json::to_value(&run.options).unwrap_or_default();
    let of_run = json!({
        "state": state,
        "error": null,
        "message": null,
        "time_started": run.started.map(UnixTime::rfc3339),
        "time_finished": run.finished.map(UnixTime::rfc3339),
        "cert_store_deleted_count": run.certificates,
        "revoked_cert_deleted_count": run.revoked,
        "acme_account_deleted_count": run.accounts,
        "acme_orders_deleted_count": run.acme.removed_orders,
        "total_acme_account_count": run.acme.checked_accounts,
        // As in Vault, a manual run counts too: the interval begins at this time.
        "last_auto_tidy_finished": run.finished.or(run.previous_finished).map(UnixTime::rfc3339),
        "current_cert_store_count": null,
        "current_revoked_cert_count": null,
        // Accounts are deleted without a revocation, and every revocation has its issuer.
        "acme_account_revoked_count": 0,
        "missing_issuer_cert_count": 0,
    });
    if let (Some(shown), Value::Object(of_run)) = (shown.as_object_mut(), of_run) {
        shown.retain(|name, _| !OF_AUTO.contains(&name.as_str()));
        shown.extend(of_run);
    }
    shown
}

/// Returns or changes `config/auto-tidy`.
pub(super) async fn serve_auto_tidy_config(call: Call<'_>) -> Result<Response> {
    let mut auto: Options = json::get(call.txn, AUTO).await?.unwrap_or_default();
    let mut warnings = Vec::new();
    if call.request.operation != Operation::Read {
        auto = update_options(&auto, call.request)?;
        if auto.publish_stored_certificate_count_metrics && !auto.maintain_stored_certificate_counts {
            return Err(Error::field(
                "publish_stored_certificate_count_metrics",
                "needs maintain_stored_certificate_counts",
            ));
        }
        if auto.publish_stored_certificate_count_metrics {
            warnings
                .push("This server has no metrics of stored certificates: read the counts at tidy-status.".to_string());
        }
        if auto.enabled && auto.selects_nothing() {
            return Err(Error::invalid(format!("Auto-tidy enabled but no tidy operations were requested. {NOTHING}")));
        }
        json::put(call.txn, AUTO, &auto);
        // A new schedule applies at once.
        call.kept.put(BACKOFF_END, Arc::new(call.now));
        if let Some(run) = json::get::<TidyRun>(call.txn, RUN).await?.filter(|run| run.next_not_before.is_some()) {
            json::put(call.txn, RUN, &TidyRun { next_not_before: None, ..run });
        }
    }
    Ok(Response { warnings, ..Response::data(serde_json::to_value(&auto).unwrap_or_default()) })
}

/// Tidies the next page of the current run, or starts a run that is due. Returns whether more work is left.
pub(super) async fn run_step(mut call: Call<'_>) -> Result<bool> {
    let last: Option<TidyRun> = json::get(call.txn, RUN).await?;
    let mut run = match last {
        Some(run) if run.finished.is_none() => run,
        mut last => {
            let auto: Options = json::get(call.txn, AUTO).await?.unwrap_or_default();
            if !auto.enabled || last.as_mut().is_some_and(|last| delay_next_run(&mut call, &auto, last)) {
                return Ok(false);
            }
            TidyRun::new(auto, last.as_ref(), call.now)
        }
    };
    run.tidy_next_page(&mut call).await?;
    json::put(call.txn, RUN, &run);
    Ok(run.finished.is_none())
}

pub(super) async fn is_idle(call: Call<'_>) -> Result<bool> {
    let last: Option<TidyRun> = json::get(call.txn, RUN).await?;
    let auto: Options = json::get(call.txn, AUTO).await?.unwrap_or_default();
    Ok(!auto.enabled && last.is_none_or(|run| run.finished.is_some()))
}

/// Returns whether the next automatic run must wait for its interval or for the startup backoff. The backoff begins when
/// this node first checks the mount, so that not all mounts tidy at once after an outage.
fn delay_next_run(call: &mut Call<'_>, auto: &Options, last: &mut TidyRun) -> bool {
    let (now, entropy) = (call.now, call.entropy);
    let backoff_end = *call.kept.get_or_make(BACKOFF_END, || now.plus(auto.draw_startup_backoff(entropy)));
    if last.finished.is_some_and(|when| now.abs_diff(when) < Duration::from_secs(auto.interval_duration)) {
        return true;
    }
    if last.next_not_before.is_none() && now < backoff_end {
        last.next_not_before = Some(backoff_end);
        json::put(call.txn, RUN, &*last);
    }
    last.next_not_before.is_some_and(|end| now < end)
}

/// Removes issuers that ended more than `buffer` ago. Their keys are kept.
async fn remove_expired_issuers(call: &mut Call<'_>, buffer: Duration) -> Result<usize> {
    let mut authority = Authority::load(call.txn).await?;
    let now = Duration::from_secs(u64::try_from(call.now.seconds()).unwrap_or(0));
    let mut over = Vec::new();
    for (id, issuer) in &authority.issuers {
        let end = issuer.certificate()?.tbs_certificate.validity.not_after.to_unix_duration();
        if end + buffer < now && *id != authority.default_issuer {
            over.push(id.clone());
        }
    }
    for id in &over {
        authority.issuers.remove(id);
    }
    if !over.is_empty() {
        authority.store(call.txn);
    }
    Ok(over.len())
}

const NOTHING: &str = "Enable at least one of tidy_cert_store, tidy_revoked_certs, tidy_expired_issuers and tidy_acme.";
const RUN: &str = "tidy";
/// Name in the cache of the mount.
const BACKOFF_END: &str = "tidy-backoff-end";
const AUTO: &str = "auto-tidy";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::Pki;
    use holdfast_backend::testing::TestMount;

    #[test]
    fn restarts_delay_a_due_run_once() {
        let mut mount = TestMount::new(Pki);
        let settings = json!({ "enabled": true, "tidy_cert_store": true, "interval_duration": "1h" });
        mount.update("config/auto-tidy", settings).unwrap();
        let steps = [(0, false, true), (60, false, true), (60, true, false), (4, true, false), (11, true, true)];
        for (minutes, restarts, runs) in steps {
            mount.now = mount.now.plus(Duration::from_secs(minutes * 60));
            if restarts {
                mount.restart();
            }
            while mount.tick().unwrap() {}
            let status = mount.read("tidy-status", json!({})).unwrap().data.unwrap();
            assert_eq!(status["last_auto_tidy_finished"] == json!(mount.now.rfc3339()), runs, "{minutes} {restarts}");
        }
    }
}
