//! The names that methods had in earlier releases.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_backend::logical::{self, Request};
use holdfast_base::error;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::plain::SealConfig;
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_base::secret::Secret;
use holdfast_config::RetryJoin;
use holdfast_raft::barrier::BarrierTxn;
use holdfast_raft::join::Challenge;
use holdfast_raft::transport::MessageKind;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::Node;
use crate::audit::broker::{DeviceSpec, DeviceTestPermit};
use crate::audit::condition::{Condition, ValueLookup};
use crate::audit::{AuditError, Broker, EntryFilter, Event, LoggedRequest, Options, Outcome};
use crate::lease::keys::DueTime;
use crate::lease::locks::{LeaseGuard, LeaseLocks};
use crate::mounts::Mounts;
use crate::mounts::table::{Mount, RouteMatch, Router};
use crate::object_store::StoreError;
use crate::seal::auto::{AutoSeal, RecoveryConfig};
use crate::seal::kms::KmsError;
use crate::seal::pgp::{PgpError, Recipients};
use crate::seal::{SealError, SealKey, ShareParams, UnsealProgress};
use crate::state::{SharedState, UnsealedKeys};

#[doc(hidden)]
impl AutoSeal {
    #[deprecated(note = "use `from_config`")]
    pub fn of(config: &SealConfig) -> Result<Option<AutoSeal>, SealError> {
        Self::from_config(config)
    }

    #[deprecated(note = "use `verify_seal_key`")]
    pub fn take(&self, unwrapped: &Zeroizing<Vec<u8>>) -> Result<SealKey, SealError> {
        self.verify_seal_key(unwrapped)
    }
}

#[doc(hidden)]
impl Broker {
    #[deprecated(note = "use `acquire_test_permit`")]
    pub fn trial(&self) -> Option<DeviceTestPermit> {
        self.acquire_test_permit()
    }

    #[deprecated(note = "use `log_notice`")]
    pub fn note(&self, kind: &str, said: &Value) {
        self.log_notice(kind, said)
    }

    #[deprecated(note = "use `log_request`")]
    pub async fn request(&self, event: &Event<'_>) -> Result<LoggedRequest, AuditError> {
        self.log_request(event).await
    }

    #[deprecated(note = "use `log_response`")]
    pub async fn response(
        &self,
        event: &Event<'_>,
        logged: &LoggedRequest,
        outcome: Outcome<'_>,
    ) -> Result<(), AuditError> {
        self.log_response(event, logged, outcome).await
    }

    #[deprecated(note = "use `set_devices`")]
    pub fn set(&self, wanted: Vec<DeviceSpec>) {
        self.set_devices(wanted)
    }

    #[deprecated(note = "use `test_device`")]
    pub async fn try_out(&self, wanted: DeviceSpec) -> Result<(), AuditError> {
        self.test_device(wanted).await
    }
}

#[doc(hidden)]
impl Condition {
    #[deprecated(note = "use `evaluate`")]
    pub fn holds(&self, find: &ValueLookup<'_>) -> bool {
        self.evaluate(find)
    }
}

#[doc(hidden)]
impl DueTime {
    #[deprecated(note = "use `expiry_time`")]
    pub fn at(self) -> Option<UnixTime> {
        self.expiry_time()
    }
}

#[doc(hidden)]
impl EntryFilter {
    #[deprecated(note = "use `covers_all_entries`")]
    pub fn is_whole(&self) -> bool {
        self.covers_all_entries()
    }
}

#[doc(hidden)]
impl KmsError {
    #[deprecated(note = "use `needs_operator`")]
    pub fn person(text: impl Into<String>) -> KmsError {
        Self::needs_operator(text)
    }
}

#[doc(hidden)]
impl LeaseLocks {
    #[deprecated(note = "use `try_lock`")]
    pub fn take(&self, id: &str) -> Option<LeaseGuard<'_>> {
        self.try_lock(id)
    }
}

#[doc(hidden)]
impl Node {
    #[deprecated(note = "use `challenge_failures`")]
    pub fn setbacks(&self, target: &str) -> u32 {
        self.challenge_failures(target)
    }

    #[deprecated(note = "use `challenge_source`")]
    pub fn challenger(&self) -> String {
        self.challenge_source()
    }

    #[deprecated(note = "use `discover_member`")]
    pub async fn introduce(&self, address: &str) -> bool {
        self.discover_member(address).await
    }

    #[deprecated(note = "use `is_in_cluster`")]
    pub fn belongs(&self) -> bool {
        self.is_in_cluster()
    }

    #[deprecated(note = "use `load_cluster_state`")]
    pub async fn load_known(&self) -> error::Result<()> {
        self.load_cluster_state().await
    }

    #[deprecated(note = "use `send_join_message`")]
    pub async fn join_call(
        &self,
        address: &str,
        kind: MessageKind,
        message: Bytes,
        deadline: Duration,
    ) -> error::Result<Bytes, String> {
        self.send_join_message(address, kind, message, deadline).await
    }

    #[deprecated(note = "use `set_challenge_fetcher`")]
    pub fn set_asker(&self, asker: fn(Node, RetryJoin) -> BoxFuture<'static, Result<Challenge, String>>) {
        self.set_challenge_fetcher(asker)
    }

    #[deprecated(note = "use `store_challenge`")]
    pub fn take_challenge(&self, challenge: Challenge, from: &str) {
        self.store_challenge(challenge, from)
    }

    #[deprecated(note = "use `wait_for_join_input`")]
    pub async fn shares_came(&self) {
        self.wait_for_join_input().await
    }
}

#[doc(hidden)]
impl Options {
    #[deprecated(note = "use `set_trusted`")]
    pub fn trust(&mut self, trusted: bool) {
        self.set_trusted(trusted)
    }
}

#[doc(hidden)]
impl Recipients {
    #[deprecated(note = "use `encrypt_shares`")]
    pub fn hand_out(&self, shares: &[Secret], entropy: &Entropy) -> Result<Vec<Secret>, PgpError> {
        self.encrypt_shares(shares, entropy)
    }
}

#[doc(hidden)]
impl RecoveryConfig {
    #[deprecated(note = "use `from_config`")]
    pub fn of(config: &SealConfig) -> RecoveryConfig {
        Self::from_config(config)
    }

    #[deprecated(note = "use `from_key`")]
    pub fn by(key: &SealKey, params: ShareParams) -> RecoveryConfig {
        Self::from_key(key, params)
    }
}

#[doc(hidden)]
impl StoreError {
    #[deprecated(note = "use `is_transient`")]
    pub fn passes(&self) -> bool {
        self.is_transient()
    }
}

#[doc(hidden)]
impl UnsealProgress {
    #[deprecated(note = "use `combine`")]
    pub fn resolve(&mut self, config: &SealConfig) -> Result<Option<SealKey>, SealError> {
        self.combine(config)
    }

    #[deprecated(note = "use `decode_share`")]
    pub fn read(text: &str) -> Result<Zeroizing<Vec<u8>>, SealError> {
        Self::decode_share(text)
    }
}

/// The module `node` of 0.2.0, whose content is now at the root of the crate.
pub mod node {
    pub use crate::*;

    pub mod seal {
        pub use crate::unseal::shares as unseal;
        pub use crate::unseal::*;
    }
}

// These methods mean the root namespace. Our own code must name one, so the lint refuses them there.
#[doc(hidden)]
impl SharedState {
    #[deprecated(note = "use `begin_in`")]
    pub fn begin(&self, unsealed: &UnsealedKeys) -> BarrierTxn {
        self.begin_in(unsealed, NamespaceId::ROOT)
    }

    #[deprecated(note = "use `begin_job`")]
    pub fn begin_in_term(&self, unsealed: &UnsealedKeys, term: u64) -> BarrierTxn {
        self.begin_job(unsealed, NamespaceId::ROOT, term)
    }

    #[deprecated(note = "use `delete_page`")]
    pub async fn delete_prefix(&self, prefix: Vec<u8>) -> logical::Result<()> {
        let epoch = self.replicated().epoch();
        while self.delete_page(epoch, &prefix).await? {}
        Ok(())
    }
}

#[doc(hidden)]
impl Mounts {
    #[deprecated(note = "use `table_of`")]
    pub async fn table(&self, unsealed: &UnsealedKeys) -> logical::Result<Arc<Router>> {
        self.table_of(unsealed, NamespaceId::ROOT).await
    }

    #[deprecated(note = "use `route_in`")]
    pub async fn route_request(
        &self,
        unsealed: &UnsealedKeys,
        request: &Request,
    ) -> logical::Result<Option<RouteMatch>> {
        self.route_in(unsealed, NamespaceId::ROOT, request).await
    }

    #[deprecated(note = "use `mount_by_accessor_in`")]
    pub async fn mount_by_accessor(
        &self,
        unsealed: &UnsealedKeys,
        accessor: &str,
    ) -> logical::Result<Option<Arc<Mount>>> {
        self.mount_by_accessor_in(unsealed, NamespaceId::ROOT, accessor).await
    }
}
