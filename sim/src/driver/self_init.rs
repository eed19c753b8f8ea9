//! The final check of a cluster that has initialised itself.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::api::json_strings;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::config::self_init::FIRST_SECRET;

impl Driver {
    /// Checks that the requests of the stanzas took effect once, and that the cluster's first root token is gone.
    pub(super) async fn expect_fully_initialized(&self) -> StepResult {
        let wrong = |what: String| Err(Violation::safety("fully-initialized", what));
        let active = self.wait_active(Duration::from_secs(15)).await;
        let node = active.map_err(|what| Violation::liveness("serves-again", what))?;
        let secret = self.read_data(node, FIRST_SECRET).await?;
        let role = self.read_data(node, "auth/approle/role/app/role-id").await?;
        if secret["metadata"]["version"] != json!(1) || secret["data"]["role_id"] != role["role_id"] {
            return wrong(format!("the first secret is {secret}, and its role is {role}"));
        }
        // Other loads create and revoke tokens, so a listed one may be gone before it is looked up.
        let has_clients = self.subscribers.is_some() || self.requesters.is_some();
        if has_clients || self.access.is_some() || self.lease_workload.is_some() || self.objects.is_some() {
            return Ok(());
        }
        let accessors = self.read_data(node, "auth/token/accessors?list=true").await?;
        match json_strings(&accessors["keys"]).len() {
            1 => Ok(()),
            count => wrong(format!("there are {count} tokens, but the stanzas have created one")),
        }
    }

    async fn read_data(&self, node: usize, path: &str) -> Result<Value, Violation> {
        match self.call(node, Method::GET, &format!("/v1/{path}"), None).await {
            Some(answer) if answer.status == 200 => Ok(answer.body["data"].clone()),
            Some(answer) if answer.status < 500 => {
                Err(Violation::safety("fully-initialized", format!("{path} got {answer:?}")))
            }
            answer => Err(Violation::liveness("serves-again", format!("{path} got {answer:?}"))),
        }
    }
}
