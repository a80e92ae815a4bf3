//! `status`: reads the lease once, without contending for it.

use std::io::Write;

use anyhow::Context;
use gone::lease::rules::{Standing, View};
use gone::lock::Id;
use terminal_text::printable;

use crate::config::Config;
use crate::job::{self, Job};

/// Prints the lease, and for `once` the last run, as text or JSON.
///
/// # Errors
/// When the lock does not answer within `--timeout`, or its directory is missing.
pub fn run(config: &Config, id: &Id, as_json: bool, to: &mut impl Write) -> anyhow::Result<()> {
    let job = job::with_store(config, async { Job::read(config, id).await.map_err(job::unreadable) })?;

    let lines = match &job.last_run {
        _ if as_json => vec![job.json().to_string()],
        Ok(Some(last_run)) => vec![as_text(id, &job.lease), format!("last run: {last_run}")],
        _ => vec![as_text(id, &job.lease)],
    };
    let text: String = lines.iter().map(|line| format!("{}\n", printable(line))).collect();
    to.write_all(text.as_bytes()).context("writing to standard output")?;

    if let Err(error) = job.last_run {
        let warning = format!("cannot read how the last run ended, in the lease {id}:exit: {error}");
        writeln!(std::io::stderr(), "warning: {}", printable(&warning))?;
    }
    Ok(())
}

fn as_text(id: &Id, view: &View) -> String {
    let seconds = view.remaining.as_secs_f64();
    match view.standing {
        Standing::Held => {
            format!("{id}: held by {}, token {}, for {seconds:.1}s", view.address, view.token)
        }
        Standing::Foreign => {
            format!("{id}: held by the go-one node {}, for {seconds:.1}s", view.address)
        }
        Standing::Quarantine => format!(
            "{id}: free, but not to be taken for {seconds:.1}s: the store does not know who held it before"
        ),
        Standing::Free => format!("{id}: free, last token {}", view.token),
        Standing::Unknown => format!("{id}: free, never held"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gone::lease::rules::Seen;

    use super::*;

    fn view(standing: Standing) -> View {
        View {
            standing,
            token: 7,
            owner: "o".into(),
            address: "tcp://h:1".into(),
            expiry: Duration::from_secs(30),
            remaining: Duration::from_millis(1500),
            seen: Seen(String::new()),
        }
    }

    #[test]
    fn json_has_the_documented_shape() {
        let json =
            |standing| Job { id: Id::new("job").unwrap(), lease: view(standing), last_run: Ok(None) }.json();
        assert_eq!(
            json(Standing::Held).to_string(),
            r#"{"id":"job","state":"held","holder":"tcp://h:1","token":7,"expires_in_ms":1500}"#
        );
        assert_eq!(
            json(Standing::Free).to_string(),
            r#"{"id":"job","state":"free","holder":null,"token":7,"expires_in_ms":null}"#
        );
    }

    #[test]
    fn every_lease_status_has_a_line() {
        let id = Id::new("job").unwrap();
        for (standing, part) in [
            (Standing::Held, "held by tcp://h:1"),
            (Standing::Foreign, "held by the go-one node"),
            (Standing::Quarantine, "not to be taken"),
            (Standing::Free, "last token 7"),
            (Standing::Unknown, "never held"),
        ] {
            assert!(as_text(&id, &view(standing)).contains(part), "{standing:?}");
        }
    }
}
