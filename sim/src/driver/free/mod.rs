//! The free operator, who does anything that the API allows, at any moment. A round begins with sites that are in step,
//! or with the sites as the last round left them. Then the seed draws the routes between the sites, and the acts. At the
//! end the links heal, and the sites must settle. [`crate::check::operator`] has the properties.
//!
//! | file | task |
//! |---|---|
//! | `actions` | draws the acts, and carries out the faults among them |
//! | `calls` | the calls of the API, and their events for the checkers |
//! | `network` | firewalls and balancers |
//! | `convergence` | waits until the sites have settled, and makes all of them follow one primary again |

mod actions;
mod calls;
mod convergence;
mod network;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use hyper::Method;
use serde_json::{Value, json};

use super::steps::DRIVER;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::base::rng::SeededRng;
use crate::base::sites::{Site, SiteLayout};
use crate::check::Evidence;
use crate::check::operator::{FOLDER, OPERATOR};
use crate::check::support::failovers::REPLICATION;
use crate::history::kv::{KvCall, KvOutcome, Phase};

/// Time between two looks at the nodes.
const LOOK: Duration = Duration::from_millis(250);

/// Time after the start of a round at which a second operator may act, unaware of the first.
const INTERFERENCE: Range<Duration> = Duration::ZERO..Duration::from_secs(4);

struct RandomOperator<'a> {
    driver: &'a Driver,
    sites: SiteLayout,
    /// The DR operation token. It is a batch token, so it works at every site.
    token: String,
    state: Mutex<OperatorState>,
}

#[derive(Default)]
struct OperatorState {
    /// All sets of shares that may be valid at some site, the newest last.
    shares: Vec<Vec<String>>,
    activation_tokens: Vec<String>,
    /// Number of activation tokens that were asked for.
    ids: usize,
    /// Nodes that may be sealed.
    sealed: BTreeSet<usize>,
    /// Sites that still have the data and the root token of their own `operator init`.
    never_joined: BTreeSet<Site>,
    /// Secondaries that may have wrong addresses of their primary.
    misdirected: BTreeSet<Site>,
    network: network::SiteNetwork,
}

impl Driver {
    /// Connects the sites, and lets the free operator play some rounds. Afterwards all sites follow one primary.
    pub(super) async fn run_random_operator(&mut self, rounds: u64) -> StepResult {
        if self.operator.is_replicated || self.scenario.kms.is_some() || self.lease_workload.is_some() {
            let what = "`operate-freely` connects the sites itself, and works only without `kms` and `[leases]`";
            return Err(Violation::harness(what));
        }
        // The checkers of the other loads know only histories with a single successor for each primary.
        self.stop_load().await;
        let (sites, token) = (self.scenario.sites, self.create_batch_operation_token().await?);
        let state = OperatorState {
            shares: vec![self.keys.shares.clone()],
            never_joined: self.operator.own_keys.keys().copied().collect(),
            network: network::SiteNetwork::new(sites, &SeededRng::new(self.cluster.seed(), "balancers")),
            ..OperatorState::default()
        };
        self.operator.is_replicated = true;
        let operator = RandomOperator { driver: self, sites, token, state: Mutex::new(state) };
        let ended = tokio::select! {
            biased;
            ended = Box::pin(operator.run_rounds(rounds)) => ended,
            failed = operator.run_health_checks() => Err(failed),
            never = operator.keep_unsealing() => never,
            _ = join_all(sites.all().map(|site| operator.write_keys(site))) => unreachable!("the clients never end"),
        };
        let (token, state) = (operator.token.clone(), std::mem::take(&mut *operator.state()));
        self.operator.secrets.extend([state.shares.concat(), state.activation_tokens, vec![token]].concat());
        self.operator.is_free = true;
        self.operator.own_keys.clear();
        self.cluster.send_clients_to(ended?);
        self.keep_valid_shares(&state.shares).await
    }
}

impl RandomOperator<'_> {
    /// Returns the primary at the end.
    async fn run_rounds(&self, rounds: u64) -> Result<Site, Violation> {
        let seed = self.driver.cluster.seed();
        for round in 0..rounds {
            // With a stream for each round, a change of the server changes few of the acts.
            let [draw, second] =
                ["first", "second"].map(|who| SeededRng::new(seed, &format!("{who} operator {round}")));
            if !draw.one_in(4) || round == 0 {
                self.restore_single_primary(&draw).await?;
            }
            self.draw_new_routes(&draw).await?;
            let interfere = async {
                if second.one_in(3) {
                    tokio::time::sleep(second.duration(&INTERFERENCE)).await;
                    self.perform_action(self.draw_action(&second), &second).await?;
                }
                Ok::<(), Violation>(())
            };
            tokio::try_join!(self.run_random_procedures(&draw), interfere)?;
            self.heal_and_wait().await?;
        }
        self.restore_single_primary(&SeededRng::new(seed, "last order")).await
    }

    /// Writes new keys at a site, like a client that never learns of another address.
    async fn write_keys(&self, site: Site) {
        let Driver { cluster: hands, kv, scenario, .. } = self.driver;
        let (draw, http) = (SeededRng::new(hands.seed(), &format!("client at {site}")), hands.new_client());
        let mut pause_max = scenario.load.pause_max;
        loop {
            tokio::time::sleep(draw.duration(&(Duration::ZERO..pause_max))).await;
            let (node, serial) = (hands.draw_node(site, &draw), kv.next_serial());
            let (key, ask) = (format!("{FOLDER}{serial}"), KvCall::Put { serial, cas: None });
            let op = kv.call(&http, DRIVER, node, &key, ask, Phase::Load).await;
            // A refusal ends the connection, and handshakes cost processor time.
            pause_max = scenario.load.pause_max * if matches!(op.outcome, KvOutcome::Written { .. }) { 1 } else { 3 };
        }
    }

    /// Tries the sets of shares at each sealed node, the newest first. Never ends.
    async fn keep_unsealing<T>(&self) -> T {
        loop {
            tokio::time::sleep(LOOK).await;
            let (sealed, sets) = {
                let state = self.state();
                (state.sealed.clone(), state.shares.clone())
            };
            for node in self.driver.cluster.live_nodes().into_iter().filter(|node| sealed.contains(node)) {
                for shares in sets.iter().rev() {
                    let status = self.driver.call_as("", node, Method::GET, "/v1/sys/seal-status", None).await;
                    let Some(status) = status.map(|answer| answer.body) else { break };
                    if status["sealed"] == false {
                        self.state().sealed.remove(&node);
                    }
                    if status["sealed"] != true || !status["pending"].is_null() {
                        break;
                    }
                    if status["progress"] != 0 {
                        self.driver.call(node, Method::PUT, "/v1/sys/unseal", Some(json!({ "reset": true }))).await;
                    }
                    self.driver.submit_shares(node, "/v1/sys/unseal", shares, &Value::Null).await;
                }
            }
        }
    }

    /// Returns the changes of roles and the operator's events so far.
    fn evidence(&self) -> Evidence {
        let events = self.driver.cluster.trace().with_events(|events| {
            let kept = events
                .iter()
                .filter(|event| event.kind == OPERATOR || event.kind == REPLICATION && event.text.starts_with("turn "));
            kept.cloned().collect()
        });
        Evidence { events, sites: self.sites, ..Evidence::default() }
    }

    fn trace_event(&self, text: fmt::Arguments<'_>) {
        self.driver.cluster.trace().event("load", OPERATOR, text);
    }

    fn now_ns(&self) -> u64 {
        self.driver.cluster.trace().now().as_nanos() as u64
    }

    fn state(&self) -> MutexGuard<'_, OperatorState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Draws an element of a list that is not empty.
fn pick<T: Copy>(draw: &SeededRng, list: &[T]) -> T {
    list[draw.index(list.len())]
}
