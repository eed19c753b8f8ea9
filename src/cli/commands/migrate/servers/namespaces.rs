//! Finds the child namespaces of a server. A request reaches one by its path, so all share the server's connections.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use super::kinds::Kind;
use super::objects::{Mount, MountTable};
use super::report::{FindingKind, Report};
use super::server::{Cause, RequestError, Server};
use super::{Data, Servers, text};
use crate::cli::Failure;
use crate::client::ApiRequest;

pub const NAMESPACES: &str = "sys/namespaces/";

/// The root's folders with the permissions and the limits of each namespace.
const TENANT_SETTINGS: [&str; 2] = ["sys/config/host-access/", "sys/quotas/namespace/"];

impl Servers {
    /// Returns both servers within a child namespace.
    pub fn child(&self, name: &str) -> Servers {
        let (old, new) = (self.old.child(name), self.new.child(name));
        Servers { old, new, parallel: self.parallel, excluded: Arc::clone(&self.excluded) }
    }

    /// Returns whether this namespace can have objects of a kind.
    pub fn has_kind(&self, kind: &Kind) -> bool {
        !kind.is_of_cluster || self.old.is_root() || self.new.is_root()
    }

    /// Returns the records of the children that are not excluded, by their names without a slash.
    pub async fn list_children(&self, server: &Server) -> Result<BTreeMap<String, Data>, RequestError> {
        let mut children = BTreeMap::new();
        if self.is_excluded(NAMESPACES) {
            return Ok(children);
        }
        let listing = server.list(NAMESPACES).await?;
        for key in &listing.names {
            let name = key.trim_end_matches('/');
            if name.contains('/') {
                let cause = Cause::Unusable("the name of a namespace has a slash");
                return Err(RequestError { side: server.side, cause, outcome_unknown: false });
            }
            let record = listing.details.get(key).and_then(Value::as_object).cloned().unwrap_or_default();
            let is_being_deleted = record.get("tainted") == Some(&Value::Bool(true));
            if !is_being_deleted && !self.is_excluded(name) && !self.is_excluded(&format!("{NAMESPACES}{name}")) {
                children.insert(name.to_string(), record);
            }
        }
        Ok(children)
    }

    /// Reports the permissions and limits of this child that differ. Only Holdfast has them, and only its root shows them.
    pub async fn report_tenant_settings(
        &self,
        report: &Report,
        kind: FindingKind,
        reason: &str,
    ) -> Result<(), Failure> {
        let [old, new] = [&self.old, &self.new].map(Server::top);
        let top = Servers { old, new, parallel: self.parallel, excluded: Arc::clone(&self.excluded) };
        let paths = TENANT_SETTINGS.map(|folder| format!("{folder}{}", self.old.namespace.trim_end_matches('/')));
        for path in paths.iter().filter(|path| top.old.is_root() && !top.is_excluded(path)) {
            match top.tenant_differences(path).await {
                Ok(fields) if fields.is_empty() => {}
                Ok(fields) => report.top().add_fields(kind, path, fields, reason),
                Err(error) => report.top().add(FindingKind::Unreadable, path, error.reason()?),
            }
        }
        Ok(())
    }

    async fn tenant_differences(&self, path: &str) -> Result<Vec<String>, RequestError> {
        let old = self.old.read(ApiRequest::get(path)).await?.unwrap_or_default();
        let new = self.new.read(ApiRequest::get(path)).await?.unwrap_or_default();
        let differing = old.into_iter().filter(|(name, value)| name != "usage" && new.get(name) != Some(value));
        Ok(differing.map(|(name, _)| name).collect())
    }
}

pub fn is_holdfast(mounts: &MountTable) -> bool {
    mounts.get("sys/").is_some_and(|mount| text(&mount.data, "running_plugin_version").ends_with("holdfast"))
}

/// Reads the mounts of a child with this record. Reports a child that cannot be read, and returns `None` for it.
pub async fn read_child_mounts(child: &Server, record: &Data, report: &Report) -> Result<Option<MountTable>, Failure> {
    let mut reason = format!("the namespace is locked or sealed on the {} server", child.side.name());
    if record.get("locked") != Some(&Value::Bool(true)) {
        match Mount::read_tables(child).await {
            Ok(mounts) => return Ok(Some(mounts)),
            // A sealed server has this status too.
            Err((_, error)) if error.code() == Some(503) => drop(child.status().await?),
            Err((_, error)) => reason = error.reason()?,
        }
    }
    report.add(FindingKind::Unreadable, "", reason);
    Ok(None)
}
