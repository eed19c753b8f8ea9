//! A scenario's time limits are for nodes whose tasks run at once. A run with delays and stalls needs longer ones.

use std::time::Duration;

use super::{Action, HoldAction, SiteAction, Step};

/// Adds `by` to the time that each step waits for the cluster. `expect-reads` looks at the delays of each read instead.
pub fn extend_timeouts(steps: &mut [Step], by: Duration) {
    for step in steps {
        match &mut step.action {
            Action::Repeat { steps, .. } => extend_timeouts(steps, by),
            Action::Race { steps, rival } => [steps, rival].into_iter().for_each(|steps| extend_timeouts(steps, by)),
            Action::ExpectRisen(within)
            | Action::Hold(HoldAction::Await { within, .. })
            | Action::WaitActive(within)
            | Action::CrashAt { within, .. }
            | Action::ExpectSeal { within, .. }
            | Action::ExpectPeers { within, .. }
            | Action::ExpectSnapshots { within, .. }
            | Action::ExpectFull { within, .. }
            | Action::Progress { within, .. }
            | Action::ExpectSealed { within, .. }
            | Action::ExpectShares { within, .. }
            | Action::ExpectRefusal { within, .. }
            | Action::ExpectRemoved { within, .. }
            | Action::Sites(
                SiteAction::ExpectInStep(within)
                | SiteAction::ExpectSecondary { within, .. }
                | SiteAction::ExpectFenced { within, .. },
            ) => *within += by,
            _ => {}
        }
    }
}
