//! Runs the lines of a script on a cluster, and notes what they show.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::records::schema::{self, Kind, SEALED_FROM};
use hyper::Method;
use serde_json::{Value, json};

use super::case::Setting;
use super::client::{Answer, Answers, Call, Client};
use super::observation::Observation;
use super::parser::{Action, Script};
use super::read_sets::split_key;
use super::recorder::{LineRecord, Recorder};
use crate::base::outcome::Violation;
use crate::check::leftovers;
use crate::cluster::{Cluster, ClusterChange, ClusterHandle};
use crate::services::iam::owner_of_key;
use crate::world::SimCluster;

pub const NAMESPACE: &str = "tenant";
pub const SNAPSHOT: &str = "sys/storage/raft/snapshot";

/// Start of the names of the values that are no answers of the script's lines.
pub const PROBE: &str = "probe";

/// The pause of the nodes' jobs. Work has ended when no task has passed a point for a few pauses.
pub const JOB_PAUSE: Duration = Duration::from_millis(40);

/// A jump of this length lets the server repeat a rollback or a revocation.
const RETRY_TIME: Duration = Duration::from_secs(330);

/// A jump of this length makes the periodic work of the backends due.
const PERIODIC_TIME: Duration = Duration::from_secs(70);

const LONGEST_JOB_PAUSE: Duration = Duration::from_secs(3);

/// A jump of this length ends each token and lease with an expiry.
const LONGEST_TTL: Duration = Duration::from_secs(800 * 3600);

/// The kinds and folders of records that tell how a run went, not what it has done: an LDAP account rests for a while after an
/// interrupted change, and each try of a request is a use.
const NOTES: [(&str, &str); 2] = [("logical", "resting"), ("core/settings", "last-use")];

/// Shortest word of a script that is searched in records. Random bytes may contain a shorter one.
const WORD_LENGTH_MIN: usize = 7;

pub type StepResult = Result<(), Violation>;

pub struct Session {
    pub script: Arc<Script>,
    pub setting: Setting,
    pub cluster: SimCluster,
    pub recorder: Recorder,
    pub client: Client,
    pub answers: Answers,
    pub observation: Observation,
    /// One for each line so far.
    pub records: Vec<LineRecord>,
    pub root_token: String,
    share: String,
    /// Whether each line must be served, or refused if it says so.
    pub expects_statuses: bool,
    /// Whether the run also waits for jobs that pause after a slow or failed step, and for periodic work. That costs
    /// time, so a case does it only after it has seen a difference.
    pub is_patient: bool,
}

impl Session {
    pub fn new(script: Arc<Script>, setting: Setting, cluster: SimCluster, recorder: Recorder) -> Session {
        let (answers, observation, records, root_token, share) = Default::default();
        let client = Client::new(cluster.clone());
        Session {
            script,
            setting,
            cluster,
            recorder,
            client,
            answers,
            observation,
            records,
            root_token,
            share,
            expects_statuses: true,
            is_patient: false,
        }
    }

    pub async fn set_up(&mut self) -> StepResult {
        let init = self.call(Method::POST, "sys/init", json!({ "secret_shares": 1, "secret_threshold": 1 }));
        let keys = self.send_until(0, &init, Answer::is_success).await?;
        [self.root_token, self.share] =
            ["/root_token", "/keys/0"].map(|field| keys.text(field).unwrap_or_default().into());
        for node in 0..self.cluster.size() {
            self.unseal(node).await?;
        }
        self.client.node = self.cluster.size() - 1;
        if self.setting == Setting::Namespace {
            self.require(&self.call(Method::POST, &format!("sys/namespaces/{NAMESPACE}"), json!({}))).await?;
        }
        self.wait_until_idle().await;
        Ok(())
    }

    pub async fn unseal(&self, node: usize) -> StepResult {
        let unseal = self.call(Method::POST, "sys/unseal", json!({ "key": self.share }));
        self.send_until(node, &unseal, Answer::is_success).await?;
        self.send_until(node, &self.call(Method::GET, "sys/key-status", Value::Null), Answer::is_success)
            .await
            .map(drop)
    }

    pub async fn change(&self, change: ClusterChange) -> StepResult {
        ClusterHandle::new(self.cluster.clone()).apply_change(change).await
    }

    /// Stops the only node with this change, and starts and unseals it.
    pub async fn restart(&mut self, stop: ClusterChange) -> StepResult {
        self.change(stop).await?;
        self.change(ClusterChange::Start(0)).await?;
        self.client.reconnect();
        self.unseal(0).await
    }

    /// Returns when the next leader serves the client's node.
    async fn step_down(&self) -> StepResult {
        self.require(&self.call(Method::POST, "sys/step-down", Value::Null)).await?;
        self.wait_until_idle().await;
        let forwarded = self.call(Method::POST, "sys/tools/random", Value::Null);
        self.send_until(self.client.node, &forwarded, Answer::is_success).await.map(drop)
    }

    /// Returns a request with the root token, for the root namespace.
    pub fn call(&self, method: Method, path: &str, body: Value) -> Call {
        let body = if body.is_null() { Default::default() } else { body.to_string().into() };
        Call { method, path: path.to_string(), token: self.root_token.clone(), body, ..Call::default() }
    }

    /// Moves a request into the namespace of the script.
    pub fn in_namespace(&self, call: Call) -> Call {
        Call { namespace: (self.setting == Setting::Namespace).then_some(NAMESPACE), ..call }
    }

    /// Returns the request of a line, unless an answer that it needs is missing.
    pub fn call_of(&self, index: usize) -> Option<Call> {
        Some(self.in_namespace(self.answers.fill_in(self.script.lines[index].request()?, &self.root_token)?))
    }

    /// Returns the request that restores the present state.
    pub async fn prepare_restore(&self) -> Result<Call, Violation> {
        let snapshot = self.require(&self.call(Method::GET, SNAPSHOT, Value::Null)).await?;
        Ok(Call { body: snapshot.bytes, ..self.call(Method::POST, SNAPSHOT, Value::Null) })
    }

    /// Sends a request from [`Session::prepare_restore`]. Returns the report of the restore.
    pub async fn restore_with_report(&self, restore: &Call) -> Result<Value, Violation> {
        Ok(self.require(&Call { path: format!("{SNAPSHOT}?report=true"), ..restore.clone() }).await?.body)
    }

    /// Restores the undo file that the report of a restore or of an undo names. Returns the report of this undo.
    pub async fn undo(&self, report: &Value) -> Result<Value, Violation> {
        let file = report["data"]["undo_file"].as_str().and_then(|path| path.rsplit('/').next());
        let load = self.call(Method::POST, "sys/storage/raft/history/load", json!({ "undo_file": file }));
        let body = json!({ "snapshot_id": self.require(&load).await?.text("/data/snapshot_id") });
        let restore = self.call(Method::POST, "sys/storage/raft/history/restore", body);
        Ok(self.send_until(0, &restore, Answer::is_success).await?.body)
    }

    pub async fn require(&self, call: &Call) -> Result<Answer, Violation> {
        let answer = self.client.send(call).await;
        if answer.is_success() { Ok(answer) } else { Err(unexpected_status(&call.path, &answer)) }
    }

    async fn send_until(&self, node: usize, call: &Call, is_done: fn(&Answer) -> bool) -> Result<Answer, Violation> {
        let end = tokio::time::Instant::now() + Duration::from_secs(30);
        loop {
            let answer = self.client.send_to(node, call).await;
            if is_done(&answer) {
                return Ok(answer);
            }
            if tokio::time::Instant::now() > end {
                let what = format!("{} still gets status {} after 30 s: {}", call.path, answer.status, answer.body);
                return Err(Violation::liveness("serves-again", what));
            }
            tokio::time::sleep(JOB_PAUSE).await;
        }
    }

    /// Runs the lines from the next one up to `end`, each with its jobs.
    pub async fn run_lines(&mut self, end: usize) -> StepResult {
        for index in self.records.len()..end {
            self.begin_line(index);
            let line = self.script.lines[index].clone();
            let answer = if line.is_rival { None } else { self.perform(index, self.call_of(index)).await };
            let has_worked = self.recorder.has_points() || line.request().is_none();
            if has_worked && self.is_patient {
                tokio::time::sleep(LONGEST_JOB_PAUSE).await;
            }
            if has_worked {
                self.finish_jobs().await?;
            }
            self.records.push(self.recorder.take_line());
            self.note(&format!("line {} ({})", index + 1, summary(&line.text)), answer.as_ref())?;
            if self.expects_statuses && !line.is_rival {
                check_status(&line.text, answer.as_ref(), line.is_refused)?;
            }
            self.keep(index, answer);
            match self.setting {
                Setting::Restarts if has_worked => self.restart(ClusterChange::PowerCut(vec![0])).await?,
                Setting::Restores if has_worked => {
                    self.require(&self.prepare_restore().await?).await?;
                    // The jobs measure the pause from their next round, which must come before a jump.
                    tokio::time::sleep(2 * JOB_PAUSE).await;
                }
                Setting::StepDowns if has_worked => self.step_down().await?,
                _ => {}
            }
            if line.works_once && self.expects_statuses {
                let again = self.perform(index, self.call_of(index)).await;
                check_status(&format!("{}, sent again,", line.text), again.as_ref(), true)
                    .map_err(|violation| Violation { property: "works-once", ..violation })?;
            }
        }
        Ok(())
    }

    pub fn begin_line(&self, index: usize) {
        self.recorder.take_line();
        let text = summary(&self.script.lines[index].text);
        self.cluster.trace().event("world", "world", format_args!("line {}: {text}", index + 1));
    }

    /// Returns `None` if the line lacks an earlier answer.
    pub async fn perform(&self, index: usize, call: Option<Call>) -> Option<Answer> {
        match self.script.lines[index].action {
            Action::Request(_) => return Some(self.client.send(&call?).await),
            Action::Jump(time) => self.cluster.jump_clocks(time),
            Action::Wait(time) => tokio::time::sleep(time).await,
        }
        Some(Answer { status: 204, time: self.client.now(), ..Answer::default() })
    }

    /// Keeps a successful answer for later references and probes.
    pub fn keep(&mut self, index: usize, answer: Option<Answer>) {
        let label = self.script.lines[index].label.clone().unwrap_or_else(|| (index + 1).to_string());
        self.answers.0.extend(answer.filter(Answer::is_success).map(|answer| (label, answer)));
    }

    /// Adds an answer to the observation. No answer may have an expired CRL.
    pub fn note(&mut self, name: &str, answer: Option<&Answer>) -> StepResult {
        let crl = answer.and_then(Answer::crl);
        let value = answer.map(|answer| {
            let (works, revoked) = (self.works(answer), crl.map(|crl| crl.entries));
            json!({ "status": answer.status, "body": answer.body, "works": works, "revoked": revoked })
        });
        self.observation.add(name, value.unwrap_or_default());
        match crl.filter(|crl| crl.is_expired) {
            Some(_) => Err(Violation::safety("valid-until", format!("{name} returns a CRL after its next update"))),
            None => Ok(()),
        }
    }

    /// Returns whether the service accepts the credential in an answer now, if there is one.
    fn works(&self, answer: &Answer) -> Option<bool> {
        let accounts = self.cluster.accounts();
        if let Some((name, password)) = answer.text("/data/username").zip(answer.text("/data/password")) {
            return Some(accounts.accepts_login(name, password));
        }
        let key = answer.text("/data/access_key")?;
        let owner = owner_of_key(key)?;
        let is_known = accounts.providers().access_keys.valid_since(owner, u64::MAX).iter().any(|valid| valid == key);
        Some(accounts.all().iter().find(|user| user.name == owner).map_or(is_known, |user| user.removed_ns.is_none()))
    }

    pub async fn wait_until_idle(&self) {
        let quiet = JOB_PAUSE * if self.script.has_services { 5 } else { 2 };
        let end = tokio::time::Instant::now() + Duration::from_secs(60);
        tokio::time::sleep(quiet).await;
        while self.recorder.idle_time() < quiet && tokio::time::Instant::now() < end {
            tokio::time::sleep(quiet - self.recorder.idle_time()).await;
        }
    }

    /// Waits until no background work is left. Time jumps while the work waits for its next attempt.
    pub async fn finish_jobs(&self) -> StepResult {
        let mut unfinished = Vec::new();
        for round in 0..16 {
            self.wait_until_idle().await;
            let keys = self.stored_keys().await;
            unfinished = leftovers::find_orphan_keys(&keys);
            let is_retried = |key: &&Vec<u8>| [Kind::Intent as u8, Kind::LeaseRetry as u8].contains(&key[0]);
            let retries: Vec<String> = keys.iter().filter(is_retried).map(|key| split_key(key).0.to_string()).collect();
            if unfinished.is_empty() && retries.is_empty() {
                return Ok(());
            }
            match retries.is_empty() || round % 2 == 0 {
                true => tokio::time::sleep(JOB_PAUSE * (1 << (round / 2))).await,
                false => self.cluster.jump_clocks(RETRY_TIME),
            }
            unfinished.extend(retries);
        }
        Err(Violation::safety("leftovers", format!("the jobs leave these records: {}", unfinished.join(", "))))
    }

    /// Lets a patient run wait for all work that is due within two rounds of the periodic work.
    pub async fn settle(&self) -> StepResult {
        for _ in (0..2).filter(|_| self.is_patient) {
            self.cluster.jump_clocks(PERIODIC_TIME);
            tokio::time::sleep(LONGEST_JOB_PAUSE).await;
            self.finish_jobs().await?;
        }
        Ok(())
    }

    async fn stored_keys(&self) -> BTreeSet<Vec<u8>> {
        let Some((state, _)) = self.recorder.store() else { return BTreeSet::new() };
        let keys = state.keys(&[SEALED_FROM], &[0xff], usize::MAX).await.unwrap_or_default();
        keys.into_iter().map(|key| key.to_vec()).collect()
    }

    /// Reads what the lines before `end` have written, and uses what they have got.
    pub async fn probe(&mut self, end: usize) -> StepResult {
        for (name, call) in self.reading_calls(end) {
            let answer = self.client.send(&call).await;
            self.note(&format!("{PROBE} {name}"), Some(&answer))?;
        }
        self.note_state().await;
        Ok(())
    }

    /// Returns the requests of [`Session::probe`], with their names.
    pub fn reading_calls(&self, end: usize) -> Vec<(String, Call)> {
        let mut calls = Vec::new();
        for (index, line) in self.script.lines.iter().enumerate() {
            let Some((request, call)) = line.request().zip(self.call_of(index)) else { continue };
            let name = format!("line {} ({})", index + 1, summary(&line.text));
            // A read with a label creates something, such as an account.
            if request.is_read() && line.label.is_none() && !line.works_once {
                calls.push((name, call));
            } else if !request.is_read() && index < end && !call.path.starts_with(SNAPSHOT) {
                let path = call.path.split('?').next().unwrap_or_default();
                calls.push((format!("GET of {name}"), self.in_namespace(self.call(Method::GET, path, Value::Null))));
            }
        }
        for (label, answer) in &self.answers.0 {
            for (field, path, name) in [
                ("/auth/client_token", "auth/token/lookup", "token"),
                ("/wrap_info/token", "sys/wrapping/lookup", "token"),
                ("/lease_id", "sys/leases/lookup", "lease_id"),
            ] {
                let lookup = |id| self.in_namespace(self.call(Method::POST, path, json!({ name: id })));
                calls.extend(answer.text(field).map(|id| (format!("{path} of {label}"), lookup(id))));
            }
        }
        let mut sent = BTreeSet::new();
        calls.retain(|(_, call)| {
            sent.insert((call.method.to_string(), call.path.clone(), call.token.clone(), call.body.clone()))
        });
        calls
    }

    /// Adds the records and the accounts to the observation. A record is its kind, the words in its key, and the
    /// script's words in its decrypted value.
    pub async fn note_state(&mut self) {
        let is_word = |word: &&str| word.len() >= WORD_LENGTH_MIN;
        let words: BTreeSet<&str> = self.script.text.split(|c: char| !c.is_ascii_lowercase()).filter(is_word).collect();
        let mut shapes = Vec::new();
        if let Some((state, open)) = self.recorder.store() {
            let records = state.scan(&[SEALED_FROM], &[0xff], usize::MAX).await.unwrap_or_default();
            for (key, stored) in records.iter().filter(|(key, _)| !schema::is_site_local(key)) {
                let plain = String::from_utf8_lossy(&open(key, &stored.value).unwrap_or_default()).into_owned();
                let found: Vec<&str> = words.iter().copied().filter(|word| plain.contains(word)).collect();
                let (kind, names) = split_key(key);
                if !names.first().is_some_and(|name| NOTES.contains(&(kind, name))) {
                    shapes.push(format!("{kind} {} [{}]", names.join("/"), found.join(" ")));
                }
            }
        }
        let works: Vec<_> =
            self.answers.0.iter().filter_map(|(label, answer)| Some(json!({ label: self.works(answer)? }))).collect();
        let state = json!({ "shapes": shapes, "accounts": self.live_accounts(), "works": works });
        self.observation.add(format!("{PROBE} of the records"), state);
    }

    pub async fn lease_count(&self) -> usize {
        self.stored_keys().await.iter().filter(|key| key[0] == Kind::Lease as u8).count()
    }

    pub fn live_accounts(&self) -> usize {
        self.cluster.accounts().all().iter().filter(|account| account.removed_ns.is_none()).count()
    }

    /// Jumps beyond all expiries. No lease, no account and no token with an expiry may be left.
    pub async fn expect_clean_end(&self) -> StepResult {
        self.cluster.jump_clocks(LONGEST_TTL);
        let is_expiring = |key: &&Vec<u8>| [Kind::Lease as u8, Kind::TokenExpiry as u8].contains(&key[0]);
        let mut left = (0, 0);
        for round in 0..8 {
            self.finish_jobs().await?;
            left = (self.stored_keys().await.iter().filter(is_expiring).count(), self.live_accounts());
            if left == (0, 0) {
                return Ok(());
            }
            tokio::time::sleep(JOB_PAUSE * (1 << round)).await;
        }
        let what = format!("{} leases or tokens and {} accounts outlive their expiry", left.0, left.1);
        Err(Violation::safety("leftovers", what))
    }

    /// Returns the secrets that the script has got. No file and no log may contain one.
    pub fn secrets(&self) -> Vec<String> {
        let fields =
            ["/auth/client_token", "/wrap_info/token", "/data/password", "/data/secret_id", "/data/client_secret"];
        let given =
            self.answers.0.values().flat_map(|answer| fields.into_iter().filter_map(|field| answer.text(field)));
        given
            .chain([self.root_token.as_str(), &self.share])
            .filter(|secret| secret.len() >= 16)
            .map(str::to_string)
            .collect()
    }
}

pub fn check_status(line: &str, answer: Option<&Answer>, is_refused: bool) -> StepResult {
    let answer =
        answer.ok_or_else(|| Violation::safety("expected-status", format!("`{line}` lacks an earlier answer")))?;
    let is_expected = if is_refused { answer.is_refusal() } else { answer.is_success() };
    if is_expected { Ok(()) } else { Err(unexpected_status(line, answer)) }
}

fn unexpected_status(request: &str, answer: &Answer) -> Violation {
    let error = answer.body.get("errors").unwrap_or(&answer.body["error"]);
    Violation::safety("expected-status", format!("`{}` got status {}: {error}", summary(request), answer.status))
}

/// Returns a line without its body.
pub fn summary(line: &str) -> &str {
    line.split(" {").next().unwrap_or_default()
}
