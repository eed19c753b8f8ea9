//! Creates and renews the leases of secrets. `jobs/leases.rs` ends them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::{Notify, watch};

use crate::Core;
use crate::request::authorize::AuthorizedRequest;
use crate::request::lease_counts::LeaseRequest;
use holdfast_backend::NewLease;
use holdfast_backend::lease::StoredSecret;
use holdfast_backend::logical;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_backend::token::ttl::{self, TtlBounds, TtlRequest};
use holdfast_base::limits;
use holdfast_base::records::namespace::NamespaceId;
use holdfast_base::records::schema::Kind;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::failpoint::mark;
use holdfast_node::lease::locks::LeaseLocks;
use holdfast_node::lease::{self, Lease, store};
use holdfast_node::mounts::engine_memory::run_with_timeout;
use holdfast_node::mounts::table::Mount;
use holdfast_node::mounts::view::MountView;
use holdfast_node::state::UnsealedKeys;
use holdfast_raft::barrier::BarrierTxn;

/// Data about leases that this node keeps in memory only.
#[derive(Default)]
pub(crate) struct LeaseState {
    /// Leases that are being renewed or ended now.
    pub(crate) locks: LeaseLocks,
    /// Wakes the job that ends leases.
    pub(crate) urgent: Notify,
    /// Signals each step of that job. Each receiver is a request that waits for the end of one lease.
    pub(crate) steps: watch::Sender<()>,
    /// Whether a lease that could not be revoked was written or deleted.
    retries: AtomicBool,
}

impl LeaseState {
    /// Wakes the job that ends leases, if a client waits for the end of the lease that was written.
    pub(crate) fn on_write(&self, key: Option<&[u8]>) {
        if key.is_none_or(|key| key.first() == Some(&(Kind::LeaseRetry as u8))) {
            self.retries.store(true, Ordering::SeqCst);
        }
        if key.is_some_and(lease::keys::is_urgent) {
            self.urgent.notify_one();
        }
    }

    /// Returns whether the leases that could not be revoked have changed since the last call.
    pub(crate) fn retries_changed(&self) -> bool {
        self.retries.swap(false, Ordering::SeqCst)
    }
}

impl Core {
    /// Refuses a new lease that an unfinished revocation would end at once, or that exceeds a limit for the number of
    /// leases. Root tokens are exempt from the limit, so that they can fix the problem.
    pub(crate) async fn check_new_lease(
        &self,
        unsealed: &UnsealedKeys,
        request: &Request,
        authorized: &AuthorizedRequest,
    ) -> Result<()> {
        let revoked = self.access.revoked_prefixes(unsealed).await?;
        if revoked.covers(authorized.namespace.id(), &request.path, self.lease_time()) {
            return Err(Error::Unavailable("the leases of this path are being revoked: try again".into()));
        }
        if authorized.caller.as_ref().is_some_and(|caller| caller.entry.is_root()) {
            return Ok(());
        }
        let given =
            LeaseRequest { path: &request.path, mount: &authorized.mount, role: None, counts: true, wraps: false };
        self.limits.enforce_lease_counts(unsealed, given).await
    }

    /// Adds a lease to the response, in the transaction of the request. The lease ends with the calling token at the
    /// latest.
    pub(crate) async fn create_lease(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        authorized: &AuthorizedRequest,
        request: &Request,
        mut response: Response,
        new: NewLease,
    ) -> Result<Response> {
        let (mount, now) = (&authorized.mount, self.lease_time());
        let secret = encode_secret(mount, &new.secret)?;
        let bounds = self.mounts.lease_bounds_in_tenant(unsealed, mount).await?;
        let bounds = TtlBounds { max: ttl::min_nonzero(new.max_ttl, bounds.max), ..bounds };
        let (mut life, warning) = bounds.grant(&TtlRequest { ttl: new.ttl, ..TtlRequest::default() });
        response.warnings.extend(warning);
        let (mut max_ttl, mut entities) = (new.max_ttl, Vec::new());
        let token = match &authorized.caller {
            // A batch token has no record that ends its leases. So a lease ends at the token's expiry, or with its
            // parent.
            Some(caller) if caller.entry.batch => {
                let now = self.access.time.for_access();
                let left = caller.entry.expires.map_or(Duration::MAX, |expires| expires.since(now));
                life = life.min(left);
                // A renewal does not extend the lease beyond that.
                max_ttl = ttl::min_nonzero(max_ttl, left);
                if self.raft.cluster_version() >= Lease::ENTITIES_VERSION {
                    let own = Some(&caller.entry.entity_id).filter(|id| !id.is_empty());
                    entities.extend(own.into_iter().chain(caller.sources.ids()).cloned());
                }
                caller.entry.parent
            }
            // The lease ends with the token, which nobody can renew after its last use.
            Some(caller) if caller.entry.is_used_up() => {
                life =
                    caller.entry.expires.map_or(life, |expires| life.min(expires.since(self.access.time.for_access())));
                Some(caller.hash)
            }
            caller => caller.as_ref().map(|caller| caller.hash),
        };
        let lease = Lease {
            mount: mount.uuid,
            token,
            secret,
            issued: now,
            expires: now.plus(life),
            ttl: life,
            max_ttl,
            renewable: new.renewable,
            entities,
            ..Lease::default()
        };
        let id = authorized.namespace.with_suffix(lease::new_id(&self.runtime.entropy, &request.path));
        store::create(txn, &id, &lease);
        if let Some(backend) = self.mounts.backend(mount) {
            backend.leases().link(&new.secret, &id, &mut MountView::new(txn, mount.namespace, &mount.uuid)).await?;
        }
        response.lease = Some(logical::Lease { id, duration: life, renewable: new.renewable });
        Ok(response)
    }

    /// Refuses a request that presents a leased secret in place of a token, if the lease has ended. The engine learns
    /// that only later, from a job.
    pub(super) async fn check_presented_lease(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        authorized: &AuthorizedRequest,
        request: &Request,
    ) -> Result<()> {
        let mount = &authorized.mount;
        let Some(backend) = self.mounts.backend(mount) else { return Ok(()) };
        let mut view = MountView::new(txn, mount.namespace, &mount.uuid);
        let Some((id, refusal)) = backend.leases().presented(&authorized.rest, request, &mut view).await? else {
            return Ok(());
        };
        let Some(lease) = store::get(txn, &id).await? else { return Err(refusal) };
        let has_ended = lease.expires <= self.lease_time()
            || !id.starts_with(&mount.path)
            || self.access.is_lease_revoked(unsealed, txn.namespace(), &id, &lease).await?
            || store::is_revocation_requested(txn, &id, &lease).await?;
        if has_ended { Err(refusal) } else { Ok(()) }
    }

    /// Returns the time for the start and the end of leases. Jumps of the system clock do not shorten or prolong a
    /// lease.
    pub(crate) fn lease_time(&self) -> UnixTime {
        self.access.time.for_leases()
    }

    /// Returns the time up to which jobs delete tokens, leases and policies.
    pub(crate) fn deletion_time(&self) -> UnixTime {
        self.access.time.for_deletion()
    }

    /// Reads a lease that has not ended, in a new transaction. Also returns the present time.
    async fn read_live_lease(
        &self,
        unsealed: &UnsealedKeys,
        namespace: NamespaceId,
        id: &str,
    ) -> Result<(BarrierTxn, Lease, UnixTime)> {
        let mut txn = self.state.begin_job(unsealed, namespace, self.node.active_term().ok_or(Error::Standby)?);
        let owner = self.mounts.namespaces.require(unsealed, namespace).await?;
        owner.require_unlocked()?;
        owner.expect_unchanged(&mut txn);
        let Some(lease) = store::get(&mut txn, id).await? else { return Err(Error::invalid("lease not found")) };
        let is_revoked = self.access.is_lease_revoked(unsealed, namespace, id, &lease).await?;
        let now = self.lease_time();
        if is_revoked || lease.expires <= now || store::is_revocation_requested(&mut txn, id, &lease).await? {
            return Err(Error::invalid("lease expired"));
        }
        Ok((txn, lease, now))
    }

    /// Renews a lease for `increment`; zero means its first duration. The engine extends the secret before the new
    /// expiry is committed. Until then, the lock delays the end of the lease and other renewals.
    pub(crate) async fn renew_engine_lease(
        &self,
        unsealed: &UnsealedKeys,
        namespace: NamespaceId,
        id: &str,
        increment: Duration,
    ) -> Result<Response> {
        let _lock = match self.leases.locks.try_lock(id) {
            Some(lock) => lock,
            None => {
                // The client of an ended lease need not wait for its revocation.
                self.read_live_lease(unsealed, namespace, id).await?;
                mark("renewal-of-claimed-lease");
                let lock = tokio::time::timeout(limits::OUTSIDE, self.leases.locks.lock(id)).await;
                lock.map_err(|_| Error::Unavailable("other renewals of this lease take too long".into()))?
            }
        };
        let (mut txn, old, now) = self.read_live_lease(unsealed, namespace, id).await?;
        if !old.renewable {
            return Err(Error::invalid("lease is not renewable"));
        }
        let gone = || Error::invalid("lease not found");
        let mount = self.mounts.mount_by_uuid(unsealed, &old.mount).await?;
        let mount = mount.filter(|mount| !mount.disabling && id.starts_with(&mount.path)).ok_or_else(gone)?;
        let (backend, kept, mut reads) = self.mounts.open_external_work(unsealed, &mount).await?;
        let mut view = MountView::new(&mut reads, mount.namespace, &mount.uuid);
        let name = holdfast_node::lease::role_name(id);
        let secret: Value = serde_json::from_slice(&old.secret).map_err(|error| Error::Internal(error.to_string()))?;
        let (present, renewed_secret, response) = match mount.plugin {
            None => (backend.leases().limits(name, &mut view).await?, old.secret.clone(), Response::empty()),
            Some(_) => {
                let renewal =
                    Box::pin(self.plugin_instance(&mount)).await?.renew(&secret, old.issued, increment).await?;
                (renewal.limits, encode_secret(&mount, &renewal.secret)?, renewal.response)
            }
        };
        let longest = ttl::min_nonzero(old.max_ttl, self.mounts.lease_bounds_in_tenant(unsealed, &mount).await?.max);
        let longest = ttl::min_nonzero(present.max_ttl, longest);
        let asked = if increment.is_zero() { ttl::min_nonzero(present.ttl, old.ttl) } else { increment };
        let (life, warning) = ttl::cap_with_warning("TTL", asked, old.issued.plus(longest).since(now));
        // The maximum was lowered. The holder keeps the time that was granted, to get other credentials.
        if life.is_zero() {
            return Err(Error::invalid("past the max TTL, cannot renew"));
        }
        let until = now.plus(life);
        let stored = StoredSecret { secret: &secret, name };
        let renew = backend.leases().renew(stored, until, self.mounts.external_context(&mount, &mut view, &kept));
        run_with_timeout(&mount, kept.answer_memory().scope(renew)).await?;
        holdfast_base::runtime::delay::hold_point("lease-renewal").await;
        store::update(
            &mut txn,
            id,
            &old,
            &Lease { renewed: Some(now), expires: until, secret: renewed_secret, ..old.clone() },
        );
        self.state.commit(txn).await?;
        let shown = logical::Lease { id: id.to_string(), duration: life, renewable: old.renewable };
        Ok(warning.into_iter().fold(Response { lease: Some(shown), ..response }, Response::warn))
    }
}

fn encode_secret(mount: &Mount, secret: &Value) -> Result<Vec<u8>> {
    let most = if mount.plugin.is_some() { limits::PLUGIN_LEASE_BYTES } else { limits::LEASE_SECRET_BYTES };
    match secret.to_string().into_bytes() {
        encoded if encoded.len() > most => Err(Error::Internal(format!("the data of a lease exceeds {most} bytes"))),
        encoded => Ok(encoded),
    }
}
