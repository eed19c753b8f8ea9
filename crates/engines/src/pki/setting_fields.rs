//! Fields of the roles and of the mount's settings.

use super::request_fields::{SIGNATURE_BITS, SUBJECT, USE_PSS};
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_backend::no_effect;

pub(super) const ROLE: &[Field] = joined![ROLE_RULES, SUBJECT, ROLE_STORAGE];

const ROLE_RULES: &[Field] = &[
    Field::new("issuer_ref", FieldKind::Text, "Issuer that signs; by default the mount's default issuer.")
        .defaults_to("default")
        .names_from("issuers"),
    Field::new("ttl", FieldKind::Duration, "Validity if the client sets none; by default that of the mount.").main(),
    Field::new("max_ttl", FieldKind::Duration, "Maximum validity; by default that of the mount.").main(),
    Field::new("not_after", FieldKind::Text, "End time of the certificates (RFC 3339)."),
    Field::new("not_after_bound", FieldKind::Text, "Whether a client may set not_after; default `permit`.")
        .defaults_to("permit"),
    Field::new(
        "separate_ou",
        FieldKind::Flag,
        "Whether each ou is a part of its own in the subject, in the given order.",
    ),
    Field::new("not_before", FieldKind::Text, "Start time of the certificates (RFC 3339)."),
    Field::new("not_before_bound", FieldKind::Text, "Whether a client may set not_before; default `permit`.")
        .defaults_to("permit"),
    Field::new("not_before_duration", FieldKind::Duration, "How long before now the validity starts; default 30s.")
        .defaults_to("30s"),
    Field::new("allow_any_name", FieldKind::Flag, "Whether every name is allowed.").main(),
    Field::new("allowed_domains", FieldKind::List, "Domains of the allowed names.").with_example("example.com").main(),
    Field::new(
        "allowed_domains_template",
        FieldKind::Flag,
        "Whether allowed_domains contains templates of the client's identity.",
    ),
    Field::new("allow_bare_domains", FieldKind::Flag, "Whether the name of an allowed domain itself is allowed.")
        .main(),
    Field::new("allow_subdomains", FieldKind::Flag, "Whether names below an allowed domain are allowed.").main(),
    Field::new("allow_glob_domains", FieldKind::Flag, "Whether `*` in allowed_domains stands for any text."),
    Field::new(
        "allow_globs_in_identity_templates",
        FieldKind::Flag,
        "Whether the value of a template may contain `*`.",
    ),
    Field::new("allow_localhost", FieldKind::Flag, "Whether `localhost` is allowed; default true.").defaults_to("true"),
    Field::new(
        "allow_token_displayname",
        FieldKind::Flag,
        "Whether the display name of the client's token is allowed.",
    ),
    Field::new("allow_wildcard_certificates", FieldKind::Flag, "Whether names may contain `*`; default true.")
        .defaults_to("true"),
    Field::new("enforce_hostnames", FieldKind::Flag, "Whether names must be valid host names; default true.")
        .defaults_to("true"),
    Field::new(
        "cn_validations",
        FieldKind::List,
        "Forms of the common name: `email`, `hostname` or both, or `disabled`.",
    )
    .defaults_to("email,hostname"),
    Field::new("require_cn", FieldKind::Flag, "Whether a certificate needs a common name; default true.")
        .defaults_to("true"),
    Field::new("allow_ip_sans", FieldKind::Flag, "Whether IP addresses are allowed; default true.").defaults_to("true"),
    Field::new("allowed_ip_sans_cidr", FieldKind::List, "Blocks of the allowed IP addresses; default: all."),
    Field::new("allowed_uri_sans", FieldKind::List, "Allowed URIs; `*` is any text."),
    Field::new(
        "allowed_uri_sans_template",
        FieldKind::Flag,
        "Whether allowed_uri_sans contains templates of the client's identity.",
    ),
    Field::new("allowed_other_sans", FieldKind::List, "Allowed other names: OID;UTF8:TEXT, or `*` for all."),
    Field::new("allowed_serial_numbers", FieldKind::List, "Allowed serial numbers of the subject."),
    Field::new(
        "serial_number_source",
        FieldKind::Text,
        "Source of the subject's serial number: `json-csr` (the default) or `json`.",
    )
    .defaults_to("json-csr")
    .one_of(&["json-csr", "json"])
    .or_blank(),
    Field::new("allowed_user_ids", FieldKind::List, "Allowed user ids of the subject."),
    Field::new("use_csr_common_name", FieldKind::Flag, "Whether the common name comes from the CSR; default true.")
        .defaults_to("true"),
    Field::new("use_csr_sans", FieldKind::Flag, "Whether the alternative names come from the CSR; default true.")
        .defaults_to("true"),
    Field::new("key_type", FieldKind::Text, "Type of the keys: rsa (the default), ec, ed25519 or any.")
        .one_of(&["rsa", "ec", "ed25519", "any"])
        .or_blank()
        .refused_with("unknown key type {}")
        .defaults_to("rsa"),
    Field::new("key_bits", FieldKind::Integer, "Size of the keys; 0 for the default of their type."),
    SIGNATURE_BITS,
    USE_PSS,
    Field::new("key_usage", FieldKind::List, "Allowed uses of the key.")
        .defaults_to("DigitalSignature,KeyAgreement,KeyEncipherment"),
    Field::new("ext_key_usage", FieldKind::List, "Allowed uses of the certificate."),
    Field::new("ext_key_usage_oids", FieldKind::List, "Allowed uses of the certificate, as object identifiers."),
    Field::new("server_flag", FieldKind::Flag, "Whether certificates are valid for servers; default true.")
        .defaults_to("true"),
    Field::new("client_flag", FieldKind::Flag, "Whether certificates are valid for clients; default true.")
        .defaults_to("true"),
    Field::new("code_signing_flag", FieldKind::Flag, "Whether certificates are valid for signing code."),
    Field::new("email_protection_flag", FieldKind::Flag, "Whether certificates are valid for protecting email."),
    Field::new("basic_constraints_valid_for_non_ca", FieldKind::Flag, "Whether a certificate states that it is no CA."),
    Field::new("policy_identifiers", FieldKind::List, "Certificate policies: object identifiers, or objects in JSON."),
];

const ROLE_STORAGE: &[Field] = &[
    Field::new("generate_lease", FieldKind::Flag, "Whether each certificate gets a lease, whose end revokes it."),
    Field::new("no_store", FieldKind::Flag, "Whether the server does not store the certificates."),
];

pub(super) const ISSUERS: &[Field] = &[
    Field::new("default", FieldKind::Text, "Id or name of the default issuer.").names_from("issuers"),
    Field::new("default_follows_latest_issuer", FieldKind::Flag, "Whether each new issuer becomes the default."),
];

pub(super) const KEYS: &[Field] =
    &[Field::new("default", FieldKind::Text, "Id or name of the default key.").names_from("keys")];

pub(super) const TEMPLATING: Field =
    Field::new("enable_templating", FieldKind::Flag, "Whether the URLs contain placeholders such as {{issuer_id}}.");

pub(super) const CRL: &[Field] = &[
    Field::new("disable", FieldKind::Flag, "Whether the CRLs are empty."),
    Field::new("expiry", FieldKind::Text, "Validity of a CRL, such as `72h`.").main().defaults_to("72h"),
    Field::new(
        "auto_rebuild",
        FieldKind::Flag,
        "Whether a CRL is rebuilt before its end, instead of at each revocation.",
    )
    .main(),
    Field::new("auto_rebuild_grace_period", FieldKind::Text, "How long before its end a CRL is rebuilt.")
        .defaults_to("12h"),
    Field::new("enable_delta", FieldKind::Flag, "Whether there are delta CRLs. They need auto_rebuild."),
    Field::new("delta_rebuild_interval", FieldKind::Text, "Time between two delta CRLs.").defaults_to("15m"),
    Field::new(
        "max_crl_entries",
        FieldKind::Integer,
        "Number of certificates in a CRL above which the log warns; -1 for no warning.",
    )
    .defaults_to("100000"),
    Field::new("allow_expired_cert_revocation", FieldKind::Flag, "Whether an expired certificate can be revoked."),
    Field::new("ocsp_disable", FieldKind::Flag, "Whether OCSP requests are refused."),
    Field::new("ocsp_expiry", FieldKind::Text, "Validity of an OCSP answer.").defaults_to("12h"),
    Field::unsupported("cross_cluster_revocation", ONE_CLUSTER),
    Field::unsupported("unified_crl", ONE_CLUSTER),
    Field::unsupported("unified_crl_on_existing_paths", ONE_CLUSTER),
];
const ONE_CLUSTER: &str = "is not supported: a CRL has the revocations of one cluster";

pub(super) const CLUSTER: &[Field] = &[
    Field::new("path", FieldKind::Text, "URL at which clients reach this mount."),
    Field::new("aia_path", FieldKind::Text, "URL for the placeholder {{cluster_aia_path}}."),
];

pub(super) const ACME: &[Field] = &[
    Field::new("enabled", FieldKind::Flag, "Whether the mount serves ACME.").main(),
    Field::new("allowed_issuers", FieldKind::List, "Issuers that a directory may name; `*` for all.").defaults_to("*"),
    Field::new("allowed_roles", FieldKind::List, "Roles that a directory may name; `*` for all.").defaults_to("*"),
    Field::new("allow_role_ext_key_usage", FieldKind::Flag, "Whether certificates get the uses of their role."),
    Field::new(
        "default_directory_policy",
        FieldKind::Text,
        "Rules of the directory without a role: `sign-verbatim`, `forbid` or `role:NAME`. Needed to enable ACME.",
    )
    .main()
    .defaults_to("sign-verbatim"),
    Field::new("dns_resolver", FieldKind::Text, "Address and port of the DNS server for challenges."),
    Field::new("eab_policy", FieldKind::Text, "Which accounts need an external account binding.")
        .main()
        .one_of(&["not-required", "new-account-required", "always-required"])
        .in_any_case()
        .defaults_to("not-required"),
    Field::new("max_ttl", FieldKind::Duration, "Maximum validity of certificates.").defaults_to("2160h"),
    Field::new(
        "challenge_permitted_ip_ranges",
        FieldKind::List,
        "Blocks of addresses to which challenges may connect.",
    ),
    Field::new(
        "challenge_excluded_ip_ranges",
        FieldKind::List,
        "Blocks of addresses to which challenges must not connect.",
    ),
];

/// Fields that a single tidy operation and the periodic one have in common.
pub(super) const TIDY: &[Field] = &[
    Field::new("tidy_cert_store", FieldKind::Flag, "Whether to remove expired certificates.").main(),
    Field::new("tidy_revoked_certs", FieldKind::Flag, "Whether to remove revocations of expired certificates.").main(),
    Field::new("tidy_expired_issuers", FieldKind::Flag, "Whether to remove expired issuers. Their keys are kept."),
    Field::new("tidy_acme", FieldKind::Flag, "Whether to remove ACME accounts without orders."),
    Field::new("tidy_invalid_certs", FieldKind::Flag, "Not needed: no invalid certificates are stored.").deprecated(),
    Field::new("tidy_move_legacy_ca_bundle", FieldKind::Flag, "Not needed: there is no legacy bundle.").deprecated(),
    Field::new(
        "tidy_revoked_cert_issuer_associations",
        FieldKind::Flag,
        "Not needed: the issuers of revoked certificates are always stored.",
    )
    .deprecated(),
    Field::new("safety_buffer", FieldKind::Duration, "Time after a certificate's end before removal; default 72h.")
        .main()
        .defaults_to("72h"),
    Field::new("revoked_safety_buffer", FieldKind::Duration, "The same time for revocations; default safety_buffer."),
    Field::new("issuer_safety_buffer", FieldKind::Duration, "The same time for issuers; default one year.")
        .defaults_to("8760h"),
    Field::new(
        "acme_account_safety_buffer",
        FieldKind::Duration,
        "Time before an unused ACME account is removed; default 30 days.",
    )
    .defaults_to("720h"),
    no_effect!("page_size", Integer, "the page size is fixed").defaults_to("1000"),
    no_effect!("pause_duration", Text, "other requests run between the pages"),
];

pub(super) const AUTO_TIDY: &[Field] = &[
    Field::new("enabled", FieldKind::Flag, "Whether the server tidies by itself.").main(),
    Field::new("interval_duration", FieldKind::Duration, "Time between two tidy operations.").main().defaults_to("12h"),
    Field::new("min_startup_backoff_duration", FieldKind::Duration, "Shortest time between a start and a tidy.")
        .defaults_to("5m"),
    Field::new("max_startup_backoff_duration", FieldKind::Duration, "Longest delay of a due tidy after a start.")
        .defaults_to("15m"),
    Field::new(
        "maintain_stored_certificate_counts",
        FieldKind::Flag,
        "Whether tidy-status counts the stored certificates.",
    ),
    no_effect!("publish_stored_certificate_count_metrics", Flag, "only tidy-status has the counts"),
];
