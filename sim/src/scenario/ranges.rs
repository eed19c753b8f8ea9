//! Durations as the server reads them, and ranges such as `1s..3s`.

use std::ops::Range;
use std::time::Duration;

pub fn parse_duration(text: &str) -> Result<Duration, String> {
    holdfast_base::duration::parse(text)
        .ok_or_else(|| format!("`{text}` is no duration: expected a form such as 250ms, 1.5s, 2m, 1h30m or 1d"))
}

/// Parses `A..B`. `A` alone is the range of that one value.
pub fn parse_duration_range(text: &str) -> Result<Range<Duration>, String> {
    parse_range(text, parse_duration)
}

/// Parses `A..B`, without the end. `A` alone is the range of that one value.
pub fn parse_number_range(text: &str) -> Result<Range<u64>, String> {
    let range = parse_range(text, |text| text.trim().parse().map_err(|_| format!("`{text}` is no number")))?;
    Ok(range.start..range.end.max(range.start + 1))
}

fn parse_range<T: PartialOrd + Copy>(
    text: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Range<T>, String> {
    let (start, end) = match text.split_once("..") {
        Some((start, end)) => (parse(start)?, parse(end)?),
        None => (parse(text)?, parse(text)?),
    };
    if end < start { Err(format!("`{text}` ends before it begins")) } else { Ok(start..end) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_ranges_parse() {
        let ms = Duration::from_millis;
        assert_eq!(parse_duration("250ms"), Ok(ms(250)));
        assert_eq!(parse_duration_range("1s..3s"), Ok(ms(1000)..ms(3000)));
        assert_eq!(parse_duration_range("2m"), Ok(ms(120_000)..ms(120_000)));
        assert_eq!(parse_duration_range("1.5s..1h"), Ok(ms(1500)..ms(3_600_000)));
        assert_eq!(parse_number_range("3..6"), Ok(3..6));
        assert_eq!(parse_number_range("3"), Ok(3..4));
        for bad in ["", "s", "3x", "-1s", "3s..1s"] {
            assert!(parse_duration_range(bad).is_err(), "{bad}");
        }
    }
}
