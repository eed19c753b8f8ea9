//! Finds the endpoint of a path that a request only asks about, with all that policies need to decide on it.

use crate::Core;
use crate::api::endpoint::AnonymousAccess;
use crate::api::{BuiltinEndpoint, identity, path_case, snapshot_rows, token};
use crate::request::authorize::{Caller, RouteMatch, mount_aliases, mount_type};
use crate::request::plugin::PluginCall;
use holdfast_backend::logical::contract::EndpointContract;
use holdfast_backend::logical::route::{AccessRule, Field, OperationSpec};
use holdfast_backend::logical::{Operation, Request, Result};
use holdfast_backend::policy::aliases::{MountAliases, find_denial};
use holdfast_backend::policy::{Acl, AclRequest, EndpointTerms};
use holdfast_backend::{Call, endpoint};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_node::mounts::table::Mount;
use holdfast_node::mounts::view::MountView;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// A canonical path with its mount and its row.
pub(crate) struct PathTarget {
    pub path: String,
    pub routed: Option<RouteMatch>,
    builtin: Option<BuiltinEndpoint>,
    row: Option<&'static endpoint::Endpoint>,
    contract: Option<EndpointContract>,
    /// Positions of the segments whose case the endpoint ignores.
    pub caseless: Vec<usize>,
    pub aliases: MountAliases,
}

impl PathTarget {
    pub async fn find(core: &Core, unsealed: &UnsealedKeys, txn: &mut BarrierTxn, path: &str) -> Result<PathTarget> {
        let routed = core.mounts.route_in(unsealed, txn.namespace(), &Request::internal(path)).await?;
        let builtin = core.rows.find(path);
        let (mut row, mut contract, mut caseless) = (None, None, Vec::new());
        if let Some(RouteMatch { mount, rest, .. }) = &routed {
            row = core.mounts.find_row(mount, rest).filter(|_| builtin.is_none());
            contract = path_case::find_contract(core, path, mount, rest);
            caseless = path_case::caseless_segments(&core.mounts, txn, contract, mount, rest).await?;
        }
        let aliases = routed.as_ref().map(|routed| mount_aliases(&core.mounts, &routed.mount)).unwrap_or_default();
        Ok(PathTarget { path: path.to_string(), routed, builtin, row, contract, caseless, aliases })
    }

    pub fn recovery_needs_sudo(&self) -> bool {
        self.builtin.is_some_and(BuiltinEndpoint::recovery_needs_sudo)
    }

    pub fn has_endpoint(&self) -> bool {
        self.contract.is_some()
    }

    /// Returns the properties of an operation, if the endpoint has it. A create is an update.
    pub fn operation_spec(&self, operation: Operation) -> Option<&'static OperationSpec> {
        match self.builtin {
            Some(builtin) => builtin.operation_spec(operation),
            None => Some(&self.row?.find_handler(operation)?.verb),
        }
    }

    /// Returns whether a write of a new object needs `create` instead of `update`.
    pub fn distinguishes_create(&self) -> bool {
        self.operation_spec(Operation::Update).is_some_and(|spec| spec.creates)
    }

    pub fn is_recoverable(&self) -> bool {
        self.routed
            .as_ref()
            .is_some_and(|routed| snapshot_rows::is_recoverable(&routed.mount, self.operation_spec(Operation::Update)))
    }

    pub fn fields(&self) -> &'static [Field] {
        self.contract.map(|row| row.fields).unwrap_or_default()
    }

    pub fn terms(&self, operation: Operation) -> EndpointTerms<'_> {
        let mount = self.routed.as_ref().map(|routed| mount_type(&routed.mount));
        let terms =
            EndpointTerms::new(&self.path, self.operation_spec(operation), self.contract, mount, &self.caseless);
        let open = self.builtin.and_then(|builtin| builtin.endpoint()?.find_handler(operation)?.serve.open);
        // Such an endpoint is open only to requests without a token. It checks a token that a request has.
        match open.is_some_and(|open| open.access == AnonymousAccess::WithoutToken) {
            true => EndpointTerms { access: AccessRule::AnyToken, ..terms },
            false => terms,
        }
    }

    /// Does the same as [`object_exists`] for a request to this path.
    pub async fn exists(&self, core: &Core, txn: &mut BarrierTxn, request: &Request, caller: &Caller) -> Result<bool> {
        match &self.routed {
            Some(routed) => object_exists(core, txn, request, routed, self.builtin, self.row, caller).await,
            None => Ok(true),
        }
    }
}

/// Returns whether a rule denies another name of the stored object at the request's path. `rest` is that path within `mount`.
pub(crate) async fn is_other_name_denied(
    core: &Core,
    txn: &mut BarrierTxn,
    acl: &Acl,
    (mount, rest): (&Mount, &str),
    request: &Request,
) -> Result<bool> {
    if !acl.has_denials() {
        return Ok(false);
    }
    let Request { operation, ref path, ref data, wrap_ttl, .. } = *request;
    let txn = &mut *txn.enter(NamespaceId::new(mount.namespace));
    if mount.path == "identity/" {
        let Some(other) = identity::other_path(txn, rest).await? else { return Ok(false) };
        let caseless = Vec::from_iter(3..=other.matches('/').count());
        return Ok(find_denial(acl, operation, &other, &caseless, path).is_some());
    }
    let Some(backend) = core.mounts.backend(mount).filter(|it| !it.describe().path_aliases.is_empty()) else {
        return Ok(false);
    };
    let mut view = MountView::new(txn, mount.namespace, &mount.uuid);
    let Some(names) = backend.object_names(rest, request, &mut view).await? else { return Ok(false) };
    // The names include that of the request, whose own approvals are no denial.
    let terms = EndpointTerms::new(path, None, None, None, &[]);
    let factors = acl.factors(&AclRequest { operation, path, data, wrap_ttl }, &terms);
    let approved = (!factors.is_empty()).then(|| acl.with_approval(&factors));
    Ok(names.is_denied(approved.as_ref().unwrap_or(acl), &mount.path, operation))
}

/// Returns whether the object of a write exists, for an endpoint that distinguishes `create` and `update`.
pub(crate) async fn object_exists(
    core: &Core,
    txn: &mut BarrierTxn,
    request: &Request,
    routed: &RouteMatch,
    builtin: Option<BuiltinEndpoint>,
    row: Option<&'static endpoint::Endpoint>,
    caller: &Caller,
) -> Result<bool> {
    let RouteMatch { mount, rest, .. } = routed;
    match (builtin, row) {
        (Some(BuiltinEndpoint::Token(Some(endpoint))), _) => token::role_exists(endpoint, txn, rest).await,
        (Some(BuiltinEndpoint::Identity(_)), _) => identity::oidc::object_exists(txn, mount, rest).await,
        (None, Some(_)) if mount.plugin.is_some() => {
            let call = PluginCall { request, mount, path: rest, operation: Operation::Create, caller: Some(caller) };
            Box::pin(core.plugin_instance(mount)).await?.exists(call).await
        }
        (None, Some(row)) => {
            let kept = core.mounts.mount_cache(mount);
            let mut view = core.view_for_caller(txn, mount, Some(caller)).await?;
            let call = Call {
                caller: Some(&caller.entry),
                cubbyhole: Some(&caller.hash),
                ..core.mounts.call_context(request, mount, rest, &mut view, &kept)
            };
            Ok(endpoint::exists(row, call).await? != Some(false))
        }
        _ => Ok(true),
    }
}
