//! What `setup` shows of a survey before it changes anything. No I/O.

use std::path::PathBuf;

use indicatif::HumanBytes;

use crate::host::terminal::list;
use crate::settings::Settings;
use crate::survey::Survey;

/// A longer entry pushes only its own reason to the right.
const WIDEST_COLUMN: usize = 60;

/// Each is a heading with a list.
pub(crate) fn paragraphs(survey: &Survey, settings: &Settings, is_alone: bool) -> Vec<String> {
    let shown = |paths: &[PathBuf]| paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>();
    let with_reasons = |heading: &str, entries: &[String]| list(heading, rows(survey, entries));

    let mirrored =
        format!("These directories will be mirrored ({}). Add others with --dir:", HumanBytes(survey.bytes));
    let no_directory =
        "The service seems to have no directory of its own. If it has one, add it with --dir.\n";

    let [of_files, of_units, of_ports] = match is_alone {
        true => [
            "These files will be kept in the backup too:",
            "These units belong to the service too:",
            "The runner will accept clients at these ports:",
        ],
        false => [
            "These files will be copied to the other machines:",
            "These units will also run only on the primary:",
            "Every machine will accept clients at these ports:",
        ],
    };

    let accepted: Vec<String> = survey.hazards.iter().map(|hazard| hazard.text().to_owned()).collect();

    let paragraphs = [
        with_reasons(&mirrored, &shown(&survey.directories)).or(Some(no_directory.to_owned())),
        with_reasons(of_files, &shown(settings.equal_files())),
        with_reasons(of_units, &survey.further_units),
        with_reasons(of_ports, settings.ports()),
        list(
            "This page will be requested every 10 s. `status` fails while it gives a server error or no response, and \
             after a minute of that the service is restarted or moved. A redirect, a login or 503 does not count:",
            settings.check_url(),
        ),
        with_reasons(
            "These cron jobs may use the service's files. `status` will name those that have to follow the service, and \
             `standby-runner protect` adopts them:",
            &shown(&survey.cron_jobs),
        ),
        list("This will not be protected:", &survey.not_covered),
        list("You have accepted this:", &accepted),
        advice_on_udp(survey, settings).filter(|_| !is_alone),
        with_reasons(
            "`status` will fail until you have settled these with `standby-runner protect` or `standby-runner ignore`:",
            &survey.undecided,
        ),
        list(
            "These daemons have data that stays with this machine. If the service uses one, add it with --unit:",
            &survey.other_stores,
        ),
        list("These searches are incomplete, so check that no directory is missing:", &survey.cut_short),
    ];
    paragraphs.into_iter().flatten().collect()
}

fn advice_on_udp(survey: &Survey, settings: &Settings) -> Option<String> {
    let has_floating_address = settings.floating_addresses().is_ok_and(|addresses| !addresses.is_empty());
    let port = survey.main_udp_port.filter(|_| !has_floating_address && settings.on_takeover().is_none())?;
    Some(format!(
        "The service's main port, {port}, takes UDP, which a standby cannot pass on. Add --floating-address, so that \
         its clients always reach the primary.\n"
    ))
}

fn rows(survey: &Survey, entries: &[String]) -> Vec<String> {
    let width = entries.iter().map(String::len).filter(|length| *length <= WIDEST_COLUMN).max().unwrap_or(0);

    let row = |entry: &String| match survey.reasons.get(entry) {
        Some(reason) => format!("{entry:width$}  {reason}"),
        None => entry.clone(),
    };
    entries.iter().map(row).collect()
}
