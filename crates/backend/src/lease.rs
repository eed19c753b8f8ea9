//! Secrets that are valid until their lease ends, and the trait of the backends that issue them.

use std::future::ready;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::intent::decode;
use crate::logical::{Error, Request, Result};
use crate::{BoxResult, Call, ExternalContext, MountTxn, RenewalLimits};
use holdfast_base::runtime::UnixTime;

/// A lease to create.
#[derive(Clone, Debug)]
pub struct NewLease {
    /// A [`Leases::Secret`]. It is stored encrypted and never returned to clients.
    pub secret: Value,
    /// TTL of the lease; 0 for the mount's default.
    pub ttl: Duration,
    /// Maximum TTL including all renewals; 0 for the mount's maximum.
    pub max_ttl: Duration,
    pub renewable: bool,
}

/// Renews and revokes the secrets of leases.
pub trait Leases: Sync {
    /// Data for renewal and revocation. It is stored, so each later release must read it.
    type Secret: DeserializeOwned + Send;

    /// Returns the `ttl` and the `max_ttl` that the mount's settings give to a new lease now; 0 for no limit. `max_ttl` limits
    /// each renewal, and `ttl` one without an increment. `name` is the last part of the path that gave the lease, usually a role.
    fn limits(&self, _name: &str, _txn: &mut dyn MountTxn) -> impl Future<Output = Result<RenewalLimits>> + Send {
        ready(Ok(RenewalLimits::default()))
    }

    /// Returns the secret for a renewal or a revocation, with the present settings of the role `name`: a corrected statement
    /// must also apply to existing leases.
    fn with_present_role(
        &self,
        secret: Self::Secret,
        _name: &str,
        _txn: &mut dyn MountTxn,
    ) -> impl Future<Output = Result<Self::Secret>> + Send {
        ready(Ok(secret))
    }

    /// Stores the id of a new lease for [`Leases::presented`], in the commit that creates the lease.
    fn link(
        &self,
        _secret: Self::Secret,
        _id: &str,
        _txn: &mut dyn MountTxn,
    ) -> impl Future<Output = Result<()>> + Send {
        ready(Ok(()))
    }

    /// Returns the id of the lease whose secret a request without a token presents. If that lease has ended, the core
    /// refuses the request with the returned error, even before it has called [`Leases::ended`].
    fn presented(
        &self,
        _path: &str,
        _request: &Request,
        _txn: &mut dyn MountTxn,
    ) -> impl Future<Output = Result<Presented>> + Send {
        ready(Ok(None))
    }

    /// Extends a lease in the other service, if the service knows its end. The call may be repeated.
    fn renew(
        &self,
        _secret: Self::Secret,
        _until: UnixTime,
        _outside: ExternalContext<'_>,
    ) -> impl Future<Output = Result<()>> + Send {
        ready(Ok(()))
    }

    /// Revokes the secret in the other service. The core retries until this succeeds, so a secret that does not exist is a
    /// success. `issued` is the start of the lease, for a service that may report a new secret as missing.
    fn revoke(
        &self,
        _secret: Self::Secret,
        _issued: UnixTime,
        _outside: ExternalContext<'_>,
    ) -> impl Future<Output = Result<()>> + Send {
        ready(Ok(()))
    }

    /// Returns the storage key of the setting without which this secret cannot be revoked. Its deletion must
    /// call [`crate::deleted_settings::keep`]. An engine returns a key for all of its secrets, or for none.
    fn revocation_setting(&self, _secret: &Self::Secret) -> Option<String> {
        None
    }

    /// Returns whether the revocation of this secret reads the deleted role or the former connection that
    /// [`crate::deleted_settings::keep`] has under `key`.
    fn uses_deleted_role(&self, _secret: &Self::Secret, _key: &str) -> bool {
        false
    }

    /// Updates the mount's records after [`Leases::revoke`]. The same commit deletes the lease. After an error the
    /// core keeps the lease and calls this again later, but commits the writes so far: write only after all steps that
    /// can fail.
    fn ended(&self, _secret: Self::Secret, _call: Call<'_>) -> impl Future<Output = Result<()>> + Send {
        ready(Ok(()))
    }
}

/// The result of [`Leases::presented`].
pub type Presented = Option<(String, Error)>;

#[derive(Clone, Copy)]
pub struct StoredSecret<'a> {
    pub secret: &'a Value,
    /// See [`Leases::limits`].
    pub name: &'a str,
}

/// [`Leases`] for the core, which has secrets as JSON.
pub trait ErasedLeases: Sync {
    fn limits<'a>(&'a self, name: &'a str, txn: &'a mut dyn MountTxn) -> BoxResult<'a, RenewalLimits>;
    fn link<'a>(&'a self, secret: &'a Value, id: &'a str, txn: &'a mut dyn MountTxn) -> BoxResult<'a>;
    fn presented<'a>(
        &'a self,
        path: &'a str,
        request: &'a Request,
        txn: &'a mut dyn MountTxn,
    ) -> BoxResult<'a, Presented>;
    fn renew<'a>(&'a self, lease: StoredSecret<'a>, until: UnixTime, outside: ExternalContext<'a>) -> BoxResult<'a>;
    fn revoke<'a>(&'a self, lease: StoredSecret<'a>, issued: UnixTime, outside: ExternalContext<'a>) -> BoxResult<'a>;
    fn revocation_setting(&self, secret: &Value) -> Option<String>;
    fn ended<'a>(&'a self, secret: &'a Value, call: Call<'a>) -> BoxResult<'a>;
}

impl<T: Leases> ErasedLeases for T {
    fn limits<'a>(&'a self, name: &'a str, txn: &'a mut dyn MountTxn) -> BoxResult<'a, RenewalLimits> {
        Box::pin(Leases::limits(self, name, txn))
    }

    fn link<'a>(&'a self, secret: &'a Value, id: &'a str, txn: &'a mut dyn MountTxn) -> BoxResult<'a> {
        Box::pin(async move { Leases::link(self, decode(secret)?, id, txn).await })
    }

    fn presented<'a>(
        &'a self,
        path: &'a str,
        request: &'a Request,
        txn: &'a mut dyn MountTxn,
    ) -> BoxResult<'a, Presented> {
        Box::pin(Leases::presented(self, path, request, txn))
    }

    fn renew<'a>(&'a self, lease: StoredSecret<'a>, until: UnixTime, outside: ExternalContext<'a>) -> BoxResult<'a> {
        Box::pin(async move {
            let secret = self.with_present_role(decode(lease.secret)?, lease.name, outside.data).await?;
            Leases::renew(self, secret, until, outside).await
        })
    }

    fn revoke<'a>(&'a self, lease: StoredSecret<'a>, issued: UnixTime, outside: ExternalContext<'a>) -> BoxResult<'a> {
        Box::pin(async move {
            let secret = self.with_present_role(decode(lease.secret)?, lease.name, outside.data).await?;
            Leases::revoke(self, secret, issued, outside).await
        })
    }

    fn revocation_setting(&self, secret: &Value) -> Option<String> {
        Leases::revocation_setting(self, &decode(secret).ok()?)
    }

    fn ended<'a>(&'a self, secret: &'a Value, call: Call<'a>) -> BoxResult<'a> {
        match decode(secret) {
            Ok(secret) => Box::pin(Leases::ended(self, secret, call)),
            // `revoke` has failed too, so the operator has forced the revocation. It must end the lease.
            Err(_) => Box::pin(ready(Ok(()))),
        }
    }
}
