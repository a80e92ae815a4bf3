//! `watch`: prints a service's instances, then each change.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use daemon::lifecycle::Lifecycle;
use daemon::{Failure, Start};
use reception::{Filter, Name, Snapshot, Tag, View, Watcher};
use terminal_text::printable;
use tokio::time::Instant;

use crate::config::Config;
use crate::outage_log::{self, OutageLog};
use crate::output::{self, Changes};

/// Interval between checks whether the first list is still missing.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Prints until shutdown, or until the reader closes the pipe.
///
/// # Errors
/// When it cannot start, or standard output cannot be written.
pub fn run(start: Start<Config>, name: &Name, as_json: bool) -> anyhow::Result<()> {
    let runtime = threads::runtime(1)?;
    let ended = runtime.block_on(async {
        let lifecycle = Lifecycle::new(&start)?;
        let drain = lifecycle.drain.clone();
        let printing = tokio::spawn({
            let (watcher, name) = (start.config.client.watcher(name), name.clone());
            let tags = start.config.with_tags.clone();
            async move {
                let stop = drain.draining();
                let ended = tokio::select! {
                    ended = print(watcher, name, &tags, as_json) => ended,
                    () = stop => Ok(()),
                };
                drain.begin();
                ended
            }
        });
        lifecycle.run(|_: Config, _| Ok(())).await;
        printing.await.context("the watch task failed")
    });
    runtime.shutdown_background();
    match ended? {
        // `watch web | head` is not a failure.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        ended => ended.map_err(|error| Failure::running(format!("standard output: {error}")).into()),
    }
}

async fn print(mut watcher: Watcher<Snapshot>, name: Name, tags: &[Tag], as_json: bool) -> io::Result<()> {
    let what = format!("watching {name}");
    let (begin, mut failures, mut before) = (Instant::now(), OutageLog::default(), None);
    let mut with_tags = Filter::default();
    let mut changes = Changes::default();

    loop {
        tokio::select! {
            view = watcher.next() => {
                let Some(view) = view else { return Ok(()) };
                let tagged = with_tags.apply(&view.value.instances, |instance| instance.has_tags(tags));
                let view = View { value: Arc::new(tagged.into()), ..view };
                let lines = match &before {
                    // Only instances without the tags have changed.
                    Some(before) if *before == view => Vec::new(),
                    _ if as_json => vec![output::list(&name, &view).to_string()],
                    before => changed_lines(&mut changes, before.as_ref(), &view),
                };
                print_lines(&lines)?;
                before = Some(view);
            }
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        let why = match watcher.latest() {
            Ok(view) => view.trouble.filter(|_| view.unsure_since.is_some()),
            Err(why) => why,
        };
        outage_log::log(failures.update(begin.elapsed(), why.map(|why| why.to_string())), &what);
    }
}

/// The text output. `= N instances` ends a complete list that the store confirms.
fn changed_lines(
    changes: &mut Changes,
    before: Option<&View<Snapshot>>,
    view: &View<Snapshot>,
) -> Vec<String> {
    let mut lines = changes.to(&view.value.instances);
    let was_stale = before.is_some_and(View::is_stale);
    match &view.trouble {
        Some(why) if view.is_stale() && !was_stale => {
            lines.push(format!("! stale: {}", why.to_string().escape_debug()));
        }
        _ if !view.is_stale() && (before.is_none() || was_stale) => {
            lines.push(format!("= {} instances", view.value.instances.len()));
        }
        _ => {}
    }
    lines
}

fn print_lines(lines: &[String]) -> io::Result<()> {
    let mut to = io::stdout().lock();
    for line in lines {
        writeln!(to, "{}", printable(line))?;
    }
    to.flush()
}

#[cfg(test)]
mod tests {
    use reception::{Error, Instance, Service};

    use super::*;

    fn view(ids: &[&str], stale: bool) -> View<Snapshot> {
        let instance = |id: &&str| Instance {
            service: Service::new("web", "h", 1).unwrap().with_id(id).unwrap(),
            created: 1,
        };
        let snapshot = Snapshot { instances: ids.iter().map(instance).collect(), index: 0 };
        let why = Error::Disconnected { backend: "b".into(), what: "gone".into() };
        View {
            unsure_since: stale.then(supervise::Boottime::now),
            trouble: stale.then_some(why),
            ..output::fresh(snapshot)
        }
    }

    fn changed_lines(before: Option<&View<Snapshot>>, view: &View<Snapshot>) -> Vec<String> {
        let mut changes = Changes::default();
        if let Some(before) = before {
            changes.to(&before.value.instances);
        }
        super::changed_lines(&mut changes, before, view)
    }

    #[test]
    fn the_full_state_then_changes_then_what_is_stale() {
        let (none, one, two) = (view(&[], false), view(&["a"], false), view(&["a", "b"], false));
        assert_eq!(changed_lines(None, &none), ["= 0 instances"]);
        assert_eq!(changed_lines(None, &two), ["+ a h:1", "+ b h:1", "= 2 instances"]);
        assert_eq!(changed_lines(Some(&two), &one), ["- b"]);
        let stale = view(&["a"], true);
        assert_eq!(changed_lines(Some(&one), &stale), ["! stale: b: gone"]);
        assert!(changed_lines(Some(&stale), &stale).is_empty());
        assert_eq!(changed_lines(Some(&stale), &two), ["+ b h:1", "= 2 instances"]);
    }
}
