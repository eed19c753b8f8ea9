//! Reads the times that people type, or paste from other tools. Times in stored texts and in the answers of other
//! programs are RFC 3339, which [`UnixTime::parse_rfc3339`] reads.

use jiff::civil::DateTime;

use crate::runtime::UnixTime;

/// How logs, Go, `date`, systemd and HTTP print a time in UTC. The name of any other zone can have several meanings.
const UTC_FORMATS: [&str; 5] =
    ["%F %T%.f UTC", "%F %T%.f +0000 UTC", "%a %b %e %T UTC %Y", "%a %F %T UTC", "%a, %d %b %Y %T GMT"];

/// How Git and Ruby print a time.
const OFFSET_FORMAT: &str = "%F %T%.f %z";

/// Longest part of a text that an error repeats.
const SHOWN_MAX: usize = 64;

/// The start of a text that is no time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a time: expected 2026-03-01T10:15:00Z or 2026-03-01 11:15:00+01:00, which have a zone")]
pub struct TimeError(String);

/// Parses a time in RFC 3339, in the `OFFSET_FORMAT` or in one of the `UTC_FORMATS`.
///
/// # Errors
/// If the text has another form.
pub fn parse(text: &str) -> Result<UnixTime, TimeError> {
    let text = text.trim();
    let in_utc = || UTC_FORMATS.iter().find_map(|format| DateTime::strptime(format, text).ok());
    let with_offset = || jiff::Timestamp::strptime(OFFSET_FORMAT, text).ok().map(|time| time.to_string());
    let time = UnixTime::parse_rfc3339(text)
        .or_else(|| UnixTime::parse_rfc3339(&with_offset().or_else(|| Some(format!("{}Z", in_utc()?)))?));
    time.ok_or_else(|| TimeError(text.chars().take(SHOWN_MAX).collect()))
}

/// Does the same as [`parse`], and also accepts whole seconds since 1970.
///
/// # Errors
/// As for [`parse`].
pub fn parse_or_seconds(text: &str) -> Result<UnixTime, TimeError> {
    let nanos = text.parse::<i64>().ok().and_then(|seconds| seconds.checked_mul(1_000_000_000));
    nanos.map_or_else(|| parse(text), |nanos| Ok(UnixTime(nanos)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_of_common_tools_are_read() {
        for text in [
            "2026-03-01T10:15:00Z",
            " 2026-03-01 11:15:00+01:00\n",
            "2026-03-01 10:15:00 UTC",
            "2026-03-01 11:15:00 +0100",
            "2026-03-01 10:15:00.000 +0000 UTC",
            "Sun 2026-03-01 10:15:00 UTC",
            "Sun Mar  1 10:15:00 UTC 2026",
            "Sun, 01 Mar 2026 10:15:00 GMT",
        ] {
            assert_eq!(parse(text).map(UnixTime::rfc3339).as_deref(), Ok("2026-03-01T10:15:00Z"), "{text}");
        }
        assert_eq!(parse_or_seconds("1772360100"), parse("2026-03-01T10:15:00Z"));
    }

    #[test]
    fn an_unclear_time_is_refused_with_its_text() {
        for text in [
            "2026-03-01T10:15:00",
            "Sun 2026-03-01 10:15:00 CST",
            "Mon 2026-03-01 10:15:00 UTC",
            "2026-03-01 10:15:00 UTC+1",
            "2026-02-30 10:15:00 UTC",
            "01/03/2026 10:15 UTC",
            "1772360100",
            "yesterday",
        ] {
            assert_eq!(parse(text), Err(TimeError(text.to_string())));
        }
        assert!(parse(&"9".repeat(1000)).unwrap_err().to_string().len() < 200);
    }
}
