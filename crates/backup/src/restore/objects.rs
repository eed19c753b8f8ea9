//! Translates stored records into the objects that operators know, such as secrets, policies and roles.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::records::CONFIGS;
use holdfast_backend::token::Entry;
use holdfast_base::records::codec;
use holdfast_base::records::schema::{self, Kind};
use holdfast_core::request::audit_devices::{DEVICES, StoredDevices};
use holdfast_core::request::batch_key;
use holdfast_node::identity::{Entity, Group};
use holdfast_node::lease;
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::namespace::{NamespaceRecord, keys};

use ObjectKind::{
    AuditDevices, Certificates, Credentials, DefaultIssuers, Entities, Groups, Issuers, KeyVersions, Leases, Mounts,
    Namespaces, Policies, Roles, RotatedPasswords, Schedules, Secrets, Settings, Tokens, Users,
};

/// A report lists the kinds in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ObjectKind {
    Namespaces,
    Mounts,
    Secrets,
    Policies,
    Roles,
    Users,
    Entities,
    Groups,
    Tokens,
    /// Secret ids, second factors, OIDC clients and ACME accounts.
    Credentials,
    Leases,
    RotatedPasswords,
    KeyVersions,
    Issuers,
    DefaultIssuers,
    Certificates,
    Schedules,
    AuditDevices,
    Settings,
}

impl ObjectKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Namespaces => "namespaces",
            Mounts => "mounts",
            Secrets => "secrets",
            Policies => "policies",
            Roles => "roles",
            Users => "users",
            Entities => "entities",
            Groups => "groups",
            Tokens => "tokens",
            Credentials => "credentials",
            Leases => "leases",
            RotatedPasswords => "rotated passwords",
            KeyVersions => "key versions",
            Issuers => "issuers",
            DefaultIssuers => "default issuers",
            Certificates => "certificates",
            Schedules => "schedules",
            AuditDevices => "audit devices",
            Settings => "settings",
        }
    }
}

/// A record, or a part of it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Object {
    pub(crate) kind: ObjectKind,
    /// The path in the API, within the namespace. Tokens, leases and secret ids have the path that has created them.
    pub(crate) name: String,
    /// Tells the versions of one key apart.
    version: Option<Digest>,
}

type Digest = [u8; 32];

/// The objects of a record, with the hashes of their contents.
#[derive(Default)]
pub(crate) struct Objects(pub(crate) BTreeMap<Object, Digest>);

/// For a type of mount and the start of a key: the kind, and the path that replaces this start. An empty type stands for
/// all. A path without a final slash drops the rest of the key. All other keys are settings under their own names.
const PATHS: &[(&str, &str, ObjectKind, &str)] = &[
    ("kv", "v1/", Secrets, "/"),
    ("kv", "metadata/", Secrets, "/"),
    ("cubbyhole", "", Secrets, ""),
    ("database", "root/", RotatedPasswords, "config/"),
    ("database", "static-passwords/", RotatedPasswords, "static-creds/"),
    ("database", "static-roles/", Roles, "static-roles/"),
    ("ldap", "accepted-bindpass", RotatedPasswords, "config"),
    ("ldap", "root/", RotatedPasswords, "config"),
    ("ldap", "static-passwords/", RotatedPasswords, "static-cred/"),
    ("ldap", "static-roles/", Roles, "static-role/"),
    ("ldap", "library/", Roles, "library/"),
    ("ldap", "loans/", Credentials, "library"),
    ("ldap", "user/", Users, "users/"),
    ("ldap", "group/", Groups, "groups/"),
    ("github", "teams/", Groups, "map/teams/"),
    ("github", "users/", Users, "map/users/"),
    ("userpass", "users/", Users, "users/"),
    ("cert", "cert/", Roles, "certs/"),
    ("cert", "crl/", Certificates, "crls/"),
    ("pki", "certs/", Certificates, "cert/"),
    ("pki", "revoked/", Certificates, "certs/revoked"),
    ("pki", "acme/settings", Settings, "config/acme"),
    ("pki", "acme/", Credentials, "acme"),
    ("transit", "wrapping-key", KeyVersions, "wrapping_key"),
    ("ssh", "otp/", Credentials, "creds"),
    ("identity", "mfa/secret/", Credentials, "mfa/secret/"),
    ("identity", "mfa/login/", Credentials, "mfa/login"),
    ("identity", "oidc/client/", Credentials, "oidc/client/"),
    ("identity", "oidc/code/", Credentials, "oidc/code"),
    ("identity", "oidc/key/", KeyVersions, "oidc/key/"),
    ("identity", "oidc/role/", Roles, "oidc/role/"),
    ("", "rotation/", RotatedPasswords, "config"),
    ("", "role/", Roles, "role/"),
    ("", "roles/", Roles, "roles/"),
];

/// The starts of the keys of indexes, of other records that change only together with a named one, and of those that
/// only earlier releases wrote.
const UNNAMED: &[(&str, &[&str])] = &[
    ("kv", &["versions/"]),
    ("approle", &["accessor/", "ends/", "removed/", "role-id/", "salt"]),
    ("userpass", &["deleted-users/", "password-times/"]),
    ("cert", &["crl-part/", "crl-version", "crl-fetched/"]),
    ("database", &["locks/"]),
    ("ldap", &["owners/"]),
    ("aws", &["static-user/"]),
    ("pki", &["crls/", "crl-texts/"]),
    ("identity", &["discarded/", "oidc/client-id/", "oidc/ends/", "mfa/ends/"]),
];

/// The settings in which the server notes its own work.
const UNNAMED_SETTINGS: &[&str] = &["snapshot-auto/", "revoke-prefix-fence", schema::VERSIONS, batch_key::ISSUERS];

impl Objects {
    /// Returns the objects of a record outside the mounts. `key` is the key within its namespace.
    pub(crate) fn of_core(key: &[u8], plain: &[u8]) -> Option<Objects> {
        let (mut objects, rest) = (Objects::default(), String::from_utf8_lossy(key.get(1..)?));
        let (kind, name) = match schema::NAMES.iter().find(|(kind, _)| *kind as u8 == key[0])?.0 {
            Kind::Data if key.starts_with(&keys::record_prefix()) => {
                (Namespaces, codec::decode::<NamespaceRecord>(key, plain).ok()?.path)
            }
            Kind::Mount => (Mounts, Mount::decode(key, plain).ok()?.path),
            Kind::Policy => (Policies, format!("sys/policies/acl/{rest}")),
            Kind::Token => (Tokens, Entry::decode(key, plain).ok()?.path),
            Kind::TokenRole => (Roles, format!("auth/token/roles/{}", rest.get(4..)?)),
            Kind::Lease => (Leases, lease::path_of(lease::keys::parse_id(key)?).into()),
            Kind::Entity => {
                (Entities, format!("identity/entity/name/{}", codec::decode::<Entity>(key, plain).ok()?.name))
            }
            Kind::Group => (Groups, format!("identity/group/name/{}", codec::decode::<Group>(key, plain).ok()?.name)),
            Kind::Setting if rest == DEVICES => {
                for device in codec::decode::<StoredDevices>(key, plain).ok()?.0 {
                    objects.add(AuditDevices, format!("sys/audit/{}", device.path), serde_json::to_vec(&device).ok()?);
                }
                return Some(objects);
            }
            Kind::Setting if rest.starts_with(CONFIGS) => (Schedules, format!("sys/storage/raft/{rest}")),
            Kind::Setting if rest == batch_key::NAME => (Tokens, "sys/rotate/batch-token-key".into()),
            Kind::Setting if UNNAMED_SETTINGS.iter().any(|start| rest.starts_with(start)) => return None,
            Kind::Setting if rest.starts_with("revoke-prefix") => (Tokens, "sys/leases/revoke-prefix".into()),
            Kind::Setting => (Settings, rest.into_owned()),
            _ => return None,
        };
        objects.add(kind, name, plain);
        Some(objects)
    }

    /// Returns the objects of a mount's record. `roles` has the names of AppRole's roles by their UUIDs.
    pub(crate) fn of_mount(mount: &Mount, key: &str, plain: &[u8], roles: &BTreeMap<String, String>) -> Objects {
        let (mut objects, path) = (Objects::default(), &mount.path);
        let kind = canonical_kind(&mount.kind);
        let json = || holdfast_backend::json::decode::<Value>(key, plain).unwrap_or_default();
        let is_unnamed = |(own, starts): &(&str, &[&str])| *own == kind && starts.iter().any(|it| key.starts_with(it));
        match (kind, key.split_once('/').unwrap_or((key, ""))) {
            _ if UNNAMED.iter().any(is_unnamed) => {}
            ("pki" | "ssh", ("authority", _)) => objects.add_authority(path, json()),
            ("transit" | "totp", ("keys", _)) => objects.add_key(format!("{path}{key}"), json()),
            ("approle", ("secret-id", rest)) => {
                let uuid = rest.split('/').next().unwrap_or_default();
                let role = roles.get(uuid).map_or(uuid, String::as_str);
                objects.add(Credentials, format!("{path}role/{role}/secret-id"), plain);
            }
            // The directory may have the password of an unfinished rotation already.
            ("ldap", ("config", "")) if json()["next_bindpass"].as_str().is_some_and(|next| !next.is_empty()) => {
                objects.add(RotatedPasswords, format!("{path}config"), json()["next_bindpass"].to_string());
                objects.add(Settings, format!("{path}config"), plain);
            }
            ("aws", ("role", name)) if mount.class == MountClass::Secret => {
                objects.add(Roles, format!("{path}roles/{name}"), plain);
            }
            ("aws", ("static-role", name)) => {
                let role = json();
                objects.add(
                    Roles,
                    format!("{path}static-roles/{name}"),
                    format!("{}{}", role["user_id"], role["period"]),
                );
                objects.add(RotatedPasswords, format!("{path}static-creds/{name}"), role["access_key"].to_string());
            }
            _ => {
                let row = PATHS.iter().find(|(own, start, ..)| ["", kind].contains(own) && key.starts_with(start));
                let (_, start, kind, folder) = *row.unwrap_or(&("", "", Settings, "/"));
                let rest = if folder.ends_with('/') { &key[start.len()..] } else { "" };
                objects.add(kind, format!("{path}{}{rest}", folder.trim_start_matches('/')), plain);
            }
        }
        objects
    }

    fn add(&mut self, kind: ObjectKind, name: String, content: impl AsRef<[u8]>) {
        self.0.insert(Object { kind, name, version: None }, digest(content));
    }

    fn add_authority(&mut self, path: &str, mut record: Value) {
        for (field, kind, folder) in [("issuers", Issuers, "issuer"), ("keys", KeyVersions, "key")] {
            for (id, entry) in take_field(&mut record, field).as_object().into_iter().flatten() {
                self.add(kind, format!("{path}{folder}/{id}"), entry.to_string());
            }
        }
        for field in ["default_issuer", "default"] {
            if let Some(id) = take_field(&mut record, field).as_str().filter(|id| !id.is_empty()) {
                self.add(DefaultIssuers, format!("{path}issuer/default"), id);
            }
        }
        self.add(Settings, format!("{path}config"), record.to_string());
    }

    /// A version is known by its secret, because a key that was created again has the same numbers.
    fn add_key(&mut self, name: String, mut record: Value) {
        let [versions, secret, _] = ["versions", "secret", "latest"].map(|field| take_field(&mut record, field));
        let versions = versions.as_object().into_iter().flatten().map(|(_, version)| (&version["hmac"], version));
        for (secret, content) in versions.chain(secret.is_string().then_some((&secret, &secret))) {
            let object = Object { kind: KeyVersions, name: name.clone(), version: Some(digest(secret.to_string())) };
            self.0.insert(object, digest(content.to_string()));
        }
        self.add(Settings, name, record.to_string());
    }
}

/// Returns the present name of a type of mount that has an older one.
pub(super) fn canonical_kind(kind: &str) -> &str {
    match kind {
        "generic" => "kv",
        "openldap" => "ldap",
        kind => kind,
    }
}

fn take_field(record: &mut Value, field: &str) -> Value {
    record.get_mut(field).map(Value::take).unwrap_or_default()
}

fn digest(content: impl AsRef<[u8]>) -> Digest {
    blake3::hash(content.as_ref()).into()
}
