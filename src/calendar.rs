//! Times of day and dates, as they are stored and shown.
//!
//! Only [`local`] reads a time zone, which can take milliseconds: a plain run must not call it.

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use std::time::SystemTime;

/// A time outside of the calendar, which has the years −9999 to 9999, becomes its nearest end.
fn timestamp(time: SystemTime) -> Timestamp {
    let nearest_end = if time < SystemTime::UNIX_EPOCH { Timestamp::MIN } else { Timestamp::MAX };
    Timestamp::try_from(time).unwrap_or(nearest_end)
}

/// RFC 3339 in whole seconds: `2027-01-08T02:00:00Z`.
pub fn in_utc(time: SystemTime) -> String {
    format!("{:.0}", timestamp(time))
}

/// RFC 3339 in milliseconds: `2027-01-08T02:00:00.250Z`.
pub fn in_utc_with_millis(time: SystemTime) -> String {
    format!("{:.3}", timestamp(time))
}

/// Reads RFC 3339.
pub fn parse(text: &str) -> Option<SystemTime> {
    text.parse::<Timestamp>().ok()?.try_into().ok()
}

/// The time in this host's zone, or in UTC if that cannot be found.
pub fn local(time: SystemTime) -> ZonedDateTime {
    timestamp(time).to_zoned_datetime(TimeZone::system())
}

#[cfg(test)]
mod tests {
    use super::{in_utc, in_utc_with_millis, parse};
    use std::time::{Duration, SystemTime};

    #[test]
    fn times_are_cut_not_rounded_and_are_read_back() {
        let time = SystemTime::UNIX_EPOCH + Duration::from_micros(59_999_900);
        assert_eq!(in_utc(time), "1970-01-01T00:00:59Z");
        assert_eq!(in_utc_with_millis(time), "1970-01-01T00:00:59.999Z");
        assert_eq!(parse("1970-01-01T01:00:59.9999+01:00"), Some(time));
        assert_eq!(parse("1970-01-01"), None);
    }

    #[test]
    fn a_time_beyond_the_calendar_is_shown_as_its_end() {
        assert!(in_utc(SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 50)).starts_with("9999-12-3"));
    }
}
