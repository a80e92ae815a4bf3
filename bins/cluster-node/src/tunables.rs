//! Run-time settings, keyed by flag name: read from the configuration, changed by the API or a reload. Pure.

use std::time::Duration;

use cluster::Settings;
use daemon::settings::{Key, Values, format_duration, key, parse_duration, parse_size, read_as};
use serde_json::{Map, Value, json};

/// The settings that can change at run time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tunables {
    /// The settings of the cluster library.
    pub cluster: Settings,
    /// How long a login lasts.
    pub token_duration: Duration,
}

type Of<T> = fn(&mut Tunables) -> &mut T;

const DURATIONS: &[(Key<read_as::Duration>, Of<Duration>)] = &[
    (key!("ping-interval"), |all| &mut all.cluster.ping_interval),
    (key!("join-delay"), |all| &mut all.cluster.join_delay),
    (key!("read-timeout"), |all| &mut all.cluster.read_timeout),
    (key!("connect-interval"), |all| &mut all.cluster.connect_interval),
    (key!("connect-timeout"), |all| &mut all.cluster.connect_timeout),
    (key!("resend-for"), |all| &mut all.cluster.resend_for),
    (key!("token-duration"), |all| &mut all.token_duration),
];
const SIZES: &[(Key<read_as::Size>, Of<usize>)] = &[
    (key!("window"), |all| &mut all.cluster.window_bytes),
    (key!("max-message"), |all| &mut all.cluster.max_message),
    (key!("buffer-bytes"), |all| &mut all.cluster.buffer_bytes),
];
const COUNTS: &[(Key<usize>, Of<usize>)] = &[
    (key!("window-messages"), |all| &mut all.cluster.window_messages),
    (key!("buffer"), |all| &mut all.cluster.buffer),
];
const LOG_TRAFFIC: Key<read_as::Switch> = key!("log-traffic");
const EXPECT: Key<usize> = key!("expect");

/// The sizes and the counts, which are alike in JSON.
fn numbers() -> impl Iterator<Item = (Key, Of<usize>)> {
    let sizes = SIZES.iter().map(|(key, of)| (key.untyped(), *of));
    sizes.chain(COUNTS.iter().map(|(key, of)| (key.untyped(), *of)))
}

fn keys() -> impl Iterator<Item = Key> {
    let durations = DURATIONS.iter().map(|(key, _)| key.untyped());
    durations.chain(numbers().map(|(key, _)| key)).chain([LOG_TRAFFIC.untyped(), EXPECT.untyped()])
}
const SHORTEST_LOGIN: Duration = Duration::from_secs(1);
const LONGEST_LOGIN: Duration = Duration::from_secs(31_536_000);

impl Tunables {
    /// Reads them from flags, environment and file; `None` if a value is invalid.
    pub fn of(values: &Values) -> Option<Self> {
        let mut all = Self { cluster: Settings::default(), token_duration: Duration::ZERO };
        for &(key, of) in DURATIONS {
            *of(&mut all) = values.opt_duration(key)?;
        }
        for &(key, of) in SIZES {
            *of(&mut all) = usize::try_from(values.opt_size(key)?).ok()?;
        }
        for &(key, of) in COUNTS {
            *of(&mut all) = values.opt_integer(key)?;
        }
        all.cluster.log_traffic = values.switch(LOG_TRAFFIC);
        all.cluster.expect = values.opt_integer(EXPECT);
        Some(all)
    }

    /// Validates the settings. Returns one message per problem.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = self.cluster.problems();
        if self.token_duration < SHORTEST_LOGIN {
            problems.push("token-duration is below 1s".to_owned());
        }
        if self.token_duration > LONGEST_LOGIN {
            problems.push("token-duration is longer than a year".to_owned());
        }
        problems
    }

    /// The first setting that one of the [`problems`](Self::problems) names.
    pub fn key_in(problem: &str) -> Option<Key> {
        problem.split(' ').find_map(|word| keys().find(|key| key.name() == word))
    }

    /// As JSON, with flags' names as keys.
    pub fn to_json(&self) -> Value {
        let mut all = self.clone();
        let mut fields = Map::new();
        for (key, of) in DURATIONS {
            fields.insert(key.to_string(), format_duration(*of(&mut all)).into());
        }
        for (key, of) in numbers() {
            fields.insert(key.to_string(), (*of(&mut all)).into());
        }
        fields.insert(LOG_TRAFFIC.to_string(), self.cluster.log_traffic.into());
        fields.insert(EXPECT.to_string(), json!(self.cluster.expect));
        Value::Object(fields)
    }

    /// A copy with the changes in a JSON object applied, all or none.
    ///
    /// # Errors
    /// A message that lists every problem.
    pub fn changed(&self, changes: &Map<String, Value>) -> Result<Self, String> {
        let mut all = self.clone();
        let mut problems: Vec<String> =
            changes.iter().filter_map(|(key, value)| all.change(key, value).err()).collect();
        if problems.is_empty() {
            problems = all.problems();
        }
        if problems.is_empty() { Ok(all) } else { Err(problems.join("; ")) }
    }

    fn change(&mut self, key: &str, value: &Value) -> Result<(), String> {
        let wrong = |what: &str| format!("{key}: {value} is not {what}");
        if let Some((_, of)) = DURATIONS.iter().find(|(known, _)| known.name() == key) {
            let text = value.as_str().ok_or_else(|| wrong("a duration such as \"500ms\""))?;
            *of(self) = parse_duration(text, None).map_err(|error| format!("{key}: {error}"))?;
        } else if let Some((_, of)) = SIZES.iter().find(|(known, _)| known.name() == key) {
            let bytes = match value {
                Value::String(text) => parse_size(text).map_err(|error| format!("{key}: {error}"))?,
                other => other.as_u64().ok_or_else(|| wrong("a number of bytes such as \"64MiB\""))?,
            };
            *of(self) = usize::try_from(bytes).map_err(|_| wrong("a number of bytes that fits in memory"))?;
        } else if let Some((_, of)) = COUNTS.iter().find(|(known, _)| known.name() == key) {
            *of(self) = number(value).ok_or_else(|| wrong("a whole number"))?;
        } else if key == LOG_TRAFFIC.name() {
            self.cluster.log_traffic = value.as_bool().ok_or_else(|| wrong("true or false"))?;
        } else if key == EXPECT.name() {
            self.cluster.expect = match value {
                Value::Null => None,
                value => Some(number(value).ok_or_else(|| wrong("a number of nodes or null"))?),
            };
        } else {
            let known: Vec<&str> = keys().map(Key::name).collect();
            return Err(format!(
                "'{key}' is not a setting that can be changed at run time; those are {}",
                known.join(", ")
            ));
        }
        Ok(())
    }

    /// A copy with the differences between two loads of the file applied. Other changes made through the API
    /// stay.
    #[must_use]
    pub fn reloaded(&self, before: &Self, now: &Self) -> Self {
        let (mut all, mut before, mut now) = (self.clone(), before.clone(), now.clone());
        for (_, of) in DURATIONS {
            follow(&mut all, &mut before, &mut now, *of);
        }
        for (_, of) in numbers() {
            follow(&mut all, &mut before, &mut now, of);
        }
        follow(&mut all, &mut before, &mut now, |all| &mut all.cluster.log_traffic);
        follow(&mut all, &mut before, &mut now, |all| &mut all.cluster.expect);
        all
    }
}

fn follow<T: Clone + PartialEq>(all: &mut Tunables, before: &mut Tunables, now: &mut Tunables, of: Of<T>) {
    if of(before) != of(now) {
        *of(all) = of(now).clone();
    }
}

fn number(value: &Value) -> Option<usize> {
    usize::try_from(value.as_u64()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_reported_at_the_setting_that_it_names() {
        let named = |cluster: Settings| {
            let problems = Tunables { cluster, token_duration: SHORTEST_LOGIN }.problems();
            Tunables::key_in(&problems[0]).map(Key::name)
        };
        assert_eq!(named(Settings { join_delay: Duration::MAX, ..Settings::default() }), Some("join-delay"));
        assert_eq!(
            named(Settings { read_timeout: Duration::ZERO, ..Settings::default() }),
            Some("read-timeout")
        );
        assert_eq!(named(Settings { window_bytes: 1, ..Settings::default() }), Some("window"));
    }

    fn usual() -> Tunables {
        Tunables { cluster: Settings::default(), token_duration: Duration::from_secs(3600) }
    }

    fn changed(text: &str) -> Result<Tunables, String> {
        usual().changed(serde_json::from_str::<Value>(text).unwrap().as_object().unwrap())
    }

    #[test]
    fn what_is_shown_can_be_sent_back() {
        let shown = usual().to_json();
        assert_eq!(usual().changed(shown.as_object().unwrap()), Ok(usual()));
        assert_eq!((&shown["ping-interval"], &shown["expect"]), (&json!("1s"), &Value::Null));
    }

    #[test]
    fn changes_are_atomic_and_all_problems_are_reported() {
        let new =
            changed(r#"{"ping-interval":"2s","window":"1GiB","buffer":7,"expect":5,"log-traffic":true}"#);
        let new = new.unwrap().cluster;
        assert_eq!((new.ping_interval, new.window_bytes), (Duration::from_secs(2), 1 << 30));
        assert_eq!((new.buffer, new.expect, new.log_traffic), (7, Some(5), true));
        let error = changed(r#"{"ping-interval":2,"windwo":1,"expect":"x","log-traffic":1}"#).unwrap_err();
        for part in ["ping-interval: 2", "'windwo'", "expect: \"x\"", "log-traffic: 1"] {
            assert!(error.contains(part), "{part} in {error}");
        }
        assert!(changed(r#"{"read-timeout":"1s"}"#).unwrap_err().contains("longer than ping-interval"));
        assert!(changed(r#"{"token-duration":"1ms"}"#).is_err());
        for (key, _) in DURATIONS {
            let error = changed(&format!(r#"{{"{key}":"18446744073709551615s"}}"#)).unwrap_err();
            assert!(error.contains("longer than a year"), "{error}");
        }
    }

    #[test]
    fn a_reload_touches_only_what_the_file_changed() {
        let by_api = changed(r#"{"buffer":7,"join-delay":"1s"}"#).unwrap();
        let file = changed(r#"{"join-delay":"2s","expect":3}"#).unwrap();
        let all = by_api.reloaded(&usual(), &file).cluster;
        assert_eq!((all.buffer, all.join_delay, all.expect), (7, Duration::from_secs(2), Some(3)));
    }
}
