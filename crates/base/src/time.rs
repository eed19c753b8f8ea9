//! Reads the times that people type, or paste from other tools. Times in stored texts and in the answers of other
//! programs are RFC 3339, which [`UnixTime::parse_rfc3339`] reads.

use crate::runtime::UnixTime;

/// The reason why a text is no time. The message repeats the start of the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} {problem}")]
pub struct TimeError {
    text: String,
    problem: Problem,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Problem {
    #[error("is not a time: expected a form such as 2026-03-01T10:15:00Z or 2026-03-01 10:15:00 UTC")]
    Malformed,
    #[error("must have a zone, such as Z, UTC or +01:00")]
    NoZone,
    #[error("has an unknown or ambiguous zone: replace its name by an offset such as +01:00")]
    UnclearZone,
    #[error("has a day of the week that does not match its date")]
    WrongWeekday,
}

/// Parses a time with a clear zone: RFC 3339, RFC 2822, and the forms of `date`, systemd, git and Go.
///
/// # Errors
/// If the text is no time, or could mean several times.
pub fn parse(text: &str) -> Result<UnixTime, TimeError> {
    let text = text.trim();
    let time = UnixTime::parse_rfc3339(text).map_or_else(|| TimeParts::split(text)?.join(), Ok);
    time.map_err(|problem| TimeError { text: text.chars().take(TEXT_BYTES_MAX).collect(), problem })
}

/// Does the same as [`parse`], and also accepts whole seconds since 1970.
///
/// # Errors
/// As for [`parse`].
pub fn parse_or_seconds(text: &str) -> Result<UnixTime, TimeError> {
    let nanos = text.parse::<i64>().ok().and_then(|seconds| seconds.checked_mul(1_000_000_000));
    nanos.map_or_else(|| parse(text), |nanos| Ok(UnixTime(nanos)))
}

/// The words of a time. Tools print them in different orders, but each has its own shape.
#[derive(Default)]
struct TimeParts<'a> {
    weekday: Option<usize>,
    /// A date such as `2026-03-01`, instead of the next three.
    date: Option<&'a str>,
    year: Option<&'a str>,
    month: Option<usize>,
    day: Option<&'a str>,
    clock: Option<&'a str>,
    is_afternoon: Option<bool>,
    offset: Option<&'a str>,
    zone: Option<&'a str>,
}

impl<'a> TimeParts<'a> {
    fn split(text: &'a str) -> Result<TimeParts<'a>, Problem> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(Problem::Malformed);
        }
        let mut parts = TimeParts::default();
        for word in text.split(|c: char| c.is_whitespace() || c == ',').filter(|word| !word.is_empty()) {
            parts.add(word)?;
        }
        Ok(parts)
    }

    fn add(&mut self, word: &'a str) -> Result<(), Problem> {
        let position = |names: &[&str]| names.iter().position(|name| name.eq_ignore_ascii_case(word));
        if let Some(weekday) = position(&WEEKDAYS) {
            set_once(&mut self.weekday, weekday)
        } else if let Some(month) = position(&MONTHS) {
            set_once(&mut self.month, month + 1)
        } else if let Some(half) = position(&["AM", "PM"]) {
            set_once(&mut self.is_afternoon, half == 1)
        } else if word.bytes().all(|byte| byte.is_ascii_alphabetic()) {
            set_once(&mut self.zone, word)
        } else if word.starts_with(['+', '-']) {
            set_once(&mut self.offset, word)
        } else if word.bytes().all(|byte| byte.is_ascii_digit()) {
            set_once(if word.len() == 4 { &mut self.year } else { &mut self.day }, word)
        } else if let Some((date, clock)) = word.split_once('T') {
            set_once(&mut self.date, date)?;
            set_once(&mut self.clock, clock)
        } else {
            set_once(if word.contains(':') { &mut self.clock } else { &mut self.date }, word)
        }
    }

    fn join(&self) -> Result<UnixTime, Problem> {
        let date = match (self.date, self.year, self.month, self.day) {
            (Some(date), None, None, None) => date.to_string(),
            (None, Some(year), Some(month), Some(day)) => format!("{year}-{month:02}-{day:0>2}"),
            _ => return Err(Problem::Malformed),
        };
        let date: jiff::civil::Date = date.parse().map_err(|_| Problem::Malformed)?;
        let clock = self.clock_of_24_hours().ok_or(Problem::Malformed)?;
        // Go prints both an offset and a name.
        let offset = match (self.offset, self.zone) {
            (Some(offset), _) => offset,
            (None, Some(zone)) => {
                ZONES.iter().find(|(name, _)| name.eq_ignore_ascii_case(zone)).ok_or(Problem::UnclearZone)?.1
            }
            (None, None) => return Err(Problem::NoZone),
        };
        if self.weekday.is_some_and(|weekday| usize::try_from(date.weekday().to_monday_zero_offset()) != Ok(weekday)) {
            return Err(Problem::WrongWeekday);
        }
        UnixTime::parse_rfc3339(&format!("{date}T{clock}{offset}")).ok_or(Problem::Malformed)
    }

    fn clock_of_24_hours(&self) -> Option<String> {
        let is_clock = |clock: &&str| clock.bytes().all(|byte| byte.is_ascii_digit() || b":.".contains(&byte));
        let (hour, rest) = self.clock.filter(is_clock)?.split_once(':')?;
        let hour = match (hour.parse::<u8>().ok()?, self.is_afternoon) {
            (hour, None) => hour,
            (hour @ 1..=12, Some(is_afternoon)) => hour % 12 + 12 * u8::from(is_afternoon),
            _ => return None,
        };
        Some(format!("{hour:02}:{rest}"))
    }
}

fn set_once<T>(part: &mut Option<T>, value: T) -> Result<(), Problem> {
    part.replace(value).map_or(Ok(()), |_| Err(Problem::Malformed))
}

const TEXT_BYTES_MAX: usize = 64;
const WEEKDAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// Common names that have only one offset in the IANA database of zones. CST, CDT, IST and PST have several.
const ZONES: &[(&str, &str)] = &[
    ("Z", "+00"),
    ("UTC", "+00"),
    ("GMT", "+00"),
    ("WET", "+00"),
    ("WEST", "+01"),
    ("BST", "+01"),
    ("CET", "+01"),
    ("CEST", "+02"),
    ("EET", "+02"),
    ("SAST", "+02"),
    ("EEST", "+03"),
    ("MSK", "+03"),
    ("HKT", "+08"),
    ("JST", "+09"),
    ("KST", "+09"),
    ("AEST", "+10"),
    ("AEDT", "+11"),
    ("NZST", "+12"),
    ("NZDT", "+13"),
    ("EDT", "-04"),
    ("EST", "-05"),
    ("MDT", "-06"),
    ("MST", "-07"),
    ("PDT", "-07"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_of_common_tools_are_read() {
        for text in [
            "2026-03-01T10:15:00Z",
            " 2026-03-01 11:15:00+01:00\n",
            "2026-03-01 10:15:00 UTC",
            "2026-03-01T10:15 utc",
            "2026-03-01 10:15:00 +0000",
            "2026-03-01 18:15:00.000 +0800 CST",
            "Sun 2026-03-01 11:15:00 CET",
            "Sun 2026-03-01 07:15:00 -03",
            "Sun Mar  1 10:15:00 UTC 2026",
            "Sun Mar  1 07:15:00 PM JST 2026",
            "Sun 01 Mar 2026 12:15:00 PM EET",
            "Sun Mar 1 12:15:00 AM 2026 -1000",
            "Sun, 01 Mar 2026 10:15:00 GMT",
        ] {
            assert_eq!(parse(text).map(UnixTime::rfc3339).as_deref(), Ok("2026-03-01T10:15:00Z"), "{text}");
        }
        assert_eq!(parse_or_seconds("1772360100"), parse("2026-03-01T10:15:00Z"));
    }

    #[test]
    fn a_refusal_repeats_the_text_and_names_the_problem() {
        for (text, problem) in [
            ("2026-03-01T10:15:00", Problem::NoZone),
            ("Sun 2026-03-01 10:15:00 CST", Problem::UnclearZone),
            ("Mon 2026-03-01 10:15:00 UTC", Problem::WrongWeekday),
            ("2026-03-01 10:15:00 UTC+1", Problem::Malformed),
            ("2026-03-01 13:15:00 PM UTC", Problem::Malformed),
            ("2026-02-30 10:15:00 UTC", Problem::Malformed),
            ("01/03/2026 10:15 UTC", Problem::Malformed),
            ("Mar 1 10:15:00 UTC", Problem::Malformed),
            ("1772360100", Problem::Malformed),
            ("yesterday", Problem::Malformed),
        ] {
            assert_eq!(parse(text), Err(TimeError { text: text.to_string(), problem }));
        }
        assert!(parse(&"9".repeat(1000)).unwrap_err().to_string().len() < 200);
    }

    proptest::proptest! {
        #[test]
        fn no_text_panics(text in "((Sun|Mar|PM|UTC|T|[0-9]{1,4}|[-+:.]|.) ?){0,12}") {
            let _ = parse(&text);
        }
    }
}
