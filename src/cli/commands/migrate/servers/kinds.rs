//! The [kinds of objects](holdfast_backend::import::kinds) of the server's own mounts. Each backend describes its own.

use std::collections::BTreeMap;

pub use holdfast_backend::import::kinds::{Class, Kind, Shape, Stage, Transfer};
use holdfast_backend::import::kinds::{login_objects, named, setting_by_hand, single, unserved};

pub const STAGES: [(Stage, &str); 8] = [
    (Stage::Entities, "Copying entities"),
    (Stage::Groups, "Copying groups"),
    (Stage::Aliases, "Copying aliases"),
    (Stage::Policies, "Copying policies"),
    (Stage::Contents, "Copying secrets and roles"),
    (Stage::Settings, "Copying settings"),
    (Stage::Logins, "Copying logins"),
    (Stage::Last, "Copying quotas"),
];

/// Returns the kinds of a type of mount; `None` if the type is unknown.
pub fn of_mount(mount_type: &str, is_auth: bool, options: &BTreeMap<String, String>) -> Option<&'static [Kind]> {
    match (is_auth, mount_type) {
        (false, "system") => Some(SYSTEM),
        (false, "identity") => Some(IDENTITY),
        // Only its own token can read a cubbyhole.
        (false, "cubbyhole") => Some(&[]),
        (true, "token") => Some(TOKEN),
        _ => {
            let kinds = crate::catalog::find_backend(mount_type, is_auth, options)?.describe().migrated_objects;
            (!kinds.is_empty()).then_some(kinds)
        }
    }
}

const fn of_cluster(kind: Kind) -> Kind {
    Kind { is_of_cluster: true, ..kind }
}

const fn identity(path: &'static str, noun: &'static str, named_at: &'static str, stage: Stage) -> Kind {
    let shape = Shape::ById { at: path, labels: &["name"], named_at: Some(named_at) };
    Kind { shape, stage, restricts: true, ..named(path, noun) }
}

const fn alias(path: &'static str, named_at: &'static str) -> Kind {
    Kind {
        shape: Shape::ById { at: path, labels: &["mount_path", "name"], named_at: Some(named_at) },
        class: Class::Alias,
        // The mount decides these fields, and each login writes `metadata`.
        ignored: &["local", "mount_path", "mount_type"],
        assigned: &["metadata"],
        ..identity(path, "aliases", named_at, Stage::Aliases)
    }
}

pub const MOUNT: Kind = Kind {
    noun: "mounts",
    ignored: &["external_entropy_access", "deprecation_status", "running_plugin_version", "running_sha256"],
    assigned: &["accessor", "uuid"],
    // OpenBao shows the type `default` for the token store of a child.
    defaults: &[("options.version", "1"), ("config.token_type", "default-service"), ("config.token_type", "default")],
    ..single("")
};

/// The path differs if the servers are read from different namespaces.
pub const NAMESPACE: Kind =
    Kind { noun: "namespaces", ignored: &["path", "tainted"], assigned: &["uuid"], ..single("") };

/// The secret ids of a role. Each name begins with `ROLE/secret-id/`.
pub const SECRET_IDS: Kind =
    Kind { class: Class::SecretId, ignored: &["last_updated_time"], ..named("role", "secret ids") };

const SENTINEL: &str = "Holdfast has no Sentinel: write its rules as ACL policies";

const SYSTEM: &[Kind] = &[
    Kind {
        class: Class::Policy,
        stage: Stage::Policies,
        restricts: true,
        ignored: &["modified", "name", "version"],
        ..named("policies/acl", "policies")
    },
    named("policies/password", "policies"),
    Kind { restricts: true, ..unserved("policies/egp", "policies", SENTINEL) },
    Kind { restricts: true, ..unserved("policies/rgp", "policies", SENTINEL) },
    Kind {
        stage: Stage::Last,
        ignored: &["name", "type"],
        // A Vault without namespaces does not keep it.
        optional: &["inheritable"],
        defaults: &[("group_by", "ip")],
        ..of_cluster(named("quotas/rate-limit", "quotas"))
    },
    Kind {
        stage: Stage::Last,
        ignored: &["counter", "name", "type"],
        optional: &["inheritable"],
        ..of_cluster(named("quotas/lease-count", "quotas"))
    },
    of_cluster(setting_by_hand("quotas/config")),
    of_cluster(setting_by_hand("config/cors")),
    Kind { class: Class::AuditHeaders, ..of_cluster(setting_by_hand("config/auditing/request-headers")) },
    Kind {
        transfer: Transfer::ByHand("enable the audit devices, with files and addresses that suit the new nodes"),
        ..of_cluster(single("audit"))
    },
    // This mount cannot be tuned, so it shows the TTLs of the server's configuration.
    Kind {
        transfer: Transfer::ByHand("set default_lease_ttl and max_lease_ttl in the configuration of the new nodes"),
        ignored: &["description"],
        ..of_cluster(single("mounts/cubbyhole/tune"))
    },
    Kind {
        class: Class::Lease,
        transfer: Transfer::AllByHand(
            "the API gives no leases: let the clients get new credentials, then revoke the leases on the old server",
        ),
        ignored: &["path", "ttl"],
        ..named("leases/lookup", "leases")
    },
];

const IDENTITY: &[Kind] = &[
    Kind {
        ignored: &["aliases", "direct_group_ids", "group_ids", "inherited_group_ids"],
        ..identity("entity/id", "entities", "entity/name/", Stage::Entities)
    },
    Kind {
        class: Class::Group,
        ignored: &["alias", "modify_index", "parent_group_ids"],
        ..identity("group/id", "groups", "group/name/", Stage::Groups)
    },
    alias("entity-alias/id", "entity-alias/"),
    alias("group-alias/id", "group-alias/"),
    Kind {
        shape: Shape::ById { at: "mfa/method", labels: &["type", "name", "issuer"], named_at: None },
        class: Class::MfaMethod,
        transfer: Transfer::CopyWithout("the API gives no secrets of users: create each with admin-generate"),
        derived: &["type"],
        ..named("mfa/method", "MFA methods")
    },
    Kind { stage: Stage::Settings, restricts: true, ..named("mfa/login-enforcement", "MFA enforcements") },
    single("oidc/config"),
    Kind {
        class: Class::OidcKey,
        transfer: Transfer::CopyWithout("the API gives no private key: the new server signs with a new one"),
        ..named("oidc/key", "OIDC keys")
    },
    named("oidc/scope", "OIDC scopes"),
    named("oidc/assignment", "OIDC assignments"),
    Kind { stage: Stage::Settings, ..named("oidc/role", "roles") },
    Kind { class: Class::OidcProvider, stage: Stage::Settings, ..named("oidc/provider", "OIDC providers") },
    Kind {
        transfer: Transfer::ByHand(
            "a client cannot keep its id: create it, and give the application its new id and secret",
        ),
        assigned: &["client_id", "client_secret"],
        defaults: &[("authorization_code", "true")],
        ..named("oidc/client", "OIDC clients")
    },
];

const TOKEN: &[Kind] = &[
    Kind { ignored: &["name"], ..login_objects("roles", "roles") },
    Kind {
        class: Class::Token,
        transfer: Transfer::AllByHand(
            "the API gives no tokens, cubbyholes or wrapped answers: each client must log in again or get a new token",
        ),
        // In Vault, `issue_time` can be a second later than `creation_time`. Holdfast has one time for both.
        ignored: &["issue_time", "ttl"],
        ..named("accessors", "tokens")
    },
];
