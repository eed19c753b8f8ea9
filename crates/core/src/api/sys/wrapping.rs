//! `sys/wrapping/*`: answers that are stored until somebody unwraps them with a wrapping token.

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, Subject, read, serve, update};
use holdfast_backend::fields;
use holdfast_backend::logical::route::{Field, FieldKind, WrappingUse};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::records::namespace::NamespaceId;

pub(super) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "wrapping/wrap",
        about: "Wrapping of any data.",
        fields: &[fields::FREE],
        verbs: &[update(
            "Wraps the body and returns a wrapping token with the TTL in the header X-Vault-Wrap-TTL.",
            serve!(wrap),
        )
        .in_namespaces()
        .in_rehearsal()
        .daily("Wrap")],
    },
    Endpoint {
        path: "wrapping/lookup",
        about: "Details of a wrapping token. No other token is needed.",
        fields: &[TOKEN],
        verbs: &[
            update("Returns the origin and TTL of the wrapping token.", serve!(anonymous = look_up_wrapping_token))
                .in_namespaces()
                .in_rehearsal()
                .acts_on(Subject::WrappingCaller)
                .daily("Look up a wrapping token")
                .with_response_fields(LOOKED_UP)
                .without_authentication(),
            read(
                "Returns the origin and TTL of the wrapping token that the caller uses as its token.",
                serve!(anonymous = look_up_wrapping_token),
            )
            .in_namespaces()
            .acts_on(Subject::WrappingCaller)
            .with_response_fields(LOOKED_UP)
            .without_authentication(),
        ],
    },
    Endpoint {
        path: "wrapping/unwrap",
        about: "Unwrapping of an answer, which is possible only once: it ends the wrapping token.",
        fields: &[TOKEN],
        verbs: &[update("Returns the wrapped answer, or runs an approved request.", serve!(unwrap))
            .in_namespaces()
            .in_rehearsal()
            .acts_on(Subject::WrappingCaller)
            .daily("Unwrap")
            .ends_wrapping(WrappingUse::Unwraps)],
    },
    Endpoint {
        path: "wrapping/rewrap",
        about: "Move of a wrapped answer to a new wrapping token with the same TTL.",
        fields: &[TOKEN],
        verbs: &[update("Returns the new wrapping token; the old one ends.", serve!(rewrap))
            .in_namespaces()
            .in_rehearsal()
            .acts_on(Subject::WrappingCaller)
            .daily("Rewrap")
            .ends_wrapping(WrappingUse::Rewraps)],
    },
];

const TOKEN: Field =
    Field::new("token", FieldKind::Text, "The wrapping token; by default the caller's token.").secret().trimmed();
const LOOKED_UP: &[Field] = &[
    Field::new("creation_path", FieldKind::Text, "The path of the request whose answer is wrapped."),
    Field::new("creation_time", FieldKind::Text, "When the answer was wrapped (RFC 3339)."),
    Field::new("creation_ttl", FieldKind::Integer, "TTL of the wrapping token from then on, in seconds."),
    Field::new("namespace_path", FieldKind::Text, "Namespace of the wrapping token, unless that is the root."),
];

async fn wrap(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    if context.request.wrap_ttl.is_none_or(|ttl| ttl.is_zero()) {
        return Err(Error::invalid("endpoint requires response wrapping to be used"));
    }
    Ok(Response { data: Some(context.request.data.clone()), ..Response::default() })
}

async fn look_up_wrapping_token(core: &Core, request: &Request) -> Result<Response> {
    let unsealed = core.node.require_unsealed_active().await?;
    let mut txn = core.state.begin_in(&unsealed, NamespaceId::ROOT);
    let (_, entry) = core.wrapping_token(&unsealed, &mut txn, request).await?;
    // The administrator of any namespace can produce any path, so the path alone proves no origin.
    let namespace = core.mounts.namespaces.require(&unsealed, NamespaceId::new(entry.namespace)).await?;
    let origin = json!({
        "creation_path": entry.wraps.clone().unwrap_or_default(),
        "creation_time": entry.created.rfc3339(),
        "creation_ttl": entry.creation_ttl.as_secs(),
    });
    Ok(Response::data(super::leases::with_namespace_path(origin, namespace.path())))
}

async fn unwrap(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    core.unwrap(context.unsealed, context.txn, context.request, &mut context.approved).await
}

async fn rewrap(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    core.rewrap(context.unsealed, context.txn, context.request).await
}
