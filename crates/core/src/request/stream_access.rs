//! Checks the access of a streamed response again while it is sent. The answers are as new as this node's state.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Core;
use crate::request::authorize::Caller;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_backend::policy::aliases::MountAliases;
use holdfast_backend::policy::{Acl, AclRequest};
use holdfast_base::secret::Secret;
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;

impl Core {
    /// Checks that the caller still has access. `granted` are the rules that have allowed the request.
    pub(crate) async fn recheck_access(
        &self,
        caller: &Caller,
        granted: &Acl,
        request: &Request,
        aliases: MountAliases,
    ) -> Result<()> {
        let unsealed = self.node.require_unsealed().await?;
        let (caller, namespace) = self.present_caller(&unsealed, caller, request).await?;
        let Request { operation, path, data, wrap_ttl, .. } = request;
        let asked = AclRequest { operation: *operation, path, data, wrap_ttl: *wrap_ttl };
        self.access.recheck_policies(&unsealed, &namespace, &caller, granted, &asked, &[], aliases).await
    }

    /// Returns the present records of a request's caller and of its namespace.
    ///
    /// # Errors
    /// If the token has ended, or the namespace is deleted or locked.
    pub async fn present_caller(
        &self,
        unsealed: &UnsealedKeys,
        caller: &Caller,
        request: &Request,
    ) -> Result<(Caller, Namespace)> {
        let (mut txn, id) = (self.state.begin_in(unsealed, caller.namespace()), Secret::clone(&caller.id));
        let caller = self.access.authenticate_token(unsealed, &mut txn, request, id, true).await?;
        Ok((caller.ok_or_else(Error::denied)?, self.unlocked_namespace(unsealed, request).await?))
    }

    /// Returns the rules of a caller in each namespace below its own where a group gives it policies, by their paths.
    pub async fn lower_rules(&self, unsealed: &UnsealedKeys, caller: &Caller) -> Result<BTreeMap<String, Arc<Acl>>> {
        let mut rules = BTreeMap::new();
        for (namespace, _) in self.lower_policies(unsealed, caller.namespace(), &caller.identity).await?.by_namespace {
            rules.insert(namespace.path().to_string(), self.rules_of(unsealed, caller, &namespace).await?);
        }
        Ok(rules)
    }

    /// Returns the rules of a caller for its requests in a namespace.
    pub async fn rules_of(&self, unsealed: &UnsealedKeys, caller: &Caller, namespace: &Namespace) -> Result<Arc<Acl>> {
        self.access.acl_in(unsealed, caller.namespace(), namespace, &caller.policies(), &caller.identity).await
    }
}
