//! Suggests a setting for an unknown name.
use strsim::damerau_levenshtein;

/// Names of settings in other programs and in our other daemons, each with our names for it. The first one that exists
/// is suggested.
const SYNONYMS: &[(&[&str], &[&str])] = &[
    (&["listen", "bind", "address", "addr", "host", "port"], &["listen", "address", "addr", "host", "api"]),
    (&["node", "peer", "member", "join", "upstream", "server", "backend"], &["node", "peer"]),
    (
        &["backend", "lock", "store", "server", "redis", "consul", "etcd", "zookeeper"],
        &["backend", "lock", "log"],
    ),
    (&["expiry", "ttl"], &["expiry", "ttl"]),
    (&["threads"], &["workers"]),
    (&["verbose", "debug"], &["log-level"]),
];

/// Words that only describe the form of a value.
const FORMS: [&str; 3] = ["file", "dir", "path"];

/// Picks the suggestion for `name` from pairs of known name and suggestion; `None` if several are equally
/// likely. Tries typos first, then synonyms, then longer names that contain the same words.
pub(crate) fn nearest<'a, T: Clone + PartialEq>(
    name: &str,
    known: impl Iterator<Item = (&'a str, T)>,
) -> Option<T> {
    let name = plain(name);
    let known: Vec<(String, T)> = known.map(|(known, meant)| (plain(known), meant)).collect();
    least(&known, |known| typos(&name, known))
        .or_else(|| synonym(&name, &known))
        .or_else(|| least(&known, |known| other_words(&name, known)))
}

/// Normalizes flags, variables and keys, which differ in case and separators.
fn plain(name: &str) -> String {
    name.to_lowercase().replace(['_', '.'], "-")
}

/// The suggestion of the names with the lowest cost, if they agree on one.
fn least<T: Clone + PartialEq>(known: &[(String, T)], cost: impl Fn(&str) -> Option<usize>) -> Option<T> {
    let costs: Vec<(usize, &T)> =
        known.iter().filter_map(|(name, meant)| Some((cost(name)?, meant))).collect();
    let least = costs.iter().map(|(cost, _)| *cost).min()?;
    let mut nearest = costs.iter().filter(|(cost, _)| *cost == least).map(|(_, meant)| *meant);
    let first = nearest.next()?;
    nearest.all(|other| other == first).then(|| first.clone())
}

/// The edit distance, if it is at most one insertion, deletion, substitution or transposition.
fn typos(name: &str, known: &str) -> Option<usize> {
    let distance = damerau_levenshtein(name, known);
    (distance <= 1 && name.len() > 2).then_some(distance)
}

fn synonym<T: Clone>(name: &str, known: &[(String, T)]) -> Option<T> {
    let mut ours = SYNONYMS
        .iter()
        .filter(|(theirs, _)| theirs.iter().any(|word| alike(word, name)))
        .flat_map(|(_, ours)| ours.iter());
    ours.find_map(|ours| known.iter().find(|(known, _)| alike(known, ours))).map(|(_, meant)| meant.clone())
}

/// The number of differing words, if `known` contains every word of `name` apart from `FORMS`.
fn other_words(name: &str, known: &str) -> Option<usize> {
    let (forms, words): (Vec<&str>, Vec<&str>) = name.split('-').partition(|word| FORMS.contains(word));
    if words.is_empty() || !words.iter().all(|word| has(known, word)) {
        return None;
    }
    let more = known.split('-').filter(|word| !FORMS.contains(word) && !has(name, word)).count();
    Some(more + forms.iter().filter(|form| !has(known, form)).count())
}

fn has(name: &str, word: &str) -> bool {
    name.split('-').any(|own| alike(own, word))
}

/// Whether two words match, allowing one typo per four letters.
fn alike(one: &str, other: &str) -> bool {
    damerau_levenshtein(one, other) <= one.len().max(other.len()) / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meant(name: &str, known: &[&'static str]) -> Option<&'static str> {
        nearest(name, known.iter().map(|known| (*known, *known)))
    }

    #[test]
    fn typos_count_before_synonyms_and_those_before_common_words() {
        let known = ["listen", "host", "check-host", "tls-cert", "api-tls-cert", "keep-alive"];
        for (name, expected) in [
            ("lisetn", "listen"),
            ("keepalive", "keep-alive"),
            ("HOSTS", "host"),
            ("bind", "listen"),
            ("port", "listen"),
            ("cert-file", "tls-cert"),
            ("api_cert", "api-tls-cert"),
            ("chekc-hots", "check-host"),
        ] {
            assert_eq!(meant(name, &known), Some(expected), "{name}");
        }
    }

    #[test]
    fn no_hint_is_better_than_a_wrong_one() {
        let known = ["send-timeout", "body-timeout", "secret-file", "id", "max"];
        for name in ["timeout", "ping-timeout", "file", "io", "x", "", "-"] {
            assert_eq!(meant(name, &known), None, "{name}");
        }
    }
}
