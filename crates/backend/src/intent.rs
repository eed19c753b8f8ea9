//! Changes in other services: intents, their results, and the trait of the backends that make them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::logical::{Error, Result};
use crate::plugin::PluginHost;
use crate::{BoxResult, MountCache, MountTxn, NewLease, json};
use holdfast_base::runtime::{Runtime, UnixTime};

/// Creates, changes and deletes accounts or keys in another service.
pub trait Accounts: Sync {
    /// The content of an [`ExternalIntent`]. It is stored, so each later release must read it.
    type Intent: DeserializeOwned + Send;

    /// Carries out a committed intent: once, unless it is convergent. It needs a deadline, because the client waits.
    /// [`Error::Unavailable`] means that nothing was changed. [`Error::Invalid`] means that nothing will change later.
    /// After any other error, the change may still happen within [`limits::OUTSIDE_LATE`](holdfast_base::limits::OUTSIDE_LATE).
    fn act(
        &self,
        intent: Self::Intent,
        outside: ExternalContext<'_>,
    ) -> impl Future<Output = Result<ExternalResult>> + Send;

    /// Undoes an intent that was carried out completely, partly or not at all; the intent of a `DELETE` is completed
    /// instead. The core retries until this succeeds, and calls it again later if the change may happen late. Returns the
    /// records for the mount to store.
    fn undo(
        &self,
        intent: Self::Intent,
        outside: ExternalContext<'_>,
    ) -> impl Future<Output = Result<Vec<RecordWrite>>> + Send;

    /// Returns whether the result of an intent has a lease, so that quotas can refuse the request before the change. The core
    /// assumes that for each read.
    fn creates_lease(&self, _intent: &Self::Intent) -> bool {
        false
    }

    /// Returns whether `act` and `undo` of this intent both copy a stored value, such as a password, to the other service.
    /// The core then commits their result only if its records are unchanged, and otherwise repeats the work. While an
    /// earlier attempt may still take effect, it calls `undo` every few seconds.
    fn is_convergent(&self, _intent: &Self::Intent) -> bool {
        false
    }

    /// Returns what happens after a request with this intent has failed, for its error; `None` if `undo` reverts it.
    fn failure_notice(&self, _intent: &Self::Intent) -> Option<&'static str> {
        None
    }
}

/// [`Accounts`] for the core, which has intents as JSON.
pub trait ErasedAccounts: Sync {
    fn act<'a>(&'a self, intent: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, ExternalResult>;
    fn undo<'a>(&'a self, intent: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Vec<RecordWrite>>;
    fn creates_lease(&self, intent: &Value) -> bool;
    fn is_convergent(&self, intent: &Value) -> bool;
    fn failure_notice(&self, intent: &Value) -> Option<&'static str>;
}

impl<T: Accounts> ErasedAccounts for T {
    fn act<'a>(&'a self, intent: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, ExternalResult> {
        Box::pin(async move { Accounts::act(self, decode(intent)?, outside).await })
    }

    fn undo<'a>(&'a self, intent: &'a Value, outside: ExternalContext<'a>) -> BoxResult<'a, Vec<RecordWrite>> {
        Box::pin(async move { Accounts::undo(self, decode(intent)?, outside).await })
    }

    fn creates_lease(&self, intent: &Value) -> bool {
        decode(intent).is_ok_and(|intent| Accounts::creates_lease(self, &intent))
    }

    fn is_convergent(&self, intent: &Value) -> bool {
        decode(intent).is_ok_and(|intent| Accounts::is_convergent(self, &intent))
    }

    fn failure_notice(&self, intent: &Value) -> Option<&'static str> {
        Accounts::failure_notice(self, &decode(intent).ok()?)
    }
}

/// A planned change in another service, with all data that any node needs to carry it out or to undo it.
#[derive(Clone, Debug)]
pub struct ExternalIntent(pub Value);

/// Result of a change in another service.
#[derive(Clone, Debug, Default)]
pub struct ExternalResult {
    /// Data of the answer; `None` for an empty answer.
    pub data: Option<Map<String, Value>>,
    /// Warnings that clients show to the user.
    pub warnings: Vec<String>,
    /// Lease of the created secret. Its revocation undoes the change.
    pub lease: Option<NewLease>,
    /// Records of the mount about the change. They are written in the commit that stores the result.
    pub writes: Vec<RecordWrite>,
}

/// A write after a change in another service. It replaces any present value without a check, so each fact needs its own
/// key.
#[derive(Clone, Debug)]
pub struct RecordWrite {
    /// Key relative to the mount.
    pub key: String,
    /// New value; `None` deletes the key.
    pub value: Option<Vec<u8>>,
}

/// Access to other services and to the mount's present data.
pub struct ExternalContext<'a> {
    /// Network, clocks and random numbers. `outbound` contains an HTTP client. In a child namespace, this and
    /// `environment` have only the parts of the machine that the root allows.
    pub runtime: &'a Runtime,
    /// The mount's data, for reading. Writes are lost: the result contains the data to store.
    pub data: &'a mut dyn MountTxn,
    /// Path of the mount with a slash at the end.
    pub mount: &'a str,
    /// UUID of the mount.
    pub mount_id: [u8; 16],
    /// `None` in a child namespace.
    pub plugins: Option<&'a dyn PluginHost>,
    /// Wall time at the start of the call.
    pub now: UnixTime,
    /// Memory of the backend for this mount.
    pub kept: &'a MountCache,
    /// Environment variables of the server, which may contain the credentials of a cloud.
    pub environment: &'a Arc<BTreeMap<String, String>>,
    /// Whether this revokes a lease that came with the snapshot of another cluster, which may still use its account.
    pub is_inherited: bool,
}

/// Reads a question, an intent or the secret of a lease.
pub fn decode<T: DeserializeOwned>(value: &Value) -> Result<T> {
    T::deserialize(value).map_err(|error| Error::Internal(format!("a record of the engine is invalid: {error}")))
}

pub fn build_record_write<T: Serialize>(key: String, record: &T) -> RecordWrite {
    RecordWrite { key, value: Some(json::encode(record)) }
}

pub fn build_deletion(key: String) -> RecordWrite {
    RecordWrite { key, value: None }
}

/// After [`Error::Unavailable`] the core drops the intent without [`Accounts::undo`]. That is wrong if an earlier
/// step has changed something.
pub fn require_undo(error: Error) -> Error {
    match error {
        Error::Unavailable(reason) => Error::Unknown(reason),
        error => error,
    }
}
