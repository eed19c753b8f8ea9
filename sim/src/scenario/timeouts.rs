//! A scenario's time limits are for nodes whose tasks run at once. A run with delays and stalls needs longer ones.

use std::time::Duration;

use super::steps::{Action, FlowAction, RaceAction, Step};

/// Adds `by` to the time that each step waits for the cluster.
pub fn extend_timeouts(steps: &mut [Step], by: Duration) {
    for step in steps {
        match &mut step.action {
            Action::Flow(FlowAction::Repeat { steps, .. }) => extend_timeouts(steps, by),
            Action::Race(RaceAction::Race { steps, rival }) => {
                extend_timeouts(steps, by);
                extend_timeouts(rival, by);
            }
            action => {
                if let Some(within) = action.timeout_mut() {
                    *within += by;
                }
            }
        }
    }
}
