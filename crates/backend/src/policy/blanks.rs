//! The meaning of `null` and of an empty text in the write of a stored object. Go clients send `null` to clear a
//! collection, and a script sends an empty text for a variable that is not set. Endpoints and the rules on
//! parameters must agree on that meaning.

use std::borrow::Cow;

use serde_json::{Map, Value};

use super::synonyms::names_of_field;
use crate::logical::route::{Field, FieldKind};
use crate::logical::{Error, Operation, Request, Result};

/// The objects that restrict access. Vault refuses a blank text for every object, but released programs may clear the
/// others with one.
const RESTRICTING_OBJECTS: &[&str] = &["allowed_user_key_lengths", "bound_claims", "default_critical_options"];

/// The single values that grant something, beside the flags `allow_*`.
const GRANTS: &[&str] = &[
    "allowed_users",
    "anonymous_group_search",
    "default_role",
    "default_user",
    "deletion_allowed",
    "disable_binding",
    "disable_check_in_enforcement",
    "insecure_tls",
    "ocsp_fail_open",
    "orphan",
    "tls_skip_verify",
];

/// Replaces each blank value by the value that it stands for. Returns the warnings for the response.
///
/// # Errors
/// 400 for a blank text in place of an object that restricts access.
pub fn resolve_blanks(fields: &[Field], request: &mut Cow<'_, Request>) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    if !request.operation.writes() {
        return Ok(warnings);
    }
    for field in fields.iter().filter(|field| field.name != "*") {
        let Some(given) = request.data.get(field.name) else { continue };
        if given.as_str().is_some_and(|text| text.trim().is_empty()) {
            if RESTRICTING_OBJECTS.contains(&field.name) {
                return Err(Error::field(field.name, "expected an object; send {} to remove all its entries"));
            }
            if field.kind == FieldKind::Map && field.unsupported.is_none() || field.name == "provider_config" {
                warnings
                    .push(format!("The blank text in {} counts as an empty object. Send {{}} instead.", field.name));
            }
        }
        // In a patch, and for a required field, `null` keeps its own meaning.
        if given.is_null() && (field.required || request.operation == Operation::Patch) {
            continue;
        }
        let Some(meant) = meaning_of_blank(field, given, fields) else { continue };
        // A value under another name of the field may be a restriction, so `null` must not override it.
        let has_value = |name: &str| request.data.get(name).is_some_and(|value| !value.is_null());
        if given.is_null() && names_of_field(field.name, fields).into_iter().any(has_value) {
            request.to_mut().data.remove(field.name);
        } else {
            request.to_mut().data.insert(field.name.to_string(), meant);
        }
    }
    Ok(warnings)
}

/// Returns the value that the endpoint gets instead of `given`; `None` if it gets `given` itself.
pub(super) fn meaning_of_blank(field: &Field, given: &Value, fields: &[Field]) -> Option<Value> {
    match field.kind {
        // A list whose default is `*` cannot be empty.
        FieldKind::List if given.is_null() && field.default != Some("*") => Some(Value::Array(Vec::new())),
        FieldKind::Map if given.is_null() => Some(Value::Object(Map::new())),
        FieldKind::Flag if given == "" || given.is_null() && grants(field) => Some(Value::Bool(false)),
        FieldKind::Text if given.is_null() && grants(field) && field.default.is_none() => Some("".into()),
        FieldKind::Integer | FieldKind::Duration if given == "" && is_reset_by_blank(field, fields) => Some(0.into()),
        _ => field.trim(given),
    }
}

/// Vault reads `null` as false or empty. That holds here for a value that grants something, so that `null` takes the grant
/// back, but never lifts a restriction.
fn grants(field: &Field) -> bool {
    // The permission to back a key up cannot be taken back.
    field.name.starts_with("allow_") && field.name != "allow_plaintext_backup" || GRANTS.contains(&field.name)
}

/// Vault reads every empty number as 0, which lifts most limits. Here, an empty number counts as not given, except in the
/// token settings of a login and in a period. An upgrade must not let the same request lift a limit.
fn is_reset_by_blank(field: &Field, fields: &[Field]) -> bool {
    let is_token_role = fields.iter().any(|field| field.name == "allowed_entity_aliases");
    let is_reset = |name: &&str| if is_token_role { *name == "token_period" } else { name.starts_with("token_") };
    names_of_field(field.name, fields).iter().any(is_reset)
}
