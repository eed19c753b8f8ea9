//! `sys/config/policies`: the settings that a new policy gets if its write does not name them. Vault's tools never do.

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, read, serve, update};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Response, Result};
use holdfast_node::state::policies::PolicyDefaults;
use holdfast_node::state::settings;

const SLASHES: Field = Field::new(
    "allow_slashes_in_identity_templates",
    FieldKind::Flag,
    "Whether new policies allow slashes in the values of their templates, as in Vault.",
);

pub(super) static ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "config/policies",
    about: "Defaults for the new policies of all namespaces.",
    fields: &[SLASHES],
    verbs: &[
        read("Returns the defaults.", serve!(read_defaults)).with_response_fields(&[SLASHES]),
        update("Changes the defaults. Existing policies keep their settings.", serve!(write_defaults)),
    ],
}];

async fn read_defaults(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let defaults = PolicyDefaults::read(context.txn).await?;
    Ok(Response::data(json!({ SLASHES.name: defaults.slashes_in_templates })))
}

async fn write_defaults(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    if let Some(slashes_in_templates) = context.request.flag(SLASHES.name)? {
        settings::put(context.txn, PolicyDefaults::SETTING, &PolicyDefaults { slashes_in_templates });
    }
    Ok(Response::empty())
}
