//! Catalog of the engines: finds the engine that serves a mount.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use holdfast_backend::Backend;
use holdfast_backend::catalog::{Catalog, CatalogRow, Origin};
use holdfast_base::sync::Mutex;
use holdfast_engines::aws::AwsEngine;
use holdfast_engines::consul::Consul;
#[cfg(not(madsim))]
use holdfast_engines::database::Database;
use holdfast_engines::kubernetes::KubernetesEngine;
use holdfast_engines::ldap::LdapEngine;
use holdfast_engines::nomad::Nomad;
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

pub use holdfast_backend::catalog::is_versioned;

/// The secret engines, and then the auth methods, each sorted by name. A new one needs [`CatalogRow::since`].
pub static BUILT_IN: LazyLock<Catalog> = LazyLock::new(|| {
    let rows = [
        engine("aws", AwsEngine),
        engine("consul", Consul).since(8),
        #[cfg(not(madsim))]
        engine("database", Database),
        engine("kubernetes", KubernetesEngine).since(8),
        engine("kv", Kv1).with_version_2(Kv2),
        engine("ldap", LdapEngine),
        engine("nomad", Nomad).since(8),
        engine("pki", Pki),
        engine("rabbitmq", RabbitMq),
        engine("ssh", Ssh),
        engine("totp", Totp),
        engine("transit", Transit),
        auth_method("approle", AppRole),
        auth_method("aws", Aws),
        auth_method("azure", Azure),
        auth_method("cert", Cert),
        auth_method("gcp", Gcp),
        auth_method("github", GitHub),
        auth_method("jwt", Jwt),
        auth_method("kubernetes", Kubernetes),
        auth_method("ldap", Ldap),
        auth_method("oidc", Jwt),
        auth_method("userpass", Userpass),
        CatalogRow::new("cubbyhole", false, Origin::Unlisted, Box::new(Cubbyhole) as Box<dyn Backend>),
        // Vault still accepts this older name, and its mounts keep it.
        CatalogRow::new("openldap", false, Origin::Unlisted, Box::new(LdapEngine) as Box<dyn Backend>),
    ];
    rows.into_iter().fold(Catalog::default(), Catalog::with)
});

fn engine(name: &str, backend: impl Backend) -> CatalogRow {
    CatalogRow::new(name, false, Origin::BuiltIn, Box::new(backend) as Box<dyn Backend>)
}

fn auth_method(name: &str, backend: impl Backend) -> CatalogRow {
    CatalogRow::new(name, true, Origin::BuiltIn, Box::new(backend) as Box<dyn Backend>)
}

/// A backend from a program that embeds the server, such as the simulator.
pub struct ExtraBackend {
    /// Type of its mounts.
    pub kind: &'static str,
    /// Whether the backend is an auth method.
    pub is_auth: bool,
    pub backend: &'static dyn Backend,
}

static REGISTERED: Mutex<BTreeMap<(&str, bool), &dyn Backend>> = Mutex::new(BTreeMap::new());

/// Adds backends to the catalog of each server that starts later.
pub fn register_backends(backends: &[ExtraBackend]) {
    REGISTERED.lock().extend(backends.iter().map(|extra| ((extra.kind, extra.is_auth), extra.backend)));
}

/// Returns the catalog for a server: the built-in backends, and those of [`register_backends`].
pub fn all() -> Arc<Catalog> {
    let registered = REGISTERED.lock().clone().into_iter();
    let rows = registered.map(|((kind, is_auth), backend)| CatalogRow::new(kind, is_auth, Origin::Custom, backend));
    Arc::new(rows.fold(BUILT_IN.clone(), Catalog::with))
}

/// Returns the backend of a mount, for a command that runs without a server.
pub fn find_backend(kind: &str, is_auth: bool, options: &BTreeMap<String, String>) -> Option<&'static dyn Backend> {
    BUILT_IN
        .find(kind, is_auth, options)
        .or_else(|| Some(*REGISTERED.lock().iter().find(|(key, _)| **key == (kind, is_auth))?.1))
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
    use holdfast_backend::objects::{ObjectKind, Objects, StoredRecord};
    use holdfast_backend::testing::write_to_endpoint;
    use holdfast_node::audit::redact::SECRET_FIELDS;

    fn all_backends() -> impl Iterator<Item = &'static dyn Backend> {
        let of_class = |is_auth| BUILT_IN.names(is_auth).into_iter().map(move |name| backend(name, is_auth));
        of_class(false).chain(of_class(true)).chain([&Kv2 as &dyn Backend])
    }

    fn backend(name: &str, is_auth: bool) -> &'static dyn Backend {
        find_backend(name, is_auth, &BTreeMap::new()).unwrap()
    }

    #[test]
    fn types_are_sorted() {
        assert!(BUILT_IN.names(false).is_sorted() && BUILT_IN.names(true).is_sorted());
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
        let rows = crate::features::builtin_rows().by_mount().into_iter().flat_map(|(_, rows)| rows);
        let secret: BTreeSet<&str> =
            rows.flat_map(|row| row.fields).filter(|field| field.secret).map(|field| field.name).collect();
        let missing: Vec<_> = secret.iter().filter(|name| !SECRET_FIELDS.contains(name)).collect();
        assert!(secret.contains("token") && missing.is_empty(), "audit::redact::SECRET_FIELDS lacks {missing:?}");
        let of_backends = "backup bindpass client_tls_key credentials iam_request_headers iam_request_url jwt \
            oidc_client_secret password_hash plaintext private_key secret_id secret_key tls_certificate \
            tls_certificate_key token_reviewer_jwt";
        of_backends.split(' ').for_each(|name| assert!(BUILT_IN.secret_fields().contains(name), "{name}"));
    }

    #[test]
    fn a_key_is_lost_unless_the_second_state_has_it() {
        let versions = |count: usize| {
            let versions = (0..count).map(|number| (number.to_string(), json!({ "hmac": number })));
            json!({ "versions": versions.collect::<serde_json::Map<_, _>>(), "latest": count })
        };
        let (none, one, two) = (json!({}), json!({ "password": 1 }), json!({ "password": 2 }));
        let issuer = json!({ "issuers": { "a": {} } });
        for (kind, key, first, second, is_lost) in [
            ("transit", "keys/a", &versions(2), &versions(1), true),
            ("transit", "keys/a", &versions(1), &versions(2), false),
            ("ssh", "authority", &issuer, &none, true),
            ("ssh", "authority", &none, &issuer, false),
            ("database", "root/a", &two, &one, true),
            ("database", "roles/a", &two, &one, false),
            ("aws", "rotation/new-key", &two, &one, true),
            ("auth/ldap", "config", &json!({ "next_bindpass": "a" }), &none, true),
            ("auth/ldap", "config", &two, &one, false),
        ] {
            let description = backend(kind.trim_start_matches("auth/"), kind.starts_with("auth/")).describe();
            let [before, after] = [first, second].map(|record| {
                let plain = &holdfast_backend::json::encode(record);
                Objects::of_mount(&description, &StoredRecord { mount: "", key, plain, role_names: &BTreeMap::new() })
            });
            assert_eq!(before.lost_keys(&after, false).count() > 0, is_lost, "{kind} {key}: {first} to {second}");
        }
        let [before, after] = ["1", "2"].map(|content| Objects::of(ObjectKind::Settings, "a".into(), content));
        assert_eq!([false, true].map(|is_custom| before.lost_keys(&after, is_custom).count()), [0, 1]);
    }
}
