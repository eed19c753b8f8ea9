//! The HTTP client of a mount. It uses the proxies of the server's environment, and later requests reuse its connections.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{Http, HttpOptions, Proxies, TlsFiles};
use holdfast_base::runtime::{Runtime, UnixTime};
use holdfast_base::sync::Mutex;

/// Domains of the services in a Kubernetes cluster, and the short name of its API server. A proxy outside the cluster does not reach them.
const OF_CLUSTER: &str = "svc,cluster.local,kubernetes.default";

/// A new client replaces the old one after this time, since the CAs of the system may have changed.
const FRESH: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub struct ClientCache(Mutex<Option<(UnixTime, TlsFiles, Http)>>);

impl ClientCache {
    /// All calls must give the same `deadline`.
    pub fn client(
        &self,
        runtime: &Runtime,
        environment: &BTreeMap<String, String>,
        tls: TlsFiles,
        deadline: Duration,
    ) -> Http {
        let (mut known, now) = (self.0.lock(), runtime.clock.now());
        known.take_if(|(created, files, _)| *files != tls || now.abs_diff(*created) >= FRESH);
        let (_, _, http) = known.get_or_insert_with(|| {
            let options = HttpOptions {
                tls: tls.clone(),
                proxies: mount_proxies(environment),
                deadline,
                ..HttpOptions::default()
            };
            (now, tls, Http::new(runtime.clone(), options))
        });
        http.clone()
    }
}

pub fn mount_proxies(environment: &BTreeMap<String, String>) -> Proxies {
    let mut proxies = Proxies::from_env(|name| environment.get(name).cloned());
    proxies.except = format!("{},{OF_CLUSTER}", proxies.except);
    if let Some(host) = environment.get("KUBERNETES_SERVICE_HOST") {
        proxies.except = format!("{},{host}", proxies.except);
    }
    proxies
}
