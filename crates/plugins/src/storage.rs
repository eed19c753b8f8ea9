//! The storage of one instance. Its calls name no request, so each write is a commit of its own.
//!
//! An instance begins by storing a random id. Each write is bound to that id, and to the term and the epoch of the start. So
//! once a successor may have read anything, `apply` refuses the writes of all instances before it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use crate::process::Client;
use holdfast_backend::MountTxn;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::failpoint::{mark, plant};
use holdfast_core::Core;
use holdfast_node::lease::MountId;
use holdfast_node::mounts::table::{Mount, read_mount};
use holdfast_node::mounts::view::MountView;
use holdfast_raft::barrier::BarrierTxn;

/// The folder of the mount that has the plugin's keys.
pub(crate) const DATA: &str = "data/";

/// The key of the latest instance's id.
pub(crate) const INSTANCE: &str = "instance";

/// Plugins repeat a write only after exactly these words.
const DURING_SETUP: &str = "cannot write to storage during setup";

const LIST_NAMES_MAX: usize = 1_000_000;

/// The time in which one node is active, and no restore has replaced the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tenure {
    pub term: u64,
    pub epoch: u64,
}

impl Tenure {
    pub fn of(core: &Core) -> Option<Tenure> {
        Some(Tenure { term: core.node.active_term()?, epoch: core.raft.state().epoch() })
    }

    /// Begins a transaction that commits only within this tenure.
    pub async fn begin(self, core: &Core) -> Result<BarrierTxn> {
        let mut txn = core.state.begin_in(&core.node.require_unsealed().await?, NamespaceId::ROOT);
        plant!("plugin-not-fenced", return Ok(txn));
        if Tenure::of(core) != Some(self) {
            return Err(Error::Standby);
        }
        txn.raw_txn().bind_to_term(self.term);
        txn.raw_txn().bind_to_epoch(self.epoch);
        Ok(txn)
    }
}

/// The right of one instance to write.
#[derive(Clone, Copy)]
pub(crate) struct Claim {
    pub tenure: Tenure,
    mount: MountId,
    id: [u8; 16],
}

impl Claim {
    /// Takes the right from all earlier instances. Also returns the present record of the mount.
    pub async fn take(core: &Core, tenure: Tenure, uuid: MountId) -> Result<(Claim, Mount)> {
        let (id, mut txn) = (core.runtime.entropy.bytes(), tenure.begin(core).await?);
        txn.raw_txn().allow_disk_reserve();
        let mount = read_mount(&mut txn, &uuid).await?.ok_or(Error::Conflict)?;
        let mut view = MountView::new(&mut txn, mount.namespace, &uuid);
        // The deletion of a mount's data ends with this key, and nothing would delete a new one.
        if mount.disabling && view.get(INSTANCE).await?.is_none() {
            return Err(Error::Conflict);
        }
        view.put(INSTANCE, &id);
        core.state.commit(txn).await?;
        Ok((Claim { tenure, mount: uuid, id }, mount))
    }

    fn view<'a>(&self, txn: &'a mut BarrierTxn) -> MountView<'a> {
        MountView::new(txn, NamespaceId::ROOT.number(), &self.mount)
    }
}

pub(crate) struct Storage {
    pub core: Core,
    pub client: Arc<Client>,
    /// `None` in a trial start, whose storage is empty.
    pub claim: Option<Claim>,
    pub is_set_up: AtomicBool,
}

impl Storage {
    pub async fn get(&self, key: &str) -> Result<Option<Bytes>> {
        let Some(claim) = &self.claim else { return Ok(None) };
        claim.view(&mut claim.tenure.begin(&self.core).await?).with_folder(DATA).peek(key).await
    }

    pub async fn list(&self, prefix: &str, after: &str, limit: usize) -> Result<Vec<String>> {
        let Some(claim) = &self.claim else { return Ok(Vec::new()) };
        let mut txn = claim.tenure.begin(&self.core).await?;
        let names = claim.view(&mut txn).with_folder(DATA).list(prefix, after, limit.min(LIST_NAMES_MAX + 1)).await?;
        match names.len() > LIST_NAMES_MAX {
            true => Err(Error::invalid(format!("the folder has more than {LIST_NAMES_MAX} names"))),
            false => Ok(names),
        }
    }

    /// `None` deletes the key.
    pub async fn write(&self, key: &str, value: Option<&[u8]>) -> Result<()> {
        let claim =
            self.claim.filter(|_| self.is_set_up.load(Ordering::SeqCst)).ok_or_else(|| Error::invalid(DURING_SETUP))?;
        if key.is_empty() {
            return Err(Error::invalid("a key must not be empty"));
        }
        let written = self.commit(claim, &format!("{DATA}{key}"), value).await;
        // The plugin may cache its records, and no longer knows what they are.
        if let Err(error @ (Error::Unknown(_) | Error::Conflict | Error::Standby)) = &written {
            mark("plugin-write-fenced");
            self.client.end(format!("lost its storage: {error}"));
        }
        written
    }

    async fn commit(&self, claim: Claim, key: &str, value: Option<&[u8]>) -> Result<()> {
        let mut txn = claim.tenure.begin(&self.core).await?;
        if value.is_none() {
            txn.raw_txn().allow_disk_reserve();
        }
        let mut view = claim.view(&mut txn);
        let is_latest = view.get(INSTANCE).await?.is_some_and(|id| *id == claim.id) && self.client.is_running();
        plant!("plugin-not-fenced", let is_latest = true);
        if !is_latest {
            return Err(Error::Conflict);
        }
        match value {
            Some(value) => view.put(key, value),
            None => view.delete(key),
        }
        self.core.state.commit(txn).await
    }
}
