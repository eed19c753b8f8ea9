//! Creates and renews the leases of secrets. `jobs/leases.rs` ends them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::Notify;

use crate::backend::NewLease;
use crate::barrier::BarrierTxn;
use crate::core::Core;
use crate::lease::locks::Claims;
use crate::lease::expiry_clock::ExpiryClock;
use crate::lease::{self, Lease, store};
use crate::limits;
use crate::logical;
use crate::logical::{Error, Request, Response, Result};
use crate::mounts::engine_memory::in_time;
use crate::mounts::view::MountView;
use crate::records::schema::Kind;
use crate::request::authorize::Authorized;
use crate::runtime::UnixTime;
use crate::runtime::failpoint::{mark, mutant};
use crate::state::Unsealed;
use crate::token::ttl::{self, Asked, Bounds};

/// Data about leases that this node keeps in memory only.
#[derive(Default)]
pub(crate) struct Leases {
    /// Leases that are being renewed or ended now.
    pub(crate) claims: Claims,
    /// Clock by which leases and tokens expire.
    pub(crate) clock: ExpiryClock,
    /// Wakes the job that ends leases.
    pub(crate) urgent: Notify,
    /// Whether a lease that could not be revoked was written or deleted.
    retries: AtomicBool,
}

impl Leases {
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
    /// Adds a lease to the response, in the transaction of the request. The lease ends with the calling token at the
    /// latest.
    pub(crate) async fn lease(
        &self,
        _unsealed: &Unsealed,
        txn: &mut BarrierTxn,
        authorized: &Authorized,
        request: &Request,
        mut response: Response,
        new: NewLease,
    ) -> Result<Response> {
        let (mount, now) = (&authorized.mount, self.lease_time());
        let secret = serde_json::to_vec(&new.secret).map_err(|error| Error::Internal(error.to_string()))?;
        if secret.len() > limits::LEASE_SECRET_BYTES {
            return Err(Error::Internal("the engine's data for this lease is too large".into()));
        }
        let bounds = self.mounts.lease_bounds(mount);
        let bounds = Bounds { max: ttl::lesser(new.max_ttl, bounds.max), ..bounds };
        let (mut life, warning) = bounds.give(&Asked { ttl: new.ttl, ..Asked::default() });
        response.warnings.extend(warning);
        let mut max_ttl = new.max_ttl;
        let token = match &authorized.caller {
            // A batch token has no record that ends its leases. So a lease ends at the token's expiry, or with its
            // parent.
            Some(caller) if caller.entry.batch => {
                let now = self.runtime.clock.now();
                let left = caller.entry.expires.map_or(Duration::MAX, |expires| expires.since(now));
                life = life.min(left);
                // A renewal does not extend the lease beyond that.
                max_ttl = ttl::lesser(max_ttl, left);
                caller.entry.parent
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
            ..Lease::default()
        };
        let id = lease::new_id(&self.runtime.entropy, &request.path);
        store::create(txn, &id, &lease);
        response.lease = Some(logical::Lease { id, duration: life, renewable: new.renewable });
        Ok(response)
    }

    /// Returns the time for the start and the end of leases. Jumps of the system clock do not shorten or prolong a
    /// lease.
    pub(crate) fn lease_time(&self) -> UnixTime {
        self.leases.clock.now(&self.runtime.clock)
    }

    /// Renews a lease for `increment`; zero means its first duration. The engine extends the secret before the new
    /// expiry is committed. Until then, the claim prevents that the lease is ended.
    pub(crate) async fn renew_engine_lease(
        &self,
        unsealed: &Unsealed,
        id: &str,
        increment: Duration,
    ) -> Result<Response> {
        let claim = self.leases.claims.take(id);
        let mut txn = self.state.begin_in(unsealed, self.node.active_in().ok_or(Error::Standby)?);
        let Some(old) = store::get(&mut txn, id).await? else { return Err(Error::invalid("lease not found")) };
        let now = self.lease_time();
        if old.expires <= now || store::is_ending(&mut txn, id, &old).await? {
            return Err(Error::invalid("lease expired"));
        }
        if claim.is_none() {
            mark("renewal-of-claimed-lease");
            return Err(Error::Conflict);
        }
        if !old.renewable {
            return Err(Error::invalid("lease is not renewable"));
        }
        let gone = || Error::invalid("lease not found");
        let mount =
            self.mounts.mount_of(unsealed, &old.mount).await?.filter(|mount| !mount.disabling).ok_or_else(gone)?;
        let longest = ttl::lesser(old.max_ttl, self.mounts.lease_bounds(&mount).max);
        let asked = if increment.is_zero() { old.ttl } else { increment };
        let (life, warning) = ttl::cut("TTL", asked, old.issued.plus(longest).since(now));
        let until = now.plus(life);
        let secret: Value = serde_json::from_slice(&old.secret).map_err(|error| Error::Internal(error.to_string()))?;
        let (backend, kept, mut reads) = self.mounts.open_outside(unsealed, &mount)?;
        let mut view = MountView::new(&mut reads, mount.namespace, &mount.uuid);
        in_time(&mount, backend.renew(&secret, until, self.mounts.outside(&mount, &mut view, &kept))).await?;
        crate::runtime::delay::hold_point("lease-renewal").await;
        let expires = if mutant("renewal-not-kept") { old.expires } else { until };
        store::update(&mut txn, id, &old, &Lease { renewed: Some(now), expires, ..old.clone() });
        self.state.commit(txn).await?;
        let shown = logical::Lease { id: id.to_string(), duration: life, renewable: old.renewable };
        Ok(Response { lease: Some(shown), warnings: warning.into_iter().collect(), ..Response::default() })
    }
}
