//! Temporary keys from STS: assumed roles, federation tokens and session tokens. They leave nothing behind at AWS, so they
//! need no intent.

use std::time::Duration;

use percent_encoding::percent_decode_str;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::config::Config;
use super::connection::{CallError, Connection};
use super::creds::{NameKind, generate_name, normalize};
use super::role::{CredentialType, Role};
use super::{LeaseSecret, Question};
use holdfast_backend::lifetime::limit_lifetime;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::{Call, Effect, ExternalContext, NewLease};
use holdfast_base::text::json::parse_field;
use holdfast_outbound::aws::{SessionKind, SessionRequest};
use holdfast_outbound::xml;

const TTL_DEFAULT: Duration = Duration::from_secs(3600);

/// STS issues no shorter session.
const TTL_MIN: Duration = Duration::from_secs(900);

#[derive(Serialize, Deserialize)]
pub(super) struct NewSession {
    kind: Kind,
    role: Role,
    ttl: Duration,
}

#[derive(Serialize, Deserialize)]
enum Kind {
    AssumedRole { arn: String, name: String },
    Federation { name: String },
    Caller { mfa_code: String },
}

pub(super) fn issue(
    call: &Call<'_>,
    config: &Config,
    role_name: &str,
    role: Role,
    kind: CredentialType,
) -> Result<Effect> {
    let request = call.request;
    let ttl = choose_ttl(call, &role)?;
    let kind = match kind {
        CredentialType::AssumedRole => {
            let name = match request.text("role_session_name")?.filter(|name| !name.is_empty()) {
                Some(name) => normalize(&name),
                None => generate_name(config, NameKind::User, role_name, call)?,
            };
            Kind::AssumedRole { arn: choose_role_arn(request, role_name, &role)?, name }
        }
        CredentialType::SessionToken => Kind::Caller { mfa_code: request.text("mfa_code")?.unwrap_or_default() },
        _ => Kind::Federation { name: generate_name(config, NameKind::FederatedUser, role_name, call)? },
    };
    let Some(data) = call.told.filter(|told| told.is_object()) else {
        return Ok(Question::CreateSession(Box::new(NewSession { kind, role, ttl })).into());
    };
    // The lease shows how long the keys work, also if STS has shortened the session or the role's limit is above the mount's.
    let left = Duration::from_secs(data["ttl"].as_u64().unwrap_or_default() + 1);
    let lease = NewLease { secret: json!(LeaseSecret::Session), ttl: ttl.min(left), max_ttl: ttl, renewable: false };
    Ok(Effect::Lease(Response::data(data.clone()), lease))
}

fn choose_ttl(call: &Call<'_>, role: &Role) -> Result<Duration> {
    let asked = call.request.duration("ttl")?.unwrap_or_default();
    let ttl = [asked, role.default_sts_ttl].into_iter().find(|ttl| !ttl.is_zero()).unwrap_or(TTL_DEFAULT);
    let ttl = ttl.min(if role.max_sts_ttl.is_zero() { call.max_lease } else { role.max_sts_ttl });
    let ttl = limit_lifetime(&*call.txn, ttl);
    match ttl < TTL_MIN {
        true => Err(Error::field("ttl", "AWS needs at least 15 minutes, also within the limits of role and mount")),
        false => Ok(ttl),
    }
}

fn choose_role_arn(request: &Request, role_name: &str, role: &Role) -> Result<String> {
    let allowed = role.role_arns.as_deref().unwrap_or_default();
    match (request.text("role_arn")?.filter(|arn| !arn.is_empty()), allowed) {
        (None, [only]) => Ok(only.clone()),
        (None, _) => Err(Error::invalid("did not supply a role_arn parameter and unable to determine one")),
        (Some(arn), _) if allowed.contains(&arn) => Ok(arn),
        (Some(arn), _) => {
            Err(Error::invalid(format!("role_arn {arn:?} not in allowed role arns for Vault role {role_name:?}")))
        }
    }
}

impl NewSession {
    /// Returns the data of the answer.
    pub async fn create(self, outside: &mut ExternalContext<'_>) -> Result<Value> {
        let aws = Connection::open(outside).await?;
        let (policy, policy_arns) = collect_policies(&self.role, &aws).await?;
        let has_groups = self.role.iam_groups.as_ref().is_some_and(|groups| !groups.is_empty());
        let is_unlimited = policy.is_none() && policy_arns.is_empty();
        if is_unlimited && has_groups {
            // The session would have all rights of the assumed role.
            return Err(Error::invalid(
                "the iam_groups of this role have no policies, so nothing would limit the keys",
            ));
        }
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        let (action, kind) = match self.kind {
            Kind::AssumedRole { arn, name } => {
                let tags = self.role.session_tags.into_iter().flatten().collect();
                let external_id = given(self.role.external_id);
                ("AssumeRole", SessionKind::AssumedRole { role_arn: arn, name, external_id, tags })
            }
            Kind::Federation { .. } if is_unlimited => {
                return Err(Error::invalid(
                    "must specify at least one of policy_arns or policy_document with federation_token credential_type",
                ));
            }
            Kind::Federation { name } => ("GetFederationToken", SessionKind::Federation { name }),
            Kind::Caller { mfa_code } => {
                let mfa_serial_number = given(self.role.mfa_serial_number);
                ("GetSessionToken", SessionKind::Caller { mfa_serial_number, mfa_code: given(mfa_code) })
            }
        };
        let request = SessionRequest { kind, duration: self.ttl, policy, policy_arns };
        let session = aws.create_session(action, &request).await?;
        let token = session.keys.session_token.as_ref().map(|token| token.danger_expose_text());
        let mut data = json!({
            "access_key": session.keys.id.danger_expose_text(),
            "secret_key": session.keys.secret.danger_expose_text(),
            "session_token": token,
            "ttl": session.expires.since(outside.runtime.clock.now()).as_secs(),
        });
        if !matches!(request.kind, SessionKind::Caller { .. }) {
            data["security_token"] = json!(token);
        }
        if let Some(arn) = &session.arn {
            data["arn"] = json!(arn);
        }
        Ok(data)
    }
}

/// Returns the inline policy and the managed policies of a session: those of the role, and those that its groups have now.
async fn collect_policies(role: &Role, aws: &Connection) -> Result<(Option<String>, Vec<String>)> {
    let (mut documents, mut arns) = (Vec::new(), role.policy_arns.clone().unwrap_or_default());
    for group in role.iam_groups.as_deref().unwrap_or_default() {
        let group = ("GroupName", group.as_str());
        for arn in aws.list("ListAttachedGroupPolicies", group, &["AttachedPolicies", "member", "PolicyArn"]).await? {
            if !arns.contains(&arn) {
                arns.push(arn);
            }
        }
        for name in aws.list("ListGroupPolicies", group, &["PolicyNames", "member"]).await? {
            let answer = aws.call("GetGroupPolicy", &[group, ("PolicyName", &name)]).await?;
            let encoded = xml::only_text(&answer, &["PolicyDocument"]).ok_or(CallError::malformed("GetGroupPolicy"))?;
            documents.push(percent_decode_str(&encoded).decode_utf8_lossy().into_owned());
        }
    }
    let own = Some(role.policy_document.clone()).filter(|document| !document.is_empty());
    if documents.is_empty() {
        return Ok((own, arns));
    }
    // STS takes one inline policy.
    let mut statements = Vec::new();
    for document in documents.iter().chain(&own) {
        match parse_field::<Value>(document).ok().and_then(|mut policy| Some(policy.get_mut("Statement")?.take())) {
            Some(Value::Array(several)) => statements.extend(several),
            Some(single @ Value::Object(_)) => statements.push(single),
            _ => return Err(Error::invalid("a policy of this role or of its iam_groups has no Statement")),
        }
    }
    // AWS documents that the version comes first, and `json!` would sort the fields.
    Ok((Some(format!(r#"{{"Version":"2012-10-17","Statement":{}}}"#, Value::Array(statements))), arns))
}
