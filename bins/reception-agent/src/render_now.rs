//! `render`: prints what `serve` would write now, or writes it once.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use daemon::settings::{Source, key};
use daemon::{Failure, Start};
use futures_util::{StreamExt, TryStreamExt, stream};
use reception::{Client, Name, Scope};
use terminal_text::printable;

use crate::config::Config;
use crate::last_good_list::HoldReason;
use crate::query::{Query, describe_failure};
use crate::render::file::TargetFile;
use crate::render::run::write_once;
use crate::render::schedule::{Action, PreviousFile, RenderRule, RenderSchedule, ServicesSnapshot};
use crate::render::{Format, RenderSpec, input_files, keyrouter, saved_lists};
use crate::service_views::{ServiceSelection, ServiceView, ServiceViews};

/// Number of lists read concurrently.
const AT_ONCE: usize = 16;
/// Pause between two reads of `--once`.
const PAUSE: Duration = Duration::from_millis(500);

/// Prints or writes the file named on the command line, or all files.
///
/// # Errors
/// When there is no such file, it lacks a good list, its template or check fails, or the store does not answer.
pub fn run(start: &Start<Config>) -> anyhow::Result<()> {
    let values = start.loaded.values();
    let (once, diff) = (values.switch(key!("once")), values.switch(key!("diff")));
    if once == values.switch(key!("dry-run")) || once && diff {
        let what = "`render` needs either --dry-run (with or without --diff) to print files, or --once to write them";
        return Err(Failure::usage(what).into());
    }
    if !once && values.source(key!("wait")) == Source::Flag {
        return Err(Failure::usage("--wait has no effect on 'render --dry-run': leave it out").into());
    }

    start.one_shot();
    let all = start.config.render.as_deref().unwrap_or_default();
    let requested = start.arguments.get("path").map(|path| input_files::canonical(Path::new(path)));
    let chosen: Vec<&RenderSpec> = all
        .iter()
        .filter(|spec| requested.as_ref().is_none_or(|path| *path == input_files::canonical(&spec.path)))
        .collect();
    if chosen.is_empty() {
        let kept: Vec<String> = all.iter().map(|spec| spec.path.display().to_string()).collect();
        let kept = if kept.is_empty() {
            "the configuration has no [[render]]: pass a file with --config".to_owned()
        } else {
            format!("configured paths: {}", kept.join(", "))
        };
        return Err(Failure::usage(format!("no [[render]] has this path; {kept}")).into());
    }
    let runtime = threads::local_runtime()?;
    let client = &start.config.client;
    let done = runtime.block_on(async {
        if once {
            return Ok(write(client, &chosen, values.duration(key!("wait"))).await?);
        }
        print(&chosen, &read(client, &chosen).await?, diff)
    });
    runtime.shutdown_background();
    done
}

/// Prints each file that can be rendered, and fails if one cannot.
fn print(specs: &[&RenderSpec], views: &ServiceViews, diff: bool) -> anyhow::Result<()> {
    let (mut to, mut failure) = (io::stdout().lock(), None);
    for spec in specs {
        let mut schedule = schedule(spec);
        schedule.update(Duration::ZERO, views);
        for why in held(spec, &schedule) {
            print_note(&format!("{}: {why}: keeping its last good list", spec.path.display()));
        }
        let text = match snapshot(spec, &schedule, Duration::ZERO) {
            Ok(snapshot) => render(&spec.format, &snapshot).map_err(Failure::running)?,
            // An empty difference is the truth about a file that stays.
            Err(stays) if diff && spec.path.exists() => {
                print_note(&stays.to_string());
                continue;
            }
            Err(error) => {
                failure.get_or_insert(error);
                continue;
            }
        };
        if diff {
            to.write_all(&difference(&spec.path, &text)?)?;
            continue;
        }
        if specs.len() > 1 {
            writeln!(to, "==> {} <==", spec.path.display())?;
        }
        to.write_all(text.as_bytes())?;
    }
    to.flush().context("standard output")?;
    failure.map_or(Ok(()), |failure| Err(failure.into()))
}

/// Waits up to `wait` until all files have good lists, then writes them.
async fn write(client: &Client, specs: &[&RenderSpec], wait: Duration) -> Result<(), Failure> {
    let mut schedules: Vec<RenderSchedule> = specs.iter().map(|spec| schedule(spec)).collect();
    let (began, mut now) = (Instant::now(), Duration::ZERO);
    let snapshots: Vec<ServicesSnapshot> = loop {
        let read = read(client, specs).await;
        // A list that could not be read has not been empty all the time.
        let unknown = ServiceViews::default();
        schedules.iter_mut().for_each(|schedule| schedule.update(now, read.as_ref().unwrap_or(&unknown)));
        let all = specs.iter().zip(&schedules).map(|(spec, schedule)| current_snapshot(spec, schedule, now));
        match read.and_then(|_| all.collect()) {
            Err(_) if now < wait => tokio::time::sleep(PAUSE).await,
            found => break found?,
        }
        now = began.elapsed();
    };
    for (spec, snapshot) in specs.iter().zip(&snapshots) {
        let written = write_once((*spec).clone(), snapshot).await;
        written.map_err(|why| Failure::running(format!("{} was not written: {why}", spec.path.display())))?;
    }
    Ok(())
}

/// Reads all lists that these files need.
async fn read(client: &Client, specs: &[&RenderSpec]) -> Result<ServiceViews, Failure> {
    let failed = |query: Query| move |error| describe_failure(&query, &client.address(), error);
    let mut selected: BTreeSet<Name> = BTreeSet::new();
    let mut names = None;
    for spec in specs {
        match &spec.rule.selection {
            ServiceSelection::Named(named) => {
                selected.extend(named.iter().filter_map(|name| Name::new(name).ok()))
            }
            ServiceSelection::All if names.is_none() => {
                let all = client.names().await.map_err(failed(Query::Services))?.names;
                names = Some(Arc::new(all.iter().map(ToString::to_string).collect()));
                selected.extend(all);
            }
            ServiceSelection::All => {}
        }
    }
    let lists = stream::iter(selected).map(async |name| {
        let list = client.list_services(&name, Scope::Passing).await;
        let list = list.map_err(failed(Query::List(name.clone(), Scope::Passing, Vec::new())))?;
        let instances = list.instances.iter().map(|instance| instance.service.clone()).collect();
        Ok((name.to_string(), Arc::new(ServiceView::confirmed(instances))))
    });
    let services = lists.buffer_unordered(AT_ONCE).try_collect().await?;

    let mut leaders = BTreeMap::new();
    for name in specs.iter().flat_map(|spec| &spec.rule.elections).filter_map(|name| Name::new(name).ok()) {
        let leader = client.leader(&name).await.map_err(failed(Query::Leader(name.clone())))?;
        leaders.insert(name.to_string(), ServiceView::of_leader(leader, true));
    }
    Ok(ServiceViews { names, services, leaders, outages: 0 })
}

/// Has the rules of `serve`, without its debouncing.
fn schedule(spec: &RenderSpec) -> RenderSchedule {
    let target = TargetFile::new(&spec.path, spec.in_place);
    let full = target.read().map_or(true, |found| found.is_some_and(|bytes| !bytes.is_empty()));
    let snapshot = target.remembered().and_then(|bytes| saved_lists::decode(&bytes));
    let rule = RenderRule { debounce: Duration::ZERO, debounce_max: Duration::ZERO, ..spec.rule.clone() };
    RenderSchedule::new(rule, PreviousFile { full, unnotified: false, snapshot }, Duration::ZERO)
}

/// The services whose current list is not accepted, each with the reason.
fn held(spec: &RenderSpec, schedule: &RenderSchedule) -> Vec<String> {
    let describe = |(name, why)| {
        let why = match why {
            HoldReason::Few => {
                format!("has fewer instances than min_instances ({})", spec.rule.held.min_instances)
            }
            HoldReason::Empty => {
                format!("has no instances (an empty list is accepted after {:?})", spec.rule.held.empty_grace)
            }
            HoldReason::Partial => "may lack instances, because the store has just returned".to_owned(),
            HoldReason::Unconfirmed => "could not be read".to_owned(),
        };
        format!("{name} {why}")
    };
    schedule.held().into_iter().map(describe).collect()
}

/// Like [`snapshot`], but never with a list of an earlier run, whose instances may have died long ago.
fn current_snapshot(
    spec: &RenderSpec,
    schedule: &RenderSchedule,
    now: Duration,
) -> Result<ServicesSnapshot, Failure> {
    let snapshot = snapshot(spec, schedule, now)?;
    let is_in_file = |name: &&str| snapshot.contains_key(*name);
    if !schedule.held().keys().any(is_in_file) {
        return Ok(snapshot);
    }
    Err(Failure::running(format!(
        "{} was not written, and may name instances that are gone: {}; register instances, or raise --wait",
        spec.path.display(),
        held(spec, schedule).join(", ")
    )))
}

/// The lists for the file; an error if `serve` would still wait for one.
fn snapshot(
    spec: &RenderSpec,
    schedule: &RenderSchedule,
    now: Duration,
) -> Result<ServicesSnapshot, Failure> {
    if let Some(Action::Render(snapshot)) = schedule.due_action(now) {
        return Ok(snapshot);
    }
    let lacking = schedule.lacking().join(", ");
    Err(Failure::running(format!(
        "{} cannot be rendered yet: there is no good list of {}{}; check the names, and that enough instances \
         are registered",
        spec.path.display(),
        if lacking.is_empty() { "any service" } else { &lacking },
        spec.rule.with_tags()
    )))
}

fn render(format: &Format, snapshot: &ServicesSnapshot) -> Result<String, String> {
    match format {
        Format::Keyrouter { names } => {
            let (text, odd) = keyrouter::render(snapshot, *names);
            odd.iter().for_each(|problem| print_note(problem));
            Ok(text)
        }
        Format::Template(template) => template.render(snapshot).map_err(|error| error.to_string()),
    }
}

fn print_note(what: &str) {
    // Notes go to stderr, so that stdout carries only the result.
    let _ = writeln!(io::stderr(), "reception-agent: {}", printable(what));
}

/// Runs `diff -u` on the current file and the new text.
fn difference(path: &Path, text: &str) -> anyhow::Result<Vec<u8>> {
    let old = if path.exists() { path } else { Path::new("/dev/null") };
    let mut command = Command::new("diff");
    command.args(["-u", "--label"]).arg(path).arg("--label").arg(path).arg(old).arg("-");
    let mut diff = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("--diff needs the program `diff`")?;
    let (stdin, text) = (diff.stdin.take(), text.to_owned());
    let writes = std::thread::spawn(move || stdin.map(|mut stdin| stdin.write_all(text.as_bytes())));
    let output = diff.wait_with_output()?;
    // If `diff` ended early, it reported the error.
    let _ = writes.join();
    if output.status.code().is_none_or(|code| code > 1) {
        return Err(Failure::running(format!("`diff` failed on {}", path.display())).into());
    }
    Ok(output.stdout)
}
