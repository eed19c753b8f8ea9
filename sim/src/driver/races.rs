//! Steps that provoke a race on purpose: a second operator, held tasks, and single requests.

use std::time::Duration;

use super::replication::DR;
use super::{Driver, StepResult};
use crate::base::outcome::Violation;
use crate::cluster::node_name;
use crate::scenario::Step;
use crate::scenario::steps::{ApiCall, HoldAction};

/// Time that a step `call` waits for its answer. The request may be held during several other steps.
const CALL_DEADLINE: Duration = Duration::from_secs(60);

/// Time between two looks at the held tasks.
const HOLD_POLL: Duration = Duration::from_millis(5);

impl Driver {
    /// Runs `steps` while a second operator runs `rival_steps`. It knows what this one knows now.
    pub(super) async fn run_racing_steps(&mut self, steps: &[Step], rival_steps: &[Step]) -> StepResult {
        let mut rival = Driver {
            draw: self.draw.clone(),
            keys: self.keys.clone(),
            operator: self.operator.clone(),
            bound: self.bound.clone(),
            snapshots: self.snapshots.clone(),
            abandoned: self.abandoned.clone(),
            ..Driver::new(self.cluster.clone(), self.scenario.clone())
        };
        rival.operator.secrets.clear();
        // The rival's own list of violations has only processes that ended, which this driver reports too.
        let done = futures_util::future::try_join(rival.run_steps(rival_steps), self.run_steps(steps)).await;
        self.operator.secrets.append(&mut rival.operator.secrets);
        done.map(drop)
    }

    pub(super) async fn run_hold_action(&mut self, action: &HoldAction, bind: Option<&str>) -> StepResult {
        let delays = self.cluster.delays().cloned();
        let delays = delays.ok_or_else(|| Violation::harness("only simulated nodes can hold a task"))?;
        match *action {
            HoldAction::Begin { point, ref who, count } => {
                let nodes = self.select_nodes(who, bind).await?;
                delays.task_holds().add(point, nodes.into_iter().map(node_name).collect(), count);
            }
            // A server that does not come to the point in time is not wrong. The marks show whether the race happens.
            HoldAction::Await { point, within } => {
                let end = tokio::time::Instant::now() + within;
                while !delays.task_holds().has_all_tasks_arrived(point) && tokio::time::Instant::now() < end {
                    tokio::time::sleep(HOLD_POLL).await;
                }
            }
            HoldAction::SlowDown { point, ref who, ref time } => {
                let nodes = self.select_nodes(who, bind).await?;
                delays.task_holds().slow_down(point, nodes.into_iter().map(node_name).collect(), time.clone());
            }
            HoldAction::Release(point) => delays.task_holds().release(Some(point)),
        }
        Ok(())
    }

    /// Sends the request to each chosen node, with the root token, or with a new operation token for a secondary.
    pub(super) async fn send_call(&mut self, call: &ApiCall, bind: Option<&str>) -> StepResult {
        let ApiCall { who, method, path, body, statuses } = call;
        let path = format!("/v1/{path}");
        for node in self.select_nodes(who, bind).await? {
            let token = match path.starts_with(&format!("{DR}/secondary/")) {
                true => self.generate_operation_token(self.scenario.sites.site_of(node)).await?,
                false => self.keys_of(node)[0].token.clone(),
            };
            let answer = self.call_within(CALL_DEADLINE, &token, node, method.clone(), &path, body.as_ref()).await;
            let request = format!("{method} {path} at {}", node_name(node));
            let answer =
                answer.ok_or_else(|| Violation::liveness("serves-again", format!("{request} got no answer")))?;
            if !statuses.contains(&answer.status) {
                let what =
                    format!("{request} got {}, not one of {statuses:?}: {}", answer.status, answer.body["errors"]);
                return Err(Violation::safety("expected-status", what));
            }
        }
        Ok(())
    }
}
