//! Finds the absolute paths in a text of settings, whatever its syntax. No I/O.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

const COMMENTS: [&str; 5] = ["#", ";", "//", "-- ", "/*"];
/// A path begins after one of these, and ends before one.
const SEPARATORS: [char; 17] =
    [' ', '\t', '=', '"', '\'', '`', '<', '>', ':', ',', ';', '(', ')', '[', ']', '|', '}'];
/// A name with one of these stands for many.
const PLACEHOLDERS: [char; 5] = ['*', '?', '%', '$', '{'];
const LONGEST_LINE: usize = 4096;

/// What may be a path. Most of these do not exist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mention {
    /// Up to its first part with a placeholder.
    pub path: PathBuf,
    /// The text goes on with a pattern, as in `/var/mail/%u`.
    pub is_above_pattern: bool,
}

/// The lines that are no comments.
pub fn active_lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(str::trim).filter(|line| line.len() <= LONGEST_LINE);
    let active = lines.filter(|line| !COMMENTS.iter().any(|comment| line.starts_with(comment)));
    active.filter_map(|line| line.split(" # ").next())
}

/// Those outside of comments.
pub fn paths_in(text: &str) -> BTreeSet<Mention> {
    active_lines(text).flat_map(candidates).filter_map(mention).collect()
}

/// Whether the text has this word between characters that are neither letters nor digits.
pub fn has_word(text: &str, word: &str) -> bool {
    let is_apart = |at: usize| {
        !text[..at].ends_with(char::is_alphanumeric)
            && !text[at + word.len()..].starts_with(char::is_alphanumeric)
    };
    !word.is_empty() && text.match_indices(word).any(|(at, _)| is_apart(at))
}

/// A path may have spaces, so each is also taken up to the next quote, or else to the end of its line.
fn candidates(line: &str) -> Vec<&str> {
    let mut candidates = Vec::new();
    for (at, _) in line.match_indices('/') {
        let (before, rest) = line.split_at(at);
        let names_host = rest.starts_with("//") && !rest.starts_with("///");
        if (before.is_empty() || before.ends_with(SEPARATORS)) && !names_host {
            candidates.extend(rest.split(SEPARATORS).next());
            candidates.extend(rest.split(['"', '\'']).next());
        }
    }
    candidates
}

fn mention(candidate: &str) -> Option<Mention> {
    let is_fixed = |part: &Component<'_>| !part.as_os_str().to_string_lossy().contains(PLACEHOLDERS);
    let whole = Path::new(candidate);

    let path: PathBuf = whole.components().take_while(is_fixed).collect();
    path.parent()?;
    Some(Mention { is_above_pattern: path != whole, path })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_found_in_the_usual_syntaxes() {
        for (line, path) in [
            ("root /srv/site;", "/srv/site"),
            ("<Directory /srv/site>", "/srv/site"),
            ("ssl_key = </etc/a.key # ours", "/etc/a.key"),
            ("mail_location = mbox:~/mail:INBOX=/var/mail/%u", "/var/mail"),
            ("alias_maps = hash:/etc/aliases, nis:x", "/etc/aliases"),
            ("path = /srv/my files", "/srv/my files"),
            ("{\"store\": \"/srv/my files\", \"a\": 1}", "/srv/my files"),
            ("DB=sqlite:////srv/app/a.db", "/srv/app/a.db"),
        ] {
            assert!(paths_in(line).iter().any(|found| found.path == Path::new(path)), "{line}");
        }
    }

    #[test]
    fn comments_urls_and_relative_paths_name_nothing() {
        let text =
            "# /a\n ; /b\n-- /c\n// /d\nurl = https://example.org/e\ntype text/html\nroot /\nx = 1 # /f";
        assert_eq!(paths_in(text), BTreeSet::new());
    }

    #[test]
    fn a_word_is_not_a_part_of_another() {
        assert!(has_word("rabbit@m1", "m1") && has_word("m12 m1-bin", "m1"));
        assert!(!has_word("m12", "m1") && !has_word("ibm1", "m1"));
    }
}
