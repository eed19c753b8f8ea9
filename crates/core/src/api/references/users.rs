//! The restrictions of an auth method's users. They stay behind when the method leaves its namespace, and they miss a
//! method that replaces it, because that has another accessor.

use std::collections::BTreeSet;

use super::{MountChange, RankedWarnings, ReferenceUpdate, SEARCHED_RECORDS_MAX, WARNINGS_MAX};
use crate::request::restrictions::Restriction;
use holdfast_backend::logical::{Error, Result};
use holdfast_node::identity::alias_search::AliasOwner;
use holdfast_node::identity::store;

impl ReferenceUpdate<'_, '_> {
    pub(super) async fn check_entities(&mut self) -> Result<Vec<String>> {
        let (core, unsealed, source) = (self.core, self.context.unsealed, self.source.id());
        let mut warnings = RankedWarnings::default();
        for id in self.alias_owners(AliasOwner::Entity).await? {
            // The request's transaction would keep all entities and their groups.
            let reads = &mut core.state.begin_in(unsealed, source);
            let entity = store::entity(reads, &id).await?.unwrap_or_default();
            if entity.alias_at(&self.mount.accessor).is_some() {
                let found = core.entity_restrictions(unsealed, reads, &entity).await?;
                self.refuse_or_warn(&format!("entity {id}"), found, &mut warnings).await?;
            }
        }
        Ok(warnings.into_list())
    }

    /// An external group gets a member only at its login, so the entities do not show all its users.
    pub(super) async fn check_groups(&mut self) -> Result<Vec<String>> {
        let (core, unsealed, source) = (self.core, self.context.unsealed, self.source.id());
        let mut warnings = RankedWarnings::default();
        for id in self.alias_owners(AliasOwner::Group).await? {
            let reads = &mut core.state.begin_in(unsealed, source);
            let alias = store::group(reads, &id).await?.and_then(|group| group.alias);
            if alias.is_some_and(|alias| alias.mount_accessor == self.mount.accessor) {
                let found = core.group_restrictions(unsealed, reads, &id).await?;
                self.refuse_or_warn(&format!("external group {id}"), found, &mut warnings).await?;
            }
        }
        Ok(warnings.into_list())
    }

    pub(super) async fn check_stays_enforced(&mut self) -> Result<()> {
        let (unsealed, source) = (self.context.unsealed, self.source.id());
        let is_enforced =
            self.core.is_mount_enforced(unsealed, &mut self.context.txn.enter(source), self.mount).await?;
        if is_enforced && !self.is_enforced_at_target().await? {
            return Err(move_error("an MFA enforcement covers the auth method, but none does at the destination"));
        }
        Ok(())
    }

    pub(super) async fn find_stranded_enforcements(&mut self) -> Result<Vec<String>> {
        let mut all = self.core.enforcements(self.context.unsealed, self.context.txn).await?;
        all.retain(|_, enforcement| enforcement.auth_method_accessors.contains(&self.mount.accessor));
        let warning = |name| format!("The MFA enforcement {name:?} names this accessor. {NEW_ACCESSOR}");
        Ok(all.keys().take(WARNINGS_MAX).map(warning).collect())
    }

    async fn refuse_or_warn(
        &mut self,
        owner: &str,
        found: Vec<Restriction>,
        warnings: &mut RankedWarnings,
    ) -> Result<()> {
        for restriction in found {
            let effect = match (self.change, &restriction) {
                (MountChange::Disable, _) => NEW_ACCESSOR,
                (_, Restriction::Policy { .. }) => "It stays behind in the old namespace.",
                (_, Restriction::SecondFactor) if self.is_enforced_at_target().await? => continue,
                _ => {
                    let reason =
                        format!("the {owner} {restriction}, and stays behind; remove its users and its alias first");
                    return Err(move_error(&reason));
                }
            };
            warnings.push(
                !matches!(restriction, Restriction::Policy { .. }),
                format!("The {owner} {restriction}. {effect}"),
            );
        }
        Ok(())
    }

    async fn is_enforced_at_target(&mut self) -> Result<bool> {
        let MountChange::Transfer(target, _) = self.change else { return Ok(false) };
        self.core.is_mount_enforced(self.context.unsealed, &mut self.context.txn.enter(target.id()), self.mount).await
    }

    async fn alias_owners(&self, owner: AliasOwner) -> Result<BTreeSet<String>> {
        let limit = if matches!(self.change, MountChange::Disable) { SEARCHED_RECORDS_MAX } else { usize::MAX };
        let mut reads = self.core.state.begin_in(self.context.unsealed, self.source.id());
        Ok(owner.at_mount(&mut reads, &self.mount.accessor, limit).await?)
    }
}

const NEW_ACCESSOR: &str = "If you enable the auth method again, it gets another accessor, and its logins escape that.";

fn move_error(reason: &str) -> Error {
    Error::invalid(format!("the move would let users in more easily: {reason}"))
}
