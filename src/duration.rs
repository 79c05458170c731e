//! Durations as people type and read them: `30s`, `1m30s`, `0.5`, `.007`.
//!
//! Parsing never panics: a negative or too large value is an error.

use std::time::{Duration, SystemTime};

/// The longest duration that is accepted: a thousand years, small enough to rule out overflows.
const MAX_DURATION_SECONDS: f64 = 1000.0 * 365.25 * 86_400.0;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("not a duration")]
    NoNumber,
    #[error("a duration cannot have a sign")]
    Signed,
    #[error("each number needs a unit")]
    NoUnit,
    #[error("unknown unit {}", crate::escape::quote(.0.as_bytes()))]
    UnknownUnit(String),
    #[error("too long")]
    TooLong,
}

/// The hint that is printed with every [`DurationError`]. It lists the valid units.
pub const DURATION_UNITS_HINT: &str = "the units are ms, s, m (minutes), h and d, as in 1m30s";

/// Parses a sequence of decimal numbers, each with a unit: `ms`, `s`, `m`, `h` or `d` (or `min`,
/// `hours` …). A bare number is seconds.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    let mut rest = text.trim();
    if rest.starts_with(['-', '+']) {
        return Err(DurationError::Signed);
    }
    if let Some(number) = parse_decimal(rest) {
        return duration_from_seconds(number);
    }
    let mut total = 0.0;
    if rest.is_empty() {
        return Err(DurationError::NoNumber);
    }
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let value = parse_decimal(&rest[..digits]).ok_or(DurationError::NoNumber)?;
        rest = &rest[digits..];
        let letters = rest.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(rest.len());
        total += value * seconds_per_unit(&rest[..letters])?;
        rest = &rest[letters..];
    }
    duration_from_seconds(total)
}

/// Parses a number that consists of digits and at most one decimal point. Rejects the other forms
/// of an `f64` (`inf`, `1e3`, `NaN`).
fn parse_decimal(text: &str) -> Option<f64> {
    let plain = text.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    text.parse().ok().filter(|_| plain)
}

fn seconds_per_unit(text: &str) -> Result<f64, DurationError> {
    match text.trim() {
        "ms" => Ok(0.001),
        "s" | "sec" | "secs" | "second" | "seconds" => Ok(1.0),
        "m" | "min" | "mins" | "minute" | "minutes" => Ok(60.0),
        "h" | "hour" | "hours" => Ok(3600.0),
        "d" | "day" | "days" => Ok(86_400.0),
        "" => Err(DurationError::NoUnit),
        other => Err(DurationError::UnknownUnit(other.to_owned())),
    }
}

fn duration_from_seconds(total: f64) -> Result<Duration, DurationError> {
    Duration::try_from_secs_f64(total)
        .ok()
        .filter(|_| total <= MAX_DURATION_SECONDS)
        .ok_or(DurationError::TooLong)
}

/// Formats a duration in its two largest units (`5m12s`, `2d3h`). A duration below ten seconds may
/// have one decimal (`2.5s`). A duration below one second is given in milliseconds.
pub fn format_duration(duration: Duration) -> String {
    let ms = duration.as_millis();
    let s = duration.as_secs();
    match s {
        0 => format!("{ms}ms"),
        1..=9 if ms % 1000 >= 100 => format!("{}.{}s", s, ms % 1000 / 100),
        1..=59 => format!("{s}s"),
        60..=3599 => format_two_units(s / 60, "m", s % 60, "s"),
        3600..=86_399 => format_two_units(s / 3600, "h", s % 3600 / 60, "m"),
        _ => format_two_units(s / 86_400, "d", s % 86_400 / 3600, "h"),
    }
}

fn format_two_units(large: u64, large_unit: &str, small: u64, small_unit: &str) -> String {
    if small == 0 {
        format!("{large}{large_unit}")
    } else {
        format!("{large}{large_unit}{small}{small_unit}")
    }
}

pub fn whole_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The Unix time of `time`, or `None` if it is before 1970.
pub fn since_1970(time: SystemTime) -> Option<Duration> {
    time.duration_since(SystemTime::UNIX_EPOCH).ok()
}

/// The Unix time in milliseconds, which is how times are stored in Redis. It is 0 before 1970.
pub fn millis_since_1970(time: SystemTime) -> u64 {
    since_1970(time).map_or(0, whole_millis)
}

#[cfg(test)]
mod tests {
    use super::{DurationError, format_duration, parse};
    use std::time::Duration;

    #[test]
    fn valid_durations_are_parsed() {
        for (text, ms) in [
            ("30", 30_000),
            ("0.5", 500),
            (".007", 7),
            ("500ms", 500),
            ("1m30s", 90_000),
            ("10min", 600_000),
            ("1.5h", 5_400_000),
            ("2d", 172_800_000),
            ("0", 0),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_rejected() {
        for text in ["", "s", ".", "1..2", "abc", "1s2", "m5"] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert_eq!(parse("1M"), Err(DurationError::UnknownUnit("M".into())));
        assert_eq!(parse("-1"), Err(DurationError::Signed));
        assert_eq!(parse("99999999999999999999999999d"), Err(DurationError::TooLong));
        for text in ["inf", "nan", "1e3", "1e30", "0x10"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_two_largest_units_are_shown() {
        for (ms, text) in [
            (7, "7ms"),
            (1000, "1s"),
            (2500, "2.5s"),
            (12_300, "12s"),
            (312_000, "5m12s"),
            (1_800_000, "30m"),
            (183_600_000, "2d3h"),
        ] {
            assert_eq!(format_duration(Duration::from_millis(ms)), text);
        }
    }
}
