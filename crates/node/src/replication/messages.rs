//! The messages between two sites, in postcard. New requests go to the end of [`SiteRequest`], and new fields to the end of
//! an answer, where the previous release ignores them.

use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::records::PromotionClaim;
use super::role::ReignReport;
use holdfast_base::records::plain;
use holdfast_base::runtime::UnixTime;
use holdfast_raft::log_steps::StepBatch;
use holdfast_raft::sites::{Mode, Position};
use holdfast_raft::state::SetHash;

/// The cluster version from which a primary answers [`SiteRequest::TermAt`] and the requests after it.
pub(super) const EVIDENCE_VERSION: u32 = 8;

/// A request to a node of another site.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SiteRequest {
    /// Returns [`About`]. With `confirmed`, the node first asks its leader.
    About { confirmed: bool },
    /// Tells a former primary of a promotion. Returns [`About`].
    Claim(PromotionClaim),
    /// Returns [`StepsReply`]. A secondary without a position in the present reign can continue by its `content`.
    Steps { after: Option<Position>, content: Option<SetHash> },
    /// Takes a checkpoint. Returns [`CheckpointInfo`].
    Open,
    /// Returns the next [`Range`](super::ranges::Range)s of the checkpoint at this position.
    Ranges { at: Position, from: Bytes },
    /// Returns the records of a range, as they stand in a file to restore.
    Fetch { at: Position, from: Bytes, to: Option<Bytes> },
    /// Returns whether another secondary has stopped asking, so that it may have been promoted.
    Siblings,
    /// Returns the term of the entry at this index, if the log still has it.
    TermAt(u64),
    /// Returns whether the node's keyring has all keys of this one, which this root key encrypts.
    HasKeys(plain::RootKey, plain::Keyring),
    /// Returns the present root key, encrypted by this former one. Returns `None` if the node has never had that one.
    RootKey(plain::RootKey),
}

/// A node's view of its cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ClusterInfo {
    pub mode: Mode,
    pub reign: u64,
    /// Whether a quorum has confirmed this view after the request arrived.
    pub is_confirmed: bool,
    /// Cluster addresses of the members, the leader's last.
    pub addresses: Vec<String>,
    /// The cluster's version.
    pub version: u32,
    /// Set if the cluster was promoted, until it follows another.
    pub claim: Option<PromotionClaim>,
}

impl ClusterInfo {
    pub fn reign_report(&self) -> ReignReport {
        ReignReport { reign: self.reign, is_demoted: self.mode != Mode::Primary }
    }

    /// Returns whether the cluster is a primary now. A node without a quorum may have missed a demotion.
    pub fn is_serving(&self) -> bool {
        self.is_confirmed && self.mode == Mode::Primary
    }
}

/// The answer to [`SiteRequest::Steps`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StepsReply {
    pub about: ClusterInfo,
    /// The last position that the node has. If `about` is confirmed, it includes every write that was acknowledged
    /// until `waited` after the request arrived.
    pub head: Position,
    pub waited: Duration,
    /// `None` if this node cannot continue from the secondary's position.
    pub steps: Option<StepBatch>,
    /// The time of the answer, by the node's clock.
    pub sent_at: Option<UnixTime>,
}

/// The answer to [`SiteRequest::Open`]: a checkpoint with all writes that were acknowledged before the request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CheckpointInfo {
    pub at: Position,
    /// The last position that the primary had from the primary before it.
    pub fork: Option<Position>,
    /// The stored record of the keyring.
    pub keyring: Bytes,
    /// The records of the seal, as in [`Steps::seal`].
    pub seal: Vec<(Bytes, Bytes)>,
    /// Number of records, including the few of the site.
    pub keys: u64,
    /// Approximate size of all records in bytes.
    pub bytes: u64,
}

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    postcard::to_allocvec(message).expect("a message always encodes").into()
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    postcard::from_bytes(bytes).map_err(|error| format!("a malformed message, perhaps of a newer release: {error}"))
}
