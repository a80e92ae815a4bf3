//! The subcommands that act on nodes: one for each repair that `status` advises, and those for planned work.
//!
//! Each one looks at the nodes, refuses what cannot work, makes its calls of the API, and waits for the result. It
//! decides only by what it finds, so it can be run again after any interruption.

mod operation;
mod planned;
mod recovery;
mod repairs;
mod replace;
mod replace_plan;
mod snapshot;

use daemon::Failure;
use daemon::cli::Arguments;
use daemon::settings::{Loaded, key};

use self::operation::Operation;

/// Runs the subcommand whose last word is `action`.
pub(crate) fn run(action: &str, arguments: &Arguments, loaded: &Loaded) -> Result<(), Failure> {
    let operation = Operation::new(loaded);
    let values = loaded.values();
    let node = arguments.get("node").unwrap_or_default();

    let ended = match action {
        "replace" => match values.opt_text(key!("with")) {
            Some(source) => replace::run(&operation, arguments.all("node"), &source),
            None => Err(Failure::usage("name the node whose data is copied, with --with NODE")),
        },
        "wait" => planned::wait(&operation, arguments.all("node")),
        "switchover" => planned::switch_over(&operation, arguments.get("node")),
        "pause" => planned::pause(&operation),
        "resume" => planned::resume(&operation),
        "maintenance" => planned::begin_maintenance(&operation, node),
        "end-maintenance" => planned::end_maintenance(&operation, node),
        "resend" => repairs::resend(&operation, node),
        "retry" => repairs::retry(&operation, node, values.switch(key!("reorder"))),
        "in-sync" => repairs::declare_in_sync(&operation, node),
        "activate" => repairs::activate(&operation, node),
        "finish-clone" => repairs::finish_clone(&operation, node),
        "cancel-clone" => repairs::cancel_clone(&operation, node),
        "forget" => repairs::forget(&operation, node),
        _ => unreachable!("`{action}` is not among the subcommands"),
    };
    ended.inspect_err(|_| operation.show_nodes_if_begun())
}
