//! The latest versions of each policy, written in the commit that changes it. They outlive the policy for a while.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::policies::{self, StoredPolicy};
use super::settings;
use holdfast_backend::logical::Result;
use holdfast_backend::token::Entry;
use holdfast_base::records::codec::{self, Record};
use holdfast_base::records::schema::{self, POLICY_HISTORY};
use holdfast_base::runtime::UnixTime;
use holdfast_raft::barrier::BarrierTxn;

/// Nodes of earlier versions change policies without a trace here.
pub const CLUSTER_VERSION: u32 = 8;

pub const VERSIONS_KEPT: usize = 20;

/// The history of a deleted policy stays at least this long. Each later deletion removes two older ones.
pub const KEPT_AFTER_DELETION: Duration = Duration::from_secs(90 * 24 * 3600);

/// Ends the name in a key, which no name contains. So without a name, it begins the index of deletions by time.
const SEPARATOR: char = '\0';

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyVersion {
    pub time: UnixTime,
    /// The display name of the token; empty for an expiry, and for a version from before the history.
    pub author: String,
    pub entity_id: String,
    /// `None` for a deletion.
    pub content: Option<PolicyContent>,
    /// For a deletion: whether the policy had `cas_required`, which a rollback brings back.
    pub had_cas_required: bool,
}

/// All that decides about the rights that a policy gives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyContent {
    pub text: String,
    pub expires: Option<UnixTime>,
    pub slashes_in_templates: bool,
    pub wildcards_in_templates: bool,
}

impl Record for PolicyVersion {
    const NAME: &'static str = "version of a policy";

    fn required_version(&self) -> u32 {
        CLUSTER_VERSION
    }
}

impl PolicyVersion {
    /// `policy` is `None` for a deletion.
    pub fn new(policy: Option<&StoredPolicy>, time: UnixTime, author: Option<&Entry>) -> PolicyVersion {
        let content = policy.map(|policy| PolicyContent {
            text: policy.text.clone(),
            expires: policy.expires,
            slashes_in_templates: policy.slashes_in_templates,
            wildcards_in_templates: policy.wildcards_in_templates,
        });
        let (author, entity_id) = author.map(|it| (it.display_name.clone(), it.entity_id.clone())).unwrap_or_default();
        PolicyVersion { time, author, entity_id, content, had_cas_required: false }
    }

    /// Returns the number and the only known version of a policy that has no history yet.
    pub fn first(policy: &StoredPolicy) -> (u64, PolicyVersion) {
        (policy.version.max(1), PolicyVersion::new(Some(policy), policy.modified, None))
    }
}

fn prefix(name: &str) -> Bytes {
    settings::key(&format!("{POLICY_HISTORY}{name}{SEPARATOR}"))
}

fn key(name: &str, number: u64) -> Bytes {
    [&prefix(name)[..], format!("{number:020}").as_bytes()].concat().into()
}

fn deletion_key(time: UnixTime, name: &str) -> Bytes {
    [&prefix("")[..], format!("{:020}{name}", time.0.max(0)).as_bytes()].concat().into()
}

/// Returns the beginning of the keys of deletions, and the name in one of them.
pub fn deletions() -> (Bytes, fn(&[u8]) -> String) {
    (prefix(""), |key| {
        String::from_utf8_lossy(key.get(deletion_key(UnixTime(0), "").len()..).unwrap_or_default()).into()
    })
}

/// Returns the numbers of the kept versions, in rising order.
pub async fn numbers(txn: &mut BarrierTxn, name: &str) -> Result<Vec<u64>> {
    let prefix = prefix(name);
    let keys = txn.scan_keys(&prefix, &schema::prefix_end(&prefix), VERSIONS_KEPT as u32 + 1).await?;
    Ok(keys.iter().filter_map(|key| std::str::from_utf8(key.get(prefix.len()..)?).ok()?.parse().ok()).collect())
}

pub async fn get(txn: &mut BarrierTxn, name: &str, number: u64) -> Result<Option<PolicyVersion>> {
    let key = key(name, number);
    Ok(txn.get(&key).await?.map(|stored| codec::decode(&key, &stored)).transpose()?)
}

/// Adds the version that replaces `old`. A write that changes nothing adds none, so that it pushes no other one out.
pub async fn add(txn: &mut BarrierTxn, name: &str, old: Option<&StoredPolicy>, new: &PolicyVersion) -> Result<()> {
    let first = old.map(PolicyVersion::first);
    if first.as_ref().is_some_and(|(_, first)| first.content == new.content) {
        return Ok(());
    }
    let mut numbers = numbers(txn, name).await?;
    if let Some((number, first)) = first.filter(|_| numbers.is_empty()) {
        txn.put_record(key(name, number), &first);
        numbers.push(number);
    }
    // The number equals the policy's own version, unless the policy was deleted before.
    let number = numbers.last().map_or(0, |last| *last).max(old.map_or(0, |old| old.version)) + 1;
    let had_cas_required = new.content.is_none() && old.is_some_and(|old| old.cas_required);
    txn.put_record(key(name, number), &PolicyVersion { had_cas_required, ..new.clone() });
    for outdated in numbers.iter().rev().skip(VERSIONS_KEPT - 1) {
        txn.delete(key(name, *outdated));
    }
    if new.content.is_none() {
        txn.put(deletion_key(new.time, name), b"");
    }
    Ok(())
}

/// Removes the histories of two policies that were deleted long before `now`. Call it before [`add`].
pub async fn prune(txn: &mut BarrierTxn, now: UnixTime) -> Result<()> {
    let ((from, name_of), until) = (deletions(), UnixTime(now.0 - KEPT_AFTER_DELETION.as_nanos() as i64));
    for index in txn.scan_keys(&from, &deletion_key(until, ""), 2).await? {
        let name = name_of(&index);
        txn.delete(index);
        let numbers = numbers(txn, &name).await?;
        let Some(last) = numbers.last() else { continue };
        let is_old = get(txn, &name, *last).await?.is_some_and(|last| last.content.is_none() && last.time < until);
        if is_old && txn.get(&policies::key(&name)).await?.is_none() {
            numbers.into_iter().for_each(|number| txn.delete(key(&name, number)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_raft::barrier::testing::Store;

    #[test]
    fn golden_bytes() {
        let policy = StoredPolicy { expires: Some(UnixTime(2)), ..StoredPolicy::new("p", "#", UnixTime(1)) };
        let author = Entry { display_name: "a".into(), entity_id: "e".into(), ..Entry::default() };
        codec::assert_stored_as(
            &PolicyVersion::new(Some(&policy), UnixTime(1), Some(&author)),
            "0102016101650101230104000000",
        );
    }

    #[tokio::test]
    async fn only_the_histories_of_long_deleted_policies_are_pruned() {
        let (mut store, start) = (Store::new().await, UnixTime(1));
        let later = start.plus(KEPT_AFTER_DELETION);
        for (name, time) in [("old", start), ("again", start), ("again", later)] {
            let (mut txn, policy) = (store.begin(), StoredPolicy::new(name, "#", time));
            add(&mut txn, name, Some(&policy), &PolicyVersion::new(None, time, None)).await.unwrap();
            store.commit(txn).await;
        }
        for (now, expected) in [(later, [2, 3]), (later.plus(Duration::from_secs(1)), [0, 3])] {
            let mut txn = store.begin();
            prune(&mut txn, now).await.unwrap();
            store.commit(txn).await;
            for (name, count) in ["old", "again"].into_iter().zip(expected) {
                assert_eq!(numbers(&mut store.begin(), name).await.unwrap().len(), count, "{name}");
            }
        }
    }
}
