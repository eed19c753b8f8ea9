//! The secret of a plugin's lease. Its renewal and its revocation get the whole first response.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::request::{internal_request, nanos};
use crate::response::duration;
use crate::wire::backend::{Lifetime, Request, Secret};
use crate::wire::timestamp;
use holdfast_backend::NewLease;
use holdfast_base::runtime::UnixTime;
use holdfast_node::mounts::table::Mount;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct LeasedSecret {
    /// Relative to the mount.
    pub path: String,
    /// JSON.
    pub internal_data: String,
    /// JSON.
    pub data: String,
    pub ttl: Duration,
    pub max_ttl: Duration,
}

impl LeasedSecret {
    pub fn new_lease(secret: Secret, path: &str, data: &str) -> NewLease {
        let lifetime = secret.lifetime.unwrap_or_default();
        let (ttl, max_ttl) = (duration(lifetime.ttl), duration(lifetime.max_ttl));
        let kept =
            LeasedSecret { path: path.into(), internal_data: secret.internal_data, data: data.into(), ttl, max_ttl };
        NewLease { secret: json!(kept), ttl, max_ttl, renewable: lifetime.is_renewable }
    }

    pub fn to_request(&self, mount: &Mount, operation: &str, issued: UnixTime, increment: Duration) -> Request {
        let lifetime = Lifetime {
            ttl: nanos(self.ttl),
            is_renewable: true,
            increment: nanos(increment),
            issued: timestamp(issued),
            max_ttl: nanos(self.max_ttl),
        };
        let secret = Secret { lifetime: Some(lifetime), internal_data: self.internal_data.clone() };
        Request { data: self.data.clone(), secret: Some(secret), ..internal_request(mount, operation, &self.path) }
    }
}
