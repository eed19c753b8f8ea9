//! The endpoints of `kubernetes`.

use super::{config, creds, role};
use holdfast_backend::deleted_settings;
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::{self, AFTER, KEYS, LIMIT};
use holdfast_backend::logical::endpoint::{delete, list, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, joined};

const NAME: Field = Field::new("name", FieldKind::Text, "Name of the role.").ignores_case();
const CONFIG_FIELDS: &[Field] = &[
    Field::new("kubernetes_host", FieldKind::Text, "URL of the API server; default: that of this server's own pod.")
        .main()
        .with_example("https://kubernetes.default.svc"),
    Field::new(
        "kubernetes_ca_cert",
        FieldKind::Text,
        "CA certificate of the API server, PEM; default: that of the pod.",
    )
    .main()
    .multiline()
    .user_data(),
    Field::new(
        "disable_local_ca_jwt",
        FieldKind::Flag,
        "Whether to ignore the CA certificate and the token of the pod.",
    ),
];
const TOKEN: Field = Field::new(
    "service_account_jwt",
    FieldKind::Text,
    "The engine's own token; default: that of the pod. Never returned.",
)
.main()
.secret();
const ROLE_FIELDS: &[Field] = &[
    NAME,
    Field::new("allowed_kubernetes_namespaces", FieldKind::List, "Namespaces that a request may name; `*` is any.")
        .trimmed()
        .main(),
    Field::new(
        "allowed_kubernetes_namespace_selector",
        FieldKind::Text,
        "Further namespaces: a label selector in JSON or YAML.",
    )
    .multiline(),
    Field::new("service_account_name", FieldKind::Text, "An existing service account, instead of a new one.").main(),
    Field::new("kubernetes_role_name", FieldKind::Text, "An existing role of Kubernetes, for a new service account.")
        .main(),
    Field::new("generated_role_rules", FieldKind::Text, "The `rules` of a new role of Kubernetes, in JSON or YAML.")
        .main()
        .multiline()
        .with_example(r#"{"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]}"#),
    Field::new("kubernetes_role_type", FieldKind::Text, "`Role`, the default, or `ClusterRole`.")
        .one_of(&["Role", "ClusterRole"])
        .defaults_to("Role")
        .in_any_case()
        .or_blank(),
    Field::new("token_default_ttl", FieldKind::Duration, "Duration of a lease; default: the mount's.").main(),
    Field::new("token_max_ttl", FieldKind::Duration, "Maximum that a request may ask for; default: the mount's."),
    Field::new("token_default_audiences", FieldKind::List, "Audiences of the tokens; default: the API server.")
        .trimmed(),
    Field::new("name_template", FieldKind::Text, "Template for the name of new objects."),
    Field::new("extra_labels", FieldKind::Map, "Labels of new objects."),
    Field::new("extra_annotations", FieldKind::Map, "Annotations of new objects."),
];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "config",
        about: "The connection to the API server.",
        fields: joined![CONFIG_FIELDS, &[TOKEN]],
        verbs: &[
            read("Returns the connection without its token.", serve!(config::read)).with_response_fields(CONFIG_FIELDS),
            update("Creates or changes the connection.", serve!(config::write)).daily("Connect to Kubernetes"),
            delete(
                "Deletes the connection. The existing leases still end by it.",
                serve!(deleted_settings::serve_delete),
            ),
        ],
    },
    Endpoint {
        path: "check",
        about: "Whether the server runs in a pod, so that `config` needs no fields.",
        fields: &[],
        verbs: &[read("Fails if a variable with the API server's address is missing.", serve!(config::check))],
    },
    Endpoint {
        path: "roles",
        about: "Roles for new tokens.",
        fields: &[AFTER, LIMIT],
        verbs: &[list("Lists the names of the roles.", serve!(fields::serve_list, value(role::ROLES), value("")))
            .with_response_fields(&[KEYS])
            .daily("Roles")],
    },
    Endpoint {
        path: "roles/{name}",
        about: "A role: the namespaces, and the account or the rights of new tokens.",
        fields: ROLE_FIELDS,
        verbs: &[
            read("Returns the role.", serve!(role::read, param(0))).with_response_fields(ROLE_FIELDS),
            update("Creates or changes the role.", serve!(role::write, param(0))).with_exists_check(role::exists),
            delete("Deletes the role. Its objects stay until their leases end.", serve!(role::delete, param(0))),
        ],
    },
    Endpoint {
        path: "creds/{name}",
        about: "A new token of a service account.",
        fields: &[
            NAME.names_from("roles"),
            Field::new(
                "kubernetes_namespace",
                FieldKind::Text,
                "Namespace of the account; default: the role's only one.",
            )
            .main(),
            Field::new("cluster_role_binding", FieldKind::Flag, "Whether a ClusterRole applies in all namespaces."),
            Field::new("ttl", FieldKind::Duration, "Duration of the lease; default: the role's.").main(),
            Field::new("audiences", FieldKind::List, "Audiences of the token; default: the role's.").trimmed(),
        ],
        verbs: &[update(
            "Creates a token with a lease, which cannot be renewed.",
            serve!(creds::begin_creation, param(0)),
        )
        .with_response_fields(&[
            Field::new("service_account_name", FieldKind::Text, "Name of the account."),
            Field::new("service_account_namespace", FieldKind::Text, "Namespace of the account."),
            Field::new("service_account_token", FieldKind::Text, "The token.").secret(),
        ])
        .daily("Get a token")],
    },
];
