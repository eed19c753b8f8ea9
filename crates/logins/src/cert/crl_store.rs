//! Stores the revocation lists of a mount, and keeps their content in memory.
//!
//! A list that fits into one log entry is one record in DER. A longer list is committed in parts first, and its record
//! names the parts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use x509_parser::prelude::X509Certificate;

use super::crl_der::Crl;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Call, MountTxn, json as record};
use holdfast_base::limits;
use holdfast_base::runtime::TaskLock;
use holdfast_base::runtime::UnixTime;

/// Folder of the lists by their names. A value is a list in DER, or [`CrlParts`].
pub(super) const LISTS: &str = "crl/";

/// Folder of the parts of long lists, as `ID/NUMBER`.
pub(super) const PARTS: &str = "crl-part/";

/// Storage key of a value that changes with each write of a list. It shows whether the lists in memory are still
/// current.
pub(super) const VERSION: &str = "crl-version";

/// Maximum number of lists of one mount, since all are read together.
pub(super) const LISTS_MAX: usize = 100;

/// Maximum size of a list in one record, in bytes. Its log entry also has some other data.
const RECORD_BYTES_MAX: usize = limits::ENTRY_BYTES_MAX - 64 * 1024;

const PART_BYTES: usize = 256 * 1024;

/// Name of the lists in the mount's memory.
const KEPT: &str = "crls";

/// The record of a long list.
#[derive(Serialize, Deserialize)]
struct CrlParts {
    id: String,
    count: usize,
}

impl CrlParts {
    /// Reads the record of a list; `None` if the record is the list itself, which begins with the tag of a sequence.
    fn from_record(stored: &[u8]) -> Result<Option<CrlParts>> {
        if stored.first() == Some(&0x30) { Ok(None) } else { record::decode(LISTS, stored).map(Some) }
    }

    fn part_key(&self, number: usize) -> String {
        format!("{PARTS}{}/{number}", self.id)
    }

    async fn load_and_join_parts(&self, txn: &mut dyn MountTxn) -> Result<Bytes> {
        let mut der = Vec::new();
        for number in 0..self.count {
            // Another request has replaced the list since its record was read.
            der.extend_from_slice(&txn.get(&self.part_key(number)).await?.ok_or(Error::Conflict)?);
        }
        Ok(der.into())
    }
}

/// All lists of a mount.
#[derive(Default)]
pub(super) struct CrlSet {
    pub version: String,
    pub by_name: BTreeMap<String, Crl>,
    /// Ids of the parts that belong to a list.
    part_ids: BTreeSet<String>,
}

/// Time for which a list that has ended still counts, so that a short outage of a CA stops no login.
const GRACE_SECONDS: i64 = 7 * 24 * 3600;

impl CrlSet {
    /// # Errors
    /// If all lists of a CA in the chain ended long ago, so that nobody knows what it has revoked.
    pub(super) fn check_current(&self, chain: &[Vec<u8>], now: UnixTime) -> Result<()> {
        let is_stale = |crl: &Crl| crl.ends.is_some_and(|ends| ends < now.seconds() - GRACE_SECONDS);
        for (name, stale) in self.by_name.iter().filter(|(_, crl)| is_stale(crl)) {
            for (_, certificate) in chain.iter().filter_map(|der| x509_parser::parse_x509_certificate(der).ok()) {
                let mut own = self.by_name.values().filter(|crl| crl.has_issuer_of(&certificate));
                if stale.has_issuer_of(&certificate) && own.all(is_stale) {
                    return Err(Error::invalid(format!(
                        "the revocation list {name:?} ended over seven days ago: an operator must replace or delete it"
                    )));
                }
            }
        }
        Ok(())
    }

    /// Whether any list revokes the certificate.
    pub(super) fn is_revoked(&self, certificate: &X509Certificate<'_>) -> bool {
        self.by_name.values().any(|crl| crl.revokes(certificate))
    }
}

/// The mount's lists: from memory, unless a list was written since they were read.
pub(super) async fn load_all(call: &mut Call<'_>) -> Result<Arc<CrlSet>> {
    let Some(version) = call.txn.get(VERSION).await? else { return Ok(Arc::default()) };
    let version = String::from_utf8_lossy(&version).into_owned();
    // One login reads the lists and the others wait, so that there is only one copy in memory.
    let kept = call.kept.get_or_default::<TaskLock<Arc<CrlSet>>>(KEPT);
    let mut kept = kept.lock().await;
    if kept.version == version {
        return Ok(Arc::clone(&kept));
    }
    *kept = Arc::default();
    call.kept.release(KEPT);
    let (mut lists, mut bytes) = (CrlSet { version, ..CrlSet::default() }, 0);
    // An earlier release may have stored more than the maximum.
    for name in call.txn.list(LISTS, "", usize::MAX).await? {
        let Some(mut der) = call.txn.get(&format!("{LISTS}{name}")).await? else { continue };
        if let Some(parts) = CrlParts::from_record(&der)? {
            der = parts.load_and_join_parts(call.txn).await?;
            lists.part_ids.insert(parts.id);
        }
        bytes += der.len();
        call.kept.reserve(KEPT, bytes)?;
        let crl = call.offload.compute(der.len(), move || Crl::parse(&der)).await;
        let crl = crl.map_err(|error| Error::Internal(format!("cannot read the revocation list {name:?}: {error}")))?;
        lists.by_name.insert(name, crl);
    }
    *kept = Arc::new(lists);
    Ok(Arc::clone(&kept))
}

/// Returns the stored encoding of a list that [`load_all`] has returned.
pub(super) async fn load_der(txn: &mut dyn MountTxn, name: &str) -> Result<Bytes> {
    let stored = txn.get(&format!("{LISTS}{name}")).await?.ok_or(Error::Conflict)?;
    match CrlParts::from_record(&stored)? {
        Some(parts) => parts.load_and_join_parts(txn).await,
        None => Ok(stored),
    }
}

/// Refuses a new list if the mount has the maximum.
pub(super) async fn check_room(txn: &mut dyn MountTxn, name: &str) -> Result<()> {
    // The names do not join the read set, but the version changes with them.
    txn.get(VERSION).await?;
    let is_new = txn.get(&format!("{LISTS}{name}")).await?.is_none();
    if is_new && txn.list(LISTS, "", LISTS_MAX).await?.len() == LISTS_MAX {
        return Err(Error::invalid(format!("the mount already has the maximum of {LISTS_MAX} lists")));
    }
    Ok(())
}

/// Creates or replaces a list.
pub(super) async fn put(call: &mut Call<'_>, name: &str, der: Bytes) -> Result<()> {
    delete(call, name).await?;
    let key = format!("{LISTS}{name}");
    if der.len() <= RECORD_BYTES_MAX {
        call.txn.put(&key, &der);
        return Ok(());
    }
    let parts = CrlParts { id: call.entropy.uuid(), count: der.len().div_ceil(PART_BYTES) };
    for (number, part) in der.chunks(PART_BYTES).enumerate() {
        call.txn.put_ahead(&parts.part_key(number), part);
    }
    record::put(call.txn, &key, &parts);
    Ok(())
}

/// Deletes a list, which may be absent.
pub(super) async fn delete(call: &mut Call<'_>, name: &str) -> Result<()> {
    let key = format!("{LISTS}{name}");
    if let Some(stored) = call.txn.get(&key).await?
        && let Some(parts) = CrlParts::from_record(&stored)?
    {
        (0..parts.count).for_each(|number| call.txn.delete(&parts.part_key(number)));
    }
    call.txn.delete(&key);
    bump_version(call).await
}

/// Deletes the parts of one list whose write has failed. A write that is still under way conflicts, and runs again.
pub(super) async fn delete_unused_parts(call: &mut Call<'_>, lists: &CrlSet) -> Result<()> {
    let folders = call.txn.list(PARTS, "", LISTS_MAX + 1).await?;
    let Some(unused) = folders.iter().find(|id| !lists.part_ids.contains(id.trim_end_matches('/'))) else {
        return Ok(());
    };
    let folder = format!("{PARTS}{unused}");
    for number in call.txn.list(&folder, "", limits::LIST_PAGE).await? {
        call.txn.delete(&format!("{folder}{number}"));
    }
    bump_version(call).await
}

/// Reads the version before it changes it, so that two changes of the lists conflict.
async fn bump_version(call: &mut Call<'_>) -> Result<()> {
    call.txn.get(VERSION).await?;
    call.txn.put(VERSION, call.entropy.uuid().as_bytes());
    Ok(())
}
