//! `sys/policies/acl` and `sys/policy`: writing and reading policies.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::Core;
use crate::api::endpoint::{Endpoint, EndpointContext, Recovery, delete, list, patch, read, serve, update};
use crate::api::identity::twins;
use crate::api::visibility::allows_request;
use holdfast_backend::fields;
use holdfast_backend::logical::list_page::ListPage;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::policy::aliases::find_denial;
use holdfast_backend::policy::parse::depends_on_slashes;
use holdfast_backend::policy::{self, Policy};
use holdfast_backend::token::Entry;
use holdfast_base::records::schema;
use holdfast_base::runtime::UnixTime;
use holdfast_base::telemetry::Metric;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::policies::{PolicyDefaults, PolicyRecord, StoredPolicy, expiry_key_in, key};
use holdfast_node::state::policy_history::PolicyVersion;
use holdfast_node::state::policy_references::update_references;
use holdfast_node::state::views::VersionedRecord;
use holdfast_raft::barrier::BarrierTxn;

/// Names of policies may contain slashes.
pub(crate) static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        path: "policies/acl",
        about: "Names of all policies.",
        fields: &[],
        verbs: &[list("Lists the names of the policies.", serve!(list_names))
            .in_namespaces()
            .reads_snapshots()
            .with_duration_metrics(&[Metric::PolicyList])
            .with_response_fields(&[fields::KEYS])],
    },
    Endpoint {
        path: "policies/acl/{name...}",
        about: "A policy, which grants capabilities to tokens.",
        fields: &[NAME, TEXT.required_with(NO_TEXT), DETAILED, CAS, CAS_REQUIRED, TTL, EXPIRATION, SLASHES, WILDCARDS],
        verbs: &[
            read(READS, serve!(read_policy, value("policy")))
                .in_namespaces()
                .reads_snapshots()
                .with_duration_metrics(&[Metric::PolicyGet])
                .any_node()
                .with_response_fields(SHOWN),
            update("Writes the policy. It applies to all requests after the answer.", serve!(write_policy))
                .in_namespaces()
                .recovers(Recovery::Policy)
                .with_duration_metrics(&[Metric::PolicySet]),
            patch("Changes the given fields of the policy.", serve!(patch_policy)).in_namespaces(),
            delete("Deletes the policy. Tokens lose the capabilities that it granted.", serve!(delete_policy))
                .in_namespaces()
                .with_duration_metrics(&[Metric::PolicyDelete]),
            list("Lists the policies whose names begin with this name and a slash.", serve!(list_by_prefix))
                .in_namespaces()
                .reads_snapshots()
                .with_duration_metrics(&[Metric::PolicyList])
                .with_response_fields(&[fields::KEYS]),
        ],
    },
    Endpoint {
        path: "policies/detailed/acl",
        about: "All policies with their details.",
        fields: &[],
        verbs: &[list("Lists all policies with their details.", serve!(list_detailed))
            .in_namespaces()
            .with_response_fields(&[fields::KEYS, Field::new("key_info", FieldKind::Any, "Each policy by its name.")])],
    },
    Endpoint {
        path: "policy",
        about: "Older form of `policies/acl`.",
        fields: &[],
        verbs: &[
            read("Lists the names of the policies.", serve!(list_policies_legacy))
                .in_namespaces()
                .with_response_fields(&[fields::KEYS, NAMES])
                .with_top_level_data(),
            list("Lists the names of the policies.", serve!(list_policies_legacy))
                .in_namespaces()
                .with_response_fields(&[fields::KEYS, NAMES])
                .with_top_level_data(),
        ],
    },
    Endpoint {
        path: "policy/{name...}",
        about: "Older form of `policies/acl/{name}`.",
        fields: &[NAME, TEXT, RULES, CAS, CAS_REQUIRED, TTL, EXPIRATION, SLASHES, WILDCARDS],
        verbs: &[
            read("Returns the policy; its text is called \"rules\".", serve!(read_policy, value("rules")))
                .in_namespaces()
                .with_duration_metrics(&[Metric::PolicyGet])
                .any_node()
                .with_response_fields(OLD_SHOWN)
                .with_top_level_data(),
            update("Writes the policy. It applies to all requests after the answer.", serve!(write_policy_legacy))
                .in_namespaces()
                .with_duration_metrics(&[Metric::PolicySet]),
            delete("Deletes the policy. Tokens lose the capabilities that it granted.", serve!(delete_policy))
                .in_namespaces()
                .with_duration_metrics(&[Metric::PolicyDelete]),
        ],
    },
];

const READS: &str = "Returns the policy. Without \"detailed\", only its name and text if it never expires and was written without \"cas\".";

const SHOWN: &[Field] = &[NAME, TEXT, COUNT, MODIFIED, CAS_REQUIRED, EXPIRATION, SLASHES, WILDCARDS];
const OLD_SHOWN: &[Field] = &[NAME, RULES, COUNT, MODIFIED, CAS_REQUIRED, EXPIRATION, SLASHES, WILDCARDS];
pub(crate) const NAME: Field = Field::new("name", FieldKind::Text, "Name of the policy, in lower case.").ignores_case();
const COUNT: Field =
    Field::new("version", FieldKind::Integer, "Version of the policy, which each write increases by one.");
const MODIFIED: Field = Field::new("modified", FieldKind::Text, "When the policy was last written (RFC 3339).");
const NAMES: Field = Field::new("policies", FieldKind::List, "The same names as in `keys`.");
pub(super) const TEXT: Field =
    Field::new("policy", FieldKind::Text, "The policy in HCL or JSON, optionally encoded in base64.").user_data();
const RULES: Field = Field::new("rules", FieldKind::Text, "Older name of \"policy\".").user_data();
const CAS: Field = Field::new(
    "cas",
    FieldKind::Integer,
    "Version that the policy must have before the write; -1 if it must not exist.",
);
const DETAILED: Field =
    Field::new("detailed", FieldKind::Flag, "Whether a read always has the version and the settings.");
const CAS_REQUIRED: Field = Field::new("cas_required", FieldKind::Flag, "Whether each write needs \"cas\".");
const TTL: Field = Field::new(
    "ttl",
    FieldKind::Duration,
    "Time until the policy expires. Without `ttl` and `expiration` it never expires.",
);
pub(super) const EXPIRATION: Field =
    Field::new("expiration", FieldKind::Text, "When the policy expires (RFC 3339, or seconds since 1970).");
pub(super) const SLASHES: Field = Field::new(
    "allow_slashes_in_identity_templates",
    FieldKind::Flag,
    "Whether values in place of templates may contain slashes.",
);
pub(super) const WILDCARDS: Field = Field::new(
    "allow_wildcards_in_identity_templates",
    FieldKind::Flag,
    "Whether values in place of templates may contain `*` and `+`.",
);

/// Returns the policy's name from the path. A slash at the end is not removed: rules on the path without the slash
/// would not apply to this path.
fn requested_name(context: &EndpointContext<'_>) -> String {
    policy::name::normalize(context.param())
}

async fn list_names(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    policy_names(core, context, "").await.map(Response::keys)
}

async fn list_by_prefix(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let prefix = requested_name(context);
    match policy_names(core, context, &prefix).await? {
        names if names.is_empty() => Err(Error::Absent),
        names => Ok(Response::keys(names)),
    }
}

async fn list_policies_legacy(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let names = policy_names(core, context, "").await?;
    Ok(Response::data(json!({ "keys": names, "policies": names })).with_top_level_data())
}

/// Returns the sorted names of the policies that begin with `prefix`, followed by `root` if that begins with it too.
async fn policy_names(core: &Core, context: &mut EndpointContext<'_>, prefix: &str) -> Result<Vec<String>> {
    let from = key(prefix);
    let keys = match context.authorized.source.snapshot_id() {
        Some(_) => context.txn.scan_keys(&from, &schema::prefix_end(&from), u32::MAX).await?,
        None => core.state.reader(context.namespace()).all_keys(&from).await?,
    };
    let mut names: Vec<String> = keys.iter().map(|key| String::from_utf8_lossy(&key[1..]).into_owned()).collect();
    if context.namespace().is_root() && policy::name::ROOT.starts_with(prefix) {
        names.push(policy::name::ROOT.to_string());
    }
    Ok(names)
}

async fn list_detailed(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let mut page = ListPage::default();
    let mut names = policy_names(core, context, "").await?;
    // Otherwise a page could end at a name that is after `root`, which comes last.
    names.sort();
    for name in names {
        if name.as_str() > context.list_position
            && may_list_text(context, &name)
            && let Some(found) = core.access.policy(context.unsealed, context.namespace(), &name).await?
        {
            page.push(&name, policy_details_to_json(&found.record.stored, "policy").into());
            // A policy that is not in the cache was parsed on this thread.
            tokio::task::yield_now().await;
        }
        if page.is_full() {
            return page.continue_at(&name);
        }
    }
    // If no policy is readable, the answer is an empty list, not status 404.
    let empty = Value::from_iter([("keys", json!([])), ("key_info", json!({}))]);
    Ok(page.finish(false).unwrap_or_else(|_| Response::data(empty)))
}

/// Returns whether the detailed list may have a policy. A rule that also matches the plain list may have been written
/// only for names, so the caller then needs `read` on the policy.
fn may_list_text(context: &EndpointContext<'_>, name: &str) -> bool {
    const FOLDER: &str = "sys/policies/acl/";
    let (acl, request, path) = (&context.authorized.acl, context.request, format!("{FOLDER}{name}"));
    match acl.rule_matches(&request.path, Operation::List, FOLDER) {
        true => allows_request(acl, Operation::Read, &path, request.wrap_ttl),
        false => find_denial(acl, Operation::Read, &path, &[], &request.path).is_none(),
    }
}

/// Returns the policy with its text under the name `text`. In answers of the older endpoint, the data is also at the
/// top level.
async fn read_policy(core: &Core, context: &mut EndpointContext<'_>, text: &'static str) -> Result<Response> {
    let name = requested_name(context);
    let record = match context.authorized.source.snapshot_id() {
        Some(_) => Arc::new(policy_in_snapshot(context.txn, &name, context.now).await?),
        None => core.access.policy(context.unsealed, context.namespace(), &name).await?.ok_or(Error::Absent)?.record,
    };
    let stored = &record.stored;
    let is_short = stored.is_plain() && (text == RULES.name || context.request.flag(DETAILED.name)? != Some(true));
    let data = if is_short { policy_to_json(stored, text) } else { policy_details_to_json(stored, text) };
    let response = Response { data: Some(data), warnings: scan_warning(stored), ..Response::default() };
    Ok(if text == RULES.name { response.with_top_level_data() } else { response })
}

/// Reads a policy without the view, which has the live policies. A policy that has expired by `now` stays absent.
async fn policy_in_snapshot(snapshot: &mut BarrierTxn, name: &str, now: UnixTime) -> Result<PolicyRecord> {
    let key = key(name);
    let record = PolicyRecord::decode(&key, &snapshot.get(&key).await?.ok_or(Error::Absent)?)?;
    if record.stored.is_expired(now) { Err(Error::Absent) } else { Ok(record) }
}

/// Writes the policy `source` of a loaded snapshot as the next version of `name`, unless they are equal.
pub(crate) async fn recover_policy(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    (name, author): (&str, &Entry),
    snapshot: &mut BarrierTxn,
    source: &str,
) -> Result<()> {
    let name = policy::name::check_writable(name).map_err(|error| Error::invalid(error.to_string()))?;
    let now = core.access.time.for_access();
    let PolicyRecord { stored: old, parsed, .. } =
        policy_in_snapshot(snapshot, &policy::name::normalize(source), now).await?;
    let found = core.access.policy_record(unsealed, txn.namespace(), &name).await?;
    let mut new = StoredPolicy { name, modified: now, ..old };
    if let Some(present) = unexpired_policy(found.as_ref(), now) {
        let StoredPolicy { version, modified, checked, cas_required, .. } = *present;
        new.cas_required = cas_required;
        if *present == (StoredPolicy { version, modified, checked, ..new.clone() }) {
            return Ok(());
        }
    }
    check_twins(core, unsealed, txn, found.as_ref(), (&new, &parsed)).await?;
    store_policy(core, txn, (&Request::internal(""), author), new, found.as_ref()).await
}

async fn write_policy(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    write_policy_text(core, context, None).await
}

async fn write_policy_legacy(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let rules = context.request.text("rules")?;
    write_policy_text(core, context, rules).await
}

/// Writes a policy. `rules` is its text if the request uses the older name.
async fn write_policy_text(core: &Core, context: &mut EndpointContext<'_>, rules: Option<String>) -> Result<Response> {
    let name = policy::name::check_writable(context.param()).map_err(|error| Error::invalid(error.to_string()))?;
    let EndpointContext { unsealed, ref mut txn, request, authorized, now, .. } = *context;
    let is_old = request.text("policy")?.is_none_or(|text| text.is_empty()) && rules.is_some();
    let text = match request.text("policy")?.filter(|text| !text.is_empty()).or(rules) {
        Some(text) if !text.is_empty() => decode_base64(text),
        _ => return Err(Error::invalid(NO_TEXT)),
    };
    let new = StoredPolicy::new(&name, &text, now);
    let found = core.access.policy_record(unsealed, txn.namespace(), &name).await?;
    let present = unexpired_policy(found.as_ref(), new.modified);
    let cas = request.integer("cas")?;
    let asked = request.flag(CAS_REQUIRED.name)?.unwrap_or(false);
    if cas.is_none() && (asked || present.is_some_and(|present| present.cas_required)) {
        return Err(Error::invalid("check-and-set parameter required for this call"));
    }
    check_cas(cas, present)?;
    let mut new = with_text(core, unsealed, txn, found.as_ref(), new, text).await?;
    // Vault's tools do not know these settings, so their writes must not reset them.
    new.wildcards_in_templates = present.is_some_and(|present| present.wildcards_in_templates);
    new.slashes_in_templates = match present {
        Some(present) if present.slashes_in_templates || depends_on_slashes(&present.text) => {
            present.slashes_in_templates
        }
        _ => depends_on_slashes(&new.text) && PolicyDefaults::read(txn).await?.slashes_in_templates,
    };
    let mut response = Response { warnings: scan_warning(&new), ..Response::default() };
    if present.is_some_and(|present| present.expires.is_some()) && requested_expiry(request, now)?.is_none() {
        response = response.warn("The policy had an expiration, and has none now: give ttl or expiration to keep one.");
    }
    store_policy(core, txn, (request, &authorized.caller()?.entry), new, found.as_ref()).await?;
    Ok(if is_old { response.warn("'rules' is deprecated, please use 'policy' instead") } else { response })
}

async fn patch_policy(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let name =
        policy::name::check_writable(&requested_name(context)).map_err(|error| Error::invalid(error.to_string()))?;
    let EndpointContext { unsealed, ref mut txn, request, authorized, now, .. } = *context;
    let found = core.access.policy_record(unsealed, txn.namespace(), &name).await?;
    let present = unexpired_policy(found.as_ref(), now).ok_or_else(|| Error::invalid("policy not found"))?;
    let mut patched = StoredPolicy { modified: now, ..present.clone() };
    check_cas(request.integer("cas")?, Some(present))?;
    match request.text("policy")? {
        Some(text) if text.is_empty() => return Err(Error::invalid(NO_TEXT)),
        Some(text) => patched = with_text(core, unsealed, txn, found.as_ref(), patched, decode_base64(text)).await?,
        None => {}
    }
    let response = Response { warnings: scan_warning(&patched), ..Response::default() };
    store_policy(core, txn, (request, &authorized.caller()?.entry), patched, found.as_ref()).await?;
    Ok(response)
}

/// Checks a text and gives it to the policy.
async fn with_text(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    found: Option<&VersionedRecord<PolicyRecord>>,
    policy: StoredPolicy,
    text: String,
) -> Result<StoredPolicy> {
    let parsed = Policy::parse(&policy.name, &text).map_err(|error| Error::invalid(error.to_string()))?;
    check_twins(core, unsealed, txn, found, (&policy, &parsed)).await?;
    if parsed.has_control_groups() {
        txn.raw_txn().require_cluster_version(policy::control_group::CLUSTER_VERSION);
    }
    Ok(StoredPolicy { text, has_list_words: parsed.grants_scan() || parsed.has_list_keys(), ..policy })
}

async fn check_twins(
    core: &Core,
    unsealed: &UnsealedKeys,
    txn: &mut BarrierTxn,
    found: Option<&VersionedRecord<PolicyRecord>>,
    (new, parsed): (&StoredPolicy, &Policy),
) -> Result<()> {
    let old = found.filter(|found| !found.record.stored.is_expired(new.modified)).map(|found| &*found.record.parsed);
    Box::pin(twins::check_policy(core, unsealed, txn, old, (&new.name, parsed))).await
}

/// Returns a warning if the policy has a `scan` without an effect.
fn scan_warning(stored: &StoredPolicy) -> Vec<String> {
    let is_ignored = !stored.has_list_words
        && stored.text.contains("scan")
        && Policy::parse(&stored.name, &stored.text).is_ok_and(|parsed| parsed.grants_scan());
    let text = "The capability \"scan\" of this policy grants nothing, because the policy was written before cluster \
                version 4. Write the policy again.";
    is_ignored.then(|| text.to_string()).into_iter().collect()
}

async fn delete_policy(core: &Core, context: &mut EndpointContext<'_>) -> Result<Response> {
    let name = requested_name(context);
    let EndpointContext { unsealed, ref mut txn, authorized, now, .. } = *context;
    if name.is_empty() {
        return Err(Error::Unsupported);
    }
    let name = policy::name::check_deletable(&name).map_err(|error| Error::invalid(error.to_string()))?;
    if let Some(found) = core.access.policy_record(unsealed, txn.namespace(), &name).await? {
        txn.expect_revision(&key(&name), found.revision);
        update_expiry_index(txn, &name, found.record.stored.expires, None);
        let deletion = PolicyVersion::new(None, now, Some(&authorized.caller()?.entry));
        core.access.add_to_history(txn, &name, Some(&found.record.stored), deletion).await?;
        update_references(txn, Some(&found.record.stored), None);
        txn.delete(key(&name));
    }
    Ok(Response::empty())
}

fn policy_to_json(stored: &StoredPolicy, text: &str) -> Map<String, Value> {
    Map::from_iter([("name".to_string(), json!(stored.name)), (text.to_string(), json!(stored.text))])
}

fn policy_details_to_json(stored: &StoredPolicy, text: &str) -> Map<String, Value> {
    let mut data = policy_to_json(stored, text);
    data.extend([
        (COUNT.name.to_string(), json!(stored.version)),
        (CAS_REQUIRED.name.to_string(), json!(stored.cas_required)),
        (SLASHES.name.to_string(), json!(stored.slashes_in_templates)),
        (WILDCARDS.name.to_string(), json!(stored.wildcards_in_templates)),
    ]);
    if stored.version > 0 {
        data.insert(MODIFIED.name.into(), stored.modified.rfc3339().into());
    }
    if let Some(expires) = stored.expires {
        data.insert(EXPIRATION.name.into(), expires.rfc3339().into());
    }
    data
}

/// Returns the policy unless it has expired at `now`.
fn unexpired_policy(found: Option<&VersionedRecord<PolicyRecord>>, now: UnixTime) -> Option<&StoredPolicy> {
    found.map(|found| &found.record.stored).filter(|stored| !stored.is_expired(now))
}

/// Applies the request to `policy` and writes the result as the next version. The commit fails if the stored record is
/// no longer `found`, which the request was checked against.
async fn store_policy(
    core: &Core,
    txn: &mut BarrierTxn,
    (request, author): (&Request, &Entry),
    mut policy: StoredPolicy,
    found: Option<&VersionedRecord<PolicyRecord>>,
) -> Result<()> {
    policy.checked = request.integer(CAS.name)?.is_some();
    policy.cas_required = request.flag(CAS_REQUIRED.name)?.unwrap_or(policy.cas_required);
    policy.slashes_in_templates = request.flag(SLASHES.name)?.unwrap_or(policy.slashes_in_templates);
    policy.wildcards_in_templates = request.flag(WILDCARDS.name)?.unwrap_or(policy.wildcards_in_templates);
    if let Some(end) = requested_expiry(request, policy.modified)? {
        if end <= policy.modified {
            return Err(Error::invalid("refusing to update policy as expiration time has already elapsed"));
        }
        policy.expires = Some(end);
    }
    policy.version = unexpired_policy(found, policy.modified).map_or(0, |present| present.version) + 1;
    update_expiry_index(txn, &policy.name, found.and_then(|found| found.record.stored.expires), policy.expires);
    let key = key(&policy.name);
    txn.expect_revision(&key, found.map_or(0, |found| found.revision));
    txn.put_record(key, &policy);
    update_references(txn, found.map(|found| &found.record.stored), Some(&policy));
    let version = PolicyVersion::new(Some(&policy), policy.modified, Some(author));
    core.access.add_to_history(txn, &policy.name, found.map(|found| &found.record.stored), version).await
}

/// Moves a policy in the index of expirations.
fn update_expiry_index(txn: &mut BarrierTxn, name: &str, old: Option<UnixTime>, new: Option<UnixTime>) {
    if old == new {
        return;
    }
    if let Some(old) = old {
        txn.delete(expiry_key_in(txn.namespace(), old, name));
    }
    if let Some(new) = new {
        txn.put(expiry_key_in(txn.namespace(), new, name), b"");
    }
}

/// Returns the expiration that the request sets by `ttl` or `expiration`.
fn requested_expiry(request: &Request, now: UnixTime) -> Result<Option<UnixTime>> {
    let wrong =
        |why: String| Error::invalid(format!("Field validation failed: error converting input for field {why}"));
    let ttl = match fields::parse_signed_seconds(request, TTL.name)? {
        Some(seconds) => Some(
            u64::try_from(seconds).map_err(|_| wrong(format!("\"ttl\": cannot provide negative value '{seconds}'")))?,
        ),
        None => None,
    };
    let expiration = match request.text(EXPIRATION.name)?.filter(|text| !text.is_empty()) {
        Some(text) => Some(
            holdfast_base::time::parse_or_seconds(&text)
                .map_err(|_| wrong("\"expiration\": could not parse string as date and time".into()))?,
        ),
        None => None,
    };
    match (ttl, expiration) {
        // A script whose variable is not set must not get a permanent policy.
        (None, None) => {
            match [TTL.name, EXPIRATION.name].into_iter().find(|name| request.field(name).is_some_and(Value::is_string))
            {
                Some(name) => Err(Error::field(name, "must not be blank")),
                None => Ok(None),
            }
        }
        (Some(_), Some(_)) => Err(Error::invalid("cannot supply both 'expiration' and 'ttl' for policies")),
        (ttl, expiration) => Ok(expiration.or(ttl.map(|seconds| now.plus(Duration::from_secs(seconds))))),
    }
}

/// Checks that the policy has the version that the request expects.
fn check_cas(cas: Option<i64>, present: Option<&StoredPolicy>) -> Result<()> {
    let version = present.map_or(0, |present| present.version);
    match cas {
        Some(-1) if present.is_some() => Err(Error::invalid("check-and-set parameter set to -1 on existing entry")),
        None | Some(-1) => Ok(()),
        Some(cas) if u64::try_from(cas) == Ok(version) => Ok(()),
        Some(cas) => {
            let text = format!("check-and-set parameter {cas} did not match the current version {version}");
            Err(Error::invalid(text))
        }
    }
}

const NO_TEXT: &str = "'policy' parameter not supplied or empty";

/// Decodes a policy that is in base64. No policy in HCL or JSON is valid base64 of a text, so those are returned
/// unchanged.
pub(super) fn decode_base64(text: String) -> String {
    use base64::Engine;
    base64::engine::general_purpose::STANDARD
        .decode(text.trim())
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .unwrap_or(text)
}
