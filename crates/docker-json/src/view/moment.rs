//! Points in time as users type them: a duration before now, a date, or seconds since the epoch.

use std::time::Duration;

use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;
use swarm_types::Timestamp;
use swarm_types::text::parse_duration;
use swarm_types::timeline::Target;

/// A point in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Moment {
    /// That long before now.
    Ago(Duration),
    /// A fixed time.
    At(Timestamp),
}

impl Moment {
    /// The time, for a given present.
    #[must_use]
    pub fn at(self, now: Timestamp) -> Timestamp {
        match self {
            Self::At(at) => at,
            Self::Ago(ago) => {
                let ago = i64::try_from(ago.as_nanos()).unwrap_or(i64::MAX);
                Timestamp(now.0.saturating_sub(ago))
            }
        }
    }

    /// The target of a restore that goes back to this point.
    #[must_use]
    pub fn target(self, now: Timestamp) -> Target {
        if self == Self::Ago(Duration::ZERO) { Target::Newest } else { Target::At(self.at(now)) }
    }
}

/// Reads `10m`, `2d`, `10 minutes ago`, `now`, `14:05` of today, `2026-01-02T03:04:05Z`, `2026-01-02` or
/// `1767323045.5`. A time without a zone is in this host's time zone.
///
/// # Errors
///
/// The expected forms, for any other text.
pub fn parse(text: &str) -> Result<Moment, String> {
    parse_in(text, &TimeZone::system(), Timestamp::now())
}

fn parse_in(text: &str, zone: &TimeZone, now: Timestamp) -> Result<Moment, String> {
    if let Some(ago) = ago(text).or_else(|| ago_in_words(text)) {
        return Ok(Moment::Ago(ago));
    }
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |it: &str| it.chars().all(|c| c.is_ascii_digit());
    if !seconds.is_empty() && digits(seconds) && digits(fraction) && fraction.len() <= 9 {
        let nanos = format!("{seconds}{fraction:0<9}").parse();
        return nanos.map(|nanos| Moment::At(Timestamp(nanos))).map_err(|_| "too large".to_owned());
    }
    let nanos = date(text, zone, now).and_then(|date| i64::try_from(date.as_nanosecond()).ok());
    let moment = nanos.map(|nanos| Moment::At(Timestamp(nanos)));
    moment.ok_or_else(|| {
        "expected a duration such as 10m, a time such as 14:05, a date, or seconds".to_owned()
    })
}

/// A date, a time of today, or both. It may end with an offset or with `UTC`.
fn date(text: &str, zone: &TimeZone, now: Timestamp) -> Option<jiff::Timestamp> {
    let (text, zone) = match text.strip_suffix("UTC") {
        Some(rest) => (rest.trim_end(), TimeZone::UTC),
        None => (text, zone.clone()),
    };
    let text = match text.split_once(':') {
        Some((hour, rest)) if matches!(hour.len(), 1 | 2) => {
            let now = jiff::Timestamp::from_nanosecond(i128::from(now.0)).ok()?;
            let time = format!("{hour:0>2}:{rest}");
            // "Today" is the date where the clock shows that time.
            let any_day = format!("2000-01-01T{time}");
            let offset = Pieces::parse(&any_day).ok()?.to_numeric_offset();
            let today = now.to_zoned_datetime(offset.map_or_else(|| zone.clone(), TimeZone::fixed));
            format!("{}T{time}", today.strftime("%Y-%m-%d"))
        }
        _ => text.to_owned(),
    };
    let local = || zone.to_timestamp(text.parse::<jiff::civil::DateTime>().ok()?).ok();
    text.parse::<jiff::Timestamp>().ok().or_else(local)
}

/// `now`, `90s ago` or `10 minutes ago`.
fn ago_in_words(text: &str) -> Option<Duration> {
    match Vec::from_iter(text.split_whitespace())[..] {
        ["now"] => Some(Duration::ZERO),
        [amount, "ago"] => ago(amount),
        [count, unit, "ago"] => {
            let seconds = match unit.strip_suffix('s').unwrap_or(unit) {
                "second" | "sec" => 1,
                "minute" | "min" => 60,
                "hour" => 3600,
                "day" => 24 * 3600,
                "week" => 7 * 24 * 3600,
                _ => return None,
            };
            Duration::from_secs(seconds).checked_mul(count.parse().ok()?)
        }
        _ => None,
    }
}

/// A duration in Go's form, which may begin with days: `1d12h`.
fn ago(text: &str) -> Option<Duration> {
    let Some((days, rest)) = text.split_once('d') else { return parse_duration(text).ok() };
    let days = Duration::from_secs(24 * 3600 * u64::from(days.parse::<u32>().ok()?));
    if rest.is_empty() { Some(days) } else { days.checked_add(parse_duration(rest).ok()?) }
}

/// Date and time to the second, in this host's zone.
#[must_use]
pub fn local(at: Timestamp) -> String {
    let time = jiff::Timestamp::from_nanosecond(i128::from(at.0)).unwrap_or_default();
    time.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string()
}

/// As [`local`], with the zone in a form that [`parse`] reads.
#[must_use]
pub fn with_zone(at: Timestamp) -> String {
    format_in(at, &TimeZone::system())
}

/// As [`with_zone`], in that zone.
#[must_use]
pub fn format_in(at: Timestamp, zone: &TimeZone) -> String {
    let time = jiff::Timestamp::from_nanosecond(i128::from(at.0)).unwrap_or_default();
    let text = time.to_zoned_datetime(zone.clone()).strftime("%Y-%m-%d %H:%M:%S%:z").to_string();
    text.replace("+00:00", " UTC")
}

/// RFC 3339 with nine decimals, in UTC, as Docker marks lines.
#[must_use]
pub fn nine_digits(at: Timestamp) -> String {
    let time = jiff::Timestamp::from_nanosecond(i128::from(at.0)).unwrap_or_default();
    time.strftime("%Y-%m-%dT%H:%M:%S.%9fZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_read_in_dockers_forms() {
        let now = Timestamp(100_000_000_000);
        for (text, seconds) in [
            ("10s", 90),
            ("0d10s", 90),
            ("now", 100),
            ("10s ago", 90),
            ("1 minute ago", 40),
            ("2 hours ago", 100 - 7200),
            ("1d", 100 - 86_400),
            ("50", 50),
            ("1970-01-01T00:00:07Z", 7),
            ("1970-01-01", 0),
            ("1970-01-01T00:00:09", 9),
        ] {
            let parsed = parse_in(text, &TimeZone::UTC, now).unwrap();
            assert_eq!(parsed.at(now), Timestamp(seconds * 1_000_000_000), "{text}");
        }
        assert_eq!(parse("1.5").unwrap().at(now), Timestamp(1_500_000_000));
        for text in [
            "",
            "soon",
            "1970-13-01",
            "1.x",
            "-5s",
            "25:00",
            ":05",
            "-1 hour ago",
            "1 month ago",
            "10 minutes",
            "14:05 CET",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn time_with_an_offset_is_on_the_date_of_that_offset() {
        let zone = TimeZone::fixed(jiff::tz::offset(10));
        let now = Timestamp(20 * 3600 * 1_000_000_000);
        for (text, hours) in [("14:00Z", 14), ("14:00 UTC", 14), ("14:00-02:00", 16), ("5:00", 19)]
        {
            let parsed = parse_in(text, &zone, now).unwrap();
            assert_eq!(parsed.at(now), Timestamp(hours * 3600 * 1_000_000_000), "{text}");
        }
    }

    #[test]
    fn dates_without_a_zone_are_those_of_the_host() {
        let zone = TimeZone::fixed(jiff::tz::offset(2));
        let seconds = |text| {
            parse_in(text, &zone, Timestamp(23 * 3_600_000_000_000)).unwrap().at(Timestamp(0)).0
                / 1_000_000_000
        };

        assert_eq!(seconds("1970-01-02T10:00"), 32 * 3600);
        assert_eq!(seconds("1970-01-02"), 22 * 3600);
        assert_eq!(seconds("1970-01-02T10:00Z"), 34 * 3600);
        assert_eq!(seconds("1970-01-02T10:00+01:00"), 33 * 3600);
        // It is already the second day in this zone, but not in UTC.
        assert_eq!(seconds("1:00"), 23 * 3600);
        assert_eq!(seconds("01:00:09 UTC"), 3609);
    }

    #[test]
    fn printed_time_means_the_same_in_another_zone() {
        let at = Timestamp(100_000_000_000_000);
        let reader = TimeZone::fixed(jiff::tz::offset(5));
        for hours in [-8, 0, 2] {
            let text = format_in(at, &TimeZone::fixed(jiff::tz::offset(hours)));
            assert_eq!(parse_in(&text, &reader, at), Ok(Moment::At(at)), "{text}");
        }
    }
}
