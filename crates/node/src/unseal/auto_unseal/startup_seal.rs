//! Without recovery keys, a process may lift only a deliberate seal that is older than itself. Vault does the same.

use crate::Node;
use crate::unseal::auto_unseal::lock;
use holdfast_backend::logical::Result;
use holdfast_base::records::plain::SealRecord;
use holdfast_base::records::{codec, schema};
use holdfast_base::runtime::failpoint::mutant;
use holdfast_raft::types::LogId;

/// What the node's disk contained when this process started.
#[derive(Clone, Copy, Default)]
pub(super) struct Startup {
    /// Id of the deliberate seal in the state.
    seal: Option<[u8; 16]>,
    /// After a kill, a seal may be only in the log until a leader commits it again.
    log_end: Option<LogId>,
}

impl Node {
    pub(crate) async fn record_startup_seal(&self) {
        let log_end = self.raft.log_end().filter(|_| !mutant("logged-seal-not-lifted"));
        let seal = self.seal_record().await.ok().flatten().map(|record| record.id);
        *lock(&self.seals.startup) = Startup { seal, log_end };
    }

    /// Returns whether the seal with this id existed when this process started.
    pub(crate) async fn was_sealed_at_startup(&self, id: &[u8; 16]) -> Result<bool> {
        let Startup { seal, log_end } = *lock(&self.seals.startup);
        if seal == Some(*id) {
            return Ok(true);
        }
        let key = schema::key(schema::Kind::SealRecord, b"");
        let Some(stored) = self.raft.state().get(&key).await? else { return Ok(false) };
        let was_logged = log_end.is_some_and(|end| stored.revision <= end.index && self.raft.log_contains(end));
        Ok(was_logged && codec::decode::<SealRecord>(&key, &stored.value)?.id == *id)
    }
}
