//! Replaces the unseal shares as a careful operator does: the operator has the new shares before they become valid. If
//! the active node dies meanwhile, the driver finds out which shares are valid.

use std::ops::Range;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::api::{PAUSE, SHARES, THRESHOLD, json_strings};
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::base::rng::SeededRng;
use crate::cluster::ClusterChange;
use crate::cluster::http::HttpResponse;

/// Time after the start of the verification at which nodes are killed.
const DYING: Range<Duration> = Duration::ZERO..Duration::from_millis(20);

/// Number of failed verifications after which the operator checks whether the load prevents a rekey.
const ATTEMPTS_UNDER_LOAD: u32 = 20;

/// The paths below which the unseal shares are replaced: without a token, and with one.
pub(super) const UNSEAL_FORMS: [&str; 2] = ["/v1/sys/rekey", "/v1/sys/rotate/root"];
/// The same for recovery shares.
const RECOVERY_FORMS: [&str; 2] = ["/v1/sys/rekey-recovery-key", "/v1/sys/rotate/recovery"];

/// Result of an attempt to create new shares with the present ones.
pub(super) enum RekeyOutcome {
    /// New shares, which become valid once they are verified.
    New(Vec<String>),
    /// The present shares are invalid: the new ones have become valid.
    OldSharesInvalid,
    /// The attempt was lost with its active node.
    AttemptLost,
}

impl Driver {
    /// Creates new shares, which are not valid yet.
    pub(super) async fn make_shares(&mut self) -> StepResult {
        for _ in 0..100 {
            match self.try_rekey(&self.keys.shares).await? {
                RekeyOutcome::New(shares) => {
                    self.keys.invalid_shares = shares;
                    return Ok(());
                }
                RekeyOutcome::OldSharesInvalid => {
                    return Err(Violation::safety("one-set-of-shares", "the valid shares were refused"));
                }
                RekeyOutcome::AttemptLost => tokio::time::sleep(PAUSE).await,
            }
        }
        Err(Violation::liveness("serves-again", "no new shares could be created"))
    }

    async fn try_rekey(&self, shares: &[String]) -> Result<RekeyOutcome, Violation> {
        let active = self.wait_active(Duration::from_secs(30)).await;
        let active = active.map_err(|what| Violation::liveness("serves-again", what))?;
        Ok(self.try_rekey_at(active, self.rekey_path(active).await, shares).await)
    }

    /// Returns the path below which this run replaces the cluster's shares.
    pub(super) async fn rekey_path(&self, active: usize) -> &'static str {
        let has_kms = match self.has_kms() {
            Some(has_kms) => has_kms,
            None => self.seal_status(active).await["recovery_seal"] == json!(true),
        };
        let forms = if has_kms { RECOVERY_FORMS } else { UNSEAL_FORMS };
        // The free operator leaves attempts of the first form behind, and only one attempt may be under way.
        forms[if self.operator.is_free { 0 } else { SeededRng::new(self.cluster.seed(), "rekey").index(forms.len()) }]
    }

    pub(super) async fn try_rekey_at(&self, active: usize, form: &str, shares: &[String]) -> RekeyOutcome {
        let path = format!("{form}/init");
        let _ = self.call(active, Method::DELETE, &path, None).await;
        let wanted = json!({"secret_shares": SHARES, "secret_threshold": THRESHOLD, "require_verification": true});
        let begun = json_body(self.call(active, Method::PUT, &path, Some(wanted)).await);
        let last = json_body(self.submit_shares(active, &format!("{form}/update"), shares, &begun["nonce"]).await);
        match last["complete"] == json!(true) {
            true => RekeyOutcome::New(json_strings(&last["keys"])),
            false if last["errors"].to_string().contains("invalid key") => RekeyOutcome::OldSharesInvalid,
            false => RekeyOutcome::AttemptLost,
        }
    }

    /// Finds out which of these sets of shares is valid at the primary, and keeps that one.
    pub(super) async fn keep_valid_shares(&mut self, sets: &[Vec<String>]) -> StepResult {
        for shares in sets.iter().rev() {
            for _ in 0..100 {
                match self.try_rekey(shares).await? {
                    RekeyOutcome::New(void) => {
                        (self.keys.shares, self.keys.invalid_shares) = (shares.clone(), void);
                        return Ok(());
                    }
                    RekeyOutcome::OldSharesInvalid => break,
                    RekeyOutcome::AttemptLost => tokio::time::sleep(PAUSE).await,
                }
            }
        }
        Err(Violation::safety("one-set-of-shares", "the primary accepts none of the shares that the operator got"))
    }

    /// Verifies the new shares, which makes them valid. The nodes `dying` are killed meanwhile.
    pub(super) async fn replace_shares(&mut self, mut dying: Vec<usize>) -> StepResult {
        let mut key_term = None;
        for attempt in 0..100 {
            if self.verify_new_shares(std::mem::take(&mut dying)).await {
                return Ok(());
            }
            // A rekey waits two seconds for an absent node, and is refused if the encryption key rotates meanwhile. The
            // seed may have lowered `key_uses` so far that the load causes a rotation in every attempt.
            if attempt >= ATTEMPTS_UNDER_LOAD {
                let present = self.read_as_root("sys/key-status").await?.body["data"]["term"].as_u64();
                if std::mem::replace(&mut key_term, present).is_some_and(|former| Some(former) < present) {
                    self.stop_load().await;
                }
            }
            // It is unknown which shares are valid now: only valid shares can start another rekey.
            match self.try_rekey(&self.keys.shares).await? {
                RekeyOutcome::New(shares) => self.keys.invalid_shares = shares,
                RekeyOutcome::OldSharesInvalid => {
                    self.keys.swap_shares();
                    return Ok(());
                }
                RekeyOutcome::AttemptLost => tokio::time::sleep(PAUSE).await,
            }
        }
        Err(Violation::liveness("serves-again", "the new shares could not be verified"))
    }

    async fn verify_new_shares(&mut self, dying: Vec<usize>) -> bool {
        let Some(active) = self.active_node().await else { return false };
        let path = &format!("{}/verify", self.rekey_path(active).await);
        let nonce = json_body(self.call(active, Method::GET, path, None).await)["nonce"].clone();
        let (moment, hands) = (self.draw.duration(&DYING), self.cluster.clone());
        let kill = async {
            if !dying.is_empty() {
                tokio::time::sleep(moment).await;
                // The result does not matter: the answers of the verification show what happened.
                let _ = hands.apply_change(ClusterChange::Crash(dying)).await;
            }
        };
        let (last, ()) = tokio::join!(self.submit_shares(active, path, &self.keys.invalid_shares, &nonce), kill);
        let done = json_body(last)["complete"] == json!(true);
        if done {
            self.keys.swap_shares();
        }
        done
    }

    pub(super) async fn submit_shares(
        &self,
        node: usize,
        path: &str,
        shares: &[String],
        nonce: &Value,
    ) -> Option<HttpResponse> {
        let mut last = None;
        for share in shares.iter().take(THRESHOLD) {
            last = self.call(node, Method::PUT, path, Some(json!({"key": share, "nonce": nonce}))).await;
        }
        last
    }

    /// Checks that a sealed node is unsealed by the valid shares, and not by the invalid ones.
    pub(super) async fn expect_only_valid_shares_unseal(&self, node: usize, within: Duration) -> StepResult {
        let end = tokio::time::Instant::now() + within;
        let late = |what: &str| Violation::liveness("serves-again", format!("n{} {what} within {within:?}", node + 1));
        // A node that has not caught up keeps the shares that it gets, and drops them once it has.
        let mut given = false;
        loop {
            let status = self.call(node, Method::GET, "/v1/sys/seal-status", None).await.map(|answer| answer.body);
            match status {
                Some(status) if status["sealed"] == json!(false) => {
                    let what = format!("n{} was unsealed by invalid shares", node + 1);
                    return Err(Violation::safety("one-set-of-shares", what));
                }
                Some(status) if status["progress"] == json!(0) && given => break,
                Some(status) if status["progress"] == json!(0) => {
                    given = self
                        .submit_shares(node, "/v1/sys/unseal", &self.keys.invalid_shares, &Value::Null)
                        .await
                        .is_some();
                }
                _ if tokio::time::Instant::now() > self.extended_deadline(end) => {
                    return Err(late("did not check its shares"));
                }
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
        self.unseal(node, within).await.map_err(|what| Violation::liveness("serves-again", what))?;
        while !self.is_unsealed(node).await {
            if tokio::time::Instant::now() > self.extended_deadline(end) {
                return Err(late("was not unsealed by the valid shares"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    pub(super) async fn is_unsealed(&self, node: usize) -> bool {
        let status = self.call(node, Method::GET, "/v1/sys/seal-status", None).await;
        status.is_some_and(|answer| answer.body["sealed"] == json!(false))
    }
}

/// Returns the fields of an answer. Only the forms that need a token have them below `data`.
pub(super) fn json_body(answer: Option<HttpResponse>) -> Value {
    let body = answer.map_or(Value::Null, |answer| answer.body);
    body.get("data").filter(|data| data.is_object()).unwrap_or(&body).clone()
}
