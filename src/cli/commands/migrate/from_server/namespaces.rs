//! Creates the namespaces of the old server, and finds the missing objects that restrict logins across them.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;

use super::{ALL_LOGINS, Copier, Verdict};
use crate::cli::Failure;
use crate::cli::commands::migrate::servers::fields::{Fields, Origin};
use crate::cli::commands::migrate::servers::kinds::NAMESPACE;
use crate::cli::commands::migrate::servers::namespaces::{NAMESPACES, is_holdfast, read_child_mounts};
use crate::cli::commands::migrate::servers::objects::MountTable;
use crate::cli::commands::migrate::servers::report::FindingKind;
use crate::cli::commands::migrate::servers::server::RequestError;
use crate::cli::commands::migrate::servers::{Data, text};
use crate::client::ApiRequest;
use holdfast_base::sync::Mutex;
use holdfast_migration::ExtensionRows;

const GROUP_MODE: &str = "sys/config/group-policy-application";

impl Copier {
    /// Creates the direct children. Returns the copier of each, with its mounts at the old and at the new server.
    pub(super) async fn copy_children(&self) -> Result<Vec<(Copier, MountTable, MountTable)>, Failure> {
        let records = match self.servers.list_children(&self.servers.old).await {
            Ok(records) => records,
            Err(error) => return self.report_result(NAMESPACE.noun, NAMESPACES, Err(error)).map(|_| Vec::new()),
        };
        if !records.is_empty() && self.servers.old.is_root() && !self.servers.is_excluded(GROUP_MODE) {
            self.check_group_mode().await?;
        }
        let mut children = Vec::new();
        for (name, record) in records {
            let (mut child, path) = (self.child(&name), format!("{NAMESPACES}{name}"));
            let Some(old) = read_child_mounts(&child.servers.old, &record, &child.report).await? else { continue };
            let (result, present) = match self.servers.new.repeat(|| self.copy_namespace(&path, &record)).await {
                Ok((verdict, present)) => (Ok(verdict), present),
                Err(error) => (Err(error), None),
            };
            // A namespace with other metadata may belong to another team, which must not get these secrets.
            if !self.report_result(NAMESPACE.noun, &path, result)? {
                continue;
            }
            child.servers.new.is_absent = self.dry_run && present.is_none();
            let new = match child.servers.new.is_absent {
                true => Some(MountTable::new()),
                false => read_child_mounts(&child.servers.new, &present.unwrap_or_default(), &child.report).await?,
            };
            if is_holdfast(&old) && !child.servers.new.is_absent {
                let advice = "this setting of a tenant concerns the machines: write it on the new server";
                child.servers.report_tenant_settings(&child.report, FindingKind::ByHand, advice).await?;
            } else {
                let reason = "each new namespace has the default limits, and no access to the host: check large teams";
                self.report.top().add(FindingKind::Changed, "sys/quotas/namespace/", reason);
            }
            children.extend(new.map(|new| (child, old, new)));
        }
        Ok(children)
    }

    /// Returns the whole paths of the missing objects that restrict all logins here. A rule from above applies below,
    /// and a group from below can deny a path to members from here.
    pub(super) fn login_blockers_here(&self, limit: usize) -> Vec<String> {
        let (own, all) = (self.servers.old.namespace.as_str(), self.login_blockers.lock());
        let related = all.iter().filter(|(other, _)| other.starts_with(own) || own.starts_with(other.as_str()));
        let paths: BTreeSet<&String> = related.flat_map(|(_, paths)| paths.iter().take(limit)).collect();
        paths.into_iter().take(limit).cloned().collect()
    }

    /// Holds back all logins for a group whose lost members may be of any namespace.
    pub(super) fn block_all_namespaces(&self, path: &str) {
        let whole = format!("{}{path}", self.servers.old.namespace);
        self.login_blockers.lock().entry(String::new()).or_default().insert(whole);
    }

    /// In Vault's mode `any`, a group can deny a path to callers from an unrelated namespace.
    async fn check_group_mode(&self) -> Result<(), Failure> {
        let result = self.servers.old.read(ApiRequest::get(GROUP_MODE)).await.map(|data| {
            match data.is_some_and(|data| text(&data, "group_policy_application_mode") == "any") {
                true => Verdict::LeftOut("a group applies only to members of its namespace and from above".to_string()),
                false => Verdict::Passed,
            }
        });
        if !self.report_result("settings", GROUP_MODE, result)? {
            self.block(ALL_LOGINS, GROUP_MODE);
        }
        Ok(())
    }

    /// Also returns the record that the new server had before.
    async fn copy_namespace(&self, path: &str, record: &Data) -> Result<(Verdict, Option<Data>), RequestError> {
        let present = self.servers.new.read(ApiRequest::get(path)).await?;
        let fields = |data: &Data| Fields::new(&NAMESPACE, data, Origin::Copy);
        let verdict = match present.as_ref().map(|present| fields(record).differences(&fields(present))) {
            Some(differences) if differences.is_empty() => Verdict::Present,
            Some(differences) if !self.overwrite => Verdict::Conflict(differences),
            _ => {
                let metadata = record.get("custom_metadata").and_then(|it| it.as_object()).cloned().unwrap_or_default();
                self.change(ApiRequest::post(path, json!({ "custom_metadata": metadata }))).await?;
                Verdict::Copied
            }
        };
        Ok((verdict, present))
    }

    fn child(&self, name: &str) -> Copier {
        Copier {
            servers: self.servers.child(name),
            dry_run: self.dry_run,
            overwrite: self.overwrite,
            ids: Arc::clone(&self.ids),
            report: self.report.child(name),
            extensions: ExtensionRows::new(crate::features::builtin_rows()),
            lost_accessors: Arc::clone(&self.lost_accessors),
            login_blockers: Arc::clone(&self.login_blockers),
            blockers: Mutex::default(),
            pending_groups: Mutex::default(),
            deferred: Mutex::default(),
            dropped_members: Mutex::default(),
        }
    }
}
