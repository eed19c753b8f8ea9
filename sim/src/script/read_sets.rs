//! The rule `complete-read-set`: a commit checks all that its request or job has read for it. The exceptions have their
//! reasons in the files `unchecked-reads.txt`.

use holdfast_base::records::namespace::{is_registry_key, split_namespace};
use holdfast_base::records::schema::{Kind, NAMES, prefix_end};
use holdfast_node::history;
use holdfast_raft::command::Batch;
use holdfast_raft::observer::ReadKeys;

/// Pairs of patterns, for a writer and for a class of keys.
pub struct ReviewedReads(Vec<(String, String)>);

impl ReviewedReads {
    /// Each line is `WRITER ...: CLASS ...`, and `*` stands for any text.
    pub fn parse(text: &str) -> ReviewedReads {
        let mut pairs = Vec::new();
        for (writers, classes) in
            text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(": "))
        {
            for writer in writers.split_whitespace() {
                pairs.extend(classes.split_whitespace().map(|class| (writer.to_string(), class.to_string())));
            }
        }
        ReviewedReads(pairs)
    }

    pub fn contains(&self, writer: &str, class: &str) -> bool {
        self.0.iter().any(|(writers, classes)| matches_pattern(classes, class) && matches_pattern(writers, writer))
    }
}

pub fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((head, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(tail) = text.strip_prefix(head) else { return false };
    (0..=tail.len()).filter_map(|at| tail.get(at..)).any(|tail| matches_pattern(rest, tail))
}

/// Returns whether the batch fails if the result of the read changes. Of a cached table, such as the mounts, a request
/// uses single records, so it must check one. Each mount that a lookup finds is also a read of its own.
pub fn is_checked(read: &ReadKeys, batch: &Batch) -> bool {
    let has_range = |from: &[u8], to: &[u8]| batch.ranges.iter().any(|range| *range.from <= *from && *to <= *range.to);
    match read {
        ReadKeys::Key(key) => batch.checks.iter().any(|check| check.key == *key) || has_range(key, key),
        ReadKeys::Range(from, to) => has_range(from, to),
        ReadKeys::Table(prefix) => {
            batch.checks.iter().any(|check| check.key.starts_with(prefix)) || has_range(prefix, &prefix_end(prefix))
        }
    }
}

pub fn has_key(read: &ReadKeys, key: &[u8]) -> bool {
    match read {
        ReadKeys::Key(own) => own == key,
        ReadKeys::Range(from, to) => (from.as_slice()..to.as_slice()).contains(&key),
        ReadKeys::Table(prefix) => key.starts_with(prefix),
    }
}

/// Returns the class of a read, such as `sys/policy`, `list:logical/roles` or `table:core/mounts`.
pub fn class_of(read: &ReadKeys) -> String {
    let (form, key) = match read {
        ReadKeys::Key(key) => ("", key),
        ReadKeys::Range(from, _) => ("list:", from),
        ReadKeys::Table(prefix) => ("table:", prefix),
    };
    let (kind, names) = split_key(key);
    let has_folders = ["logical", "core/settings", "core/pending", "registry"].contains(&kind);
    let folder = names.first().filter(|_| has_folders).map(|name| format!("/{name}"));
    format!("{form}{kind}{}", folder.unwrap_or_default())
}

/// Returns the name of a key's kind, and the names in its path up to the first one that may be random.
pub fn split_key(stored: &[u8]) -> (&'static str, Vec<String>) {
    let key = split_namespace(stored).1;
    let known = NAMES.iter().find(|(kind, _)| key.first() == Some(&(*kind as u8)));
    let (kind, path) = match known {
        // The namespace and the UUID of the mount come first.
        Some((Kind::Data, _)) if is_registry_key(stored) => ("registry", key.get(21..)),
        Some((Kind::Data, name)) => (*name, key.get(21..)),
        Some((_, name)) if key.iter().skip(1).all(u8::is_ascii_graphic) => (*name, key.get(1..)),
        Some((Kind::Setting | Kind::Pending, name)) => (*name, key.get(1..)),
        Some((_, name)) => (*name, None),
        None if stored.starts_with(&history::key()) => (history::NAME, None),
        None => ("registry", Some(&key[..])),
    };
    let is_word = |name: &&[u8]| {
        let is_plain = name.iter().all(|byte| byte.is_ascii_lowercase() || b"-_".contains(byte));
        is_plain && (2..=24).contains(&name.len()) && !name.starts_with(b"auth_")
    };
    // These two kinds have binary numbers below their folders.
    let depth = if ["registry", "core/pending"].contains(&kind) { 1 } else { usize::MAX };
    let names = path.unwrap_or_default().split(|byte| *byte == b'/').take_while(is_word).take(depth);
    (kind, names.map(|name| String::from_utf8_lossy(name).into_owned()).collect())
}

#[cfg(test)]
mod tests {
    use holdfast_base::records::schema::{key, mount_prefix};
    use holdfast_raft::command::KeyCheck;

    use super::*;

    #[test]
    fn a_read_needs_its_own_check() {
        let name = key(Kind::Policy, b"reader");
        let batch = Batch { checks: vec![KeyCheck { key: name.clone(), revision: 1 }], ..Batch::default() };
        let prefix = key(Kind::Policy, b"").to_vec();
        let reads = [
            ReadKeys::Key(name.to_vec()),
            ReadKeys::Table(prefix.clone()),
            ReadKeys::Key(key(Kind::Policy, b"writer").to_vec()),
            ReadKeys::Range(prefix.clone(), prefix_end(&prefix)),
        ];
        assert_eq!(reads.map(|read| is_checked(&read, &batch)), [true, true, false, false]);
    }

    #[test]
    fn an_exception_names_writers_and_classes() {
        let class = class_of(&ReadKeys::Key([mount_prefix(7, &[1; 16]), b"role/3f".to_vec()].concat()));
        let reviewed = ReviewedReads::parse("# why: because\npki/* ssh/sign: sys/policy logical/r*");
        assert_eq!(class, "logical/role");
        assert_eq!(
            ["pki/issue", "ssh/sign", "ssh/issue"].map(|writer| reviewed.contains(writer, &class)),
            [true, true, false]
        );
    }
}
