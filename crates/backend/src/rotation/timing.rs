//! The times at which the password of a static role is rotated.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::schedule::Schedule;
use crate::logical::{Error, Request, Result};
use holdfast_base::runtime::UnixTime;

/// Minimum rotation period of a password.
pub const ROTATION_MIN: Duration = Duration::from_secs(5);

/// More than the clocks of two nodes differ, and than the longest pause after a failure.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(600);

const WINDOW_MIN: Duration = Duration::from_secs(3600);

/// How far ahead to search for the next scheduled time. Two leap years are at most 8 years apart.
const SCHEDULE_AHEAD: Duration = Duration::from_secs(9 * 366 * 86_400);

/// Returns the time of a past event. One that lies far in the future comes from a wrong clock, and must not postpone what
/// follows it, so it counts as long ago.
pub fn unless_future(event: UnixTime, now: UnixTime) -> UnixTime {
    if event > now.plus(CLOCK_TOLERANCE) { UnixTime(0) } else { event }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RotationTiming {
    /// Rotation period; 0 if there is a schedule.
    pub period: Duration,
    /// Rotation schedule; empty if there is a period.
    pub schedule: String,
    /// How long after a scheduled time the rotation may still start; 0 is any time.
    pub window: Duration,
}

impl RotationTiming {
    /// Returns whether a password that was last changed at `rotated` is due for a rotation.
    pub fn is_rotation_due(&self, rotated: UnixTime, now: UnixTime) -> bool {
        self.due_time(rotated, now) <= now
    }

    /// Returns the time since which a rotation is due, or else a later one before which none is.
    pub fn due_time(&self, rotated: UnixTime, now: UnixTime) -> UnixTime {
        let rotated = unless_future(rotated, now);
        if self.schedule.is_empty() {
            return rotated.plus(self.period);
        }
        let window = i64::try_from(self.window.as_nanos()).unwrap_or(i64::MAX);
        let since = if window == 0 { rotated } else { rotated.max(UnixTime(now.0.saturating_sub(window))) };
        let horizon = now.plus(SCHEDULE_AHEAD);
        Schedule::parse(&self.schedule).ok().and_then(|schedule| schedule.next_time(since, horizon)).unwrap_or(horizon)
    }

    /// Returns the time until the next rotation.
    pub fn time_until_rotation(&self, rotated: UnixTime, now: UnixTime) -> Duration {
        // The TTL is 0 while a rotation is due. Otherwise, a client that sleeps for this time would keep the old
        // password for another period.
        if self.is_rotation_due(rotated, now) {
            return Duration::ZERO;
        }
        let next = match self.schedule.as_str() {
            "" => Some(rotated.plus(self.period)),
            text => Schedule::parse(text).ok().and_then(|schedule| schedule.next_time(now, now.plus(SCHEDULE_AHEAD))),
        };
        next.map_or(Duration::ZERO, |next| next.since(now))
    }

    /// Adds the rotation period, or the schedule and its window, to a response.
    pub fn add_rotation_to_json(&self, shown: &mut Value) {
        if self.schedule.is_empty() {
            shown["rotation_period"] = json!(self.period.as_secs());
            return;
        }
        shown["rotation_schedule"] = json!(self.schedule);
        if !self.window.is_zero() {
            shown["rotation_window"] = json!(self.window.as_secs());
        }
    }

    /// Reads the rotation period or schedule from a request.
    pub fn apply_rotation_fields(&mut self, request: &Request) -> Result<()> {
        let schedule = request.text("rotation_schedule")?.filter(|text| !text.is_empty());
        let period = request.duration("rotation_period")?.filter(|period| schedule.is_none() || !period.is_zero());
        let window = request.duration("rotation_window")?.filter(|window| !window.is_zero());
        match (period, schedule) {
            (Some(_), Some(_)) => {
                return Err(Error::field(
                    "rotation_schedule",
                    "give either rotation_period or rotation_schedule, not both",
                ));
            }
            (Some(period), None) => (self.period, self.schedule, self.window) = (period, String::new(), Duration::ZERO),
            (None, Some(schedule)) => {
                Schedule::parse(&schedule).map_err(|reason| Error::field("rotation_schedule", &reason))?;
                (self.period, self.schedule) = (Duration::ZERO, schedule);
            }
            (None, None) => {}
        }
        if self.schedule.is_empty() && self.period < ROTATION_MIN {
            return Err(Error::field("rotation_period", "expected 5 seconds or more"));
        }
        if let Some(window) = window {
            if self.schedule.is_empty() || window < WINDOW_MIN {
                return Err(Error::field("rotation_window", "expected an hour or more, with a rotation_schedule"));
            }
            self.window = window;
        }
        Ok(())
    }
}
