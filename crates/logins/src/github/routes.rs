//! The endpoints of `github`.

use super::mappings::{self, TEAMS, USERS};
use super::{config, login};
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{AFTER, KEYS, LIMIT};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, field_named, joined};
use holdfast_backend::token_params::{self, OLDER_FIELDS};

const OWN_FIELDS: &[Field] = &[
    Field::new(
        "organization",
        FieldKind::Text,
        "The organization whose members may log in. The first write needs this.",
    )
    .main(),
    Field::new(
        "organization_id",
        FieldKind::Integer,
        "The id of the organization, which decides who may log in. By default the server asks GitHub for it.",
    ),
    Field::new(
        "base_url",
        FieldKind::Text,
        "The URL of the API, such as https://HOST/api/v3/ for GitHub Enterprise Server; by default that of github.com.",
    )
    .main(),
];
/// With `max_ttl` and `ttl`.
const CONFIG_FIELDS: &[Field] = joined![
    OWN_FIELDS,
    &token_params::FIELDS,
    &[field_named(&OLDER_FIELDS, "max_ttl"), field_named(&OLDER_FIELDS, "ttl")]
];

const MAPPING_FIELDS: &[Field] = &[
    Field::new(
        "key",
        FieldKind::Text,
        "The slug or name of the team, or the name of the user; `default` applies to all members.",
    )
    .ignores_case(),
    Field::new("value", FieldKind::Text, "Policies, separated by commas.")
        .splits_at_commas()
        .main()
        .names_from("/sys/policies/acl"),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "login",
        about: "Logs a member of the organization in.",
        fields: &[Field::new("token", FieldKind::Text, "A token of GitHub with the scope `read:org`.")
            .required_with("token is required")
            .trimmed()
            .secret()],
        verbs: &[update("Returns a token.", serve!(login::log_in)).without_authentication()],
    },
    Endpoint {
        path: "config",
        about: "The organization, and the settings of its members' tokens.",
        fields: CONFIG_FIELDS,
        verbs: &[
            read("Returns the settings.", serve!(config::read)).with_response_fields(CONFIG_FIELDS),
            update("Changes the given settings.", serve!(config::write)).daily("Organization"),
        ],
    },
    Endpoint {
        path: "map/teams",
        about: "All teams that have policies.",
        fields: &[AFTER, LIMIT],
        verbs: &[
            list("Lists the teams.", serve!(mappings::list, value(TEAMS))).with_response_fields(&[KEYS]).daily("Teams"),
            read("Lists the teams.", serve!(mappings::read_names, value(TEAMS))).with_response_fields(&[KEYS]),
        ],
    },
    Endpoint {
        path: "map/teams/{key}",
        about: "The policies of a team's members.",
        fields: MAPPING_FIELDS,
        verbs: &[
            read("Returns the policies.", serve!(mappings::read, value(TEAMS), param(0)))
                .with_response_fields(MAPPING_FIELDS),
            update("Replaces the policies.", serve!(mappings::write, value(TEAMS), param(0)))
                .with_exists_check(|call| mappings::exists(call, TEAMS))
                .replaces_object(),
            delete("Takes the policies from later logins.", serve!(mappings::delete, value(TEAMS), param(0))),
        ],
    },
    Endpoint {
        path: "map/users",
        about: "All users that have policies of their own.",
        fields: &[AFTER, LIMIT],
        verbs: &[
            list("Lists the users.", serve!(mappings::list, value(USERS))).with_response_fields(&[KEYS]).daily("Users"),
            read("Lists the users.", serve!(mappings::read_names, value(USERS))).with_response_fields(&[KEYS]),
        ],
    },
    Endpoint {
        path: "map/users/{key}",
        about: "The policies of one member.",
        fields: MAPPING_FIELDS,
        verbs: &[
            read("Returns the policies.", serve!(mappings::read, value(USERS), param(0)))
                .with_response_fields(MAPPING_FIELDS),
            update("Replaces the policies.", serve!(mappings::write, value(USERS), param(0)))
                .with_exists_check(|call| mappings::exists(call, USERS))
                .replaces_object(),
            delete("Takes the policies from later logins.", serve!(mappings::delete, value(USERS), param(0))),
        ],
    },
];
