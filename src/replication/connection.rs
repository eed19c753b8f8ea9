//! Requests to the nodes of another site.

use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use serde::de::DeserializeOwned;

use super::Replication;
use super::messages::{self, Ask};
use super::records::Peer;
use crate::logical::{Error, Result};
use crate::raft::transport::{DialError, SiteLine};

/// Deadline of a request. It is long because lines may be slow; a lost node is noticed within seconds.
const DEADLINE: Duration = Duration::from_secs(300);

/// A connection to one node of another site.
pub(super) struct Line {
    pub address: String,
    connection: SiteLine,
}

impl Line {
    /// Returns the boot time at which the last bytes arrived, also of an answer that is not complete.
    pub fn heard_at(&self) -> Duration {
        self.connection.heard_at()
    }

    /// # Errors
    /// [`Error::Unavailable`] with the address and the reason.
    pub async fn ask<T: DeserializeOwned>(&self, ask: &Ask) -> Result<T> {
        let answer = self.connection.call(messages::encode(ask), DEADLINE).await.map_err(|error| error.to_string());
        let answer = answer.and_then(|answer| messages::decode(&answer));
        answer.map_err(|reason| Error::Unavailable(format!("{}: {reason}", self.address)))
    }
}

impl Replication {
    /// # Errors
    /// [`Error::Forbidden`] if the other cluster does not know this one, otherwise [`Error::Unavailable`].
    pub(super) async fn dial(&self, peer: &Peer, address: &str) -> Result<Line> {
        match self.raft.transport().dial_site(address, &peer.cluster_id, &peer.keys).await {
            Ok(connection) => Ok(Line { address: address.to_string(), connection }),
            Err(DialError::Refused(reason)) => Err(Error::Forbidden(format!("{address}: {reason}"))),
            Err(error) => Err(Error::Unavailable(error.to_string())),
        }
    }

    /// Sends a request to all nodes of these clusters at once. The stream has each node's cluster and answer.
    pub(super) fn ask_all<'a, T: DeserializeOwned>(
        &'a self,
        peers: &'a [Peer],
        ask: &'a Ask,
        within: Duration,
    ) -> FuturesUnordered<impl Future<Output = (&'a Peer, Result<T>)> + use<'a, T>> {
        let asked = FuturesUnordered::new();
        for peer in peers {
            for address in &peer.addresses {
                asked.push(async move {
                    let answer = tokio::time::timeout(within, async { self.dial(peer, address).await?.ask(ask).await });
                    let late = || Error::Unavailable(format!("{address}: no answer in time"));
                    (peer, answer.await.unwrap_or_else(|_| Err(late())))
                });
            }
        }
        asked
    }
}
