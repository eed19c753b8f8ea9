//! Requests, policies and tokens as plain values, and the trait of engines and auth methods.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | this file and all others | the `Backend` trait, and everything else that engines and auth methods share |
//! | [`token`] [`policy`] | records and rules of access control |
//! | [`logical`] | requests and answers as plain values |
//!
//! The trait [`Backend`] of secret engines and auth methods, and the types that they share.
//!
//! The functions of [`Backend::endpoints`] run within a transaction, and run again after a conflict. They must not
//! change anything outside of the transaction. For everything else they return an [`Effect`], which the core carries
//! out:
//!
//! - [`Effect::Ask`]: a question to another service, which changes nothing there (a token review, a key set). The core
//!   drops the transaction, calls [`Backend::ask`], and runs the function again with the answer in [`Call::told`].
//! - [`Effect::Act`]: a change in another service (a new database user). The core commits the intent, calls
//!   [`Backend::act`] once, and commits the result together with the lease. After a failure, or if the node stops in
//!   between, [`Backend::undo`] undoes the change.
//! - [`Effect::Login`]: a successful login. The core creates the token. [`Effect::Refuse`]: a failed login.
//! - [`Effect::Lease`]: an answer whose secret is valid until its lease ends.
#![forbid(unsafe_code)]

pub mod catalog;
pub mod der;
pub mod endpoint;
pub mod fields;
pub mod import;
pub mod intent;
pub mod json;
pub mod jws;
pub mod lifetime;
pub mod logical;
mod login;
mod mount_memory;
pub mod passwords;
pub mod policy;
pub mod redirect_uri;
pub mod rotation;
pub mod rsa;
pub mod signature;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod token;
pub mod token_params;
pub mod tools;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde_json::{Map, Value};

use crate::endpoint::Endpoint;
use crate::logical::endpoint::EndpointInfo;
use crate::logical::pattern::Params;
use crate::logical::{Error, Operation, Request, Response, Result};
use holdfast_base::limits::Limits;
use holdfast_base::runtime::sandbox::Sandbox;
use holdfast_base::runtime::shares::Share;
use holdfast_base::runtime::{Entropy, Offload, Runtime, UnixTime};
use holdfast_base::sync::Mutex;

pub use bytes::Bytes;
pub use login::{Alias, Login};
pub use token_params::TokenParams;

/// The part of a transaction that belongs to one mount. Keys are relative to the mount. Values are plain text here;
/// lower layers encrypt them. Reads return the transaction's own writes.
pub trait MountTxn: Send {
    /// Returns the value of `key`.
    fn get<'a>(&'a mut self, key: &'a str) -> BoxFuture<'a, Result<Option<Bytes>>>;
    /// Sets `key`.
    fn put(&mut self, key: &str, value: &[u8]);
    /// Deletes `key`, which may be absent.
    fn delete(&mut self, key: &str);
    /// Returns at most `limit` names directly below `prefix` and after `after`, in byte order. `prefix` is empty or
    /// ends with `/`. A folder ends with `/` and appears once. A list does not join the read set, so other writes cause
    /// no conflict with it.
    fn list<'a>(&'a mut self, prefix: &'a str, after: &'a str, limit: usize) -> BoxFuture<'a, Result<Vec<String>>>;
    /// Returns the text of a password policy. These policies are the same for all mounts.
    fn password_policy<'a>(&'a mut self, name: &'a str) -> BoxFuture<'a, Result<Option<String>>>;

    /// Returns whether a login with this alias at the auth mount `accessor` would find an entity. Outside a request to an
    /// endpoint, it returns `false`.
    fn has_entity_alias<'a>(&'a mut self, accessor: &'a str, name: &'a str) -> BoxFuture<'a, Result<bool>> {
        let _ = (accessor, name);
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Returns at most `limit` records of a folder without subfolders, by their names after `after`. Like a list, they do
    /// not join the read set, which has no space for many thousand keys. The transaction's own writes may be missing.
    fn records<'a>(
        &'a mut self,
        folder: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<(String, Bytes)>>> {
        Box::pin(async move {
            let mut records = Vec::new();
            for name in self.list(folder, after, limit).await? {
                let value = self.get(&format!("{folder}{name}")).await?;
                records.extend(value.map(|value| (name, value)));
            }
            Ok(records)
        })
    }

    /// Returns at most `limit` names at any depth below `prefix` and after `after`, in byte order, without folders. They
    /// do not join the read set. The transaction's own writes may be missing.
    fn scan<'a>(&'a mut self, prefix: &'a str, after: &'a str, limit: usize) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let (mut names, mut pending) = (Vec::new(), vec![String::new()]);
            while let Some(name) = pending.pop().filter(|_| names.len() < limit) {
                if name.is_empty() || name.ends_with('/') {
                    let children = self.list(&format!("{prefix}{name}"), "", usize::MAX).await?;
                    pending.extend(children.iter().rev().map(|child| format!("{name}{child}")));
                } else if name.as_str() > after {
                    names.push(name);
                }
            }
            Ok(names)
        })
    }

    /// Sets a new key in a separate commit before the transaction's, for data that does not fit into one log entry. The
    /// transaction must also write a record that refers to the key, and must not read the key. If the transaction fails,
    /// the key may stay: the backend must delete keys to which no record refers.
    fn put_ahead(&mut self, key: &str, value: &[u8]) {
        self.put(key, value);
    }

    /// Confirms with a quorum that this node leads, and that the records read so far are unchanged. Only the work of an
    /// intent may call it. A [convergent](Backend::is_convergent) one should do so just before it sends a change.
    fn confirm_reads(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Makes the commit fail until the cluster has this version, because older nodes would misread what it writes.
    fn need_version(&mut self, version: u32) {
        let _ = version;
    }

    /// Returns whether the answer goes straight to a client, so that it may be a [`logical::data_text::response`].
    fn accepts_data_text(&self) -> bool {
        false
    }

    /// Returns the tenant's limit for the lifetime of a certificate. Unlike [`Call::max_lease`], no role overrides it.
    fn tenant_ttl_max(&self) -> Option<Duration> {
        None
    }
}

/// Memory of a backend for one mount: connection pools, key sets and decoded records by name. It is cleared when the
/// node is sealed and when mounts change, and it is not replicated. A backend must check that a value is still valid
/// before it uses the value, and must limit the size of all values. It reports large ones to [`MountCache::reserve`].
#[derive(Default)]
pub struct MountCache {
    values: Mutex<BTreeMap<String, Arc<dyn Any + Send + Sync>>>,
    /// Only mounts of child namespaces have one.
    sandbox: OnceLock<Sandbox>,
    reserved: Mutex<BTreeMap<String, Share>>,
}

impl MountCache {
    /// Returns the value with this name, if it has the type `T`.
    pub fn get<T: Any + Send + Sync>(&self, name: &str) -> Option<Arc<T>> {
        let kept = self.values.lock().get(name).cloned()?;
        kept.downcast().ok()
    }

    /// Stores a value under this name.
    pub fn put<T: Any + Send + Sync>(&self, name: &str, value: Arc<T>) {
        self.values.lock().insert(name.to_string(), value);
    }

    /// Returns the value with this name. If there is no value of the type `T`, it stores the default value first.
    pub fn get_or_default<T: Any + Send + Sync + Default>(&self, name: &str) -> Arc<T> {
        self.get_or_make(name, T::default)
    }

    /// Returns the value with this name. If there is none, it stores the result of `make` first. Concurrent callers get
    /// the same value.
    pub fn get_or_make<T: Any + Send + Sync>(&self, name: &str, make: impl FnOnce() -> T) -> Arc<T> {
        let mut all = self.values.lock();
        if let Some(Ok(known)) = all.get(name).cloned().map(Arc::downcast) {
            return known;
        }
        let made = Arc::new(make());
        all.insert(name.to_string(), Arc::clone(&made) as Arc<dyn Any + Send + Sync>);
        made
    }

    /// Removes the value with this name.
    pub fn forget(&self, name: &str) {
        self.values.lock().remove(name);
        self.release(name);
    }

    /// Returns the number of values.
    pub fn len(&self) -> usize {
        self.values.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A request to a backend, with everything that the backend needs to serve it.
pub struct Call<'a> {
    /// The request with its full path.
    pub request: &'a Request,
    /// Canonical path relative to the mount.
    pub path: &'a str,
    /// Path of the mount with a slash at the end. That of an auth method begins with `auth/`.
    pub mount: &'a str,
    /// Accessor of the mount.
    pub accessor: &'a str,
    /// Options of the mount, such as `version`.
    pub options: &'a BTreeMap<String, String>,
    /// TTL of a lease if the backend sets none.
    pub default_lease: Duration,
    /// Maximum TTL of a lease.
    pub max_lease: Duration,
    /// Record of the caller's token; `None` if the path needs no token.
    pub caller: Option<&'a token::Entry>,
    /// HMAC of the caller's token id, for data that belongs to the token; `None` without a token.
    pub cubbyhole: Option<&'a token::Hash>,
    /// Returns the value of a template's placeholder, such as `identity.entity.name`, for the caller's entity.
    pub identity: &'a (dyn Fn(&str) -> Option<String> + Send + Sync),
    /// Parameters of the path, in order.
    pub params: Params<'a>,
    /// Answer of [`Backend::ask`] for this request; `None` before the first question.
    pub told: Option<&'a Value>,
    /// The mount's part of the transaction.
    pub txn: &'a mut dyn MountTxn,
    /// Wall time of the request, which was read once.
    pub now: UnixTime,
    /// Source of random ids and nonces.
    pub entropy: &'a Entropy,
    /// Thread pools for slow computations, such as password hashes and RSA keys.
    pub offload: &'a Offload,
    /// Sizes of pages.
    pub limits: &'static Limits,
    /// Memory of the backend for this mount.
    pub kept: &'a MountCache,
}

/// Result of a request to a backend.
#[derive(Debug)]
pub enum Effect {
    /// The answer to the client.
    Answer(Response),
    /// A successful login: the core creates a token and returns it.
    Login(Box<Login>),
    /// A failed login. The core returns the error and counts the failure. After several failures in a row, the name is
    /// locked out.
    Refuse {
        /// Name of the alias that a successful login would have, even if the user does not exist.
        name: String,
        /// Error for the client.
        error: Error,
    },
    /// Like [`Effect::Refuse`], if the method knows that the name does not exist. The client sees no difference, but
    /// the failures of such names never take the place of a user's.
    RefuseUnknown {
        /// Name that the client has tried.
        name: String,
        /// Error for the client.
        error: Error,
    },
    /// An answer whose secret is valid until its lease ends.
    Lease(Response, NewLease),
    /// A question to another service. The writes of this transaction are discarded.
    Ask(Value),
    /// A planned change in another service. The core commits it together with the writes of this transaction.
    Act(ExternalIntent),
}

impl From<Response> for Effect {
    fn from(response: Response) -> Effect {
        Effect::Answer(response)
    }
}

impl From<(Response, Option<NewLease>)> for Effect {
    fn from((response, lease): (Response, Option<NewLease>)) -> Effect {
        match lease {
            Some(lease) => Effect::Lease(response, lease),
            None => Effect::Answer(response),
        }
    }
}

/// A lease to create.
#[derive(Clone, Debug)]
pub struct NewLease {
    /// Data for renewal and revocation. It is stored encrypted and never returned to clients.
    pub secret: Value,
    /// TTL of the lease; 0 for the mount's default.
    pub ttl: Duration,
    /// Maximum TTL including all renewals; 0 for the mount's maximum.
    pub max_ttl: Duration,
    pub renewable: bool,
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
    /// Wall time at the start of the call.
    pub now: UnixTime,
    /// Memory of the backend for this mount.
    pub kept: &'a MountCache,
    /// Environment variables of the server, which may contain the credentials of a cloud.
    pub environment: &'a Arc<BTreeMap<String, String>>,
}

/// A secret engine or an auth method.
pub trait Backend: Send + Sync + 'static {
    /// Returns the purpose of the engine, for the help of its mounts.
    fn about(&self) -> &'static str;

    /// Returns all endpoints with the functions that serve them.
    fn endpoints(&self) -> &'static [Endpoint];

    /// Returns the paths that reach the object of another path, so that a `deny` there holds for them too.
    fn path_aliases(&self) -> &'static [policy::aliases::PathAlias] {
        &[]
    }

    /// Returns all names of the object that a request names, if it can have several. The core asks only for callers with a
    /// `deny`, and only backends with [`Backend::path_aliases`].
    fn object_names<'a>(
        &'a self,
        path: &'a str,
        request: &'a Request,
        txn: &'a mut dyn MountTxn,
    ) -> BoxFuture<'a, Result<Option<policy::aliases::ObjectNames>>> {
        let _ = (path, request, txn);
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Returns the endpoint that matches a path.
    fn find(&self, path: &str) -> Option<&'static Endpoint> {
        Endpoint::find(self.endpoints().iter(), path).map(|(endpoint, _)| endpoint)
    }

    /// Returns the answer for a path without an endpoint.
    ///
    /// # Errors
    /// 404, unless the backend has a more precise answer.
    fn unknown_path(&self, path: &str, operation: Operation) -> Result<Response> {
        let _ = (path, operation);
        Err(Error::unsupported_path())
    }

    /// Returns whether the settings of the mount make upper and lower case differ in parameters whose rows say that they
    /// ignore case.
    fn keeps_case<'a>(&'a self, txn: &'a mut dyn MountTxn) -> BoxFuture<'a, Result<bool>> {
        let _ = txn;
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Returns all endpoints without their functions.
    fn rows(&self) -> Vec<EndpointInfo> {
        self.endpoints().iter().map(Endpoint::to_info).collect()
    }

    /// Answers the question of an [`Effect::Ask`]. It must not change anything, because the same question may be
    /// repeated.
    fn ask<'a>(&'a self, question: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Value>> {
        let _ = (question, outside);
        Box::pin(std::future::ready(Err(Error::Internal("this backend asks nobody".into()))))
    }

    /// Carries out a committed intent: once, unless it is convergent. It needs a deadline, because the client waits.
    /// [`Error::Unavailable`] means that nothing was changed. [`Error::Invalid`] means that nothing will change later.
    /// After any other error, the change may still happen within [`limits::OUTSIDE_LATE`](holdfast_base::limits::OUTSIDE_LATE).
    fn act<'a>(&'a self, intent: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<ExternalResult>> {
        let _ = (intent, outside);
        Box::pin(std::future::ready(Err(Error::Internal("this backend does not act outside".into()))))
    }

    /// Returns whether the result of an intent has a lease, so that quotas can refuse the request before the change. The core
    /// assumes that for each read.
    fn creates_lease(&self, intent: &Value) -> bool {
        let _ = intent;
        false
    }

    /// Undoes an intent that was carried out completely, partly or not at all; the intent of a `DELETE` is completed
    /// instead. The core retries until this succeeds, and calls it again later if the change may happen late. Returns the
    /// records for the mount to store.
    fn undo<'a>(&'a self, intent: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<Vec<RecordWrite>>> {
        let _ = (intent, outside);
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Returns whether `act` and `undo` of this intent both copy a stored value, such as a password, to the other service.
    /// The core then commits their result only if its records are unchanged, and otherwise repeats the work. While an
    /// earlier attempt may still take effect, it calls `undo` every few seconds.
    fn is_convergent(&self, intent: &Value) -> bool {
        let _ = intent;
        false
    }

    /// Returns what happens after a request with this intent has failed, for its error; `None` if `undo` reverts it.
    fn failure_notice(&self, intent: &Value) -> Option<&'static str> {
        let _ = intent;
        None
    }

    /// Returns the `ttl` and the `max_ttl` that the mount's settings give to a new lease now; 0 for no limit. They can only
    /// shorten a renewal. `name` is the last part of the path that gave the lease, usually a role.
    fn lease_limits<'a>(&'a self, name: &'a str, txn: &'a mut dyn MountTxn) -> BoxFuture<'a, Result<RenewalLimits>> {
        let _ = (name, txn);
        Box::pin(std::future::ready(Ok(RenewalLimits::default())))
    }

    /// Stores the id of a new lease for [`Backend::presented_lease`], in the commit that creates the lease. `secret` is
    /// [`NewLease::secret`].
    fn link_lease<'a>(
        &'a self,
        secret: &'a Value,
        id: &'a str,
        txn: &'a mut dyn MountTxn,
    ) -> BoxFuture<'a, Result<()>> {
        let _ = (secret, id, txn);
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the id of the lease whose secret a request without a token presents. If that lease has ended, the core
    /// refuses the request with the returned error, even before it has called [`Backend::ended`].
    fn presented_lease<'a>(
        &'a self,
        path: &'a str,
        request: &'a Request,
        txn: &'a mut dyn MountTxn,
    ) -> BoxFuture<'a, Result<Option<(String, Error)>>> {
        let _ = (path, request, txn);
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Extends a lease in the other service, if the service knows its end. `secret` is [`NewLease::secret`], `until`
    /// the new end. The call may be repeated.
    fn renew<'a>(
        &'a self,
        secret: &'a Value,
        until: UnixTime,
        outside: ExternalContext<'a>,
    ) -> BoxFuture<'a, Result<()>> {
        let _ = (secret, until, outside);
        Box::pin(std::future::ready(Ok(())))
    }

    /// Revokes the secret of a lease. The core retries until this succeeds, so a secret that no longer exists is a
    /// success.
    fn revoke<'a>(&'a self, secret: &'a Value, outside: ExternalContext<'a>) -> BoxFuture<'a, Result<()>> {
        let _ = (secret, outside);
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the storage key of the setting without which this secret cannot be revoked. The mount cannot be disabled
    /// while that setting is missing. An engine returns a key for all of its secrets, or for none.
    fn revocation_setting(&self, secret: &Value) -> Option<String> {
        let _ = secret;
        None
    }

    /// The core calls [`Backend::revoke`] through this function. Implement it for a service that may report a new secret as
    /// missing: `issued` is the start of the lease.
    fn revoke_issued_at<'a>(
        &'a self,
        secret: &'a Value,
        issued: UnixTime,
        outside: ExternalContext<'a>,
    ) -> BoxFuture<'a, Result<()>> {
        let _ = issued;
        self.revoke(secret, outside)
    }

    /// Updates the mount's records after [`Backend::revoke`]. The same commit deletes the lease. After an error the
    /// core keeps the lease and calls this again later, but commits the writes so far: write only after all steps that
    /// can fail.
    fn ended<'a>(&'a self, secret: &'a Value, call: Call<'a>) -> BoxFuture<'a, Result<()>> {
        let _ = (secret, call);
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the role that a login request names, if the method has roles. Rate limits can apply to one role.
    fn role_of_login<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<Option<String>>> {
        Box::pin(std::future::ready(call.request.text("role")))
    }

    /// Returns whether a client outside `token_bound_cidrs` may log in, to pass the token to a host inside them.
    fn allows_login_for_other_hosts(&self) -> bool {
        false
    }

    /// Returns whether the token of an earlier login may be renewed, with the limits that apply now. `remembered` is
    /// [`Login::remembered`]. A method that needs another service for this returns [`RenewalLimits::with_question`].
    fn renew_login<'a>(
        &'a self,
        call: Call<'a>,
        remembered: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<RenewalLimits>> {
        let _ = (call, remembered);
        Box::pin(std::future::ready(Ok(RenewalLimits::default())))
    }

    /// Returns changes in other services that are due without a request, such as the rotation of an old password. The
    /// core commits each of them as an intent, together with the writes of this transaction, and then calls
    /// [`Backend::undo`] to complete it. Called before [`Backend::tick`].
    fn due<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<Vec<ExternalIntent>>> {
        let _ = call;
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Writes the object at `source` in a loaded snapshot to [`Call::path`], which matches the same row. Writes nothing
    /// if the live object is equal. Returns [`Error::Absent`] if the snapshot lacks the object.
    fn recover<'a>(
        &'a self,
        call: Call<'a>,
        source: &'a str,
        snapshot: &'a mut dyn MountTxn,
    ) -> BoxFuture<'a, Result<()>> {
        let _ = (call, source, snapshot);
        Box::pin(std::future::ready(Err(Error::Unsupported)))
    }

    /// Returns whether [`Backend::recover`] would replace a live object at [`Call::path`].
    fn has_live_object<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<bool>> {
        let _ = call;
        Box::pin(std::future::ready(Ok(true)))
    }

    /// Returns the import of this type's mounts from Vault and OpenBao; `None` leaves such mounts out.
    fn importer(&self) -> Option<&'static dyn import::Importer> {
        None
    }

    /// Returns whether the changes of [`Backend::due`] must wait until each DR secondary has the mount's present data. That
    /// is so if they end a credential which a promoted secondary would otherwise still use.
    fn waits_for_secondaries(&self) -> bool {
        false
    }

    /// Returns whether the periodic work replaces or deletes passwords or keys. It then pauses for 15 minutes after a
    /// restore, so that an operator can undo a wrong one.
    fn rotates_by_schedule(&self) -> bool {
        false
    }

    /// Returns false if no mount of this type needs [`Backend::due`] or [`Backend::tick`], whatever its options are.
    fn has_periodic_work(&self) -> bool {
        true
    }

    /// Returns true if [`Backend::due`] and [`Backend::tick`] have nothing to do until the mount's stored data changes,
    /// however much time passes. In a child namespace, the core does not call them until then. [`Call::kept`] is empty.
    fn is_idle<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<bool>> {
        let _ = call;
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Returns the interval between two calls of [`Backend::tick`].
    fn tick_every(&self) -> Duration {
        Duration::from_secs(60)
    }

    /// Runs one step of the periodic work, such as rotation or cleanup, in a transaction on the active node. Each step
    /// must be short. Returns whether the next step should follow immediately.
    fn tick<'a>(&'a self, call: Call<'a>) -> BoxFuture<'a, Result<bool>> {
        let _ = call;
        Box::pin(std::future::ready(Ok(false)))
    }
}

/// Limits of an auth method for the renewal of a token; 0 for no limit.
#[derive(Clone, Debug, Default)]
pub struct RenewalLimits {
    /// TTL after each renewal.
    pub ttl: Duration,
    /// Maximum TTL since the login.
    pub max_ttl: Duration,
    /// TTL after each renewal of a token that can be renewed forever.
    pub period: Duration,
    /// Result that a new login would have now, if the method has checked the caller again. The token is not renewed if
    /// its policies would change.
    pub login: Option<Box<Login>>,
    /// Question to another service that must be answered first. The core calls [`Backend::ask`], and then asks for the
    /// renewal again with the answer in [`Call::told`].
    pub question: Option<Value>,
}

impl RenewalLimits {
    /// Returns a question that another service must answer before the renewal.
    pub fn with_question(question: Value) -> RenewalLimits {
        RenewalLimits { question: Some(question), ..RenewalLimits::default() }
    }
}
