//! Long entries, full queues and slow receivers.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all, ready};
use proptest::prelude::*;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, DuplexStream};

use super::redact::Redactor;
use super::shorten::shorten;
use super::tests::{caller, device_spec, request};
use super::*;
use holdfast_backend::logical::{Auth, Error, Operation, Request, Response};
use holdfast_backend::token;
use holdfast_base::runtime::net::{Listener, NetworkSource, SocketFile, Stream};
use holdfast_base::runtime::shares::TenantId;
use holdfast_base::runtime::{Network, Offload, Runtime, UnixTime};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::Metrics;

const MIB: usize = 1 << 20;

/// A receiver that reads 160 KiB a second.
#[derive(Clone, Default)]
struct Collector {
    lines: Arc<Mutex<Vec<String>>>,
    /// The receiver reads no longer line.
    line_max: Option<usize>,
    /// Whether it then keeps the connection open.
    hangs: bool,
}

impl Collector {
    async fn receive(self, mut stream: DuplexStream) {
        let (mut line, mut piece) = (Vec::new(), vec![0; 16 << 10]);
        while let Ok(count @ 1..) = stream.read(&mut piece).await {
            for part in piece[..count].split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if self.line_max.is_some_and(|most| line.len() > most) {
                    if self.hangs {
                        std::future::pending::<()>().await;
                    }
                    return;
                }
                if line.ends_with(b"\n") {
                    self.lines.lock().push(String::from_utf8(std::mem::take(&mut line)).unwrap());
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    fn start_broker(&self, options: &[(&str, &str)]) -> Broker {
        let runtime = Runtime { net: Network::new(self.clone()), offload: Offload::inline(), ..Runtime::real() };
        let broker = Broker::new(runtime.clone(), Metrics::new(runtime.clock));
        broker.set_devices(
            vec![device_spec("socket/", "socket", &[&[("address", "elk:9200")], options].concat())],
            &BTreeMap::new(),
        );
        broker
    }

    /// The clock of these tests is paused, so the receiver reads all that it can before the sleep ends.
    async fn lines(&self) -> Vec<String> {
        tokio::time::sleep(Duration::from_secs(60)).await;
        self.lines.lock().clone()
    }

    async fn entries(&self) -> Vec<Value> {
        self.lines().await.iter().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

impl NetworkSource for Collector {
    fn connect(&self, _address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        tokio::spawn(self.clone().receive(theirs));
        Box::pin(ready(Ok(Box::new(ours) as Stream)))
    }
    fn listen(&self, _address: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(ready(Err(io::ErrorKind::Unsupported.into())))
    }
    fn listen_unix(&self, _file: &SocketFile) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn connect_unix(&self, _path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        Box::pin(ready(Err(io::ErrorKind::NotFound.into())))
    }
}

fn event<'a>(request: &'a Request, caller: Option<&'a token::Entry>) -> Event<'a> {
    Event {
        time: UnixTime(0),
        request,
        operation: Operation::Update,
        caller,
        identity_policies: &[],
        mount: None,
        refusal: None,
        headers: &[],
    }
}

/// Logs a request whose field has a name of this length.
async fn log_padded(broker: &Broker, tenant: Option<u32>, bytes: usize) -> Result<(), AuditError> {
    let sent = request(json!({ "n".repeat(bytes): "" }));
    let details = RequestDetails { tenant: tenant.map(TenantId), ..RequestDetails::default() };
    broker.log_request(&event(&sent, None), details).await.map(drop)
}

fn shortened_fields(entry: &Value) -> Vec<&str> {
    entry["shortened"].as_array().into_iter().flatten().filter_map(|part| part["field"].as_str()).collect()
}

#[tokio::test(start_paused = true)]
async fn padding_in_every_part_hides_no_act() {
    let padding = "\u{1}".repeat(MIB / 4);
    let (list, map) = (vec![padding.clone()], BTreeMap::from([(padding.clone(), String::new())]));
    let caller = token::Entry {
        display_name: format!("ann{padding}"),
        policies: list.clone(),
        metadata: map.clone(),
        entity_id: "the-entity".into(),
        ..caller()
    };
    let mut sent = request(json!({ &padding: "hunter2" }));
    sent.path = "\u{1}".repeat(8192);
    sent.headers.insert("x-long".into(), padding.clone());
    let headers = [("x-app".to_string(), false), ("x-long".to_string(), false)];
    let issued =
        Auth { client_token: "hunter2".into(), policies: vec!["root".into()], metadata: map, ..Auth::default() };
    let answer = Response { auth: Some(issued), ..Response::data(json!({ &padding: "hunter2" })) };
    let refusal = Error::Invalid(list.clone());
    for raw in ["false", "true"] {
        let collector = Collector::default();
        let broker = collector.start_broker(&[("log_raw", raw)]);
        let event = Event { identity_policies: &list, headers: &headers, ..event(&sent, Some(&caller)) };
        let (mount_path, mount_kind) = (String::new(), String::new());
        let related =
            RelatedPath { mount_path, mount_kind, path: padding.clone(), is_folder: false, operations: vec![] };
        let namespace_policies = BTreeMap::from([("a/".to_string(), list.clone())]);
        let details = RequestDetails { related: vec![related], namespace_policies, ..RequestDetails::default() };
        let logged = broker.log_request(&event, details).await.unwrap();
        broker.log_response(&event, &logged, Ok(&answer), Default::default()).await.unwrap();
        broker.log_response(&event, &logged, Err(&refusal), Default::default()).await.unwrap();
        for line in collector.lines().await {
            assert!(line.len() <= MIB, "{} bytes", line.len());
            assert!(raw == "true" || !line.contains("hunter2") && !line.contains("hvs."));
        }
        let entries = collector.entries().await;
        for entry in &entries {
            let (auth, request) = (&entry["auth"], &entry["request"]);
            assert!(auth["display_name"].as_str().unwrap().starts_with("ann"));
            assert!(
                auth["accessor"] == "the-accessor" || auth["accessor"] == json!(broker.hash("socket/", "the-accessor"))
            );
            assert_eq!((&auth["entity_id"], &auth["policy_results"]["allowed"]), (&json!("the-entity"), &json!(true)));
            assert_eq!((&request["path"], &request["operation"]), (&json!(sent.path), &json!("update")));
            assert_eq!(request["headers"], json!({ "x-app": ["shop"], "x-long": [] }));
            assert!(shortened_fields(entry).contains(&"/request/data"));
        }
        let [_, success, failure] = &entries[..] else { panic!("{} entries", entries.len()) };
        assert_eq!((&success["response"]["auth"]["policies"], &success["error"]), (&json!(["root"]), &Value::Null));
        assert!(failure["error"].as_str().is_some_and(|error| !error.is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_largest_parts_are_replaced() {
    let collector = Collector::default();
    let broker = collector.start_broker(&[]);
    let caller = token::Entry { metadata: BTreeMap::from([("k".into(), "v".repeat(MIB / 2))]), ..caller() };
    let name = "n".repeat(MIB * 3 / 4);
    broker.log_request(&event(&request(json!({ &name: null })), Some(&caller)), Default::default()).await.unwrap();
    let (entry, data) = (collector.entries().await.remove(0), format!("{{\"{name}\":null}}"));
    let part = json!({ "field": "/request/data", "bytes": data.len(), "hmac": broker.hash("socket/", &data) });
    assert_eq!((&entry["shortened"], &entry["request"]["data"]), (&json!([part]), &json!({})));
    assert!(entry["auth"]["metadata"] == json!(caller.metadata));
}

#[tokio::test(start_paused = true)]
async fn the_limit_holds_for_the_line_of_each_format() {
    let sent = request(json!({ "list": vec![Value::Null; 3000] }));
    for (format, is_shortened) in [("json", false), ("jsonx", true)] {
        let collector = Collector::default();
        let broker = collector.start_broker(&[("format", format), ("max_entry_bytes", "20000"), ("prefix", "p")]);
        broker.log_request(&event(&sent, None), Default::default()).await.unwrap();
        let line = collector.lines().await.remove(0);
        assert!(line.len() <= 20_000 && line.contains(&sent.path), "{line}");
        assert_eq!(line.contains("shortened"), is_shortened);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_receiver_is_not_blocked() {
    let collector = Collector::default();
    let broker = collector.start_broker(&[("max_entry_bytes", "4000000")]);
    // The receiver needs ten times the timeout.
    log_padded(&broker, None, 3 * MIB).await.unwrap();
    assert!(broker.can_audit());
    assert!(collector.lines().await[0].len() > 3 * MIB);
}

#[tokio::test(start_paused = true)]
async fn a_line_that_the_receiver_refuses_fails_only_its_request() {
    let collector = Collector { line_max: Some(20_000), ..Collector::default() };
    let broker = collector.start_broker(&[]);
    let done = join_all([1, 200_000, 2].map(|bytes| log_padded(&broker, None, bytes))).await;
    assert!(done[0].is_ok() && done[2].is_ok(), "{done:?}");
    assert!(done[1].clone().unwrap_err().to_string().ends_with("too long"), "{done:?}");
    let kinds: Vec<Value> = collector.entries().await.iter().map(|entry| entry["type"].clone()).collect();
    assert_eq!(kinds, ["request", "request", "missed"]);
}

#[tokio::test(start_paused = true)]
async fn a_line_on_which_the_receiver_hangs_leaves_the_queue() {
    let collector = Collector { line_max: Some(20_000), hangs: true, ..Collector::default() };
    let broker = collector.start_broker(&[]);
    assert!(log_padded(&broker, None, 200_000).await.is_err());
    assert_eq!(collector.entries().await[0]["missed"], 1);
    log_padded(&broker, None, 1).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_tenant_that_fills_the_queue_leaves_the_others_their_shares() {
    let broker = Collector::default().start_broker(&[]);
    // Eight entries fit into the queue, two into a share, and six into the reserve of all tenants.
    let tenants = [1; 9].into_iter().chain([2, 2, 2, 3, 3, 4, 4, 5]).map(Some).chain([None]);
    let done = join_all(tenants.map(|tenant| log_padded(&broker, tenant, MIB - 10_000))).await;
    let refusals: Vec<_> =
        done.iter().enumerate().filter_map(|(at, done)| Some((at, done.as_ref().err()?.is_share_full()))).collect();
    assert_eq!(refusals, [(8, true), (11, true), (16, false)]);
    log_padded(&broker, Some(1), MIB - 10_000).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_client_without_a_token_leaves_the_others_their_shares() {
    let broker = Collector::default().start_broker(&[]);
    let flood = ["2001:db8::1"; 21].into_iter().chain(["2001:db8::2"]);
    let others = ["10.0.0.1", "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.5", "10.0.0.6"];
    // Twenty entries fit into the queue, one into the share of a client, and five into the reserve of all clients.
    let log = async |address: &str| {
        let mut sent = request(json!({ "n".repeat(400_000): "" }));
        sent.client.address = address.into();
        let details = RequestDetails { is_anonymous: true, ..RequestDetails::default() };
        broker.log_request(&event(&sent, None), details).await.is_ok()
    };
    let done = join_all(flood.chain(others).map(&log)).await;
    assert_eq!(Vec::from_iter((0..done.len()).filter(|at| !done[*at])), [20, 21, 23, 28]);
}

proptest! {
    #[test]
    fn a_shortened_entry_is_json_with_all_other_fields(
        texts in prop::collection::vec((r#"[a"\\é,:{}\[\]]{0,4}"#, 0..1000_usize), 3),
        limit in 0..8000_usize,
    ) {
        let [name, key, error] = [0, 1, 2].map(|at| texts[at].0.repeat(texts[at].1));
        let whole = json!({ "auth": { "display_name": name }, "request": { "data": { key: [{}] }, "id": 1 }, "error": error });
        let redactor = Redactor::new(&[1; 32], &device_spec("d/", "file", &[("file_path", "discard")]).options);
        let short = shorten(whole.to_string().as_bytes(), limit, &redactor);
        prop_assert!(short.len() <= limit.max(3600));
        let (entry, mut expected) = (serde_json::from_slice::<Value>(&short).unwrap(), whole);
        for field in shortened_fields(&entry) {
            *expected.pointer_mut(field).unwrap() = entry.pointer(field).unwrap().clone();
            expected["shortened"] = entry["shortened"].clone();
        }
        prop_assert_eq!(entry, expected);
    }
}
