//! Options that restrict or simulate a request. A warning about one of them would come after the damage, so the row obeys
//! or refuses it, wherever it stands.

use serde_json::{Map, Value};

use super::contract::EndpointContract;
use super::snapshot::{DRY_RUN, READ_PARAMETER, RECOVER_PARAMETER};
use super::{Error, Operation, Request, Result};

const OPTIONS: [&str; 7] = ["cas", "metadata_cas", "scope", "version", "versions", READ_PARAMETER, RECOVER_PARAMETER];

pub fn is_option(name: &str) -> bool {
    OPTIONS.contains(&name) || is_dry_run(name)
}

/// Returns whether a name is a spelling of `dry_run`.
fn is_dry_run(name: &str) -> bool {
    let letters = name.bytes().filter(|byte| !b"-_".contains(byte)).map(|byte| byte.to_ascii_lowercase());
    name.len() <= DRY_RUN.len() && letters.eq(*b"dryrun")
}

/// Takes the fields from the wrong place of a request, and returns their names: see [`Request::misplaced`]. Those that
/// `joins` chooses become part of `data`, so that policies and the audit log see them.
///
/// # Errors
/// 400 if such a field has another value in `data`.
pub fn join_misplaced(
    data: &mut Map<String, Value>,
    misplaced: Map<String, Value>,
    joins: impl Fn(&str) -> bool,
) -> Result<Vec<String>> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), String::from);
    let mut names = Vec::new();
    for (name, value) in misplaced {
        match (joins(&name), data.get(&name)) {
            (false, Some(own)) if text(own) == text(&value) => continue,
            (false, _) => {}
            (true, Some(own)) if text(own) != text(&value) => return Err(Error::field(&name, "give it only once")),
            (true, Some(_)) => {}
            (true, None) => drop(data.insert(name.clone(), value)),
        }
        names.push(name);
    }
    Ok(names)
}

/// # Errors
/// 400 for an option that is blank or that the row would ignore, and for a field of a write in the query.
pub(super) fn check(row: EndpointContract, request: &Request) -> Result<()> {
    let (operation, writes) = (request.operation, request.operation.writes());
    let is_misplaced = |name: &String| request.misplaced.contains(name);
    let is_body_field = |name: &&String| !is_option(name) && row.body_field(name).is_some();
    if let Some(name) = request.misplaced.iter().filter(|_| writes).find(is_body_field) {
        return Err(Error::field(name, "expected in the body, not in the query"));
    }
    let is_user_data = writes && row.field("*").is_some();
    if is_user_data && request.misplaced.is_empty() {
        return Ok(());
    }
    let has_options = request.data.get("options").is_some_and(Value::is_object);
    for (name, value) in request.data.iter().filter(|(name, _)| is_option(name)) {
        if is_user_data && !is_misplaced(name) || value.is_null() && !is_user_data {
            continue;
        }
        let field = row.field(name);
        let is_obeyed = match name.as_str() {
            READ_PARAMETER => operation == Operation::Read || operation.lists(),
            "version" | "versions" | "scope" if operation == Operation::Delete => {
                field.is_some_and(|field| field.selects_deletion)
            }
            // Objects that clients read and write back have such fields, and KV version 1 only warns of `version`.
            "version" | "versions" | "scope" if field.is_none() && !is_misplaced(name) => continue,
            "version" | "versions" | "scope" if field.is_some() && writes => continue,
            "version" | "versions" | "scope" => field.is_some(),
            // Terraform sends `cas` beside the `options` of KV version 2, and relies on Vault's ignoring it.
            "cas" if row.field("options").is_some() && has_options && !is_misplaced(name) => continue,
            _ => field.is_some() && writes,
        };
        if !is_obeyed {
            let reason = match is_dry_run(name) {
                true if writes && row.field(DRY_RUN).is_some() => "expected dry_run",
                true => "this endpoint has no dry run",
                false => "this operation does not have the option",
            };
            return Err(Error::field(name, reason));
        }
        // A script whose variable is not set must not get the unrestricted request.
        if value.as_str().is_some_and(|text| text.trim().is_empty()) && !field.is_some_and(|field| field.takes_blank) {
            return Err(Error::field(name, "must not be blank"));
        }
    }
    Ok(())
}
