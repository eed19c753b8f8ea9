//! Compares two metadata records of a secret, and says what has happened to it.

use super::record::{METADATA, Metadata, Version};
use holdfast_backend::logical::Result;
use holdfast_base::records::codec;

/// Vault's clients refuse a message above 32 KiB.
const VERSIONS_IN_A_LIST: usize = 500;

/// Something that has happened to a secret.
#[derive(Debug, PartialEq, Eq)]
pub struct Change {
    /// Its name in Vault's events, such as `data-write`.
    pub operation: &'static str,
    /// The first part of the path at which a client does that, such as `data`.
    pub endpoint: &'static str,
    /// Further fields of the event.
    pub details: Vec<(&'static str, String)>,
}

/// Returns each change that leads from one record to the other. The last one says if a plain read now gets another answer.
pub fn compare(before: Option<&[u8]>, after: Option<&[u8]>) -> Result<Vec<Change>> {
    let decode = |record: Option<&[u8]>| record.map(|bytes| codec::decode_at::<Metadata>(METADATA, bytes)).transpose();
    let (before, after) = (decode(before)?, decode(after)?);
    let Some(now) = after.as_ref().or(before.as_ref()).map(|record| record.updated) else { return Ok(Vec::new()) };
    let (is_new, is_gone) = (before.is_none(), after.is_none());
    let [before, after] = [before, after].map(|record| record.unwrap_or_else(|| Metadata::new(now)));
    let numbers = [("current_version", after.current.to_string()), ("oldest_version", after.oldest.to_string())];
    let change = |operation, endpoint| Change { operation, endpoint, details: numbers.to_vec() };

    let (mut deleted, mut undeleted, mut destroyed) = (Vec::new(), Vec::new(), Vec::new());
    for (number, old) in before.versions.iter().filter(|(_, old)| !old.destroyed) {
        // A copy that overwrites the secret brings other versions with the same numbers.
        match after.versions.get(number).filter(|new| new.created == old.created && !new.destroyed) {
            None => destroyed.push(number),
            Some(new) if new.deleted == old.deleted => {}
            Some(new) if new.is_deleted(now) => deleted.push(number),
            Some(_) => undeleted.push(number),
        }
    }
    let mut changes = Vec::new();
    for (operation, field, versions) in [
        ("delete", "deleted_versions", deleted),
        ("undelete", "undeleted_versions", undeleted),
        ("destroy", "destroyed_versions", destroyed),
    ] {
        for some in versions.chunks(VERSIONS_IN_A_LIST) {
            let mut change = change(operation, operation);
            change.details.push((field, serde_json::json!(some).to_string()));
            changes.push(change);
        }
    }
    if is_gone {
        changes.push(change("metadata-delete", "metadata"));
    } else if settings(&before) != settings(&after) || is_new && after.versions.is_empty() {
        changes.push(change("metadata-write", "metadata"));
    }
    if plain_read(&before) != plain_read(&after) {
        let is_readable = after.versions.get(&after.current).is_some_and(|version| version.is_readable(now));
        changes.push(change(if is_readable { "data-write" } else { "data-delete" }, "data"));
    }
    Ok(changes)
}

fn settings(record: &Metadata) -> impl PartialEq {
    let Metadata { metadata_version, max_versions, cas_required, metadata_cas_required, delete_version_after, .. } =
        *record;
    (metadata_version, max_versions, cas_required, metadata_cas_required, delete_version_after, &record.custom)
}

/// Returns all that the answer to a read without a version depends on.
fn plain_read(record: &Metadata) -> Option<impl PartialEq> {
    let Version { created, deleted, destroyed } = *record.versions.get(&record.current)?;
    Some((record.current, created, deleted, destroyed, &record.custom))
}
