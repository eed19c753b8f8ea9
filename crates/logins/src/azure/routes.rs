//! The endpoints of `azure`.

use super::role::{OLDER_ROLE_FIELDS, Role};
use super::{config, login, rotation};
use crate::cloud_api::ENTERPRISE_FIELDS;
use crate::roles;
use holdfast_backend::endpoint::{Endpoint, serve};
use holdfast_backend::fields::ROOT_ROTATION;
use holdfast_backend::logical::endpoint::{delete, read, update};
use holdfast_backend::logical::route::{Field, FieldKind, joined};
use holdfast_backend::token_params::{self};

const SETTINGS: &[Field] = &[
    Field::new("tenant_id", FieldKind::Text, "The tenant whose identities may log in; by default AZURE_TENANT_ID.")
        .main(),
    Field::new(
        "resource",
        FieldKind::Text,
        "The audience of the callers' tokens, such as https://management.azure.com/; by default AZURE_AD_RESOURCE.",
    )
    .main(),
    Field::new(
        "client_id",
        FieldKind::Text,
        "The application or the user-assigned identity that asks Azure about callers; by default the server's own identity.",
    )
    .main(),
    Field::new(
        "environment",
        FieldKind::Text,
        "AzurePublicCloud, which is the default, AzureUSGovernmentCloud or AzureChinaCloud.",
    ),
    Field::new(
        "root_password_ttl",
        FieldKind::Duration,
        "Lifetime of the client secret that `rotate-root` creates; half a year by default.",
    ).defaults_to("4380h"),
    Field::new("max_retries", FieldKind::Integer, "How often the server repeats a question while Azure is down or throttles; 3 by default.").defaults_to("3"),
];
const WRITTEN: &[Field] = &[
    Field::new("client_secret", FieldKind::Text, "The secret of the application. Never returned.").secret().main(),
    // Forms leave the delays out, because a read returns them in nanoseconds, as in Vault.
    Field::new(
        "retry_delay",
        FieldKind::Duration,
        "Pause before the first retry; 4 seconds by default. It doubles with each retry.",
    )
    .deprecated(),
    Field::new("max_retry_delay", FieldKind::Duration, "Longest pause before a retry; 60 seconds by default.")
        .deprecated(),
];
const SHOWN: &[Field] = &[
    Field::new("retry_delay", FieldKind::Integer, "As it was written, in nanoseconds.").deprecated(),
    Field::new("max_retry_delay", FieldKind::Integer, "As it was written, in nanoseconds.").deprecated(),
    Field::new("root_password_expiration_date", FieldKind::Moment, "The end of the secret that `rotate-root` created."),
];

const OWN_ROLE_FIELDS: &[Field] = &[
    Field::new(
        "bound_service_principal_ids",
        FieldKind::List,
        "Object ids of the identities that may log in; `*` is any.",
    )
    .main(),
    Field::new("bound_group_ids", FieldKind::List, "The caller must be in one of these groups; `*` is any.").main(),
    Field::new("bound_subscription_ids", FieldKind::List, "Subscriptions of the resources that may log in.").main(),
    Field::new("bound_resource_groups", FieldKind::List, "Resource groups of the resources that may log in.").main(),
    Field::new("bound_locations", FieldKind::List, "Locations of the resources that may log in, such as `westeurope`."),
    Field::new("bound_scale_sets", FieldKind::List, "Scale sets whose machines may log in."),
];
const ROLE_FIELDS: &[Field] = joined![OWN_ROLE_FIELDS, &token_params::FIELDS, &OLDER_ROLE_FIELDS];

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "login",
        about: "Logs an identity in. A role that restricts resources also needs the place where the caller runs.",
        fields: &[
            Field::new("role", FieldKind::Text, "The name of the role.").required_with("role is required"),
            Field::new("jwt", FieldKind::Text, "An access token for the `resource` of the settings.")
                .required_with("jwt is required")
                .secret(),
            Field::new("subscription_id", FieldKind::Text, "The caller's subscription."),
            Field::new("resource_group_name", FieldKind::Text, "The caller's resource group."),
            Field::new("vmss_name", FieldKind::Text, "The scale set of the caller's machine."),
            Field::new("vm_name", FieldKind::Text, "The caller's machine. It does not count with vmss_name."),
            Field::new("resource_id", FieldKind::Text, "The whole id of another kind of resource, such as a web app."),
        ],
        verbs: &[update("Returns a token.", serve!(login::log_in)).without_authentication()],
    },
    Endpoint {
        path: "config",
        about: "The tenant, and how the server asks Azure.",
        fields: joined![SETTINGS, WRITTEN, ENTERPRISE_FIELDS, &ROOT_ROTATION],
        verbs: &[
            read("Returns the settings.", serve!(config::read)).with_response_fields(joined![SETTINGS, SHOWN]),
            update("Changes the given settings.", serve!(config::write))
                .with_exists_check(config::exists)
                .daily("Settings"),
            delete("Deletes the settings.", serve!(config::delete)),
        ],
    },
    Endpoint {
        path: "rotate-root",
        about: "The client secret of `config`.",
        fields: &[],
        verbs: &[update(
            "Creates a new secret that only this server knows. The old secret is deleted soon afterwards.",
            serve!(rotation::begin),
        )
        .journaled()
        .daily("Rotate the client secret")
        .risky("The old secret of the application stops working.")],
    },
    roles::list_endpoint::<Role>("role"),
    Endpoint {
        path: "role/{name}",
        about: "A role: which identities may log in, and the settings of their tokens. A role needs principals or groups.",
        fields: joined![ROLE_FIELDS, &[roles::NAME]],
        verbs: &roles::role_operations::<Role>(ROLE_FIELDS),
    },
];
