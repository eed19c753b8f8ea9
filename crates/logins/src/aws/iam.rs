//! Asks IAM about users and roles: for their unique ids, which a later user or role of the same name does not get, and
//! for the paths of roles, which STS leaves out.

use std::collections::BTreeMap;

use serde_json::Value;

use super::accounts;
use super::accounts::request_error;
use super::config::{self, Config};
use super::principal::CallerIdentity;
use super::role::Role;
use crate::roles;
use holdfast_backend::ExternalContext;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::sync::Mutex;
use holdfast_outbound::aws::{self, Service};
use holdfast_outbound::xml::only_text;

/// Name of the mount's memory for the paths of IAM roles. The path of a role never changes.
const PATHS: &str = "paths";
/// Maximum number of paths in memory.
const PATHS_MAX: usize = 10_000;

/// The parts of the ARN of a user or role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ArnParts<'a> {
    partition: &'a str,
    account: &'a str,
    kind: &'a str,
    /// The name without the path.
    name: &'a str,
}

impl ArnParts<'_> {
    /// `None` if the ARN belongs to neither a user nor a role.
    fn parse(arn: &str) -> Option<ArnParts<'_>> {
        let parts: Vec<&str> = arn.splitn(6, ':').collect();
        let ["arn", partition, "iam", _, account, resource] = parts[..] else { return None };
        let (kind, path) = resource.split_once('/')?;
        let name = path.rsplit('/').next().filter(|name| !name.is_empty())?;
        ["user", "role"].contains(&kind).then_some(ArnParts { partition, account, kind, name })
    }
}

/// IAM's answer about a user or role.
#[derive(Clone, Debug, PartialEq, Eq)]
struct IamPrincipal {
    /// The ARN with the path.
    arn: String,
    unique_id: String,
}

impl IamPrincipal {
    /// Reads the answer to `GetUser` or `GetRole`, which is XML.
    fn from_xml(xml: &str, kind: &str) -> Option<IamPrincipal> {
        let (result, element, id) = match kind {
            "user" => ("GetUserResult", "User", "UserId"),
            _ => ("GetRoleResult", "Role", "RoleId"),
        };
        let text = |name: &str| only_text(xml, &[result, element, name]);
        Some(IamPrincipal { arn: text("Arn")?, unique_id: text(id)? })
    }
}

/// The unique ids of the IAM users and roles with these ARNs, by ARN.
pub(super) async fn fetch_unique_ids(arns: &Value, mut outside: ExternalContext<'_>) -> Result<Value> {
    let config = config::load(outside.data).await?;
    let mut ids = serde_json::Map::new();
    for arn in arns.as_array().into_iter().flatten().filter_map(Value::as_str) {
        let known = look_up_principal(arn, &config, &mut outside).await?;
        ids.insert(arn.to_string(), known.unique_id.into());
    }
    Ok(Value::Object(ids))
}

/// Returns the caller's ARN with the path of its IAM role, if the login needs the path. `role` is the role of this
/// server; by default, it has the name of the caller's IAM role.
pub(super) async fn fetch_full_arn(
    caller: &CallerIdentity,
    role: &str,
    mut outside: ExternalContext<'_>,
) -> Result<Option<String>> {
    let config = config::load(outside.data).await?;
    let Some(principal) = caller.principal() else { return Ok(None) };
    let name = if role.is_empty() { principal.name.to_lowercase() } else { role.to_lowercase() };
    let role: Option<Role> = roles::get(outside.data, &name).await?;
    let Some(named) = ArnParts::parse(&principal.canonical).filter(|named| named.kind == "role") else {
        return Ok(None);
    };
    // IAM is asked only if the path decides, and without an access key only if the role has resolve_aws_unique_ids.
    let may_ask = |role: &Role| config.has_access_key() || role.resolve_aws_unique_ids;
    let is_needed = |role: &Role| {
        role.is_bound_by_path(named.account) && !role.has_exact_binding(&principal.canonical, caller.unique_id())
    };
    if !role.is_some_and(|role| is_needed(&role) && may_ask(&role)) {
        return Ok(None);
    }
    let paths = outside.kept.get_or_default::<Mutex<BTreeMap<String, String>>>(PATHS);
    let kept = paths.lock().get(caller.unique_id()).cloned();
    if kept.is_some() {
        return Ok(kept);
    }
    let known = look_up_principal(&principal.canonical, &config, &mut outside).await?;
    if known.unique_id != caller.unique_id() {
        return Err(Error::invalid(format!(
            "AWS IAM and AWS STS return different unique ids for {}",
            principal.canonical
        )));
    }
    let mut paths = paths.lock();
    if paths.len() >= PATHS_MAX {
        paths.clear();
    }
    paths.insert(known.unique_id, known.arn.clone());
    Ok(Some(known.arn))
}

async fn look_up_principal(arn: &str, config: &Config, outside: &mut ExternalContext<'_>) -> Result<IamPrincipal> {
    let named = ArnParts::parse(arn);
    let named = named.ok_or_else(|| Error::invalid(format!("{arn:?} is neither an IAM user nor an IAM role")))?;
    let (action, parameter) = if named.kind == "user" { ("GetUser", "UserName") } else { ("GetRole", "RoleName") };
    let home = aws::iam_signing_region(named.partition);
    let iam = accounts::build_iam_client(named.account, home, config, outside).await?;
    let answer = iam.call(action, &[(parameter, named.name)]).await;
    let answer = answer.map_err(|error| request_error(Service::Iam, error))?;
    let known = IamPrincipal::from_xml(&answer, named.kind);
    let known = known.ok_or_else(|| Error::Unavailable(format!("AWS IAM returned no user or role for {arn}")))?;
    // The request to IAM has only a name. The answer is about the account of the credentials.
    let is_asked_for = ArnParts::parse(&known.arn) == Some(named);
    match is_asked_for {
        true => Ok(known),
        false => Err(Error::invalid(format!(
            "cannot look up {arn}: the credentials for AWS IAM belong to the account of {}. Add a role of the other \
             account to config/sts",
            known.arn
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_roles_have_a_name_below_a_path() {
        let named = |arn: &str| ArnParts::parse(arn).map(|named| format!("{} {}", named.kind, named.name));
        assert_eq!(named("arn:aws:iam::1:role/team/a/web").as_deref(), Some("role web"));
        assert_eq!(named("arn:aws-cn:iam::1:user/ann").as_deref(), Some("user ann"));
        for other in ["arn:aws:sts::1:assumed-role/web/i-1", "arn:aws:iam::1:root", "arn:aws:iam::1:group/g", "role/x/"]
        {
            assert_eq!(named(other), None, "{other}");
        }
    }

    #[test]
    fn reads_what_iam_answers() {
        let role = "<Path>/team/</Path><RoleName>web</RoleName><RoleId>AROA1</RoleId><Arn>arn:aws:iam::1:role/team/web</Arn>\
                    <AssumeRolePolicyDocument>%7B%7D</AssumeRolePolicyDocument><RoleLastUsed/>";
        let answer = format!("<GetRoleResponse><GetRoleResult>\n<Role>{role}</Role></GetRoleResult></GetRoleResponse>");
        let known = IamPrincipal::from_xml(&answer, "role").unwrap();
        assert_eq!((known.arn.as_str(), known.unique_id.as_str()), ("arn:aws:iam::1:role/team/web", "AROA1"));
        assert_eq!(IamPrincipal::from_xml(&answer, "user"), None);
        assert_eq!(IamPrincipal::from_xml("<ErrorResponse/>", "role"), None);
    }
}
