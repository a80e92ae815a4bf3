//! Every flag, key, variable and route in the docs exists, and every existing one is in the reference.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use system_tests::{DAEMONS, code, files, read, root};
use testkit::binary;

use crate::openapi::operations;

/// A row of the table of settings: key, flag, variable.
fn setting(row: &str) -> Option<[String; 3]> {
    let mut cells = row.strip_prefix('|')?.split('|').map(|cell| cell.trim().trim_matches('`').to_owned());
    let row = [cells.next()?, cells.next()?, cells.next()?];
    let is_variable =
        row[2].len() > 3 && row[2].bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
    is_variable.then_some(row)
}

fn printed(name: &str, arguments: &[&str]) -> String {
    let output = Command::new(binary(name, name)).args(arguments).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

fn settings(text: &str) -> BTreeSet<[String; 3]> {
    text.lines().filter_map(setting).collect()
}

/// The pages with a daemon's commands and settings.
fn reference_of(name: &str) -> String {
    let commands =
        if name == "standby-runner" { read("docs/reference/standby-commands.md") } else { String::new() };
    commands + &read(format!("docs/reference/{name}.md"))
}

/// This covers the flags of subcommands, which are in no settings table.
#[test]
fn the_reference_has_every_flag() {
    let common = read("docs/reference/daemon.md");
    let mut missing = BTreeSet::new();
    for name in DAEMONS {
        let pages = common.clone() + &reference_of(name);
        let told: BTreeSet<&str> = flags(&pages).collect();
        let own = printed(name, &["completions", "bash"]);
        let own: BTreeSet<&str> = flags(&own).collect();
        assert!(own.len() > 10, "{name} has no flags");
        missing.extend(own.difference(&told).map(|flag| format!("{name} {flag}")));
    }
    assert!(missing.is_empty(), "not in docs/reference: {missing:?}");
}

#[test]
fn the_reference_has_the_settings_of_the_programs_and_no_others() {
    for name in DAEMONS {
        let table = printed(name, &["reference"]);
        let page = reference_of(name);
        let rows = |text: &str| -> BTreeSet<String> {
            text.lines().filter(|line| setting(line).is_some()).map(str::to_owned).collect()
        };
        let (own, told) = (rows(&table), rows(&page));
        assert!(own.len() > 10, "{name} printed no table");
        let missing: Vec<_> = own.difference(&told).collect();
        let made_up: Vec<_> = told.difference(&own).collect();
        assert!(missing.is_empty(), "docs/reference/{name}.md lacks\n{missing:#?}");
        assert!(made_up.is_empty(), "docs/reference/{name}.md has what {name} has not:\n{made_up:#?}");
    }
}

/// From the heading of a command up to the next heading of its level or above.
fn section_of<'a>(page: &'a str, command: &str) -> Vec<&'a str> {
    let level = |line: &str| {
        line.split_once(' ').filter(|(marks, _)| marks.starts_with("##")).map(|(marks, _)| marks.len())
    };
    let is_heading = |line: &&str| level(line).is_some() && line.trim_matches(['#', ' ', '`']) == command;

    let mut lines = page.lines().skip_while(|line| !is_heading(line));
    let own_level = lines.next().and_then(level).unwrap_or_else(|| panic!("{command} has no section"));
    lines.take_while(|line| level(line).is_none_or(|level| level > own_level)).collect()
}

#[test]
fn the_section_of_a_command_has_the_rows_of_its_own_flags() {
    for name in DAEMONS {
        let page = reference_of(name);
        let tables = printed(name, &["reference"]);

        for table in tables.split("### Options of `").skip(1) {
            let command = table.split(['`', ' ']).next().unwrap();
            let section = section_of(&page, command);

            let mut rows = table.lines().filter(|line| setting(line).is_some());
            assert!(
                rows.all(|row| section.contains(&row)),
                "the section of `{name} {command}` lacks rows of `{table}"
            );
        }
    }
}

/// Other programs' flags that the pages mention, an old name of `--check-config`, and two placeholders.
const OTHERS: [&str; 17] = [
    "--auto-compaction-retention",
    "--checksum",
    "--clean",
    "--data-urlencode",
    "--delete",
    "--force-recreate",
    "--git",
    "--if-exists",
    "--ignore-missing",
    "--no-deps",
    "--numeric-ids",
    "--path",
    "--release",
    "--shared",
    "--test",
    "--flag",
    "--switch",
];

/// The flags in a piece of code.
fn flags(code: &str) -> impl Iterator<Item = &str> {
    let is_flag = |word: &&str| word.starts_with("--") && word.len() > 3 && !word.starts_with("---");
    code.split(|sign: char| !sign.is_ascii_alphanumeric() && sign != '-').filter(is_flag)
}

const METHODS: [&str; 4] = ["GET", "PUT", "POST", "DELETE"];

/// Whether any daemon has this route. A leading `...` matches any prefix; route parameters match any segment.
fn is_route(all: &BTreeSet<(String, String)>, method: &str, path: &str) -> bool {
    let path = path.split(['?', ' ']).next().unwrap_or_default();
    let parts: Vec<&str> =
        path.trim_start_matches("...").split('/').filter(|part| !part.is_empty()).collect();
    let fits = |(known, route): &&(String, String)| {
        let route: Vec<&str> = route.split('/').filter(|part| !part.is_empty()).collect();
        let whole = route.len() == parts.len() || path.starts_with("...") && route.len() > parts.len();
        let same = |(part, known): (&&str, &&str)| known.starts_with('{') || part == known;
        known == method && whole && parts.iter().rev().zip(route.iter().rev()).all(same)
    };
    all.iter().any(|route| fits(&route))
}

/// The user-facing pages, which exclude the design docs.
fn pages() -> Vec<PathBuf> {
    let folders =
        ["docs/guide", "docs/operations", "docs/promises", "docs/reference", "docs/troubleshooting"];
    let mut pages: Vec<PathBuf> = folders.iter().flat_map(|folder| files(folder, ".md")).collect();
    pages.extend(["README.md", "docs/promises.md", "docs/troubleshooting.md"].map(PathBuf::from));
    pages
}

/// The page without its code blocks, whose commands are tested elsewhere.
fn inline(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// Everything that a page may name.
struct Known {
    flags: BTreeSet<String>,
    keys: BTreeSet<String>,
    /// Key prefixes up to the first dot.
    groups: BTreeSet<String>,
    variables: BTreeSet<String>,
    routes: BTreeSet<(String, String)>,
}

impl Known {
    fn gather() -> Self {
        let rows: BTreeSet<[String; 3]> =
            DAEMONS.iter().flat_map(|name| settings(&printed(name, &["reference"]))).collect();
        let keys: BTreeSet<String> = rows.iter().map(|row| row[0].clone()).collect();
        let mut variables: BTreeSet<String> = rows.iter().map(|row| row[2].clone()).collect();
        // The compose file has its own variables for ports.
        let compose = read("deploy/docker-compose.yml");
        variables
            .extend(compose.split("${").skip(1).filter_map(|rest| Some(rest.split_once(':')?.0.to_owned())));
        // Include the flags of subcommands and of our scripts.
        let mut text: String = DAEMONS.iter().map(|name| printed(name, &["completions", "bash"])).collect();
        for script in std::fs::read_dir(root().join("scripts")).unwrap().flatten() {
            text.push_str(&std::fs::read_to_string(script.path()).unwrap_or_default());
        }
        text.push_str(&read("scripts/soak.d/main.py"));
        Self {
            flags: flags(&text).chain(OTHERS).map(str::to_owned).collect(),
            groups: keys.iter().filter_map(|key| Some(key.split_once('.')?.0.to_owned())).collect(),
            keys,
            variables,
            routes: operations(),
        }
    }

    /// The flags, keys, variables and routes in a code span that look like ours but do not exist.
    fn strangers<'a>(&self, code: &'a str) -> Vec<&'a str> {
        let mut found: Vec<&str> = flags(code).filter(|flag| !self.flags.contains(*flag)).collect();
        let made_of = |signs: fn(&u8) -> bool| code.bytes().all(|byte| signs(&byte));
        let is_key = made_of(|byte| byte.is_ascii_lowercase() || b".-".contains(byte))
            && code.split_once('.').is_some_and(|(group, _)| self.groups.contains(group));
        let is_variable = made_of(|byte| byte.is_ascii_uppercase() || *byte == b'_')
            && !code.ends_with('_')
            && DAEMONS
                .iter()
                .any(|name| code.starts_with(&format!("{}_", name.to_uppercase().replace('-', "_"))));
        let route = code.split_once(' ').filter(|(method, path)| {
            // `/orders/...` is a route of a service in an example.
            METHODS.contains(method) && path.starts_with(['/', '.']) && !path.starts_with("/orders/")
        });
        if is_key && !self.keys.contains(code)
            || is_variable && !self.variables.contains(code)
            || route.is_some_and(|(method, path)| !is_route(&self.routes, method, path))
        {
            found.push(code);
        }
        found
    }
}

#[test]
fn what_pages_name_exists() {
    let known = Known::gather();
    let (mut problems, mut seen) = (BTreeSet::new(), 0);
    for page in pages() {
        let text = inline(&read(&page));
        for code in code(&text) {
            seen += 1;
            let strangers = known.strangers(code).into_iter();
            problems.extend(strangers.map(|word| format!("{}: there is no {word}", page.display())));
        }
    }
    assert!(problems.is_empty(), "{}", problems.into_iter().collect::<Vec<_>>().join("\n"));
    assert!(seen > 1000, "only {seen} pieces of code were found");

    // Check that unknown names are detected.
    for wrong in ["--no-such-flag", "updates.no-such", "KEYROUTER_NO_SUCH", "GET /no/such", "PUT /no/such"] {
        assert_eq!(known.strangers(wrong), [wrong]);
    }
}

#[test]
fn the_tests_that_the_promises_name_exist() {
    let page: String = files("docs/promises", ".md").iter().map(read).collect();
    let is_test = |code: &&str| code.ends_with("::") || code.matches('_').count() > 3;
    let tests: Vec<&str> = code(&page).filter(is_test).collect();
    assert!(tests.len() > 10, "{tests:?}");
    for test in tests {
        let declaration =
            test.strip_suffix("::").map_or_else(|| format!("fn {test}("), |name| format!("mod {name};"));
        let mut grep = Command::new("grep");
        grep.args(["-rqF", "--include=*.rs", &declaration, "bins", "crates"]).current_dir(root());
        assert!(grep.status().unwrap().success(), "there is no test {test}");
    }
}
