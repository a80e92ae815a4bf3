//! Evaluates templates in a process of their own, with limits on memory and time.
//!
//! The engine's own limit counts steps. Within it, a template can still overflow the stack or exhaust the memory,
//! and Rust then aborts the whole process.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::schedule::ServicesSnapshot;
use super::template::{Rendered, Template, TemplateError};
use super::template_check::CheckFailure;
use super::{saved_lists, template_check};
use crate::service_views::ServiceSelection;

/// The name under which this executable evaluates a template.
const PROCESS_NAME: &str = "reception-template";
const MEMORY_MIB: u64 = 512;
const PROCESSOR_SECONDS: u64 = 20;

/// Whether `main` begins with [`enter`]. Another executable, such as a test's, cannot take the role.
static CAN_TAKE_ROLE: AtomicBool = AtomicBool::new(false);

/// What to do with a template.
#[derive(Serialize, Deserialize)]
enum Job {
    /// See [`Template::parse_here`].
    Parse,
    /// See [`Template::render_here`]. The lists are encoded by [`saved_lists`].
    Render { lists: String },
    /// See [`template_check::check_here`].
    Check { selection: ServiceSelection, elections: Vec<String> },
}

/// Call this first in `main`. Returns the exit code if this process was started to evaluate a template.
pub fn enter() -> Option<ExitCode> {
    if std::env::args_os().next().is_some_and(|name| name == PROCESS_NAME) {
        return Some(if answer_request().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
    }

    CAN_TAKE_ROLE.store(true, Ordering::Relaxed);
    None
}

impl Template {
    /// Reads a template and checks its syntax.
    ///
    /// # Errors
    /// [`TemplateError`], with the line.
    pub fn read(path: &Path) -> Result<Self, TemplateError> {
        let template = Self::read_unchecked(path)?;
        run::<Result<(), _>>(&template, &Job::Parse)??;
        Ok(template)
    }

    /// Renders the file's content. Blocks until that is done.
    ///
    /// # Errors
    /// [`TemplateError`], for example for an undefined field.
    pub fn render(&self, snapshot: &ServicesSnapshot) -> Result<String, TemplateError> {
        let lists = String::from_utf8_lossy(&saved_lists::encode(snapshot)).into_owned();
        let rendered: Rendered = run::<Result<_, _>>(self, &Job::Render { lists })??;

        if let Some(instance) = rendered.escaped_for {
            tracing::warn!(
                target: "setup",
                template = self.file,
                instance,
                "an attribute or tag with a control character is printed without a filter; writing it as an escape"
            );
        }
        Ok(rendered.text)
    }
}

/// Renders the template once with sample instances.
///
/// # Errors
/// The error that `serve` would hit later, with its line.
pub fn check(
    template: &Template,
    selection: &ServiceSelection,
    elections: &[String],
) -> Result<(), CheckFailure> {
    let job = Job::Check { selection: selection.clone(), elections: elections.to_vec() };
    run(template, &job).map_err(|error| CheckFailure { error, certain: true })?
}

/// Blocks until the job is done. `T` is the result of the function that the job names.
fn run<T: DeserializeOwned>(template: &Template, job: &Job) -> Result<T, TemplateError> {
    let answer = if CAN_TAKE_ROLE.load(Ordering::Relaxed) {
        in_new_process(template, job)
    } else {
        evaluate(template, job)
    };
    let answer = answer.map_err(|error| TemplateError {
        may_pass: true,
        ..template.error(format!("cannot start a process for the template: {error}"))
    })?;

    serde_json::from_slice(&answer).map_err(|_| {
        template.error(format!(
            "the template nests too deeply, or needs more than {MEMORY_MIB} MiB or {PROCESSOR_SECONDS}s: look for \
             a value that grows in a loop or contains itself"
        ))
    })
}

fn in_new_process(template: &Template, job: &Job) -> io::Result<Vec<u8>> {
    let request = serde_json::to_vec(&(template, job))?;
    let mut child = Command::new("/proc/self/exe")
        .arg0(PROCESS_NAME)
        // Signals for the agent's group would look like a fault of the template.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;

    // It reads all of the request before it writes. If it dies first, its answer is missing.
    let _ = child.stdin.take().map(|mut stdin| stdin.write_all(&request));
    Ok(child.wait_with_output()?.stdout)
}

fn answer_request() -> io::Result<()> {
    for (resource, most) in
        [(Resource::Data, MEMORY_MIB << 20), (Resource::Cpu, PROCESSOR_SECONDS), (Resource::Core, 0)]
    {
        let most = getrlimit(resource).maximum.map_or(most, |allowed| allowed.min(most));
        setrlimit(resource, Rlimit { current: Some(most), maximum: Some(most) })?;
    }

    let (template, job): (Template, Job) = serde_json::from_str(&io::read_to_string(io::stdin())?)?;
    let mut stdout = io::stdout().lock();
    stdout.write_all(&evaluate(&template, &job)?)?;
    stdout.flush()
}

fn evaluate(template: &Template, job: &Job) -> io::Result<Vec<u8>> {
    Ok(match job {
        Job::Parse => serde_json::to_vec(&template.parse_here())?,
        Job::Render { lists } => {
            let snapshot = saved_lists::decode(lists.as_bytes()).ok_or(io::ErrorKind::InvalidData)?;
            serde_json::to_vec(&template.render_here(&snapshot))?
        }
        Job::Check { selection, elections } => {
            serde_json::to_vec(&template_check::check_here(template, selection, elections))?
        }
    })
}
