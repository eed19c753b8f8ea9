//! Replaces the unseal shares as a careful operator does: the operator has the new shares before they become valid. If
//! the active node dies meanwhile, the driver finds out which shares are valid.

use std::ops::Range;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::api::{PAUSE, SHARES, THRESHOLD};
use super::{Carried, Driver};
use crate::cluster::Change;
use crate::outcome::Violation;
use crate::workload::http::Answer;

/// Time after the start of the verification at which nodes are killed.
const DYING: Range<Duration> = Duration::ZERO..Duration::from_millis(20);

/// Result of an attempt to create new shares with the present ones.
pub(super) enum Made {
    /// New shares, which become valid once they are verified.
    New(Vec<String>),
    /// The present shares are invalid: the new ones have become valid.
    Void,
    /// The attempt was lost with its active node.
    Gone,
}

impl Driver {
    /// Creates new shares, which are not valid yet.
    pub(super) async fn make_shares(&mut self) -> Carried {
        for _ in 0..100 {
            match self.made_from(&self.keys.shares).await? {
                Made::New(shares) => {
                    self.keys.void = shares;
                    return Ok(());
                }
                Made::Void => return Err(Violation::safety("one-set-of-shares", "the valid shares were refused")),
                Made::Gone => tokio::time::sleep(PAUSE).await,
            }
        }
        Err(Violation::liveness("serves-again", "no new shares could be created"))
    }

    async fn made_from(&self, shares: &[String]) -> Result<Made, Violation> {
        let active = self.wait_active(Duration::from_secs(30)).await;
        let active = active.map_err(|what| Violation::liveness("serves-again", what))?;
        Ok(self.made_at(active, shares).await)
    }

    pub(super) async fn made_at(&self, active: usize, shares: &[String]) -> Made {
        let path = "/v1/sys/rekey/init";
        let _ = self.call(active, Method::DELETE, path, None).await;
        let wanted = json!({"secret_shares": SHARES, "secret_threshold": THRESHOLD, "require_verification": true});
        let begun = self.call(active, Method::PUT, path, Some(wanted)).await;
        let nonce = begun.map_or(Value::Null, |answer| answer.body["nonce"].clone());
        let last = self.give(active, "/v1/sys/rekey/update", shares, &nonce).await;
        match last {
            Some(answer) if answer.body["complete"] == json!(true) => Made::New(texts(&answer.body["keys"])),
            Some(answer) if answer.status == 400 && answer.body.to_string().contains("invalid key") => Made::Void,
            _ => Made::Gone,
        }
    }

    /// Finds out which of these sets of shares is valid at the primary, and keeps that one.
    pub(super) async fn keep_valid_shares(&mut self, sets: &[Vec<String>]) -> Carried {
        for shares in sets.iter().rev() {
            for _ in 0..100 {
                match self.made_from(shares).await? {
                    Made::New(void) => {
                        (self.keys.shares, self.keys.void) = (shares.clone(), void);
                        return Ok(());
                    }
                    Made::Void => break,
                    Made::Gone => tokio::time::sleep(PAUSE).await,
                }
            }
        }
        Err(Violation::safety("one-set-of-shares", "the primary accepts none of the shares that the operator got"))
    }

    /// Verifies the new shares, which makes them valid. The nodes `dying` are killed meanwhile.
    pub(super) async fn replace_shares(&mut self, mut dying: Vec<usize>) -> Carried {
        for _ in 0..100 {
            if self.verified(std::mem::take(&mut dying)).await {
                return Ok(());
            }
            // It is unknown which shares are valid now: only valid shares can start another rekey.
            match self.made_from(&self.keys.shares).await? {
                Made::New(shares) => self.keys.void = shares,
                Made::Void => {
                    self.keys.swap();
                    return Ok(());
                }
                Made::Gone => tokio::time::sleep(PAUSE).await,
            }
        }
        Err(Violation::liveness("serves-again", "the new shares could not be verified"))
    }

    async fn verified(&mut self, dying: Vec<usize>) -> bool {
        let Some(active) = self.active().await else { return false };
        let path = "/v1/sys/rekey/verify";
        let nonce = self.call(active, Method::GET, path, None).await;
        let nonce = nonce.map_or(Value::Null, |answer| answer.body["nonce"].clone());
        let (moment, hands) = (self.draw.duration(&DYING), self.hands.clone());
        let kill = async {
            if !dying.is_empty() {
                tokio::time::sleep(moment).await;
                // The result does not matter: the answers of the verification show what happened.
                let _ = hands.change(Change::Crash(dying)).await;
            }
        };
        let (last, ()) = tokio::join!(self.give(active, path, &self.keys.void, &nonce), kill);
        let done = last.is_some_and(|answer| answer.body["complete"] == json!(true));
        if done {
            self.keys.swap();
        }
        done
    }

    pub(super) async fn give(&self, node: usize, path: &str, shares: &[String], nonce: &Value) -> Option<Answer> {
        let mut last = None;
        for share in shares.iter().take(THRESHOLD) {
            last = self.call(node, Method::PUT, path, Some(json!({"key": share, "nonce": nonce}))).await;
        }
        last
    }

    /// Checks that a sealed node is unsealed by the valid shares, and not by the invalid ones.
    pub(super) async fn expect_shares(&self, node: usize, within: Duration) -> Carried {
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
                    given = self.give(node, "/v1/sys/unseal", &self.keys.void, &Value::Null).await.is_some();
                }
                _ if tokio::time::Instant::now() > end => return Err(late("did not check its shares")),
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
        self.unseal(node, within).await.map_err(|what| Violation::liveness("serves-again", what))?;
        while !self.is_open(node).await {
            if tokio::time::Instant::now() > end {
                return Err(late("was not unsealed by the valid shares"));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    pub(super) async fn is_open(&self, node: usize) -> bool {
        let status = self.call(node, Method::GET, "/v1/sys/seal-status", None).await;
        status.is_some_and(|answer| answer.body["sealed"] == json!(false))
    }
}

/// Returns the texts of a JSON list.
pub(super) fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(|text| Some(text.as_str()?.to_string())).collect()
}
