use super::{config, creds, role, static_role};
use holdfast_backend::endpoint::{Endpoint, Serve, serve};
use holdfast_backend::fields;
use holdfast_backend::logical::endpoint::{OperationHandler, delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::policy::aliases::{PathAlias, alias};

const NAME: Field = Field::new("name", FieldKind::Text, "Name of the role.");
const PAGE: &[Field] = &[fields::AFTER, fields::LIMIT];
const SETTINGS: &[Field] = &[Field::new("*", FieldKind::Any, "The stored settings.")];
const ACCESS_KEY: Field = Field::new("access_key", FieldKind::Text, "Id of the access key.");
const SECRET_KEY: Field = Field::new("secret_key", FieldKind::Text, "Secret of the access key.").secret();

const NO_WORKLOAD_IDENTITY: &str =
    "is not supported: set access_key and secret_key, or leave both out to use the server's own identity at AWS";
const NOT_ROTATED: &str = "this key cannot be rotated automatically: call config/rotate-root";
const NO_OTHER_ACCOUNT: &str = "is not supported: mount the engine once for each account";

const ROOT_FIELDS: &[Field] = &[
    Field::new("access_key", FieldKind::Text, "Id of the engine's own key; default: the server's identity at AWS.")
        .main(),
    SECRET_KEY.main(),
    Field::new("region", FieldKind::Text, "Region of AWS; default: that of the server's environment, or us-east-1.")
        .with_example("eu-west-1")
        .main(),
    Field::new("iam_endpoint", FieldKind::Text, "URL of IAM; default: AWS's own."),
    Field::new("sts_endpoint", FieldKind::Text, "URL of STS; default: AWS's own in the region."),
    Field::new("sts_region", FieldKind::Text, "Region of STS; default: region."),
    Field::new("sts_fallback_endpoints", FieldKind::List, "URLs of STS to try in order if the first one fails."),
    Field::new("sts_fallback_regions", FieldKind::List, "The region of each of sts_fallback_endpoints."),
    Field::new("max_retries", FieldKind::Integer, "Retries of a call that AWS throttles, at most 10; below 0 for 3.")
        .defaults_to("-1"),
    Field::new("username_template", FieldKind::Text, "Template for the names of new users and sessions.")
        .with_example("vault-{{.PolicyName | truncate 8}}-{{random 16}}"),
    Field::new(
        "identity_token_ttl",
        FieldKind::Duration,
        "Not needed: it applies only with identity_token_audience, which is refused.",
    )
    .deprecated(),
    Field::new(
        "disable_automated_rotation",
        FieldKind::Flag,
        "Not needed: the server never rotates this credential by itself.",
    )
    .deprecated(),
    Field::unsupported("identity_token_audience", NO_WORKLOAD_IDENTITY),
    Field::unsupported("role_arn", NO_WORKLOAD_IDENTITY),
    Field::unsupported("rotation_period", NOT_ROTATED),
    Field::unsupported("rotation_policy", NOT_ROTATED),
    Field::unsupported("rotation_schedule", NOT_ROTATED),
    Field::unsupported("rotation_window", NOT_ROTATED),
];

const ROLE_FIELDS: &[Field] = &[
    NAME,
    Field::new("credential_type", FieldKind::Text, "Kind of the credentials. A new role needs it.")
        .one_of(role::TYPE_NAMES)
        .main(),
    Field::new("policy_arns", FieldKind::List, "Managed policies that a user gets, or that limit a session.")
        .with_example("arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess")
        .main(),
    Field::new("policy_document", FieldKind::Text, "A policy in JSON that a user gets, or that limits a session.")
        .multiline()
        .main(),
    Field::new("role_arns", FieldKind::List, "For assumed_role: the IAM roles that may be assumed.")
        .with_example("arn:aws:iam::123456789012:role/deploy")
        .main(),
    Field::new("iam_groups", FieldKind::List, "Groups that a user joins, or whose policies limit a session."),
    Field::new("iam_tags", FieldKind::Map, "For iam_user: tags of the user."),
    Field::new("user_path", FieldKind::Text, "For iam_user: path of the user; `/` if it is empty.")
        .with_example("/apps/"),
    Field::new("permissions_boundary_arn", FieldKind::Text, "For iam_user: a managed policy that limits the user."),
    Field::new("session_tags", FieldKind::Map, "For assumed_role: tags of the session."),
    Field::new("external_id", FieldKind::Text, "For assumed_role: the external id that the IAM role requires."),
    Field::new("mfa_serial_number", FieldKind::Text, "For session_token: the MFA device of the engine's user."),
    Field::new("default_sts_ttl", FieldKind::Duration, "Lifetime of a session; one hour if it is 0."),
    Field::new("max_sts_ttl", FieldKind::Duration, "Longest lifetime that a request may choose; default: the mount's."),
    Field::new("policy", FieldKind::Text, "Older form of policy_document.").deprecated(),
    Field::new("arn", FieldKind::Text, "Older form of policy_arns and role_arns.").deprecated(),
];

const TTL: Field = Field::new("ttl", FieldKind::Duration, "Lifetime of a session, or a shorter lease for a user.");
const ROLE_ARN: Field = Field::new("role_arn", FieldKind::Text, "The IAM role to assume, if the role has several.");
const SESSION_NAME: Field =
    Field::new("role_session_name", FieldKind::Text, "Name of an assumed role's session; default: from the template.");
const MFA_CODE: Field = Field::new("mfa_code", FieldKind::Text, "Code of the role's MFA device.").secret();
const REQUEST_FIELDS: &[Field] = &[NAME.names_from("roles"), TTL.main(), ROLE_ARN, SESSION_NAME, MFA_CODE];

const CREDENTIALS: &[Field] = &[
    ACCESS_KEY,
    SECRET_KEY,
    Field::new("session_token", FieldKind::Any, "Token of a session; null for a user.").secret(),
    Field::new("security_token", FieldKind::Text, "Older name of session_token.").secret().deprecated(),
    Field::new("arn", FieldKind::Text, "ARN of an assumed role's session."),
    Field::new("ttl", FieldKind::Integer, "Seconds until the session ends."),
];
const GET_CREDENTIALS: OperationHandler<Serve> =
    read("Creates credentials with a lease.", serve!(creds::issue, param(0))).with_response_fields(CREDENTIALS);
const POST_CREDENTIALS: OperationHandler<Serve> =
    update("Creates credentials with a lease.", serve!(creds::issue, param(0))).with_response_fields(CREDENTIALS);

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "roles",
        about: "Roles for new credentials.",
        fields: PAGE,
        verbs: &[list("Lists the names of the roles.", serve!(fields::serve_list, value(role::ROLES), value("")))
            .with_response_fields(&[fields::KEYS])
            .daily("Roles")],
    },
    Endpoint {
        path: "roles/{name}",
        about: "A role: the kind of its credentials, and what they allow at AWS.",
        fields: ROLE_FIELDS,
        verbs: &[
            read("Returns the role.", serve!(role::read, param(0))).with_response_fields(SETTINGS),
            update("Creates the role, or changes the given fields.", serve!(role::write, param(0)))
                .with_response_fields(SETTINGS)
                .may_be_empty(),
            delete("Deletes the role. Its leases stay.", serve!(role::delete, param(0))),
        ],
    },
    Endpoint {
        path: "creds/{name}",
        about: "New credentials of a role.",
        fields: REQUEST_FIELDS,
        verbs: &[GET_CREDENTIALS.daily("Get credentials"), POST_CREDENTIALS],
    },
    Endpoint {
        path: "sts/{name}",
        about: "New credentials of a role, as from creds/.",
        fields: REQUEST_FIELDS,
        verbs: &[GET_CREDENTIALS, POST_CREDENTIALS],
    },
    Endpoint {
        path: "static-roles",
        about: "Static roles: existing IAM users.",
        fields: PAGE,
        verbs: &[list(
            "Lists the names of the static roles.",
            serve!(fields::serve_list, value(static_role::STATIC_ROLES), value("")),
        )
        .with_response_fields(&[fields::KEYS])
        .daily("Static roles")],
    },
    Endpoint {
        path: "static-roles/{name}",
        about: "A static role: an existing IAM user whose access key this server rotates.",
        fields: &[
            NAME,
            Field::new("username", FieldKind::Text, "Name of the IAM user. It cannot be changed.").main(),
            Field::new("rotation_period", FieldKind::Duration, "Time between two rotations, at least a minute.")
                .with_example("720h")
                .main(),
            Field::unsupported("assume_role_arn", NO_OTHER_ACCOUNT),
            Field::unsupported("assume_role_session_name", NO_OTHER_ACCOUNT),
            Field::unsupported("external_id", NO_OTHER_ACCOUNT),
        ],
        verbs: &[
            read("Returns the static role, without its key.", serve!(static_role::read, param(0)))
                .with_response_fields(SETTINGS),
            update(
                "Creates the static role with a new key, or changes its period.",
                serve!(static_role::write, param(0)),
            )
            .with_response_fields(SETTINGS),
            delete("Deletes the static role and its present key.", serve!(static_role::delete, param(0))),
        ],
    },
    Endpoint {
        path: "static-creds/{name}",
        about: "The access key of a static role.",
        fields: &[NAME.names_from("static-roles")],
        verbs: &[read("Returns the present key.", serve!(static_role::read_credentials, param(0)))
            .with_response_fields(&[
                ACCESS_KEY,
                SECRET_KEY,
                Field::new("expiration", FieldKind::Moment, "Time of the next rotation."),
            ])
            .daily("Show the key")],
    },
    Endpoint {
        path: "config/root",
        about: "The engine's own access to AWS.",
        fields: ROOT_FIELDS,
        verbs: &[
            read("Returns the settings, without the secret key.", serve!(config::read_root))
                .with_response_fields(SETTINGS),
            update("Changes the given settings.", serve!(config::write_root))
                .with_exists_check(config::root_exists)
                .daily("Connection"),
        ],
    },
    Endpoint {
        path: "config/rotate-root",
        about: "Replaces the engine's own access key. Afterwards only this server knows the secret.",
        fields: &[],
        verbs: &[update("Creates a new key, and deletes the old one soon after.", serve!(config::rotate_root))
            .journaled()
            .with_response_fields(&[ACCESS_KEY])
            .daily("Rotate the root key")
            .risky("The old key stops working, and only this server knows the new one.")],
    },
    Endpoint {
        path: "config/lease",
        about: "The lifetime of IAM users.",
        fields: &[
            Field::new("lease", FieldKind::Duration, "Duration of a lease; 0 for the mount's.")
                .required_with("'lease' is a required parameter"),
            Field::new("lease_max", FieldKind::Duration, "Maximum duration with renewals; 0 for the mount's.")
                .required_with("'lease_max' is a required parameter"),
        ],
        verbs: &[
            read("Returns both durations.", serve!(config::read_lease)).with_response_fields(SETTINGS),
            update("Sets both durations.", serve!(config::write_lease)),
        ],
    },
];

pub(super) const PATH_ALIASES: &[PathAlias] =
    &[alias("creds/{name}", "sts/{name}"), alias("sts/{name}", "creds/{name}")];
