//! `service_registration "consul"`: keeps this node's service and its TTL check at a Consul agent. The id, the tags and
//! the check have Vault's names, because DNS names and load balancers select by them.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderName, Method};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::{DEADLINE, LEAVE, ROLE_POLL};
use holdfast_base::runtime::net::{NetworkSource, SocketFile};
use holdfast_base::runtime::{Listener, Network, Runtime, Stream};
use holdfast_base::telemetry::LogThrottle;
use holdfast_base::telemetry::Metrics;
use holdfast_base::telemetry::dependencies::Part;
use holdfast_base::text;
use holdfast_config::HostPort;
use holdfast_config::consul::{ConsulRegistration, ConsulToken};
use holdfast_node::node_info::HealthStatus;
use holdfast_outbound::{Http, HttpOptions, Request, TlsFiles, percent_encode, response_excerpt};

/// Pause after a failed request.
const RETRY: Duration = Duration::from_secs(1);

/// The check is renewed this often within its timeout, so that one late request does not fail it.
const RENEWALS: u32 = 3;

/// The role and health of this node, as Consul lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Status {
    is_active: bool,
    is_initialized: bool,
    /// Why clients must not be sent here; `None` if the check passes.
    obstacle: Option<&'static str>,
}

impl Status {
    pub(super) fn new(health: &HealthStatus, is_draining: bool) -> Status {
        let obstacles = [
            (health.sealed, "Vault Sealed"),
            (is_draining, "Vault Stopping"),
            (health.removed, "Vault Removed From Its Cluster"),
            (health.standby && health.ha_unhealthy, "Vault Reaches No Active Node"),
            (health.fails_requests, "Vault Fails Requests"),
        ];
        let obstacle = obstacles.into_iter().find_map(|(applies, text)| applies.then_some(text));
        Status { is_active: !health.standby, is_initialized: health.initialized, obstacle }
    }
}

/// The HTTP API of a Consul agent.
pub(in crate::server) struct Agent {
    http: Http,
    url: String,
    token: Option<ConsulToken>,
    runtime: Runtime,
}

impl Agent {
    pub(in crate::server) fn new(settings: &ConsulRegistration, runtime: &Runtime) -> Agent {
        let tls = settings.tls.clone();
        let tls = TlsFiles {
            ca_cert: tls.ca_file,
            ca_path: tls.ca_directory,
            client_cert: tls.cert_file,
            client_key: tls.key_file,
            server_name: tls.server_name,
            skip_verify: tls.skip_verify,
            ..TlsFiles::default()
        };
        let (url, net) = match settings.address.strip_prefix("unix://") {
            Some(path) => {
                ("http://localhost", Network::new(UnixSocket { net: runtime.net.clone(), path: path.into() }))
            }
            None => (settings.address.as_str(), runtime.net.clone()),
        };
        let options = HttpOptions { tls, deadline: DEADLINE, ..HttpOptions::default() };
        let http = Http::new(Runtime { net, ..runtime.clone() }, options);
        Agent { http, url: format!("{url}/v1/agent"), token: settings.token.clone(), runtime: runtime.clone() }
    }

    /// Checks that the agent answers and knows the token. Only a write would show the token's permissions.
    pub(in crate::server) async fn probe(&self) -> Result<(), String> {
        self.send(Method::GET, "services", Bytes::new()).await
    }

    async fn put(&self, path: &str, body: &Value) -> Result<(), String> {
        self.send(Method::PUT, path, body.to_string().into()).await
    }

    async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<(), String> {
        let mut request = Request::new(method, format!("{}/{path}", self.url), body);
        if let Some(token) = self.read_token().await? {
            let name = HeaderName::from_static("x-consul-token");
            request = request.with_secret(name, token.trim()).map_err(|error| error.reason)?;
        }
        let answer = self.http.send(request).await.map_err(|error| error.reason)?;
        let excerpt = || response_excerpt(answer.status.as_u16(), &answer.body);
        match answer.status.as_u16() {
            200 => Ok(()),
            403 => Err(format!("the token must exist, and have service:write for the service: {}", excerpt())),
            _ => Err(format!("the agent answered {}", excerpt())),
        }
    }

    async fn read_token(&self) -> Result<Option<String>, String> {
        Ok(match &self.token {
            None => None,
            Some(ConsulToken::Inline(token)) => Some(token.danger_expose_text().to_string()),
            Some(ConsulToken::File(file)) => {
                let bytes = self.runtime.disk.read(file).await;
                let bytes = bytes.map_err(|error| format!("{}: {error}", file.display()))?;
                Some(text::decode(&bytes).map_err(|error| format!("{}: {error}", file.display()))?.into_owned())
            }
        })
    }
}

/// A network in which every address leads to one socket. A URL cannot name both a socket and the path of a request.
struct UnixSocket {
    net: Network,
    path: PathBuf,
}

impl NetworkSource for UnixSocket {
    fn connect(&self, _: String) -> BoxFuture<'static, io::Result<Stream>> {
        self.connect_unix(&self.path)
    }

    fn connect_unix(&self, path: &Path) -> BoxFuture<'static, io::Result<Stream>> {
        let (net, path) = (self.net.clone(), path.to_path_buf());
        Box::pin(async move { net.connect_unix(&path).await })
    }

    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Listener>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::Unsupported.into())))
    }

    fn listen_unix(&self, _: &SocketFile) -> io::Result<Listener> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// This node's service at the agent.
pub(super) struct Service {
    agent: Agent,
    settings: ConsulRegistration,
    api: HostPort,
    id: String,
    check_id: String,
}

/// The last status that the agent has accepted, and the times at which it must be sent again.
#[derive(Clone, Copy)]
struct Registration {
    status: Status,
    renew_at: Instant,
    register_at: Instant,
}

impl Service {
    pub(super) fn new(settings: &ConsulRegistration, api: &HostPort, runtime: &Runtime) -> Service {
        let id = format!("{}:{}:{}", settings.service, api.host, api.port);
        let (agent, check_id) = (Agent::new(settings, runtime), format!("{id}:vault-sealed-check"));
        Service { agent, settings: settings.clone(), api: api.clone(), id, check_id }
    }

    /// Keeps the service and its check up to date until the node stops.
    pub(super) async fn keep_current(self: Arc<Self>, metrics: Metrics, status: impl Fn() -> Status) {
        let ConsulRegistration { check_timeout, reconcile_timeout, .. } = self.settings;
        let (renewal, throttle) = (check_timeout / RENEWALS, LogThrottle::default());
        let (mut published, mut has_failed) = (None::<Registration>, false);
        loop {
            let (status, now) = (status(), Instant::now());
            let current = published.filter(|last| last.status == status && now < last.register_at);
            let sent = match current {
                Some(last) if now < last.renew_at => Ok(last),
                Some(last) => {
                    self.update_check(status).await.map(|()| Registration { renew_at: now + renewal, ..last })
                }
                None => {
                    // An agent that was stalled may still carry out an older request, so the next registration is early.
                    let interval = if has_failed { reconcile_timeout.min(check_timeout) } else { reconcile_timeout };
                    let next = Registration { status, renew_at: now + renewal, register_at: now + interval };
                    self.register(status).await.map(|()| next)
                }
            };
            let (agent, id) = (&self.settings.address, &self.id);
            match &sent {
                Ok(_) if published.is_none() => tracing::info!(agent, id, "service_registration: registered in Consul"),
                Err(problem) if throttle.allows(&self.agent.runtime.clock, "consul") => {
                    tracing::warn!(agent, id, "service_registration: could not update Consul, will retry: {problem}");
                }
                _ => {}
            }
            if let Err(problem) = &sent {
                metrics.report_dependency_failure(Part::Consul, agent, problem);
            }
            // After any failure the service is registered again: a restarted agent may have forgotten it.
            (has_failed, published) = (sent.is_err(), sent.ok());
            sleep(if has_failed { RETRY } else { ROLE_POLL.min(renewal) }).await;
        }
    }

    pub(super) async fn deregister(&self) {
        let path = format!("service/deregister/{}", percent_encode(&self.id));
        let outcome = timeout(LEAVE, self.agent.send(Method::PUT, &path, Bytes::new())).await;
        if let Err(problem) = outcome.unwrap_or_else(|_| Err(format!("no answer within {LEAVE:?}"))) {
            tracing::info!(
                "service_registration: this node stops, but stays in Consul with a failing check: {problem}"
            );
        }
    }

    async fn register(&self, status: Status) -> Result<(), String> {
        let settings = &self.settings;
        let mut tags: BTreeSet<&str> = settings.tags.iter().map(String::as_str).collect();
        tags.insert(if status.is_active { "active" } else { "standby" });
        tags.extend(status.is_initialized.then_some("initialized"));
        let mut meta = settings.meta.clone();
        meta.insert("external-source".into(), "vault".into());
        // A service without a check counts as healthy, so one request creates both.
        let service = json!({
            "ID": self.id,
            "Name": settings.service,
            "Tags": tags,
            "Meta": meta,
            "Address": settings.service_address.as_ref().unwrap_or(&self.api.host),
            "Port": self.api.port,
            "Check": {
                "CheckID": self.check_id,
                "Name": "Vault Sealed Status",
                "Notes": "Passes while the node can serve or forward requests.",
                "TTL": format!("{}ms", settings.check_timeout.as_millis()),
                "Status": check_status(status),
            },
        });
        self.agent.put("service/register", &service).await?;
        // The agent keeps the status of a check that it knows.
        self.update_check(status).await
    }

    async fn update_check(&self, status: Status) -> Result<(), String> {
        let body = json!({ "Status": check_status(status), "Output": status.obstacle.unwrap_or("Vault Unsealed") });
        self.agent.put(&format!("check/update/{}", percent_encode(&self.check_id)), &body).await
    }
}

fn check_status(status: Status) -> &'static str {
    if status.obstacle.is_none() { "passing" } else { "critical" }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::atomic::{AtomicU16, Ordering};

    use super::*;
    use holdfast_base::runtime::mem_disk::MemDisk;
    use holdfast_base::sync::Mutex;
    use holdfast_outbound::testing::{FakeWebServer, make_response};

    const ACTIVE: Status = Status { is_active: true, is_initialized: true, obstacle: None };

    /// A registration with the default timeouts. The tests pause the clock.
    struct World {
        agent: FakeWebServer,
        /// The HTTP status of the agent's answers.
        answer: Arc<AtomicU16>,
        status: Arc<Mutex<Status>>,
    }

    impl World {
        async fn start() -> World {
            let (answer, status) = (Arc::new(AtomicU16::new(200)), Arc::new(Mutex::new(ACTIVE)));
            let (code, current) = (Arc::clone(&answer), Arc::clone(&status));
            let agent = FakeWebServer::new(move |_| make_response(code.load(Ordering::Relaxed), ""));
            let (runtime, file) = (Runtime { disk: MemDisk::new().disk(), ..agent.runtime() }, PathBuf::from("/a.hcl"));
            runtime.disk.replace(&file, "service_registration \"consul\" {}".into()).await.unwrap();
            let config = holdfast_config::load_dev(&runtime.disk, &[file], &BTreeMap::new(), &[], "127.0.0.1:1").await;
            let config = config.unwrap();
            let service = Service::new(&config.consul.unwrap(), &config.api_addr.at, &runtime);
            let metrics = Metrics::new(service.agent.runtime.clock.clone());
            tokio::spawn(Arc::new(service).keep_current(metrics, move || *current.lock()));
            World { agent, answer, status }
        }

        /// Lets the time pass, and returns the bodies of the registrations and of the check's updates.
        async fn run_for(&self, millis: u64) -> [Vec<Value>; 2] {
            sleep(Duration::from_millis(millis)).await;
            let requests = self.agent.take_requests();
            ["/service/register", "/check/update/"].map(|path| {
                let matching = requests.iter().filter(|request| request.line.contains(path));
                matching.map(|request| serde_json::from_str(&request.body).unwrap()).collect()
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_check_is_renewed_and_the_service_reconciled() {
        let world = World::start().await;
        assert_eq!(world.run_for(100).await.map(|bodies| bodies.len()), [1, 1]);
        let mut registrations = 0;
        for _ in 0..50 {
            let [services, checks] = world.run_for(2500).await;
            assert!((1..=2).contains(&checks.len()), "{} updates in half of the timeout", checks.len());
            registrations += services.len();
        }
        assert_eq!(registrations, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_is_sent_within_half_a_second() {
        let world = World::start().await;
        assert_eq!(world.run_for(100).await[0][0]["Tags"], json!(["active", "initialized"]));
        let health = HealthStatus { initialized: true, standby: true, ..HealthStatus::default() };
        for (sealed, is_draining, expected) in
            [(false, false, "passing"), (true, false, "critical"), (false, false, "passing"), (false, true, "critical")]
        {
            *world.status.lock() = Status::new(&HealthStatus { sealed, ..health.clone() }, is_draining);
            let [services, checks] = world.run_for(500).await;
            assert_eq!(services[0]["Tags"], json!(["initialized", "standby"]));
            assert_eq!(checks[0]["Status"], expected);
        }
    }

    #[test]
    fn a_node_that_can_serve_nothing_fails_the_check() {
        let standby = HealthStatus { initialized: true, standby: true, ..HealthStatus::default() };
        let cut_off = HealthStatus { ha_unhealthy: true, ..standby.clone() };
        let removed = HealthStatus { removed: true, ..standby.clone() };
        let failing = HealthStatus { fails_requests: true, ..standby.clone() };
        let checks = [standby, cut_off, removed, failing].map(|health| check_status(Status::new(&health, false)));
        assert_eq!(checks, ["passing", "critical", "critical", "critical"]);
    }

    #[tokio::test(start_paused = true)]
    async fn after_an_outage_the_present_role_is_registered_twice() {
        let world = World::start().await;
        world.run_for(100).await;
        world.answer.store(500, Ordering::Relaxed);
        let attempts = world.run_for(600_000).await[0].len();
        assert!((590..=600).contains(&attempts), "{attempts}");
        *world.status.lock() = Status { is_active: false, ..ACTIVE };
        world.answer.store(200, Ordering::Relaxed);
        assert_eq!(world.run_for(1000).await[0][0]["Tags"], json!(["initialized", "standby"]));
        assert_eq!(world.run_for(6000).await[0].len(), 1);
        assert_eq!(world.run_for(50_000).await[0].len(), 0);
    }
}
