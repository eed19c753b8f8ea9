//! Requests to the nodes of another site.

use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use serde::de::DeserializeOwned;

use super::Replication;
use super::messages::{self, SiteRequest};
use super::records::PeerCluster;
use holdfast_backend::logical::{Error, Result};
use holdfast_raft::transport::{DialError, SiteConnection};

/// Deadline of a request. It is long because lines may be slow; a lost node is noticed within seconds.
const DEADLINE: Duration = Duration::from_secs(300);

/// A connection to one node of another site.
pub(super) struct Connection {
    pub address: String,
    connection: SiteConnection,
}

impl Connection {
    /// Returns the boot time at which the last bytes arrived, also of an answer that is not complete.
    pub fn last_received_at(&self) -> Duration {
        self.connection.last_received_at()
    }

    /// # Errors
    /// [`Error::Unavailable`] with the address and the reason.
    pub async fn call<T: DeserializeOwned>(&self, ask: &SiteRequest) -> Result<T> {
        let answer = self.connection.call(messages::encode(ask), DEADLINE).await.map_err(|error| error.to_string());
        let answer = answer.and_then(|answer| messages::decode(&answer));
        answer.map_err(|reason| Error::Unavailable(format!("{}: {reason}", self.address)))
    }
}

impl Replication {
    /// # Errors
    /// [`Error::Forbidden`] if the other cluster does not know this one or is too old, otherwise [`Error::Unavailable`].
    pub(super) async fn dial(&self, peer: &PeerCluster, address: &str) -> Result<Connection> {
        match self.raft.transport().dial_site(address, &peer.cluster_id, &peer.keys).await {
            Ok(connection) => Ok(Connection { address: address.to_string(), connection }),
            Err(DialError::Refused(reason)) => Err(Error::Forbidden(format!("{address}: {reason}"))),
            // As after any refusal, that cluster may serve although this one hears nothing of it.
            Err(DialError::TooOld(reason)) => Err(Error::Forbidden(reason)),
            Err(error) => Err(Error::Unavailable(error.to_string())),
        }
    }

    /// Sends a request to all nodes of these clusters at once. The stream has each node's cluster and answer.
    pub(super) fn call_all<'a, T: DeserializeOwned>(
        &'a self,
        peers: &'a [PeerCluster],
        ask: &'a SiteRequest,
        within: Duration,
    ) -> FuturesUnordered<impl Future<Output = (&'a PeerCluster, Result<T>)> + use<'a, T>> {
        let asked = FuturesUnordered::new();
        for peer in peers {
            for address in &peer.addresses {
                asked.push(async move {
                    let answer =
                        tokio::time::timeout(within, async { self.dial(peer, address).await?.call(ask).await });
                    let late = || Error::Unavailable(format!("{address}: no answer in time"));
                    (peer, answer.await.unwrap_or_else(|_| Err(late())))
                });
            }
        }
        asked
    }
}
