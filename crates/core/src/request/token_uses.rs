//! Counts the uses of a token that has a limited number of them.

use crate::Core;
use crate::request::authorize::{AccessControl, Caller};
use holdfast_backend::logical::Result;
use holdfast_backend::token::keys;
use holdfast_base::limits;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::runtime::meter::Meter;
use holdfast_base::runtime::slots::{Account, Owner};
use holdfast_base::secret::Secret;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store;

impl AccessControl {
    /// Takes one use of the caller's token, in a separate commit. `epoch` is that of the state which has the caller.
    pub(crate) async fn consume_token_use(
        &self,
        unsealed: &UnsealedKeys,
        caller: &Caller,
        epoch: u64,
        seals: bool,
    ) -> Result<()> {
        let mut txn = self.state.begin_in(unsealed, caller.namespace());
        txn.raw_txn().bind_to_epoch(epoch);
        if seals {
            txn.raw_txn().allow_for_seal();
        }
        txn.expect_revision(&keys::token(&caller.hash), caller.revision);
        let used = caller.entry.after_use(self.time.for_access(), limits::LAST_USE);
        token_store::update(&mut txn, &caller.hash, &caller.entry, &used);
        self.state.commit(txn).await
    }
}

impl Core {
    /// Returns whether a request with this token can safely be repeated: the token has no limited number of uses, as
    /// far as this node knows.
    pub async fn has_unlimited_uses(&self, token: Option<&Secret>) -> bool {
        let Some(id) = token else { return true };
        let Ok(unsealed) = self.node.require_unsealed().await else { return false };
        let mut txn = self.state.begin_in(&unsealed, NamespaceId::ROOT);
        let mut load = Box::pin(self.access.token_by_id(&unsealed, &mut txn, id.danger_expose_text()));
        let found =
            Meter::new(&self.runtime, 0).run(Account { owner: Owner::Unchecked, caller: b"" }, load.as_mut()).await;
        found.is_ok_and(|found| found.is_some_and(|found| found.entry.num_uses == 0))
    }
}
