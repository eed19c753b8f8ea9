//! Imports the users who are locked out after failed logins. Each lockout ends when it would have ended before.

use super::Conversion;
use super::mounts::MountTable;
use holdfast_backend::import::{ImportError, ImportResult, decompress};
use holdfast_base::runtime::UnixTime;
use holdfast_config::lockout::Lockouts;
use holdfast_core::request::lockout::StoredLockouts;
use holdfast_node::identity::alias::normalize_alias_name;

impl Conversion<'_> {
    /// `configured` has the stanzas of the old configuration.
    pub(super) fn import_lockouts(
        &mut self,
        mounts: &MountTable,
        configured: &Lockouts,
        lockouts: &mut StoredLockouts,
    ) -> ImportResult<()> {
        let child = Some(&self.namespace.record).filter(|record| !record.id().is_root());
        self.for_each("core/login/lockedUsers/", "sys/locked-users/", |_, key, stored| {
            // Only Vault puts the namespace before the accessor.
            let (accessor, name) = key.strip_prefix("root/").unwrap_or(key).split_once('/').unwrap_or_default();
            let Some(mount) = mounts.records().find(|mount| mount.accessor == accessor) else { return Ok(()) };
            let seconds: i64 = serde_json::from_slice(&decompress(stored)?)
                .map_err(|_| ImportError::unusable("the lockout has no time: the user can log in again"))?;
            let name = normalize_alias_name(accessor, name);
            match lockouts.add_in(child, mount, configured, &name, UnixTime(seconds.saturating_mul(1_000_000_000))) {
                true => Ok(()),
                false => Err(ImportError::unusable("too many users are locked out: this one can log in again")),
            }
        })
    }
}
