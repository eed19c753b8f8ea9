//! `sys/config/cors`: the web sites from which browsers may use this API. `http::cors` applies these settings on every
//! node.

use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, delete, read, serve, update};
use crate::request::cors::{Cors, NAME};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_node::state::settings;

const ORIGINS: Field = Field::new(
    "allowed_origins",
    FieldKind::List,
    "Origins from which browsers may call the API; `*` alone allows all.",
);
const HEADERS: Field = Field::new(
    "allowed_headers",
    FieldKind::List,
    "Request headers that browsers may send in addition to the API's own.",
);
const CREDENTIALS: Field = Field::new(
    "allow_credentials",
    FieldKind::Flag,
    "Whether browsers may send their client certificate; not allowed with `*`.",
);

pub(super) static ENDPOINTS: &[Endpoint] = &[Endpoint {
    path: "config/cors",
    about: "Cross-origin requests of browsers (CORS). If this is set, requests from all other origins are refused.",
    fields: &[
        Field::new("enable", FieldKind::Flag, "Ignored: stored settings are always enabled."),
        ORIGINS.required_with("at least one origin or the wildcard must be provided"),
        HEADERS,
        CREDENTIALS,
    ],
    verbs: &[
        read("Returns the CORS settings.", serve!(read_cors))
            .with_response_fields(&[
                Field::new("enabled", FieldKind::Flag, "Whether there are CORS settings."),
                ORIGINS,
                HEADERS,
                CREDENTIALS,
            ])
            .with_top_level_data(),
        update("Replaces the CORS settings, on all nodes at once.", serve!(write_cors)).with_top_level_data(),
        delete("Deletes the CORS settings.", serve!(delete_cors)).with_top_level_data(),
    ],
}];

async fn read_cors(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    Ok(build_response(settings::get(context.txn, NAME).await?))
}

async fn write_cors(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    settings::put(context.txn, NAME, &parse_cors(context.request)?);
    Ok(Response::empty())
}

async fn delete_cors(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    settings::delete(context.txn, NAME);
    Ok(Response::empty())
}

fn build_response(cors: Option<Cors>) -> Response {
    let Some(cors) = cors else { return Response::data(json!({ "enabled": false })).with_top_level_data() };
    Response::data(json!({
        "enabled": true,
        "allowed_origins": cors.origins,
        "allowed_headers": cors.headers(),
        "allow_credentials": cors.credentials,
    }))
    .with_top_level_data()
}

fn parse_cors(request: &Request) -> Result<Cors> {
    let cors = Cors {
        origins: request.list("allowed_origins")?.unwrap_or_default(),
        more_headers: request.list("allowed_headers")?.unwrap_or_default(),
        credentials: request.flag("allow_credentials")?.unwrap_or(false),
    };
    let all = cors.origins.iter().any(|origin| origin == "*");
    if cors.origins.len() > 1 && all {
        return Err(Error::invalid("to allow all origins the '*' must be the only value for allowed_origins"));
    }
    if cors.credentials && all {
        return Err(Error::invalid(
            "allow_credentials needs a list of origins: with '*' every web site could use the credentials",
        ));
    }
    Ok(cors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_alone() {
        let said = |data: serde_json::Value| {
            let data = data.as_object().cloned().unwrap_or_default();
            parse_cors(&Request { data, ..crate::api::sys::tests::request("sys/config/cors") })
                .map(|cors| cors.origins.len())
                .map_err(|error| error.to_string())
        };
        assert_eq!(said(json!({ "allowed_origins": "http://a,http://b" })), Ok(2));
        assert_eq!(said(json!({ "allowed_origins": ["*"] })), Ok(1));
        assert_eq!(said(json!({ "allowed_origins": "http://a", "allow_credentials": true })), Ok(1));
        assert!(said(json!({ "allowed_origins": "*,http://a" })).is_err());
        assert!(said(json!({ "allowed_origins": "*", "allow_credentials": true })).is_err());
    }
}
