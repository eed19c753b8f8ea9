//! Fields that a write may set, although they do nothing here. The help, the OpenAPI document and the warning give the
//! same reason.

use serde_json::Value;

use super::contract::is_default;
use super::route::Field;
use super::{Request, Response};

/// Declares a field with which Vault does something that this server does not. A write that sets it succeeds with a warning.
/// A field that asks for what happens anyway needs no mark.
#[macro_export]
macro_rules! no_effect {
    ($name:literal, $kind:ident, $reason:literal) => {
        $crate::logical::route::Field {
            no_effect: Some($reason),
            ..$crate::logical::route::Field::new(
                $name,
                $crate::logical::route::FieldKind::$kind,
                concat!("Has no effect: ", $reason, "."),
            )
        }
        .deprecated()
    };
}

/// Returns the warning for a value of a marked field. Tools send empty values and defaults for fields that their users
/// have left out, so those get none.
pub fn warning(field: &Field, value: &Value) -> Option<String> {
    let (reason, default) = (field.no_effect?, field.default.unwrap_or_default());
    let text = match value {
        Value::Array(values) if values.len() == 1 => values[0].as_str().map(String::from),
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    };
    let is_set = match (default, text) {
        ("true", text) => text.and_then(|text| holdfast_base::flag::parse(&text)) == Some(false),
        (_, text) => text.as_deref() != Some(default) && !is_default(value, default),
    };
    is_set.then(|| format!("{} has no effect: {reason}", field.name))
}

/// Returns the warnings for the marked fields that a request sets.
pub fn warnings<'a>(fields: &'a [Field], request: &'a Request) -> impl Iterator<Item = String> + 'a {
    let marked = fields.iter().filter(|field| field.no_effect.is_some());
    marked.filter_map(|field| warning(field, request.data.get(field.name)?))
}

/// Adds the [`warnings`] to the response of a write.
pub fn add_warnings(fields: &[Field], request: &Request, response: &mut Response) {
    if request.operation.writes() {
        response.warnings.extend(warnings(fields, request));
    }
}
