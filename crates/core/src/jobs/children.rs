//! Finds and schedules the background work of child namespaces, except their tokens, leases and intents.
//!
//! No round visits all namespaces. A task starts when its key is written, or when a new active node finds the key, and
//! ends when a step finds nothing to do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::Core;
use crate::jobs::backlog::Queue;
use crate::jobs::scheduler::Scheduler;
use crate::jobs::{SHORT_PAUSE, mount_transfer, mounts, namespaces, prefix_revocation};
use crate::request::revocations::{CHILD_MARKS, tenant_of_mark};
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::{NamespaceId, is_registry_key, parse_child_data};
use holdfast_base::records::schema::{self, Kind};
use holdfast_base::runtime::delay::hold_point;
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::telemetry::LogThrottle;
use holdfast_node::lease::MountId;
use holdfast_node::namespace::keys;
use holdfast_node::state::settings;

/// Steps that run at the same time.
const SLOTS: usize = 2;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ChildTask {
    /// Has the name of the mark.
    PrefixRevocation(String),
    Deletion(NamespaceId),
    /// The deletion or upgrade of a mount's data.
    MountChange(MountId),
    /// Has the UUID of the source.
    MountTransfer(MountId),
    PeriodicWork(MountId),
}

impl ChildTask {
    /// Returns the task that may have work because of a stored key.
    pub(super) fn of_key(key: &[u8]) -> Option<ChildTask> {
        let uuid_after = |prefix: &[u8]| MountId::try_from(key.strip_prefix(prefix)?).ok();
        let (&kind, rest) = key.split_first()?;
        if kind == Kind::Setting as u8 && rest.starts_with(CHILD_MARKS.as_bytes()) {
            Some(ChildTask::PrefixRevocation(String::from_utf8_lossy(rest).into_owned()))
        } else if kind == Kind::Pending as u8 {
            keys::parse_deletion(key)
                .map(ChildTask::Deletion)
                .or_else(|| uuid_after(&keys::mount_change_prefix()).map(ChildTask::MountChange))
                .or_else(|| uuid_after(&mount_transfer::mark_prefix()).map(ChildTask::MountTransfer))
        } else if is_registry_key(key) {
            uuid_after(&keys::mount_prefix()).map(ChildTask::PeriodicWork)
        } else {
            parse_child_data(key).map(ChildTask::PeriodicWork)
        }
    }
}

/// Runs the tasks as long as this node is active in the term.
pub(super) async fn run_child_tasks(core: &Core, term: u64) {
    let job = ChildJob { core, term, scheduler: Scheduler::new(SLOTS), throttle: LogThrottle::default() };
    let search: BoxFuture<'_, ()> = Box::pin(job.find_tasks());
    let steps: BoxFuture<'_, ()> = Box::pin(job.scheduler.run(|task| job.run_paced_step(task)));
    futures_util::future::select(search, steps).await;
}

struct ChildJob<'a> {
    core: &'a Core,
    term: u64,
    scheduler: Scheduler<ChildTask>,
    throttle: LogThrottle,
}

/// The beginning and the end of each range of keys that is still to be read. The last range is next.
type ScanRanges = Vec<(Vec<u8>, Vec<u8>)>;

fn all_ranges() -> ScanRanges {
    let prefixes = [
        keys::mount_prefix(),
        mount_transfer::mark_prefix(),
        keys::mount_change_prefix(),
        keys::deletion_prefix(),
        settings::key(CHILD_MARKS),
    ];
    prefixes.iter().map(|prefix| (prefix.to_vec(), schema::prefix_end(prefix))).collect()
}

impl ChildJob<'_> {
    async fn find_tasks(&self) {
        let (core, mut unread) = (self.core, ScanRanges::new());
        let (inbox, job_pause) = (core.job_signals.children.subscribe(), core.runtime.limits.job_pause);
        while core.node.is_active_in(self.term) {
            let began = tokio::time::Instant::now();
            if std::mem::take(&mut inbox.lock().needs_scan) {
                unread = all_ranges();
            }
            let mut tasks = std::mem::take(&mut inbox.lock().work);
            let scanned = self.scan_page(&mut unread, &mut tasks).await;
            for task in tasks {
                // If the lookup fails, the step fails too, and reports the error.
                if !self.scheduler.repeat(&task)
                    && let Some(tenant) = self.tenant_of(&task).await.unwrap_or(Some(TenantId::default()))
                {
                    self.scheduler.add(tenant, task);
                }
            }
            let pause = match scanned {
                Ok(()) if unread.is_empty() => job_pause,
                Ok(()) => (4 * began.elapsed()).max(SHORT_PAUSE).min(job_pause),
                Err(error) => {
                    tracing::debug!(%error, "search for the background work of namespaces failed, will retry");
                    job_pause
                }
            };
            let _ = tokio::time::timeout(pause, core.job_signals.child_marked.notified()).await;
        }
    }

    async fn scan_page(&self, unread: &mut ScanRanges, tasks: &mut BTreeSet<ChildTask>) -> Result<()> {
        let Some((from, to)) = unread.last_mut() else { return Ok(()) };
        let page = self.core.raft.state().keys(from, to, self.core.runtime.limits.tick_page).await?;
        tasks.extend(page.iter().filter_map(|key| ChildTask::of_key(key)));
        match page.last() {
            Some(last) => *from = schema::key_after(last),
            None => drop(unread.pop()),
        }
        Ok(())
    }

    /// Returns `None` for a mount whose type has no periodic work.
    async fn tenant_of(&self, task: &ChildTask) -> Result<Option<TenantId>> {
        let (unsealed, mounts) = (self.core.node.require_unsealed().await?, &self.core.mounts);
        let namespace = match task {
            ChildTask::PrefixRevocation(name) => return Ok(Some(tenant_of_mark(name).unwrap_or_default())),
            ChildTask::Deletion(namespace) => *namespace,
            ChildTask::MountChange(uuid) | ChildTask::MountTransfer(uuid) => {
                mounts.namespaces.of_mount(&unsealed, uuid).await?.unwrap_or_default()
            }
            ChildTask::PeriodicWork(uuid) => {
                let Some(mount) = mounts.namespaces.indexed_mount(&unsealed, uuid).await? else { return Ok(None) };
                let backend = mounts.catalog.find(&mount.kind, mount.is_auth, &BTreeMap::new());
                if backend.is_none_or(|backend| backend.describe().periodic.is_none()) {
                    return Ok(None);
                }
                NamespaceId::new(mount.namespace)
            }
        };
        mounts.tenant_of(&unsealed, namespace).await.map(Some)
    }

    /// Keeps the slot four times as long as the step took, so that requests are served first.
    fn run_paced_step(&self, task: ChildTask) -> BoxFuture<'_, Option<Duration>> {
        Box::pin(async move {
            let (runtime, began) = (&self.core.runtime, tokio::time::Instant::now());
            let mut page = runtime.limits.revoke_page;
            let pause = loop {
                match self.run_step(&task, page).await {
                    Ok(pause) => break pause,
                    Err(Error::EntryTooLarge) if page > 1 => page /= 2,
                    Err(Error::Conflict) => break Some(SHORT_PAUSE),
                    Err(error) => {
                        // Other errors, such as a lost leadership, are temporary and are logged elsewhere.
                        let is_news = matches!(error, Error::Internal(_) | Error::EntryTooLarge);
                        match is_news && self.throttle.allows(&runtime.clock, &error.to_string()) {
                            true => tracing::warn!(?task, %error, "background job of a namespace failed, will retry"),
                            false => tracing::debug!(?task, %error, "background job of a namespace failed, will retry"),
                        }
                        break Some(runtime.limits.job_pause);
                    }
                }
            };
            if pause == Some(Duration::ZERO) {
                hold_point("child-step-done").await;
            }
            let is_own = |queue| matches!(queue, Queue::Mount(_, uuid) if task == ChildTask::PeriodicWork(uuid));
            if !self.core.backlogs.is_pressed(is_own) {
                tokio::time::sleep((4 * began.elapsed()).min(runtime.limits.job_pause)).await;
            }
            pause
        })
    }

    async fn run_step(&self, task: &ChildTask, page: usize) -> Result<Option<Duration>> {
        let (core, term) = (self.core, self.term);
        let unsealed = core.node.require_unsealed().await?;
        match task {
            ChildTask::MountChange(uuid) => mounts::continue_child_change(core, &unsealed, term, uuid).await,
            ChildTask::MountTransfer(uuid) => {
                mount_transfer::continue_transfer(core, &unsealed, term, uuid, page).await
            }
            // A rehearsal only makes the data of its snapshot readable.
            _ if core.runtime.is_rehearsal() => Ok(None),
            ChildTask::PrefixRevocation(name) => {
                Ok(prefix_revocation::revoke_prefix_page(core, &unsealed, term, page, name)
                    .await?
                    .then_some(Duration::ZERO))
            }
            ChildTask::Deletion(id) => namespaces::continue_deletion(core, &unsealed, term, *id, page).await,
            ChildTask::PeriodicWork(uuid) => mounts::tick_child_mount(core, &unsealed, term, uuid).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn keys_name_their_tasks() {
        let (child, uuid) = (NamespaceId::new(7), [9; 16]);
        for (key, task) in [
            (keys::deletion(child), Some(ChildTask::Deletion(child))),
            (keys::mount_change(&uuid), Some(ChildTask::MountChange(uuid))),
            (mount_transfer::mark_key(&uuid), Some(ChildTask::MountTransfer(uuid))),
            (keys::mount(&uuid), Some(ChildTask::PeriodicWork(uuid))),
            (Bytes::from(schema::mount_prefix(7, &uuid)), Some(ChildTask::PeriodicWork(uuid))),
            (Bytes::from(schema::mount_prefix(0, &uuid)), None),
            (child.into_stored_key(schema::key(Kind::Policy, b"a")), None),
            (settings::key("revoke-prefix/f"), None),
        ] {
            assert_eq!(ChildTask::of_key(&key), task, "{key:?}");
        }
    }
}
