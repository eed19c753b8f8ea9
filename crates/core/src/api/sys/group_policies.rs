//! `sys/config/group-policy-application`. It has one mode, because a token never acts above or beside its namespace.

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Response, Result};

const FIELD: &str = "group_policy_application_mode";
const WITHIN_HIERARCHY: &str = "within_namespace_hierarchy";

const MODE: Field =
    Field::new(FIELD, FieldKind::Text, "Always `within_namespace_hierarchy`. The mode `any` is refused.")
        .one_of(&[WITHIN_HIERARCHY])
        .refused_with(
            "expected within_namespace_hierarchy: to use several namespaces, log in at their common ancestor",
        );

pub(super) static ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "config/group-policy-application",
    about: "The groups that give a token policies: those of its namespace and of the namespaces below.",
    fields: &[MODE.required()],
    verbs: &[
        read("Returns the mode.", serve!(read_mode)).with_response_fields(&[MODE]),
        update("Accepts the present mode, and refuses any other.", serve!(write_mode)),
    ],
}];

async fn read_mode(_: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Ok(Response::data(json!({ FIELD: WITHIN_HIERARCHY })))
}

async fn write_mode(_: &Core, _: &mut EndpointContext<'_>) -> Result<Response> {
    Ok(Response::empty())
}
