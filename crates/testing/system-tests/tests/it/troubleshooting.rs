//! Every message that the troubleshooting pages quote is in the product's sources.
//!
//! A page quotes one message on each line of its `text` blocks. Words in capitals and `...` stand for the parts
//! that vary or are left out. Each fixed fragment between them must occur in the sources.

use std::path::Path;

use system_tests::{blocks, files, read};

/// Directories whose strings no daemon prints.
const NOT_THE_PRODUCT: [&str; 3] = ["bins/demo", "crates/testing/system-tests", "crates/testing/testkit"];

/// A quotation needs one fragment of this length, because shorter ones would be found by chance.
const SHORTEST_EVIDENCE: usize = 12;

/// The lines of a page's `text` blocks.
fn quotations(page: &str) -> Vec<String> {
    let mut found = Vec::new();
    for block in blocks(page).iter().filter(|block| block.language == "text") {
        found.extend(block.text.lines().filter(|line| !line.is_empty()).map(str::to_owned));
    }
    found
}

fn is_word_boundary(character: char) -> bool {
    !character.is_alphanumeric() && character != '_'
}

fn is_placeholder(word: &str) -> bool {
    word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_uppercase())
}

/// The fixed text between a quotation's placeholders and omissions.
fn fragments(quotation: &str) -> Vec<String> {
    let mut one_per_line = String::new();
    for piece in quotation.replace("...", "\n").split_inclusive(is_word_boundary) {
        let word = piece.trim_end_matches(is_word_boundary);
        if is_placeholder(word) {
            one_per_line.push('\n');
            one_per_line.push_str(&piece[word.len()..]);
        } else {
            one_per_line.push_str(piece);
        }
    }

    one_per_line.lines().map(str::trim).filter(|fragment| !fragment.is_empty()).map(str::to_owned).collect()
}

/// Whether a Rust file, given by its path from the root, is compiled into a daemon.
fn is_product_source(path: &Path) -> bool {
    let is_in_src = path.iter().any(|part| part == "src");
    let is_test = path.iter().any(|part| part == "tests" || part == "tests.rs");

    is_in_src && !is_test && !NOT_THE_PRODUCT.iter().any(|directory| path.starts_with(directory))
}

/// A source file without its unit tests and comment lines, and with continued string literals joined.
fn searchable(source: &str) -> String {
    let product = source.split_once("#[cfg(test)]\nmod tests {").map_or(source, |(before, _)| before);

    let mut text = String::new();
    for line in product.lines().map(str::trim_start).filter(|line| !line.starts_with("//")) {
        if let Some(continued) = line.strip_suffix('\\') {
            text.push_str(continued);
        } else {
            text.push_str(line);
            text.push('\n');
        }
    }
    text
}

/// The searchable text of all the product's sources.
fn product_sources() -> String {
    let paths = ["bins", "crates"].into_iter().flat_map(|directory| files(directory, ".rs"));
    paths.filter(|path| is_product_source(path)).map(|path| searchable(&read(path))).collect()
}

/// Why the sources do not bear a quotation out, or `None` if they do.
fn mismatch(quotation: &str, sources: &str) -> Option<String> {
    let fixed = fragments(quotation);
    if fixed.iter().all(|fragment| fragment.len() < SHORTEST_EVIDENCE) {
        return Some(format!("{quotation}\n    has too little fixed text to be checked"));
    }

    let missing = fixed.iter().find(|fragment| !sources.contains(fragment.as_str()))?;
    Some(format!("{quotation}\n    no source has {missing:?}"))
}

#[test]
fn quoted_messages_are_in_the_sources() {
    let sources = product_sources();
    let mut pages = files("docs/troubleshooting", ".md");
    pages.push("docs/troubleshooting.md".into());

    let quoted: Vec<String> = pages.iter().flat_map(|page| quotations(&read(page))).collect();
    assert!(quoted.len() > 50, "only {} quotations were found in {pages:?}", quoted.len());

    let problems: Vec<String> = quoted.iter().filter_map(|line| mismatch(line, &sources)).collect();
    assert!(problems.is_empty(), "the pages misquote these messages:\n{}", problems.join("\n"));
}

#[test]
fn invented_messages_are_detected() {
    let sources = product_sources();
    assert_eq!(mismatch("cannot follow the primary ADDRESS, retrying: REASON", &sources), None);

    for invented in [
        "the primary has gone fishing",
        "cannot follow the primary ADDRESS, going fishing: REASON",
        "cannot follow the primary ... going fishing",
        "ADDRESS is REASON",
    ] {
        assert!(mismatch(invented, &sources).is_some(), "{invented:?} was accepted");
    }
}

#[test]
fn placeholders_and_omissions_separate_fragments() {
    assert_eq!(
        fragments("A copy of 'NAME' is in PATH: it ... ends"),
        ["A copy of '", "' is in", ": it", "ends"]
    );
    assert_eq!(fragments("it needs SYS_ADMIN..."), ["it needs SYS_ADMIN"]);
}

#[test]
fn continued_literals_are_joined_and_comments_and_tests_are_left_out() {
    let source =
        "// comment\nsay(\"one \\\n     two\");\n#[cfg(test)]\nmod tests {\n    say(\"three\");\n}\n";

    assert_eq!(searchable(source), "say(\"one two\");\n");
}
