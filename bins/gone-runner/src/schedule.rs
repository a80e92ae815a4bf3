//! The times of `run --schedule`: a cron expression in this host's time zone.

pub mod ledger;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// The times at which a job is due.
#[derive(Clone, Debug)]
pub struct Schedule {
    cron: Cron,
    zone: TimeZone,
}

impl Schedule {
    /// Reads an expression for this host's time zone.
    ///
    /// # Errors
    /// A message that says what to correct.
    pub fn local(expression: &str) -> Result<Self, String> {
        let zone = match (TimeZone::try_system(), std::env::var("TZ")) {
            (Ok(zone), _) => zone,
            (Err(_), Ok(name)) => {
                return Err(format!(
                    "this host does not know the time zone TZ={name}: correct it, or install tzdata"
                ));
            }
            // As for any other program on a host without /etc/localtime.
            (Err(_), Err(_)) => TimeZone::UTC,
        };

        let schedule = Self::new(expression, zone)?;
        if schedule.next_after(Timestamp::now()) == Timestamp::MAX {
            return Err(format!("'{expression}' names no time in the future: check its day and its month"));
        }
        Ok(schedule)
    }

    fn new(expression: &str, zone: TimeZone) -> Result<Self, String> {
        let parser = CronParser::builder()
            .seconds(Seconds::Optional)
            .year(Year::Disallowed)
            .dom_and_dow(needs_both_days(expression))
            // When the clocks change, do as cron does.
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();

        match parser.parse(expression) {
            Ok(cron) => Ok(Self { cron, zone }),
            Err(error) => Err(format!(
                "'{expression}' is not a cron expression ({error}); write minute, hour, day, month and weekday in \
                 quotes, as in '0 3 * * *'"
            )),
        }
    }

    /// The expression and the zone. Schedules of one name have the same times.
    pub fn name(&self) -> String {
        format!("{} {}", self.cron.as_str(), self.zone.iana_name().unwrap_or("local"))
    }

    /// The next few times, for a person to check.
    pub fn preview(&self, now: Timestamp) -> String {
        let times = std::iter::successors(Some(self.next_after(now)), |time| Some(self.next_after(*time)));
        let local =
            |time: Timestamp| time.to_zoned_datetime(self.zone.clone()).strftime("%a %F %T %Z").to_string();
        times.take(3).map(local).collect::<Vec<_>>().join(", ")
    }

    /// The first time after `time`, or the end of time if there is none.
    pub fn next_after(&self, time: Timestamp) -> Timestamp {
        let next =
            self.cron.find_next_occurrence(&whole_second(time).to_zoned_datetime(self.zone.clone()), false);
        next.map_or(Timestamp::MAX, |next| next.timestamp())
    }

    /// The latest time that is after `handled`, and not after `now`.
    pub fn latest_between(&self, handled: Timestamp, now: Timestamp) -> Option<Timestamp> {
        let first = Some(self.next_after(handled)).filter(|first| *first <= now)?;
        let latest =
            self.cron.find_previous_occurrence(&whole_second(now).to_zoned_datetime(self.zone.clone()), true);

        let later =
            latest.ok().map(|latest| latest.timestamp()).filter(|latest| (first..=now).contains(latest));
        Some(later.unwrap_or(first))
    }
}

/// As in cron, a day has to match the day of the month or the weekday, but both if one of them begins with `*`.
fn needs_both_days(expression: &str) -> bool {
    let fields: Vec<_> = expression.split_whitespace().collect();
    matches!(fields[..], [.., day, _, weekday] if day.starts_with('*') || weekday.starts_with('*'))
}

fn whole_second(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn in_berlin(expression: &str) -> Schedule {
        Schedule::new(expression, TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()).unwrap()
    }

    pub(super) fn time(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    /// The runs of a holder that looks at the clock every minute, for a day.
    fn runs(expression: &str, from: &str) -> Vec<Timestamp> {
        let schedule = in_berlin(expression);
        let mut runs = vec![time(from)];

        for minute in 1..=24 * 60 {
            let now = Timestamp::from_second(time(from).as_second() + minute * 60).unwrap();
            runs.extend(schedule.latest_between(runs[runs.len() - 1], now));
        }
        runs.split_off(1)
    }

    #[test]
    fn a_fixed_time_runs_once_on_the_days_on_which_the_clocks_change() {
        assert_eq!(runs("30 2 * * *", "2027-03-27T12:00+01:00"), [time("2027-03-28T03:00+02:00")]);
        assert_eq!(runs("30 2 * * *", "2027-10-30T12:00+02:00"), [time("2027-10-31T02:30+02:00")]);
        assert_eq!(runs("30 2,14 * * *", "2027-10-30T12:00+02:00").len(), 2);
    }

    #[test]
    fn a_wildcard_keeps_its_interval_when_the_clocks_change() {
        for from in ["2027-03-27T12:00+01:00", "2027-10-30T12:00+02:00"] {
            assert_eq!(runs("*/20 * * * *", from).len(), 72, "{from}");
        }
    }

    #[test]
    fn the_two_fields_for_days_combine_as_in_cron() {
        let friday = time("2027-01-08T12:00Z");
        assert!(
            in_berlin("0 0 9 * 1").preview(friday).starts_with("Sat 2027-01-09 00:00:00 CET, Mon 2027-01-11")
        );
        assert!(
            in_berlin("0 0 */2 * 1")
                .preview(friday)
                .starts_with("Mon 2027-01-11 00:00:00 CET, Mon 2027-01-25")
        );
    }

    #[test]
    fn only_the_latest_missed_time_is_due() {
        let schedule = in_berlin("0 3 * * *");
        let handled = time("2027-01-01T03:00+01:00");

        assert_eq!(schedule.latest_between(handled, time("2027-01-02T02:59:59.9+01:00")), None);
        let due = schedule.latest_between(handled, time("2027-01-05T09:00+01:00"));
        assert_eq!(due, Some(time("2027-01-05T03:00+01:00")));
    }

    #[test]
    fn an_expression_that_would_never_run_is_refused() {
        for expression in ["", "0 3 * *", "61 * * * *", "@reboot", "0 0 30 2 *"] {
            assert!(Schedule::local(expression).is_err(), "{expression}");
        }
    }
}
