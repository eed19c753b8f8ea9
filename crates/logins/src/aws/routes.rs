//! The endpoints of `aws`.

use super::login::log_in;
use super::role::Role;
use super::{accounts, config, rotation};
use crate::roles;
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{AFTER, KEYS, LIMIT};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_backend::no_effect;
use holdfast_backend::policy::aliases::{PathAlias, alias};
use holdfast_backend::token_params::{self, OLDER_FIELDS};

const CLIENT_FIELDS: &[Field] = &[
    Field::new(
        "sts_endpoint",
        FieldKind::Text,
        "The URL of AWS STS, which identifies callers; by default https://sts.amazonaws.com.",
    ),
    Field::new("sts_region", FieldKind::Text, "The region of sts_endpoint, if its name does not contain the region."),
    Field::new(
        "use_sts_region_from_client",
        FieldKind::Flag,
        "Whether a login goes to AWS STS of the region that the caller has signed for, instead of sts_endpoint.",
    ),
    Field::new(
        "iam_server_id_header_value",
        FieldKind::Text,
        "Callers must sign this value in the header X-Vault-AWS-IAM-Server-ID, so that requests for other servers are \
         refused.",
    )
    .main(),
    Field::new("allowed_sts_header_values", FieldKind::List, "Further headers that the signed request may have."),
    Field::new(
        "access_key",
        FieldKind::Text,
        "The access key for questions to AWS IAM (`iam:GetRole` and `iam:GetUser`). By default roles with \
         `resolve_aws_unique_ids` use the server's own identity at AWS. Logins need no key.",
    )
    .main(),
    Field::new("secret_key", FieldKind::Text, "The secret key of access_key. Never returned.").main().secret(),
    Field::new("endpoint", FieldKind::Text, "Not needed: the server does not ask EC2.").deprecated(),
    Field::new("iam_endpoint", FieldKind::Text, "The URL of AWS IAM; by default AWS's own for the account."),
    no_effect!("max_retries", Integer, "the server chooses the number of retries").defaults_to("-1"),
];
const ACCOUNT_FIELDS: &[Field] = &[
    Field::new(
        "sts_role",
        FieldKind::Text,
        "The ARN of the IAM role to assume. The role must trust the owner of the key in `config/client`. A new \
         account needs this.",
    ),
    Field::new("external_id", FieldKind::Text, "The external id that the IAM role requires, if any."),
];
const IDENTITY_FIELDS: &[Field] = &[
    Field::new(
        "iam_alias",
        FieldKind::Text,
        "The name of the caller's alias; by default `role_id`, which all callers of a role share.",
    )
    .defaults_to("role_id")
    .one_of(&["role_id", "unique_id", "full_arn", "canonical_arn"]),
    Field::new(
        "iam_metadata",
        FieldKind::List,
        "Properties of the caller that become metadata of the token; by default `account_id` and `auth_type`.",
    ),
    Field::new("ec2_alias", FieldKind::Text, "Not needed: EC2 instances cannot log in by their identity.")
        .deprecated()
        .one_of(&["role_id", "instance_id", "image_id"]),
    Field::new("ec2_metadata", FieldKind::List, "Not needed: EC2 instances cannot log in by their identity.")
        .deprecated(),
];
const OWN_ROLE_FIELDS: &[Field] = &[
    Field::new(
        "bound_iam_principal_arn",
        FieldKind::List,
        "ARNs of IAM users and roles that may log in; a `*` at the end stands for any rest. Without an access key in \
         `config/client`, write IAM roles without their path. A new role needs this.",
    )
    .main()
    .with_example("arn:aws:iam::123456789012:role/app"),
    Field::new("auth_type", FieldKind::Text, "The type of the login.").defaults_to("iam").one_of(&["iam"]).or_blank(),
    Field::new(
        "resolve_aws_unique_ids",
        FieldKind::Flag,
        "Whether an ARN without a `*` stands for its present owner only, and not for a later user or role of the same \
         name. Needs access to AWS IAM; true by default if `config/client` has an access key.",
    ),
    Field::new(
        "bound_iam_principal_id",
        FieldKind::List,
        "The unique ids of the IAM users and roles. Set by the server.",
    )
    .deprecated(),
    Field::new("role_id", FieldKind::Text, "The id of the role. Set by the server.").deprecated(),
];
const ROLE_FIELDS: &[Field] = joined![OWN_ROLE_FIELDS, &token_params::FIELDS];

/// Limits for EC2 instances. A role that ignored them would allow more callers than its fields say.
const OF_INSTANCES: &[Field] = &[
    Field::unsupported("bound_account_id", NO_INSTANCES),
    Field::unsupported("bound_ami_id", NO_INSTANCES),
    Field::unsupported("bound_ec2_instance_id", NO_INSTANCES),
    Field::unsupported("bound_iam_instance_profile_arn", NO_INSTANCES),
    Field::unsupported("bound_iam_role_arn", NO_INSTANCES),
    Field::unsupported("bound_region", NO_INSTANCES),
    Field::unsupported("bound_subnet_id", NO_INSTANCES),
    Field::unsupported("bound_vpc_id", NO_INSTANCES),
    Field::unsupported("inferred_entity_type", NO_INSTANCES),
    Field::unsupported("inferred_aws_region", NO_INSTANCES),
    Field::unsupported("role_tag", NO_INSTANCES),
    Field::unsupported("allow_instance_migration", NO_INSTANCES),
    Field::unsupported("disallow_reauthentication", NO_INSTANCES),
];
const NO_INSTANCES: &str = "limits for EC2 instances are not supported: bind the role to IAM principals";
const EC2_LOGIN: &str = "logins by the identity of an EC2 instance are not supported: use the iam type";
const NO_ROTATION: &[Field] = &[
    Field::unsupported("rotation_period", NOT_ROTATED),
    Field::unsupported("rotation_policy", NOT_ROTATED),
    Field::unsupported("rotation_schedule", NOT_ROTATED),
];
const NOT_ROTATED: &str = "this key cannot be rotated automatically: leave the field out";
const WORKLOAD_IDENTITY: &[Field] =
    &[Field::unsupported("role_arn", NO_FEDERATION), Field::unsupported("identity_token_audience", NO_FEDERATION)];
const NO_FEDERATION: &str = "is not supported: give an access key, or give the server its own identity at AWS";

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "login",
        about: "Logs a program in by a request to AWS that the program has signed. This server forwards the request.",
        fields: &[
            Field::new("role", FieldKind::Text, "The name of the role; by default the name of the IAM user or role."),
            Field::new("iam_http_request_method", FieldKind::Text, "The method of the signed request.")
                .one_of(&["POST", "GET"])
                .refused_with(UNKNOWN_METHOD)
                .required_with(UNKNOWN_METHOD),
            Field::new("iam_request_url", FieldKind::Text, "The URL of the signed request, in base64.")
                .required()
                .secret(),
            Field::new(
                "iam_request_body",
                FieldKind::Text,
                "The body of the signed request, in base64. POST needs this.",
            ),
            Field::new(
                "iam_request_headers",
                FieldKind::Any,
                "The headers of the signed request: an object, or its base64. POST needs this.",
            )
            .secret(),
            Field::unsupported("pkcs7", EC2_LOGIN),
            Field::unsupported("identity", EC2_LOGIN),
            Field::unsupported("signature", EC2_LOGIN),
        ],
        verbs: &[update("Returns a token.", serve!(log_in)).without_authentication()],
    },
    Endpoint {
        path: "config/client",
        about: "How the server asks AWS.",
        fields: joined![CLIENT_FIELDS, NO_ROTATION, WORKLOAD_IDENTITY],
        verbs: &[
            read("Returns the settings.", serve!(config::read_client_config)).with_response_fields(CLIENT_FIELDS),
            update("Changes the given settings.", serve!(config::write_client_config))
                .daily("Connection")
                .with_exists_check(config::client_config_exists),
            delete("Resets the settings to their defaults.", serve!(config::delete_client_config)),
        ],
    },
    Endpoint {
        path: "config/rotate-root",
        about: "The access key of `config/client`.",
        fields: &[],
        verbs: &[update(
            "Creates a new key that only this server knows. The old key is deleted soon afterwards.",
            serve!(rotation::begin),
        )
        .journaled()
        .risky("The old access key is deleted, and only this server knows the new one.")
        .with_response_fields(&[Field::new("access_key", FieldKind::Text, "The id of the new key.")])],
    },
    Endpoint {
        path: "config/identity",
        about: "The alias and the metadata of callers.",
        fields: IDENTITY_FIELDS,
        verbs: &[
            read("Returns the settings.", serve!(config::read_identity_config)).with_response_fields(IDENTITY_FIELDS),
            update("Changes the given settings.", serve!(config::write_identity_config)),
        ],
    },
    Endpoint {
        path: "config/sts",
        about: "Other accounts of AWS.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the numbers of the accounts.", serve!(accounts::list)).with_response_fields(&[KEYS])],
    },
    Endpoint {
        path: "config/sts/{account_id}",
        about: "The IAM role that the server assumes to ask AWS IAM about users and roles of another account.",
        fields: ACCOUNT_FIELDS,
        verbs: &[
            read("Returns the settings of the account.", serve!(accounts::read, param(0)))
                .with_response_fields(ACCOUNT_FIELDS),
            update("Adds an account, or changes the given settings.", serve!(accounts::write, param(0)))
                .with_exists_check(accounts::exists),
            delete("Deletes the settings of the account.", serve!(accounts::delete, param(0))),
        ],
    },
    roles::list_endpoint::<Role>("role"),
    roles::list_endpoint::<Role>("roles"),
    Endpoint {
        path: "role/{role}",
        about: "A role: which IAM users and roles may log in, and the settings of their tokens.",
        fields: joined![ROLE_FIELDS, &[Field { name: "role", ..roles::NAME }], &OLDER_FIELDS, OF_INSTANCES],
        verbs: &roles::role_operations::<Role>(ROLE_FIELDS),
    },
];

pub(super) const PATH_ALIASES: &[PathAlias] = &[alias("roles", "role/")];

const UNKNOWN_METHOD: &str = "invalid iam_http_request_method; only 'GET' and 'POST' are supported";
