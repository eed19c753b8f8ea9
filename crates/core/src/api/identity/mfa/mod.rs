//! `identity/mfa/*`: second factors for logins, by time-based one-time passwords (TOTP). `request::second_factor`
//! checks them.

mod routes;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use crate::Core;
use crate::api::endpoint::EndpointContext;
use crate::api::identity::oidc::list_in_read_set;
use crate::api::identity::optional_text;
use crate::api::identity::upper_members::{MemberKind, find_above};
use crate::request::second_factor::{ENFORCEMENTS, Enforcement, METHODS, MfaMethod, secret_key};
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::{Error, Response, Result};
use holdfast_backend::{MountTxn, json as record};
use holdfast_base::secret::Secret;
use holdfast_kv::totp::key::{Algorithm, Key};
use holdfast_kv::totp::qr;
use holdfast_node::identity::store;
use holdfast_node::identity::upper_members::UpperMembers;
use holdfast_node::mounts::table::MountClass;

pub(super) use routes::ENDPOINTS;

const ENFORCEMENTS_MAX: usize = 100;

/// Types that Vault accepts in an enforcement, and that have no login here.
const OTHER_AUTH_TYPES: [&str; 9] = ["alicloud", "cf", "kerberos", "oci", "okta", "pcf", "radius", "saml", "token"];

/// Entities, groups and accessors in one enforcement of a child namespace.
const CHILD_TARGETS_MAX: usize = 10_000;

pub(super) async fn list_methods(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (after, mut page) = (context.list_position, ListPage::default());
    for id in context.mount_view().list(METHODS, after, usize::MAX).await? {
        if let Some(method) = find_method(context, &id).await? {
            page.push(&id, method.to_json(&context.authorized.namespace, &id));
        }
        if page.is_full() {
            return page.continue_at(&id);
        }
    }
    page.finish(false)
}

/// Creates a secret for the caller's entity.
pub(super) async fn generate_caller_secret(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let entity = context.authorized.caller()?.entry.entity_id.clone();
    generate_secret(core, context, &entity).await
}

/// Creates a secret for any entity.
pub(super) async fn generate_entity_secret(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let entity = context.request.required_text("entity_id")?;
    check_entity_not_denied(context, &entity).await?;
    generate_secret(core, context, &entity).await
}

/// Whoever replaces the secret of an entity can log in as that entity with its password alone.
async fn check_entity_not_denied(context: &mut EndpointContext<'_>, id: &str) -> Result<()> {
    let entity = store::entity(context.txn, id).await?;
    entity.map_or(Ok(()), |entity| super::check_owner_not_denied(context, "entity", &entity.id, &entity.name))
}

pub(super) async fn destroy_secret(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (method, entity) = (context.request.required_text("method_id")?, context.request.required_text("entity_id")?);
    check_entity_not_denied(context, &entity).await?;
    let place = secret_key(&method, &entity);
    // The secret is in the entity's namespace, which need not be that of the method.
    if !core.mounts.namespaces.is_empty().await?
        && context.mount_view().get(&place).await?.is_none()
        && store::entity(context.txn, &entity).await?.is_none()
    {
        return Err(Error::field("entity_id", "this namespace has no such entity: send the request to its namespace"));
    }
    context.mount_view().delete(&place);
    Ok(Response::empty())
}

pub(super) async fn list_enforcements(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let (after, mut page) = (context.list_position, ListPage::default());
    for (name, mut enforcement) in all_enforcements(context).await? {
        if name.as_str() > after {
            page.push(&name, enforcement.build_json(&context.authorized.namespace, &name));
        }
        if page.is_full() {
            return page.continue_at(&name);
        }
    }
    page.finish(false)
}

pub(super) async fn read_enforcement(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let found = all_enforcements(context).await?.remove(context.param());
    Ok(Response::data(found.ok_or(Error::Absent)?.build_json(&context.authorized.namespace, context.param())))
}

pub(super) async fn delete_enforcement(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut all = all_enforcements(context).await?;
    all.remove(context.param());
    record::put(&mut context.mount_view(), ENFORCEMENTS, &all);
    Ok(Response::empty())
}

async fn find_method(context: &mut EndpointContext<'_>, id: &str) -> Result<Option<MfaMethod>> {
    record::get(&mut context.mount_view(), &format!("{METHODS}{id}")).await
}

async fn all_enforcements(context: &mut EndpointContext<'_>) -> Result<BTreeMap<String, Enforcement>> {
    Ok(record::get(&mut context.mount_view(), ENFORCEMENTS).await?.unwrap_or_default())
}

pub(super) async fn write_method(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let id = match context.param() {
        "" => core.runtime.entropy.uuid(),
        id => id.to_string(),
    };
    let mut method = match (context.param().is_empty(), find_method(context, &id).await?) {
        (true, _) => MfaMethod::default(),
        (false, Some(method)) => method,
        (false, None) => return Err(Error::invalid(format!("there is no MFA method {id:?}"))),
    };
    if let Some(name) = optional_text(context, "method_name")? {
        for other in list_in_read_set(context, METHODS).await? {
            if other != id && find_method(context, &other).await?.is_some_and(|method| method.name == name) {
                return Err(Error::invalid(format!("a method with the name {name:?} already exists")));
            }
        }
        method.name = name;
    }
    method.issuer = optional_text(context, "issuer")?.unwrap_or(method.issuer);
    if method.issuer.is_empty() {
        return Err(Error::invalid("issuer must be set"));
    }
    if let Some(period) = context.request.duration("period")? {
        method.period = period.as_secs();
    }
    method.algorithm = optional_text(context, "algorithm")?.unwrap_or(method.algorithm);
    let request = context.request;
    let number = |field: &str, least: u64, most: u64| -> Result<Option<u64>> {
        let Some(number) = request.integer(field)? else { return Ok(None) };
        match u64::try_from(number).ok().filter(|number| (least..=most).contains(number)) {
            Some(number) => Ok(Some(number)),
            None => Err(Error::field(field, &format!("expected a number from {least} to {most}"))),
        }
    };
    if let Some(size) = number("key_size", 10, 64)? {
        method.key_size = size as usize;
    }
    if let Some(size) = number("qr_size", 0, 4096)? {
        method.qr_size = size as u32;
    }
    if let Some(digits) = number("digits", 6, 8)? {
        method.digits = digits as u32;
    }
    if let Some(skew) = number("skew", 0, 1)? {
        method.skew = skew;
    }
    if let Some(attempts) = number("max_validation_attempts", 0, 100)? {
        // As in Vault, 0 means the default.
        method.max_validation_attempts = if attempts == 0 { 5 } else { attempts };
    }
    if method.period == 0 || method.digits == 7 {
        return Err(Error::invalid("the period must be longer than zero, and the digits 6 or 8"));
    }
    let place = format!("{METHODS}{id}");
    record::put(&mut context.mount_view(), &place, &method);
    Ok(Response::data(json!({ "method_id": id })))
}

pub(super) async fn read_method(_: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    context.check_path_not_denied(&format!("identity/mfa/method/totp/{}", context.param()), &[])?;
    Ok(Response::data(
        find_method(context, context.param())
            .await?
            .ok_or(Error::Absent)?
            .to_json(&context.authorized.namespace, context.param()),
    ))
}

pub(super) async fn delete_method(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let id = context.param().to_string();
    let all = all_enforcements(context).await?;
    if let Some((name, _)) = all.iter().find(|(_, one)| one.mfa_method_ids.contains(&id)) {
        return Err(Error::invalid(format!("the login enforcement {name:?} uses this method")));
    }
    context.mount_view().delete(&format!("{METHODS}{id}"));
    // A refusal would let a tenant keep a method of its operator alive.
    let paths = core.namespaces_with_mfa_method(context.unsealed, &context.authorized.namespace, &id).await?;
    let Some(first) = paths.first() else { return Ok(Response::empty()) };
    Ok(Response::empty().warn(format!(
        "Login enforcements in {} namespaces below, such as {first}, name this method. It no longer satisfies them.",
        paths.len()
    )))
}

/// Creates a secret for an entity unless it has one. An existing secret is never replaced: otherwise a stolen token
/// would be enough to take over the second factor.
async fn generate_secret(core: &Core, context: &mut EndpointContext<'_>, entity: &str) -> Result<Response> {
    let id = context.request.required_text("method_id")?;
    let method = core.usable_mfa_method(context.unsealed, context.txn, &id).await?;
    let method = method.ok_or_else(|| Error::invalid(format!("there is no MFA method {id:?}")))?;
    if store::entity(context.txn, entity).await?.is_none() {
        return Err(Error::invalid(format!("invalid entity ID {entity:?}")));
    }
    let place = secret_key(&id, entity);
    if context.mount_view().get(&place).await?.is_some() {
        return Ok(Response::empty().warn(
            "Entity already has a secret for MFA method; an administrator can destroy it (admin-destroy) for a new one",
        ));
    }
    let mut secret = vec![0; method.key_size];
    core.runtime.entropy.fill(&mut secret);
    let key = Key {
        issuer: method.issuer.clone(),
        account: entity.to_string(),
        period: method.period,
        digits: method.digits,
        algorithm: Algorithm::from_name(&method.algorithm)?,
        skew: method.skew,
        ..Key::new(&Secret::new(secret))
    };
    record::put(&mut context.mount_view(), &place, &key);
    let url = key.url();
    Ok(Response::data(match method.qr_size {
        0 => json!({ "barcode": "", "url": url }),
        size => json!({ "barcode": qr::render_png(&url, size)?, "url": url }),
    }))
}

pub(super) async fn write_enforcement(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut all = all_enforcements(context).await?;
    let fresh = || Enforcement { id: core.runtime.entropy.uuid(), ..Enforcement::default() };
    let mut one = all.get(context.param()).cloned().unwrap_or_else(fresh);
    for (field, list) in one.named_lists_mut() {
        if let Some(given) = context.request.list(field)? {
            if !given.is_empty() && given.iter().all(|name| name.trim().is_empty()) {
                return Err(Error::field(field, "has only blank entries, which would ask nobody for a second factor"));
            }
            *list = given;
        }
    }
    if one.mfa_method_ids.is_empty() {
        return Err(Error::invalid("missing method ids"));
    }
    let bound = one.named_lists_mut().iter().skip(1).any(|(_, list)| !list.is_empty());
    if !bound {
        return Err(Error::invalid(
            "One of auth_method_accessors, auth_method_types, identity_group_ids, identity_entity_ids must be specified",
        ));
    }
    let is_known = |kind: &str| core.mounts.catalog.get(kind, true).is_some() || OTHER_AUTH_TYPES.contains(&kind);
    if let Some(kind) = one.auth_method_types.iter().find(|kind| !is_known(kind)) {
        return Err(Error::field("auth_method_types", &format!("{kind:?} is not a type of auth method")));
    }
    for id in &one.mfa_method_ids {
        if core.usable_mfa_method(context.unsealed, context.txn, id).await?.is_none() {
            return Err(Error::field("mfa_method_ids", &format!("there is no MFA method {id:?}")));
        }
    }
    if !context.namespace().is_root() {
        check_no_target_above(core, context, &one).await?;
    }
    let old = all.get(context.param());
    Box::pin(super::twins::check_enforcement(core, context, old, &one)).await?;
    let warnings = unknown_target_warnings(core, context, &one).await?;
    all.insert(context.param().to_string(), one);
    if all.len() > ENFORCEMENTS_MAX {
        return Err(Error::invalid(format!(
            "there are already {ENFORCEMENTS_MAX} login enforcements, which is the maximum"
        )));
    }
    record::put(&mut context.mount_view(), ENFORCEMENTS, &all);
    Ok(Response { warnings, ..Response::empty() })
}

/// Refuses an enforcement for users who log in above its namespace, because their logins never read it.
async fn check_no_target_above(core: &Core, context: &EndpointContext<'_>, enforcement: &Enforcement) -> Result<()> {
    let Enforcement {
        identity_entity_ids: entities, identity_group_ids: groups, auth_method_accessors: accessors, ..
    } = enforcement;
    if entities.len() + groups.len() + accessors.len() > CHILD_TARGETS_MAX {
        return Err(Error::invalid(format!("an enforcement names at most {CHILD_TARGETS_MAX} ids and accessors")));
    }
    let refusal = |id: &str| {
        Error::invalid(format!("{id:?} names users who log in above this namespace: write the enforcement there"))
    };
    for id in entities {
        if find_above(core, context, MemberKind::Entity, id).await?.is_some() {
            return Err(refusal(id));
        }
    }
    for id in groups {
        // Each request of a member from above is checked too, so this read needs no place in the commit.
        let upper = UpperMembers::read(&mut core.state.begin_in(context.unsealed, context.namespace()), id).await?;
        if upper.count() > 0 || find_above(core, context, MemberKind::Group, id).await?.is_some() {
            return Err(refusal(id));
        }
    }
    // An accessor is short, so a refusal of only those from above would let a tenant search for them.
    let router = core.mounts.table_of(context.unsealed, context.namespace()).await?;
    let mounts = router.all(MountClass::Auth);
    let own: BTreeSet<&String> = mounts.map(|found| &found.record.accessor).collect();
    match accessors.iter().find(|accessor| !own.contains(accessor)) {
        Some(other) => Err(Error::field("auth_method_accessors", &format!("{other:?} is not of this namespace"))),
        None => Ok(()),
    }
}

/// Warns about ids that name nothing: after a typing error, the intended users need no second factor.
async fn unknown_target_warnings(
    core: &Core,
    context: &mut EndpointContext<'_>,
    enforcement: &Enforcement,
) -> Result<Vec<String>> {
    /// Each checked id joins the read set, whose size is limited.
    const CHECKED_IDS: usize = 100;
    let mut unknown = Vec::new();
    for id in enforcement.identity_entity_ids.iter().take(CHECKED_IDS) {
        if store::entity(context.txn, id).await?.is_none() {
            unknown.push(("entity", id));
        }
    }
    for id in enforcement.identity_group_ids.iter().take(CHECKED_IDS) {
        if store::group(context.txn, id).await?.is_none() {
            unknown.push(("group", id));
        }
    }
    for id in enforcement.auth_method_accessors.iter().take(CHECKED_IDS) {
        if core.mounts.mount_by_accessor_in(context.unsealed, context.namespace(), id).await?.is_none() {
            unknown.push(("auth method", id));
        }
    }
    Ok(unknown
        .into_iter()
        .map(|(kind, id)| format!("The enforcement names the {kind} {id:?}, which does not exist."))
        .collect())
}
