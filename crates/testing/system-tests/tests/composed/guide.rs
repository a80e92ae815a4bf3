//! Follows a guide whose commands talk to containers.

use std::process::Command;

use system_tests::{Block, Mark, blocks, read, root};
use testkit::eventually;

use crate::stage::SOON;

/// Runs a page's marked commands in order, with `env`, and with each of `replacements` made in their text. Each block is
/// repeated until it works. Returns how many blocks have run.
pub(crate) async fn follow(page: &str, replacements: &[(String, String)], env: &[(String, String)]) -> usize {
    let marked: Vec<Block> =
        blocks(&read(page)).into_iter().filter(|block| block.mark == Mark::Run).collect();

    for block in &marked {
        eventually(format!("the guide's commands to work: {}", block.text), SOON, async || {
            let mut bash = Command::new("bash");
            bash.current_dir(root()).envs(env.iter().cloned());
            run_block(bash, block, replacements).map_err(|failure| eprintln!("{failure}")).ok()
        })
        .await;
    }
    marked.len()
}

/// Runs a block's commands once. The output must match what a `console` block shows.
pub(crate) fn run_block(
    mut bash: Command,
    block: &Block,
    replacements: &[(String, String)],
) -> Result<(), String> {
    let text = replaced(&block.text, replacements);
    let is_console = block.language == "console";
    let (commands, shown): (Vec<_>, Vec<_>) = text.lines().partition(|line| line.starts_with("$ "));
    let script = match is_console {
        true => commands.iter().map(|line| format!("{}\n", &line[2..])).collect(),
        false => text.clone(),
    };

    bash.args(["-euo", "pipefail", "-c", &script]);
    let output = tokio::task::block_in_place(|| bash.output()).expect("bash can be run");

    let printed = String::from_utf8_lossy(&output.stdout);
    let is_right = output.status.success() && (!is_console || is_as_shown(&printed, &shown));
    is_right.ok_or_else(|| format!("{script}{printed}{}", String::from_utf8_lossy(&output.stderr)))
}

pub(crate) fn replaced(text: &str, replacements: &[(String, String)]) -> String {
    replacements.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// A shown line that has `...` in it gives only parts of the printed line.
fn is_as_shown(printed: &str, shown: &[&str]) -> bool {
    let matches = |(printed, shown): (&str, &&str)| match shown.contains("...") {
        true => shown.split("...").all(|part| printed.contains(part.trim())),
        false => printed == *shown,
    };
    printed.lines().count() == shown.len() && printed.lines().zip(shown).all(matches)
}
