//! The endpoints of `gcp`.

use super::role::{self, Role};
use super::{config, login, rotation};
use crate::cloud_api::ENTERPRISE_FIELDS;
use crate::roles;
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{KEYS, ROOT_ROTATION};
use holdfast_backend::logical::endpoint::{list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, field_named, joined};
use holdfast_backend::no_effect;
use holdfast_backend::policy::aliases::{PathAlias, alias};
use holdfast_backend::token_params::{self, OLDER_FIELDS};

const SETTINGS: &[Field] = &[
    Field::new(
        "iam_alias",
        FieldKind::Text,
        "The name of a service account's alias; by default `role_id`, which all callers of a role share.",
    )
    .one_of(&["role_id", "unique_id"])
    .or_blank()
    .defaults_to("role_id")
    .main(),
    Field::new(
        "gce_alias",
        FieldKind::Text,
        "The name of an instance's alias; by default `role_id`, which all callers of a role share.",
    )
    .one_of(&["role_id", "instance_id"])
    .or_blank()
    .defaults_to("role_id")
    .main(),
    Field::new("iam_metadata", FieldKind::List, "Properties of a service account that become metadata.")
        .defaults_to("project_id,role,service_account_id,service_account_email"),
    Field::new("gce_metadata", FieldKind::List, "Properties of an instance that become metadata.").defaults_to(
        "instance_creation_timestamp,instance_id,instance_name,project_id,project_number,role,service_account_id,\
         service_account_email,zone",
    ),
    Field::new(
        "custom_endpoint",
        FieldKind::Map,
        "URLs that replace those of Google, by the names `api`, `iam`, `crm` and `compute`. That of `compute` ends with \
         `/compute/v1/`.",
    ),
    Field::new(
        "service_account_email",
        FieldKind::Text,
        "Not needed: it applies only with identity_token_audience, which is refused.",
    )
    .deprecated(),
];
const WRITTEN: &[Field] = &[
    Field::new(
        "credentials",
        FieldKind::Text,
        "The key file of the service account that asks Google about callers; by default the server's own identity. Never \
         returned.",
    )
    .secret()
    .multiline()
    .main(),
    no_effect!("google_certs_endpoint", Text, "the address of Google's keys comes from custom_endpoint"),
];
const KEY_ID: Field = Field::new("private_key_id", FieldKind::Text, "The id of the key in the credentials.");
const SHOWN: &[Field] = &[
    Field::new("client_email", FieldKind::Text, "The service account of the credentials."),
    Field::new("client_id", FieldKind::Text, "The id of that service account."),
    Field::new("project_id", FieldKind::Text, "The project of that service account."),
    KEY_ID,
];

const ROLE_ID: Field = Field::new("role_id", FieldKind::Text, "The id of the role. Set by the server.");
const OWN_ROLE_FIELDS: &[Field] = &[
    Field::new("type", FieldKind::Text, "`iam` for service accounts, `gce` for instances. A new role needs this.")
        .one_of(&[role::IAM, role::GCE])
        .main(),
    Field::new(
        "bound_service_accounts",
        FieldKind::List,
        "E-mail addresses or ids of the service accounts that may log in. The type `iam` needs this, and there `*` \
         is any.",
    )
    .main(),
    Field::new("bound_projects", FieldKind::List, "Projects of the service accounts or instances that may log in.")
        .main(),
    Field::new(
        "add_group_aliases",
        FieldKind::Flag,
        "Reports the caller's project, folders and organization as groups, such as `project-ID`.",
    ),
    Field::new(
        "max_jwt_exp",
        FieldKind::Duration,
        "For `iam`: the time within which the caller's token must expire; 15 minutes by default, at most one hour.",
    )
    .defaults_to("15m"),
    Field::new(
        "allow_gce_inference",
        FieldKind::Flag,
        "For `iam`: whether the identity token of an instance counts for its service account; true by default.",
    )
    .defaults_to("true"),
    Field::new("bound_zones", FieldKind::List, "For `gce`: zones of the instances that may log in."),
    Field::new("bound_regions", FieldKind::List, "For `gce`: regions of the instances that may log in."),
    Field::new(
        "bound_instance_groups",
        FieldKind::List,
        "For `gce`: the instance must be in one of these groups. Needs bound_zones or bound_regions.",
    ),
];
/// With `max_ttl`, `period`, `policies` and `ttl`.
const ROLE_FIELDS: &[Field] = joined![
    OWN_ROLE_FIELDS,
    &token_params::FIELDS,
    &[
        field_named(&OLDER_FIELDS, "max_ttl"),
        field_named(&OLDER_FIELDS, "period"),
        field_named(&OLDER_FIELDS, "policies"),
        field_named(&OLDER_FIELDS, "ttl")
    ]
];
const LABELS: Field =
    Field::new("bound_labels", FieldKind::List, "For `gce`: labels that the instance must have, each as `KEY:VALUE`.");
const ROLE_SHOWN: &[Field] = joined![ROLE_FIELDS, &[ROLE_ID, Field { kind: FieldKind::Map, ..LABELS }]];
const OLDER_BOUNDS: &[Field] = &[
    Field::new("service_accounts", FieldKind::List, "The older name of bound_service_accounts.").deprecated(),
    Field::new("project_id", FieldKind::List, "The older name of bound_projects.").deprecated(),
    Field::new("bound_zone", FieldKind::List, "The older name of bound_zones.").deprecated(),
    Field::new("bound_region", FieldKind::List, "The older name of bound_regions.").deprecated(),
    Field::new("bound_instance_group", FieldKind::List, "The older name of bound_instance_groups.").deprecated(),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "login",
        about: "Logs a service account or an instance in.",
        fields: &[
            Field::new("role", FieldKind::Text, "The name of the role.").required_with("role is required"),
            Field::new(
                "jwt",
                FieldKind::Text,
                "A token that a service account has signed, or an identity token of Google. Its audience must end with \
                 `vault/ROLE`.",
            )
            .required_with("jwt is required")
            .secret(),
        ],
        verbs: &[update("Returns a token.", serve!(login::log_in)).without_authentication()],
    },
    Endpoint {
        path: "config",
        about: "How the server asks Google, and the aliases of callers.",
        fields: joined![WRITTEN, SETTINGS, ENTERPRISE_FIELDS, &ROOT_ROTATION],
        verbs: &[
            read("Returns the settings.", serve!(config::read)).with_response_fields(joined![SETTINGS, SHOWN]),
            update("Changes the given settings.", serve!(config::write)).daily("Settings"),
        ],
    },
    Endpoint {
        path: "config/rotate-root",
        about: "The key in the credentials of `config`.",
        fields: &[],
        verbs: &[update(
            "Creates a new key that only this server knows. The old key is deleted soon afterwards.",
            serve!(rotation::begin),
        )
        .journaled()
        .with_response_fields(&[KEY_ID])
        .daily("Rotate the key")
        .risky("The old key of the service account stops working.")],
    },
    roles::list_endpoint::<Role>("role"),
    Endpoint {
        verbs: &[list("Lists the names of the roles.", serve!(roles::list::<Role>)).with_response_fields(&[KEYS])],
        ..roles::list_endpoint::<Role>("roles")
    },
    Endpoint {
        path: "role/{name}",
        about: "A role: which service accounts or instances may log in, and the settings of their tokens.",
        fields: joined![ROLE_FIELDS, &[LABELS, roles::NAME], OLDER_BOUNDS],
        verbs: &{
            let [read, write, delete] = roles::role_operations::<Role>(ROLE_SHOWN);
            [read, write.with_response_fields(&[ROLE_ID]).refusing_unknown_fields(), delete]
        },
    },
    Endpoint {
        path: "role/{name}/service-accounts",
        about: "The service accounts of a role of the type `iam`.",
        fields: &[
            roles::NAME,
            Field::new("add", FieldKind::List, "Service accounts to add."),
            Field::new("remove", FieldKind::List, "Service accounts to remove."),
        ],
        verbs: &[update("Adds and removes service accounts.", serve!(role::edit_service_accounts, param(0)))
            .refusing_unknown_fields()
            .with_response_fields(&[ROLE_ID])],
    },
    Endpoint {
        path: "role/{name}/labels",
        about: "The labels of a role of the type `gce`.",
        fields: &[
            roles::NAME,
            Field::new("add", FieldKind::List, "Labels to add, each as `KEY:VALUE`."),
            Field::new("remove", FieldKind::List, "Keys of the labels to remove."),
        ],
        verbs: &[update("Adds and removes labels.", serve!(role::edit_labels, param(0)))
            .refusing_unknown_fields()
            .with_response_fields(&[ROLE_ID])],
    },
];

pub(super) const PATH_ALIASES: &[PathAlias] = &[alias("roles", "role/")];
