//! Events: each node derives them from the writes that it applies, and keeps them in memory. Nothing is stored. A subscriber
//! gets every permitted change after its handshake, or its connection is closed.
//!
//! A module may use the modules in its own row and in the rows below, but none above. `tests/tidy/` checks this
//! table against the code.
//!
//! | module | what it is |
//! |---|---|
//! | `api` | the endpoints below `sys/events/` |
//! | `subscription` | sends one subscriber its events |
//! | `publisher` | turns changes into events, once a read index covers them |
//! | `queue` | the recent changes and events of a node |
//! | `event` | the events of a changed record |
#![forbid(unsafe_code)]

mod api;
mod event;
mod publisher;
mod queue;
mod subscription;

use std::sync::{Arc, OnceLock};

use holdfast_base::telemetry::Metric;
use holdfast_core::Core;
use holdfast_core::api::endpoint::Endpoint;
use holdfast_core::feature::Feature;

use crate::queue::{Closure, Queue};

/// The state of the events in the memory of a node.
#[derive(Default)]
pub struct Events(OnceLock<Arc<Queue>>);

impl Events {
    fn queue(core: &Core) -> &Arc<Queue> {
        core.feature::<Events>().0.get_or_init(|| Arc::new(Queue::new(core.runtime.clock.clone())))
    }

    fn reset(&self) {
        self.0.get().into_iter().for_each(|queue| queue.reset(Closure::Data));
    }
}

impl Feature for Events {
    fn rows(&self) -> Vec<&'static Endpoint> {
        api::ENDPOINTS.iter().collect()
    }

    fn start(&self, core: &Core) {
        core.raft.state().set_watcher(Events::queue(core).clone());
    }

    fn on_write(&self, key: Option<&[u8]>, _: u64) {
        if key.is_none() {
            self.reset();
        }
    }

    fn on_seal(&self) {
        self.reset();
    }

    fn update_gauges(&self, core: &Core) {
        core.metrics.set(Metric::EventSubscriptions, Events::queue(core).subscribers() as f64);
    }
}
