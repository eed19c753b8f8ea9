//! The endpoints of `approle`.

use super::login::log_in;
use super::role::{self, Role};
use super::secret_id::{self, LookupBy};
use crate::roles;
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{AFTER, KEYS, LIMIT};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, field_named, joined};
use holdfast_backend::policy::aliases::{PathAlias, alias};
use holdfast_backend::token_params::{FIELDS as TOKEN, OLDER_FIELDS};

/// The endpoint of one setting of a role: the end of its path, the setting's field, and another name of that field.
macro_rules! setting {
    ($end:literal, $field:expr $(, $other:expr)?) => {
        Endpoint {
            path: concat!("role/{role_name}/", $end),
            about: "One setting of a role.",
            fields: &[NAME, $field $(, $other)?],
            verbs: {
                const NAMES: &[&str] = &[$field.name $(, $other.name)?];
                const SETTING: &str = $field.name;
                &[
                    read("Returns the setting.", serve!(role::read_setting, param(0), value(SETTING)))
                        .with_response_fields(&[Field::new("*", FieldKind::Any, "The setting under its name.")]),
                    update("Changes the setting.", serve!(role::write_setting, param(0), value(NAMES))),
                    delete("Resets the setting to its default.", serve!(role::reset_setting, param(0), value(SETTING))),
                ]
            },
        }
    };
}

const NAME: Field =
    Field::new("role_name", FieldKind::Text, "The role's name; upper and lower case are the same.").ignores_case();
const EXISTING: Field = NAME.names_from("role");
const ROLE_ID: Field = Field::new(
    "role_id",
    FieldKind::Text,
    "The id that identifies the role in a login; the server makes one by default.",
);
const OWN: [Field; 5] = [
    Field::new("bind_secret_id", FieldKind::Flag, "Whether a login needs a secret id; true by default.")
        .defaults_to("true"),
    Field::new("secret_id_bound_cidrs", FieldKind::List, "Addresses and networks that may log in."),
    Field::new("secret_id_num_uses", FieldKind::Integer, "Number of logins with one secret id; 0 is no limit.").main(),
    Field::new("secret_id_ttl", FieldKind::Duration, "Lifetime of a secret id; 0 is forever.").main(),
    Field::new(
        "local_secret_ids",
        FieldKind::Flag,
        "Accepted for a new role. There is no performance replication, so it changes nothing.",
    )
    .deprecated(),
];
const OLDER_CIDRS: Field =
    Field::new("bound_cidr_list", FieldKind::List, "The older name of secret_id_bound_cidrs.").deprecated();
const OLDER_PERIOD: Field = field_named(&OLDER_FIELDS, "period");
const OLDER_POLICIES: Field = field_named(&OLDER_FIELDS, "policies");
const ROLE_FIELDS: &[Field] = joined![&[NAME], &OWN, &[ROLE_ID, OLDER_CIDRS, OLDER_POLICIES, OLDER_PERIOD], &TOKEN];
const ROLE_SHOWN: &[Field] = joined![&OWN, &TOKEN];

const METADATA: Field = Field::new(
    "metadata",
    FieldKind::Any,
    "An object of strings, or KEY=VALUE pairs with commas, which tokens and audit entries contain.",
)
.splits_at_commas();
const CIDRS: Field =
    Field::new("cidr_list", FieldKind::List, "Addresses and networks that may log in with this secret id.");
const TOKEN_CIDRS: Field =
    Field::new("token_bound_cidrs", FieldKind::List, "Addresses and networks that may use the tokens of these logins.");
const USES: Field = Field::new(
    "num_uses",
    FieldKind::Integer,
    "Number of logins with the secret id; at most the role's secret_id_num_uses.",
)
.main();
const TTL: Field =
    Field::new("ttl", FieldKind::Duration, "Lifetime of the secret id; at most the role's secret_id_ttl.").main();
const SECRET: Field = Field::new("secret_id", FieldKind::Text, "The secret id.").secret().trimmed();
const ACCESSOR: Field =
    Field::new("secret_id_accessor", FieldKind::Text, "Identifies a secret id without revealing it.").trimmed();

const CREATED: &[Field] = &[
    SECRET,
    ACCESSOR,
    Field::new("secret_id_ttl", FieldKind::Integer, "Lifetime in seconds; 0 is forever."),
    Field::new("secret_id_num_uses", FieldKind::Integer, "Number of logins; 0 is no limit."),
];
const FOUND: &[Field] = &[
    ACCESSOR,
    Field::new("secret_id_num_uses", FieldKind::Integer, "Number of logins that are left; 0 is no limit."),
    Field::new("secret_id_ttl", FieldKind::Integer, "Lifetime in seconds from the creation; 0 is forever."),
    Field::new("creation_time", FieldKind::Text, "Time of the creation."),
    Field::new("expiration_time", FieldKind::Text, "Time of the expiry; in the year 1 if the secret id never expires."),
    Field::new("last_updated_time", FieldKind::Text, "Time of the last login that used up one of the logins."),
    Field::new("metadata", FieldKind::Map, "The metadata of the secret id."),
    CIDRS,
    TOKEN_CIDRS,
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "login",
        about: "Logs a program in.",
        fields: &[Field::new("role_id", FieldKind::Text, "The id of the role.").required(), SECRET],
        verbs: &[update("Returns a token.", serve!(log_in)).without_authentication()],
    },
    roles::list_endpoint::<Role>("role"),
    Endpoint {
        path: "role/{role_name}",
        about: "A role: who may log in, and the settings of the tokens. Deleting a role deletes its secret ids.",
        fields: ROLE_FIELDS,
        verbs: &roles::role_operations::<Role>(ROLE_SHOWN),
    },
    Endpoint {
        path: "role/{role_name}/role-id",
        about: "The id that identifies the role in a login.",
        fields: &[EXISTING, ROLE_ID],
        verbs: &[
            read("Returns the role id.", serve!(role::read_role_id, param(0)))
                .daily("Show the role ID")
                .with_response_fields(&[ROLE_ID]),
            update("Changes the role id.", serve!(role::write_setting, param(0), value(&[ROLE_ID.name])))
                .risky("Programs can no longer log in with the old role id."),
        ],
    },
    Endpoint {
        path: "role/{role_name}/secret-id",
        about: "The secret ids of a role.",
        fields: &[EXISTING, METADATA, CIDRS, TOKEN_CIDRS, USES, TTL, AFTER, LIMIT],
        verbs: &[
            update("Creates a secret id.", serve!(secret_id::create, param(0)))
                .daily("Generate a secret ID")
                .with_response_fields(CREATED),
            list("Lists the accessors of the secret ids.", serve!(secret_id::list, param(0)))
                .with_response_fields(&[KEYS]),
        ],
    },
    Endpoint {
        path: "role/{role_name}/custom-secret-id",
        about: "Creates a secret id with a value that the caller chooses.",
        fields: &[NAME, SECRET.required(), METADATA, CIDRS, TOKEN_CIDRS, USES, TTL],
        verbs: &[
            update("Creates the secret id.", serve!(secret_id::create_custom, param(0))).with_response_fields(CREATED)
        ],
    },
    Endpoint {
        path: "role/{role_name}/secret-id/lookup",
        about: "Properties of a secret id.",
        fields: &[NAME, SECRET.required()],
        verbs: &[update(
            "Returns the properties of the secret id.",
            serve!(secret_id::look_up, param(0), value(LookupBy::SecretId)),
        )
        .in_rehearsal()
        .with_response_fields(FOUND)
        .may_be_empty()],
    },
    Endpoint {
        path: "role/{role_name}/secret-id/destroy",
        about: "Deletes a secret id.",
        fields: &[NAME, SECRET.required()],
        verbs: &[
            update("Deletes the secret id.", serve!(secret_id::destroy, param(0), value(LookupBy::SecretId)))
                .risky("Programs can no longer log in with this secret id.")
                .frees_space(),
            delete("Deletes the secret id.", serve!(secret_id::destroy, param(0), value(LookupBy::SecretId))),
        ],
    },
    Endpoint {
        path: "role/{role_name}/secret-id-accessor/lookup",
        about: "Properties of the secret id of an accessor.",
        fields: &[NAME, ACCESSOR.required()],
        verbs: &[update(
            "Returns the properties of the secret id.",
            serve!(secret_id::look_up, param(0), value(LookupBy::Accessor)),
        )
        .in_rehearsal()
        .with_response_fields(FOUND)
        .may_be_empty()],
    },
    Endpoint {
        path: "role/{role_name}/secret-id-accessor/destroy",
        about: "Deletes the secret id of an accessor.",
        fields: &[EXISTING, ACCESSOR.required()],
        verbs: &[
            update("Deletes the secret id.", serve!(secret_id::destroy, param(0), value(LookupBy::Accessor)))
                .daily("Destroy a secret ID")
                .risky("Programs can no longer log in with this secret id.")
                .frees_space(),
            delete("Deletes the secret id.", serve!(secret_id::destroy, param(0), value(LookupBy::Accessor))),
        ],
    },
    Endpoint {
        path: "tidy/secret-id",
        about: "For scripts that delete expired secret ids. The server does that by itself.",
        fields: &[],
        verbs: &[update("Does nothing: expired secret ids are deleted anyway.", serve!(secret_id::tidy))
            .frees_space()
            .runs_in_background()],
    },
    setting!("policies", field_named(&TOKEN, "token_policies"), OLDER_POLICIES),
    setting!("local-secret-ids", field_named(&OWN, "local_secret_ids")),
    setting!("bound-cidr-list", OLDER_CIDRS, field_named(&OWN, "secret_id_bound_cidrs")),
    setting!("secret-id-bound-cidrs", field_named(&OWN, "secret_id_bound_cidrs"), OLDER_CIDRS),
    setting!("token-bound-cidrs", field_named(&TOKEN, "token_bound_cidrs")),
    setting!("bind-secret-id", field_named(&OWN, "bind_secret_id")),
    setting!("secret-id-num-uses", field_named(&OWN, "secret_id_num_uses")),
    setting!("secret-id-ttl", field_named(&OWN, "secret_id_ttl")),
    setting!("period", field_named(&TOKEN, "token_period"), OLDER_PERIOD),
    setting!("token-num-uses", field_named(&TOKEN, "token_num_uses")),
    setting!("token-ttl", field_named(&TOKEN, "token_ttl")),
    setting!("token-max-ttl", field_named(&TOKEN, "token_max_ttl")),
    setting!("token-period", field_named(&TOKEN, "token_period"), OLDER_PERIOD),
    setting!("token-no-default-policy", field_named(&TOKEN, "token_no_default_policy")),
];

pub(super) const PATH_ALIASES: &[PathAlias] = &[
    alias("role/{name}/policies", "role/{name}").narrower(),
    alias("role/{name}/local-secret-ids", "role/{name}").narrower(),
    alias("role/{name}/bound-cidr-list", "role/{name}").narrower(),
    alias("role/{name}/secret-id-bound-cidrs", "role/{name}").narrower(),
    alias("role/{name}/token-bound-cidrs", "role/{name}").narrower(),
    alias("role/{name}/bind-secret-id", "role/{name}").narrower(),
    alias("role/{name}/secret-id-num-uses", "role/{name}").narrower(),
    alias("role/{name}/secret-id-ttl", "role/{name}").narrower(),
    alias("role/{name}/period", "role/{name}").narrower(),
    alias("role/{name}/token-num-uses", "role/{name}").narrower(),
    alias("role/{name}/token-ttl", "role/{name}").narrower(),
    alias("role/{name}/token-max-ttl", "role/{name}").narrower(),
    alias("role/{name}/token-period", "role/{name}").narrower(),
    alias("role/{name}/bound-cidr-list", "role/{name}/secret-id-bound-cidrs"),
    alias("role/{name}/token-no-default-policy", "role/{name}").extension(),
    alias("role/{name}/token-no-default-policy", "role/{name}/policies").extension(),
    alias("role/{name}/token-period", "role/{name}/period").extension(),
];
