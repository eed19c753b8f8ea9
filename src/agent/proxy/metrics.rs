//! The agent's metrics, and the formats in which scrapers read them.

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};

use crate::agent::auto_auth::metrics::LoginMetrics;
use holdfast_base::runtime::UnixTime;

#[derive(Default)]
pub(super) struct ProxyMetrics {
    /// Requests that the server carried out.
    pub success: Counter,
    /// Requests that the server refused.
    pub client_error: Counter,
    /// Requests that reached no server.
    pub error: Counter,
    /// Answers from the cache.
    pub hit: Counter,
    /// Answers that were not in the cache.
    pub miss: Counter,
}

/// A counter that never falls.
#[derive(Default)]
pub(super) struct Counter(AtomicU64);

impl Counter {
    pub fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl ProxyMetrics {
    fn counters(&self, logins: &LoginMetrics) -> [(&'static str, u64); 7] {
        [
            ("vault.agent.auth.failure", logins.failures()),
            ("vault.agent.auth.success", logins.successes()),
            ("vault.agent.cache.hit", self.hit.get()),
            ("vault.agent.cache.miss", self.miss.get()),
            ("vault.agent.proxy.client_error", self.client_error.get()),
            ("vault.agent.proxy.error", self.error.get()),
            ("vault.agent.proxy.success", self.success.get()),
        ]
    }

    /// Returns the metrics in the format of `sys/metrics`. `kept`: number and size in bytes of the cached entries.
    pub fn to_json(&self, now: UnixTime, kept: (usize, usize), logins: &LoginMetrics) -> Value {
        let gauge = |(name, value): (&str, usize)| json!({ "Name": name, "Value": value, "Labels": {} });
        let counter = |(name, count): (&str, u64)| json!({ "Name": name, "Count": count, "Sum": count, "Labels": {} });
        json!({
            "Timestamp": now.rfc3339(),
            "Gauges": gauges(kept, logins).map(gauge),
            "Points": [],
            "Counters": self.counters(logins).map(counter),
            "Samples": [],
        })
    }

    /// Returns the metrics in the text format of Prometheus.
    pub fn to_prometheus(&self, kept: (usize, usize), logins: &LoginMetrics) -> String {
        let line = |kind: &str, name: &str, value: &dyn std::fmt::Display| {
            let name = name.replace('.', "_");
            format!("# TYPE {name} {kind}\n{name} {value}\n")
        };
        let counters = self.counters(logins).map(|(name, count)| line("counter", name, &count)).concat();
        counters + &gauges(kept, logins).map(|(name, value)| line("gauge", name, &value)).concat()
    }
}

fn gauges((entries, bytes): (usize, usize), logins: &LoginMetrics) -> [(&'static str, usize); 3] {
    [
        ("vault.agent.cache.entries", entries),
        ("vault.agent.cache.bytes", bytes),
        ("vault.agent.authenticated", logins.is_authenticated().into()),
    ]
}
