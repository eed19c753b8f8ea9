//! Joins a cluster. The node requests a challenge from all targets at once and uses the first one that it gets. As
//! soon as it has enough shares, it sends the answer. A target may be an API or a cluster address.

use std::path::Path;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Map;

use crate::client::{ApiRequest, Client, ClientConfig, ClientError};
use holdfast_backend::logical::Error;
use holdfast_backup::startup_restore::{StartupOutcome, restore_or_join};
use holdfast_base::runtime::Runtime;
use holdfast_base::telemetry::LogThrottle;
use holdfast_config::HostPort;
use holdfast_config::storage::RetryJoin;
use holdfast_core::Core;
use holdfast_node::Node;
use holdfast_node::admit::JoinReply;
use holdfast_node::discovery::{JoinTargets, load_pem};
use holdfast_node::relatives::founder::Target;
use holdfast_outbound::ConnectError;
use holdfast_raft::join::{Challenge, ChallengeResponse, GrantReply, decode, encode};
use holdfast_raft::transport::{DialError, MessageKind};

/// Interval at which a member contacts its targets while its cluster serves.
const MEET_AGAIN: Duration = Duration::from_secs(30);

/// The same interval while the leader is sealed. It is short, because the cluster ignores a successor once it serves.
const MEET_WHILE_SEALED: Duration = Duration::from_secs(2);

/// Time that a starting member waits for the first results of `auto_join`, among which a successor may be.
const SEARCH_WAIT: Duration = Duration::from_secs(10);

/// Interval at which it looks for these results.
const SEARCH_POLL: Duration = Duration::from_millis(20);

/// Maximum size of a target's answer in bytes, since a target may be any server.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// Maximum number of addresses to try for one target: its API, its cluster port, and those in the answers.
const ADDRESSES_MAX: usize = 5;

/// Deadline for each address of a target.
const DEADLINE: Duration = Duration::from_secs(3);

/// Deadline for a target with all its addresses.
const TARGET_DEADLINE: Duration = Duration::from_secs(15);

/// Delay before a target is asked again, for each of its challenges that failed.
const SETBACK: Duration = Duration::from_secs(1);

/// Maximum number of failed challenges that count for this delay.
const SETBACKS_MAX: u32 = 8;

/// Contacts the targets of `retry_join` and those that operators request, until the node belongs to a cluster. After
/// that, asks the targets for the members' current addresses whenever there is no leader. So a cluster in which every
/// address has changed forms again.
pub(super) async fn run_join_loop(node: Node, runtime: Runtime, configured: JoinTargets) {
    let throttle = LogThrottle::default();
    let mut met: Option<Duration> = None;
    if node.is_in_cluster() {
        met = Some(runtime.clock.boot());
        search_successor(&node, &configured).await;
    }
    node.set_searching_successor(false);
    loop {
        // Only the removal by its own cluster is final for a node.
        if node.raft.transport().removal_notice().is_some() {
            return;
        }
        if node.is_in_cluster() {
            // This also happens while there is a leader, because another cluster may have replaced this one by
            // restoring its snapshot.
            let now = runtime.clock.boot();
            let interval = if node.is_cluster_serving() { MEET_AGAIN } else { MEET_WHILE_SEALED };
            if node.knows_no_leader() || met.is_none_or(|met| now.saturating_sub(met) > interval) {
                met = Some(now);
                meet_targets(&node, &configured).await;
            }
        } else {
            if node.wants_challenge() {
                request_challenges(&node, &runtime, &all_targets(&node, &configured), &throttle).await;
            } else if node.has_unusable_challenge() {
                tokio::select! {
                    biased;
                    () = node.wait_for_join_input() => {}
                    () = find_usable_challenge(&node, &runtime, &configured) => {}
                }
            }
            answer_challenge(&node, &runtime, &configured, &throttle).await;
        }
        let _ = tokio::time::timeout(PAUSE, node.wait_for_join_input()).await;
    }
}

/// Lets the node ask its targets about their clusters.
pub(super) fn share_targets(node: &Node, configured: &JoinTargets) {
    let configured = configured.clone();
    node.set_target_source(Box::new(move |node| {
        // Only `current` starts a search.
        let search =
            (!configured.has_searched()).then(|| Target { name: "auto_join".into(), addresses: Vec::new(), api: None });
        let to_target = |target: &RetryJoin| {
            let (runtime, asked) = (node.runtime.clone(), target.clone());
            let api = Box::new(move || is_initialized(runtime.clone(), asked.clone()).boxed());
            Target { name: target_address(target), addresses: distinct_addresses(node, target), api: Some(api) }
        };
        all_targets(node, &configured).iter().map(to_target).chain(search).collect()
    }));
}

async fn is_initialized(runtime: Runtime, target: RetryJoin) -> bool {
    let Ok(api) = JoinClient::connect(&runtime, &target).await else { return false };
    let answer = api.0.send(ApiRequest::get("sys/init").anonymous()).await;
    answer.and_then(|answer| answer.parse::<serde_json::Value>()).is_ok_and(|status| status["initialized"] == true)
}

/// On a machine with several nodes, the answer of this one would count for another target.
fn distinct_addresses(node: &Node, target: &RetryJoin) -> Vec<String> {
    let (own_address, at) = (node.raft.transport().advertised_address(), &target.leader_api_addr.at);
    // `api_addr` may name a balancer. The API's port is then known only by its default, the one before the cluster port.
    let is_beside = |own: HostPort| own.host == at.host && matches!(own.port.checked_sub(at.port), Some(0 | 1));
    let is_own = node.api_addr().contains(&at.to_string()) || HostPort::parse(&own_address, None).is_ok_and(is_beside);
    let mut addresses = cluster_addresses(&own_address, target);
    addresses.retain(|address| is_own || *address != own_address);
    addresses
}

/// Runs `-restore`, which asks the targets whether one of them has or restores the cluster.
pub(super) async fn restore_with_targets(
    core: &Core,
    argument: &Path,
    configured: &JoinTargets,
) -> Result<StartupOutcome, Error> {
    tokio::select! {
        biased;
        outcome = restore_or_join(core, argument) => outcome,
        never = configured.clone().run().then(|()| std::future::pending()) => never,
    }
}

/// Tries all targets and members once, so that a starting member learns of a successor before it serves old data.
async fn search_successor(node: &Node, configured: &JoinTargets) {
    let had_results = configured.has_searched();
    futures_util::future::join(meet_targets(node, configured), node.exchange_successors()).await;
    if !had_results {
        let searched = async {
            while !configured.has_searched() {
                tokio::time::sleep(SEARCH_POLL).await;
            }
        };
        let _ = tokio::time::timeout(SEARCH_WAIT, searched).await;
        meet_targets(node, configured).await;
    }
}

async fn meet_targets(node: &Node, configured: &JoinTargets) {
    let targets = all_targets(node, configured);
    let meeting: FuturesUnordered<_> = targets.iter().map(|target| discover_members(node, target)).collect();
    let are_members: Vec<bool> = meeting.collect().await;
    // The next search may find a node of another cluster.
    node.raft.transport().set_has_vacancy(are_members.contains(&false) || configured.has_only_searches());
}

/// Returns the written, discovered and requested targets. Each call causes a search by `auto_join`.
fn all_targets(node: &Node, configured: &JoinTargets) -> Vec<RetryJoin> {
    [configured.current().targets, node.requested_targets()].concat()
}

/// Connects to the target's cluster port, whichever member is there, and learns the addresses in its address book. Returns
/// whether a member has answered, which may be this node.
async fn discover_members(node: &Node, target: &RetryJoin) -> bool {
    let mut is_own = false;
    for address in distinct_addresses(node, target).into_iter().rev() {
        match node.discover_member(&address).await {
            Ok(()) => return true,
            Err(error) => is_own |= matches!(error, DialError::Itself(_)),
        }
    }
    is_own
}

/// Asks all targets and uses the first challenge. Only an answer to the challenge shows whether it is valid, and that
/// needs the shares. A target whose challenge has failed is asked later than the others from then on: otherwise a
/// fast but false target could keep this node out of the cluster forever.
async fn request_challenges(node: &Node, runtime: &Runtime, targets: &[RetryJoin], throttle: &LogThrottle) {
    let mut asked: FuturesUnordered<_> = targets.iter().map(|target| fetch_in_turn(node, runtime, target)).collect();
    while let Some((target, challenge)) = asked.next().await {
        match challenge {
            // Another target, which an operator has requested, may have answered first.
            Ok(_) if !node.wants_challenge() => return,
            Ok(challenge) => return node.store_challenge(challenge, &target_address(target)),
            Err(error) if throttle.allows(&runtime.clock, &target_address(target)) => {
                tracing::warn!(
                    at = target_address(target),
                    error,
                    "joining: could not join through this retry_join target, will retry"
                );
            }
            Err(error) => {
                tracing::debug!(
                    at = target_address(target),
                    error,
                    "joining: could not join through this retry_join target"
                )
            }
        }
    }
}

/// Asks all targets for a challenge with another seal. The present challenge stays while its cluster answers, so that the
/// status keeps showing why this node is sealed.
async fn find_usable_challenge(node: &Node, runtime: &Runtime, configured: &JoinTargets) {
    tokio::time::sleep(SETBACK).await;
    let targets = all_targets(node, configured);
    let mut asked: FuturesUnordered<_> = targets.iter().map(|target| fetch_in_turn(node, runtime, target)).collect();
    let mut has_answer = false;
    while let Some((target, challenge)) = asked.next().await {
        has_answer |= challenge.is_ok();
        if challenge.is_ok_and(|challenge| node.replace_unusable_challenge(challenge, &target_address(target))) {
            return;
        }
    }
    if !has_answer {
        node.drop_abandoned_challenge();
    }
}

/// Returns the target with its challenge, after the delay for its failed challenges.
async fn fetch_in_turn<'a>(
    node: &Node,
    runtime: &Runtime,
    target: &'a RetryJoin,
) -> (&'a RetryJoin, Result<Challenge, String>) {
    tokio::time::sleep(SETBACK * node.challenge_failures(&target_address(target)).min(SETBACKS_MAX)).await;
    (target, fetch_challenge(node, runtime, target).await)
}

/// Requests a challenge from one target. The operator waits for the result.
pub(super) fn request_challenge(node: Node, target: RetryJoin) -> BoxFuture<'static, Result<Challenge, String>> {
    Box::pin(async move {
        let runtime = node.runtime.clone();
        let challenge = fetch_challenge(&node, &runtime, &target).await?;
        let (transport, api) = (node.raft.transport(), target.leader_api_addr.at.to_string());
        for address in cluster_addresses(&transport.advertised_address(), &target) {
            if address != api {
                transport.check_join_partner(&address, challenge.granter_key).await?;
            }
        }
        Ok(challenge)
    })
}

/// Returns a target's challenge: by its API, or by its cluster port.
async fn fetch_challenge(node: &Node, runtime: &Runtime, target: &RetryJoin) -> Result<Challenge, String> {
    let asked = async {
        match call_api(node, runtime, target, "challenge", &Map::new()).await {
            Ok(challenge) => Ok(challenge),
            Err(failure) => match call_cluster_port(node, failure.fallback, MessageKind::JoinChallenge, &()).await {
                Some(JoinReply::Challenge(challenge)) => Ok(*challenge),
                Some(JoinReply::Refused(reason)) => Err(reason),
                _ => Err(failure.reason),
            },
        }
    };
    let challenge = tokio::time::timeout(TARGET_DEADLINE, asked).await.map_err(|_| "no answer in time")??;
    node.self_init.allow_challenge(&challenge)?;
    Ok(challenge)
}

/// If there are enough shares, sends the answer to the target that made the challenge.
async fn answer_challenge(node: &Node, runtime: &Runtime, configured: &JoinTargets, throttle: &LogThrottle) {
    let Some(answer) = node.join_answer() else { return };
    let brought = async {
        let answer = answer.map_err(|error| error.to_string())?;
        let (from, targets) = (node.challenge_source(), all_targets(node, configured));
        let target =
            targets.iter().find(|target| target_address(target) == from).ok_or("its target is no longer listed")?;
        let granted = send_challenge_answer(node, runtime, target, &answer).await?;
        node.accept_grant(&granted).await.map_err(|error| error.to_string())
    };
    if let Err(error) = brought.await {
        // The challenge may have expired, or belong to another active node, so the next attempt requests a new one.
        if throttle.allows(&runtime.clock, &format!("answer {}", node.challenge_source())) {
            tracing::warn!(
                at = node.challenge_source(),
                error,
                "joining: could not join, will request a new challenge"
            );
        }
        node.drop_challenge();
    }
}

async fn send_challenge_answer(
    node: &Node,
    runtime: &Runtime,
    target: &RetryJoin,
    answer: &ChallengeResponse,
) -> Result<GrantReply, String> {
    match call_api(node, runtime, target, "answer", answer).await {
        Ok(granted) => Ok(granted),
        Err(failure) => match call_cluster_port(node, failure.fallback, MessageKind::JoinAnswer, answer).await {
            Some(JoinReply::Granted(granted)) => Ok(*granted),
            Some(JoinReply::Refused(reason)) => Err(reason),
            _ => Err(failure.reason),
        },
    }
}

struct ApiFailure {
    reason: String,
    /// The addresses that may be tried as cluster ports instead.
    fallback: Vec<String>,
}

/// Sends a message of the join to the target's API. Cluster ports have no certificates, so the other ports of the target
/// are a fallback only if nothing accepts the connection.
async fn call_api<A: DeserializeOwned>(
    node: &Node,
    runtime: &Runtime,
    target: &RetryJoin,
    endpoint: &str,
    message: &impl Serialize,
) -> Result<A, ApiFailure> {
    let (name, url) = (target_address(target), &target.leader_api_addr);
    let without_fallback = |reason| ApiFailure { reason, fallback: Vec::new() };
    // The target has refused this node's certificate, or it is a cluster port itself.
    let broken = |reason| {
        node.set_tls_failure(&name, url.tls);
        ApiFailure { reason, fallback: vec![url.at.to_string()] }
    };
    let api = JoinClient::connect(runtime, target).await.map_err(|error| match error {
        // A target that stops closes its API before its cluster port.
        ConnectError::Unreachable(reason) if node.has_tls_failure(&name) => without_fallback(reason),
        ConnectError::Unreachable(reason) => {
            ApiFailure { reason, fallback: cluster_addresses(&node.raft.transport().advertised_address(), target) }
        }
        ConnectError::Settings(reason) => without_fallback(reason),
        ConnectError::Handshake(reason) => broken(reason),
        ConnectError::Certificate(reason) => {
            node.set_tls_failure(&name, true);
            without_fallback(reason)
        }
    })?;
    let body = serde_json::to_value(message).map_err(|error| without_fallback(error.to_string()))?;
    match api.0.send(ApiRequest::put(format!("sys/storage/raft/bootstrap/{endpoint}"), body).anonymous()).await {
        Err(error @ ClientError::Transport { .. }) => Err(broken(error.to_string())),
        answer => {
            node.set_tls_failure(&name, false);
            answer.and_then(|answer| answer.parse()).map_err(|error| without_fallback(failure_reason(&error)))
        }
    }
}

/// Returns the target's address.
fn target_address(target: &RetryJoin) -> String {
    target.leader_api_addr.to_string()
}

/// Returns the possible addresses of a target's cluster port, the most probable one last: the target itself, the port
/// that this node uses, and the port after the API's, which is the default.
pub(super) fn cluster_addresses(own_address: &str, target: &RetryJoin) -> Vec<String> {
    let at = &target.leader_api_addr.at;
    let own = HostPort::parse(own_address, None);
    let ports = [Some(at.port), own.ok().map(|own| own.port), at.port.checked_add(1)];
    let mut addresses: Vec<String> =
        ports.into_iter().flatten().map(|port| HostPort { port, ..at.clone() }.to_string()).collect();
    addresses.dedup();
    addresses
}

/// Tries these cluster ports from the last to the first, and follows the address in the answer.
async fn call_cluster_port(
    node: &Node,
    mut addresses: Vec<String>,
    kind: MessageKind,
    message: &(impl Serialize + Clone),
) -> Option<JoinReply> {
    // Any server may answer with any other address, so only a limited number of them is followed.
    for _ in 0..ADDRESSES_MAX {
        let Some(address) = addresses.pop() else { break };
        match node.send_join_message(&address, kind, encode(message), DEADLINE).await {
            Ok(bytes) => match decode(&bytes) {
                Ok(JoinReply::Elsewhere(active)) if !active.is_empty() && active != address => addresses.push(active),
                Ok(JoinReply::Elsewhere(_)) | Err(_) => {}
                Ok(reply) => return Some(reply),
            },
            Err(error) => tracing::debug!(address, error, "joining: could not reach this cluster address"),
        }
    }
    None
}

/// A client for the target's API.
pub(super) struct JoinClient(pub(super) Client);

impl JoinClient {
    pub(super) async fn new(runtime: &Runtime, target: &RetryJoin) -> Result<JoinClient, String> {
        let mut config = ClientConfig::at(target.leader_api_addr.to_string());
        config.timeout = DEADLINE;
        config.max_retries = 0;
        // The target must not choose where else this node sends requests.
        config.disable_redirects = true;
        config.answer_bytes_max = ANSWER_BYTES_MAX;
        // Read here, so that the error names a missing file even if the target is down.
        if let Some(ca) = &target.ca_cert {
            config.tls.ca_cert_bytes = Some(load_pem(&runtime.disk, ca).await?);
        }
        if let Some((certificate, key)) = &target.client {
            config.tls.client_pem =
                Some((load_pem(&runtime.disk, certificate).await?, load_pem(&runtime.disk, key).await?));
        }
        config.tls.server_name = target.tls_servername.clone();
        Ok(JoinClient(Client::new(runtime.clone(), config)))
    }

    /// Creates a client with an open connection.
    pub(super) async fn connect(runtime: &Runtime, target: &RetryJoin) -> Result<JoinClient, ConnectError> {
        let api = JoinClient::new(runtime, target).await.map_err(ConnectError::Settings)?;
        // A malformed file must stop the join even if the target is down.
        if target.ca_cert.is_some() || target.client.is_some() {
            api.0.load_tls().await?;
        }
        api.0.preconnect().await?;
        Ok(api)
    }
}

/// Returns the reason for a failed request. It leaves out the answer of any other kind of server: a client may make a
/// node without a cluster send such a request, and must not be able to read other services through it.
pub(super) fn failure_reason(error: &ClientError) -> String {
    match error {
        ClientError::Api(error) if error.messages().is_none() => {
            format!("{}: this is not a response of the Vault API", error.response.status)
        }
        error => error.to_string(),
    }
}
