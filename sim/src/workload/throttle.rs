//! Lets clients make fewer calls while nothing happens to the cluster. Calls need most of the processor time of a run,
//! and find less in calm times than during a change.

use std::time::Duration;

use crate::base::rng::SeededRng;
use crate::cluster::ClusterHandle;

/// Time without events after which the cluster is calm: three times as long as a failover takes.
const CALM_AFTER: Duration = Duration::from_secs(2);
const LONG_CALM: Duration = Duration::from_secs(10);

/// Returns for how long there was no step, start or change of a role. Returns `None` if this time is short, or if a
/// disk or a link is slow or unreliable.
pub fn idle_time(hands: &ClusterHandle) -> Option<Duration> {
    Some(hands.trace().idle_time()).filter(|calm| *calm > CALM_AFTER && !hands.is_degraded())
}

/// Draws whether a client with this longest pause leaves its next call out.
pub fn should_skip_call(hands: &ClusterHandle, pause_max: Duration, draw: &SeededRng) -> bool {
    idle_time(hands).is_some_and(|calm| !draw.one_in(throttle_factor(calm, pause_max)))
}

/// Returns the number of calls of which a client makes one. Slow clients leave fewer out, so that they still make calls.
fn throttle_factor(calm: Duration, pause_max: Duration) -> u64 {
    let (most, longest) = if calm > LONG_CALM { (32, LONG_CALM) } else { (8, CALM_AFTER) };
    (longest.as_millis() / pause_max.as_millis().max(1)).clamp(1, most) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_clients_slow_down_more_than_slow_ones() {
        let share = |seconds, pause_ms| throttle_factor(Duration::from_secs(seconds), Duration::from_millis(pause_ms));
        assert_eq!([share(3, 0), share(3, 30), share(60, 30)], [8, 8, 32]);
        assert_eq!([share(3, 500), share(3, 5000), share(60, 5000)], [4, 1, 2]);
    }
}
