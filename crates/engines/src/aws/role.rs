//! Roles: which credentials a request gets, and what they allow at AWS.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, MountTxn, json as record};
use holdfast_base::text::json::parse_field;

pub(super) const ROLES: &str = "role/";

/// The names of [`CredentialType::ALL`].
pub(super) const TYPE_NAMES: &[&str] = &["iam_user", "assumed_role", "federation_token", "session_token"];

/// Maximum length of the path of an IAM user.
const USER_PATH_MAX: usize = 512;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CredentialType {
    #[default]
    IamUser,
    AssumedRole,
    FederationToken,
    SessionToken,
    /// A role from the older field `policy`: `creds/` creates a user, and `sts/` a federation token.
    ByPath,
}

impl CredentialType {
    const ALL: [CredentialType; 4] = [Self::IamUser, Self::AssumedRole, Self::FederationToken, Self::SessionToken];

    fn parse(name: &str) -> Option<CredentialType> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    pub fn name(self) -> &'static str {
        Self::ALL.iter().position(|kind| *kind == self).map_or("iam_user,federation_token", |at| TYPE_NAMES[at])
    }
}

/// A list or a map that was never set is `None`, because the API returns `null` for it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    pub credential_type: CredentialType,
    /// Whether the role is from an older field, and so serves only the one of `creds/` and `sts/` that fits its type.
    pub is_bound_to_path: bool,
    /// JSON without spaces, which count towards AWS's limits.
    pub policy_document: String,
    pub policy_arns: Option<Vec<String>>,
    pub iam_groups: Option<Vec<String>>,
    pub iam_tags: Option<BTreeMap<String, String>>,
    pub user_path: String,
    pub permissions_boundary_arn: String,
    pub role_arns: Option<Vec<String>>,
    pub session_tags: Option<BTreeMap<String, String>>,
    pub external_id: String,
    pub mfa_serial_number: String,
    pub default_sts_ttl: Duration,
    pub max_sts_ttl: Duration,
}

pub(super) fn storage_key(name: &str) -> String {
    format!("{ROLES}{name}")
}

pub(super) async fn load(txn: &mut dyn MountTxn, name: &str) -> Result<Option<Role>> {
    record::get(txn, &storage_key(name)).await
}

pub(super) async fn read(call: Call<'_>, name: &str) -> Result<Response> {
    let role = load(call.txn, name).await?.ok_or(Error::Absent)?;
    Ok(Response::data(json!({
        "credential_type": role.credential_type.name(),
        "default_sts_ttl": role.default_sts_ttl.as_secs(),
        "external_id": role.external_id,
        "iam_groups": role.iam_groups,
        "iam_tags": role.iam_tags,
        "max_sts_ttl": role.max_sts_ttl.as_secs(),
        "mfa_serial_number": role.mfa_serial_number,
        "permissions_boundary_arn": role.permissions_boundary_arn,
        "policy_arns": role.policy_arns,
        "policy_document": role.policy_document,
        "role_arns": role.role_arns,
        "session_tags": role.session_tags,
        "user_path": role.user_path,
    })))
}

pub(super) async fn write(call: Call<'_>, name: &str) -> Result<Response> {
    let old = load(call.txn, name).await?;
    let (role, response) = match Role::from_older_fields(call.request)? {
        Some(role) => {
            let warning = "The fields policy and arn are deprecated: use credential_type with policy_document, \
                           policy_arns or role_arns.";
            (role, Response::empty().warn(warning))
        }
        None => (Role::updated(old, call.request)?, Response::empty()),
    };
    role.check()?;
    record::put(call.txn, &storage_key(name), &role);
    Ok(response)
}

/// Leases of the role stay valid.
pub(super) async fn delete(call: Call<'_>, name: &str) -> Result<Response> {
    call.txn.delete(&storage_key(name));
    Ok(Response::empty())
}

impl Role {
    fn updated(old: Option<Role>, request: &Request) -> Result<Role> {
        let expected = || Error::field("credential_type", &format!("expected one of {}", TYPE_NAMES.join(", ")));
        let given = request.text("credential_type")?.and_then(|name| CredentialType::parse(&name));
        let credential_type = given.or(old.as_ref().map(|old| old.credential_type)).ok_or_else(expected)?;
        let old = old.unwrap_or_default();
        let policy_document = match request.text("policy_document")? {
            Some(text) if text.is_empty() => text,
            Some(text) => compact_policy("policy_document", &text)?,
            None => old.policy_document,
        };
        Ok(Role {
            credential_type,
            is_bound_to_path: old.is_bound_to_path && given.is_none(),
            policy_document,
            policy_arns: request.list("policy_arns")?.or(old.policy_arns),
            iam_groups: request.list("iam_groups")?.or(old.iam_groups),
            iam_tags: request.text_map("iam_tags")?.or(old.iam_tags),
            user_path: request.text("user_path")?.unwrap_or(old.user_path),
            permissions_boundary_arn: request.text("permissions_boundary_arn")?.unwrap_or(old.permissions_boundary_arn),
            role_arns: request.list("role_arns")?.or(old.role_arns),
            session_tags: request.text_map("session_tags")?.or(old.session_tags),
            external_id: request.text("external_id")?.unwrap_or(old.external_id),
            mfa_serial_number: request.text("mfa_serial_number")?.unwrap_or(old.mfa_serial_number),
            default_sts_ttl: request.duration("default_sts_ttl")?.unwrap_or(old.default_sts_ttl),
            max_sts_ttl: request.duration("max_sts_ttl")?.unwrap_or(old.max_sts_ttl),
        })
    }

    /// Returns the role of a request with `policy` or `arn`. Each of them describes a whole role.
    fn from_older_fields(request: &Request) -> Result<Option<Role>> {
        let (policy, arn) = (request.text("policy")?.unwrap_or_default(), request.text("arn")?.unwrap_or_default());
        let field = match (policy.is_empty(), arn.is_empty()) {
            (true, true) => return Ok(None),
            (false, _) => "policy",
            (true, false) => "arn",
        };
        let is_other = |(name, value): &(&String, &Value)| {
            ![field, "name"].contains(&name.as_str()) && ![json!(null), json!(""), json!([])].contains(value)
        };
        if let Some((other, _)) = request.data.iter().find(is_other) {
            return Err(Error::field(field, &format!("is deprecated, and cannot be combined with {other}")));
        }
        let role = Role { is_bound_to_path: true, ..Role::default() };
        Ok(Some(match iam_resource_type(&arn) {
            _ if field == "policy" => {
                let policy_document = compact_policy(field, &policy)?;
                Role { credential_type: CredentialType::ByPath, policy_document, ..role }
            }
            Some("policy") => Role { policy_arns: Some(vec![arn]), ..role },
            Some("role") => Role { credential_type: CredentialType::AssumedRole, role_arns: Some(vec![arn]), ..role },
            _ => return Err(Error::field(field, "expected the ARN of a policy or of a role")),
        }))
    }

    /// Refuses each setting that the type of the role would ignore, except for `iam_tags`, which Vault accepts too.
    fn check(&self) -> Result<()> {
        use CredentialType::{AssumedRole, FederationToken, IamUser, SessionToken};
        const SESSIONS: &[CredentialType] = &[AssumedRole, FederationToken, SessionToken];
        const WITH_POLICIES: &[CredentialType] = &[IamUser, AssumedRole, FederationToken];
        let has_entries = |list: &Option<Vec<String>>| list.as_ref().is_some_and(|list| !list.is_empty());
        let settings: [(&str, bool, &[CredentialType]); 11] = [
            ("default_sts_ttl", !self.default_sts_ttl.is_zero(), SESSIONS),
            ("max_sts_ttl", !self.max_sts_ttl.is_zero(), SESSIONS),
            ("policy_document", !self.policy_document.is_empty(), WITH_POLICIES),
            ("policy_arns", has_entries(&self.policy_arns), WITH_POLICIES),
            ("iam_groups", has_entries(&self.iam_groups), WITH_POLICIES),
            ("user_path", !self.user_path.is_empty(), &[IamUser]),
            ("permissions_boundary_arn", !self.permissions_boundary_arn.is_empty(), &[IamUser]),
            ("role_arns", has_entries(&self.role_arns), &[AssumedRole]),
            ("session_tags", self.session_tags.as_ref().is_some_and(|tags| !tags.is_empty()), &[AssumedRole]),
            ("external_id", !self.external_id.is_empty(), &[AssumedRole]),
            ("mfa_serial_number", !self.mfa_serial_number.is_empty(), &[SessionToken]),
        ];
        let own: &[CredentialType] = match &self.credential_type {
            CredentialType::ByPath => &[IamUser, FederationToken],
            only => std::slice::from_ref(only),
        };
        for (field, is_set, types) in settings {
            if is_set && !own.iter().any(|kind| types.contains(kind)) {
                let names: Vec<&str> = types.iter().map(|kind| kind.name()).collect();
                return Err(Error::field(field, &format!("applies only to the credential_type {}", names.join(", "))));
            }
        }
        if !self.max_sts_ttl.is_zero() && self.default_sts_ttl > self.max_sts_ttl {
            return Err(Error::field("default_sts_ttl", "must not be longer than max_sts_ttl"));
        }
        let path = &self.user_path;
        let is_path = path.starts_with('/') && path.ends_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic());
        if !path.is_empty() && (!is_path || path.len() > USER_PATH_MAX) {
            let text = format!("expected at most {USER_PATH_MAX} ASCII characters with a slash at both ends");
            return Err(Error::field("user_path", &text));
        }
        let boundary = &self.permissions_boundary_arn;
        if !boundary.is_empty() && iam_resource_type(boundary) != Some("policy") {
            return Err(Error::field("permissions_boundary_arn", "expected the ARN of a policy"));
        }
        Ok(())
    }
}

/// Returns the type in an ARN of IAM, such as `policy` or `role`.
fn iam_resource_type(arn: &str) -> Option<&str> {
    let parts: Vec<&str> = arn.splitn(6, ':').collect();
    let ["arn", _, "iam", _, _, resource] = parts[..] else { return None };
    Some(resource.split_once('/')?.0)
}

/// Removes the spaces between the values of a JSON text. The order of its fields stays, since Terraform compares it.
fn compact_policy(field: &str, text: &str) -> Result<String> {
    parse_field::<Value>(text).map_err(|error| Error::field(field, &format!("expected a policy in JSON: {error}")))?;
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_kept = |character: &char| {
        is_in_string ^= *character == '"' && !is_escaped;
        is_escaped = *character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    Ok(text.chars().filter(is_kept).collect())
}
