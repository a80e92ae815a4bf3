//! Runs the `clone-command`, which copies one node's data to another, and cancels clones that cannot succeed.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use supervise::{Boottime, Io, Spec};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::task::JoinSet;
use update_log::OngoingClone;

use super::Nodes;

/// Interval for checking the clones.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time between SIGTERM and SIGKILL for a command that takes too long.
const KILL_DELAY: Duration = Duration::from_secs(5);
/// Output lines are truncated to this many bytes.
const MAX_LINE: usize = 200;

/// A running command. It is killed when this is dropped.
type Command = JoinSet<Result<(), String>>;

/// Runs the commands of all clones in the log, and cancels clones that cannot succeed. Never returns.
pub async fn run_clones(nodes: Arc<Nodes>) {
    let sequencer = &nodes.sequencer;
    let mut commands: HashMap<NodeId, Command> = HashMap::new();
    loop {
        nodes.forget_notes();
        let clones = sequencer.log.clones();
        commands.retain(|to, _| clones.iter().any(|clone| clone.to == *to));
        for clone in clones {
            if let Some(why) = advance(&nodes, &clone, &mut commands) {
                commands.remove(&clone.to);
                let ended = match why {
                    Ok(()) => {
                        nodes.finish_clone::<Infallible>(&clone.to).await.map_err(|error| error.to_string())
                    }
                    Err(why) => {
                        let given_up = nodes.give_up_clone(&clone.to, &why).await;
                        given_up.map(drop).map_err(|error| error.to_string())
                    }
                };
                if let Err(error) = ended {
                    tracing::error!(node = %clone.to, error, "cannot end the clone, retrying");
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Starts the command as soon as the data can be copied. Returns the result once the clone should end.
fn advance(
    nodes: &Arc<Nodes>,
    clone: &OngoingClone,
    commands: &mut HashMap<NodeId, Command>,
) -> Option<Result<(), String>> {
    if nodes.is_wrapped(&clone.to) {
        let is_orphan = nodes.wrappers.refill_of(&clone.to).is_none();
        return is_orphan.then(|| Err("the proxy that led the refill has stopped".to_owned()));
    }

    let Some(from) = &clone.from else {
        return Some(Err("the source node was removed or parked".to_owned()));
    };
    let sequencer = &nodes.sequencer;
    if sequencer.shared.table.load().get(&clone.to).is_none() {
        return Some(Err("the node was removed".to_owned()));
    }
    let config = sequencer.shared.config.load();
    let Some(left) = config.clone.timeout.checked_sub(clone.elapsed) else {
        return Some(Err(format!("it took longer than clone-timeout, {:?}", config.clone.timeout)));
    };
    if let Some(command) = commands.get_mut(&clone.to) {
        let ended = command.try_join_next()?;
        return Some(ended.unwrap_or_else(|error| Err(error.to_string())));
    }
    let line = config.clone.command.clone().filter(|_| clone.ready)?;
    if !sequencer.driver.inspect(|group| group.may_copy(from, &clone.to))? {
        return Some(Err(
            "nothing was copied, because the source may have lost data since it was checked".to_owned()
        ));
    }
    let spec = Spec::new("sh").args(["-c", &line]).grace(KILL_DELAY.min(left / 2));
    let spec = spec.env("SPAWN_CLONE_FROM", from.as_str()).env("SPAWN_CLONE_TO", clone.to.as_str());
    let spec = spec.env("SPAWN_CLONE_SEQUENCE", clone.sequence.to_string());
    tracing::info!(node = %clone.to, %from, sequence = clone.sequence.0, "running the clone-command");
    let mut command = JoinSet::new();
    command.spawn(run(nodes.clone(), clone.to.clone(), spec, left));
    commands.insert(clone.to.clone(), command);
    None
}

async fn run(nodes: Arc<Nodes>, to: NodeId, spec: Spec, limit: Duration) -> Result<(), String> {
    // The command must not send notifications to systemd on behalf of the proxy.
    let spec = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"].into_iter().fold(spec, Spec::env_remove);
    let spec = spec.stdout(Io::Pipe).stderr(Io::Pipe);
    let mut child = spec.spawn(Boottime::now() + limit).await.map_err(|error| error.to_string())?;
    let (stdout, stderr) = (child.stdout(), child.stderr());
    let (exit, (), ()) =
        tokio::join!(child.wait(), keep_last_line(&nodes, &to, stdout), keep_last_line(&nodes, &to, stderr));
    let note = nodes.clone_note(&to).map_or(String::new(), |line| format!(": {line}"));
    exit.succeeded(nodes.shared.config.load().clone.timeout)
        .map_err(|how| format!("the clone-command {how}{note}"))
}

/// Keeps the last output line, which shows the progress. Progress bars end their lines with a carriage
/// return.
async fn keep_last_line(nodes: &Nodes, to: &NodeId, stream: Option<impl AsyncRead + Unpin>) {
    let Some(stream) = stream else { return };
    let mut stream = BufReader::new(stream);
    let mut line = Vec::new();
    while let Ok(read @ 1..) = stream.fill_buf().await.map(<[u8]>::len) {
        for byte in stream.buffer() {
            match byte {
                b'\n' | b'\r' => {
                    let said = String::from_utf8_lossy(&line).trim().to_owned();
                    if !said.is_empty() {
                        tracing::debug!(node = %to, said, "clone-command");
                        nodes.note_clone(to, said);
                    }
                    line.clear();
                }
                byte if line.len() < MAX_LINE => line.push(*byte),
                _ => {}
            }
        }
        stream.consume(read);
    }
}
