//! The proxy for applications. It forwards requests to the server, and adds the agent's own token to requests without
//! one. It caches the tokens and leases in the answers, returns them for equal requests, and renews them.
//!
//! [`listener`] accepts connections, [`forward`] forwards requests, and [`agent_api`] answers those for the agent itself.
//! [`request`] compares requests and finds which tokens and leases they end, [`renewable`] reads the answers, [`cache`]
//! stores them, [`renew`] keeps them alive, and [`persist`] saves them over a restart. [`static_secrets`] caches KV
//! secrets.

mod agent_api;
mod body;
mod cache;
mod forward;
mod in_process;
mod listener;
mod metrics;
mod persist;
mod redaction;
mod renew;
mod renewable;
mod request;
mod single_flight;
mod static_secrets;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};

use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;

use self::cache::Cache;
use self::metrics::ProxyMetrics;
pub use self::persist::SavedToken;
use self::persist::Writer;
use self::single_flight::SingleFlight;
use self::static_secrets::StaticSecrets;
use super::{AgentContext, Login, TaskResult};
use holdfast_base::limits::agent as limits;
use holdfast_base::sync::Mutex;
use holdfast_base::telemetry::LogThrottle;
use holdfast_config::agent::AgentConfig;

/// The proxy behind all listeners of the agent.
pub struct Proxy {
    shared: AgentContext,
    config: Arc<AgentConfig>,
    /// `None` without a `cache` stanza.
    cache: Option<SharedCache>,
    static_secrets: Option<StaticSecrets>,
    metrics: ProxyMetrics,
    throttle: LogThrottle,
    /// Whether all listeners are bound.
    listening: watch::Sender<bool>,
}

/// The cache, and the requests that wait for it.
struct SharedCache {
    cache: Mutex<Cache>,
    /// Number of the last login that was passed to the cache.
    login: AtomicU64,
    single_flight: Arc<SingleFlight>,
    /// This signal shows that the time of the next action may have changed.
    changed: Notify,
}

impl Proxy {
    /// Creates a proxy without listeners.
    pub fn new(shared: AgentContext, config: Arc<AgentConfig>) -> Arc<Proxy> {
        let cache = config.cache.as_ref().map(|_| SharedCache {
            cache: Mutex::default(),
            login: AtomicU64::new(0),
            single_flight: Arc::default(),
            changed: Notify::new(),
        });
        let (figures, throttle, listens) = (ProxyMetrics::default(), LogThrottle::default(), watch::Sender::new(false));
        let static_secrets = config.static_cache.map(StaticSecrets::new);
        Arc::new(Proxy { shared, config, cache, static_secrets, metrics: figures, throttle, listening: listens })
    }

    /// Serves all listeners and renews the cached entries, until the agent is stopped.
    ///
    /// # Errors
    /// If an address cannot be bound, or a certificate cannot be read.
    pub async fn run(self: Arc<Self>) -> TaskResult {
        let mut tasks = JoinSet::new();
        let mut places = Vec::new();
        for options in &self.config.listeners {
            let bound = listener::bind(&self.shared.runtime, options).await?;
            tracing::info!(address = %bound.address, tls = options.listener.tls.is_some(), "the agent is listening");
            let free = Arc::new(Semaphore::new(limits::CONNECTIONS));
            places.push(Arc::clone(&free));
            tasks.spawn(listener::serve(Arc::clone(&self), bound, free));
        }
        self.listening.send_replace(true);
        if self.cache.is_some() {
            tasks.spawn(renew::run_renewals(Arc::clone(&self)));
        }
        tasks.spawn(Arc::clone(&self).follow_static_secrets());
        tasks.spawn(watch_agent_token(Arc::clone(&self)));
        let writer = Writer::new(&self).map(|writer| tokio::spawn(writer.run_until_stopped()));
        self.shared.stop.wait().await;
        let all = async {
            for free in places {
                let _ = free.acquire_many(u32::try_from(limits::CONNECTIONS).unwrap_or(u32::MAX)).await;
            }
        };
        if tokio::time::timeout(limits::DRAIN, all).await.is_err() {
            tracing::warn!("the agent is stopping, and closes connections with unanswered requests");
        }
        if let Some(writer) = writer {
            writer.await.map_err(|error| error.to_string())?.write().await;
        }
        Ok(())
    }

    /// Waits until all listeners are bound.
    pub async fn wait_until_listening(&self) {
        let _ = self.listening.subscribe().wait_for(|listens| *listens).await;
    }

    /// Returns the agent's own token. If the token has changed, updates the cache first.
    fn current_login(&self) -> Option<Login> {
        let login = self.shared.tokens.borrow().clone();
        let number = |login: Option<&Login>| login.map_or(0, |login| login.number);
        let store = self.cache.as_ref().filter(|store| store.login.load(Ordering::Acquire) != number(login.as_ref()));
        let Some(store) = store else { return login };
        let mut cache = store.lock();
        // Another task may have reported a later login to the cache meanwhile.
        let login = self.shared.tokens.borrow().clone();
        let token = login.as_ref().map(|login| &login.token);
        let now = number(login.as_ref());
        match (store.login.swap(now, Ordering::AcqRel), now) {
            (before, _) if before == now => {}
            // The agent is without a token for a time only if the server has refused the former one.
            (0, _) | (_, 0) => cache.reset_agent_token(token),
            _ => cache.set_agent_token(token),
        }
        drop(cache);
        login
    }
}

/// Updates the cache after each change of the agent's own token, even if there are no requests.
async fn watch_agent_token(proxy: Arc<Proxy>) {
    let mut tokens = proxy.shared.tokens.clone();
    while tokens.changed().await.is_ok() {
        proxy.current_login();
    }
}

impl SharedCache {
    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock()
    }
}
