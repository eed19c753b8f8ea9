//! The login of `aws`.

use std::collections::BTreeMap;

use super::principal::CallerIdentity;
use super::role::{Caller, Role};
use super::{config, signed_request};
use crate::cloud_api::current_reply;
use crate::roles;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Alias, Call, Effect, Login};

pub(super) async fn log_in(call: Call<'_>) -> Result<Effect> {
    let request = call.request;
    let config = config::load(call.txn).await?;
    let question = signed_request::build_sts_query(request, &config)?;
    let Some(reply) = current_reply(call.told, &question) else { return Ok(Effect::Ask(question)) };
    let refused = || Error::invalid("AWS refused the signature of the request");
    let identity: Option<CallerIdentity> = serde_json::from_value(reply.clone()).map_err(|_| refused())?;
    let identity = identity.ok_or_else(refused)?;
    let principal =
        identity.principal().ok_or_else(|| Error::invalid("the caller is neither an IAM user nor an IAM role"))?;
    let name = request.text("role")?.filter(|name| !name.is_empty()).unwrap_or_else(|| principal.name.clone());
    let name = name.to_lowercase();
    let role: Option<Role> = roles::get(call.txn, &name).await?;
    let role = role.ok_or_else(|| Error::invalid(format!("entry for role {name:?} not found")))?;
    let whole_arn = identity.whole_arn.as_deref();
    if !role.allows(&Caller { canonical: &principal.canonical, unique_id: identity.unique_id(), whole_arn }) {
        return Err(Error::invalid(format!("IAM Principal {:?} does not belong to the role {name:?}", identity.arn)));
    }
    let alias = match config.iam_alias.as_str() {
        "unique_id" => identity.unique_id().to_string(),
        "full_arn" => identity.arn.clone(),
        // All sessions of an IAM role share it.
        "canonical_arn" => principal.canonical.clone(),
        _ => role.role_id.clone(),
    };
    let known = [
        ("account_id", identity.account.as_str()),
        ("auth_type", "iam"),
        ("canonical_arn", principal.canonical.as_str()),
        ("client_arn", identity.arn.as_str()),
        ("client_user_id", identity.unique_id()),
    ];
    let wanted = known.iter().filter(|(name, _)| config.iam_metadata.iter().any(|wanted| wanted == name));
    let metadata: BTreeMap<String, String> = wanted.map(|(name, text)| (name.to_string(), text.to_string())).collect();
    // The metadata of a shared alias fills the templates of all callers' tokens.
    let mut of_alias = metadata.clone();
    of_alias.retain(|key, _| match alias == role.role_id {
        true => role.is_same_for_all_callers(key, &identity.account),
        // The sessions of an IAM role differ only in their ARN.
        false => key != "client_arn" || alias == identity.arn || !identity.arn.contains(":assumed-role/"),
    });
    let mut remembered: BTreeMap<String, String> = [
        ("role".to_string(), name),
        ("canonical_arn".to_string(), principal.canonical),
        ("unique_id".to_string(), identity.unique_id().to_string()),
    ]
    .into();
    remembered.extend(identity.whole_arn.map(|arn| ("whole_arn".to_string(), arn)));
    Ok(Effect::Login(Box::new(Login {
        alias: Some(Alias { name: alias, metadata: of_alias }),
        display_name: principal.name,
        metadata: metadata.into_iter().chain([("role_id".to_string(), role.role_id)]).collect(),
        remembered,
        token: role.token,
        ..Login::default()
    })))
}
