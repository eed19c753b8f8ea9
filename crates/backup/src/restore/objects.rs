//! Translates the server's own records into the objects that operators know, such as policies and tokens.

use crate::records::CONFIGS;
use holdfast_backend::Description;
use holdfast_backend::objects::ObjectKind::{
    AuditDevices, Credentials, Entities, Groups, KeyVersions, Leases, Mounts, Namespaces, Policies, Roles, Schedules,
    Settings, Tokens,
};
use holdfast_backend::objects::Objects;
use holdfast_backend::token::Entry;
use holdfast_base::records::codec;
use holdfast_base::records::schema::{self, Kind};
use holdfast_core::request::audit_devices::{DEVICES, StoredDevices};
use holdfast_core::request::batch_key;
use holdfast_node::identity::{Entity, Group};
use holdfast_node::lease;
use holdfast_node::mounts::table::Mount;
use holdfast_node::namespace::{NamespaceRecord, keys};
use holdfast_node::state::reference_cursor;

/// The names of the records of the mount `identity/`.
pub(super) const IDENTITY: Description<'static> = Description {
    named_records: &[
        ("mfa/secret/", Credentials, "mfa/secret/"),
        ("mfa/login/", Credentials, "mfa/login"),
        ("oidc/client/", Credentials, "oidc/client/"),
        ("oidc/code/", Credentials, "oidc/code"),
        ("oidc/key/", KeyVersions, "oidc/key/"),
        ("oidc/role/", Roles, "oidc/role/"),
    ],
    unnamed_records: &[
        "discarded/",
        "oidc/client-id/",
        "oidc/ends/",
        "mfa/ends/",
        "oidc/role-uses/",
        "oidc/client-uses/",
        "oidc/provider-uses/",
    ],
    ..Description::PLAIN
};

/// The settings in which the server notes its own work.
const UNNAMED_SETTINGS: &[&str] = &[
    "snapshot-auto/",
    "revoke-prefix-fence",
    schema::VERSIONS,
    schema::POLICY_HISTORY,
    schema::POLICY_REFERENCES,
    reference_cursor::SETTING,
    schema::LAST_USES,
    batch_key::ISSUERS,
];

/// Returns the objects of a record outside the mounts. `key` is the key within its namespace.
pub(crate) fn core_objects(key: &[u8], plain: &[u8]) -> Option<Objects> {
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
        Kind::Entity => (Entities, format!("identity/entity/name/{}", codec::decode::<Entity>(key, plain).ok()?.name)),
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
