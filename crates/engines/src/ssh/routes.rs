//! API paths of SSH.

use super::{certificate, otp};
use holdfast_backend::endpoint::{Endpoint, Serve, serve};
use holdfast_backend::fields::{AFTER, KEYS as NAMES, LIMIT};
use holdfast_backend::logical::endpoint::{OperationHandler, delete, list, read, update};
use holdfast_backend::logical::marks::Recovery;
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_backend::policy::aliases::{PathAlias, alias};

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "config/ca",
        about: "The default issuer: the key that signs certificates.",
        fields: joined![
            KEY,
            &[
                Field::unsupported("managed_key_name", NO_MANAGED_KEYS),
                Field::unsupported("managed_key_id", NO_MANAGED_KEYS)
            ]
        ],
        verbs: &[
            read("Returns the public key of the default issuer.", serve!(super::read_issuer, value("default")))
                .reads_snapshots()
                .daily("Show the public key")
                .with_response_fields(ISSUER),
            update("Creates or imports the key of the default issuer.", serve!(super::set_ca))
                .recovers(Recovery::Object)
                .daily("Create the signing key")
                .with_response_fields(ISSUER),
            delete("Deletes all issuers.", serve!(super::delete_all_issuers))
                .risky("The private keys of all issuers are lost."),
        ],
    },
    Endpoint {
        path: "issuers",
        about: "Issuers: the keys that sign certificates.",
        fields: &[],
        verbs: &[list("Lists the issuers.", serve!(super::list_issuers))
            .with_response_fields(&[NAMES, INFO])
            .with_item_path("issuer/{issuer_ref}")],
    },
    Endpoint { path: "issuers/import", about: "Adds an issuer.", fields: KEY, verbs: ADDS },
    Endpoint { path: "issuers/import/{issuer_name}", about: "Adds an issuer with a name.", fields: KEY, verbs: ADDS },
    Endpoint {
        path: "issuer/{issuer_ref}/public_key",
        about: "The public key of an issuer.",
        fields: &[],
        verbs: &public_key_operations(serve!(super::read_public_key, param(0))),
    },
    Endpoint {
        path: "issuer/{issuer_ref}",
        about: "An issuer, by its id, by its name, or as `default`.",
        fields: &[ISSUER_IN_PATH, NAME],
        verbs: &[
            read("Returns the public key of the issuer.", serve!(super::read_issuer, param(0)))
                .with_response_fields(ISSUER),
            update("Changes the name of the issuer.", serve!(super::rename_issuer, param(0)))
                .with_response_fields(ISSUER),
            delete("Deletes the issuer.", serve!(super::delete_issuer, param(0))),
        ],
    },
    Endpoint {
        path: "public_key",
        about: "The public key of the default issuer.",
        fields: &[],
        verbs: &public_key_operations(serve!(super::read_public_key, value("default"))),
    },
    Endpoint {
        path: "config/issuers",
        about: "The default issuer.",
        fields: &[DEFAULT.required()],
        verbs: &[
            read("Returns the id of the default issuer.", serve!(super::serve_default_issuer, value(false)))
                .with_response_fields(&[DEFAULT]),
            update("Changes the default issuer.", serve!(super::serve_default_issuer, value(true)))
                .with_response_fields(&[DEFAULT]),
        ],
    },
    Endpoint {
        path: "config/zeroaddress",
        about: "Roles that create passwords for all hosts, regardless of their address ranges.",
        fields: &[ROLES.required_with("Missing roles")],
        verbs: &[
            read("Returns the names of the roles.", serve!(otp::read_zero_address)).with_response_fields(&[ROLES]),
            update("Replaces the list of roles.", serve!(otp::write_zero_address)),
            delete("Clears the list of roles.", serve!(otp::delete_zero_address)),
        ],
    },
    Endpoint {
        path: "tidy/dynamic-keys",
        about: "Host keys from old versions of Vault. This server has none.",
        fields: &[],
        verbs: &[delete("Does nothing: this server stores no host keys.", serve!(super::tidy_keys))
            .with_response_fields(&[Field::new(
                "message",
                FieldKind::Text,
                "States that there was nothing to remove.",
            )])],
    },
    Endpoint {
        path: "roles",
        about: "Roles for certificates and one-time passwords.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the roles.", serve!(super::list_roles))
            .with_response_fields(&[NAMES, INFO])
            .daily("Roles")],
    },
    Endpoint {
        path: "roles/{role}",
        about: "A role: rules for certificates or for one-time passwords.",
        fields: ROLE,
        verbs: &[
            read("Returns the role.", serve!(super::read_role, param(0))).with_response_fields(&[Field::new(
                "*",
                FieldKind::Any,
                "The rules of the role.",
            )]),
            update("Creates or replaces the role.", serve!(super::write_role, param(0))).replaces_object(),
            delete("Deletes the role.", serve!(super::delete_role, param(0))),
        ],
    },
    Endpoint {
        path: "sign/{role}",
        about: "Issues a certificate for the client's public key.",
        fields: &[
            ROLE_IN_PATH,
            Field::new("public_key", FieldKind::Text, "The public key, one line in the OpenSSH format.")
                .multiline()
                .trimmed()
                .required(),
            TYPE,
            ID,
            PRINCIPALS,
            TTL,
            OPTIONS,
            EXTENSIONS,
        ],
        verbs: &[update("Issues a certificate for the public key.", serve!(certificate::sign, param(0)))
            .with_response_fields(SIGNED)
            .daily("Sign a public key")],
    },
    Endpoint {
        path: "issue/{role}",
        about: "Creates a key and issues its certificate.",
        fields: &[ROLE_IN_PATH, KEY_TYPE, KEY_BITS, TYPE, ID, PRINCIPALS, TTL, OPTIONS, EXTENSIONS],
        verbs: &[update("Creates a key and issues its certificate.", serve!(certificate::issue, param(0)))
            .with_response_fields(SIGNED)
            .daily("Issue a key and certificate")],
    },
    Endpoint {
        path: "creds/{role}",
        about: "One-time passwords for a login on a host.",
        fields: &[ROLE_IN_PATH, IP.required_with("Missing ip"), USER],
        verbs: &[update("Creates a one-time password with a lease.", serve!(super::issue_otp, param(0)))
            .with_response_fields(&[
                Field::new("key", FieldKind::Text, "The one-time password.").secret(),
                Field::new("key_type", FieldKind::Text, "Always `otp`."),
                IP,
                USER,
                Field::new("port", FieldKind::Integer, "Port of the host's SSH server."),
            ])
            .daily("Get a one-time password")],
    },
    Endpoint {
        path: "lookup",
        about: "Finds roles by host.",
        fields: &[IP.required_with("Missing ip")],
        verbs: &[update("Lists the roles that create passwords for the host.", serve!(otp::list_roles_for_host))
            .in_rehearsal()
            .with_response_fields(&[ROLES])],
    },
    Endpoint {
        path: "verify",
        about: "Checks a one-time password. Used by hosts, without a token.",
        fields: &[Field::new("otp", FieldKind::Text, "The one-time password.").required().secret()],
        verbs: &[update("Returns the user of the password, and deletes the password.", serve!(otp::verify))
            .with_response_fields(&[
                IP,
                USER,
                Field::new("role_name", FieldKind::Text, "The role that created the password."),
                Field::new(
                    "message",
                    FieldKind::Text,
                    "`verify-echo-response`, if the password is `verify-echo-request`.",
                ),
            ])
            .without_authentication()],
    },
];

const ISSUER: &[Field] = &[
    Field::new("issuer_id", FieldKind::Text, "Id of the issuer."),
    NAME,
    Field::new("public_key", FieldKind::Text, "The public key, one line in the OpenSSH format.").multiline(),
];
const ADDS: &[OperationHandler<Serve>] =
    &[update("Creates or imports the key of the issuer.", serve!(super::import, optional_param(0)))
        .with_response_fields(ISSUER)];
const fn public_key_operations(serve: Serve) -> [OperationHandler<Serve>; 1] {
    [read("Returns the public key as a file.", serve).without_authentication().with_file_response("text/plain")]
}
const SIGNED: &[Field] = &[
    Field::new("signed_key", FieldKind::Text, "The certificate, one line in the OpenSSH format.").multiline(),
    Field::new("serial_number", FieldKind::Text, "Serial number of the certificate."),
    Field::new("issuer_id", FieldKind::Text, "Id of the issuer that signed the certificate."),
    Field::new("private_key", FieldKind::Text, "The private key, if it is new.").secret().multiline(),
    Field::new("private_key_type", FieldKind::Text, "Type of the private key."),
];
const KEY: &[Field] = &[
    Field::new(
        "generate_signing_key",
        FieldKind::Flag,
        "Whether to create the key; default true, unless a key is given.",
    ),
    Field::new("private_key", FieldKind::Text, "Private key to import.").multiline().secret(),
    Field::new("public_key", FieldKind::Text, "Public key to import.").multiline(),
    KEY_TYPE.main(),
    KEY_BITS,
    NAME,
    Field::new("set_default", FieldKind::Flag, "Whether to make this issuer the default."),
];

const INFO: Field = Field::new("key_info", FieldKind::Any, "Details of each entry.");
const ROLE_IN_PATH: Field = Field::new("role", FieldKind::Text, "Name of the role.").names_from("roles");
const ISSUER_IN_PATH: Field =
    Field::new("issuer_ref", FieldKind::Text, "Id or name of the issuer.").names_from("issuers");
const NAME: Field = Field::new("issuer_name", FieldKind::Text, "Name of the issuer.");
const DEFAULT: Field =
    Field::new("default", FieldKind::Text, "Id or name of the default issuer.").names_from("issuers");
const KEY_TYPE: Field =
    Field::new("key_type", FieldKind::Text, "Type of the key: ssh-rsa (the default), ec or ed25519.");
const KEY_BITS: Field = Field::new("key_bits", FieldKind::Integer, "Length of the key, for RSA and EC.");
const TYPE: Field = Field::new("cert_type", FieldKind::Text, "Type of the certificate: user (the default) or host.")
    .defaults_to("user")
    .one_of(&["user", "host"])
    .refused_with("cert_type must be either 'user' or 'host'");
const ID: Field =
    Field::new("key_id", FieldKind::Text, "Name of the certificate in the host's log, if the role allows setting it.");
const PRINCIPALS: Field =
    Field::new("valid_principals", FieldKind::List, "Users or hosts for which the certificate is valid.").main();
const TTL: Field = Field::new("ttl", FieldKind::Duration, "Validity of the certificate.").main();
const OPTIONS: Field =
    Field::new("critical_options", FieldKind::Map, "Restrictions for the login, such as `force-command`.");
const EXTENSIONS: Field = Field::new("extensions", FieldKind::Map, "Permissions for the login, such as `permit-pty`.");
const ROLES: Field = Field::new("roles", FieldKind::List, "Names of roles.").names_from("roles");
const IP: Field = Field::new("ip", FieldKind::Text, "IP address of the host.");
const USER: Field =
    Field::new("username", FieldKind::Text, "User on the host; default: the role's default user.").main();

const NO_MANAGED_KEYS: &str = "is not supported: the server keeps the key itself";

const ROLE: &[Field] = &[
    Field::new(
        "key_type",
        FieldKind::Text,
        "`ca` for certificates, or `otp` for one-time passwords. Each write needs this.",
    )
    .main()
    .one_of(&["ca", "otp"])
    .in_any_case()
    .required_with("missing key type")
    .refused_with("invalid key type {:?}, expected otp or ca"),
    Field::new("default_user", FieldKind::Text, "User if the client names none.").splits_at_commas().main(),
    Field::new(
        "default_user_template",
        FieldKind::Flag,
        "Whether default_user contains templates of the client's identity.",
    ),
    Field::new(
        "allowed_users",
        FieldKind::List,
        "Users that the role allows; `*` for all, empty for only default_user.",
    )
    .main(),
    Field::new(
        "allowed_users_template",
        FieldKind::Flag,
        "Whether allowed_users contains templates of the client's identity.",
    ),
    Field::new("cidr_list", FieldKind::List, "For `otp`: blocks of the addresses of hosts."),
    Field::new("exclude_cidr_list", FieldKind::List, "For `otp`: blocks that are left out of cidr_list."),
    PORT,
    // Hosts refuse `ssh-rsa`, which stands for SHA-1, so SHA-256 is used for it, too.
    Field::new("algorithm_signer", FieldKind::Text, "Signature algorithm of an RSA issuer.")
        .one_of(&["default", "ssh-rsa", "rsa-sha2-256", "rsa-sha2-512"])
        .or_blank(),
    Field::new("allow_user_certificates", FieldKind::Flag, "Whether the role signs certificates of users.").main(),
    Field::new("allow_host_certificates", FieldKind::Flag, "Whether the role signs certificates of hosts.").main(),
    Field::new("allowed_domains", FieldKind::List, "Domains of hosts; `*` for all."),
    Field::new(
        "allowed_domains_template",
        FieldKind::Flag,
        "Whether allowed_domains contains templates of the client's identity.",
    ),
    Field::new("allow_bare_domains", FieldKind::Flag, "Whether a host may have the name of an allowed domain itself."),
    Field::new("allow_subdomains", FieldKind::Flag, "Whether a host may have a name below an allowed domain."),
    Field::new(
        "allow_empty_principals",
        FieldKind::Flag,
        "Whether a certificate may have no names, which makes it valid for all.",
    ),
    Field::new("allow_user_key_ids", FieldKind::Flag, "Whether a client may choose the key id."),
    Field::new("key_id_format", FieldKind::Text, "Template for the key id."),
    Field::new(
        "allow_commas_in_identity_templates",
        FieldKind::Flag,
        "Whether the value of a template may contain commas.",
    ),
    Field::new(
        "allow_wildcards_in_identity_templates",
        FieldKind::Flag,
        "Whether the value of a template may contain `*`.",
    ),
    Field::new("allowed_critical_options", FieldKind::List, "Critical options that a client may set; empty for all."),
    Field::new("allowed_extensions", FieldKind::List, "Extensions that a client may set; `*` for all."),
    Field::new(
        "allowed_user_key_lengths",
        FieldKind::Any,
        "Allowed key types, each with a length or a list of lengths.",
    ),
    Field::new("default_critical_options", FieldKind::Map, "Critical options if the client sets none."),
    Field::new("default_extensions", FieldKind::Map, "Extensions if the client sets none.").main(),
    Field::new(
        "default_extensions_template",
        FieldKind::Flag,
        "Whether default_extensions contains templates of the client's identity.",
    ),
    Field::new("issuer_ref", FieldKind::Text, "Issuer that signs; by default the mount's default issuer.")
        .defaults_to("default")
        .names_from("issuers"),
    Field::new("ttl", FieldKind::Duration, "Validity if the client sets none; by default that of the mount.").main(),
    Field::new("max_ttl", FieldKind::Duration, "Maximum validity; by default that of the mount."),
    Field::new("not_before_duration", FieldKind::Duration, "How long before now the validity starts; default 30s.")
        .defaults_to("30s"),
];
const PORT: Field =
    Field::new("port", FieldKind::Integer, "For `otp`: port of the hosts; default 22.").defaults_to("22");

pub(super) const PATH_ALIASES: &[PathAlias] = &[
    alias("config/issuers", "config/ca").extension(),
    alias("issuer/{issuer}", "config/ca").extension(),
    alias("issuers", "config/ca").extension(),
    alias("issuers/import", "config/ca").extension(),
    alias("issuers/import/{name}", "config/ca").extension(),
];
