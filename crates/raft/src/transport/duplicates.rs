//! A copy of a data directory cannot displace a member that runs (protocol.md, section 1). A copy always starts later than
//! its original, so it has the higher start counter. Before this node admits a new process, it looks for the previous one.
//! It also asks the other members, since only a leader of that time knows the entries that the member has acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join, join_all};
use tokio::sync::watch;
use tokio::time::Instant;

use super::admission::{self, HelloReply, Introduction};
use super::kind::MessageKind;
use super::{ConnectionPurpose, Transport};
use crate::address_book::StartInfo;
use crate::grant::PublicKey;
use crate::join::{decode, encode};
use crate::types::{Incarnation, LogId};

/// Maximum number of processes whose searches are kept.
const SEARCHES_MAX: usize = 64;

/// Number of handshake deadlines for which a fruitless search counts. On a slow network, only a later hello gets its result.
const VALID_HANDSHAKES: u32 = 5;

/// The incarnation, the start and the end of the log in the hello of a new process.
type NewProcess = (Incarnation, StartInfo, Option<LogId>);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StartCheck {
    Nothing,
    Duplicate,
    RefusedByMember,
}

/// The start of each search and its outcome, by the incarnation and the nonce of the new process.
/// A duplicate stays one until it ends. Otherwise it would take the original's place during any restart.
pub(super) type Searches = BTreeMap<(Incarnation, u64), (Instant, watch::Receiver<Option<StartCheck>>)>;

impl Transport {
    /// Checks that no other process of a member runs. It stores nothing about a process that it refuses.
    pub(super) async fn refuse_duplicate(&self, theirs: &Introduction, key: PublicKey) -> Result<(), HelloReply> {
        let (member, book) = (theirs.incarnation, &self.0.book);
        let is_member =
            || self.0.identity.cluster().is_some_and(|own| admission::check_member(theirs, key, &own).is_ok());
        let is_new = member != self.0.identity.incarnation()
            && book.would_replace_process(member, theirs.start, theirs.last_log);
        let known = self.admitted_address(member).or_else(|| book.address(member));
        let Some(address) = known.filter(|_| is_new && is_member()) else { return Ok(()) };
        let mut search = self.start_search((member, theirs.start, theirs.last_log), key, address.clone());
        // The peer's own deadline is running.
        let _ = tokio::time::timeout(self.0.config.handshake / 4, search.wait_for(Option::is_some)).await;
        let outcome = *search.borrow();
        match outcome {
            Some(StartCheck::Nothing) => Ok(()),
            Some(StartCheck::RefusedByMember) => {
                Err(HelloReply::Retry("another member does not admit this process".into()))
            }
            Some(StartCheck::Duplicate) => Err(HelloReply::Refused(format!(
                "this process has a copy of the data directory of the member at {address}, which was running: stop this process"
            ))),
            None => Err(HelloReply::Retry(format!("looking for the member's previous process at {address}"))),
        }
    }

    /// Returns the address of the member's process that this node has last admitted.
    pub(super) fn admitted_address(&self, member: Incarnation) -> Option<String> {
        self.peer_table().peers.get(&member)?.address.clone()
    }

    fn start_search(&self, new: NewProcess, key: PublicKey, address: String) -> watch::Receiver<Option<StartCheck>> {
        let process = (new.0, new.1.nonce);
        let (searches, lifetime) = (&mut self.peer_table().searches, self.0.config.handshake * VALID_HANDSHAKES);
        searches
            .retain(|_, (began, found)| *found.borrow() == Some(StartCheck::Duplicate) || began.elapsed() < lifetime);
        if let Some((_, found)) = searches.get(&process) {
            return found.clone();
        }
        if searches.len() == SEARCHES_MAX {
            searches.pop_first();
        }
        let (transport, (result, found)) = (self.clone(), watch::channel(None));
        tokio::spawn(async move {
            let questions =
                join(transport.has_other_process(process, key, &address), transport.is_refused_by_member(new));
            result.send_replace(Some(match questions.await {
                (true, _) => StartCheck::Duplicate,
                (false, true) => StartCheck::RefusedByMember,
                (false, false) => StartCheck::Nothing,
            }));
        });
        searches.insert(process, (Instant::now(), found.clone()));
        found
    }

    /// Without an answer, this node decides alone: a lost leader must not keep out the voter that its successor needs.
    // The future is boxed because its call may open a connection, which may start a search.
    fn is_refused_by_member(&self, new: NewProcess) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut members: BTreeSet<_> = self.muxes().iter().map(|mux| mux.peer().incarnation).collect();
            members.extend(self.peer_table().leader);
            members.retain(|member| ![new.0, self.0.identity.incarnation()].contains(member));
            let ask = |member| self.call(member, MessageKind::CheckStart, encode(&new), self.0.config.suspect_after);
            let questions: Vec<_> = members.into_iter().map(ask).collect();
            join_all(questions).await.into_iter().flatten().any(|body| matches!(decode(&body), Ok(true)))
        })
    }

    pub(super) fn serve_start_checks(&self) {
        let book = self.0.book.clone();
        self.register(
            MessageKind::CheckStart,
            Arc::new(move |_, body| {
                let answer =
                    decode(&body).map(|(member, start, last_log)| encode(&book.would_refuse(member, start, last_log)));
                Box::pin(std::future::ready(answer))
            }),
        );
    }

    async fn has_other_process(&self, (member, nonce): (Incarnation, u64), key: PublicKey, address: &str) -> bool {
        let mut connections = self.muxes();
        connections.retain(|mux| mux.peer().incarnation == member);
        // The hello of a joining node changes nothing there, and starts no search for this node.
        let hello = self.introduction(ConnectionPurpose::Join);
        if let Ok((.., answer)) = self.exchange_hello(address, (ConnectionPurpose::Join, hello), Some(key)).await
            && let Ok((HelloReply::Admitted(theirs), _)) = admission::decode_versioned(&answer)
        {
            return theirs.incarnation == member && theirs.start.nonce != nonce;
        }
        let deadline = self.0.config.suspect_after;
        let pings: Vec<_> = connections.iter().map(|mux| mux.call(MessageKind::Ping, Bytes::new(), deadline)).collect();
        join_all(pings).await.iter().any(Result::is_ok)
    }
}
