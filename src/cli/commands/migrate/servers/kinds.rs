//! The kinds of objects that each type of mount has. Both commands read only these paths, so they never read one with
//! an effect, such as `creds/`, `code/` or `backup/`.

/// One kind of object. Its paths are relative to the mount.
#[derive(Debug)]
pub struct Kind {
    /// Path of the only object, or of the list.
    pub path: &'static str,
    /// The objects in a report, in the plural.
    pub noun: &'static str,
    pub shape: Shape,
    pub class: Class,
    pub transfer: Transfer,
    pub stage: Stage,
    /// Whether callers could gain rights if such an object is missing.
    pub restricts: bool,
    /// Whether only the root namespace has such objects.
    pub is_of_cluster: bool,
    /// Fields that say nothing, or repeat what another object says.
    pub ignored: &'static [&'static str],
    /// Fields that the server chooses, so that they differ in a copy.
    pub assigned: &'static [&'static str],
    /// Fields that are compared, but cannot be written.
    pub derived: &'static [&'static str],
    /// Fields that some products do not show, and that restrict nobody.
    pub optional: &'static [&'static str],
    /// Values that mean the same as a missing field.
    pub defaults: &'static [(&'static str, &'static str)],
}

/// How the objects of a kind are found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Single,
    /// A list of names, with folders. The objects are below `at`.
    Named {
        at: &'static str,
    },
    /// A list of names whose objects are not read.
    NamesOnly,
    /// A list of ids; the objects are below `at`. Objects with equal `labels` correspond to each other. If there is a
    /// `named_at`, the labels are a unique name, and a report shows that name below it.
    ById {
        at: &'static str,
        labels: &'static [&'static str],
        named_at: Option<&'static str>,
    },
}

/// The kinds that need code of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Plain,
    /// It never changes, so its name identifies it.
    AcmeBinding,
    Alias,
    AppRole,
    AuditHeaders,
    /// A missing CRL has status 400.
    Crl,
    /// A missing team or user has status 200 and no fields.
    GitHubMapping,
    Group,
    KubernetesConfig,
    Kv1,
    Kv2,
    Lease,
    MfaMethod,
    OidcKey,
    OidcProvider,
    Policy,
    SecretId,
    SshCa,
    /// Vault has no list of issuers, only the default one.
    SshIssuer,
    SshRole,
    Token,
    TransitKey,
    User,
}

/// The treatment of an object by `from-server`. Each text tells the operator what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transfer {
    Copy,
    /// Copies the object without a secret that belongs to it.
    CopyWithout(&'static str),
    /// Copies the object unless `field` is set: then it needs a secret.
    CopyUnless {
        field: &'static str,
        advice: &'static str,
    },
    /// Reports each object that the new server lacks.
    ByHand(&'static str),
    /// Reports the list as a whole.
    AllByHand(&'static str),
    /// The object follows from others.
    Skip,
}

/// The order of a copy. An object comes after those that it names, and logins come after all that restricts them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Entities,
    Groups,
    Aliases,
    Policies,
    Contents,
    Settings,
    Logins,
    Last,
}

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
pub fn of_mount(mount_type: &str, is_auth: bool, is_versioned: bool) -> Option<&'static [Kind]> {
    Some(match (is_auth, mount_type) {
        (false, "system") => SYSTEM,
        (false, "identity") => IDENTITY,
        // Only its own token can read a cubbyhole.
        (false, "cubbyhole") => &[],
        (false, "kv") if is_versioned => KV2,
        (false, "kv") => KV1,
        (false, "aws") => AWS_ENGINE,
        (false, "database") => DATABASE,
        (false, "ldap" | "openldap") => LDAP_ENGINE,
        (false, "pki") => PKI,
        (false, "rabbitmq") => RABBITMQ,
        (false, "ssh") => SSH,
        (false, "totp") => TOTP,
        (false, "transit") => TRANSIT,
        (true, "token") => TOKEN,
        (true, "approle") => APPROLE,
        (true, "aws") => AWS,
        (true, "azure") => AZURE,
        (true, "cert") => CERT,
        (true, "gcp") => GCP,
        (true, "github") => GITHUB,
        (true, "jwt" | "oidc") => JWT,
        (true, "kubernetes") => KUBERNETES,
        (true, "ldap") => LDAP,
        (true, "userpass") => USERPASS,
        _ => return None,
    })
}

const fn single(path: &'static str) -> Kind {
    Kind {
        path,
        noun: "settings",
        shape: Shape::Single,
        class: Class::Plain,
        transfer: Transfer::Copy,
        stage: Stage::Settings,
        restricts: false,
        is_of_cluster: false,
        ignored: &[],
        assigned: &[],
        derived: &[],
        optional: &[],
        defaults: &[],
    }
}

const fn named(path: &'static str, noun: &'static str) -> Kind {
    Kind { noun, shape: Shape::Named { at: path }, stage: Stage::Contents, ..single(path) }
}

const fn login(path: &'static str, noun: &'static str) -> Kind {
    Kind { stage: Stage::Logins, ..named(path, noun) }
}

const fn setting_by_hand(path: &'static str) -> Kind {
    Kind { transfer: Transfer::ByHand("write this setting on the new server"), ..single(path) }
}

const fn of_cluster(kind: Kind) -> Kind {
    Kind { is_of_cluster: true, ..kind }
}

const fn unserved(path: &'static str, noun: &'static str, advice: &'static str) -> Kind {
    Kind { shape: Shape::NamesOnly, transfer: Transfer::ByHand(advice), ..named(path, noun) }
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

const KV1: &[Kind] = &[Kind { class: Class::Kv1, ..named("", "secrets") }];

const KV2: &[Kind] = &[
    Kind {
        class: Class::Kv2,
        ignored: &["current_metadata_version"],
        assigned: &["created_by", "deleted_by", "last_updated_by", "oldest_version"],
        ..named("metadata", "secrets")
    },
    // It comes after the secrets, because it would give each copied version a new time of deletion.
    single("config"),
];

const AWS_ENGINE: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyWithout(
            "the API gives no secret_key: if this setting has an access_key, write a new key",
        ),
        // Without this setting, the roles would use the server's own identity. With half a key, they fail.
        stage: Stage::Policies,
        restricts: true,
        defaults: &[("max_retries", "-1"), ("username_template", holdfast_engines::aws::DEFAULT_USERNAME_TEMPLATE)],
        ..single("config/root")
    },
    single("config/lease"),
    named("roles", "roles"),
    Kind {
        transfer: Transfer::ByHand("creating a static role replaces a key: create it when the old server is sealed"),
        ..named("static-roles", "roles")
    },
];

const DATABASE: &[Kind] = &[
    Kind {
        transfer: Transfer::ByHand("the API gives no password: write the connection, with an account of its own"),
        ignored: holdfast_backend::import::STRAY_CONNECTION_DETAILS,
        optional: &["verify_connection"],
        ..named("config", "connections")
    },
    Kind { defaults: &[("credential_type", "password")], ..named("roles", "roles") },
    Kind {
        transfer: Transfer::ByHand(
            "creating a static role changes its password: create it when the old server is sealed",
        ),
        ignored: &["last_vault_rotation", "next_vault_rotation", "ttl"],
        defaults: &[("credential_type", "password")],
        ..named("static-roles", "roles")
    },
];

const LDAP_ENGINE: &[Kind] = &[
    Kind {
        transfer: Transfer::ByHand("the API gives no bindpass: write this setting, with an account of its own"),
        defaults: &[("credential_type", "password")],
        ..single("config")
    },
    named("role", "roles"),
    Kind {
        transfer: Transfer::ByHand("a static role changes its password: create it when the old server is sealed"),
        ignored: &["last_vault_rotation"],
        ..named("static-role", "roles")
    },
    Kind {
        transfer: Transfer::ByHand("creating a set changes its passwords: create it when the old server is sealed"),
        ..named("library", "sets")
    },
];

const RABBITMQ: &[Kind] = &[
    single("config/lease"),
    Kind {
        transfer: Transfer::CopyWithout("the API does not show config/connection: write it, with a user of its own"),
        ..named("roles", "roles")
    },
];

const PKI: &[Kind] = &[
    Kind {
        shape: Shape::ById { at: "issuer", labels: &["certificate"], named_at: None },
        transfer: Transfer::ByHand(
            "the API gives no private key: import the CA from your own copy, or create a new one",
        ),
        optional: &["revocation_signature_algorithm"],
        ..named("issuers", "issuers")
    },
    Kind {
        shape: Shape::ById { at: "key", labels: &["subject_key_id"], named_at: None },
        transfer: Transfer::Skip,
        ..named("keys", "keys")
    },
    Kind {
        shape: Shape::Named { at: "cert" },
        transfer: Transfer::AllByHand(
            "issued certificates stay valid, but only the old server knows them: keep its CRL published until they end",
        ),
        // Each server may name another of the issuers that have the same subject and key.
        ignored: &["issuer_id"],
        optional: &["authority_key_id"],
        ..named("certs", "certificates")
    },
    Kind {
        defaults: &[
            ("not_after_bound", "permit"),
            ("not_before_bound", "permit"),
            ("serial_number_source", "json-csr"),
            ("signature_bits", "256"),
        ],
        ..named("roles", "roles")
    },
    unserved("cel/roles", "roles", "Holdfast has no CEL roles: write it as a plain role"),
    Kind {
        class: Class::AcmeBinding,
        ..unserved("eab", "ACME bindings", "the API gives no key of a binding: create a new one")
    },
    single("config/urls"),
    single("config/cluster"),
    Kind { transfer: Transfer::Skip, ..single("config/issuers") },
    Kind { transfer: Transfer::Skip, ..single("config/keys") },
    Kind { optional: &["max_crl_entries"], ..setting_by_hand("config/crl") },
    Kind { defaults: &[("max_ttl", "7776000")], ..setting_by_hand("config/acme") },
    Kind {
        optional: &[
            "max_startup_backoff_duration",
            "min_startup_backoff_duration",
            "page_size",
            "revocation_queue_safety_buffer",
            "revoked_safety_buffer",
        ],
        ..setting_by_hand("config/auto-tidy")
    },
];

const SSH: &[Kind] = &[
    Kind {
        class: Class::SshCa,
        transfer: Transfer::ByHand(
            "the API gives no private key: import the CA from your own copy, or let the hosts trust a new one",
        ),
        ignored: &["issuer_id", "issuer_name"],
        ..single("config/ca")
    },
    Kind {
        shape: Shape::ById { at: "issuer", labels: &["public_key"], named_at: None },
        class: Class::SshIssuer,
        transfer: Transfer::Skip,
        ..named("issuers", "issuers")
    },
    Kind { class: Class::SshRole, defaults: &[("issuer_ref", "default")], ..named("roles", "roles") },
    single("config/zeroaddress"),
];

const TOTP: &[Kind] = &[Kind {
    transfer: Transfer::ByHand("the API gives no seed: create the key again, and enroll its user"),
    ..named("keys", "keys")
}];

const TRANSIT: &[Kind] = &[
    Kind {
        class: Class::TransitKey,
        transfer: Transfer::ByHand(
            "move the key with backup/ and restore/ before a client encrypts, or decrypt its data on the old server",
        ),
        ignored: &["backup_info", "restore_info"],
        ..named("keys", "keys")
    },
    single("config/keys"),
];

const TOKEN: &[Kind] = &[
    Kind { ignored: &["name"], ..login("roles", "roles") },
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

const APPROLE: &[Kind] = &[Kind {
    class: Class::AppRole,
    transfer: Transfer::CopyWithout(
        "the API gives no secret ids: create new ones, or write those that you know to custom-secret-id",
    ),
    ..login("role", "roles")
}];

const AWS: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyUnless {
            field: "access_key",
            advice: "the API gives no secret_key: write this setting",
        },
        restricts: true,
        defaults: &[("max_retries", "-1")],
        ..single("config/client")
    },
    Kind { restricts: true, ..setting_by_hand("config/identity") },
    named("config/sts", "settings"),
    Kind {
        shape: Shape::Named { at: "role" },
        assigned: &["role_id"],
        derived: &["bound_iam_principal_id"],
        ..login("roles", "roles")
    },
];

const AZURE: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyUnless {
            field: "client_id",
            advice: "the API gives no client_secret: write this setting",
        },
        restricts: true,
        ignored: &["root_password_expiration_date"],
        // The API returns the delays in another unit than it takes.
        derived: &["max_retry_delay", "retry_delay"],
        ..single("config")
    },
    login("role", "roles"),
];

const GCP: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyUnless {
            field: "client_email",
            advice: "the API gives no credentials: write this setting",
        },
        restricts: true,
        ..single("config")
    },
    Kind { assigned: &["role_id"], ..login("role", "roles") },
];

const GITHUB: &[Kind] = &[
    Kind { class: Class::GitHubMapping, restricts: true, ..named("map/teams", "teams") },
    Kind { class: Class::GitHubMapping, restricts: true, ..named("map/users", "users") },
    // With this setting, every member of the organization can log in.
    Kind { stage: Stage::Logins, ..single("config") },
];

const CERT: &[Kind] = &[
    Kind { restricts: true, ignored: &["ocsp_cache_size", "role_cache_size"], ..single("config") },
    Kind {
        class: Class::Crl,
        transfer: Transfer::ByHand("the API gives only the serial numbers of a CRL: write it again"),
        restricts: true,
        ..named("crls", "CRLs")
    },
    Kind { defaults: &[("ocsp_max_retries", "4")], ..login("certs", "roles") },
];

const JWT: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyUnless {
            field: "oidc_client_id",
            advice: "the API gives no oidc_client_secret: write this setting",
        },
        ignored: &["status"],
        ..single("config")
    },
    Kind { defaults: &[("callback_mode", "client")], ..login("role", "roles") },
    unserved("cel/role", "roles", "Holdfast has no CEL roles: write it as a plain role"),
];

const KUBERNETES: &[Kind] = &[
    Kind {
        transfer: Transfer::CopyUnless {
            field: "token_reviewer_jwt_set",
            advice: "the API gives no token_reviewer_jwt: write this setting",
        },
        class: Class::KubernetesConfig,
        derived: &["token_reviewer_jwt_set"],
        ..single("config")
    },
    Kind { defaults: &[("alias_name_source", "serviceaccount_uid")], ..login("role", "roles") },
];

const LDAP: &[Kind] = &[
    Kind { restricts: true, ..named("groups", "groups") },
    Kind { restricts: true, ..named("users", "users") },
    // With this setting, every user of the directory can log in.
    Kind {
        transfer: Transfer::CopyUnless { field: "binddn", advice: "the API gives no bindpass: write this setting" },
        stage: Stage::Logins,
        // They only concern the rotation of `bindpass`.
        ignored: &["password_policy", "schema"],
        optional: &["client_tls_cert"],
        defaults: &[
            ("connection_timeout", "30"),
            ("dereference_aliases", "never"),
            ("request_timeout", "50"),
            ("request_timeout", "90"),
            ("userfilter", "({{.UserAttr}}={{.Username}})"),
        ],
        ..single("config")
    },
];

const USERPASS: &[Kind] = &[Kind {
    class: Class::User,
    transfer: Transfer::CopyWithout("the API gives no passwords: each copied user has a random one, so set new ones"),
    ..login("users", "users")
}];
