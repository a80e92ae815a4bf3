//! Quotes names for a POSIX shell.
//!
//! It does without `$'...'`, which Debian's `/bin/sh` reads as something else.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use crate::escape::is_unprintable;

/// A shell drops the newlines at the end of a command's output. It starts with a space, a tab and a newline in `IFS`.
const FINAL_NEWLINE: &str = "${IFS#??}";

/// The name as one word that a shell reads as exactly these bytes. A plain name stays as it is.
///
/// The word is printable, and has no backtick, since messages put their commands between backticks. Where the
/// command could take the name for a flag, use [`operand`].
pub fn word(name: impl AsRef<OsStr>) -> String {
    let name = name.as_ref();
    match name.to_str() {
        Some(text) if is_plain(text) => text.to_owned(),
        Some(text) if text.chars().all(can_be_shown) => format!("'{}'", text.replace('\'', r"'\''")),
        _ => through_printf(name.as_bytes()),
    }
}

/// Like [`word`], for the argument that follows a command's flags: `--` precedes a name that begins with a dash.
pub fn operand(name: impl AsRef<OsStr>) -> String {
    let name = name.as_ref();
    let end_of_flags = if name.as_bytes().starts_with(b"-") { "-- " } else { "" };
    format!("{end_of_flags}{}", word(name))
}

fn is_plain(text: &str) -> bool {
    let is_plain_character = |c: char| c.is_alphanumeric() || "/._-+:@,=".contains(c);

    // zsh expands a word that begins with `=`.
    !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain_character)
}

fn can_be_shown(c: char) -> bool {
    c != '`' && !is_unprintable(c)
}

fn through_printf(name: &[u8]) -> String {
    let final_newlines = name.iter().rev().take_while(|byte| **byte == b'\n').count();
    let start = &name[..name.len() - final_newlines];

    let mut format = String::new();
    for (index, &byte) in start.iter().enumerate() {
        let looks_like_flag = index == 0 && byte == b'-';
        let is_literal = byte.is_ascii_alphanumeric() || b" /._-+:@,=".contains(&byte);
        if is_literal && !looks_like_flag {
            format.push(char::from(byte));
        } else {
            format.push_str(&format!("\\{byte:03o}"));
        }
    }
    format!("\"$(printf '{format}'){}\"", FINAL_NEWLINE.repeat(final_newlines))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::{Command, Stdio};

    use super::*;
    use crate::printable;

    /// Every byte at the start, in the middle and at the end of a name, and what else means something to a shell.
    fn awkward_names() -> Vec<Vec<u8>> {
        let with_each_byte = (1..=u8::MAX).map(|byte| vec![byte, b'7', byte, b'n', byte]);
        let others = [
            "",
            "~",
            "*",
            "a b",
            "it's",
            "$(echo x)",
            "`echo x`",
            "-n",
            "--\u{1b}",
            "%s\\n\t",
            "\n",
            "a\n\n",
            "'\"\r!!",
            "größe",
            "a\u{202e}b\u{9b}",
            "{a,b}",
            "#a",
        ];
        with_each_byte.chain(others.map(Vec::from)).collect()
    }

    #[test]
    fn any_name_is_pasted_back_as_the_same_bytes() {
        let names = awkward_names();
        let words: Vec<String> = names.iter().map(|name| word(OsStr::from_bytes(name))).collect();
        let line = format!("printf '%s\\0' {}\n", words.join(" "));
        let expected = [names.join(&0), vec![0]].concat();

        for shell in ["sh", "bash"] {
            let mut child = Command::new(shell).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            child.stdin.take().unwrap().write_all(line.as_bytes()).unwrap();
            let pasted = child.wait_with_output().unwrap().stdout;

            assert_eq!(pasted.escape_ascii().to_string(), expected.escape_ascii().to_string(), "{shell}");
        }
    }

    #[test]
    fn a_word_can_stand_between_backticks_on_a_terminal() {
        for name in awkward_names() {
            let word = word(OsStr::from_bytes(&name));
            assert!(printable(&word) == word && !word.contains('`'), "{word:?}");
        }
    }

    #[test]
    fn a_name_is_quoted_no_more_than_it_needs() {
        assert_eq!(word("/srv/größe/a@b.service"), "/srv/größe/a@b.service");
        assert_eq!(word("/a b/'c'"), r"'/a b/'\''c'\'''");
        assert_eq!(word("/a\nb"), r#""$(printf '/a\012b')""#);
    }

    #[test]
    fn an_operand_is_never_a_flag() {
        assert_eq!(operand("-.mount"), "-- -.mount");
        assert_eq!(operand("a-b c"), "'a-b c'");
    }
}
