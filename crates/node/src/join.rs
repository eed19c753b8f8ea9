//! Joining a cluster, on the side of the new node: the targets that it asks, the challenge, and the answer to it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde_json::json;
use tokio::sync::Notify;

use crate::Node;
use crate::admit::ChallengeCipher;
use crate::non_voters::store_non_voter_request;
use crate::seal::ClusterKey;
use crate::seal::auto::AutoSeal;
use crate::seal::key::SHAMIR;
use crate::unseal::response_without_envelope;
use holdfast_backend::logical::{Error, Request, Response, Result};
use holdfast_base::records::plain;
use holdfast_base::sync::Mutex;
use holdfast_config::storage::{Pem, RetryJoin};
use holdfast_config::{SealKind, Url};
use holdfast_raft::identity::Cluster;
use holdfast_raft::join::{Challenge, ChallengeResponse, GrantReply, joiner};
use holdfast_raft::transport::DialError;
use holdfast_raft::transport::MessageKind;

/// Asks one target for a challenge, once. The server sets this function, because it has the HTTP client.
pub type ChallengeFetcher = fn(Node, RetryJoin) -> BoxFuture<'static, std::result::Result<Challenge, String>>;

/// Maximum number of targets from `sys/storage/raft/join`. A further target replaces the oldest.
const REQUESTED_MAX: usize = 16;

/// Maximum number of targets whose TLS failure is remembered. A further target replaces the oldest.
const TLS_FAILURES_MAX: usize = 256;

/// State of a node that joins a cluster.
#[derive(Default)]
pub(crate) struct JoinTracker {
    state: Mutex<JoinState>,
    fetcher: OnceLock<ChallengeFetcher>,
    /// Wakes the task that joins a cluster, after a new seal key or a new target.
    changed: Notify,
}

impl JoinTracker {
    pub(crate) fn state(&self) -> MutexGuard<'_, JoinState> {
        self.state.lock()
    }

    pub(crate) fn wake(&self) {
        self.changed.notify_one();
    }
}

/// Progress of the join.
#[derive(Default)]
pub(crate) struct JoinState {
    challenge: Option<Challenge>,
    /// The target that gave the challenge.
    challenger: String,
    opened: Option<joiner::OpenedChallenge>,
    /// Targets from `sys/storage/raft/join`.
    requested: Vec<RetryJoin>,
    /// Whether the configuration names targets.
    expected: bool,
    /// Whether the configuration has `auto_join`.
    has_search: bool,
    /// Number of failed challenges by target.
    failures: BTreeMap<String, u32>,
    /// Targets whose last TLS connection failed after it was accepted.
    tls_failures: VecDeque<String>,
}

impl Node {
    /// Sets the function that asks a target.
    pub fn set_challenge_fetcher(&self, asker: ChallengeFetcher) {
        let _ = self.joining.fetcher.set(asker);
    }

    /// Sets that the configuration names targets, so that this node expects to join a cluster.
    pub fn expect_to_join(&self) {
        self.joining.state().expected = true;
    }

    /// Sets whether `auto_join` adds targets that no operator has named.
    pub fn set_has_search(&self, has_search: bool) {
        self.joining.state().has_search = has_search;
    }

    /// Returns whether a seal of this kind may decrypt only with the key of its stanza. Configurations of release 0.1.0 may
    /// name another key than the cluster that they join.
    pub(crate) fn must_check_offered_key(&self, kind: SealKind) -> bool {
        let has_search = self.joining.state().has_search;
        !self.is_in_cluster() && (has_search || self.self_init.is_configured() || kind == SealKind::Pkcs11)
    }

    /// Returns whether this node has a target, from the configuration or a request.
    pub(crate) fn expects_to_join(&self) -> bool {
        let joining = self.joining.state();
        joining.expected || !joining.requested.is_empty()
    }

    /// Serves `POST sys/storage/raft/join`. With `retry`, the node asks the target in the background until it has
    /// joined. Without it, the node asks once before it answers; a failure is 503, because clients repeat that. If the
    /// node is already a member, the response is a success, because some scripts send this request at each start.
    pub async fn serve_join_request(&self, request: &Request) -> Result<Response> {
        if self.settings.storage_type != "raft" {
            return Err(Error::invalid("raft storage is not in use"));
        }
        if self.is_self_removed() {
            return Err(Error::invalid(self.removal_message()));
        }
        if self.is_in_cluster() {
            let cluster = self.raft.identity().cluster().map(|own| own.id);
            if cluster.is_none() && !self.is_initialized_now() {
                return Err(Error::invalid(
                    "an earlier init on this node was not completed: run `operator init` here again, or stop the node \
                     and move its data directory aside",
                ));
            }
            tracing::info!(cluster, "ignoring a request to join: this node already belongs to a cluster");
            return Ok(response_without_envelope(json!({ "joined": true })));
        }
        self.self_init.allow_manual_join()?;
        if request.text("auto_join")?.is_some_and(|given| !given.is_empty()) {
            // This endpoint needs no token, and a search would use the node's credentials and files.
            return Err(Error::field("auto_join", "works only in the configuration: name a node by leader_api_addr"));
        }
        let address = request.text("leader_api_addr")?.unwrap_or_default();
        let inline = |name: &str| Ok::<_, Error>(request.text(name)?.filter(|pem| !pem.is_empty()).map(Pem::Inline));
        let client = match (inline("leader_client_cert")?, inline("leader_client_key")?) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => return Err(Error::invalid("a client certificate needs its key, and a key its certificate")),
        };
        let target = RetryJoin {
            leader_api_addr: Url::parse(&address).map_err(|error| Error::field("leader_api_addr", &error))?,
            ca_cert: inline("leader_ca_cert")?,
            client,
            tls_servername: request.text("leader_tls_servername")?.filter(|name| !name.is_empty()),
        };
        let retry = request.flag("retry")?.unwrap_or(false);
        let asker = self.joining.fetcher.get().filter(|_| !retry);
        let joined = asker.is_some();
        let non_voter = request.flag("non_voter")?.unwrap_or(false);
        let challenge = match asker {
            Some(asker) => Some(asker(self.clone(), target.clone()).await.map_err(|error| {
                Error::Unavailable(format!("failed to join raft cluster: failed to get raft challenge: {error}"))
            })?),
            None => None,
        };
        store_non_voter_request(self, non_voter).await?;
        if let Some(challenge) = challenge {
            self.store_challenge(challenge, &target.leader_api_addr.to_string());
        }
        let mut joining = self.joining.state();
        joining.requested.retain(|known| *known != target);
        if joining.requested.len() == REQUESTED_MAX {
            joining.requested.remove(0);
        }
        joining.requested.push(target);
        drop(joining);
        self.joining.wake();
        Ok(response_without_envelope(json!({ "joined": joined })))
    }

    /// Returns the targets from `sys/storage/raft/join`.
    pub fn requested_targets(&self) -> Vec<RetryJoin> {
        self.joining.state().requested.clone()
    }
}

impl Node {
    /// Returns whether this node belongs to a cluster, or is creating one.
    pub fn is_in_cluster(&self) -> bool {
        self.raft.identity().cluster().is_some() || self.raft.has_members()
    }

    /// Returns whether this node has no connection to a leader.
    pub fn knows_no_leader(&self) -> bool {
        !self.raft.has_leader()
    }

    /// Connects to the member at a cluster address.
    ///
    /// # Errors
    /// If no other member answers there.
    pub async fn discover_member(&self, address: &str) -> Result<(), DialError> {
        let found = self.raft.transport().discover_peer(address).await;
        crate::relatives::record_answer(self, address, found.as_ref().map(|card| card.grant.incarnation)).await;
        found.map(drop)
    }

    /// Returns whether this node still needs a challenge.
    pub fn wants_challenge(&self) -> bool {
        self.joining.state().challenge.is_none()
    }

    /// Stores a challenge from the target `from` until the shares are entered.
    pub fn store_challenge(&self, challenge: Challenge, from: &str) {
        let next_step = match challenge.seal_config.kind == SHAMIR {
            true => "unseal this node with the unseal shares of the cluster",
            false => "found a cluster, asking the KMS for its seal key",
        };
        tracing::info!(from, cluster = challenge.init.cluster_name, "joining: {next_step}");
        let mut joining = self.joining.state();
        (joining.challenge, joining.opened) = (Some(challenge), None);
        joining.challenger = from.to_string();
        self.unsealing.wake();
    }

    /// Returns whether this node has a KMS that cannot open the challenge. The challenge may come from another cluster, or
    /// be older than the cluster's seal, and no operator is there to notice that.
    pub fn has_unusable_challenge(&self) -> bool {
        let Some(config) = self.joining_seal_config() else { return false };
        let needs_kms = !self.seals.enabled().is_empty() && self.unsealing.held_key().is_none();
        needs_kms && (config.kind == SHAMIR || self.seals.has_lasting_failure())
    }

    /// Replaces an unusable challenge by one with another seal that a KMS may open. Returns whether it did.
    pub fn replace_unusable_challenge(&self, challenge: Challenge, from: &str) -> bool {
        let offered = &challenge.seal_config;
        let is_new = offered.kind != SHAMIR && self.joining_seal_config().as_ref() != Some(offered);
        if !is_new || !self.has_unusable_challenge() {
            return false;
        }
        self.drop_challenge();
        self.seals.clear_failure();
        self.store_challenge(challenge, from);
        self.seals.wake();
        true
    }

    /// Deletes an unusable challenge whose cluster no longer answers, because it would prevent the founding forever. A node
    /// that founds nothing keeps it, since an operator may be entering shares.
    pub fn drop_abandoned_challenge(&self) {
        if self.self_init.is_configured() && self.has_unusable_challenge() {
            let from = self.challenge_source();
            tracing::info!(from, "joining: the cluster with another seal no longer answers, will look for a new one");
            self.drop_challenge();
            self.seals.clear_failure();
            self.seals.wake();
        }
    }

    /// Returns the target of the present or the last challenge.
    pub fn challenge_source(&self) -> String {
        self.joining.state().challenger.clone()
    }

    /// Returns the number of failed challenges of a target.
    pub fn challenge_failures(&self, target: &str) -> u32 {
        self.joining.state().failures.get(target).copied().unwrap_or(0)
    }

    /// Records whether TLS has failed on a connection that a target accepted.
    pub fn set_tls_failure(&self, target: &str, has_failed: bool) {
        let failures = &mut self.joining.state().tls_failures;
        failures.retain(|known| known != target);
        failures.extend(has_failed.then(|| target.to_string()));
        if failures.len() > TLS_FAILURES_MAX {
            failures.pop_front();
        }
    }

    pub fn has_tls_failure(&self, target: &str) -> bool {
        self.joining.state().tls_failures.iter().any(|known| known == target)
    }

    /// Deletes a challenge that has failed, so that the node asks for another one.
    pub fn drop_challenge(&self) {
        let mut joining = self.joining.state();
        if joining.challenge.take().is_some() {
            let from = joining.challenger.clone();
            *joining.failures.entry(from).or_insert(0) += 1;
        }
        joining.opened = None;
    }

    /// Returns the answer to the challenge, or `None` without a challenge or its key.
    pub fn join_answer(&self) -> Option<Result<ChallengeResponse>> {
        let key = self.unsealing.held_key()?;
        let mut joining = self.joining.state();
        let challenge = joining.challenge.as_ref()?;
        // The cluster has replaced its seal key since the last challenge. The driver of the seal needs this challenge to
        // ask the KMS for the new key, and a failed answer would delete it.
        let auto = AutoSeal::from_config(&challenge.seal_config).ok().flatten();
        if auto.is_some_and(|auto| auto.check_key != key.check_key()) {
            return None;
        }
        let identity = self.raft.identity();
        let me = joiner::JoiningNode {
            incarnation: identity.incarnation(),
            public_key: identity.public_key(),
            label: identity.label(),
            cluster_address: self.raft.transport().advertised_address(),
        };
        let access = ChallengeCipher(key.challenge_key(), &self.runtime.entropy);
        Some(match joiner::solve_challenge(challenge, &access, &me, challenge.granter_key) {
            Ok((answer, opened)) => {
                joining.opened = Some(opened);
                Ok(answer)
            }
            Err(error) => Err(Error::invalid(error.to_string())),
        })
    }

    /// Checks that the granting node has the seal key, and stores the grant on disk.
    ///
    /// # Errors
    /// If the check or the disk fails.
    pub async fn accept_grant(&self, granted: &GrantReply) -> Result<()> {
        let cluster = {
            let joining = self.joining.state();
            let opened = joining.opened.as_ref().ok_or_else(|| Error::invalid("this node did not ask to join"))?;
            joiner::verify_grant_reply(opened, granted).map_err(|error| Error::invalid(error.to_string()))?
        };
        let transport = self.raft.transport();
        for card in &granted.addresses {
            transport.address_book().store_peer(card, &cluster);
        }
        self.raft.identity().join_cluster(cluster).await.map_err(|error| Error::Internal(error.to_string()))?;
        holdfast_base::runtime::failpoint::die_at("granted");
        transport.set_members(granted.members.clone());
        let mut joining = self.joining.state();
        (joining.challenge, joining.opened) = (None, None);
        drop(joining);
        tracing::info!("this node was admitted to the cluster and waits for data from the leader");
        Ok(())
    }

    /// Returns the seal's configuration of the cluster that this node joins.
    pub(crate) fn joining_seal_config(&self) -> Option<plain::SealConfig> {
        let joining = self.joining.state();
        joining.challenge.as_ref().map(|challenge| challenge.seal_config.clone())
    }

    /// Combines the shares to the seal key, which is needed for the answer to the challenge.
    pub(crate) fn join_with_shares(&self) -> Result<()> {
        if self.unsealing.held_key().is_some() {
            return Ok(());
        }
        let Some(config) = self.joining_seal_config() else { return Ok(()) };
        // A cluster with a KMS needs no shares.
        if AutoSeal::from_config(&config)?.is_some() {
            return Ok(());
        }
        // If the shares are wrong, the challenge may be outdated, so the node asks for another one.
        let resolved = self.unsealing.combine_shares(&config).inspect_err(|_| self.drop_challenge());
        if let Some(key) = resolved? {
            self.unsealing.hold_key(Arc::new(key));
            self.joining.wake();
        }
        Ok(())
    }

    /// Waits for a new seal key or a new target.
    pub async fn wait_for_join_input(&self) {
        self.joining.changed.notified().await;
    }

    /// Makes this node a member of the cluster that it has created, with a grant that it signs itself.
    pub async fn join_own_cluster(&self, record: &plain::Init, key: &ClusterKey) -> Result<()> {
        let identity = self.raft.identity();
        let grant = holdfast_raft::grant::Grant::sign(
            key.signing_key(),
            &record.cluster_id,
            identity.incarnation(),
            identity.public_key(),
            &identity.label(),
        );
        let cluster = Cluster { id: record.cluster_id.clone(), keys: record.cluster_keys.clone(), grant };
        identity.join_cluster(cluster).await.map_err(|error| Error::Internal(error.to_string()))
    }

    /// Sends a message to a cluster port, as a node that wants to join.
    ///
    /// # Errors
    /// If nobody answers there.
    pub async fn send_join_message(
        &self,
        address: &str,
        kind: MessageKind,
        message: bytes::Bytes,
        deadline: Duration,
    ) -> Result<bytes::Bytes, String> {
        let reply = self.raft.transport().join_call(address, kind, message, deadline).await;
        reply.map(|reply| reply.body).map_err(|error| error.to_string())
    }
}
