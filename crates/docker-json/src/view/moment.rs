//! Points in time as users type them: a duration before now, a date, or seconds since the epoch.

use std::time::Duration;

use jiff::tz::TimeZone;
use swarm_types::Timestamp;
use swarm_types::text::parse_duration;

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
}

/// Reads `10m`, `2d`, `2026-01-02T03:04:05Z`, `2026-01-02` or `1767323045.5`. A date without a zone is
/// in this host's time zone.
///
/// # Errors
///
/// The expected forms, for any other text.
pub fn parse(text: &str) -> Result<Moment, String> {
    parse_in(text, &TimeZone::system())
}

fn parse_in(text: &str, zone: &TimeZone) -> Result<Moment, String> {
    if let Some(ago) = ago(text) {
        return Ok(Moment::Ago(ago));
    }
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |it: &str| it.chars().all(|c| c.is_ascii_digit());
    if !seconds.is_empty() && digits(seconds) && digits(fraction) && fraction.len() <= 9 {
        let nanos = format!("{seconds}{fraction:0<9}").parse();
        return nanos.map(|nanos| Moment::At(Timestamp(nanos))).map_err(|_| "too large".to_owned());
    }
    let date = text.parse::<jiff::Timestamp>().or_else(|_| {
        let local = text.parse::<jiff::civil::DateTime>();
        local.and_then(|it| zone.to_timestamp(it))
    });
    let nanos = date.ok().and_then(|date| i64::try_from(date.as_nanosecond()).ok());
    let moment = nanos.map(|nanos| Moment::At(Timestamp(nanos)));
    moment.ok_or_else(|| "expected a duration such as 10m, a date, or seconds".to_owned())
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
            ("1d", 100 - 86_400),
            ("50", 50),
            ("1970-01-01T00:00:07Z", 7),
            ("1970-01-01", 0),
            ("1970-01-01T00:00:09", 9),
        ] {
            let parsed = parse_in(text, &TimeZone::UTC).unwrap();
            assert_eq!(parsed.at(now), Timestamp(seconds * 1_000_000_000), "{text}");
        }
        assert_eq!(parse("1.5").unwrap().at(now), Timestamp(1_500_000_000));
        for text in ["", "soon", "1970-13-01", "1.x", "-5s"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn dates_without_a_zone_are_those_of_the_host() {
        let zone = TimeZone::fixed(jiff::tz::offset(2));
        let seconds = |text| parse_in(text, &zone).unwrap().at(Timestamp(0)).0 / 1_000_000_000;

        assert_eq!(seconds("1970-01-02T10:00"), 32 * 3600);
        assert_eq!(seconds("1970-01-02"), 22 * 3600);
        assert_eq!(seconds("1970-01-02T10:00Z"), 34 * 3600);
        assert_eq!(seconds("1970-01-02T10:00+01:00"), 33 * 3600);
    }
}
