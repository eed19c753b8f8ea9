//! The objects that operators know, such as secrets, policies and roles, for the report of a restore.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{BoxResult, Description, MountTxn};
use holdfast_base::runtime::UnixTime;

use ObjectKind::{
    AuditDevices, Certificates, Credentials, DefaultIssuers, Entities, Groups, Issuers, KeyVersions, Leases, Mounts,
    Namespaces, Policies, Roles, RotatedPasswords, Schedules, Secrets, Settings, Tokens, Users,
};

/// A report lists the kinds in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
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
    pub fn name(self) -> &'static str {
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
pub struct Object {
    pub kind: ObjectKind,
    /// The path in the API, within the namespace. Tokens, leases and secret ids have the path that has created them.
    pub name: String,
    /// Tells the versions of one key apart.
    version: Option<Digest>,
}

type Digest = [u8; 32];

/// The objects of a record, with the hashes of their contents.
#[derive(Default)]
pub struct Objects(pub BTreeMap<Object, Digest>);

/// The rows of [`Description::named_records`] that all backends have.
const COMMON_NAMES: &[(&str, ObjectKind, &str)] =
    &[("rotation/", RotatedPasswords, "config"), ("role/", Roles, "role/"), ("roles/", Roles, "roles/")];

impl Description<'_> {
    /// Returns the folders of the roles' records, each with its path in the API.
    pub fn role_folders(&self) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
        let own = self.named_records;
        let common = COMMON_NAMES.iter().filter(move |(start, ..)| own.iter().all(|(named, ..)| named != start));
        own.iter().chain(common).filter(|(_, kind, _)| *kind == Roles).map(|(start, _, path)| (*start, *path))
    }
}

/// The records of a backend that hold certificates or other credentials, for the reports.
#[derive(Clone, Copy)]
pub struct CredentialSource {
    /// The start of the keys. Unless it ends with a slash, it is the key of one record.
    pub start: &'static str,
    pub kind: CredentialKind,
    pub read: CredentialReader,
}

/// Returns the credentials in the record with this key that are not revoked. The map is [`StoredRecord::role_names`].
pub type CredentialReader =
    for<'a> fn(&'a mut dyn MountTxn, &'a str, &'a BTreeMap<String, String>) -> BoxResult<'a, Vec<Credential>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialKind {
    Authority,
    Certificate,
    SecretId,
}

#[derive(Debug, Default)]
pub struct Credential {
    /// The path in the mount whose list shows the credential. Only a caller who may list it sees the credential in a report.
    pub folder: String,
    /// Its name in that list.
    pub name: String,
    /// A hint for people, such as the subject of a certificate.
    pub label: String,
    pub expires: Option<UnixTime>,
    /// The id of the entity that has created it; empty if that is unknown.
    pub creator: String,
    /// The path in the mount and the fields of the write that ends it.
    pub revocation: Option<(String, Value)>,
}

/// A decrypted record of a mount.
pub struct StoredRecord<'a> {
    /// Path of the mount, with a slash at the end.
    pub mount: &'a str,
    pub key: &'a str,
    pub plain: &'a [u8],
    /// The names of the records below `role/` by their field `uuid`.
    pub role_names: &'a BTreeMap<String, String>,
}

impl StoredRecord<'_> {
    /// Returns the rest of the key if `first` is its first segment.
    pub fn below(&self, first: &str) -> Option<&str> {
        let (own, rest) = self.key.split_once('/').unwrap_or((self.key, ""));
        (own == first).then_some(rest)
    }

    /// Returns `null` for a record that is not JSON.
    pub fn json(&self) -> Value {
        crate::json::decode(self.key, self.plain).unwrap_or_default()
    }
}

impl Objects {
    pub fn of_mount(description: &Description<'_>, record: &StoredRecord<'_>) -> Objects {
        let StoredRecord { mount, key, plain, .. } = *record;
        if description.unnamed_records.iter().any(|start| key.starts_with(start)) {
            return Objects::default();
        }
        (description.split_record)(record).unwrap_or_else(|| {
            let row = description.named_records.iter().chain(COMMON_NAMES).find(|(start, ..)| key.starts_with(start));
            let (start, kind, folder) = *row.unwrap_or(&("", Settings, "/"));
            let rest = if folder.ends_with('/') { &key[start.len()..] } else { "" };
            Objects::of(kind, format!("{mount}{}{rest}", folder.trim_start_matches('/')), plain)
        })
    }

    /// Returns the objects that `later` lacks or has in another form, and whose secrets the server may have generated, so
    /// that nobody else has them. Any record of a custom backend may be such a key.
    pub fn lost_keys<'a>(&'a self, later: &'a Objects, is_custom: bool) -> impl Iterator<Item = &'a Object> {
        let lost = self.0.iter().filter(|(object, content)| later.0.get(*object) != Some(*content));
        lost.map(|(object, _)| object)
            .filter(move |object| is_custom || matches!(object.kind, KeyVersions | Issuers | RotatedPasswords))
    }

    pub fn of(kind: ObjectKind, name: String, content: impl AsRef<[u8]>) -> Objects {
        Objects(BTreeMap::from([(Object { kind, name, version: None }, digest(content))]))
    }

    pub fn add(&mut self, kind: ObjectKind, name: String, content: impl AsRef<[u8]>) {
        self.0.insert(Object { kind, name, version: None }, digest(content));
    }

    /// Splits the record `authority`, which has all issuers and keys of a CA.
    pub fn of_authority(stored: &StoredRecord<'_>) -> Option<Objects> {
        let (mut objects, path, mut record) =
            (Objects::default(), stored.mount, stored.below("authority").map(|_| stored.json())?);
        for (field, kind, folder) in [("issuers", Issuers, "issuer"), ("keys", KeyVersions, "key")] {
            for (id, entry) in take_field(&mut record, field).as_object().into_iter().flatten() {
                objects.add(kind, format!("{path}{folder}/{id}"), entry.to_string());
            }
        }
        for field in ["default_issuer", "default"] {
            if let Some(id) = take_field(&mut record, field).as_str().filter(|id| !id.is_empty()) {
                objects.add(DefaultIssuers, format!("{path}issuer/default"), id);
            }
        }
        objects.add(Settings, format!("{path}config"), record.to_string());
        Some(objects)
    }

    /// Splits a record below `keys/`. A version is known by its secret, because a key that was created again has the same
    /// numbers.
    pub fn of_key(stored: &StoredRecord<'_>) -> Option<Objects> {
        let mut record = stored.below("keys").map(|_| stored.json())?;
        let (mut objects, name) = (Objects::default(), format!("{}{}", stored.mount, stored.key));
        let [versions, secret, _] = ["versions", "secret", "latest"].map(|field| take_field(&mut record, field));
        let versions = versions.as_object().into_iter().flatten().map(|(_, version)| (&version["hmac"], version));
        for (secret, content) in versions.chain(secret.is_string().then_some((&secret, &secret))) {
            let object = Object { kind: KeyVersions, name: name.clone(), version: Some(digest(secret.to_string())) };
            objects.0.insert(object, digest(content.to_string()));
        }
        objects.add(Settings, name, record.to_string());
        Some(objects)
    }
}

fn take_field(record: &mut Value, field: &str) -> Value {
    record.get_mut(field).map(Value::take).unwrap_or_default()
}

fn digest(content: impl AsRef<[u8]>) -> Digest {
    blake3::hash(content.as_ref()).into()
}
