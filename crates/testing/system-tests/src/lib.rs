//! Helpers for the deployment tests: they read the source tree and parse commands, routes and metrics out of
//! the docs.

#![forbid(unsafe_code)]

mod images;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

pub use images::{base_image, build_image};

/// The daemons of Muster.
pub const DAEMONS: [&str; 6] =
    ["spawn-proxy", "keyrouter", "gone-runner", "reception-agent", "cluster-node", "standby-runner"];

/// The root of the source tree.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("this crate lies in crates/testing")
}

/// Reads a file by its path from the root. Panics with the path if it cannot be read.
pub fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Runs `scripts/package` on the binaries in `programs` and returns the Debian package, built under `target`.
/// Panics on failure.
pub fn package(programs: &Path, target: &Path) -> PathBuf {
    let mut command = Command::new(root().join("scripts/package"));
    command.env("MUSTER_BIN", programs).env("CARGO_TARGET_DIR", target);
    // Tests need a fast build, not a small package.
    command.env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    let output = command.output().expect("scripts/package can be started");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    PathBuf::from(String::from_utf8_lossy(&output.stdout).trim())
}

/// The files under `folder` whose names end in `ending`, as sorted paths from the root.
pub fn files(folder: &str, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut todo = vec![root().join(folder)];
    while let Some(folder) = todo.pop() {
        let entries =
            std::fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
        for path in entries.flatten().map(|entry| entry.path()) {
            if path.is_dir() {
                todo.push(path);
            } else if path.to_string_lossy().ends_with(ending) {
                found.push(path.strip_prefix(root()).expect("it lies below the root").to_owned());
            }
        }
    }
    found.sort();
    found
}

/// A fenced code block of a Markdown page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The language after the opening fence: `sh`, `toml`, or empty.
    pub language: String,
    /// The content, without the fence's indentation.
    pub text: String,
    /// The directive on the preceding line, for the tests that run pages.
    pub mark: Mark,
}

/// A directive in an HTML comment that tells tests what to do with a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mark {
    /// No directive: the block is not run.
    None,
    /// `<!-- run -->`: runs its commands.
    Run,
    /// `<!-- run in the background -->`: starts its commands without waiting for them.
    RunInBackground,
    /// `<!-- run for a moment -->`: checks the first output of a command that does not exit.
    RunForAMoment,
    /// `<!-- only shown: WHY -->`: skips the block, for this reason.
    OnlyShown(String),
    /// `<!-- test: COMMAND -->` on its own line: runs setup that the page assumes its reader has done.
    Prepare,
    /// `<!-- file: NAME -->`: writes it to this file.
    File(String),
}

impl Mark {
    fn of(line: &str) -> Self {
        let inner = line.trim().strip_prefix("<!-- ").and_then(|rest| rest.strip_suffix(" -->"));
        match inner {
            Some("run") => Self::Run,
            Some("run in the background") => Self::RunInBackground,
            Some("run for a moment") => Self::RunForAMoment,
            Some(text) => match text.split_once(": ") {
                Some(("file", name)) => Self::File(name.to_owned()),
                Some(("only shown", why)) => Self::OnlyShown(why.to_owned()),
                _ => Self::None,
            },
            None => Self::None,
        }
    }
}

/// The fenced blocks of a page, in order.
pub fn blocks(page: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    // A block's lines are indented as far as its fence.
    let (mut open, mut before, mut indent) = (false, "", "");
    for line in page.lines() {
        match (line.trim_start().strip_prefix("```"), open) {
            (Some(language), false) => {
                indent = &line[..line.len() - line.trim_start().len()];
                blocks.push(Block {
                    language: language.to_owned(),
                    text: String::new(),
                    mark: Mark::of(before),
                });
                open = true;
            }
            (Some(_), true) => open = false,
            (None, true) => {
                let block = blocks.last_mut().expect("one is open");
                block.text.push_str(line.strip_prefix(indent).unwrap_or(line));
                block.text.push('\n');
            }
            (None, false) => {
                let command = line.strip_prefix("<!-- test: ").and_then(|rest| rest.strip_suffix(" -->"));
                blocks.extend(command.map(|command| Block {
                    language: "sh".to_owned(),
                    text: format!("{command}\n"),
                    mark: Mark::Prepare,
                }));
            }
        }
        before = line;
    }
    blocks
}

/// The steps of the tour: the block between `<!-- tour -->` and `<!-- end -->`, split at empty lines.
///
/// Panics when the page has no tour.
pub fn tour(page: &str) -> Vec<String> {
    let (_, rest) = page.split_once("<!-- tour -->").expect("the page has a tour");
    let (tour, _) = rest.split_once("<!-- end -->").expect("the tour has an end");
    let block = blocks(tour).into_iter().next().expect("the tour is a block");
    block.text.trim_end().split("\n\n").map(str::to_owned).collect()
}

/// The text under `heading`, up to the next heading of the same level. Empty if the heading is missing.
pub fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let level: String = heading.chars().take_while(|sign| *sign == '#').collect();
    let Some(start) = page.find(&format!("\n{heading}\n")) else { return "" };
    let body = &page[start + heading.len() + 2..];
    body.find(&format!("\n{level} ")).map_or(body, |end| &body[..end])
}

/// The code spans between backticks, in order.
pub fn code(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The metric names in backticks, as written but without labels.
pub fn metrics_of(text: &str) -> BTreeSet<String> {
    let name = |word: &str| word.split('{').next().unwrap_or_default().to_owned();
    let looks = |word: &String| {
        !word.is_empty()
            && word.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_')
    };
    code(text).map(name).filter(looks).collect()
}

/// The metric family names in a scrape in Prometheus' text format.
pub fn families(scrape: &str) -> BTreeSet<String> {
    let types = scrape.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    types.filter_map(|line| Some(line.split_once(' ')?.0.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_and_sections_are_found() {
        let page = "# A\n```sh\necho 1\n```\n## B\n- x:\n  ```toml\n  a = 1\n  ```\n### C\nc\n## D\n";
        let found: Vec<_> = blocks(page).into_iter().map(|block| (block.language, block.text)).collect();
        assert_eq!(found, [("sh".into(), "echo 1\n".into()), ("toml".into(), "a = 1\n".into())]);
        assert!(section(page, "## B").contains("### C") && !section(page, "## B").contains("## D"));
        assert_eq!(section(page, "## Z"), "");
        let marked = "<!-- run -->\n```sh\n```\n```sh\n```\n<!-- file: a.toml -->\n```toml\n```\n";
        let marks: Vec<Mark> = blocks(marked).into_iter().map(|block| block.mark).collect();
        assert_eq!(marks, [Mark::Run, Mark::None, Mark::File("a.toml".into())]);
        let prepared = blocks("<!-- test: a b -->\n<!-- only shown: c -->\n```sh\n```\n");
        assert_eq!((prepared[0].text.as_str(), &prepared[0].mark), ("a b\n", &Mark::Prepare));
        assert_eq!(prepared[1].mark, Mark::OnlyShown("c".into()));
        assert_eq!(tour("<!-- tour -->\n```sh\na\nb\n\nc\n```\n<!-- end -->"), ["a\nb", "c"]);
    }

    #[test]
    fn metrics_are_names_without_labels() {
        let found = metrics_of("`a_total{node}`, `b` and `GET /x`, `c`: c");
        assert_eq!(found.into_iter().collect::<Vec<_>>(), ["a_total", "b", "c"]);
        let scrape = "# HELP a_total A.\n# TYPE a_total counter\na_total 1\n# TYPE b gauge\nb 2\n";
        assert_eq!(families(scrape).into_iter().collect::<Vec<_>>(), ["a_total", "b"]);
    }
}
