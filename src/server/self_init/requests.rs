//! Carries out the requests of the `initialize` stanzas, each one once.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Setback;
use super::lint::lint_requests;
use super::values::{Evaluator, to_flag, to_map, to_text, to_text_list};
use crate::server::Environment;
use holdfast_backend::logical::{Error, Operation, Request, namespace};
use holdfast_backend::policy::path;
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::failpoint::mark;
use holdfast_base::secret::Secret;
use holdfast_config::initialize::{Expression, InitRequest};
use holdfast_core::Core;
use holdfast_core::request::{init_exchange, pipeline};
use holdfast_node::self_init::progress::Exchange;

/// Carries out the requests that are not stored yet, in order, and then revokes the root token.
pub(super) async fn run_all(
    core: &Core,
    requests: &[InitRequest],
    environment: &Environment,
    root_token: &Secret,
) -> Result<(), Setback> {
    let mut values = Evaluator { runtime: &core.runtime, environment: &environment.0, history: BTreeMap::new() };
    for request in requests {
        let exchange = match core.node.find_self_init_exchange(&request.name).await? {
            Some(exchange) => {
                mark("init-request-done-before");
                Some(exchange)
            }
            None => {
                let done = run_one(core, request, &values, root_token).await;
                done.map_err(|error| Setback::failure(format!("{} failed", request.name), error))?
            }
        };
        if let Some(mut exchange) = exchange {
            // OpenBao's documents call this field `data`, but its program calls it `map`.
            exchange.request["map"] = exchange.request["data"].clone();
            values.history.insert(request.name.clone(), exchange);
        }
    }
    // Nobody could ever log in to such a cluster.
    if values.history.is_empty() && !requests.is_empty() {
        return Err(Setback::failure("all requests are left out", "correct their key \"when\", and reload"));
    }
    for warning in lint_requests(&values, requests).await {
        tracing::warn!("{warning}; if no administrator can log in, run `operator generate-root -config=FILE` here");
    }
    core.node.finish_self_init_requests(root_token).await?;
    tracing::info!("initialize: the requests are done, and the root token is revoked");
    Ok(())
}

/// Returns `None` if the request is left out.
async fn run_one(
    core: &Core,
    planned: &InitRequest,
    values: &Evaluator<'_>,
    root_token: &Secret,
) -> Result<Option<Exchange>, String> {
    let (node, name) = (&core.node, &planned.name);
    for condition in &planned.conditions {
        if !read_field(values, "when", Some(condition), to_flag).await? {
            return Ok(None);
        }
    }
    let request = Request { id: core.runtime.entropy.uuid(), ..build_request(planned, values, root_token).await? };
    let may_fail = read_field(values, "allow_failure", planned.allow_failure.as_ref(), to_flag).await?;
    let term = node.active_term();
    let outcome = pipeline::process_init_request(core, &request, name).await;
    hold_point("init-request").await;
    // A request may be stored although it returned an error, such as that of an audit device.
    if let Some(stored) = node.find_self_init_exchange(name).await.map_err(|error| error.to_string())? {
        return Ok(Some(stored));
    }
    let exchange = match outcome {
        Ok(response) if response.partial.is_none() => init_exchange(&request, Some(&response)),
        Ok(_) if may_fail => init_exchange(&request, None),
        Ok(_) => return Err(format!("{}: some items of the batch failed", request.path)),
        // A failure of this node says nothing about the request.
        Err(error) if may_fail && !matches!(error, Error::Standby | Error::Sealed) && node.active_term() == term => {
            tracing::warn!(%error, "{name} failed, which allow_failure permits");
            init_exchange(&request, None)
        }
        Err(error) => return Err(format!("{}: {error}", request.path)),
    };
    node.commit_self_init_exchange(name, &exchange).await.map_err(|error| error.to_string())?;
    Ok(Some(exchange))
}

async fn build_request(planned: &InitRequest, values: &Evaluator<'_>, root_token: &Secret) -> Result<Request, String> {
    let operation = read_field(values, "operation", Some(&planned.operation), to_operation).await?;
    let to_path = |value| path::canonicalize(&to_text(value)?).map_err(|error| error.to_string());
    let path = read_field(values, "path", Some(&planned.path), to_path).await?;
    let token = match &planned.token {
        Some(token) => Secret::new(read_field(values, "token", Some(token), to_text).await?.into_bytes()),
        None => root_token.clone(),
    };
    Ok(Request {
        operation,
        data: read_field(values, "data", planned.data.as_ref(), to_map).await?,
        token: Some(token).filter(|token| !token.is_empty()),
        headers: read_field(values, "headers", planned.headers.as_ref(), to_headers).await?,
        ..Request::internal(&if operation.lists() { path::with_trailing_slash(path) } else { path })
    })
}

/// Evaluates and converts a key of a request. A missing key is null.
async fn read_field<T>(
    values: &Evaluator<'_>,
    key: &str,
    expression: Option<&Expression>,
    convert: fn(Value) -> Result<T, String>,
) -> Result<T, String> {
    let value = match expression {
        Some(expression) => values.evaluate(expression).await,
        None => Ok(Value::Null),
    };
    value.and_then(convert).map_err(|error| format!("{key:?}: {error}"))
}

fn to_operation(value: Value) -> Result<Operation, String> {
    match to_text(value)?.as_str() {
        // As over HTTP, the endpoint decides whether a write creates or updates.
        "create" | "update" => Ok(Operation::Update),
        "read" => Ok(Operation::Read),
        "list" => Ok(Operation::List),
        "scan" => Ok(Operation::Scan),
        "patch" => Ok(Operation::Patch),
        "delete" => Ok(Operation::Delete),
        _ => Err("expected create, update, read, list, scan, patch or delete".into()),
    }
}

pub(super) fn to_headers(value: Value) -> Result<BTreeMap<String, String>, String> {
    let mut headers = BTreeMap::new();
    for (name, value) in to_map(value)? {
        let name = name.to_ascii_lowercase();
        // A listener acts on these, and the request passes none.
        if ["x-vault-token", "x-vault-wrap-ttl", "authorization"].contains(&name.as_str()) || name.starts_with(':') {
            return Err(format!("{name} is not supported here"));
        }
        let mut value = to_text_list(value)?.join(", ");
        if name == namespace::HEADER {
            value = namespace::parse_path(&value).map_err(|error| error.to_string())?;
        }
        headers.insert(name, value);
    }
    Ok(headers)
}
