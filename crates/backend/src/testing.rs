//! An in-memory mount for tests of engines.
#![allow(clippy::unwrap_used, reason = "only tests call this code")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use serde_json::{Map, Value};

use crate::Login;

use crate::endpoint::{self, Endpoint};
use crate::import::{ForeignMount, Import, ImportResult, Product, Report, list_names};
use crate::logical::{Client, Operation, Request, Response, Result};
use crate::token::Hash;
use crate::{
    Backend, Call, Effect, ExternalContext, ExternalIntent, ExternalResult, MountCache, MountTxn, RecordWrite,
    RenewalLimits,
};
use holdfast_base::limits::Limits;
use holdfast_base::runtime::{Entropy, Offload, Runtime, UnixTime};

/// An engine with its own data, and a clock that the test sets.
pub struct TestMount<B> {
    backend: B,
    data: MemTxn,
    /// Wall time of the next request.
    pub now: UnixTime,
    /// HMAC of the id of the caller's token.
    pub cubbyhole: Option<Hash>,
    /// Token of the next request.
    pub caller: Option<crate::token::Entry>,
    /// Client that sends the next request.
    pub client: Client,
    /// Answer of another service to the next request's question.
    pub external_reply: Option<Value>,
    /// Id of the next request.
    pub request_id: String,
    /// The variables that the server was started with.
    pub environment: Arc<BTreeMap<String, String>>,
    cache: MountCache,
}

/// A transaction on a map, which writes directly to the map.
#[derive(Clone, Default)]
pub(crate) struct MemTxn(BTreeMap<String, Bytes>);

impl<B: Backend> TestMount<B> {
    pub fn new(backend: B) -> TestMount<B> {
        let now = UnixTime(1_700_000_000_000_000_000);
        TestMount {
            backend,
            data: MemTxn::default(),
            now,
            cubbyhole: None,
            caller: None,
            client: Client::default(),
            external_reply: None,
            request_id: String::new(),
            environment: Arc::default(),
            cache: MountCache::default(),
        }
    }

    /// Runs a request whose effect must be an answer.
    pub fn run(&mut self, operation: Operation, path: &str, data: Value) -> Result<Response> {
        match self.run_for_effect(operation, path, data)? {
            Effect::Answer(response) => Ok(response),
            Effect::DeleteUser { .. } => Ok(Response::empty()),
            other => panic!("not an answer: {other:?}"),
        }
    }

    /// Runs a request. A failed request writes nothing.
    pub fn run_for_effect(&mut self, operation: Operation, path: &str, data: Value) -> Result<Effect> {
        let before = self.data.clone();
        let request =
            Request { id: self.request_id.clone(), client: self.client.clone(), ..request(operation, path, data) };
        let backend = &self.backend;
        let call = build_call(&mut self.data, &request, path, self.now, self.cubbyhole.as_ref(), &self.cache);
        let call = Call { told: self.external_reply.as_ref(), caller: self.caller.as_ref(), ..call };
        let result = endpoint::handle(backend, call).now_or_never().expect("nothing to wait for");
        if result.is_err() {
            self.data = before;
        }
        result
    }

    /// Runs a login.
    pub fn login(&mut self, path: &str, data: Value) -> Result<Login> {
        match self.run_for_effect(Operation::Update, path, data)? {
            Effect::Login(login) => Ok(*login),
            Effect::Refuse { error, .. } | Effect::RefuseUnknown { error, .. } => Err(error),
            other => panic!("not a login: {other:?}"),
        }
    }

    /// Answers a question of the backend by asking services over this runtime.
    pub async fn query_external(&mut self, question: &Value, runtime: &Runtime) -> Result<Value> {
        let (backend, outside) = self.external_context(runtime);
        backend.ask(question, outside).await
    }

    /// Carries out an intent of [`TestMount::due_intents`], and stores the result.
    pub async fn undo(&mut self, intent: &ExternalIntent, runtime: &Runtime) -> Result<()> {
        let (backend, outside) = self.external_context(runtime);
        let writes = backend.accounts().undo(&intent.0, outside).await?;
        self.apply(&writes);
        Ok(())
    }

    /// Carries out the intent of a request, and stores the result.
    pub async fn act(&mut self, intent: &ExternalIntent, runtime: &Runtime) -> Result<ExternalResult> {
        let (backend, outside) = self.external_context(runtime);
        let result = backend.accounts().act(&intent.0, outside).await?;
        self.apply(&result.writes);
        Ok(result)
    }

    /// Revokes the secret of a lease in the other service.
    pub async fn revoke(&mut self, secret: &Value, runtime: &Runtime) -> Result<()> {
        self.revoke_issued_at(secret, UnixTime(0), runtime).await
    }

    /// Does the same as [`TestMount::revoke`] for a lease that began at `issued`.
    pub async fn revoke_issued_at(&mut self, secret: &Value, issued: UnixTime, runtime: &Runtime) -> Result<()> {
        let (backend, outside) = self.external_context(runtime);
        backend.leases().revoke(crate::lease::StoredSecret { secret, name: "" }, issued, outside).await
    }

    pub fn txn(&mut self) -> &mut dyn MountTxn {
        &mut self.data
    }

    fn apply(&mut self, writes: &[RecordWrite]) {
        for write in writes {
            match &write.value {
                Some(value) => self.data.put(&write.key, value),
                None => self.data.delete(&write.key),
            }
        }
    }

    fn external_context<'a>(&'a mut self, runtime: &'a Runtime) -> (&'a dyn Backend, ExternalContext<'a>) {
        let TestMount { backend, data, now, environment, cache: kept, .. } = self;
        (
            &*backend,
            ExternalContext {
                runtime,
                data,
                mount: "mount/",
                mount_id: [0; 16],
                plugins: None,
                now: *now,
                kept,
                environment,
                is_inherited: false,
            },
        )
    }

    /// Ends the lease with this secret.
    pub fn end_lease(&mut self, secret: &Value) -> Result<()> {
        let request = request(Operation::Update, "", Value::Object(Map::new()));
        let call = build_call(&mut self.data, &request, "", self.now, None, &self.cache);
        <dyn Backend>::leases(&self.backend).ended(secret, call).now_or_never().expect("nothing to wait for")
    }

    /// Asks the method for the renewal of a token. `remembered` is from its login.
    pub fn renew(&mut self, remembered: &BTreeMap<String, String>) -> Result<RenewalLimits> {
        let request = Request {
            client: self.client.clone(),
            ..request(Operation::Update, "auth/token/renew-self", Value::Object(Map::new()))
        };
        let call = build_call(&mut self.data, &request, "", self.now, None, &self.cache);
        let call = Call { told: self.external_reply.as_ref(), ..call };
        <dyn Backend>::logins(&self.backend).renew(call, remembered).now_or_never().expect("nothing to wait for")
    }

    pub fn read(&mut self, path: &str, data: Value) -> Result<Response> {
        self.run(Operation::Read, path, data)
    }

    pub fn update(&mut self, path: &str, data: Value) -> Result<Response> {
        self.run(Operation::Update, path, data)
    }

    pub fn list(&mut self, path: &str, data: Value) -> Result<Vec<String>> {
        let response = self.run(Operation::List, path, data)?;
        Ok(serde_json::from_value(response.data.unwrap()["keys"].clone()).unwrap())
    }

    pub fn exists(&mut self, path: &str) -> Option<bool> {
        let request = request(Operation::Update, path, Value::Object(Map::new()));
        let call = build_call(&mut self.data, &request, path, self.now, self.cubbyhole.as_ref(), &self.cache);
        let endpoint = self.backend.find(path)?;
        endpoint::exists(endpoint, call).now_or_never().expect("nothing to wait for").unwrap()
    }

    /// Runs one step of the periodic work.
    pub fn tick(&mut self) -> Result<bool> {
        let request = request(Operation::Update, "", Value::Object(Map::new()));
        let call = build_call(&mut self.data, &request, "", self.now, None, &self.cache);
        let Some(periodic) = self.backend.describe().periodic else { return Ok(false) };
        periodic.tick(call).now_or_never().expect("nothing to wait for")
    }

    /// Returns the changes in other services that are due now.
    pub fn due_intents(&mut self) -> Result<Vec<ExternalIntent>> {
        let request = request(Operation::Update, "", Value::Object(Map::new()));
        let call = build_call(&mut self.data, &request, "", self.now, None, &self.cache);
        let Some(periodic) = self.backend.describe().periodic else { return Ok(Vec::new()) };
        periodic.due(call).now_or_never().expect("nothing to wait for")
    }

    /// Imports the records of a mount of Vault or OpenBao.
    pub fn import(
        &mut self,
        product: Product,
        mount: &ForeignMount,
        records: &BTreeMap<String, Vec<u8>>,
    ) -> ImportResult<Report> {
        let (mut written, mut report) = (BTreeMap::<String, Vec<u8>>::new(), Report::default());
        let (now, entropy) = (self.now, &Entropy::seeded_u64(1));
        let mut import =
            Import { product, mount, source: records, sink: &mut written, report: &mut report, now, entropy };
        self.backend.describe().importer.expect("the backend has an import").import_records(&mut import)?;
        for (key, value) in &written {
            self.data.put(key, value);
        }
        Ok(report)
    }

    /// Returns the value that is stored at a key.
    pub fn stored_value(&self, key: &str) -> Option<Bytes> {
        self.data.0.get(key).cloned()
    }

    /// Stores a value, like [`ExternalResult::writes`](crate::ExternalResult::writes) does.
    pub fn store(&mut self, key: &str, value: &[u8]) {
        self.data.put(key, value);
    }

    /// Clears the backend's memory, like a change of the active node.
    pub fn restart(&mut self) {
        self.cache = MountCache::default();
    }

    /// Returns all keys of the mount.
    pub fn keys(&self) -> Vec<String> {
        self.data.0.keys().cloned().collect()
    }
}

/// Sends a write to one endpoint of an empty mount.
pub fn write_to_endpoint(endpoint: &'static Endpoint, path: &str, data: Value) -> Result<Effect> {
    let (mut txn, request) = (MemTxn::default(), request(Operation::Update, path, data));
    let kept = MountCache::default();
    let call = build_call(&mut txn, &request, path, UnixTime(1_700_000_000_000_000_000), None, &kept);
    endpoint::run(endpoint, call).now_or_never().expect("nothing to wait for")
}

pub fn request(operation: Operation, path: &str, data: Value) -> Request {
    let Value::Object(data) = data else { panic!("a request's data is an object") };
    Request { operation, data, ..Request::internal(path) }
}

fn build_call<'a>(
    txn: &'a mut MemTxn,
    request: &'a Request,
    path: &'a str,
    now: UnixTime,
    cubbyhole: Option<&'a Hash>,
    kept: &'a MountCache,
) -> Call<'a> {
    // No node reports the writes of a test.
    kept.timetable.clear();
    static OPTIONS: BTreeMap<String, String> = BTreeMap::new();
    static ENTROPY: std::sync::LazyLock<Entropy> = std::sync::LazyLock::new(|| Entropy::seeded_u64(1));
    // A shared pool limits the jobs of its one client, so a test would have to wait for tests on other threads.
    thread_local! {
        static OFFLOAD: &'static Offload = Box::leak(Box::new(Offload::inline()));
    }
    let lease = Duration::from_secs(2_764_800);
    Call {
        request,
        path,
        mount: "mount/",
        accessor: "mount_12345678",
        options: &OPTIONS,
        default_lease: lease,
        max_lease: lease,
        caller: None,
        cubbyhole,
        identity: &|name| {
            let value = match name {
                "identity.entity.name" => "ann",
                "identity.entity.metadata.space" => " ",
                "identity.entity.metadata.comma" => ",",
                _ => return None,
            };
            Some(value.to_string())
        },
        told: None,
        params: Vec::new(),
        txn,
        now,
        entropy: &ENTROPY,
        offload: OFFLOAD.with(|offload| *offload),
        limits: &Limits::PRODUCTION,
        kept,
    }
}

impl MountTxn for MemTxn {
    fn get<'a>(&'a mut self, key: &'a str) -> BoxFuture<'a, Result<Option<Bytes>>> {
        Box::pin(ready(Ok(self.0.get(key).cloned())))
    }

    fn put(&mut self, key: &str, value: &[u8]) {
        self.0.insert(key.to_string(), Bytes::copy_from_slice(value));
    }

    fn delete(&mut self, key: &str) {
        self.0.remove(key);
    }

    fn list<'a>(&'a mut self, prefix: &'a str, after: &'a str, limit: usize) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(ready(Ok(list_names(self.0.keys(), prefix, after, limit))))
    }

    fn password_policy<'a>(&'a mut self, name: &'a str) -> BoxFuture<'a, Result<Option<String>>> {
        let text = "length = 8\nrule \"charset\" { charset = \"'\\\\\" min-chars = 1 }";
        Box::pin(ready(Ok((name == "quotes").then(|| text.to_string()))))
    }

    fn records<'a>(
        &'a mut self,
        folder: &'a str,
        after: &'a str,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<(String, Bytes)>>> {
        let records = (self.0.range(format!("{folder}{after}\0")..))
            .map_while(|(key, value)| Some((key.strip_prefix(folder)?.to_string(), value.clone())));
        Box::pin(ready(Ok(records.take(limit).collect())))
    }
}
