//! Reports for auditors: who has access, what is unused, what expires, and what a person leaves behind. A report has only
//! what its caller's policies show.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | `api` | the endpoints below `sys/reports/` |
//! | `access`, `unused`, `expiring`, `offboarding` | the rows of one report |
//! | `authorities` | the metric about the ends of CAs |
//! | `walk` | takes a report through the namespaces, in pages |
//! | `inventory` | reads the objects of a namespace |
//! | `last_uses` | stores the days of the last uses, and knows since when none was lost |
//! | `outbox` | hands the uses of one node to the active node |
#![forbid(unsafe_code)]

mod access;
mod api;
mod authorities;
mod expiring;
mod inventory;
mod last_uses;
mod offboarding;
mod outbox;
mod unused;
mod walk;

use futures_util::future::BoxFuture;

use holdfast_base::telemetry::Metric;
use holdfast_core::Core;
use holdfast_core::api::endpoint::Endpoint;
use holdfast_core::feature::Feature;

/// The state of the reports in the memory of a node.
#[derive(Default)]
pub struct Reports {
    outbox: outbox::Outbox,
    rounds: last_uses::Rounds,
}

impl Feature for Reports {
    fn rows(&self) -> Vec<&'static Endpoint> {
        api::ENDPOINTS.iter().collect()
    }

    fn start(&self, core: &Core) {
        outbox::serve_cluster_port(core);
    }

    fn stop<'a>(&'a self, core: &'a Core) -> BoxFuture<'a, ()> {
        Box::pin(self.outbox.save(core))
    }

    fn jobs<'a>(&self, core: &'a Core, term: u64) -> Vec<BoxFuture<'a, ()>> {
        vec![Box::pin(last_uses::collect_periodically(core, term)), Box::pin(authorities::watch(core))]
    }

    fn update_gauges(&self, core: &Core) {
        if !core.node.is_active() {
            core.metrics.clear(Metric::IssuerExpiry);
        }
    }
}
