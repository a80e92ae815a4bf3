//! The order of versions, as deb-version(7) defines it. No I/O.

use std::cmp::Ordering;

/// The later version is the greater.
pub fn compare_versions(one: &str, other: &str) -> Ordering {
    let pairs = parts_of(one).into_iter().zip(parts_of(other));
    pairs.map(|(one, other)| compare_parts(one, other)).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

/// The epoch, the upstream version and the revision.
fn parts_of(version: &str) -> [&str; 3] {
    let (epoch, rest) = version.split_once(':').unwrap_or(("", version));
    let (upstream, revision) = rest.rsplit_once('-').unwrap_or((rest, ""));
    [epoch, upstream, revision]
}

/// A part has texts and numbers in turn.
fn compare_parts(mut one: &str, mut other: &str) -> Ordering {
    while !one.is_empty() || !other.is_empty() {
        let by_text = take_text(&mut one).cmp(&take_text(&mut other));
        let order = by_text.then(take_number(&mut one).cmp(&take_number(&mut other)));
        if order.is_ne() {
            return order;
        }
    }
    Ordering::Equal
}

/// Returns a weight for each character, and one for the end: `~` comes before that, and letters before other signs.
fn take_text(part: &mut &str) -> Vec<i32> {
    let weight = |character: u8| match character {
        b'~' => -1,
        letter if letter.is_ascii_alphabetic() => letter.into(),
        other => i32::from(other) + 256,
    };
    take_while(part, |character| !character.is_ascii_digit()).bytes().map(weight).chain([0]).collect()
}

/// Returns its length and its digits, since it may be too large for any type.
fn take_number<'a>(part: &mut &'a str) -> (usize, &'a str) {
    let digits = take_while(part, |character| character.is_ascii_digit()).trim_start_matches('0');
    (digits.len(), digits)
}

fn take_while<'a>(part: &mut &'a str, belongs: impl Fn(char) -> bool) -> &'a str {
    let (taken, rest) = part.split_at(part.find(|character| !belongs(character)).unwrap_or(part.len()));
    *part = rest;
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_in_the_order_of_dpkg() {
        let rising = [
            "1.0~rc1",
            "1.0",
            "1.0-1~bpo1",
            "1.0-1",
            "1.0-1+deb12u2",
            "1.0-1+deb12u10",
            "1.0a",
            "1.0+1",
            "1.10",
            "1:0.1",
        ];
        for pair in rising.windows(2) {
            assert_eq!(compare_versions(pair[0], pair[1]), Ordering::Less, "{pair:?}");
            assert_eq!(compare_versions(pair[1], pair[0]), Ordering::Greater, "{pair:?}");
        }
        assert_eq!(compare_versions("0:1.01-0", "1.1"), Ordering::Equal);
    }
}
