//! Durations and ranges in scenarios: `250ms`, `3s`, `2m`, and `1s..3s`.

use std::ops::Range;
use std::time::Duration;

pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let split = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let number: u64 = text[..split].parse().map_err(|_| format!("`{text}` is no duration, like 250ms, 3s or 2m"))?;
    match &text[split..] {
        "us" => Ok(Duration::from_micros(number)),
        "ms" => Ok(Duration::from_millis(number)),
        "s" => Ok(Duration::from_secs(number)),
        "m" => Ok(Duration::from_secs(number.saturating_mul(60))),
        unit => Err(format!("`{unit}` is no unit of time: us, ms, s or m")),
    }
}

/// Does the same as [`parse_duration`], and also accepts hours, which are no unit in scenarios.
pub fn parse_long_duration(text: &str) -> Result<Duration, String> {
    match text.strip_suffix('h').and_then(|hours| hours.parse::<u32>().ok()) {
        Some(hours) => Ok(Duration::from_secs(3600) * hours),
        None => parse_duration(text),
    }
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
        assert_eq!(parse_number_range("3..6"), Ok(3..6));
        assert_eq!(parse_number_range("3"), Ok(3..4));
        for bad in ["", "s", "3", "3h", "-1s", "3s..1s"] {
            assert!(parse_duration_range(bad).is_err(), "{bad}");
        }
    }
}
