//! Schedules for rotations: minute, hour, day, month and weekday as in `cron`, in UTC.

use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::Offset;

use holdfast_base::runtime::UnixTime;

const DAY: i64 = 86_400;

/// A schedule: one bit for each matching value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Schedule {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// Whether both the day of the month and the weekday must match, because one of them is `*`. Otherwise one is
    /// enough.
    takes_both: bool,
}

const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

impl Schedule {
    /// Parses a schedule.
    ///
    /// # Errors
    /// If the text is invalid; the error names the part.
    pub fn parse(text: &str) -> Result<Schedule, String> {
        let parts: Vec<&str> = text.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = parts[..] else {
            return Err("expected minute, hour, day, month and weekday, such as \"0 3 * * SAT\"".into());
        };
        let is_any = |text: &str| ["*", "?"].contains(&text);
        let schedule = Schedule {
            minutes: parse_cron_field(minutes, 0, 59, &[])?,
            hours: parse_cron_field(hours, 0, 23, &[])?,
            days: parse_cron_field(days, 1, 31, &[])?,
            months: parse_cron_field(months, 1, 12, &MONTHS)?,
            weekdays: parse_cron_field(weekdays, 0, 6, &WEEKDAYS)?,
            takes_both: is_any(days) || is_any(weekdays),
        };
        // Two leap years can be 8 years apart.
        match schedule.next_time(UnixTime(0), UnixTime(0).plus(Duration::from_secs(9 * 366 * DAY as u64))) {
            Some(_) => Ok(schedule),
            None => Err("the schedule matches no day".into()),
        }
    }

    /// Returns the first scheduled time after `after`, up to and including `until`.
    pub fn next_time(&self, after: UnixTime, until: UnixTime) -> Option<UnixTime> {
        let mut day = after.seconds().div_euclid(DAY);
        let mut date = Offset::UTC.to_datetime(Timestamp::from_second(day * DAY).ok()?).date();
        while day * DAY <= until.seconds() {
            let has = |set: u64, value: i8| set >> value & 1 == 1;
            let by_number = has(self.days, date.day());
            let by_weekday = has(self.weekdays, date.weekday().to_sunday_zero_offset());
            let is_day = if self.takes_both { by_number && by_weekday } else { by_number || by_weekday };
            if is_day && has(self.months, date.month()) {
                let fits = |at: &i64| self.hours >> (at / 60) & 1 == 1 && self.minutes >> (at % 60) & 1 == 1;
                let moment = |at: i64| UnixTime((day * DAY + at * 60).saturating_mul(1_000_000_000));
                if let Some(found) = (0..24 * 60).filter(fits).map(moment).find(|moment| *moment > after) {
                    return (found <= until).then_some(found);
                }
            }
            day += 1;
            date = date.tomorrow().ok()?;
        }
        None
    }
}

/// Returns the values of one part: `*`, numbers or names, ranges, steps, and lists of these.
fn parse_cron_field(text: &str, least: u32, most: u32, names: &[&str]) -> Result<u64, String> {
    let wrong = || format!("{text:?} is not a value from {least} to {most}");
    let value = |text: &str| {
        let named = names.iter().position(|name| text.eq_ignore_ascii_case(name));
        let value = match named {
            Some(at) => least + u32::try_from(at).map_err(|_| wrong())?,
            None => text.parse().map_err(|_| wrong())?,
        };
        if (least..=most).contains(&value) { Ok(value) } else { Err(wrong()) }
    };
    let mut set = 0_u64;
    for part in text.split(',') {
        let (range, step) = match part.split_once('/') {
            Some((range, step)) => {
                (range, Some(step.parse::<usize>().ok().filter(|step| *step > 0).ok_or_else(wrong)?))
            }
            None => (part, None),
        };
        let (first, last) = match range.split_once('-') {
            Some((first, last)) => (value(first)?, value(last)?),
            None if ["*", "?"].contains(&range) => (least, most),
            // A single value with a step starts a range: `5/10` is 5, 15, 25 and so on.
            None => (value(range)?, if step.is_some() { most } else { value(range)? }),
        };
        if first > last {
            return Err(wrong());
        }
        set = (first..=last).step_by(step.unwrap_or(1)).fold(set, |set, value| set | 1_u64 << value);
    }
    Ok(set)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_next_scheduled_time() {
        let time = |text: &str| UnixTime::parse_rfc3339(text).unwrap();
        let end = time("2040-01-01T00:00:00Z");
        // 2026-12-23 is a Wednesday.
        let after = time("2026-12-23T18:45:30Z");
        for (schedule, next) in [
            ("* * * * *", "2026-12-23T18:46:00Z"),
            ("45 18 * * *", "2026-12-24T18:45:00Z"),
            ("0 0 * * SAT", "2026-12-26T00:00:00Z"),
            ("*/20 1-3 * * ?", "2026-12-24T01:00:00Z"),
            ("0 3 1 jan,jul *", "2027-01-01T03:00:00Z"),
            ("0 3 29 2 *", "2028-02-29T03:00:00Z"),
            // If both kinds of days are given, either is enough.
            ("0 3 31 * mon", "2026-12-28T03:00:00Z"),
            ("50/5 18 * * *", "2026-12-23T18:50:00Z"),
        ] {
            let schedule_read = Schedule::parse(schedule).unwrap();
            assert_eq!(schedule_read.next_time(after, end), Some(time(next)), "{schedule}");
            assert_eq!(schedule_read.next_time(after, after), None, "{schedule}");
        }
        for wrong in [
            "",
            "* * * *",
            "60 * * * *",
            "* * 0 * *",
            "* * * * 7",
            "5-1 * * * *",
            "*/0 * * * *",
            "0 0 30 feb *",
            "@daily",
        ] {
            assert!(Schedule::parse(wrong).is_err(), "{wrong}");
        }
    }
}
