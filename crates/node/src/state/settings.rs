//! Settings of the whole cluster that can change while it runs: one record for each, by name.

use bytes::Bytes;
use holdfast_backend::logical::Result;
use holdfast_backend::rollback::RecordClass::{Data, Operations, Outside};
use holdfast_backend::rollback::{RecordClasses, find_class};
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::schema;
use holdfast_raft::barrier::BarrierTxn;

/// What a rollback does with each setting. A debug build refuses to store other names.
pub const CLASSES: RecordClasses = &[
    (schema::AUTOPILOT, Operations),
    (schema::SUFFRAGES, Operations),
    (schema::VERSIONS, Operations),
    ("snapshot-auto/", Operations),
    ("audit-devices", Operations),
    ("audit-headers", Operations),
    ("imported-audit-salts", Operations),
    ("batch-token-key", Operations),
    ("batch-token-issuers", Operations),
    ("imported-token-keys", Operations),
    ("rotate", Operations),
    ("unseal-shares-backup", Operations),
    ("lockouts", Operations),
    ("revoke-prefix-fence", Operations),
    ("revoke-prefix-logins/", Outside),
    ("revoke-prefix/", Data),
    ("cors", Data),
    ("policy-defaults", Data),
    ("ui-headers", Data),
    ("quotas", Data),
    ("rate-limit/", Data),
    ("lease-count/", Data),
    ("password-policy/", Data),
    ("password-source/", Data),
];

pub fn key(name: &str) -> Bytes {
    schema::key(schema::Kind::Setting, name.as_bytes())
}

/// Returns a setting; `None` if it is not set.
pub async fn get<T: Record>(txn: &mut BarrierTxn, name: &str) -> Result<Option<T>> {
    let key = key(name);
    let stored = txn.get(&key).await?;
    Ok(stored.map(|bytes| codec::decode(&key, &bytes)).transpose()?)
}

pub fn put<T: Record>(txn: &mut BarrierTxn, name: &str, value: &T) {
    debug_assert!(find_class(CLASSES, name).is_some(), "the setting {name:?} has no class");
    txn.put_record(key(name), value);
}

/// Deletes a setting, if it exists.
pub fn delete(txn: &mut BarrierTxn, name: &str) {
    txn.delete(key(name));
}
