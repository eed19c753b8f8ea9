//! Counts the allocations of the most frequent requests, from the connection to the audit file, on a node whose tasks all
//! run on the test's thread. Unlike times, the counts do not depend on the machine or on its load.

use holdfast_allocator::counting::counts;
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::runtime::{Runtime, Stream};
use holdfast_raft::testing::paused_runtime;
use holdfast_raft::transport::testing::TestNet;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tracing::subscriber::NoSubscriber;

use crate::support::local::LocalNode;

/// The most allocations of each request, and their bytes, with those of the network and the disk in memory. The figures are
/// 4 % above the counts of an optimised build, because the optimiser removes some. Lower them when you have saved more.
/// 64 KiB of each are the parser's room for headers, which stays untouched.
const RECORDED: [(&str, usize, usize); 4] =
    [("KV write", 272, 142_000), ("KV read", 120, 120_000), ("new token", 318, 141_000), ("encryption", 134, 124_000)];

/// A count that is further below its figure would hide a later rise.
const SLACK_PERCENT: usize = 10;

/// The median of these requests leaves out those during which a job has run, or a buffer has grown.
const REPEATS: usize = 51;

#[tokio::test(start_paused = true)]
async fn frequent_requests_allocate_no_more_than_recorded() {
    // Another test may have switched on the log of the whole process.
    let _silence = tracing::subscriber::set_default(NoSubscriber::new());
    let runtime = Runtime { disk: MemDisk::new().disk(), ..paused_runtime(&TestNet::default()) };
    let mut address = String::new();
    let node = LocalNode::start_on(runtime.clone(), None, &[], |config, _| address = config.api_addr.at.to_string());
    let node = node.await;
    let stream = runtime.net.connect(&address).await.expect("a connection");
    let mut client = Client { stream, token: node.root.clone(), buffer: vec![0; 1 << 16] };
    let policy = r#"path "*" { capabilities = ["create", "read", "update"] }"#;
    for (path, body) in [
        ("sys/audit/file", json!({ "type": "file", "options": { "file_path": "/audit.log" } })),
        ("sys/mounts/kv", json!({ "type": "kv-v2" })),
        ("sys/mounts/transit", json!({ "type": "transit" })),
        ("transit/keys/app", json!({})),
        ("sys/policies/acl/app", json!({ "policy": policy })),
        ("auth/token/create", json!({ "id": "application", "policies": ["app"] })),
    ] {
        let request = client.format("POST", path, &body);
        client.send(&request).await;
    }
    client.token = "application".into();

    let value = "abcd".repeat(64);
    let requests = [
        client.format("POST", "kv/data/app", &json!({ "data": { "value": value } })),
        client.format("GET", "kv/data/app", &Value::Null),
        client.format("POST", "auth/token/create", &json!({ "ttl": "1h" })),
        client.format("POST", "transit/encrypt/app", &json!({ "plaintext": value })),
    ];
    let mut faults = Vec::new();
    for (request, (name, recorded_allocations, recorded_bytes)) in requests.iter().zip(RECORDED) {
        let (allocations, bytes) = client.count_allocations(request).await;
        for (unit, found, recorded) in
            [("allocations", allocations, recorded_allocations), ("bytes", bytes, recorded_bytes)]
        {
            if found > recorded || found * 100 < recorded * (100 - SLACK_PERCENT) {
                faults.push(format!("{name}: {found} {unit}, but {recorded} are recorded"));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// An HTTP client that allocates nothing while it sends.
struct Client {
    stream: Stream,
    token: String,
    buffer: Vec<u8>,
}

impl Client {
    fn format(&self, method: &str, path: &str, body: &Value) -> String {
        let (token, body) = (&self.token, if body.is_null() { String::new() } else { body.to_string() });
        let headers =
            format!("Host: node\r\nUser-Agent: test\r\nX-Vault-Token: {token}\r\nContent-Length: {}", body.len());
        format!("{method} /v1/{path} HTTP/1.1\r\n{headers}\r\n\r\n{body}")
    }

    /// Returns the medians of the allocations and of their bytes.
    async fn count_allocations(&mut self, request: &str) -> (usize, usize) {
        let (mut allocations, mut bytes) = ([0; REPEATS], [0; REPEATS]);
        for (allocations, bytes) in allocations.iter_mut().zip(&mut bytes) {
            let before = counts();
            self.send(request).await;
            let after = counts();
            (*allocations, *bytes) = (after.allocations - before.allocations, after.allocated - before.allocated);
        }
        allocations.sort_unstable();
        bytes.sort_unstable();
        (allocations[REPEATS / 2], bytes[REPEATS / 2])
    }

    /// Sends a request that must succeed, and reads its whole answer.
    async fn send(&mut self, request: &str) {
        self.stream.write_all(request.as_bytes()).await.expect("the request is sent");
        let mut filled = 0;
        loop {
            let length = self.stream.read(&mut self.buffer[filled..]).await.expect("the answer is read");
            assert!(length > 0, "the connection has ended");
            filled += length;
            let answer = std::str::from_utf8(&self.buffer[..filled]).expect("text");
            let Some((head, body)) = answer.split_once("\r\n\r\n") else { continue };
            let mut headers = head.lines().filter_map(|line| line.split_once(": "));
            let announced = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
            if body.len() >= announced.map_or(0, |(_, length)| length.parse().expect("a number")) {
                return assert!(head.starts_with("HTTP/1.1 20"), "{request}\n{answer}");
            }
        }
    }
}
