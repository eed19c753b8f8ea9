//! Replaces the key that encrypts new values: on request, by schedule, or after it has encrypted too many values.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Core;
use crate::jobs::gate::admits_rotation;
use holdfast_backend::logical::{Error, Request, Result};
use holdfast_base::limits;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::{plain, schema};
use holdfast_base::runtime::failpoint::{mark_if, plant};
use holdfast_base::telemetry::Metric;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::state::settings;
use holdfast_raft::barrier::BarrierTxn;

/// Writes a keyring with a new key. Each node uses the new keyring as soon as it applies the write.
pub(crate) async fn rotate(core: &Core, unsealed: &UnsealedKeys, txn: &mut BarrierTxn) -> Result<()> {
    let keyring_key = schema::key(schema::Kind::Keyring, b"");
    let root_key = schema::key(schema::Kind::RootKey, b"");
    let stored = txn.raw_txn().get(&root_key).await?;
    let stored = stored.ok_or_else(|| Error::Internal("the root key's record is missing".into()))?;
    let stored: plain::RootKey = codec::decode(&root_key, &stored.value)?;
    let present = txn.raw_txn().get(&keyring_key).await?;
    let present = present.map(|present| codec::decode::<plain::Keyring>(&keyring_key, &present.value)).transpose()?;
    // Another rotation was quicker. A keyring made from the older one would lose the key of that rotation, and with it
    // all values that the key has encrypted.
    let is_outdated = present.is_none_or(|present| present.active != unsealed.keyring.active());
    plant!("rotate-ignores-race", let is_outdated = false);
    if mark_if("rotated-twice", is_outdated) {
        return Err(Error::Conflict);
    }
    let (entropy, now) = (&core.runtime.entropy, core.runtime.clock.now());
    // The record of the root key does not change: nodes decrypt it with their present keyring, and the new keyring with
    // it.
    let (_, record) = holdfast_raft::barrier::rotate(&unsealed.keyring, &stored, entropy, now)?;
    txn.raw_txn().put_plain(keyring_key, codec::encode(&record));
    Ok(())
}

/// Returns how many values the key of this term has encrypted, as counted by `apply`.
pub(crate) async fn encryption_count(core: &Core, term: u32) -> Result<u64> {
    let key = schema::key(schema::Kind::SealedCount, &term.to_be_bytes());
    let Some(stored) = core.raft.state().get(&key).await? else { return Ok(0) };
    Ok(codec::decode::<plain::EncryptionCount>(&key, &stored.value)?.0)
}

pub(crate) async fn rotate_if_due(core: &Core, unsealed: &UnsealedKeys, term: u64) -> Result<()> {
    let sealed = encryption_count(core, unsealed.keyring.active()).await?;
    core.metrics.set(Metric::BarrierEncryptions, sealed as f64);
    let mut txn = core.state.begin_job(unsealed, NamespaceId::ROOT, term);
    let age = core.runtime.clock.now().abs_diff(unsealed.keyring.info().installed);
    // The limit of the cipher applies even if the schedule is disabled.
    let is_worn = sealed >= core.runtime.limits.key_uses;
    if is_worn || load_schedule(&mut txn).await?.is_due(age, sealed) && admits_rotation(core).await? {
        rotate(core, unsealed, &mut txn).await?;
        core.state.commit(txn).await?;
    }
    Ok(())
}

/// Schedule for the replacement of the encryption key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub enabled: bool,
    /// Maximum age of a key; zero means no limit.
    pub interval: Duration,
    pub max_operations: u64,
}

impl Record for Schedule {
    const NAME: &'static str = "setting";
}

impl Default for Schedule {
    fn default() -> Schedule {
        Schedule { enabled: true, interval: Duration::ZERO, max_operations: limits::KEY_USES }
    }
}

impl Schedule {
    /// Returns whether a key must be replaced, because of its age or because it has encrypted `sealed` values.
    pub(crate) fn is_due(&self, age: Duration, sealed: u64) -> bool {
        let by_age = !self.interval.is_zero() && age >= self.interval;
        self.enabled && (by_age || sealed >= self.max_operations)
    }

    /// Changes the fields that a request contains.
    pub(crate) fn apply_fields(&mut self, request: &Request) -> Result<()> {
        self.enabled = request.flag("enabled")?.unwrap_or(self.enabled);
        if let Some(interval) = request.duration("interval")? {
            if !interval.is_zero() && interval < INTERVAL_MIN {
                return Err(Error::invalid("interval must be greater or equal to 24h0m0s"));
            }
            self.interval = interval;
        }
        if let Some(operations) = request.integer("max_operations")? {
            let known = u64::try_from(operations).ok().filter(|operations| OPERATIONS.contains(operations));
            self.max_operations = known.ok_or_else(|| {
                let (least, most) = (OPERATIONS.start(), OPERATIONS.end());
                Error::invalid(format!("max_operations must be in the range [{least},{most}]"))
            })?;
        }
        Ok(())
    }
}

pub(crate) const INTERVAL_MIN: Duration = Duration::from_secs(24 * 3600);

/// Allowed values of `max_operations`, as in Vault. Above [`limits::KEY_USES`] they have no effect, because
/// that limit is reached first.
pub const OPERATIONS: std::ops::RangeInclusive<u64> = 1_000_000..=3_865_470_566;

pub const SETTING: &str = "rotate";

/// Reads the schedule in a transaction.
pub(crate) async fn load_schedule(txn: &mut BarrierTxn) -> Result<Schedule> {
    Ok(settings::get(txn, SETTING).await?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let schedule = Schedule { enabled: true, interval: Duration::from_secs(3600), max_operations: 300 };
        codec::assert_stored_as(&schedule, "0101901c00ac02");
    }
}
