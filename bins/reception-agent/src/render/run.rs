//! The task that keeps one file up to date.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use daemon::drain::Drain;
use tokio::time::Instant;

use super::file::TargetFile;
use super::metrics::{Counters, FileMetrics};
use super::notify::OnChange;
use super::schedule::{Action, PreviousFile, RenderOutcome, RenderSchedule, ServicesSnapshot};
use super::shared_readers::{FileReaders, SharedReaders};
use super::template::TemplateError;
use super::{Format, RenderSpec, keyrouter, saved_lists};
use crate::last_good_list::HoldReason;
use crate::service_views::ServiceViewsReceiver;
use crate::timer;

/// Interval between checks for external changes to the file.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Interval at which the log repeats a persistent failure.
const LOG_INTERVAL: Duration = Duration::from_secs(300);

/// Maximum number of services named in a log line.
const NAMED: usize = 5;

/// What `/readyz` says until the first write.
pub const NOT_WRITTEN: &str = "the agent has not written it yet";

/// Keeps the file of `spec` up to date until `stop` drains. A notification in progress may finish until
/// `stop` expires.
pub async fn run(
    spec: RenderSpec,
    mut views: ServiceViewsReceiver,
    counters: Counters,
    readers: SharedReaders,
    stop: Drain,
) {
    let start = Instant::now();
    let mut task = FileTask::new(spec, &counters, &readers).await;
    let mut look = tokio::time::interval(CHECK_INTERVAL);
    look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut stopping = std::pin::pin!(stop.draining());
    let mut watched = true;
    let first = views.borrow_and_update().clone();
    task.schedule.update(start.elapsed(), &first);
    'keep: loop {
        task.report_status();
        while let Some(act) = task.schedule.due_action(start.elapsed()) {
            let _guard = stop.guard();
            tokio::select! {
                () = task.perform(act, start) => {}
                () = stop.expired() => break 'keep,
            }
            if stop.is_draining() {
                break;
            }
        }
        task.report_status();
        let next = task.schedule.next().map(|at| start + at);
        tokio::select! {
            biased;
            () = &mut stopping => break 'keep,
            changed = views.changed(), if watched => match changed {
                Ok(()) => {
                    let newest = views.borrow_and_update().clone();
                    task.schedule.update(start.elapsed(), &newest);
                }
                // The watcher has ended.
                Err(_) => {
                    watched = false;
                    task.schedule.update(start.elapsed(), &crate::service_views::ServiceViews::default());
                }
            },
            () = timer::until(next) => task.schedule.tick(start.elapsed()),
            _ = look.tick() => {
                let _guard = stop.guard();
                tokio::select! {
                    () = task.check_file(start.elapsed()) => {}
                    () = stop.expired() => break 'keep,
                }
            }
        }
    }
    task.metrics.remove();
}

/// Checks and writes the file once. Its readers are not notified: the next `serve` does that.
///
/// # Errors
/// Why the file was not written.
pub async fn write_once(spec: RenderSpec, snapshot: &ServicesSnapshot) -> Result<(), String> {
    let mut task = FileTask::new(spec, &Counters::default(), &SharedReaders::default()).await;
    let text = task.text(snapshot).await.map_err(|error| error.to_string())?;
    task.write(text.as_bytes()).await?;
    task.remember(snapshot).await;
    Ok(())
}

struct FileTask {
    spec: RenderSpec,
    target: TargetFile,
    metrics: FileMetrics,
    schedule: RenderSchedule,
    readers: FileReaders,
    /// When the file was last written, or else when this task began.
    written_at: Instant,
    /// The file's content when it was last up to date.
    held: Option<Vec<u8>>,
    /// What was logged last, so that only changes are logged.
    logged_held: BTreeMap<HoldReason, Vec<String>>,
    logged_problems: Vec<String>,
    logged_failure: Option<(String, Instant)>,
    /// Reading or restoring the file is still failing, and this was already logged.
    look_failed: bool,
    /// The lists last saved for the next start.
    remembered: Option<ServicesSnapshot>,
}

impl FileTask {
    async fn new(spec: RenderSpec, counters: &Counters, readers: &SharedReaders) -> Self {
        let target = TargetFile::new(&spec.path, spec.in_place).with_rights(spec.rights);
        let notifies = spec.on_change != OnChange::None;
        let found = target.clone();
        let before = blocking(move || {
            let full = found.read()?.is_some_and(|bytes| !bytes.is_empty());
            let snapshot = found.remembered().and_then(|bytes| saved_lists::decode(&bytes));
            Ok(PreviousFile { full, unnotified: notifies && found.is_pending(), snapshot })
        });
        // Assume that an unreadable file has content.
        let before = before.await.unwrap_or(PreviousFile { full: true, ..PreviousFile::default() });
        Self {
            schedule: RenderSchedule::new(spec.rule.clone(), before, Duration::ZERO),
            metrics: counters.of(&spec.path),
            readers: readers.of(&spec.path, &spec.on_change),
            written_at: Instant::now(),
            target,
            spec,
            held: None,
            logged_held: BTreeMap::new(),
            logged_problems: Vec::new(),
            logged_failure: None,
            look_failed: false,
            remembered: None,
        }
    }

    async fn perform(&mut self, act: Action, start: Instant) {
        match act {
            Action::Render(snapshot) => {
                let outcome = self.render(&snapshot).await;
                self.schedule.rendered(start.elapsed(), outcome);
            }
            Action::Notify => {
                let worked = self.notify().await;
                self.schedule.notified(start.elapsed(), worked);
            }
        }
    }

    async fn render(&mut self, snapshot: &ServicesSnapshot) -> RenderOutcome {
        let bytes = match self.text(snapshot).await {
            Ok(text) => text.into_bytes(),
            Err(error) => {
                // The error may quote the template or an attribute, and `/readyz` is open to all.
                self.metrics.set_problem(Some("cannot render the template; the log says why"));
                self.log_failure(format!("cannot render the template: {error}"));
                return if error.may_pass { RenderOutcome::Failed } else { RenderOutcome::Refused };
            }
        };
        let written = match self.write(&bytes).await {
            Ok(written) => written,
            Err(why) => {
                self.metrics.set_problem(Some(&why));
                self.log_failure(why);
                return RenderOutcome::Failed;
            }
        };
        let path = self.spec.path.display();
        if written {
            self.written_at = Instant::now();
            self.metrics.written();
            let instances: usize = snapshot.values().map(|list| list.len()).sum();
            tracing::info!(%path, services = snapshot.len(), instances, "written");
            let emptied = self.schedule.emptied();
            if !emptied.is_empty() {
                let services = some(&emptied);
                tracing::warn!(
                    %path,
                    count = emptied.len(),
                    services,
                    "services have no instances left; the file now lists none for them"
                );
            }
        }
        self.metrics.up_to_date();
        self.metrics.set_problem(None);
        self.logged_failure = None;
        self.held = Some(bytes);
        self.remember(snapshot).await;
        if written { RenderOutcome::Written } else { RenderOutcome::Same }
    }

    /// Checks and writes the file. Returns false if it already had this content.
    async fn write(&self, bytes: &[u8]) -> Result<bool, String> {
        let failed = |error: io::Error| format!("cannot write the file: {error}");
        let (target, content, notifies) =
            (self.target.clone(), bytes.to_vec(), self.spec.on_change != OnChange::None);
        let has_to_be_new = self.spec.check.is_some() || !self.spec.in_place;
        let prepared = blocking(move || {
            if target.is_current(&content)? {
                return Ok(None);
            }
            let new = has_to_be_new.then(|| target.prepare(&content)).transpose()?;
            Ok(Some((new, content)))
        });
        let Some((mut new, content)) = prepared.await.map_err(failed)? else { return Ok(false) };
        if let (Some(check), Some(new)) = (&self.spec.check, &new) {
            check.run(new.path(), &self.spec.path).await?;
        }
        let lost = new.as_mut().and_then(|new| new.lost.take());
        let (target, in_place) = (self.target.clone(), self.spec.in_place);
        let put = blocking(move || match new {
            Some(new) if !in_place => target.put(new, notifies),
            _ => target.overwrite(&content, notifies),
        });
        put.await.map_err(failed)?;
        if let Some(lost) = lost.filter(|_| !in_place) {
            let path = self.spec.path.display();
            tracing::warn!(
                %path,
                "the file's readers may have lost access: {lost}. Run the agent as root or as the previous \
                 owner, or set in_place = true"
            );
        }
        Ok(true)
    }

    /// Logs why the file was not updated, immediately and then at intervals.
    fn log_failure(&mut self, why: String) {
        self.metrics.failed();
        let now = Instant::now();
        if self.logged_failure.as_ref().is_none_or(|(logged, at)| *logged != why || now - *at >= LOG_INTERVAL)
        {
            tracing::error!(path = %self.spec.path.display(), "the file was not updated: {why}");
            self.logged_failure = Some((why, now));
        }
    }

    /// Saves the lists for the next start. A failure is harmless for now: that start would just wait for
    /// every service.
    async fn remember(&mut self, snapshot: &ServicesSnapshot) {
        if self.remembered.as_ref() == Some(snapshot) {
            return;
        }
        let (target, lists) = (self.target.clone(), snapshot.clone());
        if let Err(error) = blocking(move || target.remember(&saved_lists::encode(&lists))).await {
            tracing::debug!(
                path = %self.spec.path.display(),
                %error,
                "cannot save the lists for the next start"
            );
        }
        self.remembered = Some(snapshot.clone());
    }

    async fn text(&mut self, snapshot: &ServicesSnapshot) -> Result<String, TemplateError> {
        match &self.spec.format {
            Format::Keyrouter { names } => {
                let (text, odd) = keyrouter::render(snapshot, *names);
                for problem in odd.iter().filter(|problem| !self.logged_problems.contains(problem)) {
                    tracing::warn!(path = %self.spec.path.display(), "{problem}");
                }
                self.logged_problems = odd;
                Ok(text)
            }
            Format::Template(template) => {
                let (template, snapshot) = (template.clone(), snapshot.clone());
                threads::blocking(move || template.render(&snapshot)).await
            }
        }
    }

    async fn notify(&mut self) -> bool {
        let notified = self.readers.notify(self.written_at).await;
        let notifies = self.spec.on_change != OnChange::None;
        if notifies {
            self.metrics.notified(notified.is_ok());
        }
        let path = self.spec.path.display();
        match notified {
            Err(problem) => {
                self.metrics.set_problem(Some(&format!("its readers were not notified: {problem}")));
                tracing::warn!(%path, "cannot notify the file's readers, retrying: {problem}");
                false
            }
            Ok(()) if notifies => {
                self.metrics.set_problem(None);
                tracing::info!(%path, "the readers were notified");
                let target = self.target.clone();
                if let Err(error) = blocking(move || target.clear_pending()).await {
                    tracing::warn!(
                        %path,
                        "cannot remove the pending-notification marker; the next start will notify the \
                         readers again: {error}"
                    );
                }
                true
            }
            Ok(()) => true,
        }
    }

    /// Restores the last written content if the file was changed externally. It does not render again,
    /// because the latest lists may fail to render.
    async fn check_file(&mut self, now: Duration) {
        let Some(held) = &self.held else { return };
        let (target, content) = (self.target.clone(), held.clone());
        let found = blocking(move || Ok((target.is_current(&content)?, target.exists()))).await;
        let path = self.spec.path.display();
        match found {
            Ok((true, _)) => self.look_failed = false,
            Ok((false, exists)) => {
                if !self.look_failed {
                    let what = if exists { "changed" } else { "removed" };
                    tracing::warn!(%path, "the file was {what} externally, rewriting it");
                }
                self.look_failed = self.write(held).await.is_err();
                if self.look_failed {
                    self.schedule.file_changed(now);
                } else {
                    self.written_at = Instant::now();
                    self.metrics.written();
                    self.schedule.file_written(now);
                }
            }
            Err(error) if !self.look_failed => {
                self.look_failed = true;
                tracing::warn!(%path, "cannot read the file: {error}");
            }
            Err(_) => {}
        }
    }

    /// Updates the metrics, and logs changes in which lists are held back.
    fn report_status(&mut self) {
        let held = self.schedule.held();
        let begun = self.schedule.has_begun();
        let behind = self.schedule.is_behind();
        self.metrics.set_status(held.values().copied(), behind || !begun);
        self.readers.set_writing(self.schedule.is_about_to_write());
        if !begun {
            let lacking = some(&self.schedule.lacking());
            let lacking = if lacking.is_empty() { "its services" } else { &lacking };
            let with_tags = self.spec.rule.with_tags();
            self.metrics
                .set_problem(Some(&format!("{NOT_WRITTEN}: waiting for instances of {lacking}{with_tags}")));
        }
        if !behind && self.logged_failure.take().is_some() {
            // The lists match the file again.
            self.metrics.set_problem(None);
        }
        for why in HoldReason::ALL {
            let of_this = held.iter().filter(|(_, other)| **other == why);
            let names: Vec<String> = of_this.map(|(name, _)| (*name).to_owned()).collect();
            let logged = self.logged_held.entry(why).or_default();
            // When the store is unreachable, the lists become unconfirmed one by one. Log that only once.
            let is_new = if why == HoldReason::Unconfirmed {
                begun && logged.is_empty() != names.is_empty()
            } else {
                *logged != names
            };
            if is_new {
                log_held(&self.spec, why, &names);
                *logged = names;
            }
        }
    }
}

fn log_held(spec: &RenderSpec, why: HoldReason, names: &[String]) {
    let (path, count) = (spec.path.display(), names.len());
    let services = some(names);
    if names.is_empty() {
        tracing::info!(%path, why = why.word(), "using the latest lists again");
        return;
    }
    match why {
        HoldReason::Unconfirmed => {
            tracing::warn!(
                %path,
                count,
                services,
                "lists are stale or unreadable; keeping the last good ones"
            );
        }
        HoldReason::Empty => tracing::warn!(
            %path, count, services, grace_ms = spec.rule.held.empty_grace.as_millis() as u64,
            "lists are empty; keeping the last good ones until empty_grace has passed"
        ),
        HoldReason::Partial => tracing::warn!(
            %path, count, services,
            "the store has just returned; keeping missing instances until empty_grace has passed"
        ),
        HoldReason::Few => tracing::warn!(
            %path, count, services, min_instances = spec.rule.held.min_instances,
            "lists have too few instances; keeping the last good ones"
        ),
    }
}

fn some(names: &[impl AsRef<str>]) -> String {
    names.iter().take(NAMED).map(AsRef::as_ref).collect::<Vec<_>>().join(" ")
}

/// Runs file I/O on the blocking thread pool.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}
