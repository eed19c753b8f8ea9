use std::sync::atomic::{AtomicIsize, AtomicUsize};

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::io::AsyncReadExt;

use super::testing::{TestNet, TestNode, cluster, handler_from, join_test_cluster};
use super::*;
use crate::conditions::{Conditions, NodeCondition};
use holdfast_base::runtime::trace::TraceSink;

const SECOND: Duration = Duration::from_secs(1);

async fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    for _ in 0..500 {
        if done() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("not in time: {what}");
}

#[tokio::test]
async fn calls_share_one_connection_and_get_their_own_answers() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    let own = nodes[0].id();
    nodes[1].transport.register(
        MessageKind::Status,
        handler_from(move |peer, body| {
            assert_eq!((peer.incarnation, peer.label.as_str()), (own, "n0"));
            Ok(body.iter().rev().copied().collect())
        }),
    );
    let calls = (0..50u8).map(|n| {
        let (transport, peer) = (nodes[0].transport.clone(), nodes[1].id());
        async move {
            let body: Vec<u8> = (0..(usize::from(n) * 5000)).map(|at| (at % 251) as u8).collect();
            let answer = transport.call(peer, MessageKind::Status, body.clone().into(), 5 * SECOND).await.unwrap();
            assert!(answer.iter().eq(body.iter().rev()));
        }
    });
    futures_util::future::join_all(calls).await;
    assert_eq!(net.dial_count(), 1);
    let error = nodes[0].transport.call(nodes[1].id(), MessageKind::Forward, Bytes::new(), SECOND).await;
    assert!(matches!(error, Err(CallError::NotSent(_))), "no handler: {error:?}");
    nodes[1].transport.register(MessageKind::Forward, handler_from(|_, _| Err("no".into())));
    let error = nodes[0].transport.call(nodes[1].id(), MessageKind::Forward, Bytes::new(), SECOND).await;
    assert_eq!(error, Err(CallError::Remote("no".into())));
}

#[tokio::test]
async fn three_nodes_learn_addresses_and_conditions_of_one_another() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 3).await;
    let ids: Vec<u64> = nodes.iter().map(TestNode::id).collect();
    nodes[1].transport.discover_peer("n2").await.unwrap();
    // n0 is connected only to n1, which passes on the address of n2.
    nodes[0].transport.discover_peer("n1").await.unwrap();
    assert_eq!(nodes[0].transport.address_book().address(ids[2]).as_deref(), Some("n2"));
    assert_eq!(nodes[1].transport.peer(ids[0]).unwrap().conditions, Some(Conditions::of([NodeCondition::Sealed])));

    nodes[1].transport.set_unfit_conditions(Conditions::default());
    for at in [0, 2] {
        let transport = nodes[at].transport.clone();
        wait_until("the report arrives", || {
            let peer = transport.peer(ids[1]).unwrap();
            peer.conditions == Some(Conditions::default()) && peer.connected && peer.last_heard.is_some()
        })
        .await;
    }
}

#[tokio::test]
async fn a_cluster_with_all_addresses_changed_forms_again() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 3).await;
    let members: BTreeMap<u64, Member> = nodes.iter().map(|node| (node.id(), node.member())).collect();
    for node in &nodes {
        node.transport.shutdown().await;
    }
    let net = TestNet::default();
    let mut moved = Vec::new();
    for (at, node) in nodes.iter().enumerate() {
        let node = TestNode::start_at(&net, &node.directory, &format!("n{at}"), &format!("new{at}")).await;
        node.transport.set_members(members.clone());
        node.transport.register(MessageKind::Status, handler_from(|_, _| Ok(b"ok".to_vec())));
        moved.push(node);
    }
    let error = moved[0].transport.call(moved[1].id(), MessageKind::Status, Bytes::new(), SECOND).await.unwrap_err();
    assert!(matches!(error, CallError::NotSent(_)));
    // One target address in the configuration of each node is enough.
    moved[1].transport.discover_peer("new0").await.unwrap();
    moved[2].transport.discover_peer("new0").await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    for (from, to) in [(0, 1), (0, 2), (2, 1)] {
        let answer = moved[from].transport.call(moved[to].id(), MessageKind::Status, Bytes::new(), SECOND).await;
        assert_eq!(answer.as_deref(), Ok(b"ok".as_slice()), "{from} to {to}");
    }
}

#[tokio::test]
async fn a_silent_peer_causes_a_timeout_and_loses_its_connection() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    nodes[1].transport.register(MessageKind::Status, handler_from(|_, _| Ok(Vec::new())));
    let (transport, peer) = (nodes[0].transport.clone(), nodes[1].id());
    transport.call(peer, MessageKind::Status, Bytes::new(), SECOND).await.unwrap();
    net.set_silent(true);
    let error = transport.call(peer, MessageKind::Status, Bytes::new(), Duration::from_millis(400)).await;
    assert!(matches!(error, Err(CallError::Unknown(_))), "{error:?}");
    net.set_silent(false);
    // The old stream never works again, so the next call opens a new one.
    transport.call(peer, MessageKind::Status, Bytes::new(), SECOND).await.unwrap();
    assert_eq!(net.dial_count(), 2);
}

/// The ping waits behind a long message on a slow line, and the peer cannot answer anything yet.
#[tokio::test]
async fn a_slow_line_is_not_a_silent_peer() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    nodes[1].transport.register(MessageKind::Status, handler_from(|_, body| Ok(vec![body.len().to_le_bytes()[2]])));
    let (transport, peer) = (nodes[0].transport.clone(), nodes[1].id());
    transport.call(peer, MessageKind::Status, Bytes::new(), SECOND).await.unwrap();
    net.slow_down(10);
    // This takes about 1.3 seconds.
    let answer = transport.call(peer, MessageKind::Status, vec![7; 2 << 20].into(), 10 * SECOND).await;
    assert_eq!((answer.as_deref(), net.dial_count()), (Ok([32].as_slice()), 1));
}

/// Counts the pings that nodes send without having been asked.
#[derive(Clone, Default)]
struct PingCounter(Arc<AtomicIsize>);

impl TraceSink for PingCounter {
    fn event(&self, _kind: &'static str, text: std::fmt::Arguments<'_>) {
        let text = text.to_string();
        if text.contains(" Some(Ping) id=0 flags=1 ") && text.starts_with("send ") {
            self.0.fetch_add(1, Ordering::SeqCst);
        } else if text.contains(" Some(Ping) id=0 flags=0 ") && text.starts_with("recv ") {
            self.0.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

/// Answers show that a node is alive.
#[tokio::test]
async fn a_node_that_answers_sends_no_pings() {
    let (directory, net, pings) = (tempfile::tempdir().unwrap(), TestNet::default(), PingCounter::default());
    net.set_trace(pings.clone());
    let nodes = cluster(&net, directory.path(), 2).await;
    nodes[1].transport.register(MessageKind::Status, handler_from(|_, body| Ok(body.to_vec())));
    let (begun, checks) = (tokio::time::Instant::now(), 6);
    while begun.elapsed() < checks * TransportConfig::default().ping_interval {
        nodes[0].transport.call(nodes[1].id(), MessageKind::Status, Bytes::new(), SECOND).await.unwrap();
    }
    let pings = pings.0.load(Ordering::SeqCst);
    assert!(pings < 3, "{pings} pings in {checks} intervals");
}

#[tokio::test]
async fn a_slow_handler_does_not_close_the_connection() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    let slow: Handler = Arc::new(|_, body| {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(u64::from(body[0]) * 10)).await;
            Ok(body)
        })
    });
    nodes[1].transport.register(MessageKind::Forward, slow);
    let (transport, peer) = (nodes[0].transport.clone(), nodes[1].id());
    let error = transport.call(peer, MessageKind::Forward, vec![60].into(), Duration::from_millis(400)).await;
    assert!(matches!(error, Err(CallError::Unknown(_))), "{error:?}");
    transport.call(peer, MessageKind::Forward, vec![0].into(), SECOND).await.unwrap();
    assert_eq!(net.dial_count(), 1);
}

/// Returns how often two forwarded requests arrive that never get an answer: one because of its deadline, one because
/// the connection breaks.
async fn arrivals_of_two_requests() -> usize {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    let seen = Arc::new(AtomicUsize::new(0));
    let counting = Arc::clone(&seen);
    let never: Handler = Arc::new(move |_, _| {
        counting.fetch_add(1, Ordering::SeqCst);
        Box::pin(std::future::pending())
    });
    nodes[1].transport.register(MessageKind::Forward, never);
    // Connects first, so that the short deadlines do not include it.
    nodes[1].transport.register(MessageKind::Status, handler_from(|_, _| Ok(Vec::new())));
    nodes[0].transport.call(nodes[1].id(), MessageKind::Status, Bytes::new(), SECOND).await.unwrap();
    let call = nodes[0].transport.call(nodes[1].id(), MessageKind::Forward, Bytes::new(), Duration::from_millis(100));
    assert!(matches!(call.await, Err(CallError::Unknown(_))));
    let (transport, peer) = (nodes[0].transport.clone(), nodes[1].id());
    let before = seen.load(Ordering::SeqCst);
    let call = tokio::spawn(async move { transport.call(peer, MessageKind::Forward, Bytes::new(), SECOND).await });
    wait_until("it arrives", || seen.load(Ordering::SeqCst) > before).await;
    nodes[1].transport.shutdown().await;
    assert!(call.await.unwrap().is_err());
    seen.load(Ordering::SeqCst)
}

#[tokio::test(start_paused = true)]
async fn probes_pass_an_overloaded_peer_but_not_a_stopping_one() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    let (standby, leader, peer) = (&nodes[0].transport, &nodes[1].transport, nodes[1].id());
    leader.register(MessageKind::Forward, Arc::new(|_, _| Box::pin(std::future::pending())));
    leader.register(MessageKind::Probe, handler_from(|_, _| Ok(Vec::new())));
    let probe = || standby.call(peer, MessageKind::Probe, Bytes::new(), SECOND);
    let mut forwarded: FuturesUnordered<_> = (0..=leader.config().max_requests)
        .map(|_| standby.call(peer, MessageKind::Forward, Bytes::new(), 60 * SECOND))
        .collect();
    assert_eq!(forwarded.next().await, Some(Err(CallError::NotSent("the peer is overloaded".into()))));
    assert_eq!(probe().await, Ok(Bytes::new()));
    leader.decline(MessageKind::Forward);
    assert!(matches!(probe().await, Err(CallError::NotSent(_))));
}

#[tokio::test]
async fn a_forwarded_request_is_sent_once() {
    assert_eq!(arrivals_of_two_requests().await, 2);
}

#[cfg(feature = "mutants")]
#[tokio::test]
async fn the_simulated_bug_repeats_a_forwarded_request() {
    holdfast_base::runtime::failpoint::activate_in_thread("repeat-forward");
    assert!(arrivals_of_two_requests().await > 2);
}

#[tokio::test]
async fn a_removed_peer_is_disconnected_and_cannot_return() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    let (stays, goes) = (nodes[0].transport.clone(), nodes[1].transport.clone());
    stays.register(MessageKind::Status, handler_from(|_, _| Ok(Vec::new())));
    goes.register(MessageKind::Status, handler_from(|_, _| Ok(Vec::new())));
    goes.call(nodes[0].id(), MessageKind::Status, Bytes::new(), SECOND).await.unwrap();
    stays.call(nodes[1].id(), MessageKind::Status, Bytes::new(), SECOND).await.unwrap();

    let gone = nodes[1].id();
    stays.on_removed(Arc::new(move |incarnation| (incarnation == gone).then_some(42)));
    stays.evict(gone);
    wait_until("the streams are cut", || !goes.peer(nodes[0].id()).unwrap().connected).await;
    let error = goes.call(nodes[0].id(), MessageKind::Status, Bytes::new(), SECOND).await;
    assert!(matches!(error, Err(CallError::NotSent(_))), "{error:?}");
    let removal = goes.removal_notice().unwrap();
    assert_eq!((removal.incarnation, removal.index, removal.by.incarnation), (gone, 42, nodes[0].id()));
    let error = stays.call(gone, MessageKind::Status, Bytes::new(), SECOND).await;
    assert!(matches!(error, Err(CallError::NotSent(_))), "{error:?}");
    // A join under the same incarnation gets the same answer.
    let error = goes.join_call("n0", MessageKind::JoinChallenge, Bytes::new(), SECOND).await;
    assert!(matches!(error, Err(CallError::NotSent(_))), "{error:?}");
}

#[tokio::test]
async fn requests_in_progress_are_answered_before_a_connection_ends() {
    for way in ["the asker was removed", "the asked was removed", "the asked stops"] {
        let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
        let nodes = cluster(&net, directory.path(), 2).await;
        let (asker, asked) = (nodes[0].transport.clone(), nodes[1].transport.clone());
        let (begun, go_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (tell, wait) = (Arc::clone(&begun), Arc::clone(&go_on));
        let slow: Handler = Arc::new(move |_, _| {
            let (tell, wait) = (Arc::clone(&tell), Arc::clone(&wait));
            Box::pin(async move {
                tell.notify_one();
                wait.notified().await;
                Ok(Bytes::from_static(b"done"))
            })
        });
        asked.register(MessageKind::Forward, slow);
        let to = nodes[1].id();
        let call = |within| {
            let asker = asker.clone();
            async move { asker.call(to, MessageKind::Forward, Bytes::new(), within).await }
        };
        let first = tokio::spawn(call(10 * SECOND));
        begun.notified().await;
        let mut stopping = None;
        match way {
            "the asker was removed" => asked.evict(nodes[0].id()),
            "the asked was removed" => asker.evict(to),
            _ => {
                let asked = asked.clone();
                stopping = Some(tokio::spawn(async move { asked.shutdown().await }));
                wait_until("it stops", || nodes[1].transport.is_stopped()).await;
            }
        }
        if way != "the asked was removed" {
            let second = call(SECOND).await;
            assert!(matches!(second, Err(CallError::NotSent(_))), "{way}: {second:?}");
        }
        go_on.notify_one();
        assert_eq!(first.await.unwrap(), Ok(Bytes::from_static(b"done")), "{way}");
        if let Some(stopping) = stopping {
            stopping.await.unwrap();
        }
    }
}

/// Requests that were being sent when a peer stopped were not carried out, and their senders learn that.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_stopping_node_reports_which_requests_were_not_carried_out() {
    for round in 0..20 {
        let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
        let nodes = cluster(&net, directory.path(), 2).await;
        nodes[1].transport.register(MessageKind::Forward, handler_from(|_, _| Ok(Vec::new())));
        let to = nodes[1].id();
        let ask = |_| {
            let asker = nodes[0].transport.clone();
            tokio::spawn(async move {
                loop {
                    if let Err(error) = asker.call(to, MessageKind::Forward, Bytes::new(), 5 * SECOND).await {
                        return error;
                    }
                }
            })
        };
        let callers: Vec<_> = (0..8).map(ask).collect();
        tokio::time::sleep(Duration::from_millis(10 + round)).await;
        nodes[1].transport.shutdown().await;
        for caller in callers {
            let error = caller.await.unwrap();
            assert!(matches!(error, CallError::NotSent(_)), "round {round}: {error:?}");
        }
    }
}

#[tokio::test]
async fn copied_and_rolled_back_directories_are_refused() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    let runtime = net.runtime();
    let original = nodes[1].directory.clone();
    let copy = directory.path().join("copy");
    runtime.disk.create_dir_all(&copy).await.unwrap();
    for file in ["identity", "node-key"] {
        let bytes = runtime.disk.read(&original.join(file)).await.unwrap();
        runtime.disk.replace(&copy.join(file), bytes).await.unwrap();
    }
    let members: BTreeMap<u64, Member> = nodes.iter().map(|node| (node.id(), node.member())).collect();
    // n1 has seen start 2 of the original; the copy's first start also has number 2.
    nodes[1].transport.shutdown().await;
    let again = TestNode::start_at(&net, &original, "n1", "n1").await;
    again.transport.discover_peer("n0").await.unwrap();
    let copied = TestNode::start_at(&net, &copy, "n1", "copied").await;
    copied.transport.set_members(members.clone());
    let error = copied.transport.discover_peer("n0").await.unwrap_err();
    assert!(error.to_string().contains("older than what the cluster has seen; keep this directory"), "{error}");
    assert_eq!(copied.transport.refusals().len(), 1);
    // n0 does not accept the copy either when n0 connects to it.
    let error = nodes[0].transport.discover_peer("copied").await.unwrap_err();
    assert!(matches!(error, DialError::Refused(_)), "{error}");
    // The original still works.
    again.transport.register(MessageKind::Status, handler_from(|_, _| Ok(Vec::new())));
    nodes[0].transport.call(nodes[1].id(), MessageKind::Status, Bytes::new(), SECOND).await.unwrap();
    // The node that has seen the copy remembers it after a restart.
    tokio::time::sleep(Duration::from_millis(100)).await;
    nodes[0].transport.shutdown().await;
    let witness = TestNode::start_at(&net, &nodes[0].directory, "n0", "n0").await;
    let error = copied.transport.discover_peer("n0").await.unwrap_err();
    assert!(error.to_string().contains("older than what the cluster has seen; keep this directory"), "{error}");
    drop(witness);
}

/// Stops a node, and returns a copy of its directory.
async fn stop_and_copy(net: &TestNet, node: &TestNode) -> std::path::PathBuf {
    let (disk, copy) = (net.runtime().disk, node.directory.with_extension("copy"));
    node.transport.address_book().save().await.unwrap();
    node.transport.shutdown().await;
    disk.create_dir_all(&copy).await.unwrap();
    for file in ["identity", "node-key", "peers"] {
        disk.replace(&copy.join(file), disk.read(&node.directory.join(file)).await.unwrap()).await.unwrap();
    }
    copy
}

#[tokio::test]
async fn the_refusal_of_a_clone_leaves_no_trace_once_a_member_admits_the_node() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    nodes[1].transport.discover_peer("n0").await.unwrap();
    let copies = [stop_and_copy(&net, &nodes[0]).await, stop_and_copy(&net, &nodes[1]).await];
    let clone = TestNode::start_at(&net, &copies[0], "n0", "clone").await;
    let twin = TestNode::start_at(&net, &copies[1], "n1", "twin").await;
    hello_result(&twin, "clone").await.unwrap();
    twin.transport.shutdown().await;

    let refused = TestNode::start_at(&net, &nodes[1].directory, "n1", "n1").await;
    assert!(matches!(refused.transport.discover_peer("clone").await, Err(DialError::Refused(_))));
    assert!(!refused.transport.identity().is_known_outdated());
    clone.transport.shutdown().await;
    let _member = TestNode::start_at(&net, &nodes[0].directory, "n0", "n0").await;
    hello_result(&refused, "n0").await.unwrap();
    refused.transport.shutdown().await;
    hello_result(&TestNode::start_at(&net, &nodes[1].directory, "n1", "n1").await, "n0").await.unwrap();
}

#[tokio::test]
async fn a_member_admits_no_directory_that_a_connected_member_knows_to_be_old() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 3).await;
    for (from, to) in [(1, "n0"), (2, "n0"), (2, "n1")] {
        nodes[from].transport.discover_peer(to).await.unwrap();
    }
    let old = stop_and_copy(&net, &nodes[2]).await;
    // Only n0 sees the second start, and no node leads.
    let second = TestNode::start_at(&net, &nodes[2].directory, "n2", "n2").await;
    hello_result(&second, "n0").await.unwrap();
    second.transport.shutdown().await;
    let rolled_back = TestNode::start_at(&net, &old, "n2", "n2").await;
    let error = hello_result(&rolled_back, "n1").await.unwrap_err();
    assert_eq!(error.to_string(), "another member does not admit this process");
}

/// Repeats the hello while either side looks for the other's previous process.
async fn hello_result(node: &TestNode, address: &str) -> Result<(), DialError> {
    loop {
        match node.transport.discover_peer(address).await {
            Err(DialError::Retry(reason))
                if reason.contains("previous process") || reason.contains("another process") => {}
            answer => return answer.map(drop),
        }
    }
}

#[tokio::test]
async fn the_connecting_node_checks_the_key_of_its_peer() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 3).await;
    let mut members: BTreeMap<u64, Member> = nodes.iter().map(|node| (node.id(), node.member())).collect();
    // The membership contains the address of n2 for n1.
    members.get_mut(&nodes[1].id()).unwrap().address = "n2".into();
    nodes[0].transport.set_members(members);
    nodes[2].transport.register(MessageKind::Status, handler_from(|_, _| panic!("the wrong node was asked")));
    let error = nodes[0].transport.call(nodes[1].id(), MessageKind::Status, Bytes::new(), SECOND).await.unwrap_err();
    assert!(error.to_string().contains("another node is at this address"), "{error}");
}

#[tokio::test]
async fn unknown_nodes_are_not_admitted() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 1).await;
    nodes[0].transport.register(MessageKind::Status, handler_from(|_, _| panic!("a stranger was served")));
    nodes[0].transport.register(
        MessageKind::JoinChallenge,
        handler_from(|peer, body| Ok([peer.label.as_bytes(), &peer.public_key, body].concat())),
    );
    let stranger = TestNode::start(&net, directory.path(), "stranger").await;
    assert!(stranger.transport.discover_peer("n0").await.is_err());
    let error = stranger.transport.join_call("n0", MessageKind::Status, Bytes::new(), SECOND).await;
    assert!(matches!(error, Err(CallError::NotSent(_))), "{error:?}");
    let reply =
        stranger.transport.join_call("n0", MessageKind::JoinChallenge, b"?".as_slice().into(), SECOND).await.unwrap();
    let key = stranger.transport.identity().public_key();
    assert_eq!(reply.body, [b"stranger".as_slice(), &key, b"?"].concat());
    assert_eq!(reply.public_key, nodes[0].transport.identity().public_key());
    // A node without a cluster tells the joiner to retry later.
    let error =
        nodes[0].transport.join_call("stranger", MessageKind::JoinChallenge, Bytes::new(), SECOND).await.unwrap_err();
    assert!(error.to_string().contains("no cluster yet"), "{error}");
}

#[tokio::test]
async fn garbage_and_idle_connections_do_no_harm() {
    use tokio::io::AsyncWriteExt;
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    let runtime = net.runtime();
    let mut idle = Vec::new();
    for at in 0..100 {
        let mut stream = runtime.net.connect("n1").await.unwrap();
        if at % 2 == 0 {
            let _ = stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await;
        }
        idle.push(stream);
    }
    tokio::time::sleep(SECOND + SECOND / 4).await;
    nodes[1].transport.register(MessageKind::Status, handler_from(|_, _| Ok(Vec::new())));
    nodes[0].transport.call(nodes[1].id(), MessageKind::Status, Bytes::new(), SECOND).await.unwrap();
}

#[tokio::test]
async fn ordered_requests_are_handled_in_order() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    let (began, ended) = (Arc::clone(&seen), Arc::clone(&seen));
    let _ = ended;
    let handler: Handler = Arc::new(move |_, body| {
        let began = Arc::clone(&began);
        Box::pin(async move {
            began.lock().push(body[0]);
            // The first requests are slow: later ones must not be answered before them.
            tokio::time::sleep(Duration::from_millis(u64::from(20u8.saturating_sub(body[0])))).await;
            Ok(body.slice(..1))
        })
    });
    nodes[1].transport.register(MessageKind::Append, handler);
    let mux = nodes[0].transport.connection(nodes[1].id(), SECOND).await.unwrap();
    let mut pending = Vec::new();
    for n in 0..40u8 {
        // Long and short messages alternate.
        let length = if n % 2 == 0 { 300_000 } else { 1 };
        pending.push(mux.start_call(MessageKind::Append, vec![n; length].into()).await.unwrap());
    }
    for (n, pending) in pending.into_iter().enumerate() {
        assert_eq!(pending.wait(5 * SECOND).await.unwrap()[0] as usize, n);
    }
    assert!(seen.lock().iter().copied().eq(0..40));
}

#[tokio::test]
async fn a_joiner_is_admitted_and_becomes_a_member() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 1).await;
    let joiner = TestNode::start(&net, directory.path(), "joiner").await;
    nodes[0].transport.register(MessageKind::Status, handler_from(|_, _| Ok(Vec::new())));
    assert!(joiner.transport.discover_peer("n0").await.is_err());
    join_test_cluster(joiner.transport.identity()).await;
    joiner.transport.discover_peer("n0").await.unwrap();
    joiner.transport.call(nodes[0].id(), MessageKind::Status, Bytes::new(), SECOND).await.unwrap();
}

#[tokio::test]
async fn a_peer_that_does_not_read_its_answers_is_disconnected() {
    use tokio::io::AsyncWriteExt;
    let directory = tempfile::tempdir().unwrap();
    let runtime = Runtime::real();
    let key =
        Identity::open(&runtime, directory.path(), None, "stranger", crate::version::KNOWN).await.unwrap().public_key();
    let peer = PeerInfo {
        incarnation: 1,
        label: "stranger".into(),
        public_key: key,
        purpose: ConnectionPurpose::Join,
        remote: None,
    };
    let mux = mux::Mux::new(peer, &runtime, &Arc::new(TransportConfig::default().joiner_limits()));
    let (near, mut far) = tokio::io::duplex(1 << 16);
    let running = tokio::spawn(mux.run(Box::new(near), bytes::BytesMut::new(), HandlerTable::default()));
    let mut pings = bytes::BytesMut::new();
    for id in 0..1000 {
        frame::put_frame(&mut pings, id, MessageKind::Ping as u8, 0, b"");
    }
    let flood = async { while far.write_all(&pings).await.is_ok() {} };
    tokio::time::timeout(10 * SECOND, flood).await.expect("its connection is closed");
    assert_eq!(running.await.unwrap(), "closed");
}

/// Returns a connection to a member. Its task does not run yet.
fn member_connection() -> Mux {
    let peer = PeerInfo {
        incarnation: 1,
        label: "n1".into(),
        public_key: [1; 32],
        purpose: ConnectionPurpose::Member,
        remote: None,
    };
    Mux::new(peer, &Runtime::real(), &Arc::new(TransportConfig::default()))
}

#[tokio::test]
async fn callers_get_an_error_at_once_if_the_task_of_their_connection_is_dropped() {
    let mux = member_connection();
    let (near, mut far) = tokio::io::duplex(1 << 16);
    let running = tokio::spawn(mux.clone().run(Box::new(near), bytes::BytesMut::new(), HandlerTable::default()));
    let pending = mux.start_call(MessageKind::Forward, Bytes::new()).await.unwrap();
    far.read_u8().await.unwrap();
    running.abort();
    running.await.unwrap_err();
    assert_eq!(pending.wait(SECOND).await, Err(CallError::Unknown("the connection was closed".into())));
    assert!(!mux.is_usable());
}

/// A node that stops waits for this, so that the answers to its last requests are not lost.
#[tokio::test]
async fn a_request_counts_as_answered_only_when_its_answer_is_written() {
    let mux = member_connection();
    let (near, mut far) = tokio::io::duplex(1 << 10);
    tokio::spawn(mux.clone().run(Box::new(near), bytes::BytesMut::new(), HandlerTable::default()));
    assert!(mux.has_replied_to_all());
    mux.reply(MessageKind::Forward, 1, 0, vec![7; 8 << 10].into());
    far.read_u8().await.unwrap();
    assert!(!mux.has_replied_to_all(), "the stream has taken only a part of the answer");
    tokio::spawn(async move { tokio::io::copy(&mut far, &mut tokio::io::sink()).await });
    wait_until("the answer is written", || mux.has_replied_to_all()).await;
}

#[tokio::test]
async fn a_second_introduction_keeps_the_first_connection() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    let (transport, peer) = (&nodes[0].transport, nodes[1].id());
    transport.discover_peer("n1").await.unwrap();
    let first = transport.connection(peer, SECOND).await.unwrap();
    transport.discover_peer("n1").await.unwrap();
    assert!(transport.connection(peer, SECOND).await.unwrap().is_same_connection(&first));
    let open = || nodes[1].transport.0.accepted.muxes().into_values().flatten().count();
    wait_until("the second connection is closed", || open() == 1).await;
}

#[tokio::test]
async fn a_connection_that_opens_after_the_stop_is_closed() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    // A single poll starts to connect in the background.
    assert_eq!(nodes[0].transport.call(nodes[1].id(), MessageKind::Status, Bytes::new(), SECOND).now_or_never(), None);
    nodes[0].transport.shutdown().await;
    wait_until("the connection has opened and closed", || {
        let stopped = nodes[1].transport.peer(nodes[0].id()).unwrap();
        stopped.last_heard.is_some() && !stopped.connected
    })
    .await;
}

#[tokio::test]
async fn a_removed_joiner_learns_of_its_removal_even_if_too_many_nodes_are_joining() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 1).await;
    let joiner = TestNode::start(&net, directory.path(), "joiner").await.transport;
    // One address gets half of the places.
    for _ in 0..TransportConfig::default().max_joiners / 2 {
        joiner.start_mux(
            joiner.send_hello("n0", ConnectionPurpose::Join, None).await.unwrap(),
            "",
            ConnectionPurpose::Join,
        );
    }
    let refusal = async || joiner.send_hello("n0", ConnectionPurpose::Join, None).await.err();
    assert_eq!(refusal().await, Some(DialError::Retry("too many nodes are joining".into())));
    nodes[0].transport.on_removed(Arc::new(|_| Some(42)));
    assert_eq!(refusal().await, Some(DialError::Removed));
}

#[tokio::test]
async fn another_site_must_have_the_expected_id_and_key() {
    let (directory, net) = (tempfile::tempdir().unwrap(), TestNet::default());
    let nodes = cluster(&net, directory.path(), 2).await;
    nodes[1].transport.set_site_hook(Arc::new(|_| true));
    let site = nodes[1].transport.identity().cluster().unwrap();
    let (transport, wrong) = (&nodes[0].transport, Some(DialError::WrongKey("n1".into())));
    assert_eq!(transport.dial_site("n1", &site.id, &site.keys).await.err(), None);
    assert_eq!(transport.dial_site("n1", "another", &site.keys).await.err(), wrong);
    assert_eq!(transport.dial_site("n1", &site.id, &[transport.identity().public_key()]).await.err(), wrong);
}

/// Empty frames do not count towards the limit of bytes, but each unfinished request needs memory.
#[tokio::test]
async fn the_number_of_unfinished_requests_is_limited() {
    let config = TransportConfig { max_requests: 3, ..TransportConfig::default() };
    let server = serve::RequestServer::new(member_connection(), HandlerTable::default(), Arc::new(config));
    let first_frame = |id| frame::Frame { id, kind: MessageKind::Status as u8, flags: frame::MORE, body: Bytes::new() };
    assert_eq!([1, 2, 3, 4].map(|id| server.receive(first_frame(id)).is_ok()), [true, true, true, false]);
}
