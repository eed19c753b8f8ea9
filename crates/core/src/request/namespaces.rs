//! The namespace of a request that the pipeline has resolved, for the later steps and for endpoints.

use crate::Core;
use crate::request::authorize::{Caller, RouteMatch};
use holdfast_backend::logical::{Error, Request, Result, namespace};
use holdfast_backend::token;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_kv::cubbyhole::lower_folder;
use holdfast_node::mounts::table::Mount;
use holdfast_node::mounts::view::MountView;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Returns the error for a revocation that names an object of a namespace below its own. The revocation of an unknown
/// object succeeds, so the caller would otherwise believe that the access has ended.
pub(crate) fn lower_namespace_error(object: &str, namespace: &Namespace) -> Error {
    let path = namespace.path();
    Error::invalid(format!("nothing was changed: the {object} belongs to the namespace {path}; send the request there"))
}

/// Returns the id of a namespace at the end of an accessor or a lease id.
pub(super) fn namespace_suffix(id: &str) -> Option<&str> {
    const SUFFIX_BYTES_MAX: usize = 64;
    let (_, suffix) = id.rsplit_once('.')?;
    (suffix.len() <= SUFFIX_BYTES_MAX && !suffix.contains('/') && suffix != namespace::ROOT).then_some(suffix)
}

impl Core {
    /// Applies `administrative_namespace_path`. Only the first call has an effect.
    pub fn set_administrative_namespace(&self, path: &str) {
        match namespace::parse_path(path) {
            Ok(path) => drop(self.administrative_namespace.set(path)),
            // Earlier releases start with any value.
            Err(error) => tracing::warn!("administrative_namespace_path: {error}: no namespace is administrative"),
        }
    }

    pub(crate) fn is_administrative(&self, namespace: &Namespace) -> bool {
        self.administrative_namespace.get().is_some_and(|path| path == namespace.path())
    }

    /// Returns the present records of a request's namespace.
    ///
    /// # Errors
    /// If the namespace is deleted or locked.
    pub(crate) async fn unlocked_namespace(&self, unsealed: &UnsealedKeys, request: &Request) -> Result<Namespace> {
        let namespace = self.mounts.namespaces.of_request(unsealed, request).await?;
        namespace.require_unlocked()?;
        Ok(namespace)
    }

    /// Returns the mount of a request, if this node can find it. A later step reports an error.
    pub(crate) async fn route_of(&self, unsealed: &UnsealedKeys, request: &Request) -> Option<RouteMatch> {
        let namespace = self.mounts.namespaces.of_request(unsealed, request).await.ok()?;
        self.mounts.route_in(unsealed, namespace.id(), request).await.ok()?
    }

    pub(crate) async fn new_accessor(&self, unsealed: &UnsealedKeys, namespace: NamespaceId) -> Result<String> {
        let namespace = self.mounts.namespaces.require(unsealed, namespace).await?;
        Ok(namespace.with_suffix(token::id::new_accessor(&self.runtime.entropy)))
    }

    /// Refuses an accessor or a lease id that ends with the id of a namespace below `own`.
    pub(crate) async fn check_no_lower_suffix(
        &self,
        unsealed: &UnsealedKeys,
        own: NamespaceId,
        object: &str,
        id: &str,
    ) -> Result<()> {
        let Some(suffix) = namespace_suffix(id) else { return Ok(()) };
        match self.mounts.namespaces.by_public_id(unsealed, suffix).await? {
            Some(owner) if owner.id() != own && owner.is_within(own) => Err(lower_namespace_error(object, &owner)),
            _ => Ok(()),
        }
    }

    /// Returns the data of a mount for a caller's request. The cubbyholes of all namespaces are in the root's mount and
    /// begin with the token's hash, so that the end of a token cleans one place.
    pub(crate) async fn view_for_caller<'a>(
        &self,
        txn: &'a mut BarrierTxn,
        mount: &Mount,
        caller: Option<&Caller>,
    ) -> Result<MountView<'a>> {
        let is_shared = !NamespaceId::new(mount.namespace).is_root() && mount.kind == "cubbyhole";
        let Some(caller) = caller.filter(|_| is_shared) else {
            return Ok(MountView::new(txn, mount.namespace, &mount.uuid));
        };
        let unsealed = Box::pin(self.node.require_unsealed()).await?;
        let shared = Box::pin(self.cubbyhole_mount(&unsealed)).await?;
        let view = MountView::new(txn, shared.namespace, &shared.uuid);
        Ok(match caller.entry.namespace == mount.namespace {
            true => view,
            // A later namespace may have the same number, but its mount has another UUID.
            false => view.with_folder(&lower_folder(&caller.hash, &mount.uuid)),
        })
    }
}
