//! Paths at which clients ask for optional features of Vault. This server has none of these features, and says so in the
//! form that the clients expect.

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, RowScope, list, read, serve};
use holdfast_backend::fields::KEYS;
use holdfast_backend::logical::route::{AuditMode, Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_node::unseal::response_without_envelope;

pub(super) static ENDPOINTS: &[Endpoint] =
    &[
        Endpoint {
            path: "activation-flags",
            about: "Features that an operator has activated. No feature of this server needs an activation.",
            fields: &[],
            verbs: &[read("Returns an empty list.", serve!(read_activation_flags))
                .with_response_fields(&[Field::new("activated", FieldKind::List, "Names of the features.")])],
        },
        Endpoint {
            path: "well-known",
            about: "Redirects from `/.well-known/` to mounts. No engine of this server registers one.",
            fields: &[],
            verbs: &[
                read("Returns an empty object.", serve!(read_redirects)),
                list("Answers with status 404, like every empty list.", serve!(find_redirect))
                    .with_response_fields(&[KEYS]),
            ],
        },
        Endpoint {
            path: "well-known/{label...}",
            about: "A redirect from `/.well-known/` to a mount.",
            fields: &[],
            verbs: &[read("Answers with status 404, because there are no redirects.", serve!(find_redirect))],
        },
        Endpoint {
            path: "internal/ui/feature-flags",
            about: "Flags that change the behaviour of a user interface. This server sets none.",
            fields: &[],
            verbs: &[read("Returns null for the flags.", serve!(anonymous = read_feature_flags))
                .scope(RowScope::IgnoresNamespace)
                .on_secondary()
                .with_audit_mode(AuditMode::Silent)
                .with_response_fields(&[Field::new("feature_flags", FieldKind::List, "Names of the flags, or null.")])
                .without_authentication()
                .without_envelope()],
        },
    ];

async fn read_activation_flags(_: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Ok(Response::data(json!({ "activated": [] })))
}

async fn read_redirects(_: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Ok(Response::data(json!({})))
}

async fn find_redirect(_: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Err(Error::Absent)
}

async fn read_feature_flags(_: &Core, _: &Request) -> Result<Response> {
    Ok(response_without_envelope(json!({ "feature_flags": null })))
}
