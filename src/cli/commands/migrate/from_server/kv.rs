//! Copies the secrets of KV.
//!
//! A write cannot choose the number of its version. So each number up to the current one is written, with a placeholder
//! where the old server gives no data. Each write names the version before it (check-and-set), so none is doubled.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Copier, Verdict};
use crate::cli::commands::migrate::servers::fields::{self, Fields, Origin};
use crate::cli::commands::migrate::servers::objects::{self, Object};
use crate::cli::commands::migrate::servers::report::FindingKind;
use crate::cli::commands::migrate::servers::server::{RequestError, Server};
use crate::cli::commands::migrate::servers::{Data, number, text};
use crate::client::ApiRequest;
use holdfast_base::runtime::UnixTime;

/// Each number costs a write.
const VERSION_MAX: u64 = 100_000;

/// Number of versions that a secret keeps if neither it nor its mount has a limit.
const VERSIONS_KEPT: u64 = 10;

/// The settings in the metadata of a secret.
const SETTINGS: [&str; 5] =
    ["cas_required", "custom_metadata", "delete_version_after", "max_versions", "metadata_cas_required"];

/// A secret of KV version 2 with the versions that its server has kept.
struct History {
    metadata: Data,
    versions: BTreeMap<u64, Version>,
}

enum Version {
    Readable { data: Value, ends: Option<UnixTime> },
    Deleted,
    Destroyed,
}

impl Copier {
    pub(super) async fn copy_plain_secret(&self, secret: &Object) -> Result<Verdict, RequestError> {
        let Some(data) = secret.read(&self.servers.old).await? else { return Ok(Verdict::Passed) };
        match secret.read(&self.servers.new).await? {
            Some(present) if fields::have_equal_data(&data, &present) => return Ok(Verdict::Present),
            Some(_) if !self.overwrite => return Ok(Verdict::Conflict(vec!["data".to_string()])),
            _ => {}
        }
        self.change(ApiRequest::post(secret.path(), Value::Object(data))).await?;
        Ok(Verdict::Copied)
    }

    pub(super) async fn copy_versioned_secret(&self, secret: &Object) -> Result<Verdict, RequestError> {
        let Some(old) = History::read(&self.servers.old, secret).await? else { return Ok(Verdict::Passed) };
        if old.current() > VERSION_MAX {
            return Ok(Verdict::LeftOut(format!("its version is above {VERSION_MAX}: write its data by hand")));
        }
        let deleted = old.versions.iter().filter(|(_, version)| matches!(version, Version::Deleted));
        let deleted: Vec<String> = deleted.map(|(number, _)| format!("versions.{number}")).collect();
        if !deleted.is_empty() {
            let reason = "the API gives no data of a deleted version: to keep it, undelete it on the old server";
            self.report.add_fields(FindingKind::Changed, &secret.path(), deleted, reason);
        }
        let mut new = History::read(&self.servers.new, secret).await?;
        let conflicts = new.as_ref().map(|new| new.conflicts_with(&old, secret)).unwrap_or_default();
        if !conflicts.is_empty() {
            if !self.overwrite {
                return Ok(Verdict::Conflict(conflicts));
            }
            if new.as_ref().is_some_and(|new| new.has_later_write_than(&old)) {
                let reason =
                    "the new server has a later version, which -overwrite would erase: delete the secret there";
                return Ok(Verdict::LeftOut(reason.into()));
            }
            self.change(ApiRequest::delete(secret.path())).await?;
            new = None;
        }
        if new.as_ref().is_some_and(|new| new.is_copy_of(&old, secret)) {
            return Ok(Verdict::Present);
        }
        self.continue_history(secret, &old, new.as_ref()).await?;
        Ok(Verdict::Copied)
    }

    /// Writes what `new` lacks. It is the beginning of `old`.
    async fn continue_history(
        &self,
        secret: &Object,
        old: &History,
        new: Option<&History>,
    ) -> Result<(), RequestError> {
        let mut metadata_version = new.map_or(0, |new| number(&new.metadata, "current_metadata_version"));
        let mut write_settings = |mut settings: Value| {
            settings["metadata_cas"] = metadata_version.into();
            metadata_version += 1;
            self.change(ApiRequest::post(secret.path(), settings))
        };
        // Most secrets need no settings, neither during the copy nor after it.
        let is_plain = old.is_plain(secret) && !new.is_some_and(History::is_unfinished);
        let mut lifetime = None;
        for (number, data) in new.iter().flat_map(|new| new.readable()) {
            if *data == placeholder() {
                self.remove_data(secret, old, number).await?;
            }
        }
        for number in new.map_or(0, History::current) + 1..=old.current() {
            let (data, ends) = match old.versions.get(&number) {
                Some(Version::Readable { data, ends }) => (Some(data), *ends),
                _ => (None, None),
            };
            // A version gets its time of deletion from the setting at the moment of its write.
            let now = self.servers.new.client.runtime().clock.now();
            let seconds = ends.map_or(0, |ends| ends.since(now).as_secs().max(1));
            if !is_plain && lifetime.replace(seconds) != Some(seconds) {
                let kept = old.versions.len().max(1);
                write_settings(
                    json!({ "max_versions": kept, "delete_version_after": seconds, "custom_metadata": unfinished() }),
                )
                .await?;
            }
            let body = json!({ "data": data.cloned().unwrap_or_else(placeholder), "options": { "cas": number - 1 } });
            self.change(ApiRequest::post(secret.kv_path("data"), body)).await?;
            // Later writes push out the placeholders of versions that the old server no longer has.
            if data.is_none() && old.versions.contains_key(&number) {
                self.remove_data(secret, old, number).await?;
            }
        }
        // The mount of the new server may keep more versions than the secret asks for.
        if old.current() > old.versions.len() as u64 && !self.dry_run {
            let written = secret.read(&self.servers.new).await?.unwrap_or_default();
            for (number, version) in objects::versions(&written) {
                if !old.versions.contains_key(&number) && !fields::is_destroyed(version) {
                    self.remove_data(secret, old, number).await?;
                }
            }
        }
        if !is_plain {
            let mut settings = old.metadata.clone();
            settings.retain(|name, value| SETTINGS.contains(&name.as_str()) && !value.is_null());
            settings.entry("custom_metadata").or_insert(json!({}));
            write_settings(Value::Object(settings)).await?;
        }
        Ok(())
    }

    /// Deletes or destroys a placeholder.
    async fn remove_data(&self, secret: &Object, old: &History, number: u64) -> Result<(), RequestError> {
        let endpoint = if matches!(old.versions.get(&number), Some(Version::Deleted)) { "delete" } else { "destroy" };
        self.change(ApiRequest::post(secret.kv_path(endpoint), json!({ "versions": [number] }))).await.map(drop)
    }
}

impl History {
    async fn read(server: &Server, secret: &Object) -> Result<Option<History>, RequestError> {
        let Some(metadata) = secret.read(server).await? else { return Ok(None) };
        let mut versions = BTreeMap::new();
        for (number, version) in objects::versions(&metadata) {
            let ends = UnixTime::parse_rfc3339(text(version, "deletion_time"));
            let state = match fields::is_destroyed(version) {
                true => Version::Destroyed,
                false => secret
                    .read_version(server, number)
                    .await?
                    .map_or(Version::Deleted, |data| Version::Readable { data, ends }),
            };
            versions.insert(number, state);
        }
        Ok(Some(History { metadata, versions }))
    }

    fn current(&self) -> u64 {
        number(&self.metadata, "current_version")
    }

    fn readable(&self) -> impl Iterator<Item = (u64, &Value)> {
        self.versions.iter().filter_map(|(number, version)| match version {
            Version::Readable { data, .. } => Some((*number, data)),
            _ => None,
        })
    }

    fn settings(&self, secret: &Object) -> Fields {
        let settings = self.metadata.iter().filter(|(name, _)| SETTINGS.contains(&name.as_str()));
        let settings: Data = settings.map(|(name, value)| (name.clone(), value.clone())).collect();
        Fields::new(secret.kind, &settings, Origin::Copy)
    }

    /// Returns whether plain writes, with the defaults of a new secret, produce this history.
    fn is_plain(&self, secret: &Object) -> bool {
        let has_end = self.versions.values().any(|version| matches!(version, Version::Readable { ends: Some(_), .. }));
        let is_whole = (1..=VERSIONS_KEPT).contains(&self.current()) && self.versions.len() as u64 == self.current();
        is_whole && !has_end && self.settings(secret).set_names().next().is_none()
    }

    fn is_unfinished(&self) -> bool {
        self.metadata.get("custom_metadata") == Some(&unfinished())
    }

    /// Returns whether nothing is left to write. There must be no conflict.
    fn is_copy_of(&self, old: &History, secret: &Object) -> bool {
        self.current() == old.current()
            && self.readable().all(|(_, data)| *data != placeholder())
            && self.settings(secret).differences(&old.settings(secret)).is_empty()
    }

    /// Returns whether a client has written the current version after the last write to `old`, as after a cutover.
    fn has_later_write_than(&self, old: &History) -> bool {
        let is_own = match (self.versions.get(&self.current()), old.versions.get(&self.current())) {
            (Some(Version::Readable { data, .. }), Some(Version::Readable { data: copied, .. })) => {
                !fields::are_equal(data, copied) && *data != placeholder()
            }
            _ => self.current() > old.current(),
        };
        is_own && self.last_write() > old.last_write()
    }

    fn last_write(&self) -> Option<UnixTime> {
        let created = |data: &Data| UnixTime::parse_rfc3339(text(data, "created_time"));
        let of_versions = objects::versions(&self.metadata).into_values().filter_map(created);
        of_versions.chain(created(&self.metadata)).max()
    }

    /// Returns the fields that show that this history is not the beginning of `old`.
    fn conflicts_with(&self, old: &History, secret: &Object) -> Vec<String> {
        let mut conflicts = Vec::new();
        if !self.is_unfinished() {
            conflicts = self.settings(secret).differences(&old.settings(secret));
        }
        if self.current() > old.current() {
            conflicts.push("current_version".to_string());
        }
        let numbers: BTreeSet<u64> = self.versions.keys().chain(old.versions.keys()).copied().collect();
        for number in numbers.into_iter().filter(|number| *number <= self.current()) {
            let is_copy = match (self.versions.get(&number), old.versions.get(&number)) {
                (Some(Version::Readable { data, .. }), Some(Version::Readable { data: wanted, .. })) => {
                    fields::are_equal(data, wanted)
                }
                (_, Some(Version::Readable { .. })) => false,
                (Some(Version::Readable { data, .. }), _) => *data == placeholder(),
                (Some(Version::Deleted), wanted) => matches!(wanted, Some(Version::Deleted)),
                (Some(Version::Destroyed) | None, _) => true,
            };
            if !is_copy {
                conflicts.push(format!("versions.{number}"));
            }
        }
        conflicts
    }
}

/// The data of a version whose own data the old server does not give.
fn placeholder() -> Value {
    json!({ "not_copied": "This version was deleted on the server from which the secret was copied." })
}

/// The custom metadata of a secret while its settings are those of the copy.
fn unfinished() -> Value {
    json!({ "holdfast_migrate": "The copy of this secret is unfinished." })
}
