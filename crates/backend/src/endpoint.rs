//! The endpoints of secret engines and auth methods, as rows such as `Endpoint { path, about, fields, verbs:
//! &[update("Writes a new version.", serve!(write, param(0)))] }`.

use std::borrow::Cow;

use futures_util::future::BoxFuture;
use serde_json::Value;

use crate::logical::endpoint::{self, OperationHandler};
use crate::logical::request::OTHER_FIELDS;
use crate::logical::route::Field;
use crate::logical::{Error, Operation, Request, Response, Result};
use crate::policy::blanks::resolve_blanks;
use crate::{Backend, Call, Effect};

pub type Endpoint = endpoint::Endpoint<Serve>;

/// Functions of an operation. The macro [`serve`] creates them.
#[derive(Clone, Copy)]
pub struct Serve {
    /// Serves the operation within the transaction of the request. It may be called again after a conflict.
    pub run: for<'a> fn(Call<'a>) -> BoxFuture<'a, Result<Effect>>,
    /// Returns whether the object that a write names exists.
    pub exists: Option<ExistsCheck>,
}

/// Returns whether the object that a write names exists. The call has the parameters of the path.
pub type ExistsCheck = for<'a> fn(Call<'a>) -> BoxFuture<'a, Result<bool>>;

impl OperationHandler<Serve> {
    /// Policies distinguish here between `create`, if `exists` does not find the object, and `update`.
    pub const fn with_exists_check(mut self, exists: ExistsCheck) -> OperationHandler<Serve> {
        self.serve.exists = Some(exists);
        self.distinguishes_create()
    }
}

/// Names the function that serves an operation, and its arguments after the [`Call`]:
///
/// - `param(0)`: the first parameter of the path.
/// - `optional_param(1)`: the second parameter, if the path has one.
/// - `params()`: all parameters.
/// - `value("default")`: a fixed value.
#[macro_export]
macro_rules! serve {
    ($function:path $(, $kind:ident $argument:tt)+) => {
        $crate::serve!($function $(, { $kind $argument })+)
    };
    ($function:path $(, $more:tt)*) => {
        $crate::endpoint::Serve {
            run: |call| {
                let name = concat!(module_path!(), "::", stringify!($function));
                $crate::logical::probe::unless_probing(name, Box::pin(async move {
                    let (call, _params) = $crate::endpoint::split_params(call);
                    $function(call $(, $crate::endpoint::argument!(_params, $more))*).await.map(Into::into)
                }))
            },
            exists: None,
        }
    };
}

/// Converts an argument of [`serve`] to code.
#[macro_export]
macro_rules! argument {
    ($params:ident, { param($at:literal) }) => {
        $params.get($at).copied().unwrap_or_default()
    };
    ($params:ident, { optional_param($at:literal) }) => {
        $params.get($at).copied()
    };
    ($params:ident, { params() }) => {
        &$params
    };
    ($params:ident, { value($value:expr) }) => {
        $value
    };
}
pub use {argument, serve};

/// Separates the parameters of the path from the call.
pub fn split_params(mut call: Call<'_>) -> (Call<'_>, Vec<&str>) {
    let params = std::mem::take(&mut call.params);
    (call, params)
}

/// Serves a request with the function of an endpoint.
///
/// # Errors
/// [`Error::Unsupported`] if the path does not support the operation, and the errors of the function.
pub async fn run(endpoint: &'static Endpoint, call: Call<'_>) -> Result<Effect> {
    let request = call.request;
    let served = endpoint.find_handler(request.operation).ok_or(Error::Unsupported)?;
    // A row with a list also matches its path with a slash. A rule for the path without the slash would miss this write.
    if request.operation.writes() && endpoint.contract().ignores_trailing_slash(call.path) {
        return Err(Error::invalid("cannot write to a path ending in '/'"));
    }
    let params = endpoint.params(call.path).ok_or_else(Error::unsupported_path)?;
    let contract = endpoint.contract();
    let target = match served.serve.exists {
        _ if endpoint.find_handler(Operation::Read).is_none() => RequestTarget::Action,
        Some(exists) if has_defaults(endpoint.fields) => {
            match exists(Call { txn: &mut *call.txn, params: params.clone(), ..call }).await? {
                true => RequestTarget::Object,
                false => RequestTarget::NewObject,
            }
        }
        _ => RequestTarget::Object,
    };
    let (admitted, warnings) = admit(endpoint, request, target)?;
    let warned = |response| warnings.into_iter().fold(endpoint.with_field_warnings(request, response), Response::warn);
    let call = Call { request: &admitted, txn: &mut *call.txn, params, ..call };
    Ok(match contract.run_with_field_check(&admitted, (served.serve.run)(call)).await? {
        Effect::Answer(response) => warned(response).into(),
        Effect::Lease(response, lease) => Effect::Lease(warned(response), lease),
        effect => effect,
    })
}

/// What a request acts on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RequestTarget {
    /// Nothing that a read returns.
    Action,
    /// An object that the request creates.
    NewObject,
    /// An object that may exist. A write keeps the fields that it leaves out, unless its row says that it replaces them.
    Object,
}

/// Applies all rules of a row. Returns the request for its function, and warnings for the response.
///
/// # Errors
/// 400 if the request breaks a rule.
pub fn admit<'a, F>(
    row: &'static endpoint::Endpoint<F>,
    request: &'a Request,
    target: RequestTarget,
) -> Result<(Cow<'a, Request>, Vec<String>)> {
    let served = row.find_handler(request.operation).ok_or(Error::Unsupported)?;
    let mut admitted = row.contract().filter_request(request)?;
    if served.refuses_unknown_fields
        && let Some(name) = request.data.keys().chain(&request.misplaced).find(|it| !admitted.data.contains_key(*it))
    {
        return Err(Error::field(&format!("{name:.64}"), "is not a field of this path"));
    }
    let is_other = |(name, _): &(&String, &Value)| !row.fields.iter().any(|field| field.name == *name);
    if served.takes_other_fields && request.data.iter().any(|field| is_other(&field)) {
        let others = request.data.iter().filter(is_other).map(|(name, value)| (name.clone(), value.clone()));
        admitted.to_mut().data.insert(OTHER_FIELDS.into(), Value::Object(others.collect()));
    }
    let is_action = target == RequestTarget::Action;
    let warnings = if is_action { Vec::new() } else { resolve_blanks(row.fields, &mut admitted)? };
    let is_question = request.operation == Operation::Read && row.find_handler(Operation::Update).is_none();
    if (target != RequestTarget::Object || served.replaces || is_question) && has_defaults(row.fields) {
        admitted.to_mut().defaults = row.fields;
    }
    Ok((admitted, warnings))
}

fn has_defaults(fields: &[Field]) -> bool {
    fields.iter().any(|field| field.applied_default().is_some())
}

/// Returns whether the object that a write to an endpoint names exists; `None` if policies do not distinguish `create`
/// and `update` there.
///
/// # Errors
/// The errors of the endpoint's function.
pub async fn exists(endpoint: &'static Endpoint, call: Call<'_>) -> Result<Option<bool>> {
    let Some(exists) = endpoint.find_handler(Operation::Update).and_then(|served| served.serve.exists) else {
        return Ok(None);
    };
    let params = endpoint.params(call.path).ok_or_else(Error::unsupported_path)?;
    exists(Call { params, ..call }).await.map(Some)
}

/// Serves a request to any path of a backend.
///
/// # Errors
/// See [`run`] and [`Backend::unknown_path`].
pub async fn handle<'a>(backend: &'a dyn Backend, call: Call<'a>) -> Result<Effect> {
    match backend.find(call.path) {
        Some(endpoint) => run(endpoint, call).await,
        None => backend.unknown_path(call.path, call.request.operation).map(Into::into),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::logical::route::FieldKind;
    use crate::testing::request;

    const FIELDS: &[Field] = &[Field::new("port", FieldKind::Integer, "").defaults_to("22")];
    static CHANGES: endpoint::Endpoint<()> =
        endpoint::Endpoint { path: "a", about: "", fields: FIELDS, verbs: &[endpoint::update("", ())] };
    static REPLACES: endpoint::Endpoint<()> =
        endpoint::Endpoint { verbs: &[endpoint::update("", ()).replaces_object()], ..CHANGES };

    #[test]
    fn only_a_partial_update_gets_no_defaults() {
        let port = |row, target, data| {
            admit(row, &request(Operation::Update, "a", data), target).unwrap().0.integer("port").unwrap()
        };
        for data in [json!({}), json!({ "port": null }), json!({ "port": "" })] {
            assert_eq!(port(&CHANGES, RequestTarget::Object, data.clone()), None);
            assert_eq!(port(&CHANGES, RequestTarget::NewObject, data.clone()), Some(22));
            assert_eq!(port(&CHANGES, RequestTarget::Action, data.clone()), Some(22));
            assert_eq!(port(&REPLACES, RequestTarget::Object, data), Some(22));
        }
        assert_eq!(port(&REPLACES, RequestTarget::Object, json!({ "port": 0 })), Some(0));
    }
}
