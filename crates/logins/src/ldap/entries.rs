//! Binds each alias to one entry of the directory. The attribute that names an alias may change, and two people may have the
//! same value in it, but an entity's policies and restrictions must stay with its person.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::config::Config;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::{Call, json as record};
use holdfast_ldap::connection::LdapConnection;

pub(super) const FOLDER: &str = "entries/";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct EntryIdentity {
    /// Empty if the directory does not show one.
    id: String,
    dn: String,
}

impl EntryIdentity {
    pub async fn read(directory: &mut LdapConnection, dn: &str, dereference: u32) -> Result<EntryIdentity> {
        let id = directory.read_id(dn, dereference).await?;
        Ok(EntryIdentity { id: id.map(hex::encode).unwrap_or_default(), dn: dn.to_lowercase() })
    }

    /// A directory that was loaded from an export has new ids.
    fn is_same(&self, other: &EntryIdentity) -> bool {
        self.dn == other.dn || !self.id.is_empty() && self.id == other.id
    }

    /// Returns the alias for a login whose attribute gives `name`: the entry's earlier alias, as long as that exists.
    pub async fn bind_alias(&self, call: &mut Call<'_>, config: &Config, name: String) -> Result<String> {
        if self.dn.is_empty() {
            return Ok(name);
        }
        // Other settings give other aliases. Another `userdn` may be another directory, whose entries take the names over.
        let key = |kind: &str, text: &str| {
            let directory = if kind == "id" { String::new() } else { config.userdn.to_lowercase() };
            let scope = (kind, directory, config.userattr(), config.username_as_alias, text.to_lowercase());
            format!("{FOLDER}{}", hex::encode(Sha256::digest(record::encode(&scope))))
        };
        let by_id = key("id", if self.id.is_empty() { &self.dn } else { &self.id });
        let earlier: Option<String> = record::get(call.txn, &by_id).await?;
        let mut alias = name;
        if let Some(earlier) = earlier.as_ref().filter(|earlier| earlier.to_lowercase() != alias.to_lowercase()) {
            let owner: Option<EntryIdentity> = record::get(call.txn, &key("alias", earlier)).await?;
            if owner.is_none_or(|owner| owner.is_same(self))
                && call.txn.has_entity_alias(call.accessor, earlier).await?
            {
                // An operator has made an alias for the new name. Either entity may have the restrictions.
                let is_unbound = call.txn.get(&key("alias", &alias)).await?.is_none();
                if is_unbound && call.txn.has_entity_alias(call.accessor, &alias).await? {
                    return Err(Error::invalid(format!(
                        "this LDAP entry has the aliases {earlier:?} and {alias:?}: an operator must merge their entities"
                    )));
                }
                alias.clone_from(earlier);
            }
        }
        let owner: Option<EntryIdentity> = record::get(call.txn, &key("alias", &alias)).await?;
        if owner.as_ref().is_some_and(|owner| !owner.is_same(self))
            && call.txn.has_entity_alias(call.accessor, &alias).await?
        {
            return Err(Error::invalid(format!(
                "the alias {alias:?} belongs to another LDAP entry: an operator must set userattr to a unique attribute, or \
                 give that alias the present name of its entry"
            )));
        }
        if owner.as_ref() != Some(self) || earlier.as_ref() != Some(&alias) {
            record::put(call.txn, &key("alias", &alias), self);
            record::put(call.txn, &by_id, &alias);
        }
        Ok(alias)
    }
}
