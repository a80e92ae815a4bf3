//! Says which job a process belongs to.

use managed_service::arguments_of;
use proc_info::Process;

use super::{Job, JobId, name_of};

const MOST_ANCESTORS: usize = 16;
const CRON: [&str; 5] = ["cron", "CRON", "crond", "CROND", "anacron"];
/// The login id of a process that no login has started.
const NO_LOGIN: &str = "4294967295";

/// A process that has used the service's directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visitor {
    /// The system's service that has it. `None` in the session of a person.
    unit: Option<String>,
    /// Its command line, and then those of the processes that have started it.
    lineage: Vec<Vec<String>>,
}

impl Visitor {
    /// It has to be called at once, since the process may end. It blocks.
    pub fn of(pid: i32) -> Self {
        let cgroup = Process::Pid(pid).cgroup().unwrap_or_default();
        let unit = cgroup.split('/').find(|name| name.ends_with(".service"));
        let is_session = !["", NO_LOGIN].contains(&Process::Pid(pid).text("loginuid").trim());

        let parent = |pid: &i32| Some(Process::Pid(*pid).stat()?.ppid).filter(|parent| *parent > 1);
        let lineage =
            std::iter::successors(Some(pid), parent).take(MOST_ANCESTORS).map(arguments_of).collect();
        Self { unit: unit.filter(|_| !is_session).map(str::to_owned), lineage }
    }

    /// Whether it is dpkg, or a script of a package. Some of dpkg's programs have an interpreter.
    pub(crate) fn is_of_dpkg(&self) -> bool {
        let mut programs = self.lineage.iter().flat_map(|arguments| arguments.iter().take(2));
        programs.any(|program| name_of(program).starts_with("dpkg"))
    }

    /// Under cron, the innermost job counts, since one line starts all daily scripts.
    pub(super) fn job_among<'a>(&self, jobs: &'a [Job]) -> Option<&'a Job> {
        // cron shows its arguments as one.
        let is_cron = |arguments: &Vec<String>| {
            arguments
                .first()
                .and_then(|line| line.split(' ').next())
                .is_some_and(|program| CRON.contains(&name_of(program)))
        };
        if self.lineage.iter().any(is_cron) {
            return self
                .lineage
                .iter()
                .find_map(|arguments| jobs.iter().find(|job| job.is_run_by(arguments)));
        }

        let id = JobId::Unit(self.unit.clone()?);
        jobs.iter().find(|job| job.id == id)
    }
}

impl Job {
    fn is_run_by(&self, arguments: &[String]) -> bool {
        match (&self.id, arguments) {
            (JobId::Unit(_), _) => false,
            (JobId::Script(file), _) => {
                arguments.iter().take(3).any(|argument| file.as_os_str() == argument.as_str())
            }
            (JobId::Line(..), [_, option, line]) if option == "-c" => line.trim() == self.line.trim(),
            // Some shells become the command if it is their only one.
            (JobId::Line(..), _) => {
                let words: Vec<String> = self.line.split_whitespace().map(str::to_owned).collect();
                !words.is_empty() && arguments.ends_with(&words)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::tests::cron_job;

    fn visitor(unit: &str, lineage: &[&[&str]]) -> Visitor {
        let arguments = |words: &&[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        Visitor { unit: Some(unit.to_owned()), lineage: lineage.iter().map(arguments).collect() }
    }

    #[test]
    fn a_process_of_cron_belongs_to_its_innermost_job() {
        let script = Job { id: JobId::Script("/etc/cron.daily/pack".into()), ..cron_job("") };
        let daemon = Job { id: JobId::Unit("cron.service".into()), ..cron_job("") };
        let jobs = [daemon, cron_job("cd / && run-parts /etc/cron.daily"), script];
        let job_of = |lineage: &[&[&str]]| visitor("cron.service", lineage).job_among(&jobs);

        let line: &[&str] = &["/bin/sh", "-c", "cd / && run-parts /etc/cron.daily"];
        let cron: &[&str] = &["/usr/sbin/CRON -f"];
        assert_eq!(job_of(&[&["tar"], &["/bin/sh", "/etc/cron.daily/pack"], line, cron]), Some(&jobs[2]));
        assert_eq!(job_of(&[&["run-parts"], line, cron]), Some(&jobs[1]));
        // The mail with a job's output is no job.
        assert_eq!(job_of(&[&["/usr/sbin/sendmail", "root"], cron]), None);
    }

    #[test]
    fn a_script_of_a_package_is_dpkgs() {
        let script: &[&str] = &["/bin/sh", "-e", "/var/lib/dpkg/info/wiki.postinst"];
        assert!(visitor("ssh.service", &[script, &["/usr/bin/dpkg", "--configure"]]).is_of_dpkg());
        assert!(!visitor("ssh.service", &[&["vi", "/etc/wiki/a.conf"], &["-bash"]]).is_of_dpkg());
    }
}
