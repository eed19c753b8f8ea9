//! Connections between two clusters that replicate (protocol.md, section 8). Each side shows the grant of its own
//! cluster, and the other side checks it with the keys that it has stored for that cluster.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::admission::{Hello, HelloReply, Introduction, PROTOCOL};
use super::mux::Mux;
use super::{CallError, ConnectionPurpose, DialError, MessageKind, PeerInfo, Transport, TransportConfig};
use crate::grant::{Grant, PublicKey};

/// Returns whether a grant comes from a cluster that this one replicates with.
pub type SiteHook = Arc<dyn Fn(&Grant) -> bool + Send + Sync>;

/// Maximum number of connections from other sites at the same time.
pub(super) const CONNECTIONS_MAX: usize = 64;

/// Maximum size of another site's requests in progress, in bytes. Requests are short; only answers are long.
const REQUEST_BYTES: u32 = 256 << 10;

/// Time without an answer to a ping after which a connection between sites is closed. Such lines are long.
const SILENCE: Duration = Duration::from_secs(3);

/// A connection to a node of another site. It is closed when dropped.
pub struct SiteConnection(Mux);

impl SiteConnection {
    /// Returns the boot time at which the last bytes arrived.
    pub fn last_received_at(&self) -> Duration {
        self.0.last_received_at()
    }

    /// Sends a request and waits for its answer.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call(&self, body: Bytes, deadline: Duration) -> Result<Bytes, CallError> {
        self.0.call(MessageKind::Replicate, body, deadline).await
    }
}

impl Drop for SiteConnection {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl TransportConfig {
    /// Returns the limits of a connection that this node has opened to another site.
    pub(super) fn outbound_site_limits(&self) -> TransportConfig {
        let dead_after = self.dead_after.max(SILENCE);
        TransportConfig {
            suspect_after: dead_after,
            dead_after,
            max_requests: 16,
            max_unread: 128 << 20,
            ..self.clone()
        }
    }

    /// Returns the limits of a connection that another site has opened.
    pub(super) fn inbound_site_limits(&self) -> TransportConfig {
        TransportConfig { max_in_flight: REQUEST_BYTES, ..self.outbound_site_limits() }
    }
}

impl Transport {
    /// Sets the function that recognises other sites. Without it none is admitted.
    pub fn set_site_hook(&self, hook: SiteHook) {
        self.0.hooks.write().site = Some(hook);
    }

    /// Connects to the node at `address`, which must be a member of the cluster with this id and these keys.
    ///
    /// # Errors
    /// [`DialError::Refused`] if that cluster does not replicate with this one.
    pub async fn dial_site(
        &self,
        address: &str,
        cluster_id: &str,
        keys: &[PublicKey],
    ) -> Result<SiteConnection, DialError> {
        let admitted = self.send_hello(address, ConnectionPurpose::Site, None).await?;
        match proven_grant(&admitted.theirs, admitted.key) {
            Some(grant) if grant.cluster_id == cluster_id && grant.verify(keys) => {
                Ok(SiteConnection(self.start_mux(admitted, cluster_id, ConnectionPurpose::Site)))
            }
            _ => Err(DialError::WrongKey(address.to_string())),
        }
    }

    /// Closes the connections that were opened by other clusters than those which `stays` accepts by their ids.
    pub fn retain_site_connections(&self, stays: impl Fn(&str) -> bool) {
        self.0.accepted.site_muxes().iter().filter(|mux| !stays(&mux.peer().label)).for_each(Mux::close);
    }

    /// Decides about the hello of a node of another site. The label of the admitted peer is the id of its cluster.
    pub(super) fn admit_site(&self, hello: &Hello, proven: PublicKey) -> Result<PeerInfo, HelloReply> {
        let hook = self.0.hooks.read().site.clone();
        let Some(hook) = hook else { return Err(HelloReply::Retry("this node is starting".into())) };
        match proven_grant(&hello.introduction, proven) {
            Some(grant) if hello.protocol == PROTOCOL && hook(grant) => Ok(PeerInfo {
                incarnation: grant.incarnation,
                label: grant.cluster_id.clone(),
                public_key: proven,
                purpose: ConnectionPurpose::Site,
                remote: None,
            }),
            _ => Err(HelloReply::Refused(
                "the cluster at this address does not replicate with the connecting one".into(),
            )),
        }
    }
}

/// Returns the grant of the node whose key TLS has proved. Its signature is not checked yet.
fn proven_grant(introduction: &Introduction, proven: PublicKey) -> Option<&Grant> {
    introduction.card.as_ref().map(|card| &card.grant).filter(|grant| grant.public_key == proven)
}
