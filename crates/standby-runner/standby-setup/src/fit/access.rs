//! Keeps a command from changing which clients the firewall lets reach the service.

use std::net::{IpAddr, SocketAddr};

use anyhow::{bail, ensure};
use firewall::{Admission, Judgement};
use service_needs::Subject;
use terminal_text::word;

use crate::host::Host;
use crate::settings::{Settings, listeners_of};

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

/// `status` has the machines connect to each other's ports. A port that is closed to this machine before it is in the
/// group is meant for other clients, and must not fail that check. `server` has the service's ports now.
pub(crate) fn accept_closed_ports(
    host: &Host,
    mut settings: Settings,
    server: IpAddr,
) -> anyhow::Result<Settings> {
    let of_server = settings.for_machine(server)?;
    for port in of_server.ports().iter().filter_map(|value| port_at(value, server)) {
        let connects = || host.network.connects(SocketAddr::new(server, port));
        if !connects() && !connects() {
            host.say(format!("Port {port} of {server} is closed to this machine, so `status` will not check that it is open."));
            settings = settings.with_ignored(&Subject::ClosedPort(port).to_string())?;
        }
    }
    Ok(settings)
}

/// The number of a value of the setting `ports`, if that takes clients at this address.
fn port_at(value: &str, ip: IpAddr) -> Option<u16> {
    let takes = |listener: &SocketAddr| {
        listener.ip() == ip || listener.ip().is_unspecified() && listener.is_ipv4() == ip.is_ipv4()
    };
    listeners_of(value).into_iter().find(takes).map(|listener| listener.port())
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
