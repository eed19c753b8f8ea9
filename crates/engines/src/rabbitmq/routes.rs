//! The endpoints of `rabbitmq`.

use super::role::{TOPICS_EXAMPLE, VHOSTS_EXAMPLE};
use super::{config, role, user};
use crate::rest::{self, LEASE_FIELDS};
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{self, AFTER, KEYS, LIMIT};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, joined};

const NAME: Field = Field::new("name", FieldKind::Text, "Name of the role.");
const ROLE_FIELDS: &[Field] = &[
    Field::new("vhosts", FieldKind::Any, "Permissions by virtual host, in JSON.").main().with_example(VHOSTS_EXAMPLE),
    Field::new("tags", FieldKind::Text, "Tags of the users, separated by commas, such as `management`.")
        .splits_at_commas()
        .main(),
    Field::new("vhost_topics", FieldKind::Any, "Allowed routing keys by virtual host and exchange, in JSON.")
        .with_example(TOPICS_EXAMPLE),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "config/connection",
        about: "The connection to the management API of RabbitMQ.",
        fields: &[
            Field::new("connection_uri", FieldKind::Text, "URL of the management API, without `/api`.")
                .required()
                .with_example("https://rabbitmq.example.com:15671"),
            Field::new("username", FieldKind::Text, "A user with the tag `administrator`.").required(),
            Field::new("password", FieldKind::Text, "Password of that user.").required().secret(),
            Field::new("verify_connection", FieldKind::Flag, "Whether to log in before storing; default true.")
                .defaults_to("true"),
            Field::new("password_policy", FieldKind::Text, "Password policy; default: 36 letters and digits.")
                .names_from("/sys/policies/password"),
            Field::new(
                "username_template",
                FieldKind::Text,
                "Template for the names of new users; default: `{{.DisplayName}}-{{uuid}}`.",
            ),
        ],
        verbs: &[update("Replaces the connection.", serve!(config::write_connection)).daily("Connect to RabbitMQ")],
    },
    Endpoint {
        path: "config/lease",
        about: "The duration of the leases of all roles.",
        fields: LEASE_FIELDS,
        verbs: &[
            read("Returns the durations.", serve!(rest::read_lease_config)).with_response_fields(LEASE_FIELDS),
            update("Replaces both durations.", serve!(rest::write_lease_config)).replaces_object(),
        ],
    },
    Endpoint {
        path: "roles",
        about: "Roles for new users of RabbitMQ.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the roles.", serve!(fields::serve_list, value(role::ROLES), value("")))
            .with_response_fields(&[KEYS])
            .daily("Roles")],
    },
    Endpoint {
        path: "roles/{name}",
        about: "A role: the tags and the permissions of new users.",
        fields: joined![&[NAME], ROLE_FIELDS],
        verbs: &[
            read("Returns the role.", serve!(role::read, param(0))).with_response_fields(ROLE_FIELDS),
            update("Creates or replaces the role.", serve!(role::write, param(0))).replaces_object(),
            delete("Deletes the role. Its users stay until their leases end.", serve!(role::delete, param(0))),
        ],
    },
    Endpoint {
        path: "creds/{name}",
        about: "Credentials of a new user of RabbitMQ.",
        fields: &[NAME.names_from("roles")],
        verbs: &[read("Creates a user with a lease.", serve!(user::begin_creation, param(0)))
            .with_response_fields(&[
                Field::new("username", FieldKind::Text, "Name of the user."),
                Field::new("password", FieldKind::Text, "Password of the user.").secret(),
            ])
            .daily("Get credentials")],
    },
];
