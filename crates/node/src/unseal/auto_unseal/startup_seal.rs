//! Without recovery keys, a process may lift only a deliberate seal that is older than itself. Vault does the same.

use crate::Node;
use crate::unseal::auto_unseal::lock;
use crate::unseal::pending::SealId;
use holdfast_backend::logical::Result;
use holdfast_raft::types::LogId;

/// Holds the seal id and the log's end from the start of this process.
#[derive(Clone, Copy, Default)]
pub(super) struct Startup {
    /// Id of the deliberate seal in the state.
    seal: Option<SealId>,
    /// After a kill, a seal may be only in the log until a leader commits it again.
    log_end: Option<LogId>,
}

impl Node {
    pub(crate) async fn record_startup_seal(&self) {
        let log_end = self.raft.log_end();
        let seal = self.seal_record().await.ok().flatten().map(|record| record.id);
        *lock(&self.seals.startup) = Startup { seal, log_end };
    }

    /// Returns whether the seal with this id existed when this process started.
    pub(crate) async fn was_sealed_at_startup(&self, id: &SealId) -> Result<bool> {
        let Startup { seal, log_end } = *lock(&self.seals.startup);
        if seal == Some(*id) {
            return Ok(true);
        }
        let Some((record, revision)) = self.seal_record_with_revision().await? else { return Ok(false) };
        let was_logged = log_end.is_some_and(|end| revision <= end.index && self.raft.log_contains(end));
        Ok(was_logged && record.id == *id)
    }
}
