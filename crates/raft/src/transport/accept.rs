//! Listens on the cluster port: limits the handshakes, answers each hello, and keeps the accepted connections.

use std::collections::BTreeMap;
use std::sync::MutexGuard;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::AsyncWriteExt;

use super::admission::{self, AdmissionContext, Hello, HelloReply, Introduction, MAX_HELLO};
use super::copies::COPY_INDEX;
use super::frame;
use super::handshake_slots::{HandshakeSlots, SlotPermit};
use super::kind::MessageKind;
use super::mux::Mux;
use super::refusal::{Refusal, RefusalCode};
use super::{ConnectionPurpose, PeerInfo, Transport, TransportConfig};
use crate::conditions::NodeCondition;
use crate::grant::PublicKey;
use crate::types::Incarnation;
use holdfast_base::runtime::net::Peer;
use holdfast_base::runtime::{Listener, Stream};
use holdfast_base::sync::Mutex;

/// Accepted connections.
pub(super) struct InboundConnections {
    open: Mutex<OpenConnections>,
    handshakes: HandshakeSlots,
    joiners: HandshakeSlots,
    sites: HandshakeSlots,
}

#[derive(Default)]
struct OpenConnections {
    next: u64,
    muxes: BTreeMap<u64, Mux>,
}

impl InboundConnections {
    pub(super) fn new(config: &TransportConfig) -> InboundConnections {
        InboundConnections {
            open: Mutex::default(),
            handshakes: HandshakeSlots::new(config.max_handshakes),
            joiners: HandshakeSlots::new(config.max_joiners),
            sites: HandshakeSlots::new(super::sites::CONNECTIONS_MAX),
        }
    }

    /// Closes all connections of an incarnation as soon as requests in progress are answered.
    pub(super) fn drain_peer(&self, incarnation: Incarnation) {
        for mux in self.muxes().remove(&incarnation).unwrap_or_default() {
            mux.close_gracefully();
        }
    }

    pub(super) fn close_all(&self) {
        for mux in self.muxes().into_values().flatten().chain(self.site_muxes()) {
            mux.close();
        }
    }

    pub(super) fn site_muxes(&self) -> Vec<Mux> {
        self.lock_open().muxes.values().filter(|mux| mux.peer().purpose == ConnectionPurpose::Site).cloned().collect()
    }

    /// Returns all members' connections, by incarnation.
    pub(super) fn muxes(&self) -> BTreeMap<Incarnation, Vec<Mux>> {
        let mut muxes: BTreeMap<Incarnation, Vec<Mux>> = BTreeMap::new();
        for mux in self.lock_open().muxes.values() {
            if mux.peer().purpose == ConnectionPurpose::Member {
                muxes.entry(mux.peer().incarnation).or_default().push(mux.clone());
            }
        }
        muxes
    }

    fn add(&self, mux: &Mux) -> u64 {
        let mut open = self.lock_open();
        open.next += 1;
        let id = open.next;
        open.muxes.insert(id, mux.clone());
        id
    }

    fn remove(&self, id: u64) {
        self.lock_open().muxes.remove(&id);
    }

    fn lock_open(&self) -> MutexGuard<'_, OpenConnections> {
        self.open.lock()
    }
}

impl Transport {
    /// Accepts connections until it is aborted.
    pub(super) async fn listen(self, listener: Listener) {
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => {
                    // A stream beyond the limit is closed at once, because a waiting peer needs memory.
                    let Some(place) = self.0.accepted.handshakes.try_acquire(&peer) else { continue };
                    let transport = self.clone();
                    tokio::spawn(async move { transport.serve_connection(stream, peer, place).await });
                }
                Err(error) => {
                    tracing::warn!(%error, "could not accept a connection on the cluster port, will retry");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }

    async fn serve_connection(self, stream: Stream, from: Peer, handshake: SlotPermit) {
        let exchange = self.accept_hello(stream, &from);
        let entered = tokio::time::timeout(self.0.config.handshake, exchange).await;
        drop(handshake);
        let entered = match entered {
            Ok(Ok(Some(entered))) => entered,
            Ok(Ok(None)) => return,
            Ok(Err(error)) => return tracing::debug!(?from, %error, "a handshake on the cluster port failed"),
            Err(_) => return tracing::debug!(?from, "a handshake on the cluster port took too long"),
        };
        let bounds = self.limits_for(entered.peer.purpose, true);
        let mux = Mux::new(entered.peer, &self.0.runtime, &bounds);
        let id = self.0.accepted.add(&mux);
        let incarnation = mux.peer().incarnation;
        // The member may have been removed during the handshake. That removal has not closed this connection.
        let is_joiner = mux.peer().purpose == ConnectionPurpose::Join;
        if !self.is_stopped() && (is_joiner || self.removal_index(incarnation).is_none()) {
            let run = mux.clone().run(entered.stream, entered.input, self.0.dispatch.clone());
            if is_joiner {
                let _ = tokio::time::timeout(self.0.config.joiner_lifetime, run).await;
            } else if mux.peer().purpose == ConnectionPurpose::Site {
                run.await;
            } else {
                self.warn_of_two_addresses(&mux);
                self.on_connected(&mux, &entered.theirs, entered.knows, entered.sent_report);
                let reason = run.await;
                tracing::debug!(peer = mux.peer().label, reason, "a connection has ended");
            }
        }
        self.0.accepted.remove(id);
        if mux.peer().purpose == ConnectionPurpose::Member {
            self.on_disconnected(&mux);
        }
    }

    /// Does the handshake and answers the hello. Returns `None` if the peer is not admitted.
    async fn accept_hello(&self, stream: Stream, from: &Peer) -> std::io::Result<Option<AdmittedPeer>> {
        let (mut stream, proven) = self.0.tls.accept(stream).await?;
        let mut input = BytesMut::new();
        let first = frame::read(&mut stream, &mut input, MAX_HELLO).await?;
        if first.kind != MessageKind::Hello as u8 {
            return Err(std::io::Error::other("the first frame is not a hello"));
        }
        let (hello, knows): (Hello, u32) = admission::decode_versioned(&first.body)?;
        let name = format!("{:016x}", hello.introduction.incarnation);
        self.trace("recv", "Hello", &name, &first.body);
        let mut checked = self.refuse_too_old_hello(&hello, knows, proven);
        if checked.is_ok() && hello.purpose == ConnectionPurpose::Member {
            checked = self.refuse_duplicate(&hello.introduction, proven).await;
        }
        let mut decision = checked.map_err(Refusal::from).and_then(|()| self.decide_admission(&hello, knows, proven));
        let mut joiner = None;
        if hello.purpose != ConnectionPurpose::Member && decision.is_ok() {
            let (places, full) = match hello.purpose {
                ConnectionPurpose::Site => (&self.0.accepted.sites, "too many connections from other sites"),
                _ => (&self.0.accepted.joiners, "too many nodes are joining"),
            };
            joiner = places.try_acquire(from);
            if joiner.is_none() {
                decision = Err(HelloReply::Retry(full.into()).into());
            }
        }
        let ours = self.introduction(hello.purpose);
        let sent_report = ours.report;
        let (peer, code, answer) = match decision {
            Ok(peer) => (Some(peer), None, HelloReply::Admitted(Box::new(ours))),
            Err(Refusal { reply, code }) => {
                self.log_not_admitted(from, &hello, &reply);
                (None, Some(code), reply)
            }
        };
        let is_copy = matches!(&answer, HelloReply::Removed(removal) if removal.index == super::copies::COPY_INDEX);
        let code = code.and_then(|code| code.encode_after(&answer));
        let mut answer = admission::encode_versioned(&answer, self.0.config.knows);
        answer.extend(code);
        if is_copy {
            answer.extend(self.meet_original(&hello, proven));
        }
        self.trace("send", "Answer", &name, &answer);
        frame::write(&mut stream, MessageKind::Answer, &answer).await?;
        let Some(mut peer) = peer else {
            stream.shutdown().await?;
            return Ok(None);
        };
        if let Peer::Tcp(address) = from {
            peer.remote = Some(*address);
        }
        Ok(Some(AdmittedPeer { peer, stream, input, theirs: hello.introduction, knows, sent_report, _joiner: joiner }))
    }

    fn log_not_admitted(&self, from: &Peer, hello: &Hello, answer: &HelloReply) {
        let label: String = hello.label.chars().take(SHOWN_LABEL).collect();
        match answer {
            // A node that waits for its cluster gets this answer twice a second.
            HelloReply::Retry(why) => tracing::debug!(?from, label, why, "a node was not admitted yet"),
            answer => {
                let what = format!("{:016x} {answer}", hello.introduction.incarnation);
                if self.0.not_admitted.allows(&self.0.runtime.clock, &what) {
                    tracing::info!(?from, label, why = %answer, "a node was not admitted");
                }
            }
        }
    }

    fn decide_admission(&self, hello: &Hello, knows: u32, proven: PublicKey) -> Result<PeerInfo, Refusal> {
        if hello.purpose == ConnectionPurpose::Site {
            let site = self.admit_site(hello, proven)?;
            self.peer_table().too_old_sites.remove(&site.label);
            return Ok(site);
        }
        let has_log = self.peer_table().last_log.is_some();
        let is_founding = self.peer_table().is_founding;
        let has_quorum = self.peer_table().leader.is_some();
        // Until it gets its notice, a removed node may ask about this cluster like any stranger. It gets no grant.
        let may_ask = || hello.purpose == ConnectionPurpose::Join && self.postpones_removal(hello);
        let rules = AdmissionContext {
            has_quorum,
            identity: &self.0.identity,
            book: &self.0.book,
            has_log,
            is_founding,
            removed: &|incarnation| self.removal_index(incarnation).filter(|_| !may_ask()),
            old_grant: &|cluster_id| self.peer_table().old_grants.get(cluster_id).cloned(),
            cluster_version: &|| self.peer_table().cluster_version,
            member_key: &|incarnation| self.peer_table().members.get(&incarnation).map(|member| member.public_key),
        };
        admission::admit(hello, knows, proven, &rules).map_err(|refusal| match &refusal.reply {
            HelloReply::Removed(removal) if removal.index != COPY_INDEX && self.postpones_removal(hello) => {
                let reply = HelloReply::Retry("this node has not compared its cluster with yours yet".into());
                let may_serve_later = self.conditions().contains(NodeCondition::Sealed) && !self.is_removed();
                Refusal {
                    reply,
                    code: if may_serve_later { RefusalCode::RecoveredAndSealed } else { RefusalCode::Other },
                }
            }
            _ => refusal,
        })
    }

    fn postpones_removal(&self, hello: &Hello) -> bool {
        let (Introduction { incarnation, card, .. }, hook) =
            (&hello.introduction, self.0.hooks.read().postpone.clone());
        // Only the card of a member was verified.
        let card =
            card.as_ref().filter(|_| hello.purpose == ConnectionPurpose::Member && !hello.introduction.is_sealed());
        hook.is_some_and(|hook| hook(*incarnation, card.map(|card| card.record.address.as_str())))
    }

    /// Warns if a member is connected from two addresses at once: its key may have been stolen.
    fn warn_of_two_addresses(&self, mux: &Mux) {
        let address = mux.peer().remote.map(|remote| remote.ip());
        let others = self.0.accepted.muxes().remove(&mux.peer().incarnation).unwrap_or_default();
        let other = others.iter().filter(|other| !other.is_same_connection(mux)).find_map(|other| other.peer().remote);
        if let Some(other) = other.filter(|other| Some(other.ip()) != address) {
            tracing::warn!(
                peer = mux.peer().label,
                ?address,
                other = %other.ip(),
                "a member connects from two addresses at once: its node key may have been copied"
            );
        }
    }
}

/// Maximum number of characters of an unknown node's label in a log line.
const SHOWN_LABEL: usize = 64;

struct AdmittedPeer {
    peer: PeerInfo,
    stream: Stream,
    input: BytesMut,
    theirs: Introduction,
    /// The latest version of the cluster that the peer supports.
    knows: u32,
    sent_report: admission::ConditionsReport,
    _joiner: Option<SlotPermit>,
}
