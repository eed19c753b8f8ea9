//! Strangers that abuse the cluster port and the endpoints for joining: floods, and requests that only members may
//! send.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::runtime::Runtime;
use holdfast_node::admit::JoinReply;
use holdfast_raft::identity::Identity;
use holdfast_raft::join::decode;
use holdfast_raft::transport::{MessageKind, Transport, TransportConfig};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;

use crate::support::{Cluster, ExtraConfig, call, poll_until};

/// Creates a node with its own key that belongs to no cluster and speaks the cluster protocol.
async fn stranger(folder: &std::path::Path, port: u16) -> Transport {
    let runtime = Runtime::real();
    let identity =
        Identity::open(&runtime, folder, None, "stranger", holdfast_raft::version::KNOWN).await.expect("an identity");
    let config = TransportConfig { keep_connected: Duration::ZERO, ..TransportConfig::default() };
    let at = format!("127.0.0.1:{port}");
    let listener = runtime.net.listen(&at).await.expect("a free port");
    Transport::start(&runtime, identity, vec![listener], &at, config).await.expect("a transport")
}

/// Connects from an address that no node of the tests has.
async fn from_elsewhere(port: u16) -> std::io::Result<tokio::net::TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from(([127, 0, 0, 66], 0)))?;
    socket.connect(SocketAddr::from(([127, 0, 0, 1], port))).await
}

#[test]
fn strangers_must_prove_themselves_and_learn_nothing() {
    let mut cluster = Cluster::start_ready(1);
    let port = cluster.ports.next();
    let target = format!("127.0.0.1:{}", cluster.nodes[0].cluster);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let folder = cluster.folder.path().join("stranger");
    runtime.block_on(async {
        let stranger = stranger(&folder, port).await;
        let ask = |kind, body: &[u8]| {
            let (stranger, target, body) = (stranger.clone(), target.clone(), Bytes::copy_from_slice(body));
            async move { stranger.join_call(&target, kind, body, Duration::from_secs(3)).await }
        };
        // Strangers may send only these kinds. All others are refused, whatever the contents, and so is every new kind.
        let for_strangers = [
            MessageKind::Ping,
            MessageKind::JoinChallenge,
            MessageKind::JoinAnswer,
            MessageKind::Activate,
            MessageKind::Relatives,
        ];
        for kind in (0..=u8::MAX).filter_map(MessageKind::from_u8).filter(|kind| !for_strangers.contains(kind)) {
            for body in [&b""[..], &[0; 64], &[255; 64]] {
                let answer = ask(kind, body).await;
                assert!(answer.is_err(), "{kind:?} was served: {answer:?}");
            }
        }
        // The cluster refuses answers without a proof, and messages that are longer than any message of a join.
        let long = vec![7; 300 << 10];
        for body in [&b""[..], &[0; 300], &long] {
            let _ = ask(MessageKind::JoinChallenge, body).await;
            let granted = ask(MessageKind::JoinAnswer, body).await.map(|reply| decode::<JoinReply>(&reply.body));
            assert!(!matches!(granted, Ok(Ok(JoinReply::Granted(_)))), "{granted:?}");
        }
        // The cluster refuses the stranger as a member.
        assert!(stranger.discover_peer(&target).await.is_err());
    });
    // The same over HTTP: anyone gets a challenge, but it is useless without the shares.
    let node = &cluster.nodes[0];
    let challenge =
        node.http("PUT", "sys/storage/raft/bootstrap/challenge", "", &json!({ "label": "x", "incarnation": 1 }));
    let service_reply = challenge.ok();
    let mut answer = json!({
        "cookie": service_reply["cookie"], "incarnation": 1, "public_key": service_reply["granter_key"], "label": "vault-1",
        "cluster_address": "127.0.0.1:1", "granter_key": service_reply["granter_key"], "proof": service_reply["sealed"],
    });
    for _ in 0..2 {
        let refused = node.http("PUT", "sys/storage/raft/bootstrap/answer", "", &answer);
        assert_eq!(refused.status, 400, "{}", refused.text());
        answer["proof"] = json!("");
    }
    assert_eq!(cluster.peers().len(), 1);
    // A member cannot be made to join another cluster.
    let elsewhere = json!({ "leader_api_addr": "http://127.0.0.1:1" });
    assert_eq!(node.http("POST", "sys/storage/raft/join", "", &elsewhere).ok(), json!({ "joined": true }));
    assert_eq!(cluster.peers().len(), 1);
}

#[test]
fn a_flood_of_joins_uses_bounded_memory_and_blocks_no_node() {
    let mut cluster = Cluster::prepare(2, &ExtraConfig::default());
    cluster.nodes[0].start();
    cluster.init(3, 2);
    cluster.unseal(&cluster.nodes[0]);
    poll_until("active", 20, || (cluster.nodes[0].health() == 200).then_some(()));
    let port = cluster.ports.next();
    let (api, target) = (cluster.nodes[0].api, cluster.nodes[0].cluster);
    let folder = cluster.folder.path().join("stranger");
    let (done, counted) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let runtime = tokio::runtime::Runtime::new().expect("a runtime");
            runtime.block_on(async {
                let stranger = stranger(&folder, port).await;
                let mut held = Vec::new();
                while !done.load(Ordering::Relaxed) {
                    // Three kinds of incomplete handshakes.
                    for number in 0..100_u8 {
                        let Ok(mut stream) = from_elsewhere(target).await else { continue };
                        let hello: &[u8] = match number % 3 {
                            0 => b"",
                            1 => b"\x16\x03\x01\x40\x00\x01\x00\x3f\xfc\x03\x03",
                            _ => &[number; 4096],
                        };
                        let _ = stream.write_all(hello).await;
                        held.push(stream);
                    }
                    let calls = (0..20).map(|_| {
                        let at = format!("127.0.0.1:{target}");
                        let (stranger, body) = (stranger.clone(), Bytes::from(vec![1; 100 << 10]));
                        async move {
                            stranger.join_call(&at, MessageKind::JoinChallenge, body, Duration::from_millis(300)).await
                        }
                    });
                    futures_util::future::join_all(calls).await;
                    counted.fetch_add(120, Ordering::Relaxed);
                    if held.len() > 2000 {
                        held.drain(..1000);
                    }
                    // The pause sets the rate of the flood.
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            });
        });
        for thread in 0..2 {
            let (done, counted) = (&done, &counted);
            scope.spawn(move || {
                let label = "l".repeat(60_000);
                while !done.load(Ordering::Relaxed) {
                    let incarnation = counted.fetch_add(1, Ordering::Relaxed);
                    let body = json!({ "label": label, "incarnation": incarnation }).to_string();
                    let what = if thread == 0 { "challenge" } else { "answer" };
                    let path = format!("sys/storage/raft/bootstrap/{what}");
                    let _ = call(api, "PUT", &path, &[], body.as_bytes());
                }
            });
        }
        let flooded = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            poll_until("the flood runs", 20, || (counted.load(Ordering::Relaxed) > 500).then_some(()));
            cluster.nodes[1].start();
            cluster.unseal(&cluster.nodes[1]);
            cluster.wait_for_voters(2);
        }));
        done.store(true, Ordering::Relaxed);
        assert!(flooded.is_ok(), "a node could not join");
    });
    let (peak, count) = (cluster.nodes[0].peak_resident() >> 20, counted.load(Ordering::Relaxed));
    println!("peak memory {peak} MiB after {count} attempts");
    assert!(peak < 256, "{peak} MiB");
    assert_eq!(cluster.peers().len(), 2, "{:?}", cluster.peers());
    let log = std::fs::metadata(cluster.nodes[0].folder.join("output")).expect("a log").len();
    assert!(log < 4 << 20, "the flood wrote {log} bytes of log");
}
