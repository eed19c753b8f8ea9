//! `sys/policies/password`: rules for the passwords that engines generate for other systems.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::api::endpoint::{Endpoint, EndpointContext, delete, list, read, serve, update};
use crate::api::sys::policies::decode_base64;
use crate::backend::fields;
use crate::backend::passwords::{Stored, key};
use crate::core::Core;
use crate::logical::route::{Field, Kind};
use crate::logical::{Error, Response, Result};
use crate::policy::password::PasswordPolicy;
use crate::records::codec::{self, Record};
use crate::records::schema;

const NAME: Field = Field::new("name", Kind::Text, "Name of the policy.");
const POLICY: Field =
    Field::new("policy", Kind::Text, "Length and rules in HCL or JSON, optionally encoded in base64.");

const SOURCE: Field = Field::new(
    "entropy_source",
    Kind::Text,
    "Source of randomness: `platform`, which is the operating system's. There is no other.",
)
.one_of(&["", "platform"]);

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "policies/password",
        about: "Names of all password policies.",
        fields: &[],
        verbs: &[list("Lists the names of the password policies.", serve!(list_names)).answers(&[fields::KEYS])],
    },
    Endpoint {
        path: "policies/password/{name}",
        about: "A password policy: rules for the passwords that engines generate for other systems.",
        fields: &[NAME, POLICY.required(), SOURCE],
        verbs: &[
            read("Returns the password policy.", serve!(read_policy)).answers(&[POLICY, SOURCE]),
            update("Writes the policy after a test that it can generate passwords.", serve!(write_policy)),
            delete(
                "Deletes the policy. Engines that use it cannot generate passwords any more.",
                serve!(delete_policy),
            ),
        ],
    },
    Endpoint {
        path: "policies/password/{name}/generate",
        about: "A new password that follows the policy.",
        fields: &[NAME],
        verbs: &[read("Returns a new password, which is not stored.", serve!(generate)).answers(&[Field::new(
            "password",
            Kind::Text,
            "The password.",
        )])],
    },
];

/// The source of randomness that a policy names.
#[derive(Serialize, Deserialize)]
struct Source(String);

impl Record for Source {
    const NAME: &'static str = "source of randomness";
}

fn source_key(name: &str) -> Bytes {
    schema::key(schema::Kind::Setting, format!("password-source/{name}").as_bytes())
}

async fn list_names(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    match context.txn.list(&key(""), "", usize::MAX).await? {
        names if names.is_empty() => Err(Error::Absent),
        names => Ok(Response::keys(names)),
    }
}

async fn read_policy(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let key = source_key(context.param());
    let source = context.txn.get(&key).await?.map(|found| codec::decode::<Source>(&key, &found)).transpose()?;
    let mut shown = json!({ "policy": stored(context).await?.text });
    if let Some(Source(source)) = source {
        shown["entropy_source"] = source.into();
    }
    Ok(Response::data(shown))
}

async fn write_policy(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let text = context.request.text("policy")?.filter(|text| !text.is_empty());
    let text = decode_base64(text.ok_or_else(|| Error::invalid("missing policy"))?);
    PasswordPolicy::parse(&text).and_then(|it| it.check(&core.runtime.entropy)).map_err(unfit)?;
    let source = context.request.text("entropy_source")?.unwrap_or_default();
    let (key, source_key) = (key(context.param()), source_key(context.param()));
    context.txn.put_record(key, &Stored { text });
    match source.as_str() {
        "" => context.txn.delete(source_key),
        "platform" => context.txn.put_record(source_key, &Source(source)),
        _ => return Err(Error::field("entropy_source", "expected 'platform', which is the only source")),
    }
    Ok(Response::empty())
}

async fn delete_policy(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (key, source_key) = (key(context.param()), source_key(context.param()));
    context.txn.delete(key);
    context.txn.delete(source_key);
    Ok(Response::empty())
}

async fn generate(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let policy = PasswordPolicy::parse(&stored(context).await?.text).map_err(unfit)?;
    let password = policy.generate(&core.runtime.entropy);
    let password = password.ok_or_else(|| unfit("its rules cannot be met".into()))?;
    Ok(Response::data(json!({ "password": password })))
}

async fn stored(context: &mut EndpointContext<'_>) -> Result<Stored> {
    let key = key(context.param());
    let found = context.txn.get(&key).await?;
    let found = found.ok_or_else(|| Error::NoRoute("1 error occurred:\n\t* policy does not exist\n\n".into()))?;
    Ok(codec::decode(&key, &found)?)
}

fn unfit(error: String) -> Error {
    Error::invalid(format!("invalid password policy: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        codec::assert_stored_as(&Source("platform".into()), "0108706c6174666f726d");
    }
}
