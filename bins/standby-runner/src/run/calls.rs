//! Answers the calls of other machines and of commands.

use std::io;
use std::sync::Arc;

use daemon::release::TooOld;
use service_needs::Stocktaker;
use standby::{Id, Machine};
use tokio::net::TcpListener;
use tokio::sync::{Mutex, Semaphore, oneshot};
use tokio::task::JoinSet;

use super::checks::{probe, usage};
use super::clients::{gate, trial};
use super::primary::{adoption, backup_feed, backups, description, feed, jobs};
use super::state::node::Node;
use super::state::term::Term;
use super::{errands, examination, observe, single_files, supplies, timers};
use crate::peer::{Incoming, Peer, Purpose, Stream, is_due_to};
use crate::protocol::{Answer, Call, Details, Heard, Inventory, OTHER_GROUP, Question, READY_TO_TAKE_OVER};

/// Limits the connections that have not yet proved to know the secret.
const HANDSHAKES: usize = 512;
const NO_SERVICE: &str = "the service is not running: see `standby-runner status`";

/// Locked while a thread reads the files.
type SharedStocktaker = Arc<Mutex<Stocktaker>>;

pub(super) async fn listen(node: Arc<Node>, listener: TcpListener) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES));
    let stocktaker = SharedStocktaker::default();
    let mut connections = JoinSet::new();

    loop {
        let (socket, from, permit) = gate::accept(&listener, &handshakes).await;
        while connections.try_join_next().is_some() {}

        let node = node.clone();
        let stocktaker = stocktaker.clone();
        connections.spawn(async move {
            let accepted = Incoming::accept(&node.keys, socket).await;
            drop(permit);
            match accepted {
                Ok(connection) => {
                    connection
                        .serve(|stream| drop(tokio::spawn(answer(node.clone(), stocktaker.clone(), stream))))
                        .await
                }
                Err(error) => tracing::debug!(%from, %error, "refused a connection without the secret"),
            }
        });
    }
}

async fn answer(node: Arc<Node>, stocktaker: SharedStocktaker, mut stream: Stream) -> io::Result<()> {
    match stream.receiver.json().await {
        Ok(Call::Relay(client)) => gate::relayed(&node, &client, stream).await,
        // Boxed, or the task of each relayed client would be as large as that of a refill.
        Ok(call) => Box::pin(answer_call(node, stocktaker, call, stream)).await,
        Err(error) if is_due_to::<TooOld>(&error) => stream.sender.refuse(error).await,
        Err(error) => Err(error),
    }
}

async fn answer_call(
    node: Arc<Node>,
    stocktaker: SharedStocktaker,
    call: Call,
    mut stream: Stream,
) -> io::Result<()> {
    let sender = &mut stream.sender;
    let ours = node.ask(|machine| machine.record().map(|record| record.group));
    match (call, node.term()) {
        (
            Call::Report { group, .. }
            | Call::Follow { group, .. }
            | Call::Promise { group, .. }
            | Call::FeedBackup { group, .. },
            _,
        ) if Some(group) != ours => sender.refuse("it does not know this group").await,
        (Call::Report { report, .. }, _) => {
            observe::heard(&node, report);
            sender.answer(Ok(node.ask(Machine::report))).await
        }
        (Call::Promise { copy, .. }, _) if copy != node.copy.id => sender.refuse("it has another copy").await,
        (Call::Promise { epoch, .. }, _) => {
            let promise = node.update(|machine| machine.promise(gone::clock::now(), epoch));
            sender.answer(promise.ok_or("it may take over".to_owned())).await
        }
        (Call::Status, _) => {
            probe::refresh(&node).await;
            sender.answer(Ok(node.details())).await
        }
        (Call::Follow { group, hello, .. }, _)
            if stream.receiver.release.is_none() && is_too_old(&node, group, &hello.address).await =>
        {
            sender.refuse(TooOld).await
        }
        (Call::Follow { hello, setup, .. }, _) => match node.setup().conflict(&setup) {
            Some(why) => sender.refuse(why).await,
            None => feed::standby(&node, hello, stream).await,
        },
        (Call::Relay(_), _) => unreachable!("`answer` serves these itself"),
        (Call::Fingerprints(paths), _) => {
            // The thread keeps the lock, so a disk that hangs holds only one.
            let mut stocktaker = stocktaker.lock_owned().await;
            sender.answer(Ok(threads::blocking(move || stocktaker.fingerprints.of(&paths)).await)).await
        }
        (Call::Inventory(question), _) => {
            let mut stocktaker = stocktaker.lock_owned().await;
            let inventory = threads::blocking(move || take_stock(&node, &mut stocktaker, &question)).await;
            sender.answer(inventory.map_err(|error| error.to_string())).await
        }
        (Call::Inspect, _) => {
            tokio::join!(
                node.installation.inspections.inspect_now(),
                node.rechecks.ask(),
                usage::until_recorded(&node)
            );
            sender.answer(Ok(())).await
        }
        (Call::Knock(doors), _) => sender.answer(Ok(trial::knock_for_other(&node, &doors).await)).await,
        (Call::TimerRuns, _) => {
            sender.answer(Ok(threads::blocking(move || timers::last_runs(&node)).await)).await
        }
        (Call::Examine { wanted, bytes }, _) => {
            sender.answer(in_words(examination::examine(node, wanted, bytes).await)).await
        }
        (Call::FetchFile { path, copy }, _) => single_files::borrow(&node, path, copy, stream).await,
        (Call::ReadFile(path), _) => single_files::send(&node, path, sender).await,
        (Call::PlanAccounts(wanted), _) => {
            let changes = supplies::plan_accounts(node, wanted).await;
            sender.answer(in_words(changes.map(|changes| changes.steps()))).await
        }
        (Call::TakeSupplies(wanted), _) => sender.answer(in_words(supplies::take(&node, wanted).await)).await,
        (Call::ReadSupply(supply), _) => supplies::send(node, supply, stream.sender).await,
        (Call::RunErrand(errand), _) => sender.answer(in_words(errands::run(&node, errand).await)).await,
        (Call::ReadPassword(user), _) => {
            sender.answer(in_words(errands::password_of(&node, user).await)).await
        }
        (Call::GiveUnitBack { unit, starts }, _) => {
            let given_back = threads::blocking(move || {
                examination::plan_of(&node, &node.run.service)?.give_back(&unit, starts)
            });
            sender.answer(in_words(given_back.await)).await
        }
        (Call::ReportBackup(report), _) => match backups::hear(&node, report).await {
            Ok(Heard::ByOtherGroup) if stream.receiver.release.is_none() => sender.refuse(OTHER_GROUP).await,
            heard => sender.answer(heard).await,
        },
        (Call::ForgetBackup(name), _) => sender.answer(in_words(backups::forget(&node, &name).await)).await,
        (_, None) => sender.refuse("it is not the primary now: see `standby-runner status`").await,
        (Call::Adopt(path), Some(term)) => {
            let adopted = adoption::adopt(&node, &term, &path, sender.abandoned()).await;
            sender.answer(in_words(adopted)).await
        }
        (Call::Release(path), Some(term)) => {
            sender.answer(in_words(adoption::release(&node, &term, &path).await)).await
        }
        (Call::Mirrored, Some(term)) => sender.answer(in_words(adoption::mirrored(&node, &term).await)).await,
        (Call::FeedBackup { feed, .. }, Some(term)) => backup_feed::serve(&node, &term, feed, stream).await,
        (Call::ReliesOnParents, _) => sender.answer(Ok(description::relies_on_parents(&node).await)).await,
        (Call::Describe, _) => description::introduce(node, sender).await,
        (Call::ReadContent(content), _) => description::send_content(node, content, stream).await,
        (Call::Exec { epoch }, Some(term)) => jobs::attend(&node, &term, epoch, stream).await,
        (Call::Switchover { to }, _) => {
            sender.answer(node.update(|machine| switch_over(machine, to.as_ref()))).await
        }
        (Call::Crash { to }, _) => sender.answer(crash(&node, to.as_ref()).await).await,
        (Call::Verify, Some(term)) => {
            sender.answer(verify(&term).await.unwrap_or(Err("the primary has changed".into()))).await
        }
        (Call::Signal(signal), _) => {
            let sent = node.service().and_then(|service| service.child.signal(signal).ok());
            sender.answer(sent.ok_or(NO_SERVICE.to_owned())).await
        }
    }
}

/// It blocks.
fn take_stock(node: &Node, stocktaker: &mut Stocktaker, question: &Question) -> io::Result<Inventory> {
    let touched = node.board.read().touched.unwrap_or_default();
    stocktaker.answer(question, &touched, &node.coverage(), node.copy.created()?)
}

fn in_words<T>(result: anyhow::Result<T>) -> Answer<T> {
    result.map_err(|error| format!("{error:#}"))
}

/// A standby that cannot be reached from here is not refused for that.
async fn is_too_old(node: &Node, group: Id, address: &str) -> bool {
    let ask = async {
        let peer = Peer::connect(&node.keys, address, Purpose::Calls).await?;
        observe::check_release(node, group, &peer).await
    };
    ask.await.is_err_and(|error| is_due_to::<TooOld>(&error))
}

fn switch_over(machine: &mut Machine, to: Option<&String>) -> Answer<String> {
    let address = |copy| Some((copy, machine.record()?.copies.get(&copy)?.clone()));
    let found =
        machine.successors().filter_map(address).find(|(_, address)| to.is_none_or(|to| to == address));
    let (copy, address) = found.ok_or_else(|| {
        let who = to.map_or("no standby is".to_owned(), |to| format!("{to} is not"));
        format!("{who} {READY_TO_TAKE_OVER}: see `standby-runner status`")
    })?;
    machine.switch_over(copy);
    Ok(address)
}

/// The machine resigns first, or the service's end would count as a failure, and it would be started here again.
async fn crash(node: &Node, to: Option<&String>) -> Answer<String> {
    let successor = node.update(|machine| switch_over(machine, to))?;
    let Some(service) = node.service() else { return Ok(successor) };

    // The orderly stop waits for this as for a request under way, and so sends no signal before the kill.
    let request = service.traffic.open();
    request.asked();

    let resigned = node.until(|plan| plan.resign.is_some() || plan.lead.is_none());
    let late = |_| "the store has not taken the switchover in time: see `standby-runner status`".to_owned();
    tokio::time::timeout(node.run.timing.expiry, resigned).await.map_err(late)?;

    // A service that has ended already needs no killing.
    *service.is_killed_on_request.lock() = true;
    let _ = service.child.kill();
    Ok(successor)
}

async fn verify(term: &Term) -> Option<Answer<Details>> {
    let (request, result) = oneshot::channel();
    term.verify.send(request).await.ok()?;
    result.await.ok()
}
