//! Dispatches to the subcommands.

use daemon::settings::key;
use daemon::{Failure, Start};
use standby_setup::InstalledGroup;
use tokio::runtime::Handle;

use crate::commands::{backup, drill, exec, init, pause, primary, protect, record, status};
use crate::config::Config;
use crate::own_program::this_machine;
use crate::run;

/// Runs the subcommand.
///
/// # Errors
/// Why it failed, in one sentence, with the exit code.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    if start.subcommand != Some("run") {
        start.one_shot();
    }
    // One worker, so that an answer and its acknowledgements meet without waking another thread.
    let runtime = threads::runtime(1)?;
    let values = start.loaded.values();
    let installed = installed_group(&start, runtime.handle());
    let installed = installed.as_ref();

    let mut config = start.config.clone();
    if let Some(lock) = installed.and_then(InstalledGroup::working_lock) {
        config.lock = gone::lock::dial(&lock)?;
    }
    let config = &config;

    let argument = |name| start.arguments.get(name).unwrap_or_default();
    let host = |is_confirmed| this_machine(runtime.handle(), is_confirmed);
    let ended = runtime.block_on(async {
        match start.subcommand.unwrap_or_default() {
            "run" => run::run(&start).await,
            "init" => init::run(config, values).await,
            "status" => status::run(config, installed, values).await,
            "exec" => exec::run(config, values, start.arguments.all("job")).await,
            "backup" => backup::run(config, values, argument("dir").as_ref()).await,
            "switchover" => primary::switchover(config, values).await,
            "drill" => drill::run(config, values).await,
            "pause" => pause::pause(config).await,
            "resume" => pause::resume(config).await,
            "protect" => protect::protect(config, host(values.switch(key!("yes"))), values).await,
            "ignore" => protect::ignore(config, host(true), values, argument("name")).await,
            "verify" => primary::verify(config).await,
            "reload" => primary::reload(config, values).await,
            "remove" => record::remove(config, installed, argument("address")).await,
            "min-copies" => record::set_min_copies(config, argument("number")).await,
            "promote" => record::promote(config, values).await,
            _ => Err(Failure::usage("the subcommand must come first: see standby-runner --help").into()),
        }
    });
    // Blocking work that hangs on a disk or a resolver must not delay the exit.
    runtime.shutdown_background();
    ended.map_err(|error| status::with_way_out(error, installed))
}

/// The commands of such a group turn to another machine's member of etcd if this one's is down. That is not for the
/// daemon, which would go on depending on that machine, nor for the commands that create a record.
fn installed_group(start: &Start<Config>, runtime: &Handle) -> Option<InstalledGroup> {
    if matches!(start.subcommand, Some("run" | "init" | "promote")) {
        return None;
    }
    let lock = start.loaded.values().opt_text(key!("lock"))?;
    InstalledGroup::find(&this_machine(runtime, false), start.config.id.as_str(), &lock)
}
