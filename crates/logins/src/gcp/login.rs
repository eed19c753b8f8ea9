//! The login of `gcp`, and the renewal of its tokens.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::api::{Caller, Instance, Proof, Question};
use super::config;
use super::role::{self, Role};
use crate::cloud_api::{SKEW, current_claims, entries, path_segment, read_reply, renewal_of, text};
use crate::roles;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Alias, Call, Effect, Login, RenewalLimits};

/// The issuers in Google's own identity tokens.
const GOOGLE: [&str; 2] = ["https://accounts.google.com", "accounts.google.com"];

const NO_GROUPS: &str = "add_group_aliases has no effect, because callers of several projects would share their groups: bind \
                         the role to one project, or set iam_alias=unique_id and gce_alias=instance_id";

pub(super) const ACCOUNT_ID: &str = "service_account_id";

pub(super) async fn log_in(call: Call<'_>) -> Result<Effect> {
    let name = call.request.required_text("role")?.trim().to_lowercase();
    let role: Option<Role> = roles::get(call.txn, &name).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("role {name:?} not found")))?;
    let token = call.request.required_text("jwt")?.trim().to_string();
    let (claims, lifetime) = current_claims(&token, call.now)?;
    check_audience(&claims["aud"], &name)?;
    let longest = if role.kind == role::IAM { role.max_jwt_exp.min(role::LIFETIME_MAX) } else { role::LIFETIME_MAX };
    // The signer's clock may be ahead.
    if lifetime > longest + Duration::from_secs(SKEW.unsigned_abs()) {
        return Err(Error::invalid(format!(
            "the role requires that a token expires within {} seconds",
            longest.as_secs()
        )));
    }
    let account = text(&claims, "sub").to_string();
    path_segment(&account).map_err(|_| Error::invalid("the token must name a service account in `sub`"))?;
    // A service account can sign any claims, so only a token of Google describes an instance.
    let (proof, instance) = match GOOGLE.contains(&text(&claims, "iss")) {
        true => (Proof::OfGoogle(token), Instance::from_claims(&claims["google"]["compute_engine"])),
        false => (Proof::OfAccount(token), None),
    };
    identify(call, name, role, proof, account, instance).await
}

/// Asks Google again, so that a token ends if its account or instance is gone or does not match the role any more.
pub(super) async fn renew(call: Call<'_>, remembered: &BTreeMap<String, String>) -> Result<RenewalLimits> {
    let role: Role = roles::load_for_renewal(call.txn, remembered, "role").await?;
    let [name, account] = ["role", ACCOUNT_ID].map(|field| remembered.get(field).cloned().unwrap_or_default());
    let instance = Instance::from_claims(&json!(remembered));
    renewal_of(identify(call, name, role, Proof::EarlierLogin, account, instance).await?)
}

/// Each audience must be for this role. Otherwise another service that gets the token could log in with it.
fn check_audience(claim: &Value, role: &str) -> Result<()> {
    let end = format!("vault/{role}");
    let audiences = if claim.is_string() { std::slice::from_ref(claim) } else { entries(claim) };
    let is_own = |audience: &Value| audience.as_str().is_some_and(|audience| audience.to_lowercase().ends_with(&end));
    match !audiences.is_empty() && audiences.iter().all(is_own) {
        true => Ok(()),
        false => Err(Error::invalid(format!("the audience of the token (aud) must end with {end:?}"))),
    }
}

async fn identify(
    call: Call<'_>,
    name: String,
    role: Role,
    proof: Proof,
    account: String,
    instance: Option<Instance>,
) -> Result<Effect> {
    let is_gce = role.kind == role::GCE;
    if is_gce && instance.is_none() {
        return Err(role::not_an_instance());
    }
    let config = config::load_for_login(call.txn).await?;
    let machine = instance.as_ref().filter(|_| is_gce);
    let question = json!(Question {
        config: config.clone(),
        proof,
        account,
        instance: machine.cloned(),
        groups: role.instance_groups.iter().cloned().collect(),
        with_regional_groups: !role.regions.is_empty(),
        with_ancestors: role.add_group_aliases,
    });
    let Some(caller) = read_reply::<Caller>(call.told, &question)? else { return Ok(Effect::Ask(question)) };
    role.check_caller(&caller, instance.as_ref())?;

    let mut remembered = instance.as_ref().map(Instance::to_claims).unwrap_or_default();
    remembered.extend([("role".to_string(), name), (ACCOUNT_ID.to_string(), caller.account.id.clone())]);
    let mut metadata = remembered.clone();
    metadata.insert("service_account_email".into(), caller.account.email.clone());
    if !is_gce {
        metadata.insert("project_id".into(), caller.account.project);
    }
    let wanted = config.metadata_names(is_gce);
    metadata.retain(|name, _| wanted.contains(&name.as_str()));
    let own_alias = match machine {
        Some(instance) if config.gce_alias == "instance_id" => Some(format!("gce-{}", instance.id)),
        None if config.iam_alias == "unique_id" => Some(caller.account.id),
        _ => None,
    };
    // The metadata and the groups of a shared alias apply to the tokens of all callers.
    let is_kept = |key: &str| own_alias.is_some() || role.is_same_for_all_callers(key);
    let mut of_alias = metadata.clone();
    of_alias.retain(|key, _| is_kept(key));
    let drops_groups = role.add_group_aliases && !is_kept("project_id");
    Ok(Effect::Login(Box::new(Login {
        alias: Some(Alias { name: own_alias.unwrap_or(role.role_id), metadata: of_alias }),
        display_name: machine.map_or(caller.account.email, |instance| instance.name.clone()),
        metadata,
        groups: if drops_groups { Vec::new() } else { caller.ancestors },
        warnings: Vec::from_iter(drops_groups.then(|| NO_GROUPS.to_string())),
        remembered,
        token: role.token,
        ..Login::default()
    })))
}
