//! The endpoints of `consul`.

use super::{settings, token};
use crate::rest::{self, LEASE_FIELDS, TLS_FIELDS};
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{self, AFTER, KEYS, LIMIT};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, joined};

const LEGACY: &str = "Consul has removed its legacy ACLs: use consul_policies";
const ADDRESS_FIELDS: &[Field] = &[
    Field::new("address", FieldKind::Text, "Host and port of Consul's HTTP API.")
        .required()
        .with_example("consul.example.com:8501"),
    Field::new("scheme", FieldKind::Text, "`http`, the default, or `https`.")
        .one_of(&["http", "https"])
        .or_blank()
        .main(),
];
const ROLE_FIELDS: &[Field] = joined![
    &[
        Field::new("consul_policies", FieldKind::List, "Names of policies in Consul.").trimmed().main(),
        Field::new("consul_roles", FieldKind::List, "Names of roles in Consul.").trimmed().main(),
        Field::new("service_identities", FieldKind::List, "Each is `SERVICE`, or `SERVICE:DATACENTER,...`.")
            .multiline(),
        Field::new("node_identities", FieldKind::List, "Each is `NODE:DATACENTER`.").multiline(),
        Field::new("local", FieldKind::Flag, "Whether the tokens work only in the datacenter of the connection."),
        Field::new("consul_namespace", FieldKind::Text, "Namespace of the tokens, in Consul Enterprise."),
        Field::new("partition", FieldKind::Text, "Admin partition of the tokens, in Consul Enterprise."),
        Field::new("lease", FieldKind::Duration, "Older name of `ttl`.").deprecated(),
        Field::new("token_type", FieldKind::Text, "Always `client`.")
            .one_of(&["client"])
            .or_blank()
            .refused_with(LEGACY)
            .deprecated(),
    ],
    LEASE_FIELDS
];
const WRITE_ONLY: &[Field] = &[
    Field::new("name", FieldKind::Text, "Name of the role."),
    Field::new("policies", FieldKind::List, "Older name of `consul_policies`.").trimmed().deprecated(),
    Field::unsupported("policy", LEGACY),
];
const TOKEN: Field = Field::new("token", FieldKind::Text, "A token of Consul with `acl = \"write\"`. Never returned.")
    .required_with("missing token: run `consul acl bootstrap` if Consul has none yet")
    .trimmed()
    .secret();

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "config/access",
        about: "The connection to Consul.",
        fields: joined![ADDRESS_FIELDS, &[TOKEN], TLS_FIELDS],
        verbs: &[
            read("Returns the address.", serve!(settings::read_access)).with_response_fields(ADDRESS_FIELDS),
            update("Replaces the connection.", serve!(settings::write_access))
                .replaces_object()
                .daily("Connect to Consul"),
        ],
    },
    Endpoint {
        path: "roles",
        about: "Roles for new tokens of Consul.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the roles.", serve!(fields::serve_list, value(settings::ROLES), value("")))
            .with_response_fields(&[KEYS])
            .daily("Roles")],
    },
    Endpoint {
        path: "roles/{name}",
        about: "A role: the rights and the lifetime of new tokens.",
        fields: joined![WRITE_ONLY, ROLE_FIELDS],
        verbs: &[
            read("Returns the role.", serve!(settings::read_role, param(0))).with_response_fields(ROLE_FIELDS),
            update("Creates or replaces the role.", serve!(settings::write_role, param(0))).replaces_object(),
            delete("Deletes the role. Its tokens stay until their leases end.", serve!(rest::delete_record)),
        ],
    },
    Endpoint {
        path: "creds/{role}",
        about: "A new token of Consul.",
        fields: &[Field::new("role", FieldKind::Text, "Name of the role.").names_from("roles")],
        verbs: &[read("Creates a token with a lease.", serve!(token::begin_creation, param(0)))
            .with_response_fields(&[
                Field::new("token", FieldKind::Text, "The secret ID of the token.").secret(),
                Field::new("accessor", FieldKind::Text, "The accessor ID of the token."),
                Field::new("local", FieldKind::Flag, "Whether the token works only in one datacenter."),
                Field::new("consul_namespace", FieldKind::Text, "Namespace of the token."),
                Field::new("partition", FieldKind::Text, "Admin partition of the token."),
            ])
            .daily("Get a token")],
    },
];
