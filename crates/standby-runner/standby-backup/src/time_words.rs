//! Sorts the words of a date and a time, in whichever order people and programs write them. No I/O.

use jiff::Span;
use jiff::civil::{Date, DateTime, Time, Weekday};

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const SHORTEST_NAME: usize = 3;
/// The 29th of February returns within this time.
const LONGEST_LOOK_BACK_DAYS: usize = 8 * 366;

/// What a text says. Each part may be left out, and none may come twice.
#[derive(Debug, Default)]
pub(crate) struct TimeWords<'a> {
    year: Option<i16>,
    month: Option<i8>,
    day: Option<i8>,
    weekday: Option<Weekday>,
    days_back: Option<usize>,
    pub(crate) time: Option<Time>,
    /// The one word that is none of the above.
    pub(crate) zone: Option<&'a str>,
}

impl<'a> TimeWords<'a> {
    pub(crate) fn of(text: &'a str) -> Option<Self> {
        let words = text.split([' ', '\t', ',']).filter(|word| !word.is_empty());
        let mut words = words.flat_map(split_date_from_time).peekable();
        let mut found = Self::default();

        while let Some(word) = words.next() {
            let half_of_day = words.next_if(|next| matches!(next.to_lowercase().as_str(), "am" | "pm"));
            match half_of_day {
                Some(half) => set(&mut found.time, time_of_day(&format!("{word}{half}"))?)?,
                None => found.add(word)?,
            }
        }
        found.is_complete().then_some(found)
    }

    fn add(&mut self, word: &'a str) -> Option<()> {
        if let Some(time) = time_of_day(word) {
            return set(&mut self.time, time);
        }
        if let Ok(date) = Date::strptime("%F", word) {
            set(&mut self.year, date.year())?;
            set(&mut self.month, date.month())?;
            return set(&mut self.day, date.day());
        }
        if let Some(index) = index_among(&MONTHS, word) {
            return set(&mut self.month, index + 1);
        }
        if let Some(index) = index_among(&WEEKDAYS, word) {
            return set(&mut self.weekday, Weekday::from_monday_zero_offset(index).ok()?);
        }

        let is_number = word.starts_with(|sign: char| sign.is_ascii_digit());
        match word.to_lowercase().as_str() {
            "at" => Some(()),
            "today" => set(&mut self.days_back, 0),
            "yesterday" => set(&mut self.days_back, 1),
            _ if is_number && word.len() == 4 => set(&mut self.year, word.parse().ok()?),
            _ if is_number => set(&mut self.day, word.parse().ok()?),
            _ => set(&mut self.zone, word),
        }
    }

    /// A bare number or a bare month could mean too many things.
    fn is_complete(&self) -> bool {
        match (self.year, self.month, self.day) {
            (_, Some(_), Some(_)) => self.days_back.is_none(),
            (None, None, None) => self.time.is_some() || self.weekday.is_some() || self.days_back.is_some(),
            _ => false,
        }
    }

    /// The date that they name, or else the last one that fits them and does not lie in the future.
    pub(crate) fn date(&self, now: DateTime) -> Option<Date> {
        let fits = |date: &Date| {
            self.month.is_none_or(|month| month == date.month())
                && self.day.is_none_or(|day| day == date.day())
                && self.weekday.is_none_or(|weekday| weekday == date.weekday())
        };
        if let Some(year) = self.year {
            return Date::new(year, self.month?, self.day?).ok().filter(fits);
        }

        let mut past_days = now.date().series(Span::new().days(-1)).take(LONGEST_LOOK_BACK_DAYS);
        let has_passed = |date: &Date| date.to_datetime(self.time.unwrap_or_default()) <= now;
        match self.days_back {
            Some(days) => past_days.nth(days).filter(fits),
            None => past_days.filter(has_passed).find(fits),
        }
    }
}

fn set<T>(part: &mut Option<T>, value: T) -> Option<()> {
    part.replace(value).is_none().then_some(())
}

/// Makes two words of `2027-01-05T14:03`.
fn split_date_from_time(word: &str) -> Vec<&str> {
    match word.split_once('T') {
        Some((date, time)) if Date::strptime("%F", date).is_ok() => vec![date, time],
        _ => vec![word],
    }
}

/// A name may be shortened, as in `Jan`, `Sept` or `Tue`.
fn index_among(names: &[&str], word: &str) -> Option<i8> {
    let word = word.to_lowercase();
    let index = names.iter().position(|name| word.len() >= SHORTEST_NAME && name.starts_with(&word))?;
    index.try_into().ok()
}

fn time_of_day(word: &str) -> Option<Time> {
    let word = word.to_lowercase();
    let formats: &[&str] = match word.as_str() {
        "midnight" => return Some(Time::midnight()),
        "noon" => return Time::new(12, 0, 0, 0).ok(),
        _ if word.ends_with("am") || word.ends_with("pm") => &["%I:%M:%S%p", "%I:%M%p", "%I%p"],
        _ => &["%H:%M:%S%.f", "%H:%M"],
    };
    formats.iter().find_map(|format| Time::strptime(format, &word).ok())
}

/// Reads `10 minutes ago`, `1h 30m ago` or `an hour ago`, as a negative span.
pub(crate) fn span_ago(text: &str) -> Option<Span> {
    let text = text.to_lowercase().replace("half an hour", "30 minutes");
    let as_digits = |word| if matches!(word, "a" | "an" | "one") { "1" } else { word };
    let words: Vec<&str> = text.split_whitespace().filter(|word| *word != "and").map(as_digits).collect();

    let span: Span = words.join(" ").parse().ok()?;
    span.is_negative().then_some(span)
}
