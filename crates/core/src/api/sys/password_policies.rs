//! `sys/policies/password`: rules for the passwords that engines generate for other systems.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, delete, list, read, serve, update};
use crate::api::sys::policies::decode_base64;
use holdfast_backend::fields;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::passwords::{StoredPolicy, generate_from, policy_key};
use holdfast_backend::policy::password::PasswordPolicy;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::schema;

const NAME: Field = Field::new("name", FieldKind::Text, "Name of the policy.");
const POLICY: Field =
    Field::new("policy", FieldKind::Text, "Length and rules in HCL or JSON, optionally encoded in base64.").multiline();

const SOURCE: Field = Field::new(
    "entropy_source",
    FieldKind::Text,
    "Source of randomness: `platform`, which is the operating system's. There is no other.",
)
.one_of(&["platform"])
.or_blank();

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "policies/password",
        about: "Names of all password policies.",
        fields: &[],
        verbs: &[list("Lists the names of the password policies.", serve!(list_names))
            .in_namespaces()
            .with_response_fields(&[fields::KEYS])],
    },
    Endpoint {
        path: "policies/password/{name...}/generate",
        about: "A new password that follows the policy.",
        fields: &[NAME],
        verbs: &[read("Returns a new password, which is not stored.", serve!(generate_password))
            .in_namespaces()
            .with_response_fields(&[Field::new("password", FieldKind::Text, "The password.").secret()])],
    },
    Endpoint {
        path: "policies/password/{name...}",
        about: "A password policy: rules for the passwords that engines generate for other systems.",
        fields: &[NAME, POLICY.required(), SOURCE],
        verbs: &[
            read("Returns the password policy.", serve!(read_policy))
                .in_namespaces()
                .with_response_fields(&[POLICY, SOURCE]),
            update("Writes the policy after a test that it can generate passwords.", serve!(write_policy))
                .in_namespaces(),
            delete(
                "Deletes the policy. Engines that use it cannot generate passwords any more.",
                serve!(delete_policy),
            )
            .in_namespaces(),
        ],
    },
];

/// The source of randomness that a policy names.
#[derive(Serialize, Deserialize)]
struct EntropySource(String);

impl Record for EntropySource {
    const NAME: &'static str = "source of randomness";
}

fn source_key(name: &str) -> Bytes {
    schema::key(schema::Kind::Setting, format!("password-source/{name}").as_bytes())
}

async fn list_names(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let prefix = policy_key("");
    let found = core.state.reader(context.namespace()).all_keys(&prefix).await?;
    let names: Vec<String> = found.iter().map(|key| String::from_utf8_lossy(&key[prefix.len()..]).into()).collect();
    if names.is_empty() { Err(Error::Absent) } else { Ok(Response::keys(names)) }
}

async fn read_policy(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let key = source_key(context.param());
    let source = context.txn.get(&key).await?.map(|found| codec::decode::<EntropySource>(&key, &found)).transpose()?;
    let mut shown = json!({ "policy": load_policy(context).await?.text });
    if let Some(EntropySource(source)) = source {
        shown["entropy_source"] = source.into();
    }
    Ok(Response::data(shown))
}

async fn write_policy(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let text = decode_base64(context.request.required_text("policy")?);
    let (policy, entropy) = (PasswordPolicy::parse(&text).map_err(invalid_policy)?, core.runtime.entropy.fork());
    policy.check(&entropy).map_err(invalid_policy)?;
    let source = context.request.text("entropy_source")?.unwrap_or_default();
    let (key, source_key) = (policy_key(context.param()), source_key(context.param()));
    context.txn.put_record(key, &StoredPolicy { text });
    match source.as_str() {
        "" => context.txn.delete(source_key),
        _ => context.txn.put_record(source_key, &EntropySource(source)),
    }
    Ok(Response::empty())
}

async fn delete_policy(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    fields::check_write_path(context.param())?;
    let (key, source_key) = (policy_key(context.param()), source_key(context.param()));
    context.txn.delete(key);
    context.txn.delete(source_key);
    Ok(Response::empty())
}

async fn generate_password(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let policy = PasswordPolicy::parse(&load_policy(context).await?.text).map_err(invalid_policy)?;
    let offload = core.runtime.offload.for_client(&context.request.client.address);
    let password = generate_from(policy, &core.runtime.entropy, &offload).await;
    let password = password.ok_or_else(|| invalid_policy("its rules cannot be met".into()))?;
    Ok(Response::data(json!({ "password": password })))
}

async fn load_policy(context: &mut EndpointContext<'_>) -> Result<StoredPolicy> {
    let key = policy_key(context.param());
    let found = context.txn.get(&key).await?;
    let found = found.ok_or_else(|| Error::NoRoute("1 error occurred:\n\t* policy does not exist\n\n".into()))?;
    Ok(codec::decode(&key, &found)?)
}

fn invalid_policy(error: String) -> Error {
    Error::invalid(format!("invalid password policy: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        codec::assert_stored_as(&EntropySource("platform".into()), "0108706c6174666f726d");
    }
}
