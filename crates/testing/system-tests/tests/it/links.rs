//! Links between pages resolve, and every page is reachable from the README.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use system_tests::{files, read, root};

/// The text of a page without its fenced code blocks.
fn prose(page: &str) -> String {
    let mut inside = false;
    let kept = page.lines().filter(|line| {
        let fence = line.trim_start().starts_with("```");
        inside ^= fence;
        !inside && !fence
    });
    kept.collect::<Vec<_>>().join("\n")
}

/// The targets of a page's links, except external ones.
fn links(page: &str) -> Vec<String> {
    let prose = prose(page);
    let targets = prose.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
    targets.map(|(target, _)| target.to_owned()).filter(|target| !target.contains("://")).collect()
}

/// The anchors that Markdown renderers generate for a page's headings.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    let mut found = BTreeSet::new();
    for line in prose(page).lines().filter(|line| line.starts_with('#')) {
        let heading = line.trim_start_matches('#').trim().to_lowercase();
        let kept = |sign: &char| sign.is_alphanumeric() || [' ', '-', '_'].contains(sign);
        let anchor = heading.chars().filter(kept).collect::<String>().replace(' ', "-");
        let count = seen.entry(anchor.clone()).or_default();
        found.insert(if *count == 0 { anchor } else { format!("{anchor}-{count}") });
        *count += 1;
    }
    found
}

/// Resolves `..` lexically: `a/../b` becomes `b`.
fn straight(path: &Path) -> PathBuf {
    let mut straight = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(straight.pop()),
            part => straight.push(part),
        }
    }
    straight
}

/// The file and the anchor that a link of a page leads to.
fn destination<'a>(page: &Path, link: &'a str) -> (PathBuf, &'a str) {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = if file.is_empty() { page.to_owned() } else { straight(&page.parent().unwrap().join(file)) };
    (file, anchor)
}

/// The broken links in `pages`, whose keys are paths relative to `folder`.
pub(crate) fn dead_links(folder: &Path, pages: &BTreeMap<PathBuf, String>) -> Vec<String> {
    let mut dead = Vec::new();
    for (page, text) in pages {
        for link in links(text) {
            let (file, anchor) = destination(page, &link);
            let known =
                anchor.is_empty() || pages.get(&file).is_some_and(|text| anchors(text).contains(anchor));
            if !known || !folder.join(&file).exists() {
                dead.push(format!("{}: {link} leads nowhere", page.display()));
            }
        }
    }
    dead
}

#[test]
fn links_lead_somewhere_and_every_page_is_found() {
    let mut pages = files("docs", ".md");
    pages.extend(["README.md", "CONTRIBUTING.md", "CHANGELOG.md"].map(PathBuf::from));
    let texts: BTreeMap<PathBuf, String> =
        pages.into_iter().map(|page| (page.clone(), read(&page))).collect();
    let mut problems = dead_links(root(), &texts);
    let (mut found, mut next) = (BTreeSet::new(), vec![PathBuf::from("README.md")]);
    while let Some(page) = next.pop() {
        if found.insert(page.clone()) {
            // A link to a folder makes the pages in it reachable.
            next.extend(texts.keys().filter(|other| other.parent() == Some(&page)).cloned());
            let text = texts.get(&page).map_or("", String::as_str);
            next.extend(links(text).iter().map(|link| destination(&page, link).0));
        }
    }
    let lost = texts.keys().filter(|page| !found.contains(*page));
    problems.extend(lost.map(|page| format!("{}: no way leads there from the README", page.display())));
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// The site has only the pages that are listed there.
#[test]
fn the_summary_lists_every_page() {
    let summary = Path::new("docs/SUMMARY.md");
    let listed: Vec<PathBuf> =
        links(&read(summary)).iter().map(|link| destination(summary, link).0).collect();

    let mut missing = files("docs", ".md");
    missing.retain(|page| page != summary && !listed.contains(page));
    assert!(missing.is_empty(), "add these pages to docs/SUMMARY.md: {missing:?}");
}

#[test]
fn headings_become_anchors() {
    let page = "# A `b` c: d\n## Same\n## Same\n```\n# none\n[x](y)\n```\n[a](b.md#c) [d](https://e)";
    assert_eq!(anchors(page), ["a-b-c-d", "same", "same-1"].map(str::to_owned).into());
    assert_eq!(links(page), ["b.md#c"]);
    assert_eq!(straight(Path::new("a/b/../../c.md")), Path::new("c.md"));
}
