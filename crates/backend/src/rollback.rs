//! The classes of a mount's records. They decide what a rollback takes from the backup, and what from the present state.
//!
//! The rule: the backup decides every setting and credential. The present may only add a fact that grants nothing, such as a
//! key version, or take a credential away. No record mixes a credential of one side with rights of the other.
//!
//! A backend lists its keys in [`Backend::record_classes`](crate::Backend::record_classes). The merge begins with the
//! backup's records, so a class describes only the difference from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::creation_times::{CreationTimes, DiscardedPeriods};
use crate::logical::Result;
use crate::{MountCache, MountTxn, json};
use holdfast_base::runtime::UnixTime;

/// Keys with their classes. A key that is empty or ends with a slash stands for a folder. The first match counts.
pub type RecordClasses = &'static [(&'static str, RecordClass)];

pub type MergeFunction = for<'a> fn(RecordMerge<'a>) -> BoxFuture<'a, Result<()>>;

#[derive(Clone, Copy)]
#[non_exhaustive]
pub enum RecordClass {
    /// What users have stored. The backup wins.
    Data,
    /// The server's own work. The present state wins, also if it lacks the record.
    Operations,
    /// A fact that other systems rely on. The records of both sides stay, and the present one wins.
    Outside,
    /// A record with parts of several classes. The function gets each key whose two records differ.
    Mixed(MergeFunction),
    /// A credential. The function gets every key, because another record may have revoked it.
    Access(MergeFunction),
}

/// Returns the position of a key's entry.
pub fn find_class(classes: RecordClasses, key: &str) -> Option<usize> {
    let is_folder = |entry: &str| entry.is_empty() || entry.ends_with('/');
    classes.iter().position(|(entry, _)| if is_folder(entry) { key.starts_with(entry) } else { key == *entry })
}

/// What a rollback does with the access that was taken away since the backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denials {
    Keep,
    Lift,
    /// Lifts only what earlier rollbacks have caused. Each has its entry in `discarded`. A single one has written all
    /// records with the revision `index`.
    Undo {
        index: Option<u64>,
        discarded: Arc<[DiscardedPeriods]>,
    },
}

impl Denials {
    /// Returns whether nobody has written the present record since the rollback that is being undone.
    pub fn is_from_undone_rollback(&self, revision: Option<u64>) -> bool {
        matches!(self, Denials::Undo { index, .. } if index.is_some() && *index == revision)
    }
}

/// Maximum number of names in a list of a [`MergeReport`].
const LOST_NAMES_MAX: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeReport {
    /// Number of credentials that the backup accepts, and that stay refused.
    pub refused: u64,
    /// Number of refused credentials that work again.
    pub revived: u64,
    /// The first mounts and keys that other systems may rely on, and that the rollback removes.
    pub lost: Vec<String>,
    pub lost_count: u64,
    /// The first deleted issuers that return, each with its mount.
    #[serde(default)]
    pub returned_issuers: Vec<String>,
    /// The first mounts whose default issuer changes. A member of release 0.4.0 could not read this field.
    #[serde(skip)]
    pub changed_defaults: Vec<String>,
}

impl MergeReport {
    /// Decides about a credential that the backup accepts and the present state refuses. Returns whether it stays refused.
    /// `revision` is that of its present record, and `created` the time of its creation.
    pub fn keeps_denial(&mut self, denials: &Denials, revision: Option<u64>, created: Option<UnixTime>) -> bool {
        let is_kept = match (denials, revision, created) {
            (Denials::Keep, ..) => true,
            (Denials::Lift, ..) => false,
            _ if denials.is_from_undone_rollback(revision) => return false,
            (Denials::Undo { discarded, .. }, None, Some(created))
                if discarded.iter().all(|periods| periods.contains(created)) =>
            {
                return false;
            }
            (Denials::Undo { .. }, ..) => true,
        };
        *(if is_kept { &mut self.refused } else { &mut self.revived }) += 1;
        is_kept
    }

    pub fn add_loss(&mut self, name: String) {
        self.lost_count += 1;
        if self.lost.len() < LOST_NAMES_MAX {
            self.lost.push(name);
        }
    }
}

/// The merge of one key.
pub struct RecordMerge<'a> {
    pub key: &'a str,
    /// The mount in the backup. Its writes are the result, but the merges of other keys do not see them.
    pub past: &'a mut dyn MountTxn,
    /// The mount in the present state, for reading.
    pub present: &'a mut dyn MountTxn,
    /// Path of the mount, beginning with its namespace.
    pub mount: &'a str,
    /// Revision of the present record.
    pub revision: Option<u64>,
    /// Returns the revision of any present record of the mount.
    pub revision_of: &'a (dyn Fn(&str) -> BoxFuture<'static, Result<Option<u64>>> + Send + Sync),
    /// Memory that the merges of one mount share.
    pub cache: &'a MountCache,
    pub denials: Denials,
    pub report: &'a mut MergeReport,
    /// Must get each credential whose creation [`RecordMerge::keeps_denial`] may get.
    pub creation_times: &'a mut CreationTimes,
}

impl RecordMerge<'_> {
    /// Returns the JSON records of the key in the backup and in the present state.
    ///
    /// # Errors
    /// If one cannot be read.
    pub async fn load<T: DeserializeOwned + Send>(&mut self) -> Result<(Option<T>, Option<T>)> {
        Ok((json::get(self.past, self.key).await?, json::get(self.present, self.key).await?))
    }

    /// Replaces the backup's record by the present one, or deletes it.
    ///
    /// # Errors
    /// If the present record cannot be read.
    pub async fn take_present(&mut self) -> Result<()> {
        match self.present.get(self.key).await? {
            Some(record) => self.past.put(self.key, &record),
            None => self.past.delete(self.key),
        }
        Ok(())
    }

    /// Copies these fields of the present JSON record into that of the backup, if both exist.
    ///
    /// # Errors
    /// If one cannot be read.
    pub async fn take_fields(&mut self, fields: &[&str]) -> Result<()> {
        let (Some(mut past), Some(present)) = self.load::<Map<String, Value>>().await? else { return Ok(()) };
        if fields.iter().any(|field| past.get(*field) != present.get(*field)) {
            past.retain(|field, _| !fields.contains(&field.as_str()));
            past.extend(present.into_iter().filter(|(field, _)| fields.contains(&field.as_str())));
            json::put(self.past, self.key, &past);
        }
        Ok(())
    }

    /// Returns whether another key of the mount has changed since the backup.
    ///
    /// # Errors
    /// If one of its records cannot be read.
    pub async fn has_changed(&mut self, key: &str) -> Result<bool> {
        Ok(self.past.get(key).await? != self.present.get(key).await?)
    }

    /// See [`MergeReport::keeps_denial`].
    pub fn keeps_denial(&mut self, created: Option<UnixTime>) -> bool {
        self.report.keeps_denial(&self.denials, self.revision, created)
    }

    /// Like [`Denials::is_from_undone_rollback`], for any key of the mount.
    ///
    /// # Errors
    /// If its record cannot be read.
    pub async fn is_unchanged_since_undone_rollback(&mut self, key: &str) -> Result<bool> {
        Ok(self.denials.is_from_undone_rollback((self.revision_of)(key).await?))
    }

    /// Like [`unite_named`], and reports the issuers that return and a change of the default. They may have been replaced
    /// because their keys leaked.
    pub fn unite_issuers<T>(
        &mut self,
        (past, past_default): (&mut BTreeMap<String, T>, &str),
        (present, present_default): (BTreeMap<String, T>, &str),
        name: fn(&mut T) -> &mut String,
    ) {
        let room = LOST_NAMES_MAX.saturating_sub(self.report.returned_issuers.len());
        let returned = past.keys().filter(|id| !present.contains_key(*id)).take(room);
        self.report.returned_issuers.extend(returned.map(|id| format!("{}issuer/{id}", self.mount)));
        if past_default != present_default && self.report.changed_defaults.len() < LOST_NAMES_MAX {
            self.report.changed_defaults.push(self.mount.into());
        }
        unite_named(past, present, name);
    }

    /// Reports that the present record goes, although other systems may rely on it.
    pub fn report_loss(&mut self) {
        self.report.add_loss(format!("{}{}", self.mount, self.key));
    }
}

/// Adds the entries that only `present` has. Such an entry loses its name if one of the backup has it.
pub fn unite_named<T>(past: &mut BTreeMap<String, T>, present: BTreeMap<String, T>, name: fn(&mut T) -> &mut String) {
    let taken: BTreeSet<String> = past.values_mut().map(|entry| name(entry).clone()).collect();
    for (id, mut entry) in present {
        if taken.contains(name(&mut entry).as_str()) {
            name(&mut entry).clear();
        }
        past.entry(id).or_insert(entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undo_lifts_only_the_denials_of_its_rollback() {
        let mut times = CreationTimes::default();
        times.add(Some(UnixTime(100)), Some(UnixTime(100)), true);
        let undo =
            &Denials::Undo { index: Some(7), discarded: [times.into_periods(&DiscardedPeriods::default())].into() };
        let mut report = MergeReport::default();
        assert!(!report.keeps_denial(undo, None, Some(UnixTime(101))), "the rollback has discarded it");
        assert!(!report.keeps_denial(undo, Some(7), None), "the rollback has written the denial");
        assert_eq!(report, MergeReport::default());
        assert!(report.keeps_denial(undo, None, Some(UnixTime(99))), "it was revoked after the rollback");
        assert!(report.keeps_denial(undo, Some(8), None), "it was disabled after the rollback");
        assert!(report.keeps_denial(undo, None, None), "its age is unknown");
        assert_eq!((report.refused, report.revived), (3, 0));
    }

    #[test]
    fn the_first_entry_decides() {
        const CLASSES: RecordClasses = &[("a/b", RecordClass::Data), ("a/", RecordClass::Outside)];
        assert_eq!(["a/b", "a/bc", "a"].map(|key| find_class(CLASSES, key)), [Some(0), Some(1), None]);
    }
}
