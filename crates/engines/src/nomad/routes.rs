//! The endpoints of `nomad`.

use super::{settings, token};
use crate::rest::{self, LEASE_FIELDS, TLS_FIELDS};
use holdfast_backend::deleted_settings;
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{self, AFTER, KEYS, LIMIT};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, field_named, joined};

const NAME: Field = Field::new("name", FieldKind::Text, "Name of the role.");
const ADDRESS: Field = Field::new("address", FieldKind::Text, "URL of Nomad's HTTP API.")
    .main()
    .with_example("https://nomad.example.com:4646");
const NAME_LENGTH: Field =
    Field::new("max_token_name_length", FieldKind::Integer, "Bytes at which the name of a token is cut; default 256.");
const TOKEN: Field =
    Field::new("token", FieldKind::Text, "A management token of Nomad. Never returned.").main().trimmed().secret();
const ROLE_FIELDS: &[Field] = &[
    Field::new("policies", FieldKind::List, "Names of policies in Nomad, for a client token.").trimmed().main(),
    Field::new("global", FieldKind::Flag, "Whether the tokens work in all regions."),
    Field::new("type", FieldKind::Text, "`client`, the default, or `management`.")
        .one_of(&["client", "management"])
        .defaults_to("client"),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "config/access",
        about: "The connection to Nomad.",
        fields: joined![&[ADDRESS, TOKEN, NAME_LENGTH], TLS_FIELDS],
        verbs: &[
            read("Returns the connection without its secrets.", serve!(settings::read_access)).with_response_fields(&[
                ADDRESS,
                NAME_LENGTH,
                field_named(TLS_FIELDS, "ca_cert"),
                field_named(TLS_FIELDS, "client_cert"),
            ]),
            update("Creates or changes the connection.", serve!(settings::write_access))
                .with_exists_check(settings::exists)
                .daily("Connect to Nomad"),
            delete(
                "Deletes the connection. The existing leases still end by it.",
                serve!(deleted_settings::serve_delete),
            ),
        ],
    },
    Endpoint {
        path: "config/lease",
        about: "The duration of the leases of all roles.",
        fields: LEASE_FIELDS,
        verbs: &[
            read("Returns the durations.", serve!(rest::read_lease_config)).with_response_fields(LEASE_FIELDS),
            update("Replaces both durations.", serve!(rest::write_lease_config)).replaces_object(),
            delete("Returns to the durations of the mount.", serve!(rest::delete_record)),
        ],
    },
    Endpoint {
        path: "role",
        about: "Roles for new tokens of Nomad.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the roles.", serve!(fields::serve_list, value(settings::ROLES), value("")))
            .with_response_fields(&[KEYS])
            .daily("Roles")],
    },
    Endpoint {
        path: "role/{name}",
        about: "A role: the rights of new tokens.",
        fields: joined![&[NAME], ROLE_FIELDS],
        verbs: &[
            read("Returns the role.", serve!(settings::read_role)).with_response_fields(ROLE_FIELDS),
            update("Creates or changes the role.", serve!(settings::write_role)).with_exists_check(settings::exists),
            delete("Deletes the role. Its tokens stay until their leases end.", serve!(rest::delete_record)),
        ],
    },
    Endpoint {
        path: "creds/{name}",
        about: "A new token of Nomad.",
        fields: &[NAME.names_from("role")],
        verbs: &[read("Creates a token with a lease.", serve!(token::begin_creation, param(0)))
            .with_response_fields(&[
                Field::new("secret_id", FieldKind::Text, "The secret ID of the token.").secret(),
                Field::new("accessor_id", FieldKind::Text, "The accessor ID of the token."),
            ])
            .daily("Get a token")],
    },
];
