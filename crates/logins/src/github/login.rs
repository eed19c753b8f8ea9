//! The login of `github`, and the renewal of its tokens.

use std::collections::BTreeMap;

use serde_json::json;

use super::api::{Member, Question};
use super::config::{self, Config};
use super::mappings;
use crate::cloud_api::{read_reply, renewal_of};
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Alias, Call, Effect, Login, RenewalLimits, json as record};

/// Name of the caller's token of GitHub among the data for renewals.
pub(super) const TOKEN: &str = "token";

/// Maximum length of a token of GitHub. Those of today have at most 255 bytes.
const TOKEN_BYTES: usize = 4096;

pub(super) async fn log_in(call: Call<'_>) -> Result<Effect> {
    let token = call.request.required_text("token")?.to_string();
    if !(1..=TOKEN_BYTES).contains(&token.len()) || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Error::field("token", &format!("expected at most {TOKEN_BYTES} visible ASCII characters")));
    }
    identify(call, token).await
}

/// Asks GitHub again, so that a token ends if its owner has left the organization or a team.
pub(super) async fn renew(call: Call<'_>, remembered: &BTreeMap<String, String>) -> Result<RenewalLimits> {
    let token = remembered.get(TOKEN).cloned().unwrap_or_default();
    renewal_of(identify(call, token).await?)
}

async fn identify(call: Call<'_>, token: String) -> Result<Effect> {
    let config: Option<Config> = record::get(call.txn, config::KEY).await?;
    let mut config = config.ok_or_else(|| Error::invalid("configuration has not been set"))?;
    let question = json!(Question::Member {
        url: config.api_url(),
        token: token.clone(),
        organization: config.organization.clone(),
        organization_id: config.organization_id,
    });
    let Some(member) = read_reply::<Member>(call.told, &question)? else { return Ok(Effect::Ask(question)) };
    if config.organization_id == 0 {
        config.organization_id = member.organization_id;
        record::put(call.txn, config::KEY, &config);
    }
    let mut policies = mappings::policies(call.txn, mappings::TEAMS, &member.teams).await?;
    policies.extend(mappings::policies(call.txn, mappings::USERS, std::slice::from_ref(&member.name)).await?);
    let is_renamed = !member.organization.eq_ignore_ascii_case(&config.organization);
    let warning = is_renamed.then(|| {
        let (id, name) = (config.organization_id, &member.organization);
        format!("the organization with the id {id} is now named {name:?}: check it, and write its name to the config")
    });
    Ok(Effect::Login(Box::new(Login {
        alias: Some(Alias { name: member.name.clone(), metadata: BTreeMap::new() }),
        display_name: member.name.clone(),
        policies,
        metadata: [("username".to_string(), member.name), ("org".to_string(), member.organization)].into(),
        groups: member.teams,
        token: config.token,
        remembered: [(TOKEN.to_string(), token)].into(),
        warnings: warning.into_iter().collect(),
        ..Login::default()
    })))
}
