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
mod network;
mod convergence;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use hyper::Method;
use serde_json::{Value, json};

use super::steps::DRIVER;
use super::{Carried, Driver};
use crate::check::Evidence;
use crate::check::operator::{FOLDER, OPERATOR};
use crate::check::failovers::REPLICATION;
use crate::rng::Draw;
use crate::outcome::Violation;
use crate::sites::{Site, Sites};
use crate::workload::history::{Ask, Outcome, Phase};

/// Time between two looks at the nodes.
const LOOK: Duration = Duration::from_millis(250);

/// Time after the start of a round at which a second operator may act, unaware of the first.
const INTERFERENCE: Range<Duration> = Duration::ZERO..Duration::from_secs(4);

struct FreeOperator<'a> {
    driver: &'a Driver,
    sites: Sites,
    /// The DR operation token. It is a batch token, so it works at every site.
    token: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// All sets of shares that may be valid at some site, the newest last.
    shares: Vec<Vec<String>>,
    activation_tokens: Vec<String>,
    /// Number of activation tokens that were asked for.
    ids: usize,
    /// Nodes that may be sealed.
    sealed: BTreeSet<usize>,
    /// Sites that still have the data and the root token of their own `operator init`.
    strangers: BTreeSet<Site>,
    /// Secondaries that may have wrong addresses of their primary.
    misled: BTreeSet<Site>,
    network: network::Network,
}

impl Driver {
    /// Connects the sites, and lets the free operator play some rounds. Afterwards all sites follow one primary.
    pub(super) async fn operate_freely(&mut self, rounds: u64) -> Carried {
        if self.operator.is_replicated || self.scenario.kms.is_some() || self.lending.is_some() {
            let what = "`operate-freely` connects the sites itself, and works only without `kms` and `[leases]`";
            return Err(Violation::harness(what));
        }
        // The checkers of the other loads know only histories with a single successor for each primary.
        self.stop_load().await;
        let (sites, token) = (self.scenario.sites, self.batch_operation_token().await?);
        let state = State {
            shares: vec![self.keys.shares.clone()],
            strangers: self.operator.own_keys.keys().copied().collect(),
            network: network::Network::new(sites, &Draw::new(self.hands.seed(), "balancers")),
            ..State::default()
        };
        self.operator.is_replicated = true;
        let operator = FreeOperator { driver: self, sites, token, state: Mutex::new(state) };
        let ended = tokio::select! {
            biased;
            ended = Box::pin(operator.play(rounds)) => ended,
            failed = operator.check_health() => Err(failed),
            never = operator.unseal() => never,
            _ = join_all(sites.all().map(|site| operator.write(site))) => unreachable!("the clients never end"),
        };
        let (token, state) = (operator.token.clone(), std::mem::take(&mut *operator.state()));
        self.operator.secrets.extend([state.shares.concat(), state.activation_tokens, vec![token]].concat());
        self.operator.is_free = true;
        self.operator.own_keys.clear();
        self.hands.send_clients_to(ended?);
        self.keep_valid_shares(&state.shares).await
    }
}

impl FreeOperator<'_> {
    /// Returns the primary at the end.
    async fn play(&self, rounds: u64) -> Result<Site, Violation> {
        let seed = self.driver.hands.seed();
        for round in 0..rounds {
            // With a stream for each round, a change of the server changes few of the acts.
            let [draw, second] = ["first", "second"].map(|who| Draw::new(seed, &format!("{who} operator {round}")));
            if !draw.one_in(4) || round == 0 {
                self.restore_order(&draw).await?;
            }
            self.reroute(&draw).await?;
            let interfere = async {
                if second.one_in(3) {
                    tokio::time::sleep(second.duration(&INTERFERENCE)).await;
                    self.perform(self.any_act(&second), &second).await?;
                }
                Ok::<(), Violation>(())
            };
            tokio::try_join!(self.improvise(&draw), interfere)?;
            self.settle().await?;
        }
        self.restore_order(&Draw::new(seed, "last order")).await
    }

    /// Writes new keys at a site, like a client that never learns of another address.
    async fn write(&self, site: Site) {
        let Driver { hands, kv, scenario, .. } = self.driver;
        let (draw, http) = (Draw::new(hands.seed(), &format!("client at {site}")), hands.http());
        let mut pause_max = scenario.load.pause_max;
        loop {
            tokio::time::sleep(draw.duration(&(Duration::ZERO..pause_max))).await;
            let (node, serial) = (hands.draw_node(site, &draw), kv.next_serial());
            let (key, ask) = (format!("{FOLDER}{serial}"), Ask::Put { serial, cas: None });
            let op = kv.call(&http, DRIVER, node, &key, ask, Phase::Load).await;
            // A refusal ends the connection, and handshakes cost processor time.
            pause_max = scenario.load.pause_max * if matches!(op.outcome, Outcome::Written { .. }) { 1 } else { 3 };
        }
    }

    /// Tries the sets of shares at each sealed node, the newest first. Never ends.
    async fn unseal<T>(&self) -> T {
        loop {
            tokio::time::sleep(LOOK).await;
            let (sealed, sets) = {
                let state = self.state();
                (state.sealed.clone(), state.shares.clone())
            };
            for node in self.driver.hands.live().into_iter().filter(|node| sealed.contains(node)) {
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
                    self.driver.give(node, "/v1/sys/unseal", shares, &Value::Null).await;
                }
            }
        }
    }

    /// Returns the changes of roles and the operator's events so far.
    fn evidence(&self) -> Evidence {
        let events = self.driver.hands.trace().look(|events| {
            let kept = events
                .iter()
                .filter(|event| event.kind == OPERATOR || event.kind == REPLICATION && event.text.starts_with("turn "));
            kept.cloned().collect()
        });
        Evidence { events, sites: self.sites, ..Evidence::default() }
    }

    fn note(&self, text: fmt::Arguments<'_>) {
        self.driver.hands.trace().event("load", OPERATOR, text);
    }

    fn now_ns(&self) -> u64 {
        self.driver.hands.trace().now().as_nanos() as u64
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Draws an element of a list that is not empty.
fn pick<T: Copy>(draw: &Draw, list: &[T]) -> T {
    list[draw.index(list.len())]
}
