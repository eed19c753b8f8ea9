//! Tests that are made from the rows of all endpoints, so that a new endpoint gets them without a line of its own.
//! `row-samples.toml`, in `tests/it/fixtures/` and in the folders of `tests/backends/`, has the values that their requests need.

mod aliases;
mod costs;
mod defaults;
mod fields;
mod forms;
mod identifiers;
mod marked_secrets;
mod namespaces;
mod parameters;
mod partial_updates;
mod rights;
mod rules;
mod snapshots;
mod vault;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast::catalog;
use holdfast::server::{Environment, Node, Tuning};
use holdfast_backend::logical::contract::UNDECLARED;
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_backend::logical::{Error, Operation, Request, Response, namespace, pattern};
use holdfast_backend::policy::aliases::MountAliases;
use holdfast_backend::policy::path::{canonicalize, with_trailing_slash};
use holdfast_base::runtime::net::{NetworkSource, SocketFile};
use holdfast_base::runtime::{Listener, Network, Runtime, Stream};
use holdfast_base::secret::Secret;
use holdfast_config::Config;
use holdfast_core::api::sys::RowScope;
use holdfast_core::request::pipeline::process_request;
use holdfast_raft::state::EngineKind;
use serde_json::{Map, Value, json};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::support::NO_METADATA;
use crate::support::ports::Ports;

/// The name of the objects that the tests create.
const NAME: &str = "thing";

/// The namespace of the tests that run in a child.
const CHILD: &str = "team";

/// The namespaces of a test's requests and tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Root,
    Child,
    /// Tokens of the root act in the child. Their rules have its name in front.
    ChildFromAbove,
}

impl Scope {
    const ALL: [Scope; 3] = [Scope::Root, Scope::Child, Scope::ChildFromAbove];

    fn endpoints(self) -> Vec<MountedEndpoint> {
        let mut places = list_mounted_endpoints();
        places.retain(|place| self == Scope::Root || place.scope() == RowScope::All);
        places
    }
}

/// A row in a mount.
struct MountedEndpoint {
    mount: String,
    row: EndpointInfo,
    aliases: MountAliases,
}

impl MountedEndpoint {
    /// Returns the whole path with the names of its parameters.
    fn pattern(&self) -> String {
        format!("{}{}", self.mount, self.row.path)
    }

    fn scope(&self) -> RowScope {
        let rows = holdfast::features::builtin_rows();
        let row = rows.system().find(|row| self.mount == "sys/" && row.path == self.row.path);
        row.map_or(RowScope::All, RowScope::of)
    }

    fn has(&self, operation: Operation) -> bool {
        self.row.find_operation(operation).is_some()
    }

    /// Returns the fields that the body may have.
    fn fields(&self) -> impl Iterator<Item = &'static Field> {
        let path = self.row.path;
        let is_in_body =
            move |field: &&Field| field.name != "*" && pattern::param_names(path).all(|name| name != field.name);
        self.row.fields.iter().filter(|field| field.unsupported.is_none()).filter(is_in_body)
    }

    /// Returns whether the path names an object that can be written and read.
    fn is_object(&self) -> bool {
        self.row.path.ends_with('}') && self.has(Operation::Update) && self.has(Operation::Read)
    }

    fn is_below(&self, object: &MountedEndpoint) -> bool {
        self.mount == object.mount && self.row.path.starts_with(&format!("{}/", object.row.path))
    }
}

/// Returns the path of each type of mount, with the body that mounts it.
fn mounts() -> Vec<(String, Value)> {
    let engines = catalog::BUILT_IN.names(false).into_iter().map(|kind| (format!("{kind}/"), json!({ "type": kind })));
    let methods =
        catalog::BUILT_IN.names(true).into_iter().map(|kind| (format!("auth/{kind}/"), json!({ "type": kind })));
    let versioned = ("kv2/".to_string(), json!({ "type": "kv", "options": { "version": "2" } }));
    engines.chain(methods).chain([versioned]).collect()
}

/// Returns the path that enables a mount.
fn enabling(mount: &str) -> String {
    let folder = if mount.starts_with("auth/") { "sys" } else { "sys/mounts" };
    format!("{folder}/{}", mount.trim_end_matches('/'))
}

fn list_mounted_endpoints() -> Vec<MountedEndpoint> {
    let mut all: Vec<(String, Vec<EndpointInfo>, MountAliases)> = holdfast::features::builtin_rows()
        .by_mount()
        .map(|(mount, rows)| (mount.to_string(), rows, MountAliases::builtin(mount)))
        .into();
    for (mount, body) in mounts().into_iter().chain([("cubbyhole/".to_string(), json!({ "type": "cubbyhole" }))]) {
        let options: BTreeMap<String, String> = serde_json::from_value(body["options"].clone()).unwrap_or_default();
        let backend =
            catalog::find_backend(body["type"].as_str().expect("a type"), mount.starts_with("auth/"), &options)
                .expect("a backend");
        let aliases = MountAliases::new(&mount, backend.describe().path_aliases);
        all.push((mount, backend.rows(), aliases));
    }
    let in_mount = |(mount, rows, aliases): (String, Vec<EndpointInfo>, MountAliases)| {
        rows.into_iter().map(move |row| MountedEndpoint { mount: mount.clone(), row, aliases })
    };
    let (mut places, samples): (Vec<_>, _) =
        (all.into_iter().flat_map(in_mount).collect(), fixture("row-samples.toml"));
    places.sort_by_key(|place| !lists(&samples["written_first"], &place.pattern()));
    places
}

fn fixture(name: &str) -> Value {
    crate::support::backends::read_merged(&format!("tests/it/fixtures/{name}"))
}

/// Returns whether a list of a fixture has this text.
fn lists(list: &Value, text: &str) -> bool {
    list.as_array().is_some_and(|list| list.iter().any(|entry| entry == text))
}

/// Returns a valid value of the field's kind.
fn usual(field: &Field) -> Value {
    match (field.kind, field.values.last()) {
        (_, Some(value)) => json!(value),
        (FieldKind::Flag, _) => json!(true),
        (FieldKind::Integer | FieldKind::Duration, _) => json!(7),
        (FieldKind::List, _) => json!(["10.7.0.0/16"]),
        (FieldKind::Map | FieldKind::Any, _) => json!({ "other": "7" }),
        (FieldKind::Text | FieldKind::Moment, _) => json!("other"),
    }
}

#[track_caller]
fn assert_none(faults: &[String]) {
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

/// A node with a mount of each type. It can connect only to a stand-in for IAM, whatever a request or a default names.
struct Server {
    node: Node,
    root: String,
    /// The only unseal share.
    share: Value,
    /// The namespace of all requests; empty for the root.
    namespace: &'static str,
    has_tokens_above: bool,
    samples: Value,
    /// Certificate of the CA at `pki/`.
    certificate: Value,
    /// Number of policies that the test has written.
    policies: AtomicUsize,
    _ports: Ports,
}

impl Server {
    async fn start() -> Server {
        Server::start_in(None).await
    }

    async fn start_for(scope: Scope) -> Server {
        eprintln!("the next requests have the scope {scope:?}");
        let mut server = Server::start().await;
        if scope != Scope::Root {
            server.enter_new_namespace(CHILD).await;
        }
        server.has_tokens_above = scope == Scope::ChildFromAbove;
        server
    }

    /// With `data`, the node keeps its Raft log and its state in that directory, as in production.
    async fn start_in(data: Option<&Path>) -> Server {
        let own = Targets::new().with_target("holdfast", tracing::Level::TRACE);
        let _ = tracing_subscriber::registry()
            .with(tracing_subscriber::fmt::layer().with_writer(|| Log))
            .with(own)
            .try_init();
        let real = Runtime::real();
        let mut ports = Ports::reserve();
        let iam_port = ports.next();
        crate::support::iam::start_stand_in(iam_port);
        let iam = format!("127.0.0.1:{iam_port}");
        let runtime = Runtime { net: Network::new(OnlyIam { real: real.net.clone(), iam }), ..real };
        Server::launch(runtime, Tuning::default(), ports, data).await
    }

    async fn launch(runtime: Runtime, tuning: Tuning, mut ports: Ports, data: Option<&Path>) -> Server {
        // The cluster port is the next one after the API port.
        let (api, _cluster) = (ports.next(), ports.next());
        let listen = format!("127.0.0.1:{api}");
        let config = data.map_or_else(|| Config::dev(&listen), |data| Config::dev_member(&listen, "rows", data, &[]));
        let config = config.expect("a configuration");
        let disk_engine = data.map_or(EngineKind::Memory, |_| tuning.disk_engine);
        let environment = Environment(Arc::new(
            NO_METADATA.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        ));
        let tuning = Tuning { disk_engine, segment_bytes: 1 << 20, environment, ..tuning };
        let mut server = Server {
            node: Node::start(config, runtime, tuning).await.expect("the node starts"),
            root: String::new(),
            share: Value::Null,
            namespace: "",
            has_tokens_above: false,
            samples: fixture("row-samples.toml"),
            certificate: Value::Null,
            policies: AtomicUsize::new(0),
            _ports: ports,
        };
        let made = server.written("sys/init", json!({ "secret_shares": 1, "secret_threshold": 1 })).await;
        server.share = made["keys"][0].clone();
        server.unseal().await;
        server.root = made["root_token"].as_str().expect("a token").to_string();
        server.enable_mounts().await;
        server
    }

    async fn unseal(&self) {
        self.written("sys/unseal", json!({ "key": self.share })).await;
        while !self.node.core().node.is_active() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Creates a child of the root with a mount of each type, and sends all later requests there.
    async fn enter_new_namespace(&mut self, name: &'static str) {
        self.namespace = "";
        self.written(&format!("sys/namespaces/{name}"), json!({})).await;
        self.namespace = name;
        self.enable_mounts().await;
    }

    async fn enable_mounts(&mut self) {
        for (mount, body) in mounts() {
            self.written(&enabling(&mount), body).await;
        }
        let ca = self.written("pki/root/generate/internal", json!({ "common_name": "root", "key_type": "ec" })).await;
        self.certificate = ca["certificate"].clone();
    }

    /// Returns the sample for a field or a parameter. The longest matching beginning of the path decides.
    fn sample(&self, place: &MountedEndpoint, name: &str) -> Option<Value> {
        let (pattern, tables) = (place.pattern(), self.samples["values"].as_object().expect("tables"));
        let matching = tables.iter().filter(|(begin, table)| pattern.starts_with(*begin) && table.get(name).is_some());
        let value = &matching.max_by_key(|(begin, _)| begin.len())?.1[name];
        static UNIQUE: AtomicUsize = AtomicUsize::new(0);
        Some(match value.as_str() {
            Some("CERTIFICATE") => self.certificate.clone(),
            Some("UNIQUE") => json!(format!("unique-{}", UNIQUE.fetch_add(1, Ordering::Relaxed))),
            _ => value.clone(),
        })
    }

    /// Returns the path of the row. Parameters without a sample get `name`.
    fn path(&self, place: &MountedEndpoint, name: &str) -> String {
        pattern::param_names(place.row.path).fold(place.pattern().replace("...}", "}"), |path, parameter| {
            let sample = self.sample(place, &format!("{{{parameter}}}"));
            path.replace(&format!("{{{parameter}}}"), sample.as_ref().and_then(Value::as_str).unwrap_or(name))
        })
    }

    /// Returns a body with the fields that have a sample or are required.
    fn body(&self, place: &MountedEndpoint) -> Value {
        let value = |field: &Field| self.sample(place, field.name).or_else(|| field.required.then(|| usual(field)));
        let mut body: Map<String, Value> =
            place.fields().filter_map(|field| Some((field.name.to_string(), value(field)?))).collect();
        if place.row.fields.iter().any(|field| field.name == "*") {
            body.insert("any".into(), json!("value"));
        }
        body.into()
    }

    fn request(&self, operation: Operation, path: &str, token: &str, body: Value) -> Request {
        let path = canonicalize(path).expect("a path");
        let path = if operation.lists() { with_trailing_slash(path) } else { path };
        let token = Some(token).filter(|token| !token.is_empty()).map(Secret::from);
        let data = body.as_object().cloned().expect("an object");
        let mut request = Request { operation, token, data, ..Request::internal(&path) };
        if !self.namespace.is_empty() {
            request.headers.insert(namespace::HEADER.into(), self.namespace.into());
        }
        request
    }

    async fn send(&self, operation: Operation, path: &str, token: &str, body: Value) -> Result<Response, Error> {
        process_request(self.node.core(), &self.request(operation, path, token, body)).await
    }

    /// Sends a write with the root token, which must succeed, and returns the answer's data.
    async fn written(&self, path: &str, body: Value) -> Value {
        let response = self.write(path, body).await.unwrap_or_else(|error| panic!("{path}: {error}"));
        match response.raw {
            Some(raw) => serde_json::from_slice(&raw.body).expect("JSON"),
            None => response.data.map_or(Value::Null, Value::Object),
        }
    }

    async fn write(&self, path: &str, body: Value) -> Result<Response, Error> {
        self.send(Operation::Update, path, &self.root, body).await
    }

    async fn read(&self, path: &str) -> Option<Value> {
        let response = self.send(Operation::Read, path, &self.root, json!({})).await.ok()?;
        response.data.map(Value::Object)
    }

    /// Creates an object with this name in each row that has objects, and returns those rows.
    async fn create_objects<'a>(&self, places: &'a [MountedEndpoint], name: &str) -> Vec<&'a MountedEndpoint> {
        let (mut created, mut faults) = (Vec::new(), Vec::new());
        for place in places.iter().filter(|place| lists(&self.samples["written_first"], &place.pattern())) {
            self.written(&place.pattern(), self.body(place)).await;
        }
        for place in places.iter().filter(|place| place.is_object()) {
            if lists(&self.samples["without_object"], &place.pattern()) {
                continue;
            }
            match self.write(&self.path(place, name), self.body(place)).await {
                Ok(_) => created.push(place),
                Err(error) => faults.push(format!("row-samples.toml lacks a value for {}: {error}", place.pattern())),
            }
        }
        assert_none(&faults);
        created
    }

    /// Returns a token whose only policy has these paths, each with its capabilities.
    async fn token(&self, rules: &[(&str, &str)]) -> String {
        let rule = |(path, capabilities): &(&str, &str)| {
            let path = if self.has_tokens_above { format!("{}/{path}", self.namespace) } else { path.to_string() };
            format!("path {path:?} {{ capabilities = {:?} }}\n", capabilities.split(' ').collect::<Vec<_>>())
        };
        let name = format!("rules-{}", self.policies.fetch_add(1, Ordering::Relaxed));
        let text: String = rules.iter().map(rule).collect();
        let write = async |path: &str, body: Value| {
            let mut request = self.request(Operation::Update, path, &self.root, body);
            if self.has_tokens_above {
                request.headers.remove(namespace::HEADER);
            }
            process_request(self.node.core(), &request).await.unwrap_or_else(|error| panic!("{path}: {error}"))
        };
        write(&format!("sys/policies/acl/{name}"), json!({ "policy": text })).await;
        let made = write("auth/token/create", json!({ "policies": [name], "no_default_policy": true })).await;
        made.auth.expect("a token").client_token
    }
}

/// Each of these tests also checks that no function has asked for a field outside of its row.
impl Drop for Server {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            assert_none(&Log::lines_with(UNDECLARED));
        }
    }
}

/// The log of the node, at all levels.
struct Log;

static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

impl Log {
    fn lines_with(text: &str) -> Vec<String> {
        let log = LOG.lock().expect("the log");
        String::from_utf8_lossy(&log).lines().filter(|line| line.contains(text)).map(String::from).collect()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.lock().expect("the log").write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A network that refuses all outgoing connections, except those to `iam.test`.
struct OnlyIam {
    real: Network,
    /// Address of the stand-in for IAM.
    iam: String,
}

const IAM_HOST: &str = "iam.test:80";

/// A child's mount resolves the name before it connects. No packet goes to this address.
const IAM_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 80);

impl NetworkSource for OnlyIam {
    fn lookup(&self, address: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let found = if address == IAM_HOST { Some(IAM_ADDRESS) } else { address.parse().ok() };
        Box::pin(std::future::ready(found.map(|found| vec![found]).ok_or(io::Error::from(io::ErrorKind::NotFound))))
    }

    fn connect(&self, address: String) -> BoxFuture<'static, io::Result<Stream>> {
        let is_iam = address == IAM_HOST || address == IAM_ADDRESS.to_string();
        let (real, iam) = (is_iam.then(|| self.real.clone()), self.iam.clone());
        Box::pin(async move { real.ok_or(io::ErrorKind::ConnectionRefused)?.connect(&iam).await })
    }

    fn listen(&self, address: String) -> BoxFuture<'static, io::Result<Listener>> {
        let real = self.real.clone();
        Box::pin(async move { real.listen(&address).await })
    }

    fn listen_unix(&self, file: &SocketFile) -> io::Result<Listener> {
        self.real.listen_unix(file)
    }

    fn connect_unix(&self, _: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }
}
