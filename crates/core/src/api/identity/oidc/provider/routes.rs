//! Endpoints with which users log in to other applications through this server.

use crate::api::endpoint::{Endpoint, HandlerFunctions, list, read, serve, update};
use crate::api::identity::oidc::list_names;
use crate::api::identity::oidc::provider::{
    SCOPES, delete_assignment, delete_client, delete_provider, delete_scope, flow, list_assignments, list_clients,
    list_providers, read_assignment, read_client, read_provider, read_provider_discovery, read_provider_keys,
    read_scope, write_assignment, write_client, write_provider, write_scope,
};
use crate::api::identity::oidc::routes::{crud_operations, list_operations};
use holdfast_backend::fields;
use holdfast_backend::logical::endpoint::OperationHandler;
use holdfast_backend::logical::route::{Field, FieldKind, joined};

const PROVIDER_FIELDS: &[Field] = &[
    Field::new(
        "issuer",
        FieldKind::Text,
        "Scheme and host at which applications reach this server; by default its api_addr.",
    ),
    Field::new("allowed_client_ids", FieldKind::List, "Ids of the clients that may use the provider; `*` allows all."),
    Field::new("scopes_supported", FieldKind::List, "Scopes that clients may request in addition to `openid`.")
        .names_from("oidc/scope"),
];
const CLIENT_FIELDS: &[Field] = &[
    Field::new(
        "key",
        FieldKind::Text,
        "Name of the key that signs the client's tokens; `default` by default. It cannot be changed later.",
    ).defaults_to("default").names_from("oidc/key"),
    Field::new(
        "client_type",
        FieldKind::Text,
        "`confidential` (the default), or `public` for a client that cannot keep a secret. It cannot be changed later.",
    ).defaults_to("confidential")
    .one_of(&["confidential", "public"]).or_blank(),
    Field::new("redirect_uris", FieldKind::List, "URIs to which users may be redirected after the login."),
    Field::new(
        "assignments",
        FieldKind::List,
        "Assignments that list the allowed users; `allow_all` allows every user. Without an assignment, no user can log in.",
    ).names_from("oidc/assignment"),
    Field::new("id_token_ttl", FieldKind::Duration, "TTL of the client's ID tokens; a day by default.").defaults_to("24h"),
    Field::new("access_token_ttl", FieldKind::Duration, "TTL of the client's access tokens; a day by default.").defaults_to("24h"),
];
const CLIENT_SHOWN: &[Field] = joined![
    CLIENT_FIELDS,
    &[
        Field::new("client_id", FieldKind::Text, "Id of the client."),
        Field::new("client_secret", FieldKind::Text, "Secret of the client; missing for a public client."),
    ]
];
const ASSIGNMENT_FIELDS: &[Field] = &[
    Field::new("entity_ids", FieldKind::List, "Ids of the entities that may log in.").user_data(),
    Field::new("group_ids", FieldKind::List, "Ids of the groups whose members may log in."),
];
const SCOPE_FIELDS: &[Field] = &[
    Field::new("template", FieldKind::Text, "Claims: JSON with placeholders such as `{{identity.entity.name}}`.")
        .multiline(),
    Field::new("description", FieldKind::Text, "Description of the scope."),
];
const AUTHORIZE_FIELDS: &[Field] = &[
    Field::new("client_id", FieldKind::Text, "Id of the client.").required().checked_by_function(),
    Field::new("redirect_uri", FieldKind::Text, "URI to which the user is redirected with the code.")
        .required()
        .checked_by_function(),
    Field::new("response_type", FieldKind::Text, "Must be `code`.").one_of(&["code"]).required().checked_by_function(),
    Field::new("scope", FieldKind::Text, "Requested scopes, separated by spaces. They must include `openid`.")
        .required()
        .checked_by_function(),
    Field::new("state", FieldKind::Text, "Text that is returned with the code."),
    Field::new("nonce", FieldKind::Text, "Text that is returned in the ID token."),
    Field::new("max_age", FieldKind::Integer, "Maximum time since the user's login, in seconds."),
    Field::new("code_challenge", FieldKind::Text, "Code challenge of PKCE."),
    Field::new(
        "code_challenge_method",
        FieldKind::Text,
        "Method of the code challenge: `S256` or `plain` (the default).",
    )
    .one_of(&["S256", "plain"])
    .checked_by_function(),
    Field::new("request", FieldKind::Text, "Refused with the error `request_not_supported`."),
    Field::new("request_uri", FieldKind::Text, "Refused with the error `request_uri_not_supported`."),
];
const GRANTED: &[Field] = &[
    Field::new("code", FieldKind::Text, "The code, which can be used once within five minutes."),
    Field::new("state", FieldKind::Text, "The `state` of the request."),
];
const TOKEN_FIELDS: &[Field] = &[
    Field::new("grant_type", FieldKind::Text, "Must be `authorization_code`.")
        .one_of(&["authorization_code"])
        .required()
        .checked_by_function(),
    Field::new("code", FieldKind::Text, "The code from the authorization endpoint.")
        .required()
        .checked_by_function()
        .secret(),
    Field::new("redirect_uri", FieldKind::Text, "The same `redirect_uri` as in the request for the code.")
        .required()
        .checked_by_function(),
    Field::new(
        "client_id",
        FieldKind::Text,
        "Id of the client. It and the secret may also be in the header `Authorization: Basic`.",
    ),
    Field::new("client_secret", FieldKind::Text, "Secret of the client.").secret(),
    Field::new("code_verifier", FieldKind::Text, "Code verifier of PKCE.").secret(),
];
const TOKENS: &[Field] = &[
    Field::new("id_token", FieldKind::Text, "ID token (JWT) with the identity of the user."),
    Field::new("access_token", FieldKind::Text, "Access token for `userinfo`."),
    Field::new("token_type", FieldKind::Text, "Always `Bearer`."),
    Field::new("expires_in", FieldKind::Integer, "Seconds until the access token expires."),
];
const CLAIMS: &[Field] = &[Field::new("*", FieldKind::Any, "Claims of the scopes, and `sub`, the id of the entity.")];
const ANY: &[Field] = &[Field::new("*", FieldKind::Any, "The fields of OpenID Connect Discovery.")];

const INFO: Field = Field::new("key_info", FieldKind::Any, "Details of each object by name.");

const fn detailed_list_operations(serve: HandlerFunctions) -> [OperationHandler<HandlerFunctions>; 1] {
    [list("Lists the names.", serve).with_response_fields(&[fields::KEYS, INFO])]
}

pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "oidc/provider",
        about: "All OpenID Connect providers.",
        fields: &[Field::new(
            "allowed_client_id",
            FieldKind::Text,
            "Id of a client: return only the providers that it may use.",
        )],
        verbs: &detailed_list_operations(serve!(list_providers)),
    },
    Endpoint {
        path: "oidc/provider/{name}",
        about: "An OpenID Connect provider, through which users log in to other applications. `default` always exists.",
        fields: PROVIDER_FIELDS,
        verbs: &crud_operations(
            PROVIDER_FIELDS,
            serve!(read_provider),
            serve!(write_provider),
            serve!(delete_provider),
        ),
    },
    Endpoint {
        path: "oidc/provider/{name}/.well-known/openid-configuration",
        about: "Metadata for OpenID Connect libraries.",
        fields: &[],
        verbs: &[read("Returns the OpenID Connect metadata.", serve!(read_provider_discovery))
            .with_response_fields(ANY)
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "oidc/provider/{name}/.well-known/keys",
        about: "The public keys that verify ID tokens.",
        fields: &[],
        verbs: &[read("Returns the public keys.", serve!(read_provider_keys))
            .with_response_fields(&[Field::new("keys", FieldKind::Any, "A JWK set.")])
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "oidc/provider/{name}/authorize",
        about: "Authorization endpoint, which returns a code for the client. Browsers use its page below `/ui/`.",
        fields: AUTHORIZE_FIELDS,
        verbs: &[
            read("Returns a code for the client.", serve!(flow::authorize))
                .with_response_fields(GRANTED)
                .without_envelope(),
            update("Returns a code for the client.", serve!(flow::authorize))
                .with_response_fields(GRANTED)
                .without_envelope(),
        ],
    },
    Endpoint {
        path: "oidc/provider/{name}/token",
        about: "Token endpoint, at which a client exchanges a code for tokens.",
        fields: TOKEN_FIELDS,
        verbs: &[update("Exchanges the code for tokens.", serve!(flow::exchange_code))
            .with_response_fields(TOKENS)
            .without_authentication()
            .without_envelope()],
    },
    Endpoint {
        path: "oidc/provider/{name}/userinfo",
        about: "Userinfo endpoint, which returns the claims about a user to a client with an access token.",
        fields: &[],
        verbs: &[
            read("Returns the claims about the access token's user.", serve!(flow::userinfo))
                .with_response_fields(CLAIMS)
                .without_authentication()
                .without_envelope(),
            update("Returns the claims about the access token's user.", serve!(flow::userinfo))
                .with_response_fields(CLAIMS)
                .without_authentication()
                .without_envelope(),
        ],
    },
    Endpoint {
        path: "oidc/client",
        about: "All OpenID Connect clients.",
        fields: &[],
        verbs: &detailed_list_operations(serve!(list_clients)),
    },
    Endpoint {
        path: "oidc/client/{name}",
        about: "An OpenID Connect client: an application to which users log in through this server.",
        fields: CLIENT_FIELDS,
        verbs: &crud_operations(CLIENT_SHOWN, serve!(read_client), serve!(write_client), serve!(delete_client)),
    },
    Endpoint {
        path: "oidc/assignment",
        about: "Names of all assignments.",
        fields: &[],
        verbs: &list_operations(serve!(list_assignments)),
    },
    Endpoint {
        path: "oidc/assignment/{name}",
        about: "An assignment: the entities and groups that can log in to a client.",
        fields: ASSIGNMENT_FIELDS,
        verbs: &crud_operations(
            ASSIGNMENT_FIELDS,
            serve!(read_assignment),
            serve!(write_assignment),
            serve!(delete_assignment),
        ),
    },
    Endpoint {
        path: "oidc/scope",
        about: "Names of all scopes.",
        fields: &[],
        verbs: &list_operations(serve!(list_names, value(SCOPES))),
    },
    Endpoint {
        path: "oidc/scope/{name}",
        about: "A scope: claims about a user that clients may request.",
        fields: SCOPE_FIELDS,
        verbs: &crud_operations(SCOPE_FIELDS, serve!(read_scope), serve!(write_scope), serve!(delete_scope)),
    },
];
