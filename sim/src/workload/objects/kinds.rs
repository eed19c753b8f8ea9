//! The kinds of objects. A kind is a function that returns the requests for one object, each with its model.

use std::time::Duration;

use serde_json::{Value, json};

use super::batch_key::BatchKeyRotations;
use super::request::{Request, post};
use super::{
    acme, authorities, connections, credentials, engines, expiry, identity, imported_keys, issuers, jobs, leases,
    login_methods, logins, mount_records, mounts, moves, namespaces, one_time_logins, policies, records, secrets,
    signing_keys, switches, token_lifetimes, tokens,
};
use crate::history::objects::NAMESPACE_KINDS;

/// TTL of objects that must not expire during a run.
pub const LONG: Duration = Duration::from_secs(36_000);

/// The policy that allows everything in the namespace of an object.
pub(super) const ADMIN_POLICY: &str = "admin";

pub struct ObjectKind {
    /// The name in scenarios.
    pub name: &'static str,
    /// Frequency of its rounds, relative to the other kinds.
    pub weight: u64,
    /// Number of different plans.
    pub variants: usize,
    /// Whether a cluster has only one object of each variant. Then a run has only one round for it.
    pub is_single: bool,
    /// Whether each object has a TTL of one second, and gets its first burst at its last moment.
    pub expires_unused: bool,
    /// Whether a scenario without the key `kinds` has this kind.
    pub is_default: bool,
    /// Whether the server pauses its background work for some time after a restore.
    pub(super) is_held_by_restore: bool,
    pub(super) plan: fn(&PlanParams) -> RequestPlan,
}

const fn object_kind(
    name: &'static str,
    weight: u64,
    variants: usize,
    plan: fn(&PlanParams) -> RequestPlan,
) -> ObjectKind {
    ObjectKind {
        name,
        weight,
        variants,
        is_single: false,
        expires_unused: false,
        is_default: true,
        is_held_by_restore: false,
        plan,
    }
}

const fn singleton_kind(
    name: &'static str,
    weight: u64,
    variants: usize,
    plan: fn(&PlanParams) -> RequestPlan,
) -> ObjectKind {
    ObjectKind { is_single: true, ..object_kind(name, weight, variants, plan) }
}

const fn expiring_kind(name: &'static str, plan: fn(&PlanParams) -> RequestPlan) -> ObjectKind {
    ObjectKind { expires_unused: true, ..object_kind(name, 1, 1, plan) }
}

const fn optional_kind(name: &'static str, plan: fn(&PlanParams) -> RequestPlan) -> ObjectKind {
    ObjectKind { is_default: false, ..object_kind(name, 1, 1, plan) }
}

const fn held_kind(name: &'static str, plan: fn(&PlanParams) -> RequestPlan) -> ObjectKind {
    ObjectKind { is_held_by_restore: true, ..optional_kind(name, plan) }
}

pub static KINDS: &[ObjectKind] = &[
    object_kind("token", 8, 1, tokens::plan_token_tree),
    object_kind("token-family", 1, 1, token_lifetimes::plan_token_family),
    object_kind("token-uses", 1, 1, token_lifetimes::plan_limited_use_token),
    expiring_kind("expiring-token", token_lifetimes::plan_expiring_token),
    expiring_kind("expiring-lease", leases::plan_expiring_token_lease),
    singleton_kind("batch-token", 1, 1, tokens::plan_batch_tokens),
    object_kind("wrapping", 3, 1, tokens::plan_wrapping),
    object_kind("lease", 8, 3, leases::plan_lease),
    object_kind("login", 3, 1, leases::plan_login),
    object_kind("policy", 5, 1, policies::plan_policy),
    object_kind("mount", 5, 2, mounts::plan_mount),
    object_kind("secret", 2, 1, secrets::plan_secret),
    object_kind("keyring", 3, 1, secrets::plan_keyring),
    object_kind("seal-key", 1, 1, secrets::plan_seal_key),
    object_kind("entity", 4, 1, identity::plan_entity),
    object_kind("alias", 2, 2, identity::plan_alias),
    object_kind("oidc-key", 1, 2, identity::plan_oidc_key),
    singleton_kind("mfa", 1, 1, identity::plan_mfa),
    object_kind("record", 4, records::NAMED.len(), records::plan_named_record),
    singleton_kind("setting", 3, records::SETTINGS.len(), records::plan_setting),
    singleton_kind("autopilot", 1, 1, records::plan_autopilot),
    singleton_kind("audit-device", 1, 1, records::plan_audit_device),
    optional_kind("upper-member", identity::plan_upper_member),
    optional_kind("secret-id", engines::plan_secret_ids),
    optional_kind("transit-key", engines::plan_transit_keys),
    optional_kind("static-role", engines::plan_static_role),
    optional_kind("moved-secret", moves::plan_moved_secrets),
    ObjectKind { variants: 2, ..optional_kind("certificate", credentials::plan_certificates) },
    optional_kind("static-password", credentials::plan_static_password),
    optional_kind("ciphertext", credentials::plan_ciphertexts),
    optional_kind("ssh-password", credentials::plan_ssh_passwords),
    optional_kind("totp-code", credentials::plan_totp_codes),
    ObjectKind {
        weight: 2,
        variants: login_methods::LOCAL.len(),
        ..optional_kind("local-login", logins::plan_local_login)
    },
    ObjectKind {
        weight: 4,
        variants: login_methods::WITH_PROVIDER.len(),
        ..optional_kind("provider-login", logins::plan_provider_login)
    },
    ObjectKind {
        variants: login_methods::RECHECKING.len(),
        ..optional_kind("departed-user", logins::plan_departed_user)
    },
    // A cluster may have only a hundred enforcements and OIDC keys.
    ObjectKind { is_single: true, variants: 24, ..optional_kind("second-factor", one_time_logins::plan_second_factor) },
    ObjectKind { is_single: true, variants: 12, ..optional_kind("oidc-code", one_time_logins::plan_oidc_codes) },
    optional_kind("secret-id-uses", one_time_logins::plan_secret_id_uses),
    ObjectKind { weight: 3, variants: acme::ORDER_VARIANTS, ..optional_kind("acme-order", acme::plan_order) },
    ObjectKind { variants: acme::DIRECTORIES.len(), ..optional_kind("acme-binding", acme::plan_binding) },
    ObjectKind { weight: 2, variants: 2, ..optional_kind("issuer", issuers::plan_issuers) },
    optional_kind("signing-key", signing_keys::plan_signing_key),
    ObjectKind { variants: mount_records::RECORDS.len(), ..optional_kind("mount-record", mount_records::plan_record) },
    ObjectKind { variants: 2, ..optional_kind("pki-tidy", jobs::plan_pki_tidy) },
    ObjectKind { variants: 2, ..optional_kind("expiring-crl", expiry::plan_expiring_crl) },
    held_kind("aws-deleted-role", expiry::plan_deleted_static_role),
    held_kind("due-key", jobs::plan_due_keys),
    optional_kind("fetched-crl", jobs::plan_fetched_crl),
    ObjectKind { variants: 2, ..optional_kind("lockout", jobs::plan_lockout) },
    ObjectKind { variants: 2, ..held_kind("aws-root-key", jobs::plan_aws_root_key) },
    ObjectKind { variants: 2, ..held_kind("aws-static-key", jobs::plan_aws_static_key) },
    ObjectKind { variants: 2, ..held_kind("cloud-root-key", jobs::plan_cloud_root_key) },
    optional_kind("aws-session", connections::plan_aws_session),
    optional_kind("connection", connections::plan_connection),
    optional_kind("intermediate-ca", authorities::plan_intermediate),
    optional_kind("imported-ca", authorities::plan_imported_ca),
    optional_kind("imported-key", imported_keys::plan_imported_key),
    ObjectKind { weight: 2, variants: switches::SWITCHES.len(), ..optional_kind("switch", switches::plan_switch) },
    ObjectKind { variants: 3, ..optional_kind("namespace", namespaces::plan_namespace) },
    optional_kind("namespace-lock", namespaces::plan_lock),
    ObjectKind { variants: 2, ..optional_kind("namespace-neighbours", namespaces::plan_neighbours) },
    ObjectKind { variants: 2, ..optional_kind("namespace-successor", namespaces::plan_successor) },
    optional_kind("namespace-lease", namespaces::plan_leases),
    optional_kind("namespace-move", namespaces::plan_move),
];

impl std::fmt::Debug for ObjectKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl ObjectKind {
    pub(super) fn runs_in_children(&self, variant: usize) -> bool {
        match self.name {
            // Their models need tokens with chosen ids, which only the root has.
            "token" | "token-family" | "token-uses" | "expiring-token" | "batch-token" => false,
            // They belong to the cluster.
            "keyring" | "seal-key" | "setting" | "autopilot" | "audit-device" => false,
            "record" => {
                !["sys/config/", "sys/quotas/"].iter().any(|rows| records::NAMED[variant].path.starts_with(rows))
            }
            // They use the mount of the load on leases.
            "static-role" | "static-password" | "connection" => false,
            // They create their namespaces themselves.
            name => name != "upper-member" && !name.starts_with(NAMESPACE_KINDS),
        }
    }

    /// Returns the reason why a scenario cannot have this kind, if there is one.
    pub fn unsupported_reason(&self, has_leases: bool, has_audit: bool, has_two_sites: bool) -> Option<&'static str> {
        match self.name {
            "lease" | "expiring-lease" | "static-role" | "static-password" | "provider-login" | "departed-user"
            | "acme-order" | "fetched-crl" | "aws-root-key" | "aws-static-key" | "cloud-root-key" | "aws-session"
            | "connection" | "aws-deleted-role" | "namespace-lease"
                if !has_leases =>
            {
                Some("needs the table [leases]")
            }
            "audit-device" if has_audit => Some("would hide the failures of the devices in `audit`"),
            "autopilot" if has_two_sites => Some("needs a single site: each site has its own configuration"),
            _ => None,
        }
    }
}

/// The parameters of a plan.
#[derive(Clone)]
pub(super) struct PlanParams {
    /// Name of the object. No other round uses it.
    pub name: String,
    /// Number of the round.
    pub number: usize,
    /// Whether the plan will be moved into the round's namespace.
    pub is_in_child: bool,
    pub variant: usize,
    /// TTL of the object: a second or two, or [`LONG`].
    pub ttl: Duration,
    /// A value that no other act writes. It is above a million, which some settings require.
    pub serial: u64,
    /// A random number that selects the part of the object for an act.
    pub part: usize,
    /// Whether a KMS unseals the cluster; `None` if that may change during the run.
    pub has_kms: Option<bool>,
    pub batch_key_rotations: BatchKeyRotations,
    /// Whether this is the finale of a run that has lost data on purpose.
    pub is_rewound: bool,
    /// Wall clock of the clients, in seconds.
    pub now: i64,
}

impl PlanParams {
    /// Returns a name for a namespace that no other round uses.
    pub fn namespace(&self) -> String {
        namespace_name(self.number)
    }

    /// Returns the request that creates a token, and the text that stands for the token. Without `policies`, the token may
    /// do everything. A child namespace chooses the id itself, so there the client captures it.
    pub fn create_token(&self, id: &str, capture: &'static str, mut body: Value) -> (Request, String) {
        if !self.is_in_child {
            body["id"] = id.into();
            return (post("auth/token/create", body), id.to_string());
        }
        if body.get("policies").is_none() {
            body["policies"] = json!([ADMIN_POLICY]);
        }
        (post("auth/token/create", body).capture(capture, "/auth/client_token"), format!("<{capture}>"))
    }
}

pub(super) fn namespace_name(round: usize) -> String {
    format!("ns{round}")
}

/// The requests for one object.
#[derive(Default)]
pub(super) struct RequestPlan {
    /// Requests that create the object, in order.
    pub set_up: Vec<Request>,
    /// Whether the object must be older than the error of the clocks before the acts begin. The server compares its time
    /// of creation with the clock of a later leader.
    pub must_age: bool,
    /// Requests that change the object. The finale repeats the first one, so it should leave little background work.
    pub actions: Vec<Request>,
    /// Requests that read the object, also in the finale.
    pub probes: Vec<Request>,
    /// Requests at the end of the finale. They are repeated until they succeed, and are not judged.
    pub clean_up: Vec<Request>,
}
