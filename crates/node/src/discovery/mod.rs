//! The addresses at which a node looks for its cluster: those of `retry_join`, and those that `auto_join` discovers.
//!
//! A provider only proposes addresses. A discovered node has to prove that it has the seal key, like a written one.

mod aws;
mod dns;
mod kubernetes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Notify;

use holdfast_base::runtime::{Disk, Runtime};
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::LogThrottle;
use holdfast_config::auto_join::{AutoJoin, Provider};
use holdfast_config::{ConfigError, HostPort, Pem, RetryJoin, Storage, Url};

/// Shortest pause between two searches, because the APIs of clouds limit the rate of requests.
const PAUSE: Duration = Duration::from_secs(2);

/// Deadline of one search with all its requests.
const DEADLINE: Duration = Duration::from_secs(20);

/// Maximum number of addresses from one search. A node contacts all of them at once.
const ADDRESSES_MAX: usize = 64;

/// Maximum size of a provider's answer in bytes.
const ANSWER_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The failure of a search before its first result.
const NOT_RUN: &str = "has not run yet";

/// A handle to the written targets and the searches of one node.
#[derive(Clone)]
pub struct JoinTargets(Arc<Sources>);

/// The targets that are known now.
#[derive(Clone, Debug, Default)]
pub struct Candidates {
    /// The written targets, then the discovered ones. They may include this node, and one node under several addresses.
    pub targets: Vec<RetryJoin>,
    /// The reason for each search that has no current result. Its earlier addresses stay in `targets`.
    pub failures: Vec<String>,
}

struct Sources {
    runtime: Runtime,
    environment: Arc<BTreeMap<String, String>>,
    written: Vec<RetryJoin>,
    searches: Vec<Search>,
    throttle: LogThrottle,
}

struct Search {
    block: AutoJoin,
    /// Wakes the task of this search.
    wanted: Notify,
    /// Kept between searches, because it caches the credentials.
    aws_client: Mutex<Option<Arc<holdfast_outbound::aws::Client>>>,
    result: Mutex<SearchResult>,
}

struct SearchResult {
    targets: Vec<RetryJoin>,
    failure: Option<String>,
}

/// An address from a provider.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DiscoveredAddress {
    host: String,
    /// `None` for the port of the `retry_join` block.
    port: Option<u16>,
    /// The name that an SRV record gave, if `host` is one of its addresses.
    name: Option<String>,
}

impl DiscoveredAddress {
    fn new(host: impl ToString, port: Option<u16>) -> DiscoveredAddress {
        DiscoveredAddress { host: host.to_string(), port, name: None }
    }
}

impl JoinTargets {
    /// Sends no request yet: see [`JoinTargets::run`].
    ///
    /// # Errors
    /// If the node depends on a provider that this build lacks.
    pub fn new(
        storage: &Storage,
        runtime: &Runtime,
        environment: &Arc<BTreeMap<String, String>>,
    ) -> Result<JoinTargets, ConfigError> {
        let needs_aws = storage.auto_join.iter().any(|block| matches!(block.provider, Provider::Aws(_)));
        if needs_aws && storage.retry_join.is_empty() {
            holdfast_outbound::aws::check_supported()
                .map_err(|error| ConfigError::Whole(format!("auto_join: {error}")))?;
        }
        let new_search = |block: &AutoJoin| Search {
            block: block.clone(),
            wanted: Notify::new(),
            aws_client: Mutex::default(),
            result: Mutex::new(SearchResult { targets: Vec::new(), failure: Some(NOT_RUN.into()) }),
        };
        Ok(JoinTargets(Arc::new(Sources {
            runtime: runtime.clone(),
            environment: Arc::clone(environment),
            written: storage.retry_join.clone(),
            searches: storage.auto_join.iter().map(new_search).collect(),
            throttle: LogThrottle::default(),
        })))
    }

    /// Returns the last results and asks for new searches. It does not wait for them, so that a silent provider does not
    /// delay the other targets.
    pub fn current(&self) -> Candidates {
        let mut candidates = Candidates { targets: self.0.written.clone(), failures: Vec::new() };
        for search in &self.0.searches {
            search.wanted.notify_one();
            let result = lock(&search.result);
            for target in &result.targets {
                if !candidates.targets.iter().any(|known| known.leader_api_addr == target.leader_api_addr) {
                    candidates.targets.push(target.clone());
                }
            }
            let provider = &search.block.provider;
            candidates
                .failures
                .extend(result.failure.iter().map(|error| format!("the search for {provider}: {error}")));
        }
        candidates
    }

    /// Returns whether each search has ended at least once, with or without success.
    pub fn has_searched(&self) -> bool {
        self.0.searches.iter().all(|search| lock(&search.result).failure.as_deref() != Some(NOT_RUN))
    }

    /// Returns whether all targets come from searches.
    pub fn has_only_searches(&self) -> bool {
        self.0.written.is_empty() && !self.0.searches.is_empty()
    }

    /// Carries out the searches that [`JoinTargets::current`] asks for, until the node stops.
    pub async fn run(self) {
        join_all(self.0.searches.iter().map(|search| self.0.refresh_on_demand(search))).await;
    }

    /// Carries out each search once, and returns the results.
    pub async fn search_now(&self) -> Candidates {
        join_all(self.0.searches.iter().map(|search| self.0.refresh(search))).await;
        self.current()
    }
}

impl Sources {
    async fn refresh_on_demand(&self, search: &Search) {
        loop {
            search.wanted.notified().await;
            self.refresh(search).await;
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn refresh(&self, search: &Search) {
        let found = tokio::time::timeout(DEADLINE, Box::pin(self.ask_provider(search))).await;
        let found = found.unwrap_or_else(|_| Err(format!("no answer within {DEADLINE:?}")));
        let subject = search.block.provider.to_string();
        let mut result = lock(&search.result);
        match found.and_then(|addresses| to_targets(&search.block, addresses)) {
            Ok(targets) => {
                if result.failure.is_some() || result.targets != targets {
                    let addresses: Vec<String> = targets.iter().map(|one| one.leader_api_addr.to_string()).collect();
                    let addresses = addresses.join(" ");
                    tracing::info!(search = subject, addresses, "auto_join: found {} addresses", targets.len());
                }
                *result = SearchResult { targets, failure: None };
            }
            // The earlier addresses stay, so that a cluster can form again while its provider is down.
            Err(error) => {
                if self.throttle.allows(&self.runtime.clock, &subject) {
                    tracing::warn!(search = subject, error, "auto_join: the search failed, will retry");
                }
                result.failure = Some(error);
            }
        }
    }

    async fn ask_provider(&self, search: &Search) -> Result<Vec<DiscoveredAddress>, String> {
        let (runtime, environment) = (&self.runtime, &self.environment);
        match &search.block.provider {
            Provider::Dns(wanted) => dns::find_addresses(runtime, wanted, search.block.port).await,
            Provider::Srv(wanted) => dns::find_services(runtime, wanted).await,
            Provider::Kubernetes(wanted) => kubernetes::find_pods(runtime, environment, wanted).await,
            Provider::Aws(wanted) => {
                let cached = lock(&search.aws_client).take();
                let client = match cached {
                    Some(client) => client,
                    None => Arc::new(aws::create_client(runtime, environment, wanted)?),
                };
                // After a failure, the next search looks for the region and the credentials again.
                let found = aws::find_instances(&client, wanted).await?;
                *lock(&search.aws_client) = Some(client);
                Ok(found)
            }
        }
    }
}

/// Returns the targets in a fixed order. Addresses that cannot be those of a node are left out.
fn to_targets(block: &AutoJoin, addresses: Vec<DiscoveredAddress>) -> Result<Vec<RetryJoin>, String> {
    let addresses = BTreeSet::from_iter(addresses);
    if addresses.len() > ADDRESSES_MAX {
        return Err(format!(
            "it finds more than {ADDRESSES_MAX} addresses: narrow it down to the nodes of this cluster"
        ));
    }
    let to_target = |DiscoveredAddress { host, port, name }| {
        let at = HostPort { host, port: port.unwrap_or(block.port) };
        // The host becomes a part of URLs, so it must pass the checks of a written one.
        let at = HostPort::parse(&at.to_string(), None).ok().filter(|at| at.port != 0 && !at.is_unspecified())?;
        Some(RetryJoin {
            leader_api_addr: Url { tls: block.tls, at },
            ca_cert: block.ca_cert.clone(),
            client: block.client.clone(),
            tls_servername: block.tls_servername.clone().or(name),
        })
    };
    Ok(addresses.into_iter().filter_map(to_target).collect())
}

/// Returns the text of a certificate or a key.
///
/// # Errors
/// If its file cannot be read. The error names the file.
pub async fn load_pem(disk: &Disk, pem: &Pem) -> Result<Vec<u8>, String> {
    match pem {
        Pem::Inline(text) => Ok(text.clone().into_bytes()),
        Pem::File(path) => Ok(disk.read(path).await.map_err(|error| format!("{}: {error}", path.display()))?.to_vec()),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

#[cfg(test)]
mod tests;
