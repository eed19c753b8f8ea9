//! `auth/token/roles`: roles, which define the properties of new tokens.

use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use holdfast_backend::policy::name::{normalize_for_token, normalize_list};
use holdfast_backend::token::Role;
use holdfast_backend::token::cidr::Cidr;
use holdfast_backend::token::role::{LegacyFieldNames, TokenType, is_path_suffix};

/// Returns a role by name, and adds it to the transaction's read set.
pub(super) async fn find_role(context: &mut EndpointContext<'_>, name: &str) -> Result<Option<Role>> {
    let key = Role::key(name);
    let stored = context.txn.get(&key).await?;
    Ok(stored.map(|stored| Role::decode(&key, &stored)).transpose()?)
}

pub(super) async fn list_roles(core: &Core, context: &EndpointContext<'_>) -> Result<Response> {
    let keys = core.state.reader(context.namespace()).all_keys(&Role::key_prefix()).await?;
    let names: Vec<String> = keys.iter().filter_map(|key| Role::name_of(key)).collect();
    match names.is_empty() {
        true => Err(Error::Absent),
        false => Ok(Response::keys(names)),
    }
}

pub(super) async fn read_role(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let name = context.param().to_string();
    match find_role(context, &name).await? {
        Some(role) => Ok(Response::data(role_to_json(&name, &role))),
        None => Err(Error::Absent),
    }
}

pub(super) async fn delete_role(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let key = Role::key(context.param());
    context.txn.delete(key);
    Ok(Response::empty())
}

/// Creates a role, or changes its given fields.
pub(super) async fn write_role(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    core.access.uses.note_token_role(context.namespace(), context.param());
    let name = context.param().to_string();
    let mut role = find_role(context, &name).await?.unwrap_or_default();
    let mut warnings = apply_fields(&mut role, context.request)?;
    check_batch_role(&role)?;
    let (asked, max) = (role.explicit_max_ttl.as_secs(), ttl_bounds(core, context).await?.max.as_secs());
    if asked > max {
        warnings.push(format!(
            "Given explicit max TTL of {asked} is greater than system/mount allowed value of {max} seconds; until this \
             is fixed attempting to create tokens against this role will result in an error"
        ));
    }
    context.txn.put(Role::key(&name), &role.encode());
    Ok(Response { warnings, ..Response::default() })
}

/// Applies the fields of a request to a role, and returns warnings about them.
fn apply_fields(role: &mut Role, request: &Request) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    if let Some(given) = request.list("allowed_policies")? {
        role.allowed_policies = normalize_for_token(&given);
    }
    for (field, list) in [
        ("disallowed_policies", &mut role.disallowed_policies),
        ("allowed_policies_glob", &mut role.allowed_policies_glob),
        ("disallowed_policies_glob", &mut role.disallowed_policies_glob),
    ] {
        if let Some(given) = request.list(field)? {
            *list = normalize_list(&given);
        }
    }
    if let Some(aliases) = request.list("allowed_entity_aliases")? {
        role.allowed_entity_aliases = Some(normalize_list(&aliases));
    }
    for (field, flag) in [
        ("orphan", &mut role.orphan),
        ("renewable", &mut role.renewable),
        ("token_no_default_policy", &mut role.no_default_policy),
    ] {
        // Null and an empty text mean false, as in Vault and OpenBao: clients send them for fields that are not set.
        if request.data.contains_key(field) {
            *flag = request.flag(field)?.unwrap_or(false);
        }
    }
    if let Some(suffix) = request.text("path_suffix")? {
        if !suffix.is_empty() && !is_path_suffix(&suffix) {
            let text = "given role path suffix contains invalid characters; must match \\w[\\w-.]+\\w";
            return Err(Error::invalid(text));
        }
        role.path_suffix = suffix;
    }
    role.token_type = request.text("token_type")?.and_then(|name| TokenType::parse(&name)).unwrap_or(role.token_type);
    if let Some(uses) = request.integer("token_num_uses")? {
        let negative = |_| Error::invalid("error parsing role fields: 'token_num_uses' cannot be negative");
        role.num_uses = u64::try_from(uses).map_err(negative)?;
    }
    apply_legacy_fields(role, request, &mut warnings)?;
    // Like OpenBao, this checks the fields only if the request does not contain the type.
    if !request.data.contains_key("token_type") && matches!(role.token_type, TokenType::Batch | TokenType::DefaultBatch)
    {
        check_default_batch_role(role)?;
    }
    Ok(warnings)
}

/// Applies the fields that also have an older name.
fn apply_legacy_fields(role: &mut Role, request: &Request, warnings: &mut Vec<String>) -> Result<()> {
    let LegacyFieldNames { period, explicit_max_ttl, bound_cidrs } = &mut role.older_names;
    if let Some(given) = read_new_or_legacy_field("bound_cidrs", bound_cidrs, warnings, |field| request.list(field))? {
        let parsed = given.iter().map(|text| Cidr::parse(text)).collect::<Result<_, _>>();
        role.bound_cidrs = parsed.map_err(|error| Error::invalid(format!("error parsing role fields: {error}")))?;
    }
    let read = |field: &str| parse_seconds(request, field, "");
    if let Some(given) = read_new_or_legacy_field("explicit_max_ttl", explicit_max_ttl, warnings, read)? {
        role.explicit_max_ttl = given;
    }
    if let Some(given) = read_new_or_legacy_field("period", period, warnings, read)? {
        role.period = given;
    }
    Ok(())
}

/// Returns the value of `token_` and the name, or else of the older name. `older` stores whether the request used the
/// older name.
fn read_new_or_legacy_field<T>(
    name: &str,
    older: &mut bool,
    warnings: &mut Vec<String>,
    read: impl Fn(&str) -> Result<Option<T>>,
) -> Result<Option<T>> {
    let (new, old) = (read(&format!("token_{name}"))?, read(name)?);
    if new.is_some() && old.is_some() {
        warnings
            .push(format!("Both 'token_{name}' and deprecated '{name}' value supplied, ignoring the deprecated value"));
    }
    let given = new.is_some() || old.is_some();
    if given {
        *older = new.is_none();
    }
    Ok(new.or(old))
}

/// Checks that a role for batch tokens has no options that need a parent or a renewal, which batch tokens do not have.
fn check_batch_role(role: &Role) -> Result<()> {
    let reason = match role.token_type {
        TokenType::Batch if !role.orphan => "non-orphan tokens",
        TokenType::Batch if !role.period.is_zero() => "periodic tokens",
        TokenType::Batch if role.renewable => "renewable tokens",
        TokenType::Batch if !role.explicit_max_ttl.is_zero() => "tokens with an explicit max TTL",
        _ => return Ok(()),
    };
    Err(Error::invalid(format!("'token_type' cannot be 'batch' when role is set to generate {reason}")))
}

/// Checks that a role which creates batch tokens by default has no options that only service tokens can have.
fn check_default_batch_role(role: &Role) -> Result<()> {
    let reason = match (role.period.is_zero(), role.num_uses) {
        (false, _) => "periodic tokens",
        (_, 1..) => "tokens with limited use count",
        _ => return Ok(()),
    };
    Err(Error::invalid(format!(
        "error parsing role fields: 'token_type' cannot be 'batch' or 'default_batch' when set to generate {reason}"
    )))
}

/// Parses a duration in whole seconds, with the error texts of the API.
pub(super) fn parse_seconds(request: &Request, field: &str, prefix: &str) -> Result<Option<Duration>> {
    let Some(text) = request.text(field)?.filter(|text| !text.is_empty()) else { return Ok(None) };
    let failed = |why: String| Error::invalid(format!("{prefix}error converting input for field {field:?}: {why}"));
    let text = text.trim();
    if let Some(seconds) =
        text.strip_prefix('-').and_then(holdfast_base::duration::parse).map(|duration| duration.as_secs())
        && seconds > 0
    {
        return Err(failed(format!("cannot provide negative value '-{seconds}'")));
    }
    let parsed = holdfast_base::duration::parse(text).ok_or_else(|| failed(invalid_duration_message(text)))?;
    Ok(Some(Duration::from_secs(parsed.as_secs())))
}

/// Returns a role as JSON.
fn role_to_json(name: &str, role: &Role) -> Value {
    let older = role.older_names;
    let if_older = |is_older: bool, duration: Duration| if is_older { duration.as_secs() } else { 0 };
    let cidrs: Vec<String> = role.bound_cidrs.iter().map(ToString::to_string).collect();
    let mut data = json!({
        "allowed_entity_aliases": role.allowed_entity_aliases,
        "allowed_policies": role.allowed_policies,
        "allowed_policies_glob": role.allowed_policies_glob,
        "disallowed_policies": role.disallowed_policies,
        "disallowed_policies_glob": role.disallowed_policies_glob,
        "explicit_max_ttl": if_older(older.explicit_max_ttl, role.explicit_max_ttl),
        "name": name,
        "orphan": role.orphan,
        "path_suffix": role.path_suffix,
        "period": if_older(older.period, role.period),
        "renewable": role.renewable,
        "token_explicit_max_ttl": role.explicit_max_ttl.as_secs(),
        "token_no_default_policy": role.no_default_policy,
        "token_period": role.period.as_secs(),
        "token_type": role.token_type.name(),
    });
    if !cidrs.is_empty() {
        if older.bound_cidrs {
            data["bound_cidrs"] = json!(cidrs);
        }
        data["token_bound_cidrs"] = json!(cidrs);
    }
    if role.num_uses > 0 {
        data["token_num_uses"] = json!(role.num_uses);
    }
    data
}

/// Returns Go's error for an invalid duration.
pub(super) fn invalid_duration_message(text: &str) -> String {
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    while rest.starts_with(is_number) {
        let unit = rest.trim_start_matches(is_number);
        rest = unit.trim_start_matches(|c| !is_number(c));
        match &unit[..unit.len() - rest.len()] {
            "" => return format!("time: missing unit in duration {text:?}"),
            "ns" | "us" | "µs" | "ms" | "s" | "m" | "h" => {}
            unknown => return format!("time: unknown unit {unknown:?} in duration {text:?}"),
        }
    }
    format!("time: invalid duration {text:?}")
}
