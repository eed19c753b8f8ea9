//! A store for tests of records: transactions on the real state of one node, without Raft.
#![allow(clippy::unwrap_used, reason = "only tests call this code")]

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;

use super::{BarrierTxn, Keyring};
use crate::barrier::Txn;
use crate::command::{Command, CommandBody, Outcome};
use crate::state::{EngineKind, State};
use crate::state_machine::{Options, StateMachine};
use crate::types::{Entry, LogId, Payload};
use holdfast_base::records::schema;
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::runtime::{Entropy, Offload, Runtime, UnixTime};

/// State in memory and a keyring. All commits are in the Raft term [`TERM`].
pub struct Store {
    machine: StateMachine,
    pub state: State,
    pub keyring: Arc<Keyring>,
    entropy: Entropy,
    next: u64,
}

pub const TERM: u64 = 3;

impl Store {
    pub async fn new() -> Store {
        let runtime = Runtime { disk: MemDisk::new().disk(), offload: Offload::inline(), ..Runtime::real() };
        let directory = Path::new("/data");
        runtime.disk.create_dir_all(directory).await.unwrap();
        let options = Options { background_flush: false, ..Options::new(EngineKind::Memory, 1) };
        let synced = Arc::new(|_| Box::pin(std::future::ready(Ok(()))) as _);
        let (machine, state) = StateMachine::open(&runtime, directory, options, synced).await.unwrap();
        let entropy = Entropy::seeded_u64(1);
        let keyring = Arc::new(Keyring::generate(&entropy, UnixTime(1)));
        let mut store = Store { machine, state, keyring, entropy, next: 0 };
        // openraft puts the first membership at index 0, so it is never a write.
        store.apply(EntryPayload::Blank).await;
        store
    }

    pub fn begin(&self) -> BarrierTxn {
        BarrierTxn::new(Txn::new(self.state.clone()), Arc::clone(&self.keyring), self.entropy.clone())
    }

    pub async fn commit(&mut self, txn: BarrierTxn) -> Outcome {
        self.apply(EntryPayload::Normal(Command::encode(&CommandBody::Batch(txn.into_batch())))).await
    }

    /// Returns the keys of all encrypted records.
    pub async fn keys(&self) -> Vec<Bytes> {
        let keys = self.state.keys(&[], &[0xff; 8], usize::MAX).await.unwrap();
        keys.into_iter().filter(|key| schema::is_encrypted(key)).collect()
    }

    async fn apply(&mut self, payload: Payload) -> Outcome {
        let log_id = LogId { leader_id: TERM.into(), index: self.next };
        self.next += 1;
        self.machine.apply_entries(vec![Entry { log_id, payload }]).await.unwrap().remove(0).outcome
    }
}
