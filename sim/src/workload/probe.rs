//! A client that measures outages. It never waits for an answer before its next write, so a node that hangs does not
//! hide that the others serve. No checker reads its secrets, so it may run during the restore of a snapshot.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hyper::Method;
use serde_json::json;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use crate::cluster::ClusterHandle;

const INTERVAL: Duration = Duration::from_millis(50);
const DEADLINE: Duration = Duration::from_secs(2);
/// Number of secrets. Writes that wait for a leader together should not conflict.
const KEYS: usize = 64;

/// The running client, which stops on drop.
pub struct WriteProbe {
    pub began: Instant,
    /// Time and node of each successful write.
    successes: Arc<Mutex<Vec<(Instant, usize)>>>,
    access: Arc<Mutex<ProbeAccess>>,
    task: JoinHandle<()>,
}

struct ProbeAccess {
    token: String,
    /// The nodes whose certificates the probe takes for expired.
    expired: BTreeSet<usize>,
}

impl WriteProbe {
    pub fn start(cluster: ClusterHandle, token: String) -> WriteProbe {
        let successes: Arc<Mutex<Vec<(Instant, usize)>>> = Arc::default();
        let shared = Arc::clone(&successes);
        let access = Arc::new(Mutex::new(ProbeAccess { token, expired: BTreeSet::new() }));
        let present = Arc::clone(&access);
        let task = tokio::spawn(async move {
            let http = cluster.new_client();
            let mut writes = JoinSet::new();
            for turn in 0..usize::MAX {
                while writes.try_join_next().is_some() {}
                // In a calm time, the driver would delay its next step.
                cluster.trace().reset_idle_time();
                let node = turn % cluster.size();
                let (http, token) = {
                    let access = present.lock().unwrap_or_else(PoisonError::into_inner);
                    (
                        if access.expired.contains(&node) { http.after_all_expiries() } else { http.clone() },
                        access.token.clone(),
                    )
                };
                let (address, successes) = (cluster.address(node), Arc::clone(&shared));
                writes.spawn(async move {
                    let (path, body) =
                        (format!("/v1/secret/data/outage-{}", turn % KEYS), json!({"data": {"turn": turn}}));
                    let call = http.call(address, Method::POST, &path, &token, Some(&body));
                    let answer = tokio::time::timeout(DEADLINE, call).await;
                    if matches!(answer, Ok(Ok(answer)) if answer.status == 200) {
                        successes.lock().unwrap_or_else(PoisonError::into_inner).push((Instant::now(), node));
                    }
                });
                tokio::time::sleep(INTERVAL).await;
            }
        });
        WriteProbe { began: Instant::now(), successes, access, task }
    }

    pub fn set_token(&self, token: &str) {
        self.access.lock().unwrap_or_else(PoisonError::into_inner).token = token.into();
    }

    pub fn set_expired(&self, nodes: &[usize], have_expired: bool) {
        let expired = &mut self.access.lock().unwrap_or_else(PoisonError::into_inner).expired;
        expired.retain(|node| !nodes.contains(node));
        expired.extend(nodes.iter().filter(|_| have_expired));
    }

    /// Returns the longest time so far in which no write through one of `nodes` succeeded.
    pub fn longest_outage(&self, nodes: &[usize]) -> Duration {
        let successes = self.successes.lock().unwrap_or_else(PoisonError::into_inner);
        let times = successes.iter().filter(|(_, node)| nodes.contains(node)).map(|(at, _)| *at);
        let times: Vec<Instant> = [self.began].into_iter().chain(times).chain([Instant::now()]).collect();
        times.windows(2).map(|pair| pair[1].duration_since(pair[0])).max().unwrap_or_default()
    }
}

impl Drop for WriteProbe {
    fn drop(&mut self) {
        self.task.abort();
    }
}
