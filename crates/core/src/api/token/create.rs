//! `auth/token/create*`: creates tokens.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use super::roles::invalid_duration_message;
use super::*;
use crate::api::token::roles::find_role;
use crate::request::issued_token;
use crate::request::lease_counts::LeaseRequest;
use crate::request::source_entities::SourceEntities;
use holdfast_backend::Alias;
use holdfast_backend::policy::name;
use holdfast_backend::token::role::TokenType;
use holdfast_backend::token::{Role, grant, ttl};
use holdfast_node::token_store;

/// Longest custom token id in bytes.
const CUSTOM_ID_BYTES_MAX: usize = 512;

/// Clients create an orphan so that it outlives its creator.
const BOUND_ORPHAN: &str = "This orphan is a batch token, or is derived from an entity of a namespace above. It stops working \
                            if the entity of its creator is disabled or deleted.";

/// Vault binds such a token to no network.
const INHERITED_NETWORKS: &str =
    "The role has no token_bound_cidrs, so this token works only in the networks of its creator.";

/// Serves `create`, `create-orphan` and `create/{role_name}`.
pub(super) async fn create(core: &Core, context: &mut EndpointContext<'_>, orphan: bool) -> Result<Response> {
    let role_name = context.params.first().copied();
    let role = match role_name {
        None => None,
        Some(name) => {
            Some(find_role(context, name).await?.ok_or_else(|| Error::invalid(format!("unknown role {name}")))?)
        }
    };
    check_caller(context)?;
    let mut wish = CreateTokenParams::from_request(context.request, context.authorized.sudo)?;
    check_namespace(context, &wish)?;
    let alias = requested_entity_alias(context.request, role.as_ref())?;
    let mut entry = new_entry(context, &wish, role_name, role.as_ref(), orphan)?;
    let mut warnings = Vec::new();
    if let Some(role) = &role {
        wish.apply_role_limits(role, entry.batch, &mut warnings);
    }
    let root = entry.is_root();
    let asked = ttl::TtlRequest { ttl: wish.ttl, period: wish.period, explicit_max: wish.explicit_max_ttl, root };
    let (life, warning) = ttl_bounds(core, context).await?.grant(&asked);
    warnings.extend(warning);
    if life.is_zero() && context.authorized.caller()?.entry.expires.is_some() {
        return Err(Error::invalid("expiring root tokens cannot create non-expiring root tokens"));
    }
    for name in &entry.policies {
        if core.access.policy(context.unsealed, context.namespace(), name).await?.is_none() {
            warnings.push(format!("Policy {name:?} does not exist"));
        }
    }
    entry.creation_ttl = life;
    entry.expires = (!life.is_zero()).then(|| entry.created.plus(life));
    entry.renewable &= !life.is_zero();
    // A root token that never expires ignores the role's addresses: if they were wrong, it could never be used
    // again.
    if life.is_zero() {
        entry.bound_cidrs.clear();
    }
    if !entry.bound_cidrs.is_empty() && role.as_ref().is_some_and(|role| role.bound_cidrs.is_empty()) {
        warnings.push(INHERITED_NETWORKS.to_string());
    }
    if !context.authorized.caller()?.entry.is_root() {
        let (path, mount) = (&context.request.path, &context.authorized.mount);
        let given = LeaseRequest { path, mount, role: None, counts: !entry.batch, wraps: false };
        core.limits.enforce_lease_counts(context.unsealed, given).await?;
    }
    match alias {
        Some(name) => {
            let alias = Alias { name, ..Alias::default() };
            let (entities, mount) = (&core.access.entities, &context.authorized.mount);
            let entity = entities.entity_of_login(context.txn, mount, &alias, &BTreeMap::new(), &[]).await?;
            entry.identity_policies = core.access.entities.policies_in_txn(context.txn, &entity).await?;
            entry.entity_id = entity.id;
        }
        None if entry.entity_id.is_empty() => {}
        None => entry.identity_policies.clone_from(&context.authorized.caller()?.identity.policies),
    }
    // A token with an entity alias also outlives its creator, if it is an orphan.
    let creator = context.authorized.caller()?.entry.responsible_entity();
    if !entry.batch && entry.entity_id != creator && core.raft.cluster_version() >= Entry::CREATOR_VERSION {
        entry.creator = creator.to_string();
    }
    if let Some(name) = role_name {
        core.access.uses.note_token_role(context.namespace(), name);
    }
    let mut sources = SourceEntities::of_new_token(context.authorized.caller()?, context.namespace());
    if entry.batch && entry.parent.is_none() {
        sources.add_batch_creator(&context.authorized.caller()?.entry, &entry);
    }
    if sources.store_in(&mut entry) && entry.parent.is_none() {
        warnings.push(BOUND_ORPHAN.to_string());
    }
    let id = match entry.batch {
        true => encrypt_batch_token(core, context, &entry).await?,
        false => store_token(core, context, &mut entry, wish.id).await?,
    };
    Ok(issued_token::response(entry, id, life, warnings))
}

/// Checks that the caller's token may have children.
fn check_caller(context: &EndpointContext<'_>) -> Result<()> {
    let caller = context.authorized.caller()?;
    if caller.entry.batch {
        return Err(Error::invalid("batch tokens cannot create more tokens"));
    }
    if caller.entry.num_uses > 0 {
        return Err(Error::invalid("restricted use token cannot generate child tokens"));
    }
    if caller.depth + 1 >= limits::TOKEN_DEPTH_MAX {
        return Err(Error::invalid(format!(
            "tokens cannot be nested more than {} levels deep",
            limits::TOKEN_DEPTH_MAX
        )));
    }
    Ok(())
}

/// Checks the rules for a token of a child namespace.
fn check_namespace(context: &EndpointContext<'_>, wish: &CreateTokenParams) -> Result<()> {
    if context.namespace().is_root() {
        return Ok(());
    }
    let is_from_above = context.authorized.caller()?.namespace() != context.namespace();
    // The caller's own policies cannot limit the new token: their names mean other policies here.
    if is_from_above && !context.authorized.sudo {
        return Err(Error::invalid("root or sudo privileges required to create a token in a child namespace"));
    }
    if is_from_above && wish.policies.iter().flatten().any(|policy| name::normalize(policy) == name::ROOT) {
        return Err(Error::invalid("root tokens may not be created from a parent namespace"));
    }
    // All namespaces share the ids, so the error for a duplicate would confirm a guessed token.
    match wish.id {
        Some(_) => Err(Error::invalid("token IDs can only be manually specified in the root namespace")),
        None => Ok(()),
    }
}

/// Returns the record of the new token without its TTL, accessor and id.
fn new_entry(
    context: &EndpointContext<'_>,
    wish: &CreateTokenParams,
    role_name: Option<&str>,
    role: Option<&Role>,
    orphan: bool,
) -> Result<Entry> {
    let (caller, sudo) = (context.authorized.caller()?, context.authorized.sudo);
    let batch = should_create_batch(context, wish, role)?;
    let orphan = match role {
        Some(role) => role.orphan,
        None if wish.no_parent && !sudo => {
            return Err(Error::invalid("root or sudo privileges required to create orphan token"));
        }
        None => orphan || wish.no_parent,
    };
    let (is_from_above, only_default) = (caller.namespace() != context.namespace(), [name::DEFAULT.to_string()]);
    // The policies of the caller's entity are not copied: the new token has them through the entity, as long as
    // that has them.
    let asked = grant::PolicyRequest {
        policies: wish.policies.as_ref().map(name::normalize_for_token),
        no_default_policy: wish.no_default_policy,
        makers: if is_from_above { only_default.as_slice() } else { caller.entry.policies.as_slice() },
        sudo,
    };
    let policies = grant::grant_policies(asked, role).map_err(|error| Error::invalid(error.to_string()))?;
    if batch && policies.iter().any(|policy| policy == name::ROOT) {
        return Err(Error::invalid("batch tokens cannot be root tokens"));
    }
    let suffix = role.map(|role| role.path_suffix.as_str()).filter(|suffix| !suffix.is_empty());
    let num_uses = min_nonzero(wish.num_uses, role.map_or(0, |role| role.num_uses));
    if batch && num_uses > 0 {
        return Err(batch_option_error("num_uses"));
    }
    Ok(Entry {
        parent: (!orphan).then_some(caller.hash),
        policies,
        path: suffix
            .map_or_else(|| context.request.path.clone(), |suffix| format!("{}/{suffix}", context.request.path)),
        display_name: wish.display_name.clone(),
        // The token has the entity of its creator, unless it is an orphan or of another namespace.
        entity_id: if orphan || is_from_above { String::new() } else { caller.entry.entity_id.clone() },
        metadata: wish.metadata.clone(),
        created: context.now,
        explicit_max_ttl: role
            .map_or(wish.explicit_max_ttl, |role| stored_ttl_limit(wish.explicit_max_ttl, role.explicit_max_ttl)),
        period: role.map_or(wish.period, |role| stored_ttl_limit(wish.period, role.period)),
        num_uses,
        renewable: !batch && wish.renewable && role.is_none_or(|role| role.renewable),
        namespace: context.namespace().number(),
        role: role_name.map(String::from),
        bound_cidrs: match role {
            Some(role) if !role.bound_cidrs.is_empty() => role.bound_cidrs.clone(),
            _ => caller.entry.bound_cidrs.clone(),
        },
        batch,
        ..Entry::default()
    })
}

/// Returns whether to create a batch token. Refuses options that a batch token cannot have.
fn should_create_batch(context: &EndpointContext<'_>, wish: &CreateTokenParams, role: Option<&Role>) -> Result<bool> {
    let of_the_mount = match context.authorized.mount.tune.get("token_type") {
        Some(holdfast_node::mounts::table::TuneValue::Text(name)) => TokenType::parse(name).unwrap_or_default(),
        _ => TokenType::default(),
    };
    let batch = role.map_or(of_the_mount, |role| role.token_type).makes_batch(wish.batch);
    if batch && !wish.explicit_max_ttl.is_zero() {
        return Err(batch_option_error("explicit_max_ttl"));
    }
    if batch && wish.num_uses > 0 {
        return Err(batch_option_error("num_uses"));
    }
    if batch && !wish.period.is_zero() {
        return Err(batch_option_error("period"));
    }
    Ok(batch)
}

async fn encrypt_batch_token(core: &Core, context: &mut EndpointContext<'_>, entry: &Entry) -> Result<String> {
    // A batch token must not be older than its parent, even if the clocks of nodes differ: its parent is recognized
    // by that.
    let created = entry.created.max(context.authorized.caller()?.entry.created);
    let entry = Entry { created, ..entry.clone() };
    let id = core.access.encrypt_batch_token(context.unsealed, context.txn, &entry).await?;
    match id.len() <= limits::TOKEN_BYTES_MAX {
        true => Ok(id),
        false => Err(Error::invalid("the batch token would be too long to be used; give it less metadata")),
    }
}

/// Stores a service token and returns its id.
async fn store_token(
    core: &Core,
    context: &mut EndpointContext<'_>,
    entry: &mut Entry,
    custom_id: Option<String>,
) -> Result<String> {
    let (salt, entropy) = (&context.unsealed.secrets.salt, &core.runtime.entropy);
    core.access.check_new_token(context.unsealed, context.txn, entry).await?;
    entry.accessor = context.authorized.namespace.with_suffix(token::id::new_accessor(entropy));
    // A random id is always unique.
    let id = match custom_id {
        None => token::id::new_service_id(entropy),
        Some(id) if token_store::get_including_revoked(context.txn, &salt.hash(&id)).await?.is_some() => {
            return Err(Error::invalid("cannot create a token with a duplicate ID"));
        }
        // The last token with this id is not completely removed yet: the new one must not get its cubbyhole or its
        // children.
        Some(id) if token_store::is_being_revoked(context.txn, &salt.hash(&id)).await? => {
            return Err(Error::invalid("cannot create a token with a duplicate ID"));
        }
        Some(id) => id,
    };
    token_store::create(context.txn, salt, &salt.hash(&id), entry);
    Ok(id)
}

/// Parameters of a request to create a token.
struct CreateTokenParams {
    id: Option<String>,
    /// `None` if the request has no policies.
    policies: Option<Vec<String>>,
    no_default_policy: bool,
    no_parent: bool,
    display_name: String,
    metadata: BTreeMap<String, String>,
    ttl: Duration,
    explicit_max_ttl: Duration,
    period: Duration,
    num_uses: u64,
    renewable: bool,
    /// Whether the request asks for a batch token or a service token; `None` for neither.
    batch: Option<bool>,
}

impl CreateTokenParams {
    fn from_request(request: &Request, sudo: bool) -> Result<CreateTokenParams> {
        let id = request.text("id")?.filter(|id| !id.is_empty());
        if let Some(id) = &id {
            check_custom_id(id, sudo)?;
        }
        let ttl = match parse_duration(request, "ttl")? {
            Some(ttl) => ttl,
            None => parse_duration(request, "lease")?.unwrap_or_default(),
        };
        let explicit_max_ttl = parse_duration(request, "explicit_max_ttl")?.unwrap_or_default();
        let period = parse_duration(request, "period")?.unwrap_or_default();
        if !period.is_zero() && !sudo {
            return Err(Error::invalid("root or sudo privileges required to create periodic token"));
        }
        Ok(CreateTokenParams {
            id,
            policies: parse_policies(request)?,
            no_default_policy: request.flag("no_default_policy")?.unwrap_or(false),
            no_parent: request.flag("no_parent")?.unwrap_or(false),
            display_name: sanitize_display_name(&request.text("display_name")?.unwrap_or_default()),
            metadata: parse_metadata(request)?,
            ttl,
            explicit_max_ttl,
            period,
            num_uses: u64::try_from(request.integer("num_uses")?.unwrap_or(0))
                .map_err(|_| Error::invalid("number of uses cannot be negative"))?,
            renewable: request.flag("renewable")?.unwrap_or_default(),
            batch: request.text("type")?.filter(|kind| !kind.is_empty()).map(|kind| kind == "batch"),
        })
    }

    /// Limits the TTLs to those of the role, with a warning if both the request and the role set one. A batch token
    /// gets no period from the role, since it cannot be renewed: the period would only be a TTL that nobody asked for.
    fn apply_role_limits(&mut self, role: &Role, batch: bool, warnings: &mut Vec<String>) {
        let mut limit = |what: &str, own: &mut Duration, roles: Duration| {
            let both = !own.is_zero() && !roles.is_zero();
            *own = ttl::min_nonzero(*own, roles);
            if both {
                let seconds = own.as_secs();
                warnings.push(format!(
                    "{what} specified both during creation call and in role; using the lesser value of {seconds} seconds"
                ));
            }
        };
        limit("Explicit max TTL", &mut self.explicit_max_ttl, role.explicit_max_ttl);
        if !batch {
            limit("Period", &mut self.period, role.period);
        }
    }
}

/// Returns the limit to store in the token: zero if the request has none. The role's limit is not stored, because each
/// renewal reads it from the role.
fn stored_ttl_limit(asked: Duration, roles: Duration) -> Duration {
    if asked.is_zero() { asked } else { ttl::min_nonzero(asked, roles) }
}

fn min_nonzero(one: u64, other: u64) -> u64 {
    match (one, other) {
        (0, _) => other,
        (_, 0) => one,
        _ => one.min(other),
    }
}

fn batch_option_error(what: &str) -> Error {
    Error::invalid(format!("batch tokens cannot have {what:?} set"))
}

fn check_custom_id(id: &str, sudo: bool) -> Result<()> {
    if !sudo {
        return Err(Error::invalid("root or sudo privileges required to specify token id"));
    }
    for prefix in ["hvs.", "s."] {
        if id.starts_with(prefix) {
            return Err(Error::invalid(format!("custom token ID cannot have the '{prefix}' prefix")));
        }
    }
    if id.contains('.') {
        return Err(Error::invalid("custom token ID cannot have a '.' in the value"));
    }
    if id.len() > CUSTOM_ID_BYTES_MAX {
        return Err(Error::field("id", "not usable as a token id"));
    }
    Ok(())
}

/// Returns the alias at this mount whose entity the token gets instead of the creator's. Aliases are case-insensitive
/// here.
fn requested_entity_alias(request: &Request, role: Option<&Role>) -> Result<Option<String>> {
    let Some(alias) = request.text("entity_alias")?.filter(|alias| !alias.is_empty()) else { return Ok(None) };
    match role {
        None => Err(Error::invalid("'entity_alias' is only allowed in combination with token role")),
        Some(role) if !role.allows_alias(&alias) => Err(Error::invalid("invalid 'entity_alias' value")),
        Some(_) => Ok(Some(alias.to_lowercase())),
    }
}

/// Returns the policies. Unlike in other lists, a text is one name here, even if it contains commas.
fn parse_policies(request: &Request) -> Result<Option<Vec<String>>> {
    match request.data.get("policies") {
        Some(Value::String(name)) => Ok(Some(vec![name.clone()]).filter(|_| !name.is_empty())),
        _ => Ok(request.list("policies")?.filter(|policies| !policies.is_empty())),
    }
}

/// Parses metadata: an object, or texts of the form `key=value`.
fn parse_metadata(request: &Request) -> Result<BTreeMap<String, String>> {
    let pairs: Vec<&str> = match request.data.get("meta") {
        Some(Value::String(pair)) if pair.is_empty() => return Ok(BTreeMap::new()),
        Some(Value::String(pair)) => vec![pair],
        Some(Value::Array(pairs)) => pairs.iter().map(|pair| pair.as_str().unwrap_or_default()).collect(),
        _ => return Ok(request.text_map("meta")?.unwrap_or_default()),
    };
    let split = |(index, pair): (usize, &str)| match pair.split_once('=') {
        Some((key, value)) => Ok((key.to_string(), value.to_string())),
        None => Err(Error::invalid(format!(
            "Field validation failed: error converting input for field \"meta\": invalid key pair at index {index} in field \
             \"meta\""
        ))),
    };
    pairs.into_iter().enumerate().map(split).collect()
}

/// Parses a duration, with the error texts of this endpoint.
fn parse_duration(request: &Request, field: &str) -> Result<Option<Duration>> {
    let Some(text) = request.text(field)?.filter(|text| !text.is_empty()) else { return Ok(None) };
    if let Some(rest) = text.trim().strip_prefix('-')
        && holdfast_base::duration::parse(rest).is_some_and(|duration| !duration.is_zero())
    {
        return Err(Error::invalid(format!("{field} must be positive")));
    }
    match holdfast_base::duration::parse(&text) {
        Some(duration) => Ok(Some(duration)),
        None => Err(Error::invalid(invalid_duration_message(&text))),
    }
}

/// Returns `token`, or `token-` and the given name. A dash replaces each character that is not a letter, digit or dash,
/// and one dash at the end is removed.
fn sanitize_display_name(given: &str) -> String {
    if given.is_empty() {
        return "token".into();
    }
    let clean: String = given.chars().map(|c| if c.is_ascii_alphanumeric() || c == '-' { c } else { '-' }).collect();
    let name = format!("token-{clean}");
    name.strip_suffix('-').map(String::from).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_durations_are_those_of_go() {
        for (text, expected_message) in [
            ("1h30", "time: missing unit in duration \"1h30\""),
            ("-1h30", "time: missing unit in duration \"-1h30\""),
            ("1.5", "time: missing unit in duration \"1.5\""),
            ("1h30x", "time: unknown unit \"x\" in duration \"1h30x\""),
            ("1h 30m", "time: unknown unit \"h \" in duration \"1h 30m\""),
            ("abc", "time: invalid duration \"abc\""),
            ("h", "time: invalid duration \"h\""),
            ("", "time: invalid duration \"\""),
        ] {
            assert_eq!(invalid_duration_message(text), expected_message);
        }
    }

    #[test]
    fn names_are_cleaned() {
        for (given, shown) in [
            ("", "token"),
            ("a b!c", "token-a-b-c"),
            ("a--", "token-a-"),
            ("-", "token-"),
            ("Foo bär/! x", "token-Foo-b-r---x"),
        ] {
            assert_eq!(sanitize_display_name(given), shown, "{given:?}");
        }
    }
}
