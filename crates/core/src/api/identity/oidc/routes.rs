//! Endpoints of identity tokens.

use crate::api::endpoint::{Endpoint, HandlerFunctions, delete, list, read, serve, update};
use crate::api::identity::oidc::{
    ROLES, delete_role, keys, list_names, list_public_keys, read_config, read_discovery, read_role, tokens,
    write_config, write_role,
};
use holdfast_backend::fields;
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind};

const ISSUER: &[Field] = &[Field::new(
    "issuer",
    FieldKind::Text,
    "Scheme and host at which other systems reach this server; by default its api_addr.",
)];
const VERIFICATION: Field = Field::new(
    "verification_ttl",
    FieldKind::Duration,
    "Time for which the public key stays available after a rotation; a day by default.",
);
const KEY_FIELDS: &[Field] = &[
    Field::new(
        "algorithm",
        FieldKind::Text,
        "Signature algorithm: RS256 (the default), RS384, RS512, ES256, ES384, ES512 or EdDSA.",
    )
    .defaults_to("RS256")
    .one_of(&keys::ALGORITHMS)
    .or_blank()
    .refused_with("unknown signing algorithm {:?}"),
    Field::new("allowed_client_ids", FieldKind::List, "Client ids of the roles that may use the key; `*` allows all."),
    Field::new("rotation_period", FieldKind::Duration, "Time until the key is rotated; a day by default.")
        .defaults_to("24h"),
    VERIFICATION.defaults_to("24h"),
];
const ROLE_FIELDS: &[Field] = &[
    Field::new("key", FieldKind::Text, "Name of the key that signs the tokens.").names_from("oidc/key"),
    Field::new("client_id", FieldKind::Text, "Client id for the `aud` claim of the tokens; random by default."),
    Field::new(
        "template",
        FieldKind::Text,
        "Additional claims: JSON with placeholders such as `{{identity.entity.name}}`.",
    )
    .multiline(),
    Field::new("ttl", FieldKind::Duration, "TTL of the tokens; a day by default.").defaults_to("24h"),
];

pub(super) const fn crud_operations(
    answer: &'static [Field],
    show: HandlerFunctions,
    write: HandlerFunctions,
    remove: HandlerFunctions,
) -> [OperationHandler<HandlerFunctions>; 3] {
    [
        read("Returns the object.", show).with_response_fields(answer),
        update("Creates the object, or changes its given fields.", write).distinguishes_create(),
        delete("Deletes the object.", remove),
    ]
}

pub(super) const fn list_operations(serve: HandlerFunctions) -> [OperationHandler<HandlerFunctions>; 1] {
    [list("Lists the names.", serve).with_response_fields(&[fields::KEYS])]
}

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "oidc/config",
        about: "Issuer of the identity tokens.",
        fields: ISSUER,
        verbs: &[
            read("Returns the issuer.", serve!(read_config)).with_response_fields(ISSUER),
            update("Sets the issuer.", serve!(write_config)),
        ],
    },
    Endpoint {
        path: "oidc/key",
        about: "Names of all keys that sign identity tokens.",
        fields: &[],
        verbs: &list_operations(serve!(list_names, value(keys::KEYS))),
    },
    Endpoint {
        path: "oidc/key/{name}",
        about: "A key that signs identity tokens. The server rotates it automatically.",
        fields: KEY_FIELDS,
        verbs: &crud_operations(KEY_FIELDS, serve!(keys::read_key), serve!(keys::write_key), serve!(keys::delete_key)),
    },
    Endpoint {
        path: "oidc/key/{name}/rotate",
        about: "Rotation of a key.",
        fields: &[VERIFICATION],
        verbs: &[update("Rotates the key immediately.", serve!(keys::rotate_key))],
    },
    Endpoint {
        path: "oidc/role",
        about: "Names of all roles for identity tokens.",
        fields: &[],
        verbs: &list_operations(serve!(list_names, value(ROLES))),
    },
    Endpoint {
        path: "oidc/role/{name}",
        about: "A role, which defines the properties of identity tokens.",
        fields: ROLE_FIELDS,
        verbs: &crud_operations(ROLE_FIELDS, serve!(read_role), serve!(write_role), serve!(delete_role)),
    },
    Endpoint {
        path: "oidc/token/{name}",
        about: "A signed token that proves the caller's identity to other systems.",
        fields: &[],
        verbs: &[read("Returns a new signed token.", serve!(tokens::sign_token))
            .issues_credential()
            .with_response_fields(&[
                Field::new("token", FieldKind::Text, "The token (JWT).").secret(),
                Field::new("client_id", FieldKind::Text, "Client id in the `aud` claim of the token."),
                Field::new("ttl", FieldKind::Integer, "Seconds until the token expires."),
            ])],
    },
    Endpoint {
        path: "oidc/introspect",
        about: "Check of an identity token: its signature, its expiry, and whether its entity still exists.",
        fields: &[
            Field::new("token", FieldKind::Text, "The token.").required().trimmed(),
            Field::new("client_id", FieldKind::Text, "Client id that the token must have in its `aud` claim."),
        ],
        verbs: &[update("Returns whether the token is valid.", serve!(tokens::introspect))
            .read_only()
            .with_response_fields(&[
                Field::new("active", FieldKind::Flag, "Whether the token is valid."),
                Field::new("error", FieldKind::Text, "Why the token is not valid."),
            ])
            .without_envelope()],
    },
    Endpoint {
        path: "oidc/.well-known/openid-configuration",
        about: "Metadata for OpenID Connect libraries.",
        fields: &[],
        verbs: &[read("Returns the OpenID Connect metadata.", serve!(read_discovery))
            .with_response_fields(&[Field::new("*", FieldKind::Any, "The fields of OpenID Connect Discovery.")])
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "oidc/.well-known/keys",
        about: "The public keys that verify tokens.",
        fields: &[],
        verbs: &[read("Returns the public keys.", serve!(list_public_keys))
            .with_response_fields(&[Field::new("keys", FieldKind::Any, "A JWK set.")])
            .without_authentication()
            .without_envelope()],
    },
];
