//! Roles of `aws`: which IAM principals may log in.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::config;
use crate::roles;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::token_params::OLDER;
use holdfast_backend::{Call, Effect, TokenParams};

/// The stored record of a role.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    /// The name of the alias that all callers share if `iam_alias` is `role_id`.
    pub role_id: String,
    /// ARNs; an ARN with a `*` at its end is a prefix.
    pub bound_iam_principal_arn: Vec<String>,
    /// Whether an ARN without a `*` matches only the user or role that had this ARN when the role was written. A new
    /// user with the same ARN is then refused.
    pub resolve_aws_unique_ids: bool,
    /// Unique ids of the IAM users and roles, by ARN.
    pub unique_ids: BTreeMap<String, String>,
    pub token: TokenParams,
}

/// The identity of the caller, as AWS reports it.
pub(super) struct Caller<'a> {
    /// The ARN; that of an IAM role has no path.
    pub canonical: &'a str,
    pub unique_id: &'a str,
    /// The ARN with the path; `None` if IAM was not asked.
    pub whole_arn: Option<&'a str>,
}

/// Name of the ARNs in the question for unique ids.
pub(super) const RESOLVE: &str = "resolve";

impl Role {
    /// Whether the caller may log in with the role.
    pub(super) fn allows(&self, caller: &Caller<'_>) -> bool {
        let matches = |prefix: &str| match caller.whole_arn {
            Some(arn) => arn.starts_with(prefix),
            // Without the path, an IAM role `/dev/admin-x` would match `role/admin-*`.
            None => !includes_role_path(prefix) && caller.canonical.starts_with(prefix),
        };
        self.has_exact_binding(caller.canonical, caller.unique_id) || self.arn_prefixes().any(matches)
    }

    /// Whether the role names the caller by a whole ARN.
    pub(super) fn has_exact_binding(&self, canonical: &str, unique_id: &str) -> bool {
        let mut exact = self.bound_iam_principal_arn.iter().filter(|bound| !bound.ends_with('*'));
        exact.any(|bound| self.unique_ids.get(bound).map_or(bound == canonical, |id| id == unique_id))
    }

    /// Whether this key of the metadata has one value for all callers that the role admits. `account` is that of one of them.
    pub(super) fn is_same_for_all_callers(&self, key: &str, account: &str) -> bool {
        let arns = &self.bound_iam_principal_arn;
        match key {
            "auth_type" => true,
            "account_id" => arns.iter().all(|arn| arn.split(':').nth(4) == Some(account)),
            "canonical_arn" => matches!(&arns[..], [arn] if !arn.ends_with('*')),
            // The sessions of an IAM role have different names.
            _ => matches!(&arns[..], [arn] if !arn.ends_with('*') && !arn.contains(":role/")),
        }
    }

    /// Whether the role has a prefix for this account that can only be compared with the path of an IAM role.
    pub(super) fn is_bound_by_path(&self, account: &str) -> bool {
        self.arn_prefixes().any(|prefix| prefix.split(':').nth(4) == Some(account) && includes_role_path(prefix))
    }

    /// The prefixes of ARNs.
    fn arn_prefixes(&self) -> impl Iterator<Item = &str> {
        self.bound_iam_principal_arn.iter().filter_map(|bound| bound.strip_suffix('*'))
    }
}

/// Whether a prefix contains a part of an IAM role's path, which only IAM knows.
fn includes_role_path(prefix: &str) -> bool {
    prefix.split_once(":role/").is_some_and(|(_, path)| !path.is_empty())
}

impl roles::Role for Role {
    const FOLDER: &'static str = "role/";

    fn add_to_json(&mut self, data: &mut Map<String, Value>) {
        data.insert("auth_type".into(), "iam".into());
        data.insert("bound_iam_principal_arn".into(), json!(self.bound_iam_principal_arn));
        data.insert("bound_iam_principal_id".into(), json!(self.unique_ids.values().collect::<Vec<_>>()));
        data.insert("resolve_aws_unique_ids".into(), self.resolve_aws_unique_ids.into());
        data.insert("role_id".into(), self.role_id.clone().into());
    }

    fn token_params(&self) -> &TokenParams {
        &self.token
    }

    async fn write(call: Call<'_>, name: &str, found: Option<Role>) -> Result<Effect> {
        write(call, name, found).await
    }
}

/// Writes a role. If the role resolves unique ids, IAM is asked for the unknown ones first.
async fn write(call: Call<'_>, name: &str, found: Option<Role>) -> Result<Effect> {
    let request = call.request;
    let config = config::load(call.txn).await?;
    let was_resolved = found.as_ref().is_some_and(|role| role.resolve_aws_unique_ids);
    let mut role = found.unwrap_or_else(|| Role {
        role_id: call.entropy.uuid(),
        resolve_aws_unique_ids: config.has_access_key(),
        ..Role::default()
    });
    match request.flag("resolve_aws_unique_ids")? {
        Some(false) if was_resolved => {
            return Err(Error::field(
                "resolve_aws_unique_ids",
                "cannot change from true to false: delete the role and create it again",
            ));
        }
        Some(resolve) => role.resolve_aws_unique_ids = resolve,
        None => {}
    }
    if let Some(arns) = request.list("bound_iam_principal_arn")? {
        // Another user or role may have the same ARN by now.
        role.unique_ids.clear();
        role.bound_iam_principal_arn = arns;
    }
    let is_number = |account: &str| !account.is_empty() && account.bytes().all(|byte| byte.is_ascii_digit());
    let is_arn = |arn: &String| arn.starts_with("arn:") && arn.split(':').nth(4).is_some_and(is_number);
    match role.bound_iam_principal_arn.iter().find(|arn| !is_arn(arn)) {
        _ if role.bound_iam_principal_arn.is_empty() => {
            return Err(Error::invalid(
                "at least one bound parameter should be specified on the role: bound_iam_principal_arn",
            ));
        }
        // An ARN without an account's number would match every account.
        Some(arn) => {
            return Err(Error::field(
                "bound_iam_principal_arn",
                &format!("{arn:?} is not an ARN with an account's number"),
            ));
        }
        None => {}
    }
    role.token.apply_fields_with_legacy_names(request, &OLDER)?;
    let is_unknown = |arn: &&String| !arn.ends_with('*') && !role.unique_ids.contains_key(*arn);
    let unknown: Vec<String> = match role.resolve_aws_unique_ids {
        true => role.bound_iam_principal_arn.iter().filter(is_unknown).cloned().collect(),
        false => Vec::new(),
    };
    if !unknown.is_empty() {
        let reply: BTreeMap<String, String> =
            call.told.and_then(|reply| serde_json::from_value(reply.clone()).ok()).unwrap_or_default();
        if unknown.iter().any(|arn| !reply.contains_key(arn)) {
            return Ok(Effect::Ask(json!({ RESOLVE: unknown })));
        }
        role.unique_ids.extend(reply);
    }
    roles::put(call.txn, name, &role);
    let is_idle =
        !role.resolve_aws_unique_ids && !config.has_access_key() && role.arn_prefixes().any(includes_role_path);
    let response = match is_idle {
        true => Response::empty().warn(
            "an ARN such as `role/team-*` matches no IAM role without an access key in config/client or \
             resolve_aws_unique_ids=true",
        ),
        false => Response::empty(),
    };
    Ok(response.into())
}
