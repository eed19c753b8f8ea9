//! `sys/config/ui/headers`: HTTP headers for the user interface. The server only stores and returns them, as clients
//! expect: its console (`http::console`) does not use them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, delete, list, read, serve, update};
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::no_effect;
use holdfast_base::records::codec::{self, Record};
use holdfast_node::state::settings;
use holdfast_raft::barrier::BarrierTxn;

pub(super) static ENDPOINTS: &[Endpoint] =
    &[
        Endpoint {
            path: "config/ui/headers",
            about: "HTTP headers for the user interface. They are stored and returned, but have no effect.",
            fields: &[],
            verbs: &[list("Lists the names of the headers.", serve!(list_headers))
                .with_response_fields(&[Field::new("keys", FieldKind::List, "Names of the headers.")])],
        },
        Endpoint {
            path: "config/ui/headers/{header}",
            about: "One HTTP header for the user interface.",
            fields: &[
                Field::new("header", FieldKind::Text, "Name of the header.").ignores_case(),
                no_effect!("values", List, "the console sends only the custom_response_headers of its listener")
                    .required_with("header and values must be specified"),
                Field::new("multivalue", FieldKind::Flag, "Whether to return all values."),
            ],
            verbs: &[
                read("Returns the first value of the header, or all values.", serve!(read_header))
                    .with_response_fields(&[
                        Field::new("value", FieldKind::Text, "The first value."),
                        Field::new("values", FieldKind::List, "All values, if `multivalue` is set."),
                    ]),
                update("Stores the header.", serve!(write_header)),
                delete("Deletes the header.", serve!(delete_header)),
            ],
        },
    ];

pub const UI_HEADERS: &str = "ui-headers";

/// Maximum number of headers, and their maximum size together in bytes. All headers are in one record.
const UI_HEADERS_MAX: usize = 100;
const UI_HEADERS_BYTES_MAX: usize = 64 * 1024;

/// Original name and values of each header, by its lower-case name.
#[derive(Default, Serialize, Deserialize)]
pub struct UiHeaders(pub BTreeMap<String, (String, Vec<String>)>);

impl Record for UiHeaders {
    const NAME: &'static str = "setting";
}

async fn list_headers(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let UiHeaders(all) = load_headers(context.txn).await?;
    match all.is_empty() {
        true => Err(Error::Absent),
        false => Ok(Response::keys(all.into_values().map(|(name, _)| name).collect())),
    }
}

async fn read_header(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let UiHeaders(mut all) = load_headers(context.txn).await?;
    let (_, values) = all.remove(&context.param().to_ascii_lowercase()).ok_or(Error::Absent)?;
    Ok(Response::data(match context.request.flag("multivalue")?.unwrap_or(false) {
        true => json!({ "values": values }),
        false => json!({ "value": values.first() }),
    }))
}

async fn delete_header(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let UiHeaders(mut all) = load_headers(context.txn).await?;
    if all.remove(&context.param().to_ascii_lowercase()).is_some() {
        settings::put(context.txn, UI_HEADERS, &UiHeaders(all));
    }
    Ok(Response::empty())
}

async fn write_header(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let UiHeaders(mut all) = load_headers(context.txn).await?;
    let name = context.param().to_string();
    let key = name.to_ascii_lowercase();
    if key.starts_with("x-vault-") {
        return Err(Error::invalid("X-Vault headers cannot be set"));
    }
    let values = match context.request.field("values").and_then(|given| given.as_str()) {
        // The commas belong to the value, as in `no-store, max-age=0`.
        Some(text) if !text.trim().is_empty() => vec![text.trim().to_string()],
        _ => context.request.list("values")?.unwrap_or_default(),
    };
    all.insert(key.clone(), (name, values));
    if all.len() > UI_HEADERS_MAX {
        return Err(Error::invalid(format!("there are already {UI_HEADERS_MAX} headers, which is the maximum")));
    }
    let all = UiHeaders(all);
    if codec::encode(&all).len() > UI_HEADERS_BYTES_MAX {
        return Err(Error::invalid(format!("all headers together may have at most {UI_HEADERS_BYTES_MAX} bytes")));
    }
    settings::put(context.txn, UI_HEADERS, &all);
    Ok(match key.as_str() {
        "content-security-policy" => Response::empty()
            .warn("overriding default Content-Security-Policy which is secure by default, proceed with caution"),
        _ => Response::empty(),
    })
}

async fn load_headers(txn: &mut BarrierTxn) -> Result<UiHeaders> {
    Ok(settings::get(txn, UI_HEADERS).await?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let headers = UiHeaders([("x-a".into(), ("X-A".into(), vec!["v".into()]))].into());
        codec::assert_stored_as(&headers, "010103782d6103582d41010176");
    }
}
