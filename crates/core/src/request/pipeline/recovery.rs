//! Reads in a loaded snapshot, and recoveries from it. Token, policies and mount are always the live ones.

use serde_json::{Map, json};

use crate::Core;
use crate::api::endpoint::Recovery;
use crate::api::path_case;
use crate::api::snapshot_rows::{is_readable, is_recoverable, recovers_whole_mounts};
use crate::api::sys::{mounts, policies};
use crate::feature::SnapshotView;
use crate::request::authorize::{AuthorizedRequest, MOUNT_RECOVERY_IN_CHILD, mount_aliases, mount_type};
use crate::request::pipeline::dispatch::Dispatch;
use crate::request::pipeline::progress::RequestState;
use crate::request::pipeline::target::Target;
use crate::request::upgrades::upgrading_error;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result, snapshot};
use holdfast_backend::policy::aliases::MountAliases;
use holdfast_backend::policy::{AclRequest, EndpointTerms};
use holdfast_backend::{Call, MountRecovery};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::failpoint::plant;
use holdfast_node::mounts::table::{Mount, read_mount};
use holdfast_node::namespace::{Namespace, descend_in_txn};
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store;
use holdfast_raft::barrier::BarrierTxn;

/// Field in the answer of a recovery.
const EXISTS: &str = "exists";

/// Makes the checks that a recovery needs if it reads another path than its own.
pub(super) async fn authorize(
    core: &Core,
    txn: &mut BarrierTxn,
    authorized: &AuthorizedRequest,
    request: &Request,
    target: &Target,
) -> Result<()> {
    let (AuthorizedRequest { mount, acl, .. }, is_mount) =
        (authorized, target.marks().recovery == Some(Recovery::Mount));
    let Some(path) = snapshot::recovery_source(request) else { return Ok(()) };
    let rest = source_in_mount(authorized, request)?;
    let contract = path_case::find_contract(core, path, mount, rest);
    let own_contract = path_case::find_contract(core, &request.path, mount, &authorized.rest);
    if contract.map(|row| row.path) != own_contract.map(|row| row.path) {
        return Err(Error::invalid("the source of a recovery must be the same kind of object as its destination"));
    }
    let caseless = path_case::caseless_segments(&core.mounts, txn, contract, mount, rest).await?;
    let terms = EndpointTerms::new(path, None, contract, Some(mount_type(mount)), &caseless);
    let aliases = mount_aliases(&core.mounts, mount);
    // The copy can be read without wrapping, so the source must allow that too.
    let data = Map::from_iter([(snapshot::READ_PARAMETER.to_string(), json!(snapshot::recovery_id(request)))]);
    let read = AclRequest { operation: Operation::Read, path, data: &data, wrap_ttl: None };
    let mut is_allowed = acl.decide_with_fields(&read, &terms, &[], aliases).allowed;
    if is_mount {
        // `read` covers only the settings of a mount, but its copy has all secrets, under other policies.
        let recovery = AclRequest { operation: Operation::Update, data: &request.data, ..read };
        is_allowed &= acl.decide_recovery(&recovery, &terms, core.rows.recovery_needs_sudo(path), aliases).allowed;
    }
    if is_allowed { Ok(()) } else { Err(Error::Denied(vec!["the policies do not allow the source path".into()])) }
}

/// Checks that the caller may recover the mount `inner` of the namespace with the path `names`. Otherwise a permission
/// for the root's mounts would reach the secrets of all namespaces.
fn authorize_mount_of_child(authorized: &AuthorizedRequest, request: &Request, names: &str, inner: &str) -> Result<()> {
    let path = format!("{names}sys/mounts/{}", inner.trim_end_matches('/'));
    let terms = EndpointTerms::new(&path, None, None, None, &[]);
    let recovery = AclRequest { operation: Operation::Update, path: &path, data: &request.data, wrap_ttl: None };
    let verdict = authorized.acl.decide_recovery(&recovery, &terms, true, MountAliases::default());
    match verdict.root || verdict.allowed && verdict.sudo {
        true => Ok(()),
        false => Err(Error::Forbidden(format!("permission denied: the recovery needs recover and sudo on {path}"))),
    }
}

impl Dispatch<'_> {
    /// Begins the transaction in which the function of the row reads the snapshot `id`.
    pub(super) async fn begin_in_snapshot(&mut self, id: &str) -> Result<Box<BarrierTxn>> {
        let Dispatch { core, state: RequestState { target, .. }, unsealed, authorized, .. } = *self;
        if !is_readable(target.endpoint, target.backend_endpoint, authorized.operation) {
            return Err(unsupported_error(find_alternative(core, &authorized.mount)));
        }
        begin_in_mount(core, unsealed, authorized, &*core.loaded_snapshot(id)?).await.map(Box::new)
    }

    /// Serves a recovery from the snapshot `id`, without the commit.
    pub(super) async fn recover(&mut self, id: &str) -> Result<Response> {
        snapshot::RECOVERY.filter_request(self.request)?;
        let is_dry_run = self.request.flag(snapshot::DRY_RUN)?.unwrap_or(false);
        if !is_dry_run {
            return self.write_object(id).await;
        }
        let mut dropped = self.core.state.begin_in(self.unsealed, self.authorized.namespace.id());
        let response = Dispatch { txn: &mut dropped, ..*self }.write_object(id).await;
        self.txn.raw_txn().expect_reads_of(dropped.raw_txn());
        let exists = response?.data.is_some_and(|data| data.get(EXISTS) == Some(&json!(true)));
        Ok(changed_response(!dropped.is_read_only(), exists))
    }

    async fn write_object(&mut self, id: &str) -> Result<Response> {
        let Dispatch { core, request, state: RequestState { target, .. }, unsealed, authorized, .. } = *self;
        let txn = &mut *self.txn;
        let (mount, path) = (&authorized.mount, authorized.rest.as_str());
        let (source, is_mount) =
            (source_in_mount(authorized, request)?, target.marks().recovery == Some(Recovery::Mount));
        let is_supported = is_recoverable(mount, target.operation_spec);
        if !is_supported || request.operation != Operation::Update {
            return Err(unsupported_error(find_alternative(core, mount)));
        }
        let fields: &[&str] = if is_mount {
            &[snapshot::DRY_RUN, snapshot::FORCE, snapshot::OVERWRITE]
        } else {
            &[snapshot::DRY_RUN, snapshot::OVERWRITE]
        };
        if request.data.keys().any(|name| !fields.contains(&name.as_str())) {
            return Err(Error::invalid(format!("a recovery from a loaded snapshot takes only {}", fields.join(", "))));
        }
        if !is_mount && [path, source].iter().any(|path| path.is_empty() || path.ends_with('/')) {
            return Err(Error::invalid(
                "a request recovers one object: for a folder, use `holdfast recover -recursive`",
            ));
        }
        let (loaded, overwrite) = (core.loaded_snapshot(id)?, request.flag(snapshot::OVERWRITE)?);
        let mut old = begin_in_mount(core, unsealed, authorized, &*loaded).await?;
        let exists = match overwrite {
            Some(_) if !is_mount => has_live_object(core, txn, authorized, request, target).await?,
            _ => false,
        };
        // The object is still written, so that the caller learns whether it differs.
        let mut dropped =
            (exists && overwrite == Some(false)).then(|| core.state.begin_in(unsealed, authorized.namespace.id()));
        let is_skipped = dropped.is_some();
        let txn = dropped.as_mut().unwrap_or(txn);
        if target.backend_endpoint.is_some() {
            let backend = core.mounts.describe(mount).recovery.ok_or(Error::Unsupported)?;
            let (caller, kept) = (authorized.caller()?, core.mounts.mount_cache(mount));
            let mut view = core.view_for_caller(txn, mount, Some(caller)).await?;
            let mut old_view = core.view_for_caller(&mut old, mount, Some(caller)).await?;
            plant!("recovery-writes-other-key", let path = "data/k0");
            let call = Call {
                caller: Some(&caller.entry),
                cubbyhole: Some(&caller.hash),
                ..core.mounts.call_context(request, mount, path, &mut view, &kept)
            };
            backend.recover(call, source, &mut old_view).await?;
        } else {
            let (name, source) = (object_name(target, path)?, object_name(target, source)?);
            if is_mount {
                let force = request.flag(snapshot::FORCE)?.unwrap_or(false);
                let (owner, inner) = descend_in_txn(&mut old, source).await?;
                if !owner.is_root() {
                    let names = &source[..source.len() - inner.len()];
                    authorize_mount_of_child(authorized, request, names, inner)?;
                    let root = Namespace::ROOT;
                    core.mounts.namespaces.descend(unsealed, &root, names).await?.0.require_unlocked()?;
                }
                let mut old = old.in_namespace(owner);
                return mounts::recover_mount(core, txn, name, &mut old, inner, id, force).await;
            }
            policies::recover_policy(core, unsealed, txn, (name, &authorized.caller()?.entry), &mut old, source)
                .await?;
        }
        Ok(changed_response(!txn.is_read_only() && !is_skipped, exists && !txn.is_read_only()))
    }
}

/// Returns whether a recovery would replace a secret or a policy.
async fn has_live_object(
    core: &Core,
    txn: &mut BarrierTxn,
    authorized: &AuthorizedRequest,
    request: &Request,
    target: &Target,
) -> Result<bool> {
    let (mount, path, caller) = (&authorized.mount, authorized.rest.as_str(), authorized.caller()?);
    let Some(backend) = core.mounts.describe(mount).recovery else {
        let name = holdfast_backend::policy::name::normalize(object_name(target, path)?);
        return Ok(txn.get(&holdfast_node::state::policies::key(&name)).await?.is_some());
    };
    let (kept, mut view) = (core.mounts.mount_cache(mount), core.view_for_caller(txn, mount, Some(caller)).await?);
    let call = core.mounts.call_context(request, mount, path, &mut view, &kept);
    backend.has_live_object(Call { caller: Some(&caller.entry), cubbyhole: Some(&caller.hash), ..call }).await
}

/// Begins a transaction on the snapshot, if the data of the request's mount has the same owner and layout there.
async fn begin_in_mount(
    core: &Core,
    unsealed: &UnsealedKeys,
    authorized: &AuthorizedRequest,
    loaded: &dyn SnapshotView,
) -> Result<BarrierTxn> {
    let mount = &authorized.mount;
    let mut txn = loaded.begin(core, unsealed, authorized.namespace.id())?;
    let old = read_mount(&mut txn, &mount.uuid).await?;
    let problem = match old.filter(|old| !old.disabling && !old.is_moving()) {
        None => Some("did not exist at the time of the snapshot"),
        Some(old) if old.upgrading || old.is_versioned_kv() != mount.is_versioned_kv() => {
            Some("had another version of KV at the time of the snapshot")
        }
        Some(_) => None,
    };
    if let Some(problem) = problem {
        let remedy = match recovers_whole_mounts(authorized.namespace.id()) {
            true => "an earlier mount can be recovered as a whole, at a free path",
            false => MOUNT_RECOVERY_IN_CHILD,
        };
        return Err(Error::invalid(format!("the mount at {} {problem}: {remedy}", mount.path)));
    }
    if mount.upgrading {
        return Err(upgrading_error(mount));
    }
    if mount.kind == "cubbyhole" {
        // An earlier token may have had the same chosen id, and so the same storage keys.
        let caller = authorized.caller()?;
        let owner = token_store::get(&mut txn, &caller.hash).await?;
        if owner.is_none_or(|owner| owner.accessor != caller.entry.accessor) {
            return Err(Error::Absent);
        }
    }
    Ok(txn)
}

/// Returns the path that a recovery reads, relative to the mount.
fn source_in_mount<'a>(authorized: &'a AuthorizedRequest, request: &'a Request) -> Result<&'a str> {
    let Some(path) = snapshot::recovery_source(request) else { return Ok(&authorized.rest) };
    path.strip_prefix(authorized.mount.path.as_str())
        .ok_or_else(|| Error::invalid("the source of a recovery must be in the same mount as its destination"))
}

fn object_name<'a>(target: &Target, path: &'a str) -> Result<&'a str> {
    let params = target.system_endpoint().and_then(|row| row.params(path));
    params.and_then(|params| params.first().copied()).ok_or_else(Error::unsupported_path)
}

/// `exists` means that a live object differs from that of the snapshot. It is known only with the field `overwrite`.
fn changed_response(changed: bool, exists: bool) -> Response {
    Response::data(if exists { json!({ "changed": changed, EXISTS: true }) } else { json!({ "changed": changed }) })
}

pub(super) fn unsupported_error(alternative: Option<&str>) -> Error {
    let hint = alternative.map(|hint| format!(": {hint}")).unwrap_or_default();
    Error::invalid(format!("this path does not support this operation on a loaded snapshot{hint}"))
}

fn find_alternative(core: &Core, mount: &Mount) -> Option<&'static str> {
    let (backend, is_system) = (core.mounts.describe(mount), mount.kind == "system");
    let is_only_whole = backend.recovery.is_none() && backend.mount_recovery != MountRecovery::Refused;
    match (is_system || is_only_whole, recovers_whole_mounts(NamespaceId::new(mount.namespace))) {
        (false, _) => backend.snapshot_advice,
        (true, false) => Some(MOUNT_RECOVERY_IN_CHILD),
        (true, true) if is_system => Some("use sys/policies/acl/NAME, or recover sys/mounts/PATH"),
        (true, true) => Some("recover the whole mount, at a free path below sys/mounts/"),
    }
}
