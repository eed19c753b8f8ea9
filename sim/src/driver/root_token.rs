//! Creates a root token from the shares, as operators do after they have lost the first one.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use futures_util::future::join_all;
use hyper::Method;
use serde_json::json;

use super::api::{PAUSE, THRESHOLD};
use super::rekey::json_body;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;

/// The paths that start an attempt, each with the path for its shares.
const FORMS: [(&str, &str); 3] = [
    ("/v1/sys/generate-root", "/v1/sys/generate-root/update"),
    ("/v1/sys/generate-root/attempt", "/v1/sys/generate-root/update"),
    ("/v1/sys/generate-root-token/attempt", "/v1/sys/generate-root-token/update"),
];

/// Time after which the operators give up.
const PATIENCE: Duration = Duration::from_secs(60);

const PROPERTY: &str = "root-from-shares";

impl Driver {
    /// Creates a root token, and checks that each running node accepts it.
    pub(super) async fn generate_root(&mut self) -> StepResult {
        self.has_generated_root = true;
        let end = tokio::time::Instant::now() + PATIENCE;
        while tokio::time::Instant::now() < end {
            if let Some(token) = self.try_generate_root().await? {
                self.operator.secrets.push(token.clone());
                return self.expect_root_token_accepted(&token).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
        Err(Violation::liveness("serves-again", format!("no root token could be created within {PATIENCE:?}")))
    }

    /// Makes one attempt. All shares beyond the last but one arrive at once, and only one of them may complete it.
    async fn try_generate_root(&self) -> Result<Option<String>, Violation> {
        let active = self.wait_active(PATIENCE).await.map_err(|what| Violation::liveness("serves-again", what))?;
        let (attempt, update) = FORMS[self.draw.index(FORMS.len())];
        let _ = self.call(active, Method::DELETE, attempt, None).await;
        let begun = json_body(self.call(active, Method::PUT, attempt, Some(json!({}))).await);
        let give = |share: &String| {
            self.call(active, Method::PUT, update, Some(json!({ "key": share, "nonce": begun["nonce"] })))
        };
        let (first, last) = self.keys.shares.split_at(THRESHOLD - 1);
        for share in first {
            give(share).await;
        }
        let answers = join_all(last.iter().map(give)).await.into_iter().map(json_body);
        let mut tokens = answers.filter_map(|it| decode_token(it["encoded_token"].as_str()?, begun["otp"].as_str()?));
        match (tokens.next(), tokens.next()) {
            (Some(_), Some(_)) => Err(Violation::safety(PROPERTY, "one attempt has created two root tokens")),
            (token, _) => Ok(token),
        }
    }

    /// Makes one attempt at a root token or a DR operation token, with the token `caller`. The error has the node's answers.
    pub(super) async fn try_token_from_shares(
        &mut self,
        node: usize,
        caller: &str,
        path: &str,
    ) -> Result<String, String> {
        let [attempt, update] = ["attempt", "update"].map(|it| format!("{path}/{it}"));
        let _ = self.call_as(caller, node, Method::DELETE, &attempt, None).await;
        let begun = self.call_as(caller, node, Method::POST, &attempt, Some(json!({}))).await;
        let mut begun = begun.map(|answer| answer.body).unwrap_or_default();
        if begun["nonce"].is_null() {
            // An attempt with a valid share may be left, which only its holders can complete.
            begun = json_body(self.call_as(caller, node, Method::GET, &attempt, None).await);
        }
        let last = self.submit_shares(node, &update, &self.keys.shares, &begun["nonce"]).await;
        let encoded = last.as_ref().and_then(|answer| answer.body["encoded_token"].as_str());
        let otp = begun["otp"].as_str().filter(|otp| !otp.is_empty());
        let token = encoded.zip(otp).and_then(|(token, otp)| decode_token(token, otp));
        self.operator.secrets.extend(token.clone());
        token.ok_or_else(|| format!("{begun}, {last:?}"))
    }

    /// A node that cannot answer is no error: the scenario may have a fault.
    async fn expect_root_token_accepted(&self, token: &str) -> StepResult {
        for node in self.live_nodes_at(self.cluster.primary()) {
            let answer = self.call_as(token, node, Method::GET, "/v1/auth/token/lookup-self", None).await;
            if let Some(answer) = answer.filter(|it| it.status < 500 && it.body["data"]["policies"] != json!(["root"]))
            {
                let what = format!("n{} does not accept the new root token: status {}", node + 1, answer.status);
                return Err(Violation::safety(PROPERTY, what));
            }
        }
        Ok(())
    }
}

/// Decodes a token that is XORed with a one-time password. An attempt that is not complete has an empty one.
fn decode_token(encoded: &str, otp: &str) -> Option<String> {
    let bytes = STANDARD_NO_PAD.decode(encoded.trim_end_matches('=')).ok().filter(|bytes| !bytes.is_empty())?;
    String::from_utf8(bytes.iter().zip(otp.bytes()).map(|(byte, pad)| byte ^ pad).collect()).ok()
}
