//! Catalog of the engines: finds the engine that serves a mount.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use holdfast_backend::Backend;
use holdfast_backend::catalog::Catalog;
use holdfast_engines::aws::AwsEngine;
#[cfg(not(madsim))]
use holdfast_engines::database::Database;
use holdfast_engines::ldap::LdapEngine;
use holdfast_engines::pki::Pki;
use holdfast_engines::rabbitmq::RabbitMq;
use holdfast_engines::ssh::Ssh;
use holdfast_engines::transit::Transit;
use holdfast_kv::cubbyhole::Cubbyhole;
use holdfast_kv::kv1::Kv1;
use holdfast_kv::kv2::Kv2;
use holdfast_kv::totp::Totp;
use holdfast_logins::approle::AppRole;
use holdfast_logins::aws::Aws;
use holdfast_logins::azure::Azure;
use holdfast_logins::cert::Cert;
use holdfast_logins::gcp::Gcp;
use holdfast_logins::github::GitHub;
use holdfast_logins::jwt::Jwt;
use holdfast_logins::kubernetes::Kubernetes;
use holdfast_logins::ldap::Ldap;
use holdfast_logins::userpass::Userpass;

pub use holdfast_backend::catalog::{check_options, is_versioned};

/// The built-in backends, and those that [`register_backends`] adds.
pub static ALL: Catalog =
    Catalog { engine_kinds: KINDS, auth_kinds: AUTH_KINDS, has: is_mountable, find: find_backend };

/// The name of a type of mount and its backend.
type MountType = (&'static str, &'static dyn Backend);

/// The secret engines, sorted by name.
const ENGINES: &[MountType] = &[
    ("aws", &AwsEngine),
    #[cfg(not(madsim))]
    ("database", &Database),
    ("kv", &Kv1),
    ("ldap", &LdapEngine),
    ("pki", &Pki),
    ("rabbitmq", &RabbitMq),
    ("ssh", &Ssh),
    ("totp", &Totp),
    ("transit", &Transit),
];

/// The auth methods, sorted by name.
const AUTH_METHODS: &[MountType] = &[
    ("approle", &AppRole),
    ("aws", &Aws),
    ("azure", &Azure),
    ("cert", &Cert),
    ("gcp", &Gcp),
    ("github", &GitHub),
    ("jwt", &Jwt),
    ("kubernetes", &Kubernetes),
    ("ldap", &Ldap),
    ("oidc", &Jwt),
    ("userpass", &Userpass),
];

/// Types of secret engines that an operator may mount.
pub const KINDS: &[&str] = &names::<{ ENGINES.len() }>(ENGINES);

/// Types of auth methods that an operator may mount.
pub const AUTH_KINDS: &[&str] = &names::<{ AUTH_METHODS.len() }>(AUTH_METHODS);

const fn names<const COUNT: usize>(types: &[MountType]) -> [&'static str; COUNT] {
    let (mut names, mut index) = ([""; COUNT], 0);
    while index < COUNT {
        names[index] = types[index].0;
        index += 1;
    }
    names
}

/// A backend from a program that embeds the server, such as the simulator.
pub struct ExtraBackend {
    /// Type of its mounts.
    pub kind: &'static str,
    /// Whether the backend is an auth method.
    pub is_auth: bool,
    pub backend: &'static dyn Backend,
}

static BROUGHT: OnceLock<&'static [ExtraBackend]> = OnceLock::new();

/// Adds backends to the catalog. Works once per process.
pub fn register_backends(backends: &'static [ExtraBackend]) {
    BROUGHT.get_or_init(|| backends);
}

/// Returns whether an operator may mount this type.
pub fn is_mountable(kind: &str, is_auth: bool) -> bool {
    find_type(kind, is_auth).is_some()
}

fn find_type(kind: &str, is_auth: bool) -> Option<MountType> {
    let built_in = if is_auth { AUTH_METHODS } else { ENGINES };
    // Vault still accepts this older name, and its mounts keep it.
    let name_now = if !is_auth && kind == "openldap" { "ldap" } else { kind };
    built_in.iter().copied().find(|(name, _)| *name == name_now).or_else(|| {
        let extra = BROUGHT.get()?.iter().find(|extra| extra.kind == kind && extra.is_auth == is_auth)?;
        Some((extra.kind, extra.backend))
    })
}

/// Returns the backend of a mount; `None` if the core serves the mount itself.
pub fn find_backend(kind: &str, is_auth: bool, options: &BTreeMap<String, String>) -> Option<&'static dyn Backend> {
    match (kind, is_auth) {
        ("kv", false) if is_versioned(options) => Some(&Kv2),
        ("cubbyhole", false) => Some(&Cubbyhole),
        _ => find_type(kind, is_auth).map(|(_, backend)| backend),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::{Map, Value, json};

    use super::*;
    use holdfast_backend::Effect;
    use holdfast_backend::endpoint::Endpoint;
    use holdfast_backend::logical::route::{Field, FieldKind};
    use holdfast_backend::logical::{Operation, pattern};
    use holdfast_backend::testing::write_to_endpoint;
    use holdfast_core::api;
    use holdfast_node::audit::redact::SECRET_FIELDS;

    fn all_backends() -> impl Iterator<Item = &'static dyn Backend> {
        ENGINES.iter().chain(AUTH_METHODS).map(|(_, backend)| *backend).chain([&Kv2 as &dyn Backend])
    }

    #[test]
    fn types_are_sorted() {
        assert!(KINDS.is_sorted() && AUTH_KINDS.is_sorted());
    }

    /// All endpoints that can be written to.
    fn writable_endpoints() -> impl Iterator<Item = &'static Endpoint> {
        all_backends()
            .flat_map(Backend::endpoints)
            .filter(|endpoint| endpoint.find_handler(Operation::Update).is_some())
    }

    /// Sends a write with the required fields. The field `name` gets `value`, or is left out. Returns whether the write
    /// is refused.
    fn is_refused(endpoint: &'static Endpoint, name: &str, value: Option<&str>) -> bool {
        let usual = |field: &Field| if field.kind == FieldKind::List { json!(["1"]) } else { json!("1") };
        let others = endpoint.fields.iter().filter(|field| field.required && field.name != name);
        let mut data: Map<String, Value> = others.map(|field| (field.name.to_string(), usual(field))).collect();
        data.extend(value.map(|value| (name.to_string(), json!(value))));
        let path = pattern::param_names(endpoint.path)
            .fold(endpoint.path.replace("...}", "}"), |path, name| path.replace(&format!("{{{name}}}"), "x"));
        match write_to_endpoint(endpoint, &path, Value::Object(data)) {
            Ok(Effect::Answer(response)) => response.raw.is_some_and(|raw| raw.status >= 400),
            Ok(effect) => matches!(effect, Effect::Refuse { .. } | Effect::RefuseUnknown { .. }),
            Err(_) => true,
        }
    }

    /// Returns the path and the name of each chosen field for which a request with `value` is not refused.
    fn accepted_fields(is_chosen: fn(&&Field) -> bool, value: Option<&str>) -> Vec<(&'static str, &'static str)> {
        let chosen = writable_endpoints().flat_map(|endpoint| {
            let fields = endpoint.fields.iter().filter(is_chosen);
            fields.map(move |field| (endpoint, field.name))
        });
        chosen.filter(|(endpoint, name)| !is_refused(endpoint, name, value)).map(|(it, name)| (it.path, name)).collect()
    }

    /// Clients that are generated from the OpenAPI document cannot leave required fields out.
    #[test]
    fn a_write_without_a_required_field_is_refused() {
        assert_eq!(accepted_fields(|field| field.required, None), []);
    }

    /// Clients that are generated from the OpenAPI document cannot send other values.
    #[test]
    fn a_write_with_a_value_that_is_not_listed_is_refused() {
        assert_eq!(accepted_fields(|field| !field.values.is_empty(), Some("another")), []);
    }

    /// Otherwise the audit log would have a secret that a client sends as a number.
    #[test]
    fn audit_knows_all_secret_fields() {
        let of_backends = all_backends().flat_map(|found| found.rows());
        let rows = of_backends.chain(crate::features::builtin_rows().by_mount().into_iter().flat_map(|(_, rows)| rows));
        let secret: BTreeSet<&str> =
            rows.flat_map(|row| row.fields).filter(|field| field.secret).map(|field| field.name).collect();
        let missing: Vec<_> = secret.iter().filter(|name| !SECRET_FIELDS.contains(name)).collect();
        assert!(secret.contains("password") && missing.is_empty(), "audit::redact::SECRET_FIELDS lacks {missing:?}");
    }
}
