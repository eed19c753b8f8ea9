//! Finds the records of a folder that refer to a target, such as the clients of a key, without reading the other records.
//!
//! An entry is an empty record at `TARGET/NAME`. Releases before cluster version 8 and imports write no entries, so a job of
//! the core adds them, and searches read the whole folder until it has finished. An entry may be outdated, so searches check
//! each record. Storage keys are not encrypted: a target must be no secret.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::MountTxn;
use crate::logical::Result;

/// Stands for any target. It is the only entry of a record that cannot be read, or whose entries might not fit into a commit.
const ANY_TARGET: &str = "%/";

/// The pages of a search grow: most searches end early, and each page takes room in the read set.
const PAGES: RangeInclusive<u32> = 8..=4096;

const TARGETS_MAX: usize = 32;
const TARGET_BYTES_MAX: usize = 256;

#[derive(Clone, Copy)]
pub struct ReferenceIndex {
    /// The folder of the records.
    pub records: &'static str,
    /// The folder of the entries.
    pub entries: &'static str,
    /// Returns the targets of a stored record; `None` if it cannot be read.
    pub targets: fn(&[u8]) -> Option<Vec<String>>,
}

impl ReferenceIndex {
    /// Writes a record, or deletes it for `None`, together with its entries.
    pub async fn store(&self, txn: &mut dyn MountTxn, name: &str, record: Option<&[u8]>) -> Result<()> {
        let key = format!("{}{name}", self.records);
        if let Some(old) = txn.get(&key).await? {
            self.entry_keys(name, &old).for_each(|entry| txn.delete(&entry));
        }
        match record {
            // Unchanged entries are written too, so that the commit of a concurrent search fails.
            Some(record) => {
                self.entry_keys(name, record).for_each(|entry| txn.put(&entry, b""));
                txn.put(&key, record);
            }
            None => txn.delete(&key),
        }
        Ok(())
    }

    /// Returns the keys of a record's entries.
    pub fn entry_keys(&self, name: &str, record: &[u8]) -> impl Iterator<Item = String> {
        let fits = |targets: &Vec<String>| {
            targets.len() <= TARGETS_MAX && targets.iter().all(|target| target.len() <= TARGET_BYTES_MAX)
        };
        let folders = match (self.targets)(record).filter(fits) {
            Some(targets) => targets.iter().map(|target| folder_of(target)).collect(),
            None => vec![ANY_TARGET.to_string()],
        };
        folders.into_iter().map(move |folder| format!("{}{folder}{name}", self.entries))
    }

    /// Returns the folders with the entries of all records that may refer to `target`.
    pub fn entry_folders(&self, target: &str) -> [String; 2] {
        [folder_of(target).as_str(), ANY_TARGET].map(|folder| format!("{}{folder}", self.entries))
    }

    /// Calls `visit` with the name and the bytes of each record that refers to `target` or cannot be read, until it returns
    /// false. The commit fails if another request changes such a record, or adds one.
    pub async fn for_each(
        &self,
        txn: &mut dyn MountTxn,
        target: &str,
        mut visit: impl FnMut(String, &[u8]) -> Result<bool> + Send,
    ) -> Result<()> {
        let folders = match txn.has_complete_indexes().await? {
            true => self.entry_folders(target).to_vec(),
            false => vec![self.records.to_string()],
        };
        let mut seen = BTreeSet::new();
        for folder in folders {
            let (mut next, mut page) = (Some(String::new()), *PAGES.start());
            while let Some(after) = next {
                let names = txn.scan_checked(&folder, &after, page).await?;
                (next, page) = (names.get(page as usize - 1).cloned(), (8 * page).min(*PAGES.end()));
                for name in names {
                    if seen.insert(name.clone())
                        && let Some(record) = self.peek(txn, &name).await?
                        && (self.targets)(&record).is_none_or(|targets| targets.iter().any(|own| own == target))
                        && !visit(name, &record)?
                    {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the targets that begin with `start`, and to which a record refers. Each costs one record. Nothing joins the
    /// read set.
    pub async fn targets_in_use(&self, txn: &mut dyn MountTxn, start: &str) -> Result<BTreeSet<String>> {
        let targets_of = |record: Option<Bytes>| record.and_then(|record| (self.targets)(&record)).unwrap_or_default();
        let (is_complete, mut found) = (txn.has_complete_indexes().await?, BTreeSet::new());
        let unsorted = if is_complete { format!("{}{ANY_TARGET}", self.entries) } else { self.records.to_string() };
        for name in txn.scan(&unsorted, "", usize::MAX).await? {
            found.extend(targets_of(self.peek(txn, &name).await?));
        }
        let mut after = escape(start);
        while is_complete
            && let Some(entry) = txn.scan(self.entries, &after, 1).await?.pop()
            && let Some((folder, name)) = entry.split_once('/').filter(|(folder, _)| folder.starts_with(&escape(start)))
        {
            let target = targets_of(self.peek(txn, name).await?).into_iter().find(|target| escape(target) == folder);
            // `0` follows the slash, so this skips the other records of the target.
            after = if target.is_some() { format!("{folder}0") } else { entry.clone() };
            found.extend(target);
        }
        found.retain(|target| target.starts_with(start));
        Ok(found)
    }

    /// Writes the entries of at most `page` records after the name `after`. Returns the names of these records. Requests
    /// write the entries of their own changes, so the records stay out of the read set.
    pub async fn add_page(&self, txn: &mut dyn MountTxn, after: &str, page: usize) -> Result<Vec<String>> {
        let records = txn.records(self.records, after, page).await?;
        for (name, record) in &records {
            self.entry_keys(name, record).for_each(|entry| txn.put(&entry, b""));
        }
        Ok(records.into_iter().map(|(name, _)| name).collect())
    }

    async fn peek(&self, txn: &mut dyn MountTxn, name: &str) -> Result<Option<Bytes>> {
        txn.peek(&format!("{}{name}", self.records)).await
    }
}

fn escape(target: &str) -> String {
    target.replace('%', "%25").replace('/', "%2f")
}

fn folder_of(target: &str) -> String {
    escape(target) + "/"
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::BoxResult;
    use crate::testing::MemTxn;

    const INDEX: ReferenceIndex = ReferenceIndex {
        records: "records/",
        entries: "entries/",
        targets: |record| Some(std::str::from_utf8(record).ok()?.split(' ').map(String::from).collect()),
    };

    #[derive(Default)]
    struct Mount {
        data: MemTxn,
        is_complete: bool,
        reads: usize,
    }

    impl MountTxn for Mount {
        fn get<'a>(&'a mut self, key: &'a str) -> BoxResult<'a, Option<Bytes>> {
            self.reads += 1;
            self.data.get(key)
        }

        fn put(&mut self, key: &str, value: &[u8]) {
            self.data.put(key, value);
        }

        fn delete(&mut self, key: &str) {
            self.data.delete(key);
        }

        fn list<'a>(&'a mut self, prefix: &'a str, after: &'a str, limit: usize) -> BoxResult<'a, Vec<String>> {
            self.data.list(prefix, after, limit)
        }

        fn password_policy<'a>(&'a mut self, name: &'a str) -> BoxResult<'a, Option<String>> {
            self.data.password_policy(name)
        }

        fn has_complete_indexes(&mut self) -> BoxResult<'_, bool> {
            Box::pin(std::future::ready(Ok(self.is_complete)))
        }
    }

    fn run<T>(work: impl Future<Output = Result<T>>) -> T {
        work.now_or_never().unwrap().unwrap()
    }

    fn users(mount: &mut Mount, target: &str) -> Vec<String> {
        let mut names = Vec::new();
        run(INDEX.for_each(mount, target, |name, _| {
            names.push(name);
            Ok(true)
        }));
        names
    }

    #[test]
    fn searches_are_right_before_and_after_old_records_are_indexed() {
        let mount = &mut Mount::default();
        let many = "k:many ".repeat(TARGETS_MAX) + "k:a";
        for (name, record) in [("1", "k:stale"), ("2", "k:a other"), ("3", "k:a/b"), ("4", &many), ("5", "k:gone")] {
            run(INDEX.store(mount, name, Some(record.as_bytes())));
        }
        run(INDEX.store(mount, "5", None));
        // An earlier release writes no entries.
        mount.put("records/1", b"k:a");
        mount.put("records/6", b"k:old");
        for is_complete in [false, true] {
            mount.is_complete = is_complete;
            assert_eq!(users(mount, "k:a"), ["1", "2", "4"]);
            assert_eq!(users(mount, "k:old"), ["6"]);
            assert!(users(mount, "k:stale").is_empty() && users(mount, "k:gone").is_empty());
            assert_eq!(Vec::from_iter(run(INDEX.targets_in_use(mount, "k:"))), ["k:a", "k:a/b", "k:many", "k:old"]);
            assert_eq!(run(INDEX.add_page(mount, "", 2)), ["1", "2"]);
            assert_eq!(run(INDEX.add_page(mount, "2", 9)), ["3", "4", "6"]);
        }
    }

    #[test]
    fn a_search_reads_no_other_records() {
        let mount = &mut Mount { is_complete: true, ..Mount::default() };
        (0..100).for_each(|number| run(INDEX.store(mount, &number.to_string(), Some(b"common"))));
        run(INDEX.store(mount, "7", Some(b"rare")));
        mount.reads = 0;
        assert_eq!(users(mount, "rare"), ["7"]);
        assert_eq!(run(INDEX.targets_in_use(mount, "")).len(), 2);
        assert_eq!(mount.reads, 3);
        assert_eq!(users(mount, "common").len(), 99);
    }
}
