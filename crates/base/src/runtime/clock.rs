//! Wall time and boot time.

use std::sync::Arc;
use std::time::Duration;

/// Nanoseconds since 1970-01-01T00:00:00Z.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct UnixTime(pub i64);

impl UnixTime {
    /// Returns the whole seconds since the epoch.
    pub fn seconds(self) -> i64 {
        self.0.div_euclid(1_000_000_000)
    }

    /// Returns this time plus `by`. The result cannot overflow.
    pub fn plus(self, by: Duration) -> UnixTime {
        UnixTime(self.0.saturating_add(i64::try_from(by.as_nanos()).unwrap_or(i64::MAX)))
    }

    /// Returns the time from `earlier` to this instant, zero if `earlier` is later.
    pub fn since(self, earlier: UnixTime) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Returns the time between two instants, in either order. Periodic work and caches use it as an age: with
    /// [`since`](UnixTime::since), a time from a clock that was a year ahead would stay new for a year.
    pub fn abs_diff(self, other: UnixTime) -> Duration {
        Duration::from_nanos(self.0.abs_diff(other.0))
    }

    /// Formats the time as RFC 3339 in UTC with as many fractional digits as needed, like Go's `time.RFC3339Nano`.
    pub fn rfc3339(self) -> String {
        match jiff::Timestamp::from_nanosecond(i128::from(self.0)) {
            Ok(timestamp) => timestamp.to_string(),
            Err(_) => "0001-01-01T00:00:00Z".to_string(),
        }
    }

    /// Formats the time as RFC 3339 in UTC with microseconds, the highest precision of syslog (RFC 5424).
    pub fn rfc3339_micros(self) -> String {
        self.format_with("%Y-%m-%dT%H:%M:%S%.6fZ")
    }

    /// Formats the time for syslog (RFC 3164), in UTC: `Mar  3 10:15:30`.
    pub fn syslog(self) -> String {
        self.format_with("%b %e %H:%M:%S")
    }

    /// Formats the time for file names, which then sort by time: `20260323-101530123`, in UTC.
    pub fn file_stamp(self) -> String {
        self.format_with("%Y%m%d-%H%M%S%.3f").replace('.', "")
    }

    fn format_with(self, format: &str) -> String {
        let timestamp = jiff::Timestamp::from_nanosecond(i128::from(self.0)).unwrap_or_default();
        timestamp.strftime(format).to_string()
    }

    /// Parses RFC 3339.
    pub fn parse_rfc3339(text: &str) -> Option<UnixTime> {
        let timestamp: jiff::Timestamp = text.parse().ok()?;
        i64::try_from(timestamp.as_nanosecond()).ok().map(UnixTime)
    }

    /// Formats the time for the header `Date` (RFC 9110, IMF-fixdate).
    pub fn http_date(self) -> String {
        match jiff::Timestamp::from_second(self.seconds()) {
            Ok(timestamp) => timestamp.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string(),
            Err(_) => "Thu, 01 Jan 1970 00:00:00 GMT".to_string(),
        }
    }

    /// Formats a time with its age, in whole seconds: `2026-03-01T10:15:00Z (26h3m0s ago)`.
    pub fn format_with_age(self, now: UnixTime) -> String {
        let second = UnixTime(self.0 - self.0 % 1_000_000_000);
        let side = if self <= now { "ago" } else { "ahead of this clock" };
        format!("{} ({} {side})", second.rfc3339(), crate::duration::format_like_go(now.abs_diff(self)))
    }
}

/// The clocks that a runtime must provide.
pub trait ClockSource: Send + Sync + 'static {
    /// Returns the wall time, which may jump.
    fn now(&self) -> UnixTime;
    /// Returns the time since boot, including suspend (`CLOCK_BOOTTIME`). It never jumps back.
    fn boot(&self) -> Duration;
}

/// A handle to the node's clocks.
#[derive(Clone)]
pub struct Clock(Arc<dyn ClockSource>);

impl Clock {
    pub fn new(source: impl ClockSource) -> Clock {
        Clock(Arc::new(source))
    }

    pub fn now(&self) -> UnixTime {
        self.0.now()
    }

    /// Returns the time since boot, including suspend.
    pub fn boot(&self) -> Duration {
        self.0.boot()
    }
}

impl std::fmt::Debug for Clock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clock")
    }
}

/// Makes rustls check the dates of certificates with the node's clock.
impl rustls::time_provider::TimeProvider for Clock {
    fn current_time(&self) -> Option<rustls::pki_types::UnixTime> {
        let seconds = u64::try_from(self.now().seconds()).ok()?;
        Some(rustls::pki_types::UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
    }
}
