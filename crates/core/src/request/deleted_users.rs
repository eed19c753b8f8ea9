//! The access of a user that an auth method has deleted.

use std::time::Duration;

use crate::Core;
use crate::request::authorize::AuthorizedRequest;
use crate::request::revocations::PrefixRevocation;
use holdfast_backend::logical::{Response, Result};
use holdfast_backend::token::Entry;
use holdfast_node::identity::{Entity, barred, store};
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Begins the accessors of the mounts that return [`holdfast_backend::Effect::DeleteUser`].
const OWN_USERS: &str = "auth_userpass_";

/// A first login creates its alias and its token within this time.
const LOGIN_TIME: Duration = Duration::from_secs(1);

impl Core {
    /// A later user of the same name may be the same person or another one. So it gets none of the entity's permissions,
    /// and escapes neither its `deny` nor its second factor.
    pub(super) async fn end_user(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        authorized: &AuthorizedRequest,
        alias: &str,
        login_path: &str,
    ) -> Result<Response> {
        let AuthorizedRequest { namespace, mount, .. } = authorized;
        let mark = PrefixRevocation::new(format!("{}{login_path}/", mount.path), self.access.time.for_revocation());
        mark.begin(txn, namespace, &self.runtime.entropy.uuid()).await?;
        let mut response = Response::empty();
        let Some(entity) = store::entity_by_alias(txn, &mount.accessor, alias).await? else { return Ok(response) };
        let restrictions =
            self.entity_restrictions(unsealed, &mut self.state.begin_in(unsealed, txn.namespace()), &entity).await?;
        let barring = restrictions.iter().find(|restriction| restriction.bars_new_entity());
        if let Some((restriction, lost)) = barring.zip(entity.alias_at(&mount.accessor)) {
            let reason = format!("The entity {} {restriction}.", entity.id);
            if self.raft.cluster_version() < barred::CLUSTER_VERSION {
                return Ok(response
                    .warn(format!("{reason} It keeps the user's alias: delete the user again after the upgrade.")));
            }
            barred::add(txn, lost);
            response =
                response.warn(format!("{reason} A new user of this name cannot log in until you create its alias."));
        }
        let mut without = Entity { updated: self.access.time.for_access(), ..entity.clone() };
        without.aliases.retain(|own| own.mount_accessor != mount.accessor);
        store::change_entity(txn, Some(&entity), Some(&without));
        Ok(response)
    }
}

/// No revocation reaches a batch token, so that of a user ends with the user's alias.
pub(super) fn has_lost_its_user(entry: &Entry, entity: &Entity) -> bool {
    let login = entry.login.as_ref().filter(|login| entry.batch && login.accessor.starts_with(OWN_USERS));
    // An alias that is younger than the token belongs to a later user.
    login.is_some_and(|login| {
        entity.alias_at(&login.accessor).is_none_or(|alias| alias.created > entry.created.plus(LOGIN_TIME))
    })
}
