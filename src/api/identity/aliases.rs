//! `identity/entity-alias*`: aliases, which connect entities with logins.

use serde_json::{Map, json};

use crate::api::identity::Identities;
use crate::identity::resolve::new_name;
use crate::identity::{Alias, Entity, check_metadata, store};
use crate::logical::{Error, Response, Result};
use crate::records::schema::Kind;

impl Identities<'_> {
    pub(super) async fn write_alias(&mut self) -> Result<Response> {
        let id = if self.param.is_empty() { self.given("id")? } else { Some(self.param.to_string()) };
        let canonical = self.given("canonical_id")?.or(self.given("entity_id")?);
        let custom = self.request.text_map("custom_metadata")?;
        custom.as_ref().map_or(Ok(()), |custom| check_metadata("custom_metadata", custom))?;
        let by_id = match &id {
            Some(id) => store::entity_by_alias_id(self.txn, id).await?,
            None => None,
        };
        let known =
            by_id.as_ref().and_then(|entity| entity.aliases.iter().find(|alias| Some(&alias.id) == id.as_ref()));
        if id.is_some() && known.is_none() {
            return Err(Error::invalid("invalid alias ID"));
        }
        let name = self.given("name")?.or_else(|| known.map(|alias| alias.name.clone()));
        let name = name.ok_or_else(|| Error::invalid("'name' must be provided"))?;
        let accessor = self.given("mount_accessor")?.or_else(|| known.map(|alias| alias.mount_accessor.clone()));
        let accessor = accessor.ok_or_else(|| Error::invalid("'mount_accessor' must be provided"))?;
        self.mount(&accessor).await?;

        // The entity that has the alias now, found by the alias's id or else by its name.
        let before = match by_id {
            Some(entity) => Some(entity),
            None => store::entity_by_alias(self.txn, &accessor, &name).await?,
        };
        let taken = store::entity_by_alias(self.txn, &accessor, &name).await?;
        if taken.as_ref().map(|entity| &entity.id) != before.as_ref().map(|entity| &entity.id) && taken.is_some() {
            return Err(Error::invalid("alias with the same name and mount already belongs to another entity"));
        }
        let old_alias = before.as_ref().and_then(|entity| match &id {
            Some(id) => entity.aliases.iter().find(|alias| alias.id == *id),
            None => entity.alias_at(&accessor),
        });
        let alias = Alias {
            id: old_alias.map_or_else(|| self.core.runtime.entropy.uuid(), |alias| alias.id.clone()),
            name,
            mount_accessor: accessor.clone(),
            metadata: old_alias.map(|alias| alias.metadata.clone()).unwrap_or_default(),
            custom_metadata: custom.or(old_alias.map(|alias| alias.custom_metadata.clone())).unwrap_or_default(),
            created: old_alias.map_or(self.now, |alias| alias.created),
            updated: self.now,
        };
        let target = match (&canonical, &before) {
            (Some(id), Some(before)) if *id == before.id => before.clone(),
            (Some(id), _) => {
                let found = store::entity(self.txn, id).await?;
                found.ok_or_else(|| Error::invalid("invalid canonical ID"))?
            }
            (None, Some(before)) => before.clone(),
            (None, None) => {
                let id = self.core.runtime.entropy.uuid();
                let name = new_name(self.txn, &id).await?;
                Entity { name, id, created: self.now, updated: self.now, ..Entity::default() }
            }
        };
        let mut changed = target.clone();
        changed.aliases.retain(|own| own.id != alias.id);
        if changed.alias_at(&accessor).is_some() {
            return Err(Error::invalid("entity already has an alias at this mount"));
        }
        changed.aliases.push(alias.clone());
        // If the alias moves to another entity, the same commit removes it from the old one.
        if let Some(before) = before.as_ref().filter(|before| before.id != changed.id) {
            let mut without = before.clone();
            without.aliases.retain(|own| own.id != alias.id);
            store::change_entity(self.txn, Some(before), Some(&without));
        }
        let existed = store::entity(self.txn, &changed.id).await?.is_some();
        store::change_entity(self.txn, Some(&target).filter(|_| existed), Some(&changed));
        Ok(Response::data(json!({ "id": alias.id, "canonical_id": changed.id })))
    }

    pub(super) async fn read_alias(&mut self) -> Result<Response> {
        let entity = store::entity_by_alias_id(self.txn, self.param).await?.ok_or(Error::Absent)?;
        let alias = entity.aliases.iter().find(|alias| alias.id == self.param).ok_or(Error::Absent)?;
        self.read_one_alias(alias, &entity.id).await
    }

    pub(super) async fn delete_alias(&mut self) -> Result<Response> {
        if let Some(entity) = store::entity_by_alias_id(self.txn, self.param).await? {
            let mut without = entity.clone();
            without.aliases.retain(|alias| alias.id != self.param);
            without.updated = self.now;
            store::change_entity(self.txn, Some(&entity), Some(&without));
        }
        Ok(Response::empty())
    }

    pub(super) async fn list_aliases(&mut self) -> Result<Response> {
        let entities: Vec<Entity> = self.all(Kind::Entity).await?;
        let mut info = Map::new();
        for entity in &entities {
            for alias in &entity.aliases {
                info.insert(alias.id.clone(), self.shown_alias(alias, &entity.id).await?);
            }
        }
        match info.is_empty() {
            true => Err(Error::Absent),
            false => Ok(Response::data(json!({ "keys": info.keys().collect::<Vec<_>>(), "key_info": info }))),
        }
    }
}
