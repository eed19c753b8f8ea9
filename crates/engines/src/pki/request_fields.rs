//! Fields of the requests for certificates, keys and CRLs.

use holdfast_backend::logical::route::{Field, FieldKind, joined};

pub(super) const EXPORTED: Field = Field::new(
    "exported",
    FieldKind::Text,
    "`internal` keeps the private key in the server, `exported` also returns it once, and `existing` uses key_ref.",
)
.one_of(&["internal", "exported", "existing"]);
pub(super) const ROLE_IN_PATH: Field = Field::new("role", FieldKind::Text, "Name of the role.").names_from("roles");
pub(super) const ISSUER_IN_PATH: Field =
    Field::new("issuer_ref", FieldKind::Text, "Id or name of the issuer.").names_from("issuers");
pub(super) const KEY_IN_PATH: Field =
    Field::new("key_ref", FieldKind::Text, "Id or name of the key.").names_from("keys");
pub(super) const BUNDLE: Field =
    Field::new("pem_bundle", FieldKind::Text, "Certificates or keys, PEM, one after the other.")
        .multiline()
        .user_data()
        .required();
pub(super) const KEY_NAME: Field = Field::new("key_name", FieldKind::Text, "Name of the key.");
pub(super) const KEY_TYPE: Field =
    Field::new("key_type", FieldKind::Text, "Type of the key: rsa (the default), ec or ed25519.")
        .defaults_to("rsa")
        .one_of(&["rsa", "ec", "ed25519"])
        .or_blank()
        .checked_by_function();
pub(super) const KEY_BITS: Field =
    Field::new("key_bits", FieldKind::Integer, "2048, 3072 or 4096 for rsa; 256, 384 or 521 for ec.");
pub(super) const ISSUING_URLS: Field =
    Field::new("issuing_certificates", FieldKind::List, "URLs of the issuer's certificate, stored in certificates.");
pub(super) const CRL_URLS: Field = Field::new("crl_distribution_points", FieldKind::List, "URLs of the CRL.");
pub(super) const DELTA_URLS: Field =
    Field::new("delta_crl_distribution_points", FieldKind::List, "URLs of the delta CRL.");
pub(super) const OCSP_URLS: Field = Field::new("ocsp_servers", FieldKind::List, "URLs of the OCSP server.");
const COMMON_NAME: Field =
    Field::new("common_name", FieldKind::Text, "Common name of the subject.").main().with_example("app.example.com");
const ALT_NAMES: Field = Field::new("alt_names", FieldKind::List, "More host names and email addresses.").main();
const IP_SANS: Field = Field::new("ip_sans", FieldKind::List, "IP addresses in the certificate.").main();
const URI_SANS: Field = Field::new("uri_sans", FieldKind::List, "URIs in the certificate.");
const OTHER_SANS: Field = Field::new("other_sans", FieldKind::List, "Other names: OID;UTF8:TEXT.");
const TTL: Field = Field::new("ttl", FieldKind::Duration, "Validity; at most what the role and mount allow.").main();
const CA_TTL: Field =
    Field::new("ttl", FieldKind::Duration, "Validity; at most the mount's `max_lease_ttl`, which is often 768h.")
        .main();
const NOT_AFTER: Field = Field::new("not_after", FieldKind::Text, "End time (RFC 3339), instead of ttl.");
const NOT_BEFORE: Field = Field::new("not_before", FieldKind::Text, "Start time (RFC 3339).");
const FORMAT: Field =
    Field::new("format", FieldKind::Text, "Format of the certificate: pem (the default), der or pem_bundle.")
        .defaults_to("pem")
        .one_of(&["pem", "der", "pem_bundle"])
        .refused_with("the \"format\" path parameter must be \"pem\", \"der\", or \"pem_bundle\"");
const PRIVATE_FORMAT: Field = Field::new(
    "private_key_format",
    FieldKind::Text,
    "Format of the private key: pkcs8, or that of its type (der, the default, or pem).",
)
.defaults_to("der")
.one_of(&["der", "pem", "pkcs8"])
.or_blank();
const EXCLUDE: Field = Field::new(
    "exclude_cn_from_sans",
    FieldKind::Flag,
    "Whether to leave the common name out of the alternative names.",
);
const SERIAL: Field =
    Field::new("serial_number", FieldKind::Text, "Serial number of the subject, not of the certificate.");
const USER_IDS: Field = Field::new("user_ids", FieldKind::List, "User ids of the subject.");
const WITHOUT_ROOTS: Field =
    Field::new("remove_roots_from_chain", FieldKind::Flag, "Whether to leave root certificates out of the chain.");
const CSR: Field = Field::new("csr", FieldKind::Text, "The CSR, PEM.").multiline().required_with("\"csr\" is empty");
pub(super) const ISSUER_REF: Field =
    Field::new("issuer_ref", FieldKind::Text, "Issuer that signs, if the path has none.").names_from("issuers");
pub(super) const SIGNATURE_BITS: Field =
    Field::new("signature_bits", FieldKind::Integer, "Bits of the hash, with RSA: 256, 384 or 512.");
pub(super) const USE_PSS: Field =
    Field::new("use_pss", FieldKind::Flag, "Whether an RSA key signs with PSS instead of PKCS #1 v1.5.");

const DNS_DOMAINS: Field =
    Field::new("permitted_dns_domains", FieldKind::List, "Domains for which the CA may issue; default: all.");
const EMAIL_ADDRESSES: Field = Field::new(
    "permitted_email_addresses",
    FieldKind::List,
    "Email addresses, or their hosts, for which the CA may issue; default: all.",
);
const IP_RANGES: Field = Field::new(
    "permitted_ip_ranges",
    FieldKind::List,
    "Blocks of IP addresses for which the CA may issue, such as 10.0.0.0/8; default: all.",
);
const URI_DOMAINS: Field =
    Field::new("permitted_uri_domains", FieldKind::List, "Hosts of URIs for which the CA may issue; default: all.");
const NOT_DNS_DOMAINS: Field =
    Field::new("excluded_dns_domains", FieldKind::List, "Domains for which the CA must not issue.");
const NOT_EMAIL_ADDRESSES: Field = Field::new(
    "excluded_email_addresses",
    FieldKind::List,
    "Email addresses, or their hosts, for which the CA must not issue.",
);
const NOT_IP_RANGES: Field =
    Field::new("excluded_ip_ranges", FieldKind::List, "Blocks of IP addresses for which the CA must not issue.");
const NOT_URI_DOMAINS: Field =
    Field::new("excluded_uri_domains", FieldKind::List, "Hosts of URIs for which the CA must not issue.");
const CA_USAGE: Field = Field::new(
    "key_usage",
    FieldKind::List,
    "Uses of the key besides CertSign and CRLSign: DigitalSignature, or for a CSR any.",
);

pub(super) const SUBJECT: &[Field] = &[
    Field::new("country", FieldKind::List, "Countries of the subject."),
    Field::new("organization", FieldKind::List, "Organizations of the subject."),
    Field::new("ou", FieldKind::List, "Organizational units of the subject."),
    Field::new("locality", FieldKind::List, "Cities of the subject."),
    Field::new("province", FieldKind::List, "States or provinces of the subject."),
    Field::new("street_address", FieldKind::List, "Street addresses of the subject."),
    Field::new("postal_code", FieldKind::List, "Postal codes of the subject."),
];

pub(super) const AUTHORITY: &[Field] = joined![
    &[
        COMMON_NAME,
        ALT_NAMES,
        IP_SANS,
        URI_SANS,
        OTHER_SANS,
        CA_TTL.with_example("87600h"),
        NOT_AFTER,
        NOT_BEFORE,
        FORMAT,
        PRIVATE_FORMAT,
        EXCLUDE,
        SERIAL,
        KEY_NAME,
        KEY_TYPE,
        KEY_BITS,
        SIGNATURE_BITS,
        USE_PSS,
        Field::new("issuer_name", FieldKind::Text, "Name of the issuer."),
        Field::new(
            "add_basic_constraints",
            FieldKind::Flag,
            "For a CSR: whether to request a CA certificate in it, as Microsoft's CA requires.",
        ),
        Field::new("key_ref", FieldKind::Text, "Id or name of the key for `existing`, or `default`.")
            .names_from("keys"),
        Field::new("max_path_length", FieldKind::Integer, "Maximum number of CAs below this one; default: no limit."),
        DNS_DOMAINS,
        EMAIL_ADDRESSES,
        IP_RANGES,
        URI_DOMAINS,
        NOT_DNS_DOMAINS,
        NOT_EMAIL_ADDRESSES,
        NOT_IP_RANGES,
        NOT_URI_DOMAINS,
        CA_USAGE,
        NOT_BEFORE_DURATION,
    ],
    SUBJECT
];

pub(super) const SIGNING_ROOT: &[Field] = &[
    Field::new("certificate", FieldKind::Text, "The root certificate, PEM.")
        .multiline()
        .required_with("certificate could not be PEM-decoded"),
    Field::new(
        "require_matching_certificate_algorithms",
        FieldKind::Flag,
        "Whether the keys of root and issuer must have the same type.",
    ),
];
pub(super) const NUMBER: Field = Field::new("crl_number", FieldKind::Integer, "Number of the CRL.");
pub(super) const BASE: Field = Field::new(
    "delta_crl_base_number",
    FieldKind::Integer,
    "Number of the CRL that this delta CRL extends; -1, the default, for a complete CRL.",
);
pub(super) const NEXT: Field =
    Field::new("next_update", FieldKind::Duration, "Validity of the CRL; default 72 hours.").defaults_to("72h");
pub(super) const LIST_FORMAT: Field =
    Field::new("format", FieldKind::Text, "Format of the CRL: pem (the default), or der in base64.")
        .defaults_to("pem")
        .one_of(&["pem", "der"])
        .in_any_case()
        .refused_with("unknown format value of {}");
pub(super) const SIGNING_AUTHORITY: &[Field] = joined![
    &[
        CSR,
        Field::new(
            "use_csr_values",
            FieldKind::Flag,
            "Whether to copy the subject, names, key usages and extensions of the CSR, such as its name constraints.",
        ),
        Field::new(
            "enforce_leaf_not_after_behavior",
            FieldKind::Flag,
            "Whether leaf_not_after_behavior of the issuer applies. By default the certificate ends with its issuer.",
        ),
        Field::new("skid", FieldKind::Text, "Id of the certificate's key, in hexadecimal digits; by default its hash."),
        COMMON_NAME,
        ALT_NAMES,
        IP_SANS,
        URI_SANS,
        OTHER_SANS,
        CA_TTL.with_example("43800h"),
        NOT_AFTER,
        NOT_BEFORE,
        FORMAT,
        EXCLUDE,
        SERIAL,
        SIGNATURE_BITS,
        USE_PSS,
        Field::new("max_path_length", FieldKind::Integer, "Maximum number of CAs below this one; default: no limit."),
        DNS_DOMAINS,
        EMAIL_ADDRESSES,
        IP_RANGES,
        URI_DOMAINS,
        NOT_DNS_DOMAINS,
        NOT_EMAIL_ADDRESSES,
        NOT_IP_RANGES,
        NOT_URI_DOMAINS,
        CA_USAGE,
        NOT_BEFORE_DURATION,
    ],
    SUBJECT
];

pub(super) const ISSUING: &[Field] = &[
    COMMON_NAME,
    ALT_NAMES,
    IP_SANS,
    URI_SANS,
    OTHER_SANS,
    TTL,
    NOT_AFTER,
    NOT_BEFORE,
    FORMAT,
    PRIVATE_FORMAT,
    EXCLUDE,
    SERIAL,
    USER_IDS,
    WITHOUT_ROOTS,
    Field { default: None, about: "Type of the key, if the role allows any type.", ..KEY_TYPE },
    KEY_BITS,
    ISSUER_REF,
];

pub(super) const SIGNING: &[Field] = &[
    CSR,
    COMMON_NAME,
    ALT_NAMES,
    IP_SANS,
    URI_SANS,
    OTHER_SANS,
    TTL,
    NOT_AFTER,
    NOT_BEFORE,
    FORMAT,
    EXCLUDE,
    SERIAL,
    USER_IDS,
    WITHOUT_ROOTS,
    ISSUER_REF,
    SIGNATURE_BITS,
    USE_PSS,
    Field::new("key_usage", FieldKind::List, "For sign-verbatim: allowed uses of the key."),
    Field::new("ext_key_usage", FieldKind::List, "For sign-verbatim: allowed uses of the certificate."),
    Field::new("ext_key_usage_oids", FieldKind::List, "For sign-verbatim: allowed uses, as object identifiers."),
    Field::new(
        "basic_constraints_valid_for_non_ca",
        FieldKind::Flag,
        "For sign-verbatim: whether the certificate states that it is no CA.",
    ),
];
const NOT_BEFORE_DURATION: Field =
    Field::new("not_before_duration", FieldKind::Duration, "How long before now the validity starts; default 30s.")
        .defaults_to("30s");
pub(super) const NEXT_ISSUER: Field =
    Field::new("default", FieldKind::Text, "Id or name of the new default issuer; default `next`.").defaults_to("next");
