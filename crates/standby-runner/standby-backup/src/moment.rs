//! Times as people type and read them.

use std::fmt;
use std::ops::Range;
use std::time::SystemTime;

use jiff::civil::{Date, DateTime};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Timestamp, ZonedDateTime};

use crate::log::Cursor;
use crate::mark::milliseconds;
use crate::time_words::{TimeWords, span_ago};

/// The name of a copy. It has no colons, which some tools take for the end of a host's name.
const NAME_FORMAT: &str = "%Y-%m-%dT%H-%M-%SZ";

/// Which state to restore. Times are in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The last one that the backup has.
    Newest,
    /// The state at this moment.
    At(i64),
    /// The first one of a day.
    FirstWithin(Range<i64>),
    /// The one with this name, whatever its time.
    Named(StateName),
}

/// Tells states apart that have the same time. It is the place of the state's mark among the changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateName(pub(crate) Cursor);

impl StateName {
    fn parse(text: &str) -> Option<Self> {
        let (file, offset) = text.strip_prefix("state-")?.split_once('-')?;
        Some(Self(Cursor { file: file.parse().ok()?, offset: offset.parse().ok()? }))
    }
}

impl fmt::Display for StateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "state-{}-{}", self.0.file, self.0.offset)
    }
}

/// The present, in the zone that counts for times without one.
#[derive(Clone, Debug)]
pub struct Clock(ZonedDateTime);

impl Clock {
    /// The clock with this machine's time zone, or with that of the variable `TZ`.
    pub fn of_this_machine() -> Self {
        Self(timestamp(milliseconds(SystemTime::now())).to_zoned_datetime(TimeZone::system()))
    }

    /// The zone's name, or else its offset.
    pub fn zone(&self) -> String {
        self.0.time_zone().iana_name().map_or_else(|| self.0.strftime("%Z (%:z)").to_string(), str::to_owned)
    }

    /// A time that [`Self::parse`] reads back, to the second.
    pub fn show(&self, time: i64) -> String {
        timestamp(time).to_zoned_datetime(self.0.time_zone().clone()).strftime("%F %T %Z").to_string()
    }

    /// How many seconds ago this was.
    pub fn age(&self, time: i64) -> u64 {
        self.0.timestamp().duration_since(timestamp(time)).as_secs().max(0).unsigned_abs()
    }

    /// Reads a date, a time of day or both, each with a zone or without, or a time such as `10 minutes ago`. That
    /// includes what `date` and journalctl print in English.
    ///
    /// # Errors
    /// What to write instead.
    pub fn parse(&self, text: &str) -> Result<Wanted, String> {
        let text = text.trim();
        if ["now", "latest"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
            return Ok(Wanted::Newest);
        }
        if let Some(name) = StateName::parse(text) {
            return Ok(Wanted::Named(name));
        }
        if let Some(time) = self.absolute(text).or_else(|| self.relative(text)) {
            return Ok(Wanted::At(time.as_millisecond()));
        }

        let unknown = || {
            format!(
                "'{text}' is not a time: write one, as in '2027-01-05 14:03:20', '2027-01-05 14:03 UTC', 'yesterday 14:03' \
                 or '10 minutes ago'"
            )
        };
        let words = TimeWords::of(text).ok_or_else(unknown)?;
        let named_zone = words.zone.and_then(zone_named);
        let now = self.0.with_time_zone(named_zone.clone().unwrap_or_else(|| self.0.time_zone().clone()));
        let abbreviation = words.zone.filter(|_| named_zone.is_none());

        let date = words.date(now.datetime()).ok_or_else(unknown)?;
        match words.time {
            Some(time) => in_zone(date.to_datetime(time), now.time_zone(), abbreviation).map(Wanted::At),
            None if abbreviation.is_some() => Err(unknown()),
            None => whole_day(date, now.time_zone()).ok_or_else(unknown),
        }
    }

    /// With an offset, as the name of a copy, or in seconds since 1970.
    fn absolute(&self, text: &str) -> Option<Timestamp> {
        let since_1970 = || {
            let number = text.strip_prefix('@')?;
            let seconds = number.split_once('.').map_or(number, |(whole, _)| whole);
            Timestamp::from_second(seconds.parse().ok()?).ok()
        };
        let as_name = || {
            Some(
                DateTime::strptime(NAME_FORMAT, text)
                    .ok()?
                    .to_zoned_datetime(TimeZone::UTC)
                    .ok()?
                    .timestamp(),
            )
        };
        text.parse().ok().or_else(since_1970).or_else(as_name)
    }

    fn relative(&self, text: &str) -> Option<Timestamp> {
        Some(self.0.checked_add(span_ago(text)?).ok()?.timestamp())
    }
}

pub(crate) fn name_of(time: i64) -> String {
    timestamp(time).strftime(NAME_FORMAT).to_string()
}

fn timestamp(time: i64) -> Timestamp {
    Timestamp::from_millisecond(time).unwrap_or_default()
}

/// `CET` is the name of a zone too, but one that people use for the offset of its winter.
fn zone_named(word: &str) -> Option<TimeZone> {
    if ["utc", "gmt", "z"].iter().any(|name| word.eq_ignore_ascii_case(name)) {
        return Some(TimeZone::UTC);
    }

    let is_name_or_offset = word.contains('/') || word.starts_with(['+', '-']);
    is_name_or_offset.then(|| DateTimeParser::new().parse_time_zone(word).ok())?
}

/// An abbreviation such as `CEST` must be one that the zone has at that time, and settles which of two hours is meant.
fn in_zone(civil: DateTime, zone: &TimeZone, abbreviation: Option<&str>) -> Result<i64, String> {
    let shown = civil.strftime("%F %T");
    let offsets = match zone.to_ambiguous_timestamp(civil).offset() {
        AmbiguousOffset::Unambiguous { offset } => vec![offset],
        AmbiguousOffset::Fold { before, after } => vec![before, after],
        AmbiguousOffset::Gap { .. } => return Err(format!("the clocks skipped {shown}: name another time")),
    };

    let fits = |time: &Timestamp| {
        abbreviation.is_none_or(|word| zone.to_offset_info(*time).abbreviation().eq_ignore_ascii_case(word))
    };
    let times: Vec<Timestamp> =
        offsets.iter().filter_map(|offset| offset.to_timestamp(civil).ok()).filter(fits).collect();
    match times[..] {
        [time] => Ok(time.as_millisecond()),
        [] => Err(format!(
            "'{}' is not this machine's zone at that time: write UTC, an offset such as +01:00, or a name such as \
             Europe/Berlin",
            abbreviation.unwrap_or_default()
        )),
        _ => Err(format!("the clocks showed {shown} twice: add the offset, as in '{shown} {}'", offsets[0])),
    }
}

fn whole_day(date: Date, zone: &TimeZone) -> Option<Wanted> {
    let start_of = |date: Date| Some(date.to_zoned_datetime(zone.clone()).ok()?.timestamp().as_millisecond());
    Some(Wanted::FirstWithin(start_of(date)?..start_of(date.tomorrow().ok()?)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(text: &str) -> i64 {
        text.parse::<Timestamp>().unwrap().as_millisecond()
    }

    /// It is 15:00 in Berlin.
    fn clock() -> Clock {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        Clock(timestamp(time("2027-01-05T14:00:00Z")).to_zoned_datetime(zone))
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        for (text, expected) in [
            ("2027-01-05 14:03:20", "2027-01-05T13:03:20Z"),
            (" 2027-01-05T14:03 ", "2027-01-05T13:03:00Z"),
            ("2027-1-5 9:03", "2027-01-05T08:03:00Z"),
            ("2027-01-05 14:03:20 utc", "2027-01-05T14:03:20Z"),
            ("2027-01-05 14:03:20 CET", "2027-01-05T13:03:20Z"),
            ("2027-01-05 14:03:20 -0500", "2027-01-05T19:03:20Z"),
            ("2027-01-05T14:03:20.5+02:00", "2027-01-05T12:03:20.5Z"),
            ("2027-01-05T03-00-00Z", "2027-01-05T03:00:00Z"),
            ("2026-10-25 02:30 CEST", "2026-10-25T00:30:00Z"),
            ("2026-10-25 02:30 +01", "2026-10-25T01:30:00Z"),
            ("14:03", "2027-01-05T13:03:00Z"),
            ("16:00:01", "2027-01-04T15:00:01Z"),
            ("Yesterday 14:03", "2027-01-04T13:03:00Z"),
            ("10 minutes ago", "2027-01-05T13:50:00Z"),
            ("1h 30m ago", "2027-01-05T12:30:00Z"),
            ("@1799150400", "2027-01-05T12:00:00Z"),
            ("2pm", "2027-01-05T13:00:00Z"),
            ("4 PM", "2027-01-04T15:00:00Z"),
            ("yesterday at 12:30am", "2027-01-03T23:30:00Z"),
            ("2027-01-05 2:03 pm", "2027-01-05T13:03:00Z"),
            ("Saturday noon", "2027-01-02T11:00:00Z"),
            ("an hour ago", "2027-01-05T13:00:00Z"),
            ("half an hour ago", "2027-01-05T13:30:00Z"),
            ("a day and 2 hours ago", "2027-01-04T12:00:00Z"),
        ] {
            assert_eq!(clock().parse(text), Ok(Wanted::At(time(expected))), "{text}");
        }

        let day = time("2027-01-03T23:00:00Z")..time("2027-01-04T23:00:00Z");
        assert_eq!(clock().parse("2027-01-04"), Ok(Wanted::FirstWithin(day.clone())));
        assert_eq!(clock().parse("yesterday"), Ok(Wanted::FirstWithin(day)));
    }

    #[test]
    fn times_are_read_as_date_and_journalctl_print_them() {
        for text in [
            "Tue Jan  5 14:03:20 CET 2027",
            "Tue Jan  5 01:03:20 PM UTC 2027",
            "Tue 05 Jan 2027 02:03:20 PM CET",
            "Tue  5 Jan 13:03:20 GMT 2027",
            "Tue, 05 Jan 2027 14:03:20 +0100",
            "2027-01-05 14:03:20+01:00",
            "Jan 05 14:03:20",
            "Jan 05 14:03:20.000000",
            "Tue 2027-01-05 14:03:20 CET",
            "2027-01-05T14:03:20+0100",
            "@1799154200.000123",
        ] {
            assert_eq!(clock().parse(text), Ok(Wanted::At(time("2027-01-05T13:03:20Z"))), "{text}");
        }
        assert_eq!(clock().parse("Dec 31 23:00:00"), Ok(Wanted::At(time("2026-12-31T22:00:00Z"))));
    }

    #[test]
    fn nothing_is_guessed() {
        for (text, reason) in [
            ("2026-10-25 02:30", "twice"),
            ("2027-03-28 02:30", "skipped"),
            ("2027-01-05 14:03 EST", "not this machine's zone"),
            ("2027-01-05 14:03 pm", "is not a time"),
            ("Mon Jan  5 14:03:20 CET 2027", "is not a time"),
            ("5 14:03", "is not a time"),
            ("14:03 15:03", "is not a time"),
            ("05/01/2027 14:03", "is not a time"),
            ("10 minutes", "is not a time"),
            ("", "is not a time"),
        ] {
            assert!(clock().parse(text).unwrap_err().contains(reason), "{text}");
        }
    }

    #[test]
    fn what_is_shown_can_be_typed() {
        for text in ["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z"] {
            assert_eq!(clock().parse(&clock().show(time(text))), Ok(Wanted::At(time(text))));
        }
    }
}
