//! The common part of the loads whose clients work in rounds, each with objects of its own.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::Method;
use serde_json::Value;

use super::throttle;
use crate::base::rng::SeededRng;
use crate::cluster::ClusterHandle;
use crate::cluster::http::{HttpClient, HttpResponse};

pub(super) const DEADLINE: Duration = Duration::from_secs(2);
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(400);

/// A load with its configuration `C` and its history `H`. Clones share the history and the stop switch.
#[derive(Clone)]
pub struct Load<C, H> {
    pub(super) cluster: ClusterHandle,
    pub(super) config: C,
    token: Arc<str>,
    history: Arc<Mutex<H>>,
    stop: Arc<AtomicBool>,
}

/// A client that calls random nodes.
#[derive(Clone)]
pub(super) struct Caller<C, H> {
    pub load: Load<C, H>,
    pub http: HttpClient,
    pub draw: SeededRng,
}

impl<C: Clone, H: Clone + Default> Load<C, H> {
    pub fn new(cluster: ClusterHandle, config: C, root_token: &str) -> Self {
        Load { cluster, config, token: root_token.into(), history: Arc::default(), stop: Arc::default() }
    }

    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub fn history(&self) -> MutexGuard<'_, H> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn caller(&self, name: &str) -> Caller<C, H> {
        Caller { load: self.clone(), http: self.cluster.new_client(), draw: SeededRng::new(self.cluster.seed(), name) }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    pub(super) fn now_ns(&self) -> u64 {
        self.cluster.trace().now().as_nanos() as u64
    }
}

impl<C: Clone, H: Clone + Default> Caller<C, H> {
    pub fn draw_node(&self) -> usize {
        self.load.cluster.draw_node(self.load.cluster.primary(), &self.draw)
    }

    /// Sends a write, or without a body a read.
    pub async fn call_as(&self, token: &str, path: &str, body: Option<Value>) -> Option<HttpResponse> {
        let (path, method) = (format!("/v1/{path}"), if body.is_some() { Method::POST } else { Method::GET });
        let call = self.http.call(self.load.cluster.address(self.draw_node()), method, &path, token, body.as_ref());
        tokio::time::timeout(DEADLINE, call).await.ok()?.ok()
    }

    /// Like [`Self::call_as`], with the root token.
    pub async fn call(&self, path: &str, body: Option<Value>) -> Option<HttpResponse> {
        self.call_as(&self.load.token, path, body).await
    }

    pub async fn write(&self, path: &str, body: Value) -> Option<Value> {
        self.call(path, Some(body)).await.filter(|answer| answer.status < 300).map(|answer| answer.body)
    }

    pub async fn pause(&self) {
        loop {
            tokio::time::sleep(self.draw.duration(&(Duration::ZERO..PAUSE_MAX))).await;
            if self.load.is_stopped() || !throttle::should_skip_call(&self.load.cluster, PAUSE_MAX, &self.draw) {
                return;
            }
        }
    }
}
