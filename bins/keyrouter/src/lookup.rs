//! `keyrouter lookup`: looks up keys offline, without a daemon.

use std::io::{self, BufWriter, Write};
use std::path::Path;

use common::ring::Ranking;
use daemon::Failure;
use jiff::Timestamp;

use crate::key_file::KeyFile;
use crate::services::quote::quoted;
use crate::services::{self, Catalog, LoadOptions, Service, Spec, count};

/// Longer names get no "did you mean" suggestion: computing the edit distance would take too much memory.
const MAX_TYPO_LENGTH: usize = 64;

/// What to look up.
pub enum Keys<'a> {
    /// One key: its nodes are printed one per line.
    One(&'a [u8]),
    /// Many keys: each gets a line with the key and its nodes, separated by tabs.
    File(KeyFile<'a>),
}

/// Writes the nodes for `keys` in `service` to `out`, best first. `min` and `max` apply as in an HTTP lookup.
///
/// # Errors
/// Exit code 78 for an invalid file, 1 for an unknown service, not enough nodes or unreadable keys.
pub fn run(
    file: &Path,
    options: &LoadOptions,
    service: &str,
    mut keys: Keys<'_>,
    (min, max): (i64, i64),
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let mut spec = services::require(file, options)?;
    if !spec.services.iter().any(|known| &*known.name == service) {
        let (name, file) = (quoted(service), file.display());
        let hint =
            nearest(&spec, service).map(|near| format!(": did you mean {near:?}?")).unwrap_or_default();
        return Err(Failure::running(format!("there is no service {name} in {file}{hint}")).into());
    }
    // The rings of other services are not needed.
    spec.services.retain(|known| &*known.name == service);
    let catalog = Catalog::build(&spec, options.algorithm, None, Timestamp::UNIX_EPOCH)?;
    let Some(found) = catalog.service(service) else { return Ok(()) };
    let count = count(found.hosts(), min, max)
        .map_err(|shortage| Failure::running(format!("service {}: {shortage}", quoted(service))))?;
    let mut ranking = Ranking::new();
    print_with(out, |out| match &mut keys {
        Keys::One(key) => {
            found.route(key, count, &mut ranking);
            Ok(addresses(found, &ranking).try_for_each(|address| writeln!(out, "{address}"))?)
        }
        Keys::File(file) => {
            while let Some(key) = file.next_key()? {
                found.route(key, count, &mut ranking);
                out.write_all(key)?;
                addresses(found, &ranking).try_for_each(|address| write!(out, "\t{address}"))?;
                writeln!(out)?;
                // The writer of the keys may be waiting for this answer.
                if file.may_block() {
                    out.flush()?;
                }
            }
            Ok(())
        }
    })
}

fn addresses<'a>(service: &'a Service, ranking: &'a Ranking) -> impl Iterator<Item = &'a str> {
    ranking.nodes().iter().filter_map(|&index| service.rings.name(index)).map(|name| service.address(name))
}

/// Writes `text` to `out`, ignoring a broken pipe.
pub(crate) fn print(out: &mut dyn Write, text: &[u8]) -> anyhow::Result<()> {
    print_with(out, |out| Ok(out.write_all(text)?))
}

/// Lets `write` write to `out` through a buffer. Its I/O errors count as those of `out`; a broken pipe ends it
/// without a failure.
pub(crate) fn print_with(
    out: &mut dyn Write,
    write: impl FnOnce(&mut dyn Write) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut out = BufWriter::new(out);
    let Err(error) = write(&mut out).and_then(|()| Ok(out.flush()?)) else { return Ok(()) };
    match error.downcast::<io::Error>()? {
        error if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        error => Err(Failure::running(format!("standard output: {error}")).into()),
    }
}

/// The service name closest to `name`, if one is close enough to suggest.
fn nearest<'a>(spec: &'a Spec, name: &str) -> Option<&'a str> {
    let short = |name: &&str| name.len() <= MAX_TYPO_LENGTH;
    let name = Some(name).filter(short)?;
    let names = spec.services.iter().map(|service| &*service.name).filter(short);
    let scored = names.map(|known| (strsim::damerau_levenshtein(known, name), known));
    let tolerable = 1 + name.chars().count() / 4;
    scored
        .filter(|(distance, known)| *distance <= tolerable && !known.is_empty())
        .min()
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use common::ring::Algorithm;
    use testkit::TempDir;

    use super::*;

    const OPTIONS: LoadOptions =
        LoadOptions { algorithm: Algorithm::Keyrouter02, hold_empty: false, max_size: 10_000 };
    const FILE: &str = "[[Services]]\nName='bar'\nNodes=['bar1:8080','bar2:8080','bar3:8080']\n\
                        [[Services]]\nName=''\nNodes=['x']\n";

    fn lookup(service: &str, key: &str, limits: (i64, i64)) -> Result<String, (u8, String)> {
        let dir = TempDir::new();
        let file = dir.write("services.toml", FILE);
        let mut out = Vec::new();
        match run(&file, &OPTIONS, service, Keys::One(key.as_bytes()), limits, &mut out) {
            Ok(()) => Ok(String::from_utf8(out).unwrap()),
            Err(error) => {
                let failure: Failure = error.downcast().unwrap();
                let text = failure.to_string().replace(&file.display().to_string(), "F");
                Err((failure.exit_code(), text))
            }
        }
    }

    #[test]
    fn nodes_are_those_of_keyrouter_0_2() {
        assert_eq!(lookup("bar", "ryans", (1, 3)).unwrap(), "bar1:8080\nbar3:8080\nbar2:8080\n");
        assert_eq!(lookup("bar", "ryans", (1, 1)).unwrap(), "bar1:8080\n");
        assert_eq!(lookup("bar", "", (1, i64::MAX)).unwrap(), "bar2:8080\nbar1:8080\nbar3:8080\n");
        assert_eq!(lookup("bar", "ryans", (0, 0)).unwrap(), "");
        assert_eq!(lookup("", "k", (1, 1)).unwrap(), "x\n");
    }

    #[test]
    fn unanswerable_lookup_is_reported() {
        let failed = |text: &str| Err((1, text.to_owned()));
        assert_eq!(
            lookup("bra", "k", (1, 1)),
            failed("there is no service \"bra\" in F: did you mean \"bar\"?")
        );
        assert_eq!(lookup("other", "k", (1, 1)), failed("there is no service \"other\" in F"));
        assert_eq!(
            lookup("bar", "k", (4, 5)),
            failed("service \"bar\": not enough nodes: min is 4, and the service has 3")
        );
        assert_eq!(
            lookup("bar", "k", (2, 1)),
            failed("service \"bar\": max cannot be less than min: max is 1, min is 2")
        );
        let missing = run(Path::new("/nowhere/f"), &OPTIONS, "a", Keys::One(b"k"), (1, 1), &mut Vec::new())
            .unwrap_err();
        assert_eq!(missing.downcast_ref().map(Failure::exit_code), Some(78));
    }

    #[test]
    fn a_closed_pipe_is_no_failure() {
        let (reader, mut writer) = io::pipe().unwrap();
        drop(reader);
        assert!(print(&mut writer, b"text").is_ok());
        let mut full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        assert!(print(&mut full, b"text").unwrap_err().to_string().starts_with("standard output: "));
    }
}
