//! Finds the policies whose rules may concern a path, an entity or an auth method, without reading the others.

use std::collections::BTreeSet;

use super::policies::StoredPolicy;
use super::reference_cursor;
use holdfast_backend::logical::Result;
use holdfast_backend::policy::{PathRule, Policy, name, parse};
use holdfast_backend::reference_index::ReferenceIndex;
use holdfast_base::records::{codec, schema};
use holdfast_raft::barrier::BarrierTxn;

pub const INDEX: ReferenceIndex = ReferenceIndex {
    records: "\x42",
    entries: "\x50policy-references/",
    targets: |stored| targets(&codec::decode(b"", stored).ok()?),
};

/// Jobs parse a page of policies at a time. So each search returns the longer ones.
const PARSED_BYTES_MAX: usize = 16 * 1024;

/// The most keys that a transaction can check in one range.
const NAMES_MAX: u32 = 65_536;

/// These segments come before the name of a mount, or of its namespace.
const API_SEGMENTS: [&str; 4] = ["", "sys", "mounts", "auth"];

/// Length of a UUID.
const ID_BYTES_MIN: usize = 36;

const ANY_FOLDER: &str = "any";
const IDENTITY_TEMPLATE: &str = "template";
const ACCESSOR: &str = "accessor";

/// The rules that a search must find. It may find others too.
#[derive(Clone, Copy)]
pub enum Topic<'a> {
    /// Rules that can match below this folder, also after `sys/` or `sys/mounts/`. A grant on `*` does not count.
    Folder(&'a str),
    /// Rules with this segment.
    Id(&'a str),
    /// Restrictions with a template of an entity or a group.
    IdentityTemplate,
    /// Restrictions with the accessor of any auth method.
    Accessor,
}

impl Topic<'_> {
    /// Returns `None` if any policy may have such rules.
    fn targets(self) -> Option<Vec<String>> {
        match self {
            Topic::Folder(path) => Some(vec![folder_target(path)?, ANY_FOLDER.into()]),
            Topic::Id(id) => Some(vec![id_target(id)?]),
            Topic::IdentityTemplate => Some(vec![IDENTITY_TEMPLATE.into()]),
            Topic::Accessor => Some(vec![ACCESSOR.into()]),
        }
    }
}

/// Returns the names of all policies with rules on these topics, and of some others, which may not exist. Returns `None` if
/// the caller must read all policies. `txn` must be new.
pub async fn find_names(txn: &mut BarrierTxn, topics: &[Topic<'_>]) -> Result<Option<BTreeSet<String>>> {
    let Some(targets) = topics.iter().map(|topic| topic.targets()).collect::<Option<Vec<_>>>() else { return Ok(None) };
    if !reference_cursor::is_complete(txn).await? {
        return Ok(None);
    }
    let mut names = BTreeSet::from([name::DEFAULT.to_string()]);
    for folder in BTreeSet::from_iter(targets.iter().flatten().flat_map(|target| INDEX.entry_folders(target))) {
        let keys = txn.scan_keys(folder.as_bytes(), &schema::prefix_end(folder.as_bytes()), NAMES_MAX).await?;
        if keys.len() == NAMES_MAX as usize {
            return Ok(None);
        }
        names.extend(keys.iter().map(|key| String::from_utf8_lossy(&key[folder.len()..]).into_owned()));
    }
    // A concurrent write may have moved a policy into a folder that was already listed.
    Ok((!txn.raw_txn().has_outdated_range().await?).then_some(names))
}

/// Updates [`INDEX`] for a policy that the transaction writes or deletes.
pub fn update_references(txn: &mut BarrierTxn, old: Option<&StoredPolicy>, new: Option<&StoredPolicy>) {
    let entries = |policy: &StoredPolicy| Vec::from_iter(INDEX.entry_keys(&policy.name, &policy.encode()));
    old.into_iter().flat_map(entries).for_each(|entry| txn.delete(entry.into()));
    new.into_iter().flat_map(entries).for_each(|entry| txn.put(entry.into(), b""));
}

fn targets(policy: &StoredPolicy) -> Option<Vec<String>> {
    // Each namespace begins with this policy, so each search returns it.
    if policy.name == name::DEFAULT {
        return Some(Vec::new());
    }
    if policy.text.len() > PARSED_BYTES_MAX {
        return None;
    }
    let rules = Policy::parse_stored(&policy.name, &policy.text).ok()?.rules;
    Some(BTreeSet::from_iter(rules.iter().flat_map(targets_of_rule)).into_iter().collect())
}

fn targets_of_rule(rule: &PathRule) -> Vec<String> {
    let (path, is_restricting) = (rule.path.as_str(), parse::is_restricting(rule));
    let mut targets = Vec::from_iter(path.split('/').filter_map(id_target));
    targets.extend(folder_target(path).filter(|_| is_restricting || path != "*"));
    for (text, target) in [("identity.", IDENTITY_TEMPLATE), ("auth_", ACCESSOR)] {
        targets.extend((is_restricting && path.contains(text)).then(|| target.to_string()));
    }
    targets
}

/// Stands for the first segment that can name a mount or a namespace.
fn folder_target(path: &str) -> Option<String> {
    let path = path.to_lowercase();
    let name = path.split('/').find(|segment| !API_SEGMENTS.contains(segment))?;
    Some(if name.contains(['*', '+', '{']) { ANY_FOLDER.into() } else { short_hash(name) })
}

fn id_target(segment: &str) -> Option<String> {
    (segment.len() >= ID_BYTES_MIN).then(|| short_hash(&segment.to_lowercase()))
}

/// Storage keys are not encrypted, and the texts of policies are.
fn short_hash(segment: &str) -> String {
    hex::encode(&blake3::hash(segment.as_bytes()).as_bytes()[..3])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{policies, settings};
    use holdfast_base::runtime::UnixTime;

    #[test]
    fn the_index_has_the_keys_of_the_schema() {
        assert_eq!(INDEX.records, policies::key(""));
        assert_eq!(INDEX.entries, settings::key(schema::POLICY_REFERENCES));
    }

    #[test]
    fn a_topic_finds_its_rules() {
        const ID: &str = "0b5a3f0e-5d0c-4b8e-9c55-0123456789ab";
        let by_id = format!("kv/{ID}/*");
        for (topic, capability, path, is_found) in [
            (Topic::Folder("kv/"), "read", "kv/a", true),
            (Topic::Folder("kv/"), "read", "sys/mounts/kv/tune", true),
            (Topic::Folder("kv/"), "read", "+/a", true),
            (Topic::Folder("kv/"), "read", "k*", true),
            (Topic::Folder("kv/"), "read", "{{identity.entity.name}}/a", true),
            (Topic::Folder("kv/"), "deny", "*", true),
            (Topic::Folder("kv/"), "read", "*", false),
            (Topic::Folder("kv/"), "deny", "other/kv/*", false),
            (Topic::Folder("auth/ldap/"), "read", "sys/auth/ldap", true),
            (Topic::Folder("auth/ldap/"), "read", "auth/+/login", true),
            (Topic::Folder("auth/ldap/"), "read", "auth/token/create", false),
            (Topic::Folder("mounts/"), "read", "mounts/a", true),
            (Topic::Folder("identity/"), "deny", "Identity/entity/name/ann", true),
            (Topic::Id(ID), "read", by_id.as_str(), true),
            (Topic::IdentityTemplate, "deny", "kv/{{identity.entity.name}}", true),
            (Topic::IdentityTemplate, "read", "kv/{{identity.entity.name}}", false),
            (Topic::Accessor, "deny", "kv/{{identity.entity.aliases.auth_ldap_1.name}}", true),
        ] {
            let text = format!(r#"path "{path}" {{ capabilities = ["{capability}"] }}"#);
            let own = targets(&StoredPolicy::new("p", &text, UnixTime(0))).unwrap();
            let found = topic.targets().is_none_or(|wanted| wanted.iter().any(|target| own.contains(target)));
            assert_eq!(found, is_found, "{text}");
        }
    }
}
