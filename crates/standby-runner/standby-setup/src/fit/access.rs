//! Keeps a command from changing which clients the firewall lets reach the service.

use anyhow::{bail, ensure};
use firewall::{Admission, Judgement};
use terminal_text::word;

use crate::host::Host;
use crate::settings::Settings;

/// Nobody would read more before pasting them.
const MOST_COMMANDS: usize = 100;
const MOST_NAMED_CHANGES: usize = 4;

/// For the machine on which the service has run so far.
pub(crate) fn check_stays_the_same(host: &Host, settings: &Settings) -> anyhow::Result<()> {
    check(host, settings, None)
}

/// For any other machine. `model` says which clients the service's present or former machine admits.
pub(crate) fn check_is_like(
    host: &Host,
    settings: &Settings,
    model: Option<&Admission>,
) -> anyhow::Result<()> {
    if model.is_none() {
        host.say(
            "The firewall cannot be compared with that of the machine where the service has run. Check that it admits \
             the same clients.",
        );
    }
    check(host, settings, model)
}

fn check(host: &Host, settings: &Settings, model: Option<&Admission>) -> anyhow::Result<()> {
    let judgement = host
        .network
        .judge_firewall(settings, model)
        .unwrap_or_else(|error| Judgement { doubts: [format!("{error:#}")].into(), ..Judgement::default() });
    refuse_if_needed(&judgement)
}

/// What is certain comes first, so that --ignore-firewall is not needed for more than the doubts.
fn refuse_if_needed(Judgement { changes, commands, doubts }: &Judgement) -> anyhow::Result<()> {
    let named = Vec::from_iter(changes.iter().take(MOST_NAMED_CHANGES).map(String::as_str)).join("; ");

    if (1..=MOST_COMMANDS).contains(&commands.len()) {
        let line_of = |command: &Vec<String>| Vec::from_iter(command.iter().map(word)).join(" ");
        bail!(
            "under the runner, this machine's firewall would change who reaches the service ({named}): run `{}`, see \
             that your firewall has those rules after a boot too, and run this again; if you want the change, add \
             --ignore-firewall",
            Vec::from_iter(commands.iter().map(line_of)).join(" && ")
        );
    }

    let advice = "let its rules for input admit exactly the clients that reach the service now, and add --ignore-firewall";
    ensure!(
        changes.is_empty(),
        "under the runner, this machine's firewall would change who reaches the service ({named}): {advice}"
    );
    if let Some(doubt) = doubts.first() {
        bail!(
            "cannot tell whether this machine's firewall would let the same clients reach the service ({doubt}): {advice}"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_the_rules_and_a_way_to_go_on() {
        let refusal = |judgement| refuse_if_needed(&judgement).unwrap_err().to_string();
        let command = vec!["nft".to_owned(), "iifname \"eth0\" drop".to_owned()];
        let change = |count| Judgement {
            changes: ["port 80 would be open".to_owned()].into(),
            commands: vec![command.clone(); count],
            ..Judgement::default()
        };
        let doubt = Judgement { doubts: ["it has too many rules".to_owned()].into(), ..Judgement::default() };

        assert!(refusal(change(2)).contains(r#"`nft 'iifname "eth0" drop' && nft 'iifname "eth0" drop'`"#));
        assert!(refusal(change(MOST_COMMANDS + 1)).ends_with("now, and add --ignore-firewall"));
        assert!(refusal(doubt).ends_with("now, and add --ignore-firewall"));
        assert!(refuse_if_needed(&Judgement::default()).is_ok());
    }
}
