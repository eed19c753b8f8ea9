//! The endpoints of the `ldap` engine.

use super::dynamic_role::{self, ROLES};
use super::library::{self, ACCOUNTS_FIELD, SETS};
use super::{config, dynamic_account, loan, names, static_role};
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{AFTER, KEYS, LIMIT, ROOT_ROTATION};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_backend::no_effect;
use holdfast_backend::rotation::static_password::STATIC_ROLES;
use holdfast_ldap::settings;

const NAME: Field =
    Field::new("name", FieldKind::Text, "Name of the role or set. It may have slashes, and ignores case.")
        .ignores_case();
/// Only the list of a folder reads the last two fields, so forms leave them out.
const NAME_OR_FOLDER: &[Field] = &[NAME, AFTER.deprecated(), LIMIT.deprecated()];
const PASSWORD: Field = Field::new("password", FieldKind::Text, "Password of the account.").secret();
const LAST_ROTATION: Field = Field::new("last_vault_rotation", FieldKind::Moment, "Time of the last rotation.");

const CONFIG_FIELDS: &[Field] = &[
    Field::new("binddn", FieldKind::Text, "The account with which this server changes the directory.")
        .main()
        .with_example("cn=holdfast,dc=example,dc=com"),
    Field::new("bindpass", FieldKind::Text, "The password of binddn. Never returned.").main().secret(),
    Field::new("schema", FieldKind::Text, "The kind of directory: `openldap`, or `ad` for Active Directory.")
        .main()
        .defaults_to("openldap")
        .one_of(&["openldap", "ad"]),
    Field::new("userdn", FieldKind::Text, "The entry below which the accounts of static roles and sets are.")
        .main()
        .with_example("ou=services,dc=example,dc=com"),
    Field::new(
        "userattr",
        FieldKind::Text,
        "The attribute with the name of an account: `cn`, or for `ad` `userPrincipalName`.",
    ),
    Field::new("upndomain", FieldKind::Text, "With this domain, the server logs in as BINDDN@DOMAIN."),
    Field::new("password_policy", FieldKind::Text, "Password policy; default: 64 letters and digits.")
        .names_from("/sys/policies/password"),
    Field::new("length", FieldKind::Integer, "Length of passwords, if there is no password_policy.").deprecated(),
    Field::new(
        "skip_static_role_import_rotation",
        FieldKind::Flag,
        "The default of skip_import_rotation for new static roles.",
    ),
    settings::REQUEST_TIMEOUT.defaults_to("90s"),
    Field::unsupported("credential_type", "only passwords are supported").allow_default("password"),
    Field::unsupported("self_managed", "is not supported: binddn changes all passwords"),
    no_effect!("ttl", Duration, "each role and set has its own"),
    no_effect!("max_ttl", Duration, "each role and set has its own"),
];

/// Vault's engine takes all settings of its auth method, and does not use these either. A read returns them as they were
/// written, because tools compare both.
pub(super) const LOGIN_FIELDS: &[Field] = &[
    no_effect!("anonymous_group_search", Flag, "only the auth method uses it"),
    no_effect!("case_sensitive_names", Flag, "only the auth method uses it"),
    no_effect!("deny_null_bind", Flag, "only the auth method uses it").defaults_to("true"),
    no_effect!("dereference_aliases", Text, "only the auth method uses it").defaults_to("never"),
    no_effect!("discoverdn", Flag, "only the auth method uses it"),
    no_effect!("enable_samaccountname_login", Flag, "only the auth method uses it"),
    no_effect!("groupattr", Text, "only the auth method uses it").defaults_to("cn"),
    no_effect!("groupdn", Text, "only the auth method uses it"),
    no_effect!("groupfilter", Text, "only the auth method uses it")
        .defaults_to("(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))"),
    no_effect!("use_pre111_group_cn_behavior", Flag, "only the auth method uses it"),
    no_effect!("use_token_groups", Flag, "only the auth method uses it"),
    no_effect!("userfilter", Text, "only the auth method uses it").defaults_to("({{.UserAttr}}={{.Username}})"),
    no_effect!("username_as_alias", Flag, "only the auth method uses it"),
    Field::new("disable_automated_rotation", FieldKind::Flag, "Not needed: only rotate-root changes bindpass.")
        .deprecated(),
];

const STATIC_FIELDS: &[Field] = &[
    Field::new("username", FieldKind::Text, "Name of the account: its value of userattr.").main(),
    Field::new("dn", FieldKind::Text, "Distinguished name of the account; default: a search for username."),
    Field::new("rotation_period", FieldKind::Duration, "Time between two rotations, at least 5 seconds.").main(),
    Field::new("rotation_schedule", FieldKind::Text, "Instead of rotation_period: a `cron` schedule in UTC."),
    Field::new("rotation_window", FieldKind::Duration, "How late a scheduled rotation may start, at least an hour."),
];
const STATIC_CREATION_FIELDS: &[Field] = &[
    Field::new(
        "skip_import_rotation",
        FieldKind::Flag,
        "Whether the account of a new role keeps its password until the first rotation is due.",
    ),
    Field::unsupported("password", "is not supported: binddn changes all passwords"),
    Field::unsupported("rotation_policy", "is not supported: a failed rotation is always repeated"),
    Field::unsupported("disable_automated_rotation", "is not supported: give a long rotation_period"),
];
const STATIC_CREDENTIAL_FIELDS: &[Field] = &[
    PASSWORD,
    Field::new("last_password", FieldKind::Text, "The password before the last rotation.").secret(),
    LAST_ROTATION,
    Field::new("ttl", FieldKind::Integer, "Seconds until the next rotation."),
];

const DYNAMIC_FIELDS: &[Field] = &[
    Field::new(
        "creation_ldif",
        FieldKind::Text,
        "Template of the LDIF that creates an account, with `{{.Username}}` and `{{.Password}}`; also in base64.",
    )
    .main()
    .multiline(),
    Field::new("deletion_ldif", FieldKind::Text, "Template of the LDIF that deletes the account.").main().multiline(),
    Field::new("rollback_ldif", FieldKind::Text, "Template that undoes a failed creation; default: deletion_ldif.")
        .multiline(),
    Field::new("username_template", FieldKind::Text, "Template for the names of new accounts.")
        .with_example("v_{{.RoleName | truncate 6}}_{{random 10}}"),
    Field::new("default_ttl", FieldKind::Duration, "Duration of a lease; default: the mount's.").main(),
    Field::new("max_ttl", FieldKind::Duration, "Maximum duration with renewals; default: the mount's.").main(),
];

const SET_FIELDS: &[Field] = &[
    Field::new(ACCOUNTS_FIELD, FieldKind::List, "Names of existing accounts. A new one loses its password.").main(),
    Field::new("ttl", FieldKind::Duration, "Duration of a check-out; 0 for the mount's.").main().defaults_to("24h"),
    Field::new("max_ttl", FieldKind::Duration, "Maximum duration with renewals; 0 for the mount's.")
        .main()
        .defaults_to("24h"),
    Field::new(
        "disable_check_in_enforcement",
        FieldKind::Flag,
        "Whether a client may check in the accounts of other borrowers.",
    ),
];
const SET_NAME: Field = NAME.names_from("library");
const CHECK_IN_FIELDS: &[Field] =
    &[SET_NAME, Field::new(ACCOUNTS_FIELD, FieldKind::List, "The accounts, if several are checked out.").main()];
const CHECK_INS: &[Field] = &[Field::new("check_ins", FieldKind::List, "The accounts that this request checked in.")];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "config",
        about: "The LDAP directory, and the account with which this server changes it.",
        fields: joined![settings::FIELDS, CONFIG_FIELDS, LOGIN_FIELDS, &ROOT_ROTATION],
        verbs: &[
            read("Returns the settings without passwords.", serve!(config::read)).with_response_fields(&[Field::new(
                "*",
                FieldKind::Any,
                "The stored settings.",
            )]),
            update("Changes the given settings.", serve!(config::write))
                .with_exists_check(|call| names::exists(call, config::KEY))
                .daily("Directory"),
            delete("Deletes the settings. No lease can end without them.", serve!(config::delete)),
        ],
    },
    Endpoint {
        path: "rotate-root",
        about: "The password of binddn.",
        fields: &[],
        verbs: &[update("Changes the password to one that only this server knows.", serve!(config::rotate_root))
            .journaled()
            .risky("Only this server knows the new password of binddn.")],
    },
    Endpoint {
        path: "static-role",
        about: "All static roles.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the static roles.", serve!(names::list, value(STATIC_ROLES), value("")))
            .with_response_fields(&[KEYS])
            .daily("Static roles")],
    },
    Endpoint {
        path: "static-role/{name...}",
        about: "A static role: an existing account whose password this server rotates.",
        fields: joined![NAME_OR_FOLDER, STATIC_FIELDS, STATIC_CREATION_FIELDS],
        verbs: &[
            read("Returns the static role.", serve!(static_role::read, param(0)))
                .with_response_fields(joined![STATIC_FIELDS, &[LAST_ROTATION]]),
            update("Creates the static role, or changes the given fields.", serve!(static_role::write, param(0)))
                .with_exists_check(|call| names::exists(call, STATIC_ROLES)),
            delete("Deletes the static role. The account keeps its password.", serve!(static_role::delete, param(0))),
            list("Lists the static roles in a folder.", serve!(names::list, value(STATIC_ROLES), param(0)))
                .with_response_fields(&[KEYS]),
        ],
    },
    Endpoint {
        path: "static-cred/{name...}",
        about: "Credentials of a static role.",
        fields: &[NAME.names_from("static-role")],
        verbs: &[read("Returns the account and its password.", serve!(static_role::read_credentials, param(0)))
            .with_response_fields(joined![STATIC_FIELDS, STATIC_CREDENTIAL_FIELDS])
            .daily("Show the password")],
    },
    Endpoint {
        path: "rotate-role/{name...}",
        about: "Changes the password of a static role now.",
        fields: &[NAME.names_from("static-role")],
        verbs: &[update("Rotates the password of the role's account.", serve!(static_role::rotate, param(0)))
            .daily("Rotate a static role")
            .risky("Programs that use the old password can no longer log in.")],
    },
    Endpoint {
        path: "role",
        about: "All dynamic roles.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the dynamic roles.", serve!(names::list, value(ROLES), value("")))
            .with_response_fields(&[KEYS])
            .daily("Dynamic roles")],
    },
    Endpoint {
        path: "role/{name...}",
        about: "A dynamic role: the LDIF that creates and deletes an account.",
        fields: joined![NAME_OR_FOLDER, DYNAMIC_FIELDS],
        verbs: &[
            read("Returns the dynamic role.", serve!(dynamic_role::read, param(0)))
                .with_response_fields(DYNAMIC_FIELDS),
            update("Creates the dynamic role, or changes the given fields.", serve!(dynamic_role::write, param(0)))
                .with_exists_check(|call| names::exists(call, ROLES)),
            delete(
                "Deletes the role. Its accounts stay until their leases end.",
                serve!(dynamic_role::delete, param(0)),
            ),
            list("Lists the dynamic roles in a folder.", serve!(names::list, value(ROLES), param(0)))
                .with_response_fields(&[KEYS]),
        ],
    },
    Endpoint {
        path: "creds/{name...}",
        about: "Credentials of a new account.",
        fields: &[NAME.names_from("role")],
        verbs: &[read("Creates an account with a lease.", serve!(dynamic_account::begin_creation, param(0)))
            .with_response_fields(&[
                Field::new("username", FieldKind::Text, "Name of the account."),
                PASSWORD,
                Field::new("distinguished_names", FieldKind::List, "The entry of each record of creation_ldif."),
            ])
            .daily("Get credentials")],
    },
    // The first matching row serves a path, so these four come before the row of a set.
    Endpoint {
        path: "library/manage/{name...}/check-in",
        about: "The check-in for operators.",
        fields: CHECK_IN_FIELDS,
        verbs: &[update("Checks in the accounts of any borrower.", serve!(loan::check_in, param(0), value(true)))
            .with_response_fields(CHECK_INS)
            .risky("The borrowers can no longer log in.")],
    },
    Endpoint {
        path: "library/{name...}/check-in",
        about: "The check-in for borrowers.",
        fields: CHECK_IN_FIELDS,
        verbs: &[update(
            "Checks in the caller's accounts, whose passwords then end.",
            serve!(loan::check_in, param(0), value(false)),
        )
        .with_response_fields(CHECK_INS)
        .daily("Check in")],
    },
    Endpoint {
        path: "library/{name...}/check-out",
        about: "Credentials of an available account of a set.",
        fields: &[SET_NAME, Field::new("ttl", FieldKind::Duration, "Duration of the lease, at most that of the set.")],
        verbs: &[update("Lends an account with a new password and a lease.", serve!(loan::check_out, param(0)))
            .with_response_fields(&[
                Field::new("service_account_name", FieldKind::Text, "Name of the account."),
                PASSWORD,
            ])
            .daily("Check out")],
    },
    Endpoint {
        path: "library/{name...}/status",
        about: "The borrowers of the accounts of a set.",
        fields: &[SET_NAME],
        verbs: &[read("Returns whether each account is available.", serve!(loan::read_status, param(0)))
            .with_response_fields(&[Field::new("*", FieldKind::Any, "The status of each account, by its name.")])
            .daily("Show the borrowers")],
    },
    Endpoint {
        path: "library",
        about: "All sets.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the sets.", serve!(names::list, value(SETS), value("")))
            .with_response_fields(&[KEYS])
            .daily("Shared accounts")],
    },
    Endpoint {
        path: "library/{name...}",
        about: "A set of existing accounts that clients can check out.",
        fields: joined![NAME_OR_FOLDER, SET_FIELDS],
        verbs: &[
            read("Returns the set.", serve!(library::read, param(0))).with_response_fields(SET_FIELDS),
            update("Creates the set, or changes the given fields.", serve!(library::write, param(0)))
                .with_exists_check(|call| names::exists(call, SETS)),
            delete("Deletes the set, unless an account is checked out.", serve!(library::delete, param(0))),
            list("Lists the sets in a folder.", serve!(names::list, value(SETS), param(0)))
                .with_response_fields(&[KEYS]),
        ],
    },
];
