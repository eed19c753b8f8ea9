//! `sys/mfa/validate`: the second step of a login that needs a second factor.

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, serve, update};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Response, Result};

pub(super) static ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "mfa/validate",
    about: "Second step of a login that needs a second factor.",
    fields: &[
        Field::new("mfa_request_id", FieldKind::Text, "Id of the MFA request, from the answer to the first step.")
            .required(),
        Field::new("mfa_payload", FieldKind::Any, "Passcodes by the id or name of their MFA method.")
            .secret()
            .required(),
    ],
    verbs: &[update("Checks the second factor and returns the token.", serve!(validate))
        .in_namespaces()
        .in_rehearsal()
        .uses_lockouts()
        .without_authentication()],
}];

async fn validate(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    core.finish_login(context.unsealed, context.txn, context.request).await
}
