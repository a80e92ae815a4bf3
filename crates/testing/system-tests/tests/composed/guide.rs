//! Follows a guide whose commands talk to containers.

use std::process::Command;

use system_tests::{Block, Mark, blocks, read, root};
use testkit::eventually;

use crate::stage::SOON;

/// Runs a page's marked commands in order, with `env`, and with each of `replacements` made in their text. The
/// output must match what `console` blocks show. Returns how many blocks have run.
pub(crate) async fn follow(page: &str, replacements: &[(String, String)], env: &[(String, String)]) -> usize {
    let marked: Vec<Block> =
        blocks(&read(page)).into_iter().filter(|block| block.mark == Mark::Run).collect();

    for block in &marked {
        let text = replacements.iter().fold(block.text.clone(), |text, (from, to)| text.replace(from, to));
        let is_console = block.language == "console";
        let (commands, shown): (Vec<_>, Vec<_>) = text.lines().partition(|line| line.starts_with("$ "));
        let script = match is_console {
            true => commands.iter().map(|line| format!("{}\n", &line[2..])).collect(),
            false => text.clone(),
        };

        eventually(format!("the guide's commands to work: {script}"), SOON, async || {
            let mut bash = Command::new("bash");
            bash.args(["-euo", "pipefail", "-c", &script]).current_dir(root()).envs(env.iter().cloned());
            let output = tokio::task::block_in_place(|| bash.output()).expect("bash can be run");

            let printed = String::from_utf8_lossy(&output.stdout);
            let is_right = output.status.success() && (!is_console || is_as_shown(&printed, &shown));
            if !is_right {
                eprintln!("{script}{printed}{}", String::from_utf8_lossy(&output.stderr));
            }
            is_right.then_some(())
        })
        .await;
    }
    marked.len()
}

/// A shown line that has `...` in it gives only parts of the printed line.
fn is_as_shown(printed: &str, shown: &[&str]) -> bool {
    let matches = |(printed, shown): (&str, &&str)| match shown.contains("...") {
        true => shown.split("...").all(|part| printed.contains(part.trim())),
        false => printed == *shown,
    };
    printed.lines().count() == shown.len() && printed.lines().zip(shown).all(matches)
}
