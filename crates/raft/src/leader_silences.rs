//! Lets a follower recognise a leader without a quorum, which is silent and sends by turns (`settings.rs`).

use std::time::Duration;

/// Fit voters get the earlier silences for their elections.
const SILENCES_BEFORE_ELECTION: u32 = 3;

/// Counts the silences of a leader that follow each other closely.
#[derive(Default)]
pub(crate) struct LeaderSilences {
    count: u32,
    is_silent: bool,
    /// The boot time at which a silence was last seen.
    last_seen: Duration,
}

impl LeaderSilences {
    /// Returns whether the leader is silent now, and nobody has replaced it during its earlier silences. A silence is a
    /// time without a leader that exceeds `timeout`.
    pub(crate) fn is_repeated(&mut self, now: Duration, leaderless: Duration, timeout: Duration) -> bool {
        let was_silent = std::mem::replace(&mut self.is_silent, leaderless > timeout);
        if !self.is_silent {
            return false;
        }
        // One period of sending and the next timeout take less than this.
        if now.saturating_sub(self.last_seen) > timeout * 3 {
            self.count = 0;
        }
        self.last_seen = now;
        self.count += u32::from(!was_silent);
        self.count >= SILENCES_BEFORE_ELECTION
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_third_close_silence_is_repeated() {
        // The leader is silent at the start of each period. All times are in milliseconds.
        for (period, silence, expected) in
            [(1500, 750, Some(3650)), (1500, 500, None), (9000, 8000, Some(18_650)), (9000, 750, None)]
        {
            let (mut silences, time) = (LeaderSilences::default(), Duration::from_millis);
            let leaderless = |now: u64| if now % period < silence { now % period } else { 0 };
            let first =
                (0..60_000).step_by(50).find(|now| silences.is_repeated(time(*now), time(leaderless(*now)), time(600)));
            assert_eq!(first, expected, "{silence} of {period}");
        }
    }
}
