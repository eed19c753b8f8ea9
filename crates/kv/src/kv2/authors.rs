//! The clients that have written and deleted the versions of a key: `created_by`, `deleted_by` and `last_updated_by`.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

use holdfast_backend::Call;
use holdfast_backend::token::Entry;

/// A client and its operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Author {
    /// Display name of the token.
    pub actor: String,
    pub operation: String,
    /// Empty for a token without an entity.
    pub entity_id: String,
    /// The entity's id, or else a hash of the token's policies.
    pub client_id: String,
}

/// The authors of a key. Most versions of a key have the same author, so the record has each author once, and refers to
/// it by its position.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Authors {
    list: Vec<Author>,
    created: BTreeMap<u64, usize>,
    deleted: BTreeMap<u64, usize>,
    last: Option<usize>,
}

impl Author {
    /// Returns the caller; `None` for a call without a token.
    pub fn of_call(call: &Call<'_>, operation: &str) -> Option<Author> {
        Some(Author::of_token(call.caller?, operation))
    }

    pub fn of_token(token: &Entry, operation: &str) -> Author {
        let client_id = match token.entity_id.as_str() {
            // The same id as in Vault, so that the versions from before a move can be compared with later ones.
            "" => {
                let mut policies: Vec<&str> = token.policies.iter().map(String::as_str).collect();
                policies.sort_unstable();
                STANDARD.encode(Sha256::new().chain_update(policies.join("\x7f")).chain_update("\0root").finalize())
            }
            entity => entity.to_string(),
        };
        let (actor, entity_id) = (token.display_name.clone(), token.entity_id.clone());
        Author { actor, operation: operation.to_string(), entity_id, client_id }
    }

    fn to_json(&self) -> Value {
        let fields = [
            ("actor", &self.actor),
            ("operation", &self.operation),
            ("entity_id", &self.entity_id),
            ("client_id", &self.client_id),
        ];
        let given = fields.into_iter().filter(|(_, text)| !text.is_empty());
        Value::Object(given.map(|(name, text)| (name.to_string(), Value::from(text.as_str()))).collect())
    }
}

impl Authors {
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub fn set_last(&mut self, author: Option<&Author>) {
        self.last = author.map(|author| self.position(author));
    }

    pub fn set_creator(&mut self, version: u64, author: Option<&Author>) {
        if let Some(position) = author.map(|author| self.position(author)) {
            self.created.insert(version, position);
        }
    }

    /// Sets the author of a deletion, or removes it.
    pub fn set_deleter(&mut self, version: u64, author: Option<&Author>) {
        match author.map(|author| self.position(author)) {
            Some(position) => self.deleted.insert(version, position),
            None => self.deleted.remove(&version),
        };
    }

    pub fn remove_version(&mut self, version: u64) {
        self.created.remove(&version);
        self.deleted.remove(&version);
    }

    /// Removes the authors to which nothing refers, so that the record does not grow with the number of clients.
    pub fn remove_unused(&mut self) {
        let mut new_positions = vec![None; self.list.len()];
        let mut used = 0;
        for position in self.created.values_mut().chain(self.deleted.values_mut()).chain(&mut self.last) {
            if let Some(new) = new_positions.get_mut(*position) {
                *position = *new.get_or_insert_with(|| {
                    used += 1;
                    used - 1
                });
            }
        }
        let kept = std::mem::take(&mut self.list).into_iter().zip(new_positions);
        let mut kept: Vec<(usize, Author)> = kept.filter_map(|(author, new)| Some((new?, author))).collect();
        kept.sort_unstable_by_key(|(position, _)| *position);
        self.list = kept.into_iter().map(|(_, author)| author).collect();
    }

    /// Returns the value of `last_updated_by`.
    pub fn last_json(&self) -> Value {
        self.to_json(self.last.as_ref())
    }

    /// Adds `created_by` and `deleted_by` to the metadata of a version.
    pub fn add_to_json(&self, version: u64, mut shown: Map<String, Value>) -> Value {
        shown.insert("created_by".into(), self.to_json(self.created.get(&version)));
        shown.insert("deleted_by".into(), self.to_json(self.deleted.get(&version)));
        Value::Object(shown)
    }

    fn to_json(&self, position: Option<&usize>) -> Value {
        position.and_then(|position| self.list.get(*position)).map_or(Value::Null, Author::to_json)
    }

    fn position(&mut self, author: &Author) -> usize {
        self.list.iter().position(|known| known == author).unwrap_or_else(|| {
            self.list.push(author.clone());
            self.list.len() - 1
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kv2::Kv2;
    use holdfast_backend::logical::Operation;
    use holdfast_backend::testing::TestMount;

    fn mount() -> TestMount<Kv2> {
        let mut mount = TestMount::new(Kv2);
        mount.caller = Some(token("userpass-ann", "e1"));
        mount
    }

    fn token(name: &str, entity: &str) -> Entry {
        let policies = vec!["reader".into(), "default".into()];
        Entry { display_name: name.into(), entity_id: entity.into(), policies, ..Entry::default() }
    }

    fn metadata(mount: &mut TestMount<Kv2>) -> Value {
        json!(mount.read("metadata/a", json!({})).unwrap().data)
    }

    /// The values are those of Vault 2.0.1.
    #[test]
    fn writes_and_deletions_name_their_client() {
        let ann = |operation| json!({ "actor": "userpass-ann", "operation": operation, "entity_id": "e1", "client_id": "e1" });
        let id = "EUnubWptqIjVjj3Z8qVZGR6ZaMw5stIGSQncu2GnNM4=";
        let other = |operation| json!({ "actor": "token", "operation": operation, "client_id": id });
        let mut mount = mount();
        mount.update("data/a", json!({ "data": {} })).unwrap();
        mount.update("data/a", json!({ "data": {} })).unwrap();
        mount.run(Operation::Patch, "data/a", json!({ "data": {} })).unwrap();
        mount.run(Operation::Delete, "data/a", json!({})).unwrap();
        mount.caller = Some(token("token", ""));
        mount.update("delete/a", json!({ "versions": [1, 3] })).unwrap();
        let shown = metadata(&mut mount);
        let of_versions = |field: &str| json!(["1", "2", "3"].map(|number| &shown["versions"][number][field]));
        assert_eq!(of_versions("created_by"), json!([ann("create"), ann("update"), ann("patch")]));
        assert_eq!(of_versions("deleted_by"), json!([other("update"), null, ann("delete")]));
        assert_eq!(shown["last_updated_by"], other("update"));

        mount.update("undelete/a", json!({ "versions": [3] })).unwrap();
        mount.update("destroy/a", json!({ "versions": [2] })).unwrap();
        mount.update("metadata/a", json!({ "max_versions": 9 })).unwrap();
        let shown = metadata(&mut mount);
        assert_eq!(
            (&shown["versions"]["3"]["deleted_by"], &shown["last_updated_by"]),
            (&Value::Null, &other("undelete"))
        );
    }

    #[test]
    fn authors_are_removed_with_their_versions() {
        let (mut mount, mut sizes) = (mount(), Vec::new());
        for number in 10..40 {
            mount.caller = Some(token(&format!("client-{number}"), "e1"));
            mount.update("data/a", json!({ "data": {} })).unwrap();
            sizes.push(mount.stored_value("metadata/a").unwrap().len());
        }
        assert_eq!(sizes[10], sizes[29]);
        assert_eq!(metadata(&mut mount)["versions"]["21"]["created_by"]["actor"], "client-30");
    }
}
