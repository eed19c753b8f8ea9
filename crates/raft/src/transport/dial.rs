//! Connects to a peer: a stream, TLS, the hello and its answer, all within one deadline.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::admission::{self, Hello, HelloReply, Introduction, MAX_HELLO, PROTOCOL};
use super::frame;
use super::kind::MessageKind;
use super::mux::{CallError, Mux};
use super::refusal::RefusalCode;
use super::{ConnectionPurpose, PeerInfo, Transport};
use crate::address_book::SignedPeer;
use crate::grant::PublicKey;
use crate::types::Incarnation;
use holdfast_base::runtime::Stream;

/// The reason why a connection to a peer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// No address or no key of the peer is known.
    #[error("the address or the key of this peer is unknown")]
    Unknown,
    /// There was no connection, no TLS or no answer to the hello in time.
    #[error("{address}: {reason}")]
    Unreachable { address: String, reason: String },
    /// The node at the address has another key than the expected one.
    #[error("{0}: another node is at this address")]
    WrongKey(String),
    #[error("{0}: this is the address of this node itself")]
    Itself(String),
    /// The peer asks this node to try again later.
    #[error("{0}")]
    Retry(String),
    /// The peer does not admit this node.
    #[error("refused: {0}")]
    Refused(String),
    /// The peer runs a release that this one does not work with. The text has the remedy.
    #[error("{0}")]
    TooOld(String),
    /// This node was removed from the cluster (with proof), or the peer was removed.
    #[error("removed from the cluster")]
    Removed,
}

/// The answer to a request of a joining node, and the key of the answering node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinReply {
    pub body: Bytes,
    /// The key that TLS has proved. It is the key of the granting node, unless another node has passed the answer on.
    pub public_key: PublicKey,
}

pub(super) struct AdmittedStream {
    stream: Stream,
    input: BytesMut,
    pub(super) key: PublicKey,
    pub(super) theirs: Introduction,
    /// The latest version of the cluster that the peer supports.
    knows: u32,
    sent_report: admission::ConditionsReport,
}

impl Transport {
    /// Connects as a member to `address`, whichever member is there, and learns the addresses in its address book. So
    /// a cluster in which every address has changed forms again.
    pub async fn discover_peer(&self, address: &str) -> Result<SignedPeer, DialError> {
        // A configuration may list all nodes of the cluster, including this one.
        if self.peer_table().is_own_address(address) {
            return Err(DialError::Itself(address.to_string()));
        }
        let admitted = self.send_hello(address, ConnectionPurpose::Member, None).await?;
        let card = admitted.theirs.card.clone().ok_or(DialError::Unknown)?;
        let mux = self.start_mux(admitted, &card.grant.label, ConnectionPurpose::Member);
        if !self.link(card.grant.incarnation).attach_mux(&mux) {
            mux.close();
        }
        Ok(card)
    }

    /// Sends one request to `address` as a node that is not a member yet. The answer only proves the key of the other
    /// node.
    ///
    /// # Errors
    /// [`CallError::NotSent`] if the connection failed; otherwise like [`call`](Transport::call).
    pub async fn join_call(
        &self,
        address: &str,
        kind: MessageKind,
        body: Bytes,
        deadline: Duration,
    ) -> Result<JoinReply, CallError> {
        let until = tokio::time::Instant::now() + deadline;
        let admitted = tokio::time::timeout(deadline, self.send_hello(address, ConnectionPurpose::Join, None)).await;
        let admitted = admitted.map_err(|_| CallError::NotSent(format!("{address}: not reached in time")))?;
        let admitted = admitted.map_err(|error| CallError::NotSent(error.to_string()))?;
        let public_key = admitted.key;
        self.refuse_too_old_answer(address, ConnectionPurpose::Join, admitted.knows, public_key)
            .map_err(|error| CallError::NotSent(error.to_string()))?;
        let mux = self.start_mux(admitted, "", ConnectionPurpose::Join);
        let left = until.saturating_duration_since(tokio::time::Instant::now());
        let result = mux.call(kind, body, left).await;
        mux.close();
        result.map(|body| JoinReply { body, public_key })
    }

    /// Returns the known addresses of a member: the last one that it has signed, the last admitted one, and a hint.
    pub(crate) fn member_addresses(&self, peer: Incarnation) -> Vec<String> {
        let in_membership = self.peer_table().members.get(&peer).map(|member| member.address.clone());
        let hint = self.0.book.listed_address(peer).or(in_membership);
        let mut addresses: Vec<String> =
            self.0.book.address(peer).into_iter().chain(self.admitted_address(peer)).chain(hint).collect();
        addresses.dedup();
        addresses
    }

    /// Connects to a member. Each attempt uses the next of its known addresses.
    pub(super) async fn dial(&self, peer: Incarnation, attempt: u32) -> Result<Mux, DialError> {
        if self.removal_index(peer).is_some() {
            return Err(DialError::Removed);
        }
        let card = self.0.book.signed_peer(peer);
        let member = self.peer_table().members.get(&peer).cloned();
        let key = member.as_ref().map(|member| member.public_key);
        let key = key.or_else(|| card.as_ref().map(|card| card.grant.public_key)).ok_or(DialError::Unknown)?;
        let addresses = self.member_addresses(peer);
        let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
        let address = addresses.get((attempt % count.max(1)) as usize).ok_or(DialError::Unknown)?;
        let admitted = self.send_hello(address, ConnectionPurpose::Member, Some((peer, key))).await?;
        let label = admitted.theirs.card.as_ref().map(|card| card.grant.label.clone()).unwrap_or_default();
        let mux = self.start_mux(admitted, &label, ConnectionPurpose::Member);
        if self.removal_index(peer).is_some() {
            mux.close();
            return Err(DialError::Removed);
        }
        Ok(mux)
    }

    pub(super) async fn send_hello(
        &self,
        address: &str,
        purpose: ConnectionPurpose,
        expected: Option<(Incarnation, PublicKey)>,
    ) -> Result<AdmittedStream, DialError> {
        let unreachable = |reason: String| DialError::Unreachable { address: address.to_string(), reason };
        let introduction = self.introduction(purpose);
        let sent_report = introduction.report;
        let exchange = self.exchange_hello(address, (purpose, introduction), expected.map(|(_, key)| key)).await;
        // The advice in a refusal is true only while its sender runs.
        let (stream, input, key, encoded) =
            exchange.inspect_err(|_| drop(self.peer_table().refusals.remove(address)))?;
        let (answer, knows) = admission::decode_versioned(&encoded).map_err(|error| unreachable(error.to_string()))?;
        match &answer {
            HelloReply::Removed(removal) if removal.index == super::copies::COPY_INDEX => {}
            // A question about the cluster may follow. A join checks the version itself.
            HelloReply::Admitted(_) if purpose == ConnectionPurpose::Join => {}
            _ => self.refuse_too_old_answer(address, purpose, knows, key)?,
        }
        if purpose == ConnectionPurpose::Member {
            self.check_directory_refusal(&answer, RefusalCode::decode(&encoded), key, expected.is_some()).await?;
        }
        if let (HelloReply::Admitted(theirs), ConnectionPurpose::Member) = (&answer, purpose) {
            let is_single = self.refuse_duplicate(theirs, key).await;
            is_single
                .map_err(|_| DialError::Retry(format!("{address}: another process of this member may be running")))?;
        }
        if let HelloReply::Refused(reason) | HelloReply::LogLost(reason) = &answer {
            self.peer_table().store_member_refusal(key, address, reason);
        }
        let theirs = self.check_hello_reply(address, answer, &encoded, purpose, key, expected.map(|(peer, _)| peer))?;
        let version = self.peer_table().cluster_version;
        if purpose == ConnectionPurpose::Member && knows < version {
            // The peer would misread data of versions that it does not support.
            return Err(DialError::Refused(admission::format_version_refusal(knows, version)));
        }
        if purpose == ConnectionPurpose::Member {
            self.peer_table().refusals.remove(address);
            // The member has stored this start, so the next one needs a higher counter.
            if let Err(error) = self.0.identity.clear_suspicion().await {
                tracing::warn!(%error, "cannot delete the file `outdated`: retrying at the next connection");
            }
        }
        Ok(AdmittedStream { stream, input, key, theirs, knows, sent_report })
    }

    /// Sends a hello. Returns the stream with its unread input, the peer's key, and the encoded answer.
    pub(super) async fn exchange_hello(
        &self,
        address: &str,
        (purpose, introduction): (ConnectionPurpose, Introduction),
        expected: Option<PublicKey>,
    ) -> Result<(Stream, BytesMut, PublicKey, Bytes), DialError> {
        let unreachable = |reason: String| DialError::Unreachable { address: address.to_string(), reason };
        let exchange = async {
            let stream = self.0.runtime.net.connect(address).await.map_err(|error| unreachable(error.to_string()))?;
            let (mut stream, key) = self.0.tls.connect(stream).await.map_err(|error| unreachable(error.to_string()))?;
            if expected.is_some_and(|expected| expected != key) {
                return Err(DialError::WrongKey(address.to_string()));
            }
            let label = self.0.identity.label();
            let hello = Hello { protocol: PROTOCOL, purpose, label, introduction };
            let hello = admission::encode_versioned(&hello, self.0.config.knows);
            self.trace("send", "Hello", address, &hello);
            frame::write(&mut stream, MessageKind::Hello, &hello)
                .await
                .map_err(|error| unreachable(error.to_string()))?;
            let mut input = BytesMut::new();
            let answer = frame::read(&mut stream, &mut input, MAX_HELLO).await;
            let answer = answer.map_err(|error| unreachable(error.to_string()))?;
            self.trace("recv", "Answer", address, &answer.body);
            Ok((stream, input, key, answer.body))
        };
        // Another site may be far away.
        let deadline = self.0.config.handshake * if purpose == ConnectionPurpose::Site { 2 } else { 1 };
        tokio::time::timeout(deadline, exchange).await.unwrap_or_else(|_| Err(unreachable("no answer in time".into())))
    }

    /// Acts on an answer that calls this node's directory outdated, or its log incomplete, if the node with `key` is trusted.
    async fn check_directory_refusal(
        &self,
        answer: &HelloReply,
        code: RefusalCode,
        key: PublicKey,
        is_expected: bool,
    ) -> Result<(), DialError> {
        if code != RefusalCode::OutdatedDirectory && !matches!(answer, HelloReply::LogLost(_)) {
            return Ok(());
        }
        // At a mere `retry_join` target, the copy of a member may answer. It cannot overrule the members that have admitted this node.
        if !is_expected && !self.peer_table().peers.is_empty() {
            return Err(DialError::Refused(answer.to_string()));
        }
        // After a change of its address, a member answers where none was expected. So does its clone.
        if !is_expected && !self.0.book.signed_peers().iter().any(|peer| peer.grant.public_key == key) {
            return Ok(());
        }
        let recorded = match (answer, is_expected) {
            // A vote with such a log could lose writes. A restart ends a false alarm.
            (HelloReply::LogLost(reason), _) => {
                let hook = self.0.hooks.read().log_lost.clone();
                if let Some(hook) = hook {
                    hook(reason);
                }
                Ok(())
            }
            (_, true) => self.0.identity.mark_outdated().await,
            (_, false) => self.0.identity.suspect_outdated().await,
        };
        if let Err(error) = recorded {
            tracing::warn!(%error, "cannot record that the data directory is outdated: retrying at the next refusal");
        }
        Ok(())
    }

    /// Evaluates the answer to a hello.
    fn check_hello_reply(
        &self,
        address: &str,
        answer: HelloReply,
        encoded: &[u8],
        purpose: ConnectionPurpose,
        key: PublicKey,
        expected: Option<Incarnation>,
    ) -> Result<Introduction, DialError> {
        match answer {
            HelloReply::Admitted(theirs) if purpose != ConnectionPurpose::Member => Ok(*theirs),
            // The answers of another cluster say nothing about this node's membership.
            HelloReply::Retry(reason) if purpose == ConnectionPurpose::Site => Err(DialError::Retry(reason)),
            answer if purpose == ConnectionPurpose::Site => Err(DialError::Refused(answer.to_string())),
            HelloReply::Admitted(theirs) => {
                let cluster = self.0.identity.cluster().ok_or(DialError::Unknown)?;
                if expected.is_some_and(|expected| expected != theirs.incarnation) {
                    return Err(DialError::Refused("another incarnation answered".into()));
                }
                admission::check_accepting_node(&theirs, key, &cluster, &self.0.book).map_err(DialError::Refused)?;
                Ok(*theirs)
            }
            HelloReply::Retry(_) if RefusalCode::decode(encoded) == RefusalCode::OwnAddress => {
                let mut facts = self.peer_table();
                // A host name may lead to another node next time, so only IP addresses are kept.
                if address.parse::<SocketAddr>().is_ok() && facts.own_addresses.len() < MAX_REFUSALS {
                    facts.own_addresses.insert(address.to_string());
                }
                Err(DialError::Itself(address.to_string()))
            }
            HelloReply::Retry(reason) => {
                if RefusalCode::decode(encoded) == RefusalCode::RecoveredAndSealed {
                    self.peer_table().recovered_peer = Some(address.to_string());
                    if purpose == ConnectionPurpose::Join {
                        return Err(DialError::Refused(reason));
                    }
                }
                Err(DialError::Retry(reason))
            }
            HelloReply::Refused(reason) | HelloReply::LogLost(reason) => {
                self.record_refusal(address, &reason);
                Err(DialError::Refused(reason))
            }
            HelloReply::Removed(removal) => {
                let cluster = self.0.identity.cluster().ok_or(DialError::Removed)?;
                if !removal.verify(&cluster, self.0.identity.incarnation()) {
                    return Err(DialError::Refused("a removal without proof".into()));
                }
                if removal.index == super::copies::COPY_INDEX {
                    return Err(self.report_copy(address, &removal, key, encoded));
                }
                let first = self.peer_table().removed.replace((*removal).clone()).is_none();
                if first {
                    tracing::error!(index = removal.index, "{}", admission::REMOVED);
                }
                Err(DialError::Removed)
            }
        }
    }

    /// Logs that a peer does not admit this node, and keeps the reason for `sys/health`.
    fn record_refusal(&self, address: &str, reason: &str) {
        if self.0.not_admitted.allows(&self.0.runtime.clock, &format!("{address} {reason}")) {
            tracing::warn!(peer = address, %reason, "a peer does not admit this node, will retry");
        }
        self.0.runtime.trace.event("raft", format_args!("refuse reason={}", reason.replace(' ', "_")));
        self.peer_table().store_refusal(address, reason);
    }

    /// Starts the task of an admitted connection.
    pub(super) fn start_mux(&self, admitted: AdmittedStream, label: &str, purpose: ConnectionPurpose) -> Mux {
        let peer = PeerInfo {
            incarnation: admitted.theirs.incarnation,
            label: label.to_string(),
            public_key: admitted.key,
            purpose,
            remote: None,
        };
        let mux = Mux::new(peer, &self.0.runtime, &self.limits_for(purpose, false));
        if purpose == ConnectionPurpose::Member {
            self.on_connected(&mux, &admitted.theirs, admitted.knows, admitted.sent_report);
        }
        let (transport, running) = (self.clone(), mux.clone());
        tokio::spawn(async move {
            let dispatch = transport.0.dispatch.clone();
            let reason = running.clone().run(admitted.stream, admitted.input, dispatch).await;
            tracing::debug!(peer = running.peer().label, reason, "a connection has ended");
            if purpose == ConnectionPurpose::Member {
                transport.on_disconnected(&running);
            }
        });
        mux
    }

    pub(super) fn trace(&self, direction: &str, kind: &str, peer: &str, body: &[u8]) {
        if self.0.runtime.trace.is_on() {
            let (length, digest) = (body.len(), crc32c::crc32c(body));
            self.0.runtime.trace.event("rpc", format_args!("{direction} {peer} {kind} {length} {digest:08x}"));
        }
    }

    /// Sends [`MessageKind::Relatives`] to any node. Returns its incarnation, and its answer.
    ///
    /// # Errors
    /// [`DialError::Retry`] if the node belongs to no cluster; [`DialError::Refused`] if it has one, but admits no question.
    pub async fn ask_about_cluster(
        &self,
        address: &str,
        body: Bytes,
        deadline: Duration,
    ) -> Result<(Incarnation, Bytes), DialError> {
        let admitted = self.send_hello(address, ConnectionPurpose::Join, None).await?;
        let (incarnation, knows, key) = (admitted.theirs.incarnation, admitted.knows, admitted.key);
        let mux = self.start_mux(admitted, "", ConnectionPurpose::Join);
        let result = mux.call(MessageKind::Relatives, body, deadline).await;
        mux.close();
        if result.is_err() {
            self.refuse_too_old_answer(address, ConnectionPurpose::Join, knows, key)?;
        }
        let unreachable =
            |error: CallError| DialError::Unreachable { address: address.into(), reason: error.to_string() };
        Ok((incarnation, result.map_err(unreachable)?))
    }

    /// Sets whether this node answers [`Transport::ask_about_cluster`] although it belongs to no cluster.
    pub fn set_founding(&self, is_founding: bool) {
        self.peer_table().is_founding = is_founding;
    }
}

/// Maximum number of addresses whose refusals are kept.
pub(super) const MAX_REFUSALS: usize = 64;

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

    use super::*;
    use crate::identity::Identity;
    use crate::transport::TransportConfig;
    use crate::transport::testing::{TestNet, TestNode};

    #[tokio::test]
    async fn another_site_gets_twice_the_time_for_its_answer() {
        let (directory, runtime) = (tempfile::tempdir().unwrap(), TestNet::default().runtime());
        let identity = Identity::open(&runtime, directory.path(), None, "n0", crate::version::KNOWN).await.unwrap();
        let handshake = Duration::from_millis(100);
        let config = TransportConfig { handshake, ..TransportConfig::default() };
        let transport = Transport::start(&runtime, identity, Vec::new(), "n0", config).await.unwrap();
        let _never_accepts = runtime.net.listen("silent").await.unwrap();
        let began = tokio::time::Instant::now();
        let error = transport.send_hello("silent", ConnectionPurpose::Site, None).await.err().unwrap();
        assert_eq!(error.to_string(), "silent: no answer in time");
        assert!(began.elapsed() >= 2 * handshake, "{:?}", began.elapsed());
    }

    /// Counts the lines of the log.
    struct LineCounter(Arc<AtomicUsize>);

    impl<S: tracing::Subscriber> Layer<S> for LineCounter {
        fn on_event(&self, _event: &tracing::Event<'_>, _context: Context<'_, S>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[tokio::test]
    async fn a_repeated_refusal_is_logged_once() {
        let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
        let transport = TestNode::start(&net, directory.path(), "n0").await.transport;
        // `tracing` decides at the first use of a line whether it is wanted. If that use came later, from a test
        // without a subscriber, it would switch the line off here too.
        transport.record_refusal("n1", "first use");
        let lines = Arc::new(AtomicUsize::new(0));
        let _guard =
            tracing::subscriber::set_default(tracing_subscriber::registry().with(LineCounter(Arc::clone(&lines))));
        for (address, reason, logged) in [("n1", "a", 1), ("n1", "a", 0), ("n1", "b", 1), ("n2", "a", 1)] {
            transport.record_refusal(address, reason);
            assert_eq!(lines.swap(0, Ordering::SeqCst), logged, "{address} {reason}");
        }
    }
}
