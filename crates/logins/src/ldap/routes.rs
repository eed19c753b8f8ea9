//! The endpoints of `ldap`.

use super::login::log_in;
use super::{config, mappings, rotation};
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{AFTER, KEYS, LIMIT, ROOT_ROTATION};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_backend::no_effect;
use holdfast_backend::token_params;
use holdfast_ldap::settings;

const OWN_CONFIG_FIELDS: &[Field] = &[
    Field::new("userdn", FieldKind::Text, "The distinguished name below which the users are.").main().with_example("ou=people,dc=example,dc=com"),
    Field::new("userattr", FieldKind::Text, "The attribute with the user's name, in small letters; `cn` by default.").defaults_to("cn").main(),
    Field::new(
        "userfilter",
        FieldKind::Text,
        "The search filter for a user; it may contain `{{.UserAttr}}` and `{{.Username}}`. People whom it does not find \
         cannot log in. With an upndomain, these are `userPrincipalName` and NAME@DOMAIN."
    ).defaults_to("({{.UserAttr}}={{.Username}})"),
    Field::new(
        "upndomain",
        FieldKind::Text,
        "The domain that is added to a user's name for the login at the directory: NAME@DOMAIN."
    ),
    Field::new(
        "enable_samaccountname_login",
        FieldKind::Flag,
        "With an upndomain, users are also found by `sAMAccountName`. This needs a binddn or discoverdn.",
    ),
    Field::new(
        "binddn",
        FieldKind::Text,
        "The distinguished name with which this server logs in to search the directory."
    ).main(),
    Field::new("bindpass", FieldKind::Text, "The password of binddn. Never returned.").main().secret(),
    Field::new("discoverdn", FieldKind::Flag, "Searches for users anonymously."),
    Field::new("groupdn", FieldKind::Text, "The distinguished name below which the groups are.").main().with_example("ou=groups,dc=example,dc=com"),
    Field::new(
        "groupfilter",
        FieldKind::Text,
        "The search filter for a user's groups; it may contain `{{.UserDN}}` and `{{.Username}}`.",
    ).defaults_to("(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))"),
    Field::new("groupattr", FieldKind::Text, "The attribute with the group's name; `cn` by default.").defaults_to("cn"),
    Field::new("anonymous_group_search", FieldKind::Flag, "Searches for groups anonymously."),
    Field::new(
        "use_token_groups",
        FieldKind::Flag,
        "Takes the groups, and the groups that contain them, from the attribute `tokenGroups` of Active Directory. \
         Then groupfilter and groupdn have no effect.",
    ),
    Field::new(
        "username_as_alias",
        FieldKind::Flag,
        "The alias is the name that the user typed, instead of the name in the directory.",
    ),
    Field::new(
        "case_sensitive_names",
        FieldKind::Flag,
        "Whether upper and lower case differ in the names of `users/` and `groups/`.",
    ),
    Field::new(
        "use_pre111_group_cn_behavior",
        FieldKind::Flag,
        "Only `CN` in capitals begins the name of a group, as in early releases of Vault. Other groups are named by \
         their whole distinguished name.",
    ),
    Field::new(
        "dereference_aliases",
        FieldKind::Text,
        "When searches follow aliases of the directory; `never` by default."
    ).defaults_to("never")
    .one_of(&config::DEREFERENCE).or_blank().in_any_case(),
    no_effect!("deny_null_bind", Flag, "a login always needs a password").defaults_to("true"),
    Field::new("password_policy", FieldKind::Text, "The password policy for `config/rotate-root`.").names_from("/sys/policies/password"),
    Field::new("rotation_url", FieldKind::Text, "URLs for `config/rotate-root`, if the servers of `url` cannot write."),
    // Only a rotation refuses other values, such as Vault's `racf`: logins work with them.
    Field::new("schema", FieldKind::Text, "The directory for `config/rotate-root`: `openldap` (the default) or `ad`.").defaults_to("openldap"),
];
const CONFIG_FIELDS: &[Field] = joined![
    settings::FIELDS,
    &[settings::REQUEST_TIMEOUT.defaults_to("50s")],
    OWN_CONFIG_FIELDS,
    &token_params::FIELDS
];
const NAME: Field = Field::new(
    "name",
    FieldKind::Text,
    "The name; upper and lower case are the same, unless case_sensitive_names is set.",
)
.ignores_case();
const POLICIES: Field =
    Field::new("policies", FieldKind::List, "Policies of the tokens.").names_from("/sys/policies/acl");
const USER_FIELDS: &[Field] = &[
    POLICIES,
    Field::new("groups", FieldKind::Text, "Groups in addition to those in the directory, separated by commas.")
        .splits_at_commas(),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "login/{username...}",
        about: "Logs a user of the directory in.",
        fields: &[Field::new("password", FieldKind::Text, "The user's password in the directory.")
            .required_with("password cannot be of zero length")
            .secret()],
        verbs: &[update("Returns a token.", serve!(log_in, param(0))).without_authentication()],
    },
    Endpoint {
        path: "config",
        about: "The LDAP directory, and the settings of the tokens.",
        fields: joined![CONFIG_FIELDS, &ROOT_ROTATION],
        verbs: &[
            read("Returns the configuration without passwords.", serve!(config::read))
                .with_response_fields(CONFIG_FIELDS),
            update("Changes the given settings.", serve!(config::write)).daily("Directory"),
        ],
    },
    Endpoint {
        path: "config/rotate-root",
        about: "The password of binddn.",
        fields: &[],
        verbs: &[update(
            "Changes the password in the directory to one that only this server knows.",
            serve!(rotation::begin),
        )
        .journaled()
        .risky("Only this server knows the new password of binddn.")],
    },
    Endpoint {
        path: "users",
        about: "All users with policies or further groups.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the users.", serve!(mappings::list, value(mappings::MappingKind::User)))
            .with_response_fields(&[KEYS])
            .daily("Users")],
    },
    Endpoint {
        path: "users/{name...}",
        about: "Policies and further groups of a user.",
        fields: joined![&[NAME], USER_FIELDS],
        verbs: &[
            read(
                "Returns the policies and groups.",
                serve!(mappings::read, param(0), value(mappings::MappingKind::User)),
            )
            .with_response_fields(USER_FIELDS),
            update("Adds or replaces a user.", serve!(mappings::write, param(0), value(mappings::MappingKind::User)))
                .replaces_object(),
            delete(
                "Deletes the policies and groups.",
                serve!(mappings::delete, param(0), value(mappings::MappingKind::User)),
            ),
        ],
    },
    Endpoint {
        path: "groups",
        about: "All groups with policies.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the groups.", serve!(mappings::list, value(mappings::MappingKind::Group)))
            .with_response_fields(&[KEYS])
            .daily("Groups")],
    },
    Endpoint {
        path: "groups/{name...}",
        about: "Policies of a group.",
        fields: &[NAME, POLICIES],
        verbs: &[
            read("Returns the policies.", serve!(mappings::read, param(0), value(mappings::MappingKind::Group)))
                .with_response_fields(&[POLICIES]),
            update("Adds or replaces a group.", serve!(mappings::write, param(0), value(mappings::MappingKind::Group)))
                .replaces_object(),
            delete("Deletes the policies.", serve!(mappings::delete, param(0), value(mappings::MappingKind::Group))),
        ],
    },
];
