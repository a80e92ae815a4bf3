//! The paths that an owner has accepted: each stands for all below it, and may be a pattern. No I/O.

use std::path::Path;

use glob::{MatchOptions, Pattern};

const WILDCARDS: [char; 3] = ['*', '?', '['];
/// As in a shell, only `**` crosses a slash. But a wildcard takes a leading dot too.
const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

/// Whether `path` is `accepted`, or lies below it. A name with a wildcard in it also stands for itself.
pub fn covers(accepted: &Path, path: &Path) -> bool {
    let matches = |pattern: Pattern| {
        path.ancestors().any(|above| pattern.matches_with(&above.to_string_lossy(), OPTIONS))
    };

    path.starts_with(accepted) || pattern_in(accepted).is_some_and(matches)
}

/// Like [`covers`], without the paths below.
pub fn matches(accepted: &Path, path: &Path) -> bool {
    path == accepted
        || pattern_in(accepted).is_some_and(|pattern| pattern.matches_with(&path.to_string_lossy(), OPTIONS))
}

fn pattern_in(accepted: &Path) -> Option<Pattern> {
    Pattern::new(accepted.to_str().filter(|text| has_wildcard(text))?).ok()
}

/// Whether this text could be a pattern.
pub fn has_wildcard(text: &str) -> bool {
    text.contains(WILDCARDS)
}

/// The pattern that stands for this very text, and for no other.
pub fn escaped(text: &str) -> String {
    Pattern::escape(text)
}

/// Checks a pattern that an owner has written.
///
/// # Errors
/// What is wrong with it.
pub fn check(text: &str) -> Result<(), String> {
    Pattern::new(text).map(drop).map_err(|error| error.msg.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_stands_for_a_class_of_paths_and_all_below_them() {
        let covers = |accepted: &str, path: &str| covers(Path::new(accepted), Path::new(path));

        assert!(covers("/srv/*/tmp", "/srv/shop/tmp/a/b"));
        assert!(!covers("/srv/*/tmp", "/srv/shop/data/tmp"));
        assert!(covers("/**/*.log", "/app/logs/.old.log"));
        assert!(!covers("/**/*.log", "/app/logs/log"));

        assert!(covers("/srv/[draft]", "/srv/[draft]/a"));
        assert!(covers(&escaped("/srv/*"), "/srv/*/a") && !covers(&escaped("/srv/*"), "/srv/shop"));
    }
}
