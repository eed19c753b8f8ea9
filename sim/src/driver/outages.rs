//! Steps that follow the clock of an incident, and measure its outage.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::check::raft::RaftEvent;
use crate::cluster::{format_node_names, node_name};
use crate::scenario::NodeSelector;
use crate::scenario::steps::OutageAction;
use crate::workload::probe::WriteProbe;

/// The property that `expect-outage` checks.
pub const EXPECTED_OUTAGE: &str = "expected-outage";

const PROBE_POLICY: &str = "/v1/sys/policies/acl/probe";

impl Driver {
    pub(super) async fn run_outage_step(&mut self, action: &OutageAction, bind: Option<&str>) -> StepResult {
        match action {
            OutageAction::StartProbe => {
                self.cluster.trace_event(format_args!("probe"));
                self.probe = Some(WriteProbe::start(self.cluster.clone(), self.keys.token.clone()));
            }
            OutageAction::WaitUntil(at) => {
                let limit = self.scenario.limit;
                if *at >= limit {
                    let what =
                        format!("the scenario waits until {at:?}, but its `limit` is {limit:?}: raise the limit");
                    return Err(Violation::harness(what));
                }
                let end = self.running_probe()?.began + *at;
                tokio::time::sleep_until(end).await;
            }
            OutageAction::ExpectElections(allowed) => {
                let now = self.cluster.trace().now();
                let began = now.saturating_sub(self.running_probe()?.began.elapsed());
                let elections = self.highest_term_at(now) - self.highest_term_at(began);
                if elections > *allowed as u64 {
                    let what = format!("{elections} terms have begun since `start-probe`, but only {allowed} may");
                    self.violations.push(Violation::liveness("expected-elections", what));
                }
            }
            OutageAction::DeletePolicy => {
                let body = json!({ "policies": ["probe"], "ttl": "1h" });
                let created = self.call_leader(Method::POST, "/v1/auth/token/create", Some(body)).await?;
                self.call_leader(Method::DELETE, PROBE_POLICY, None).await?;
                self.running_probe()?.set_token(created["auth"]["client_token"].as_str().unwrap_or_default());
            }
            OutageAction::RestorePolicy => {
                let body =
                    json!({ "policy": r#"path "secret/data/outage-*" { capabilities = ["create", "update"] }"# });
                self.call_leader(Method::PUT, PROBE_POLICY, Some(body)).await?;
            }
            OutageAction::Certificates { who, have_expired } => {
                let nodes = self.select_nodes(who, bind).await?;
                self.running_probe()?.set_expired(&nodes, *have_expired);
            }
            OutageAction::Expect { who, span } => {
                let nodes = self.select_nodes(who, bind).await?;
                let (outage, names) = (self.running_probe()?.longest_outage(&nodes), format_node_names(&nodes));
                self.cluster.trace_event(format_args!("outage {} ms {names}", outage.as_millis()));
                // The run goes on, because its other checks and measurements are still of use.
                if !(span.start..=span.end).contains(&outage) {
                    let what = format!("the longest time without a write through {names} was {outage:?}, not {span:?}");
                    self.violations.push(Violation::liveness(EXPECTED_OUTAGE, what));
                }
            }
        }
        Ok(())
    }

    pub(super) async fn call_leader(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, Violation> {
        let leader = self.resolve_selector(&NodeSelector::Leader).await?[0];
        match self.call_despite_stalls(leader, method, path, body).await {
            Some(answer) if answer.status < 300 => Ok(answer.body),
            said => Err(Violation::liveness("serves-again", format!("{path} was refused: {said:?}"))),
        }
    }

    /// Returns the highest term that a node of the primary had reported at this time of the trace.
    fn highest_term_at(&self, time: Duration) -> u64 {
        let names: Vec<String> = self.scenario.sites.nodes(self.cluster.primary()).map(node_name).collect();
        self.cluster.trace().with_events(|events| {
            let earlier =
                events.iter().filter(|event| Duration::from_nanos(event.ns) <= time && names.contains(&event.node));
            let roles = earlier.map(RaftEvent::from_event).filter(|event| event.name == "role");
            roles.filter_map(|role| role.number_field("term")).max().unwrap_or(0)
        })
    }

    fn running_probe(&self) -> Result<&WriteProbe, Violation> {
        self.probe.as_ref().ok_or_else(|| Violation::harness("this step needs an earlier step `start-probe`"))
    }
}
