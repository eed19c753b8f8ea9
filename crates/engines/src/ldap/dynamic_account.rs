//! Creates and deletes the accounts of dynamic roles. An intent has the templates before the directory gets the first
//! change, and then a lease has them. So a deletion also works without the role.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::directory::Directory;
use super::dynamic_role::{self, AccountValues, Role};
use super::names::{self, normalize_account};
use super::{Intent, LeaseSecret, config, lowered_limit};
use crate::template::{log_kept_user, render_username};
use holdfast_backend::intent::require_undo;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::rotation::root_password::RootAccount;
use holdfast_backend::token::ttl::min_nonzero;
use holdfast_backend::{Call, Effect, ExternalContext, ExternalResult, MountTxn, NewLease, deleted_settings};
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_ldap::change::{Action, EntryChange};

/// The characters that have a meaning in a distinguished name (RFC 4514).
const DN_SYNTAX: &str = ",+\"\\<>;=#";

/// Attempts to draw a password that a line of LDIF can hold.
const PASSWORD_ATTEMPTS: usize = 32;

/// Active Directory replicates between sites every three hours. Until then, only the creating server is sure to have an entry.
const REPLICATION_DELAY: Duration = Duration::from_secs(4 * 3600);

/// The intent to create an account.
#[derive(Serialize, Deserialize)]
pub(super) struct NewAccount {
    role: Role,
    values: AccountValues,
    /// Whether the name has no random part.
    may_repeat: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct LeasedAccount {
    deletion: String,
    values: AccountValues,
    pub issued: UnixTime,
    max_ttl: Duration,
    /// See [`Directory::server_name`]; empty if it is unknown.
    #[serde(default)]
    server: String,
    /// The setting `url` at the creation; empty for an imported lease, and for one from before 0.6.0.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub url: String,
    /// The role's `deletion_ldif`, if that names other entries. The account may have been moved there.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    later_deletion: String,
    /// The ids of the created entries in hexadecimal digits, by their normalised names. They outlast a move in the directory.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    entry_ids: BTreeMap<String, String>,
}

/// `creds/{name}`.
pub(super) async fn begin_creation(mut call: Call<'_>, name: &str) -> Result<Effect> {
    let name = &name.to_lowercase();
    let role = dynamic_role::load(call.txn, name).await?.ok_or(Error::Absent)?;
    let password = generate_password(&mut call).await?;
    // A client may choose its display name, which must not choose another entry or add a line.
    let display_name = call.caller.map_or("", |caller| caller.display_name.trim());
    let display_name = display_name.replace(|c: char| c.is_control() || DN_SYNTAX.contains(c), "-");
    let username = render_username(role.username_template(), &display_name, name, &call)?;
    let may_repeat = username == render_username(role.username_template(), &display_name, name, &call)?;
    let ttl = if role.ttl.is_zero() { call.default_lease } else { role.ttl };
    let ttl = ttl.min(min_nonzero(role.max_ttl, call.max_lease));
    let values = AccountValues::new([&username, &password, &display_name, name], call.now, ttl);
    role.check_templates(&values, &call)?;
    Ok(Intent::CreateAccount(NewAccount { role, values, may_repeat }).into())
}

/// LDIF drops the spaces before a value, and gives a meaning to a colon or an angle bracket directly after the name.
async fn generate_password(call: &mut Call<'_>) -> Result<String> {
    let config = config::load(call.txn).await?;
    for _ in 0..PASSWORD_ATTEMPTS {
        let password = config.generate_password(call).await?;
        // OpenLDAP would take the text in braces for the name of a hash.
        if !password.starts_with([' ', ':', '<', '{']) && !password.contains(char::is_control) {
            return Ok(password);
        }
    }
    Err(Error::field("password_policy", "its passwords do not fit into LDIF: add letters or digits"))
}

impl NewAccount {
    pub async fn create(self, outside: &mut ExternalContext<'_>) -> Result<ExternalResult> {
        let NewAccount { role, values, may_repeat } = self;
        let changes = values.render("creation_ldif", &role.creation, &outside.runtime.entropy, outside.now)?;
        let mut directory = Directory::open(outside).await?;
        let (server, url) = (directory.server_name().await?, directory.url().to_string());
        // A rollback would delete an entry that was there before. `Unavailable` gets no rollback.
        for change in changes.iter().filter(|change| matches!(change.action, Action::Add(_))) {
            if (may_repeat || !is_own_entry(change, &values))
                && directory.has_entry(&change.dn).await.map_err(|error| Error::Unavailable(error.to_string()))?
            {
                return Err(Error::Unavailable(format!(
                    "the LDAP entry {:?} exists already: give its name a random part",
                    change.dn
                )));
            }
        }
        for (index, change) in changes.iter().enumerate() {
            directory.apply(change).await.map_err(|error| match (index, error) {
                // Nothing has changed. If the entry exists already, a rollback would delete it.
                (0, error @ Error::Invalid(_)) => Error::Unavailable(error.to_string()),
                (0, error) => error,
                (_, error) => require_undo(error),
            })?;
        }
        let mut entry_ids = BTreeMap::new();
        for change in changes.iter().filter(|change| matches!(change.action, Action::Add(_))) {
            let id = directory.entry_id(&change.dn).await.map_err(require_undo)?;
            entry_ids.extend(id.map(|id| (normalize_account(&change.dn), hex::encode(id))));
        }
        let data = json!({
            "username": values.get("Username"),
            "password": values.get("Password"),
            "distinguished_names": changes.iter().map(|change| &change.dn).collect::<Vec<_>>(),
        });
        let account = LeasedAccount {
            server,
            url,
            entry_ids,
            ..LeasedAccount::new(role.deletion, values, outside.now, role.max_ttl)
        };
        let secret = json!(LeaseSecret::Account(account));
        let lease = NewLease { secret, ttl: role.ttl, max_ttl: role.max_ttl, renewable: true };
        Ok(ExternalResult { data: data.as_object().cloned(), lease: Some(lease), ..ExternalResult::default() })
    }

    pub async fn roll_back(self, outside: &mut ExternalContext<'_>) -> Result<()> {
        if self.may_repeat {
            log_kept_user(outside.mount, self.values.get("Username"));
            return Ok(());
        }
        let template = if self.role.rollback.is_empty() { &self.role.deletion } else { &self.role.rollback };
        let changes = self.values.render("rollback_ldif", template, &outside.runtime.entropy, outside.now)?;
        let deletes_entry = changes.iter().any(|change| change.action == Action::Delete);
        for (change, error) in apply_all(&mut Directory::open_for_revocation(outside).await?, changes).await?.refusals {
            if change.action == Action::Delete || !deletes_entry {
                return Err(error);
            }
            // The creation has usually failed at this same entry, so no retry would succeed.
            tracing::warn!(mount = outside.mount, %error, "could not undo a part of a failed creation, skipping it");
        }
        Ok(())
    }
}

impl LeasedAccount {
    /// Keeps the password only if the deletion needs it.
    pub fn new(deletion: String, mut values: AccountValues, issued: UnixTime, max_ttl: Duration) -> LeasedAccount {
        if !deletion.contains("Password") {
            values.0.remove("Password");
        }
        let (server, url, later_deletion, entry_ids) = Default::default();
        LeasedAccount { deletion, values, issued, max_ttl, server, url, later_deletion, entry_ids }
    }

    pub fn role_key(&self) -> String {
        names::storage_key(dynamic_role::ROLES, self.values.get("RoleName"))
    }

    /// Takes the role's last `deletion_ldif` if that still names the entries of this account. It may have moved on to other ones.
    pub async fn with_present_role(self, txn: &mut dyn MountTxn) -> Result<LeasedAccount> {
        let role = deleted_settings::load_present_or_deleted::<Role>(txn, &self.role_key()).await?;
        let Some(role) = role else { return Ok(self) };
        let own_entries = |template: &str| -> BTreeSet<String> {
            // No name of an entry to delete can be random.
            let changes = self.values.render("", template, &Entropy::seeded_u64(0), self.issued).unwrap_or_default();
            changes.iter().filter(|it| is_own_entry(it, &self.values)).map(|it| normalize_account(&it.dn)).collect()
        };
        let created = own_entries(&self.deletion);
        let fits = !created.is_empty() && created.is_subset(&own_entries(&role.deletion));
        Ok(match fits {
            true => LeasedAccount { deletion: role.deletion, ..self },
            false if role.deletion != self.deletion => LeasedAccount { later_deletion: role.deletion, ..self },
            false => self,
        })
    }

    /// See [`lowered_limit`]. As in Vault, the deletion of a role ends the renewals of its leases.
    pub async fn lowered_max_ttl(&self, txn: &mut dyn MountTxn) -> Result<Option<Duration>> {
        let role = dynamic_role::load(txn, self.values.get("RoleName")).await?;
        let role = role.ok_or_else(|| Error::invalid("cannot renew the lease, because its role was deleted"))?;
        Ok(lowered_limit(self.max_ttl, role.max_ttl))
    }

    pub async fn delete(self, outside: &mut ExternalContext<'_>) -> Result<()> {
        let render = |template| self.values.render("deletion_ldif", template, &outside.runtime.entropy, outside.now);
        let mut changes = render(&self.deletion)?;
        changes.extend(
            render(&self.later_deletion).into_iter().flatten().filter(|change| is_own_entry(change, &self.values)),
        );
        let directory = Directory::open_for_revocation(outside).await?;
        let present = self.delete_at(directory, changes.clone(), outside).await;
        let Some(mut former) = Directory::open_former(outside, &self.url).await? else { return present };
        // A replica refuses each change, also after it has got the deletion from the present directory.
        for change in changes.clone().iter().filter(|change| is_own_entry(change, &self.values)) {
            if former.has_entry(&change.dn).await? {
                return present.and(self.delete_at(former, changes, outside).await);
            }
        }
        present
    }

    async fn delete_at(
        &self,
        mut directory: Directory,
        changes: Vec<EntryChange>,
        outside: &mut ExternalContext<'_>,
    ) -> Result<()> {
        let Applied { mut refusals, redundant, misses_account } = apply_all(&mut directory, changes).await?;
        let mut moved = Vec::new();
        for change in redundant {
            if let Some(id) = self.entry_ids.get(&normalize_account(&change.dn)).and_then(|id| hex::decode(id).ok())
                && let Some(dn) = directory.find_moved_entry(&change.dn, &id).await?
            {
                moved.push(EntryChange { dn, ..change });
            }
        }
        refusals.extend(apply_all(&mut directory, moved.clone()).await?.refusals);
        if misses_account
            && moved.is_empty()
            && refusals.is_empty()
            && outside.now < self.issued.plus(REPLICATION_DELAY)
            && directory.server_name().await? != self.server
        {
            return Err(Error::Unavailable(
                "this LDAP server lacks the account, but may not have received it from the server that created it"
                    .into(),
            ));
        }
        // A directory keeps an entry that has children. The lease then stays, but the login ends.
        for (change, _) in &refusals {
            if change.action == Action::Delete
                && (is_own_entry(change, &self.values) || moved.contains(change))
                && let Err(error) = directory.discard_password(outside, &change.dn).await
            {
                tracing::warn!(entry = change.dn, %error, "could neither delete an entry nor change its password, will retry");
            }
        }
        refusals.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
    }
}

fn is_own_entry(change: &EntryChange, values: &AccountValues) -> bool {
    change.dn.to_lowercase().contains(&values.get("Username").to_lowercase())
}

struct Applied {
    refusals: Vec<(EntryChange, Error)>,
    /// The changes that had no effect.
    redundant: Vec<EntryChange>,
    /// Whether an entry to delete was missing, or nothing has changed.
    misses_account: bool,
}

/// Goes on after a refusal, so that as much access ends as possible.
async fn apply_all(directory: &mut Directory, changes: Vec<EntryChange>) -> Result<Applied> {
    let (mut refusals, mut redundant, mut has_changed) = (Vec::new(), Vec::new(), false);
    for change in changes {
        match directory.apply_again(&change).await {
            Ok(true) => has_changed = true,
            Ok(false) => redundant.push(change),
            Err(error @ Error::Invalid(_)) => refusals.push((change, error)),
            Err(error) => return Err(error),
        }
    }
    let misses_account = !has_changed || redundant.iter().any(|change| change.action == Action::Delete);
    Ok(Applied { refusals, redundant, misses_account })
}
