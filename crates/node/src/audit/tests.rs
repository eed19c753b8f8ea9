use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all, ready};
use proptest::prelude::*;
use serde_json::{Map, Value, json};
use tokio::sync::RwLock;

use super::broker::DeviceSpec;
use super::*;
use holdfast_backend::logical::{Client, Error, Operation, Request, Response};
use holdfast_backend::token;
use holdfast_base::limits;
use holdfast_base::runtime::disk::{DirEntry, DiskSource, FileOptions, FileSource};
use holdfast_base::runtime::mem_disk::MemDisk;
use holdfast_base::runtime::net::{Listener, NetworkSource, SocketFile, Stream};
use holdfast_base::runtime::{Disk, Network, Offload, Runtime, UnixTime};
use holdfast_base::secret::Secret;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::Metrics;

/// A disk in memory that can be full. A write then stores half of its bytes.
#[derive(Clone, Default)]
struct SmallDisk {
    inner: MemDisk,
    full: Arc<AtomicBool>,
    /// A write lock on this prevents that files are opened.
    hung: Arc<RwLock<()>>,
    /// Number of finished syncs of files. A lock on it delays them.
    syncs: Arc<RwLock<usize>>,
}

struct SmallFile(Box<dyn FileSource>, Arc<AtomicBool>, Arc<RwLock<usize>>);

impl DiskSource for SmallDisk {
    fn open(&self, path: PathBuf, open: FileOptions) -> BoxFuture<'static, io::Result<Box<dyn FileSource>>> {
        let (opening, full) = (DiskSource::open(&self.inner, path, open), Arc::clone(&self.full));
        let (hung, syncs) = (Arc::clone(&self.hung), Arc::clone(&self.syncs));
        Box::pin(async move {
            drop(hung.read().await);
            Ok(Box::new(SmallFile(opening.await?, full, syncs)) as Box<dyn FileSource>)
        })
    }
    fn rename(&self, from: PathBuf, to: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.inner.rename(from, to)
    }
    fn remove(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.inner.remove(path)
    }
    fn remove_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.inner.remove_all(path)
    }
    fn create_dir_all(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.inner.create_dir_all(path)
    }
    fn list(&self, path: PathBuf) -> BoxFuture<'static, io::Result<Vec<DirEntry>>> {
        self.inner.list(path)
    }
    fn sync_dir(&self, path: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        self.inner.sync_dir(path)
    }
    fn free_space(&self, _path: PathBuf) -> BoxFuture<'static, io::Result<u64>> {
        Box::pin(ready(Ok(if self.full.load(Ordering::SeqCst) { 0 } else { 1 << 40 })))
    }
}

impl FileSource for SmallFile {
    fn read_at(&self, offset: u64, len: usize) -> BoxFuture<'static, io::Result<Bytes>> {
        self.0.read_at(offset, len)
    }
    fn write_at(&self, offset: u64, bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        if !self.1.load(Ordering::SeqCst) {
            return self.0.write_at(offset, bytes);
        }
        let half = self.0.write_at(offset, bytes.slice(..bytes.len() / 2));
        Box::pin(async move {
            half.await?;
            Err(io::ErrorKind::StorageFull.into())
        })
    }
    fn sync(&self) -> BoxFuture<'static, io::Result<()>> {
        let (sync, syncs) = (self.0.sync(), Arc::clone(&self.2));
        Box::pin(async move {
            *syncs.write().await += 1;
            sync.await
        })
    }
    fn len(&self) -> BoxFuture<'static, io::Result<u64>> {
        self.0.len()
    }
    fn set_len(&self, len: u64) -> BoxFuture<'static, io::Result<()>> {
        self.0.set_len(len)
    }
    fn preallocate(&self, len: u64) -> BoxFuture<'static, io::Result<()>> {
        self.0.preallocate(len)
    }
}

/// Connects to a receiver that never reads.
#[derive(Default)]
struct StalledNetwork {
    other_side: Arc<Mutex<Vec<tokio::io::DuplexStream>>>,
}

impl NetworkSource for StalledNetwork {
    fn connect(&self, _address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let (ours, theirs) = tokio::io::duplex(4096);
        self.other_side.lock().push(theirs);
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

struct Fixture {
    disk: SmallDisk,
    /// Other ends of all connections.
    connected: Arc<Mutex<Vec<tokio::io::DuplexStream>>>,
    broker: Broker,
}

/// Returns a node whose time the test controls.
fn make_fixture() -> Fixture {
    let (disk, net) = (SmallDisk::default(), StalledNetwork::default());
    let connected = Arc::clone(&net.other_side);
    let runtime = Runtime {
        disk: Disk::new(disk.clone()),
        net: Network::new(net),
        offload: Offload::inline(),
        ..Runtime::real()
    };
    let metrics = Metrics::new(runtime.clock.clone());
    Fixture { disk, connected, broker: Broker::new(runtime, metrics) }
}

pub(super) fn device_spec(path: &str, kind: &str, options: &[(&str, &str)]) -> DeviceSpec {
    let options: BTreeMap<_, _> = options.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let checked = Options::parse(kind, &options, DefinitionSource::Config).unwrap();
    let definition = Definition { path: path.into(), kind: kind.into(), options, ..Definition::default() };
    DeviceSpec { definition, options: checked, salt: [7; 32], signs: true }
}

async fn test_device(broker: &Broker, device: DeviceSpec) -> Result<(), AuditError> {
    broker.test_device(&device.definition, &device.options).await
}

fn file_device(path: &str, more: &[(&str, &str)]) -> DeviceSpec {
    device_spec(path, "file", &[&[("file_path", "/log/audit.log")], more].concat())
}

pub(super) fn request(data: Value) -> Request {
    let Value::Object(data) = data else { panic!("an object") };
    Request {
        id: "id-1".into(),
        operation: Operation::Update,
        path: "secret/data/webapp".into(),
        data,
        token: Some(Secret::from("hvs.the-callers-token")),
        wrap_ttl: None,
        client: Client { address: "10.0.1.45".into(), port: 49152, ..Client::default() },
        headers: BTreeMap::from([("x-app".into(), "shop".into()), ("x-key".into(), "head-secret".into())]),
        ..Request::internal("")
    }
}

pub(super) fn caller() -> token::Entry {
    token::Entry {
        accessor: "the-accessor".into(),
        policies: vec!["default".into(), "webapp".into()],
        display_name: "kubernetes-production-webapp".into(),
        ..token::Entry::default()
    }
}

const HEADERS: &[(&str, bool)] = &[("x-app", false), ("x-key", true)];

/// Writes the entries of a request and its response.
async fn log(broker: &Broker, request: &Request, outcome: Outcome<'_>) -> Result<(), AuditError> {
    let headers: Vec<_> = HEADERS.iter().map(|(name, hashed)| (name.to_string(), *hashed)).collect();
    let caller = caller();
    let plain = ["user".to_string()];
    let mount = MountInfo {
        plugin: None,
        path: "secret/",
        kind: "kv",
        accessor: "kv_1",
        class: "secret",
        plain_request_keys: &plain,
        plain_response_keys: &[],
    };
    let event = Event {
        time: UnixTime(1_774_260_930_123_456_000),
        request,
        operation: Operation::Create,
        caller: Some(&caller),
        identity_policies: &[],
        mount: Some(mount),
        refusal: None,
        headers: &headers,
    };
    let details = RequestDetails { is_deferred: request.operation == Operation::Read, ..RequestDetails::default() };
    let logged = broker.log_request(&event, details).await?;
    broker.log_response(&event, &logged, outcome, Default::default()).await
}

impl Fixture {
    /// Returns the lines of the log. Each must be complete.
    fn lines(&self) -> Vec<Value> {
        let text = String::from_utf8(self.disk.inner.bytes(Path::new("/log/audit.log")).unwrap_or_default()).unwrap();
        assert!(text.is_empty() || text.ends_with('\n'), "a torn line: {text}");
        text.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("a torn line: {line}"))).collect()
    }
}

/// Waits until the condition is true.
async fn wait_until(is_so: impl Fn() -> bool) {
    let wait = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait).await.expect("it never came to that");
}

#[tokio::test]
async fn entries_have_the_fields_that_the_guides_query() {
    let world = make_fixture();
    world.broker.set_devices(vec![file_device("file/", &[])], &BTreeMap::new());
    let sent = request(json!({"data": {"user": "me", "pass": "hunter2", "n": 5}}));
    let answered = Response::data(json!({"version": 1, "note": "hunter2"}));
    log(&world.broker, &sent, Ok(&answered)).await.unwrap();
    log(&world.broker, &sent, Err(&Error::Invalid(vec!["hunter2 is no number".into()]))).await.unwrap();
    let lines = world.lines();
    let hash = world.broker.hash("file/", "hunter2").unwrap();
    let [asked, answer, _, failure] = &lines[..] else { panic!("{lines:?}") };
    assert_eq!(asked["type"], "request");
    assert_eq!(asked["time"], "2026-03-23T10:15:30.123456Z");
    assert_eq!(asked["auth"]["display_name"], "kubernetes-production-webapp");
    assert_eq!(asked["auth"]["policies"], json!(["default", "webapp"]));
    assert_eq!(asked["auth"]["accessor"], world.broker.hash("file/", "the-accessor").unwrap());
    assert_eq!(asked["auth"]["client_token"], world.broker.hash("file/", "hvs.the-callers-token").unwrap());
    assert_eq!(asked["request"]["operation"], "create");
    assert_eq!(asked["request"]["path"], "secret/data/webapp");
    assert_eq!(asked["request"]["remote_address"], "10.0.1.45");
    let number = world.broker.hash("file/", "5").unwrap();
    assert_eq!(asked["request"]["data"], json!({"data": {"user": "me", "pass": hash, "n": number}}));
    let key = world.broker.hash("file/", "head-secret").unwrap();
    assert_eq!(asked["request"]["headers"], json!({"x-app": ["shop"], "x-key": [key]}));
    assert_eq!(answer["response"]["data"], json!({"version": 1, "note": hash}));
    assert_eq!(answer["request"], asked["request"]);
    assert_eq!(
        (&failure["error"], &failure["response"]["data"]["error"]),
        (&json!("invalid request"), &json!("invalid request"))
    );
}

#[tokio::test(start_paused = true)]
async fn a_read_needs_one_sync_and_concurrent_requests_share_theirs() {
    for (options, operation, requests, syncs) in [
        (&[][..], Operation::Update, 1, 2),
        (&[], Operation::Read, 1, 1),
        (&[], Operation::Update, 20, 2),
        (&[], Operation::Read, 20, 1),
        (&[("sync", "none")], Operation::Update, 1, 0),
    ] {
        let world = make_fixture();
        world.broker.set_devices(vec![file_device("file/", options)], &BTreeMap::new());
        tokio::time::sleep(Duration::from_millis(1)).await;
        let (sent, answer) = (Request { operation, ..request(json!({})) }, Response::empty());
        assert!(
            join_all((0..requests).map(|_| log(&world.broker, &sent, Ok(&answer)))).await.iter().all(Result::is_ok)
        );
        assert_eq!((world.lines().len(), *world.disk.syncs.read().await), (2 * requests, syncs), "{operation:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_faster_device_answers_only_for_a_file_that_fails() {
    let world = make_fixture();
    let quick = device_spec("quick/", "file", &[("file_path", "discard")]);
    world.broker.set_devices(vec![quick, file_device("file/", &[])], &BTreeMap::new());
    let _hanging = world.disk.syncs.read().await;
    for seconds in [2, 0] {
        let began = tokio::time::Instant::now();
        log(&world.broker, &request(json!({})), Ok(&Response::empty())).await.unwrap();
        assert_eq!(began.elapsed().as_secs(), seconds);
    }
}

#[tokio::test]
async fn a_hanging_device_delays_no_request() {
    let world = make_fixture();
    let socket = device_spec("deaf/", "socket", &[("address", "elk:9200"), ("write_timeout", "20ms")]);
    world.broker.set_devices(vec![socket, file_device("file/", &[])], &BTreeMap::new());
    for _ in 0..100 {
        log(&world.broker, &request(json!({"x": "y"})), Ok(&Response::empty())).await.unwrap();
    }
    assert_eq!(world.lines().len(), 200);
    wait_until(|| world.broker.health()[0].trouble.is_some()).await;
    assert_eq!(world.broker.health()[1].trouble, None);
    assert!(world.broker.can_audit());
}

#[tokio::test]
async fn the_only_device_is_retried_often_while_it_hangs() {
    let world = make_fixture();
    world.broker.set_devices(
        vec![device_spec("deaf/", "socket", &[("address", "elk:9200"), ("write_timeout", "20ms")])],
        &BTreeMap::new(),
    );
    let long = request(json!({"list": vec![1; 6000]}));
    assert!(log(&world.broker, &long, Ok(&Response::empty())).await.is_err());
    // With growing pauses this would take 20 seconds.
    let began = tokio::time::Instant::now();
    wait_until(|| !world.broker.can_audit() && world.connected.lock().len() > 8).await;
    assert!(began.elapsed() < Duration::from_secs(12));
}

#[tokio::test]
async fn a_receiver_that_closes_each_connection_accepts_no_entry() {
    let world = make_fixture();
    world.broker.set_devices(vec![device_spec("proxy/", "socket", &[("address", "elk:9200")])], &BTreeMap::new());
    wait_until(|| !world.connected.lock().is_empty()).await;
    world.connected.lock().clear();
    let connected = Arc::clone(&world.connected);
    tokio::spawn(async move {
        loop {
            connected.lock().clear();
            tokio::task::yield_now().await;
        }
    });
    let refused = log(&world.broker, &request(json!({})), Ok(&Response::empty())).await.unwrap_err().to_string();
    assert!(refused.contains("closed the connection at once"), "{refused}");
}

#[tokio::test]
async fn writes_that_end_too_late_are_no_recovery() {
    let world = make_fixture();
    world.broker.set_devices(vec![file_device("file/", &[("write_timeout", "500ms")])], &BTreeMap::new());
    let write = async || log(&world.broker, &request(json!({})), Ok(&Response::empty())).await;
    write().await.unwrap();
    for (lines, is_able) in [(3, true), (4, false)] {
        let hanging = world.disk.hung.write().await;
        world.broker.reopen();
        write().await.unwrap_err();
        drop(hanging);
        wait_until(|| world.lines().len() == lines && world.broker.can_audit() == is_able).await;
    }
    // Nobody waits for this entry, but it is written in time.
    write().await.unwrap_err();
    wait_until(|| world.broker.can_audit()).await;
}

#[tokio::test]
async fn a_device_with_a_full_queue_counts_each_lost_entry_once() {
    let world = make_fixture();
    let socket = device_spec("deaf/", "socket", &[("address", "elk:9200"), ("write_timeout", "20ms")]);
    world.broker.set_devices(vec![socket, file_device("file/", &[])], &BTreeMap::new());
    let long = request(json!({"list": vec![1; 6000]}));
    let missed = || world.broker.health()[0].missed;
    log(&world.broker, &long, Ok(&Response::empty())).await.unwrap();
    wait_until(|| world.broker.health()[0].trouble.is_some()).await;
    while missed() == 0 {
        log(&world.broker, &long, Ok(&Response::empty())).await.unwrap();
    }
    let before = missed();
    log(&world.broker, &long, Ok(&Response::empty())).await.unwrap();
    assert_eq!(missed(), before + 2);
}

#[tokio::test]
async fn lost_entries_are_counted_in_the_log() {
    let world = make_fixture();
    world.broker.set_devices(vec![file_device("file/", &[("max_entry_bytes", "4000000")])], &BTreeMap::new());
    log(&world.broker, &request(json!({})), Ok(&Response::empty())).await.unwrap();
    world.disk.full.store(true, Ordering::SeqCst);
    // Four of these entries are longer than the queue of a device.
    let long = request(json!({"list": vec![1; holdfast_base::limits::AUDIT_QUEUE_BYTES / 5]}));
    for _ in 0..4 {
        assert!(log(&world.broker, &long, Ok(&Response::empty())).await.is_err());
    }
    assert!(!world.broker.can_audit());
    let missed = world.broker.health()[0].missed;
    assert!(missed > 0);
    world.disk.full.store(false, Ordering::SeqCst);
    wait_until(|| world.broker.can_audit()).await;
    log(&world.broker, &request(json!({})), Ok(&Response::empty())).await.unwrap();
    let missed_counts: Vec<Value> = world.lines().iter().filter_map(|line| line.get("missed").cloned()).collect();
    assert_eq!(missed_counts, [json!(missed)]);
}

#[tokio::test]
async fn a_full_disk_refuses_entries_and_leaves_no_partial_line() {
    let world = make_fixture();
    world.broker.set_devices(vec![file_device("file/", &[])], &BTreeMap::new());
    let sent = request(json!({"a": "b"}));
    log(&world.broker, &sent, Ok(&Response::empty())).await.unwrap();
    world.disk.full.store(true, Ordering::SeqCst);
    let refused = log(&world.broker, &sent, Ok(&Response::empty())).await.unwrap_err();
    assert!(refused.to_string().contains("file/: "), "{refused}");
    assert_eq!(world.lines().len(), 2);
    world.disk.full.store(false, Ordering::SeqCst);
    wait_until(|| world.broker.can_audit()).await;
    log(&world.broker, &sent, Ok(&Response::empty())).await.unwrap();
    // The log has the refused request too, because the device caught up.
    assert_eq!(world.lines().len(), 5);
}

#[tokio::test]
async fn a_device_is_tested_before_it_is_enabled() {
    let world = make_fixture();
    test_device(&world.broker, file_device("file/", &[])).await.unwrap();
    assert_eq!(world.lines()[0]["request"]["path"], "sys/audit/test");
    world.disk.full.store(true, Ordering::SeqCst);
    let refused = test_device(&world.broker, file_device("file/", &[])).await.unwrap_err();
    assert!(refused.to_string().starts_with("no audit device accepts entries: file/: "), "{refused}");
    assert!(!world.broker.is_on());
}

#[tokio::test]
async fn a_refusal_names_the_socket_and_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let at = path.display().to_string();
    let device = || device_spec("log/", "socket", &[("socket_type", "unix"), ("address", &at)]);
    let runtime = Runtime::real();
    let broker = Broker::new(runtime.clone(), Metrics::new(runtime.clock));
    let refused = test_device(&broker, device()).await.unwrap_err().to_string();
    assert!(refused.contains(&format!("log/: {at}: No such file")), "{refused}");
    let receiver = socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::DGRAM, None).unwrap();
    receiver.bind(&socket2::SockAddr::unix(&path).unwrap()).unwrap();
    broker.set_devices(vec![device()], &BTreeMap::new());
    log(&broker, &request(json!({})), Ok(&Response::empty())).await.unwrap();
    let long = request(json!({ "list": vec![1; 500_000] }));
    let refused = log(&broker, &long, Ok(&Response::empty())).await.unwrap_err().to_string();
    assert!(refused.contains(&format!("log/: {at}: an entry of ")) && refused.ends_with("too long"), "{refused}");
    drop(receiver);
    let refused = log(&broker, &request(json!({})), Ok(&Response::empty())).await.unwrap_err().to_string();
    assert!(refused.contains(&format!("log/: {at}: Connection refused")), "{refused}");
    assert!(refused.contains("operator audit-override"), "{refused}");
}

#[tokio::test]
async fn a_silent_tcp_host_fails_its_device_and_gets_the_entries_later() {
    use std::io::Read;
    for ip in ["127.0.0.1:0", "[::1]:0"] {
        let ip: std::net::SocketAddr = ip.parse().unwrap();
        let bind = |socket: socket2::Socket| socket.bind(&ip.into()).map(|()| socket);
        let bound = socket2::Socket::new(socket2::Domain::for_address(ip), socket2::Type::STREAM, None).and_then(bind);
        if bound.is_err() && ip.is_ipv6() {
            continue;
        }
        let (collector, runtime) = (bound.unwrap(), Runtime::real());
        collector.listen(8).unwrap();
        let address = collector.local_addr().unwrap().as_socket().unwrap().to_string();
        let broker = Broker::new(runtime.clone(), Metrics::new(runtime.clock));
        let device = device_spec("tcp/", "socket", &[("address", &address), ("write_timeout", "1s")]);
        broker.set_devices(vec![device], &BTreeMap::new());
        let is_served = async |number: u32| {
            let request = Request { id: format!("id-{number}-"), ..request(json!({})) };
            log(&broker, &request, Ok(&Response::empty())).await.is_ok()
        };
        assert!(is_served(0).await);
        let (silent, _) = collector.accept().unwrap();
        // This filter drops every packet.
        silent.attach_filter(&[socket2::SockFilter::new(6, 0, 0, 0)]).unwrap();
        let mut refused = 1;
        while is_served(refused).await {
            assert!(refused < 20, "the device still counts as working");
            refused += 1;
            // The length of the silence is tested.
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert!(!broker.can_audit());
        silent.set_linger(Some(Duration::ZERO)).unwrap();
        drop(silent);
        wait_until(|| broker.can_audit()).await;
        let (restarted, _) = collector.accept().unwrap();
        restarted.set_nonblocking(true).unwrap();
        let received = Mutex::new(String::new());
        wait_until(|| {
            let mut received = received.lock();
            let _ = (&restarted).read_to_string(&mut received);
            (1..refused).all(|number| received.contains(&format!("id-{number}-")))
        })
        .await;
    }
}

#[tokio::test]
async fn udp_counts_only_alone_and_while_its_port_is_open() {
    let (folder, runtime) = (tempfile::tempdir().unwrap(), Runtime::real());
    let collector = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None).unwrap();
    collector.bind(&"127.0.0.1:0".parse::<std::net::SocketAddr>().unwrap().into()).unwrap();
    let address = collector.local_addr().unwrap().as_socket().unwrap().to_string();
    let udp = || device_spec("udp/", "socket", &[("socket_type", "udp"), ("address", &address)]);
    let broker = Broker::new(runtime.clone(), Metrics::new(runtime.clock));
    let one = async || log(&broker, &request(json!({})), Ok(&Response::empty())).await.map_err(|it| it.to_string());
    let broken = device_spec("file/", "file", &[("file_path", folder.path().to_str().unwrap())]);
    broker.set_devices(vec![udp(), broken], &BTreeMap::new());
    assert!(one().await.unwrap_err().contains("udp/: UDP does not confirm") && !broker.can_audit());
    broker.set_devices(vec![udp()], &BTreeMap::new());
    one().await.unwrap();
    drop(collector);
    assert!(one().await.unwrap_err().contains("Connection refused") && !broker.can_audit());
}

#[tokio::test]
async fn a_hanging_disk_allows_only_a_few_tests() {
    let world = make_fixture();
    let hung = world.disk.hung.write().await;
    let tried = || test_device(&world.broker, file_device("file/", &[("write_timeout", "20ms")]));
    for _ in 0..limits::AUDIT_TRIALS {
        let refused = tried().await.unwrap_err();
        assert!(refused.to_string().contains("no answer within"), "{refused}");
    }
    let refused = tried().await.unwrap_err();
    assert!(refused.to_string().contains("still waiting for an answer"), "{refused}");
    drop(hung);
    wait_until(|| world.broker.acquire_test_permit().is_some()).await;
    test_device(&world.broker, file_device("file/", &[])).await.unwrap();
}

#[tokio::test]
async fn a_filter_chooses_and_the_fallback_device_takes_the_rest() {
    let world = make_fixture();
    let writes = |path: &str, options: &[(&str, &str)]| {
        device_spec(path, "file", &[&[("file_path", format!("/log/{path}").as_str())], options].concat())
    };
    let lines =
        |path: &str| world.disk.inner.bytes(Path::new(path)).unwrap_or_default().split(|b| *b == b'\n').count() - 1;
    let kv = writes("kv", &[("filter", "mount_type == kv and mount_point == \"secret\" and operation == create")]);
    world.broker.set_devices(vec![kv, writes("rest", &[("fallback", "true")])], &BTreeMap::new());
    log(&world.broker, &request(json!({})), Ok(&Response::empty())).await.unwrap();
    assert_eq!((lines("/log/kv"), lines("/log/rest")), (2, 0));
    let ssh = writes("ssh", &[("filter", "mount_type == ssh")]);
    world.broker.set_devices(vec![ssh, writes("rest", &[("fallback", "true")])], &BTreeMap::new());
    log(&world.broker, &request(json!({})), Ok(&Response::empty())).await.unwrap();
    assert_eq!((lines("/log/ssh"), lines("/log/rest")), (0, 2));
    // Such fields cannot be excluded.
    world.broker.set_devices(vec![writes("ssh", &[("filter", "mount_type == ssh")])], &BTreeMap::new());
    let refused = log(&world.broker, &request(json!({})), Ok(&Response::empty())).await.unwrap_err();
    assert!(refused.to_string().contains("filter"), "{refused}");
    assert!(!world.broker.can_audit());
}

#[tokio::test]
async fn a_long_log_is_rotated_and_its_chain_continues() {
    let world = make_fixture();
    let options = [("chain", "true"), ("rotate_bytes", "4000"), ("rotate_max_files", "3")];
    world.broker.set_devices(vec![file_device("file/", &options)], &BTreeMap::new());
    let names = async || {
        let entries = DiskSource::list(&world.disk, "/log".into()).await.unwrap();
        entries.into_iter().map(|entry| entry.name).collect::<Vec<_>>()
    };
    loop {
        log(&world.broker, &request(json!({})), Ok(&Response::empty())).await.unwrap();
        if names().await.len() == 4 {
            break;
        }
    }
    let mut archives = names().await;
    assert_eq!(archives.remove(0), "audit.log");
    let read = |name: &String| world.disk.inner.bytes(&Path::new("/log").join(name)).unwrap();
    let whole: Vec<u8> = archives.iter().flat_map(read).chain(read(&"audit.log".into())).collect();
    let mut before = chain::START;
    for line in whole.split_inclusive(|byte| *byte == b'\n') {
        assert!(chain::continues_chain(&before, line), "{}", String::from_utf8_lossy(line));
        before = chain::split_hash(line).unwrap().1;
    }
    for _ in 0..20 {
        log(&world.broker, &request(json!({})), Ok(&Response::empty())).await.unwrap();
    }
    assert_eq!(names().await.len(), 4, "three old ones are kept");
}

#[tokio::test]
async fn an_incomplete_entry_after_a_crash_is_cut_off() {
    let world = make_fixture();
    let whole = "{\"time\":\"2026-03-23T10:15:30Z\"}\n";
    let disk = Disk::new(world.disk.clone());
    disk.create_dir_all(Path::new("/log")).await.unwrap();
    disk.replace(Path::new("/log/audit.log"), format!("{whole}{{\"time\":\"20").into()).await.unwrap();
    world.broker.set_devices(vec![file_device("file/", &[])], &BTreeMap::new());
    log(&world.broker, &request(json!({})), Ok(&Response::empty())).await.unwrap();
    assert_eq!(world.lines().len(), 3);
}

/// Uses a real disk and does the same as logrotate: renames the file and sends a SIGHUP, or copies and truncates the
/// file. Also deletes the file.
#[tokio::test]
async fn rotated_and_deleted_files_are_followed() {
    let folder = tempfile::tempdir().unwrap();
    let runtime = Runtime::real();
    let disk = runtime.disk.clone();
    let path = folder.path().join("vault/audit.log");
    let broker = Broker::new(runtime.clone(), Metrics::new(runtime.clock.clone()));
    broker.set_devices(
        vec![device_spec("file/", "file", &[("file_path", path.to_str().unwrap()), ("mode", "0640")])],
        &BTreeMap::new(),
    );
    let one = || async { log(&broker, &request(json!({})), Ok(&Response::empty())).await.unwrap() };
    let lines = async |path: &Path| {
        let text = disk.read_if_exists(path).await.unwrap().unwrap_or_default();
        text.iter().filter(|byte| **byte == b'\n').count()
    };
    one().await;
    assert_eq!(lines(&path).await, 2);
    let rotated = path.with_extension("1");
    disk.rename(&path, &rotated).await.unwrap();
    one().await;
    assert_eq!((lines(&rotated).await, lines(&path).await), (4, 0));
    broker.reopen();
    one().await;
    assert_eq!((lines(&rotated).await, lines(&path).await), (4, 2));
    let copied = disk.open(&path, FileOptions::WRITE).await.unwrap();
    copied.set_len(0).await.unwrap();
    one().await;
    assert_eq!(copied.read_at(0, 1).await.unwrap()[0], b'{', "zeros before the first line");
    disk.remove(&path).await.unwrap();
    one().await;
    assert_eq!(lines(&path).await, 2);
    // The rotation leaves something that the server cannot open.
    disk.rename(&path, &rotated).await.unwrap();
    disk.create_dir_all(&path).await.unwrap();
    broker.reopen();
    one().await;
    assert_eq!(lines(&rotated).await, 4);
    disk.remove(&path).await.unwrap();
    broker.reopen();
    one().await;
    assert_eq!(lines(&path).await, 2);
}

/// Any JSON, with a mark in each string.
fn marked_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        "[a-z\"\\\\\n{}:é]{0,8}".prop_map(|text| Value::from(format!("{text}MARK{text}"))),
    ];
    leaf.prop_recursive(4, 32, 5, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
            prop::collection::btree_map("[a-z]{1,6}", inner, 0..5)
                .prop_map(|fields| Value::Object(fields.into_iter().collect::<Map<_, _>>())),
        ]
    })
}

#[test]
fn numbers_in_secret_fields_are_hashed_like_their_texts() {
    let redactor = redact::Redactor::new(&[1; 32], &file_device("file/", &[]).options);
    let data = json!({ "password": 1234, "mfa_payload": { "method": [1234] }, "ttl": 1234 });
    let mut out = Vec::new();
    redactor.write_data(&mut out, data.as_object().unwrap(), false, &redact::FieldNames::NONE);
    let hash = redactor.hash(b"1234");
    let expected = json!({ "password": hash, "mfa_payload": { "method": [hash] }, "ttl": 1234 });
    assert_eq!(serde_json::from_slice::<Value>(&out).unwrap(), expected);
}

proptest! {
    #[test]
    fn no_string_of_a_request_or_an_answer_can_be_read(sent in marked_json(), answered in marked_json(), path in "MARK[a-z]{4}") {
        let redactor = redact::Redactor::new(&[1; 32], &file_device("file/", &[]).options);
        let mut sent = request(json!({ "x": sent }));
        sent.token = Some(Secret::from("MARK"));
        sent.path = format!("auth/token/lookup/{path}");
        let event = Event {
            time: UnixTime(0), request: &sent, operation: Operation::Update, caller: None, identity_policies: &[],
            mount: None, refusal: None, headers: &[],
        };
        let details = RequestDetails::default();
        let common = entry::format_common_fields(&event, &details, &redactor);
        let failure = Error::Invalid(vec!["MARK".into()]);
        let response = Response::data(json!({ "x": answered }));
        for line in [
            entry::request_line(&Event { refusal: Some(&failure), ..event }, &common, &redactor),
            entry::response_line(&event, &details, Ok(&response), Default::default(), &common, &redactor),
            entry::response_line(&event, &details, Err(&failure), Default::default(), &common, &redactor),
        ] {
            let text = String::from_utf8(line).unwrap();
            prop_assert!(!text.contains("MARK") && !text.contains('\n'), "{}", text);
            prop_assert!(serde_json::from_str::<Value>(&text).is_ok(), "{}", text);
            let xml = String::from_utf8(jsonx::from_json(text.as_bytes())).unwrap();
            prop_assert!(xml.starts_with("<json:object") && xml.ends_with("</json:object>"));
        }
    }
}
