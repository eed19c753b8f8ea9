//! Admission: the first frame of a connection contains the identity and the purpose of the connecting node. The
//! answer is admitted, retry, refused or removed (protocol.md, section 2). The decision depends only on the hello,
//! the key that TLS has proved, and this node's own data.

use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::refusal::{Refusal, RefusalCode};
use super::{ConnectionPurpose, PeerInfo};
use crate::address_book::{AddressBook, DataDirError, SignedPeer, StartInfo};
use crate::conditions::{Conditions, NodeCondition};
use crate::grant::{Grant, PublicKey, SignatureBytes};
use crate::identity::{Cluster, Identity};
use crate::types::{Incarnation, LogId};
use crate::version::FIRST;
use holdfast_base::runtime::failpoint::plant;

/// The conditions that make a node unfit, with their order. Of two reports from the same start, the one with the higher
/// sequence is newer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionsReport {
    pub counter: u64,
    /// Number of the report, which rises with every change.
    pub sequence: u64,
    #[serde(serialize_with = "serialize_flags", deserialize_with = "deserialize_flags")]
    pub unfit: Conditions,
}

fn serialize_flags<S: Serializer>(conditions: &Conditions, to: S) -> Result<S::Ok, S::Error> {
    Conditions::UNFIT.map(|condition| conditions.contains(condition)).serialize(to)
}

fn deserialize_flags<'de, D: Deserializer<'de>>(from: D) -> Result<Conditions, D::Error> {
    let flags = Conditions::UNFIT.into_iter().zip(<[bool; 4]>::deserialize(from)?);
    Ok(Conditions::of(flags.filter_map(|(condition, holds)| holds.then_some(condition))))
}

/// The data that each side of a connection between members sends about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    pub incarnation: Incarnation,
    /// Start counter and vote of the sender.
    pub start: StartInfo,
    /// Last log id, if known.
    pub last_log: Option<LogId>,
    pub report: ConditionsReport,
    /// Grant and address; `None` until the node belongs to a cluster.
    pub card: Option<SignedPeer>,
    /// Cards of other members from the sender's address book.
    pub book: Vec<SignedPeer>,
}

impl Introduction {
    pub(super) fn is_sealed(&self) -> bool {
        self.report.unfit.contains(NodeCondition::Sealed)
    }
}

/// The first frame of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Version of the protocol; [`PROTOCOL`] in this build.
    pub protocol: u16,
    pub purpose: ConnectionPurpose,
    /// The operator's `node_id`.
    pub label: String,
    /// The node that connects.
    pub introduction: Introduction,
}

/// The answer to a hello.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HelloReply {
    Admitted(Box<Introduction>),
    /// The node cannot be admitted now; a later attempt may succeed.
    Retry(String),
    /// The node is refused. This does not say whether it is a member.
    Refused(String),
    /// The removal of the connecting node is committed. Only this answer makes a node count itself as removed.
    Removed(Box<RemovalNotice>),
    /// The log of the connecting node lacks entries that it had acknowledged. The node must not vote with this log.
    LogLost(String),
}

/// Formats the answer as a short text for a log line.
impl fmt::Display for HelloReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HelloReply::Admitted(_) => f.write_str("admitted"),
            HelloReply::Retry(reason) | HelloReply::Refused(reason) | HelloReply::LogLost(reason) => {
                f.write_str(reason)
            }
            HelloReply::Removed(removal) => write!(f, "it was removed from the cluster (log index {})", removal.index),
        }
    }
}

/// The message of a removed node, in its log and in its answers.
pub const REMOVED: &str = "this node was removed from the cluster; to bring it back, stop it, move its data directory \
                           aside and start it again";

/// A notice, signed by a member, that an incarnation was removed from the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovalNotice {
    pub incarnation: Incarnation,
    /// Log index of the removal.
    pub index: u64,
    /// Grant of the member that has signed the notice.
    pub by: Grant,
    signature: SignatureBytes,
}

impl RemovalNotice {
    /// Signs the notice. Returns `None` if this node is not a member itself.
    pub fn sign(identity: &Identity, incarnation: Incarnation, index: u64) -> Option<RemovalNotice> {
        Some(RemovalNotice::sign_as(identity, &identity.cluster()?.grant, incarnation, index))
    }

    /// Signs the notice as a member of the cluster that has made the grant `by` for this node.
    pub fn sign_as(identity: &Identity, by: &Grant, incarnation: Incarnation, index: u64) -> RemovalNotice {
        let signature = identity.sign(&RemovalNotice::signed_bytes(&by.cluster_id, incarnation, index));
        RemovalNotice { incarnation, index, by: by.clone(), signature }
    }

    /// Returns whether a member of `cluster` has signed the removal of `incarnation`.
    pub fn verify(&self, cluster: &Cluster, incarnation: Incarnation) -> bool {
        self.incarnation == incarnation
            && self.by.cluster_id == cluster.id
            && self.by.verify(&cluster.keys)
            && self
                .signature
                .verify(&self.by.public_key, &RemovalNotice::signed_bytes(&cluster.id, incarnation, self.index))
    }

    fn signed_bytes(cluster_id: &str, incarnation: Incarnation, index: u64) -> Vec<u8> {
        postcard::to_extend(&(cluster_id, incarnation, index), b"holdfast removal\0".to_vec())
            .expect("a removal always encodes")
    }
}

/// The data on which the decision depends.
pub(super) struct AdmissionContext<'a> {
    pub(super) identity: &'a Identity,
    pub(super) book: &'a AddressBook,
    /// Whether this node's log had entries at its start.
    pub(super) has_log: bool,
    /// Whether this node leads or follows a quorum.
    pub(super) has_quorum: bool,
    /// Whether this node runs `-restore` or `init`, and so answers other such nodes without a cluster.
    pub(super) is_founding: bool,
    /// Returns the log index of an incarnation's committed removal.
    pub(super) removed: &'a (dyn Fn(Incarnation) -> Option<u64> + Send + Sync),
    /// Returns this node's grant of an older cluster that its cluster has replaced.
    pub(super) old_grant: &'a (dyn Fn(&str) -> Option<Grant> + Send + Sync),
    /// Returns the version of the cluster.
    pub(super) cluster_version: &'a (dyn Fn() -> u32 + Send + Sync),
    /// Returns the key of an incarnation in the membership.
    pub(super) member_key: &'a (dyn Fn(Incarnation) -> Option<PublicKey> + Send + Sync),
}

/// Decides about the hello of a node that supports versions of the cluster up to `knows`. Returns the admitted peer.
pub(super) fn admit(
    hello: &Hello,
    knows: u32,
    proven: PublicKey,
    rules: &AdmissionContext<'_>,
) -> Result<PeerInfo, Refusal> {
    let incarnation = hello.introduction.incarnation;
    if hello.protocol != PROTOCOL {
        return Err(
            HelloReply::Refused(format!("protocol version {}; this node uses {PROTOCOL}", hello.protocol)).into()
        );
    }
    if hello.label.len() > MAX_LABEL {
        return Err(HelloReply::Refused("the node_id is too long".into()).into());
    }
    let peer = |label: &str| PeerInfo {
        incarnation,
        label: label.to_string(),
        public_key: proven,
        purpose: hello.purpose,
        remote: None,
    };
    if rules.is_founding && hello.purpose == ConnectionPurpose::Join {
        return Ok(peer(&hello.label));
    }
    let Some(cluster) = rules.identity.cluster() else {
        // A joining node gets its grant before any entry. A recovery keeps the log and deletes the grant.
        let (reason, code) = match rules.has_log {
            true => ("this node admits no peer before it is unsealed", RefusalCode::RecoveredAndSealed),
            false => ("this node belongs to no cluster yet", RefusalCode::Other),
        };
        return Err(Refusal { reply: HelloReply::Retry(reason.into()), code });
    };
    if incarnation == rules.identity.incarnation() {
        return Err(match hello.introduction.start.nonce == rules.identity.nonce() {
            true => Refusal { reply: HelloReply::Retry(ITSELF.into()), code: RefusalCode::OwnAddress },
            false => {
                HelloReply::Refused("another process runs with a copy of this node's data directory".into()).into()
            }
        });
    }
    // This comes before the version, because a newer release may have restored the snapshot.
    if let Some(notice) = copy_notice(hello, rules.identity, rules.old_grant) {
        return Err(notice.into());
    }
    let version = (rules.cluster_version)();
    if knows < version {
        return Err(HelloReply::Refused(format_version_refusal(knows, version)).into());
    }
    match hello.purpose {
        ConnectionPurpose::Join => {
            admit_joiner(incarnation, proven, rules).map(|()| peer(&hello.label)).map_err(Refusal::from)
        }
        ConnectionPurpose::Site => Err(HelloReply::Refused("another site is not a member".into()).into()),
        ConnectionPurpose::Member => admit_member(hello, proven, rules, &cluster).map(|()| {
            let card = hello.introduction.card.as_ref();
            peer(card.map_or(hello.label.as_str(), |card| card.grant.label.as_str()))
        }),
    }
}

/// Returns the notice that this cluster is a restored copy of the connecting member's. Only a node with a grant of the old
/// cluster gets it: without the grant this node could not prove it.
pub(super) fn copy_notice(
    hello: &Hello,
    identity: &Identity,
    old_grant: &dyn Fn(&str) -> Option<Grant>,
) -> Option<HelloReply> {
    let (Introduction { incarnation, card, .. }, cluster) = (&hello.introduction, identity.cluster()?);
    let card = card
        .as_ref()
        .filter(|card| hello.purpose == ConnectionPurpose::Member && card.grant.cluster_id != cluster.id)?;
    let removal =
        RemovalNotice::sign_as(identity, &old_grant(&card.grant.cluster_id)?, *incarnation, super::copies::COPY_INDEX);
    Some(HelloReply::Removed(Box::new(removal)))
}

/// Admits a joining node, unless that would change anything about an existing member.
fn admit_joiner(incarnation: Incarnation, proven: PublicKey, rules: &AdmissionContext<'_>) -> Result<(), HelloReply> {
    if let Some(removed) = removal_reply(incarnation, rules) {
        return Err(removed);
    }
    match (rules.member_key)(incarnation) {
        Some(key) if key != proven => Err(HelloReply::Refused("another node has this incarnation".into())),
        _ => Ok(()),
    }
}

fn admit_member(
    hello: &Hello,
    proven: PublicKey,
    rules: &AdmissionContext<'_>,
    cluster: &Cluster,
) -> Result<(), Refusal> {
    let introduction = &hello.introduction;
    check_member(introduction, proven, cluster).map_err(|reason| HelloReply::Refused(reason.into()))?;
    if let Some(removed) = removal_reply(introduction.incarnation, rules) {
        return Err(removed.into());
    }
    rules.book.check_start(introduction.incarnation, introduction.start, introduction.last_log).map_err(|unsound| {
        // Only a quorum has all acknowledged writes, and can take a node in.
        let reason = match (rules.has_quorum, rules.identity.label()) {
            (true, _) => format!("{unsound}; the cluster does not need this directory: move it aside and rejoin"),
            (false, own) => format!(
                "{unsound}; keep this directory, since {own} has no quorum. Start the missing members. If too few are sound, \
                 stop {own} and the refused nodes, and run `operator raft recover` on {own}: it looks for a later log at the others"
            ),
        };
        match unsound {
            DataDirError::Outdated => {
                Refusal { reply: HelloReply::Refused(reason), code: RefusalCode::OutdatedDirectory }
            }
            DataDirError::LogLost { .. } => HelloReply::LogLost(reason).into(),
        }
    })?;
    store_addresses(introduction, rules.book, cluster);
    Ok(())
}

/// Returns whether the introduction comes from a member of `cluster` with the key that TLS has proved.
pub(super) fn check_member(
    introduction: &Introduction,
    proven: PublicKey,
    cluster: &Cluster,
) -> Result<(), &'static str> {
    let Some(card) = &introduction.card else { return Err("the hello of a member must contain its grant") };
    if card.grant.cluster_id != cluster.id {
        return Err("the grant belongs to another cluster");
    }
    if card.grant.incarnation != introduction.incarnation || card.grant.public_key != proven {
        return Err("the grant belongs to another node");
    }
    if !card.verify(cluster) {
        return Err("the grant is not signed by this cluster");
    }
    Ok(())
}

fn removal_reply(incarnation: Incarnation, rules: &AdmissionContext<'_>) -> Option<HelloReply> {
    plant!("removed-come-back", return None);
    let index = (rules.removed)(incarnation)?;
    let refused = || HelloReply::Refused("this node was removed".into());
    Some(
        RemovalNotice::sign(rules.identity, incarnation, index)
            .map_or_else(refused, |removal| HelloReply::Removed(Box::new(removal))),
    )
}

fn store_addresses(introduction: &Introduction, book: &AddressBook, cluster: &Cluster) {
    for card in introduction.card.iter().chain(&introduction.book) {
        book.store_peer(card, cluster);
    }
}

/// Checks the answering node too: that this node connected to it does not mean that its directory is not a copy.
pub(super) fn check_accepting_node(
    welcome: &Introduction,
    proven: PublicKey,
    cluster: &Cluster,
    book: &AddressBook,
) -> Result<(), String> {
    check_member(welcome, proven, cluster)?;
    book.check_start(welcome.incarnation, welcome.start, welcome.last_log)
        .map_err(|unsound| format!("the peer's data directory cannot be trusted: {unsound}"))?;
    store_addresses(welcome, book, cluster);
    Ok(())
}

/// Returns the message for a node that cannot read the data formats of this cluster.
pub(super) fn format_version_refusal(knows: u32, version: u32) -> String {
    format!(
        "the cluster is at version {version}; the connecting node supports only {knows}: start a newer release on it"
    )
}

pub(super) fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(message).expect("a hello always encodes")
}

/// Encodes a hello or an answer, followed by the latest version of the cluster that this node supports.
pub(super) fn encode_versioned(message: &impl Serialize, knows: u32) -> Vec<u8> {
    postcard::to_extend(&knows, encode(message)).expect("a number always encodes")
}

/// Decodes a hello or an answer, and the latest version of the cluster that its sender supports. Release 0.1.0 names
/// none, and must learn why it is refused.
pub(super) fn decode_versioned<T: DeserializeOwned>(bytes: &[u8]) -> std::io::Result<(T, u32)> {
    let (message, rest) = postcard::take_from_bytes(bytes).map_err(std::io::Error::other)?;
    let knows = if rest.is_empty() { FIRST } else { postcard::from_bytes(rest).map_err(std::io::Error::other)? };
    Ok((message, knows))
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> std::io::Result<T> {
    postcard::from_bytes(bytes).map_err(std::io::Error::other)
}

/// The reason that a node gets when it connects to itself.
const ITSELF: &str = "this node connected to itself";
/// Version of the protocol that this build uses.
pub const PROTOCOL: u16 = 1;
/// Maximum length of a `node_id` or an `api_addr` in bytes.
const MAX_LABEL: usize = 512;
/// Maximum length of a hello or an answer in bytes: [`MAX_CARDS`](crate::address_book::MAX_CARDS) cards of some
/// 600 bytes each.
pub(super) const MAX_HELLO: usize = 64 << 10;

#[cfg(test)]
#[path = "admission_tests.rs"]
mod tests;
