//! The records that refer to a mount, and what a change of the mount does with each kind. A restriction follows the
//! mount. Otherwise the change is refused, or its response names the restriction.

pub(crate) mod policies;
mod policy_cursor;
mod users;

use crate::Core;
use crate::api::WARNINGS_MAX;
use crate::api::endpoint::EndpointContext;
use crate::api::sys::quotas;
use crate::jobs::revocable_leases::check_leases_revocable;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::schema::{self, Kind};
use holdfast_node::identity::{barred, twins};
use holdfast_node::mounts::table::{Mount, MountClass};
use holdfast_node::namespace::Namespace;

/// A search that can only lead to warnings ends after this many records, so that it never delays an urgent change.
const SEARCHED_RECORDS_MAX: usize = 10_000;

#[derive(Clone, Copy)]
pub(crate) enum MountChange<'a> {
    /// To this path of the same namespace.
    Move(&'a str),
    /// To this path of another namespace.
    Transfer(&'a Namespace, &'a str),
    /// From KV version 1 to 2, which moves all secrets below `data/`.
    Upgrade,
    Disable,
}

#[derive(Clone, Copy)]
enum Reference {
    /// By path, or by the accessor in a template.
    PolicyRule,
    /// By path.
    Quota,
    /// A lease needs a setting of its mount for its revocation.
    Lease,
    /// By accessor, like the next two.
    EntityAlias,
    GroupAlias,
    CaseRule,
    /// By accessor or type.
    MfaEnforcement,
}

/// A new kind of record does not compile without its row.
fn reference_of(kind: Kind) -> Option<Reference> {
    match kind {
        Kind::Policy => Some(Reference::PolicyRule),
        Kind::Setting => Some(Reference::Quota),
        Kind::Lease => Some(Reference::Lease),
        Kind::Entity => Some(Reference::EntityAlias),
        Kind::Group => Some(Reference::GroupAlias),
        Kind::EntityAlias => Some(Reference::CaseRule),
        Kind::Data => Some(Reference::MfaEnforcement),
        // These records name their mount's UUID. They restrict nobody, and end with the mount.
        Kind::Mount | Kind::Token | Kind::Intent | Kind::Pending => None,
        // An index changes with its records.
        Kind::Accessor | Kind::TokenChild | Kind::TokenExpiry | Kind::PolicyExpiry => None,
        Kind::LeaseDue | Kind::LeaseRetry | Kind::LeaseOfToken | Kind::TokenPath => None,
        Kind::EntityName | Kind::AliasId | Kind::GroupName | Kind::GroupAlias | Kind::GroupMember => None,
        // These records name no mount.
        Kind::Init | Kind::SealConfig | Kind::Keyring | Kind::RootKey | Kind::SealRecord | Kind::Removed => None,
        Kind::Lineage | Kind::ClusterVersion | Kind::SealedCount | Kind::Replication => None,
        Kind::History | Kind::ClusterSecret | Kind::TokenRole => None,
    }
}

/// Prepares all records for the change of a mount of the namespace `source`. Returns the warnings for the response.
pub(crate) async fn update_references(
    core: &Core,
    context: &mut EndpointContext<'_>,
    source: &Namespace,
    mount: &Mount,
    change: MountChange<'_>,
) -> Result<Vec<String>> {
    let (mut update, mut warnings) = (ReferenceUpdate { core, context, source, mount, change }, Vec::new());
    // In this order, a refusal names an enforcement for the whole method before a group, and a group before one user.
    for (kind, _) in schema::NAMES.iter().rev() {
        if let Some(reference) = reference_of(*kind) {
            warnings.extend(Box::pin(update.apply(reference)).await?);
        }
    }
    Ok(warnings)
}

struct ReferenceUpdate<'a, 'b> {
    core: &'a Core,
    context: &'a mut EndpointContext<'b>,
    source: &'a Namespace,
    mount: &'a Mount,
    change: MountChange<'a>,
}

impl ReferenceUpdate<'_, '_> {
    async fn apply(&mut self, reference: Reference) -> Result<Vec<String>> {
        use MountChange::{Disable, Move, Transfer, Upgrade};
        use Reference::{CaseRule, EntityAlias, GroupAlias, Lease, MfaEnforcement, PolicyRule, Quota};
        let (source, mount) = (self.source, self.mount);
        match (reference, self.change) {
            (PolicyRule, _) => return self.find_stranded_rules().await,
            (Quota, Move(path)) => self.move_quotas(source, path).await?,
            (Quota, Transfer(target, path)) => self.move_quotas(target, path).await?,
            (Quota, Upgrade) => return quotas::upgrade_warnings(self.context, source, mount).await,
            // The quota limits the next mount at this path.
            (Quota, Disable) => {}
            (Lease, Transfer(..) | Disable) => {
                check_leases_revocable(self.core, self.context.txn, mount).await?;
            }
            // The mount keeps its settings and its accessor.
            (Lease | EntityAlias | GroupAlias | CaseRule | MfaEnforcement, Move(_) | Upgrade) => {}
            (EntityAlias | GroupAlias | CaseRule | MfaEnforcement, _) if mount.class != MountClass::Auth => {}
            (EntityAlias, Transfer(target, _)) => {
                let term = self.core.node.active_term().ok_or(Error::Standby)?;
                self.core.limits.load_lockouts(self.context.unsealed, term).await?;
                self.core.limits.copy_lockouts(&mount.accessor, source, target);
                barred::copy_to(self.context.txn, &mount.accessor, source.id(), target.id()).await?;
                return self.check_entities().await;
            }
            (EntityAlias, Disable) => return Ok(warnings_or_failure(self.check_entities().await)),
            (GroupAlias, Transfer(..)) => return self.check_groups().await,
            (GroupAlias, Disable) => return Ok(warnings_or_failure(self.check_groups().await)),
            (MfaEnforcement, Transfer(..)) => self.check_stays_enforced().await?,
            (MfaEnforcement, Disable) => return Ok(warnings_or_failure(self.find_stranded_enforcements().await)),
            (CaseRule, Transfer(target, _)) => {
                let rule = twins::case_rule(&mut self.context.txn.enter(source.id()), &mount.accessor).await?;
                twins::delete_case_rule(&mut self.context.txn.enter(source.id()), &mount.accessor);
                twins::set_case_rule(&mut *self.context.txn.enter(target.id()), &mount.accessor, rule);
            }
            (CaseRule, Disable) => twins::delete_case_rule(self.context.txn, &mount.accessor),
        }
        Ok(Vec::new())
    }

    async fn move_quotas(&mut self, target: &Namespace, path: &str) -> Result<()> {
        let (from, to) = (format!("{}{}", self.source.path(), self.mount.path), format!("{}{path}", target.path()));
        quotas::move_with_mount(self.context.txn, &from, &to).await
    }
}

/// A record that cannot be read must not block a change about which the server only warns.
pub(crate) fn warnings_or_failure(search: Result<Vec<String>>) -> Vec<String> {
    search.unwrap_or_else(|error| vec![format!("The server could not check what this change lifts: {error}")])
}

/// Keeps the most urgent [`WARNINGS_MAX`] warnings, and counts the others.
#[derive(Default)]
struct RankedWarnings {
    kept: Vec<String>,
    count: usize,
}

impl RankedWarnings {
    fn push(&mut self, is_urgent: bool, warning: String) {
        self.kept.insert(if is_urgent { 0 } else { self.kept.len() }, warning);
        self.kept.truncate(WARNINGS_MAX);
        self.count += 1;
    }

    fn into_list(mut self) -> Vec<String> {
        let omitted = self.count - self.kept.len();
        self.kept.extend((omitted > 0).then(|| format!("This list leaves out {omitted} more such warnings.")));
        self.kept
    }
}
