//! The endpoints of `jwt`.

use super::login::log_in;
use super::role::Role;
use super::{browser, config, keys};
use crate::roles;
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::logical::endpoint::{read, update};
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_backend::no_effect;
use holdfast_backend::token_params::{self, OLDER_FIELDS};

const CONFIG_FIELDS: &[Field] = &[
    Field::new("jwks_url", FieldKind::Text, "The URL of the issuer's keys (a JWK set).").main(),
    Field::new(
        "jwks_ca_pem",
        FieldKind::Text,
        "The CA certificate of jwks_url in PEM; by default the CAs of the system.",
    )
    .multiline()
    .user_data(),
    Field::new(
        "jwks_pairs",
        FieldKind::Any,
        "Several issuers, instead of jwks_url: a list of objects with a `jwks_url` and, if needed, its `jwks_ca_pem`.",
    )
    .user_data(),
    Field::new("jwt_validation_pubkeys", FieldKind::List, "The issuer's public keys in PEM, instead of a URL.")
        .multiline(),
    Field::new(
        "oidc_discovery_url",
        FieldKind::Text,
        "The URL of an OpenID issuer, whose configuration contains the URL of the keys.",
    )
    .main(),
    Field::new(
        "oidc_discovery_ca_pem",
        FieldKind::Text,
        "The CA certificate of oidc_discovery_url in PEM; by default the CAs of the system.",
    )
    .multiline()
    .user_data(),
    Field::new(
        "bound_issuer",
        FieldKind::Text,
        "The issuer that tokens must name in `iss`; by default the discovered one.",
    ),
    Field::new(
        "jwt_supported_algs",
        FieldKind::List,
        "Accepted algorithms of signatures; by default all algorithms with public keys.",
    )
    .one_of(&keys::ALGORITHMS)
    .refused_with("unsupported signing algorithm {:?}"),
    Field::new("default_role", FieldKind::Text, "The role of logins that name none.").names_from("role").main(),
    Field::new("oidc_client_id", FieldKind::Text, "The id of this server at the provider, for logins by browser.")
        .main(),
    Field::new("oidc_client_secret", FieldKind::Text, "The secret of this server at the provider. Never returned.")
        .main()
        .secret(),
    Field::new(
        "oidc_response_mode",
        FieldKind::Text,
        "How the provider sends the browser back: by `query` (the default), or by `form_post`.",
    )
    .one_of(&["query", config::FORM_POST])
    .or_blank(),
    no_effect!("oidc_response_types", List, "logins by browser always use the response type `code`")
        .defaults_to("code"),
    Field::new(
        "provider_config",
        FieldKind::Any,
        "An object with the name of the `provider`, if it needs special treatment: `azure` for people in more groups \
         than a token can name, `gsuite` to fetch groups from Google's directory, `secureauth` for groups in one text \
         with commas.",
    ),
    Field::new(
        "namespace_in_state",
        FieldKind::Flag,
        "Whether the parameter `namespace` of a redirect_uri moves into the state; by default true.",
    ),
];
/// Two fields of OpenBao's answers.
const STATUS: Field = Field::new("status", FieldKind::Text, "Always `valid`: a write refuses other configurations.");
const CALLBACK_MODE: Field =
    Field::new("callback_mode", FieldKind::Text, "Always `client`: the provider sends the browser back to the client.");

const OWN_ROLE_FIELDS: &[Field] = &[
    Field::new("role_type", FieldKind::Text, "`oidc` for people with a browser (the default), or `jwt` for programs.")
        .defaults_to("oidc")
        .main()
        .one_of(&["oidc", "jwt"])
        .or_blank()
        .refused_with("invalid 'role_type': {}"),
    Field::new("user_claim", FieldKind::Text, "The claim with the name of the caller. A new role needs this.")
        .with_example("sub")
        .main(),
    Field::new("user_claim_json_pointer", FieldKind::Flag, "Whether `user_claim` is a JSON pointer."),
    Field::new("bound_audiences", FieldKind::List, "Allowed audiences; the token's `aud` must contain one.").main(),
    Field::new("bound_subject", FieldKind::Text, "The value that the token's `sub` must have."),
    Field::new(
        "bound_claims",
        FieldKind::Any,
        "Claims that the token must have: an object with the allowed value, or a list of allowed values, of each \
         claim.",
    ),
    Field::new(
        "bound_claims_type",
        FieldKind::Text,
        "How values in `bound_claims` are compared: as a `string` (the default), or as a `glob`, where `*` is any \
         text.",
    )
    .defaults_to("string")
    .one_of(&["string", "glob"])
    .or_blank()
    .refused_with("invalid 'bound_claims_type': {}"),
    Field::new(
        "claim_mappings",
        FieldKind::Map,
        "Claims that become metadata of the token: an object with the name in the metadata of each claim.",
    ),
    Field::new("groups_claim", FieldKind::Text, "The claim with the caller's groups. A token without it is refused."),
    Field::new(
        "clock_skew_leeway",
        FieldKind::Duration,
        "Accepted difference between the clocks of the issuer and of this server; by default 60 seconds, -1 for none.",
    ),
    Field::new("expiration_leeway", FieldKind::Duration, "Lifetime of a token without `exp`; by default 150 seconds."),
    Field::new(
        "not_before_leeway",
        FieldKind::Duration,
        "How long before its issue time a token without `nbf` is valid; by default 150 seconds.",
    ),
    Field::new("max_age", FieldKind::Duration, "Maximum age of the user's login at the provider; 0 is no limit."),
    Field::new(
        "allowed_redirect_uris",
        FieldKind::List,
        "Allowed addresses to which the provider sends the browser back. A role of the type `oidc` needs this.",
    )
    .main(),
    no_effect!("verbose_oidc_logging", Flag, "the log never contains tokens or their claims"),
    Field::new("oidc_scopes", FieldKind::List, "Scopes that the provider is asked for, in addition to `openid`."),
];
const ROLE_FIELDS: &[Field] = joined![OWN_ROLE_FIELDS, &token_params::FIELDS];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "login",
        about: "Logs a program in.",
        fields: &[
            Field::new("role", FieldKind::Text, "The name of the role; by default the configured default_role."),
            Field::new("jwt", FieldKind::Text, "The signed token.").required_with("missing token").secret(),
            no_effect!("distributed_claim_access_token", Text, "the server fetches no groups with this token"),
        ],
        verbs: &[update("Returns a token.", serve!(log_in)).without_authentication()],
    },
    Endpoint {
        path: "oidc/auth_url",
        about: "Begins a login by browser.",
        fields: &[
            Field::new("role", FieldKind::Text, "The name of the role; by default the configured default_role."),
            Field::new("redirect_uri", FieldKind::Text, "The address to which the provider sends the browser back.")
                .required(),
            Field::new(
                "client_nonce",
                FieldKind::Text,
                "A secret of the client, which must be sent again to `oidc/callback`.",
            ),
        ],
        verbs: &[update("Returns the address of the provider's login page.", serve!(browser::build_auth_url))
            .with_response_fields(&[Field::new(
                "auth_url",
                FieldKind::Text,
                "The address of the provider's login page.",
            )])
            .without_authentication()],
    },
    Endpoint {
        path: "oidc/callback",
        about: "Completes a login by browser.",
        fields: &[
            Field::new("state", FieldKind::Text, "The `state` that the provider gave to the browser."),
            Field::new("code", FieldKind::Text, "The `code` that the provider gave to the browser."),
            Field::new("id_token", FieldKind::Text, "Not needed: the server gets the token from the provider.")
                .deprecated(),
            Field::new("client_nonce", FieldKind::Text, "The `client_nonce` of the request to `oidc/auth_url`."),
            Field::new("error", FieldKind::Text, "The provider's reason for a refused login."),
            Field::new("error_description", FieldKind::Text, "The same reason in words."),
        ],
        verbs: &[
            read("Returns a token.", serve!(browser::handle_callback)).without_authentication(),
            update(
                "With `oidc_response_mode=form_post`, takes the provider's form, and sends the browser to the console.",
                serve!(browser::handle_form_post),
            )
            .without_authentication(),
        ],
    },
    Endpoint {
        path: "config",
        about: "The issuer whose tokens are trusted.",
        fields: joined![
            CONFIG_FIELDS,
            &[no_effect!(
                "unsupported_critical_cert_extensions",
                List,
                "a certificate with an unknown critical extension is refused"
            )]
        ],
        verbs: &[
            read("Returns the configuration without secrets.", serve!(config::read))
                .with_response_fields(joined![CONFIG_FIELDS, &[STATUS]]),
            update(
                "Replaces the configuration, but keeps the bound issuer, algorithms and CAs that it does not name.",
                serve!(config::write),
            )
            .daily("Issuer")
            .replaces_object(),
        ],
    },
    roles::list_endpoint::<Role>("role"),
    Endpoint {
        path: "role/{name}",
        about: "A role: which tokens of the issuer may log in, and the settings of the tokens that they get.",
        fields: joined![ROLE_FIELDS, &[roles::NAME], &OLDER_FIELDS],
        verbs: &roles::role_operations::<Role>(joined![ROLE_FIELDS, &[CALLBACK_MODE]]),
    },
];
