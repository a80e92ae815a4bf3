//! Contenders with real clocks against real stores.

use std::time::Duration;

use gone::LockError;
use gone::lease::rules::{Standing, View};
use gone::lease::{State, Timing};
use gone::lock::{Id, dial};
use gone::{Handle, Keeper, Options, Order};
use testkit::scaled;
use tokio::runtime::{Builder, Runtime};

use super::{LIMIT, REQUEST_TIMEOUT};

/// Allowance for a hand-over beyond the expiry. The guaranteed 100 ms assume an idle machine.
pub(crate) const SLACK: Duration = Duration::from_secs(5);

/// The id of this test's lease. Redis announces changes to the same id in all of its databases.
pub(crate) fn id() -> String {
    format!("it{}", std::process::id())
}

pub(crate) fn contend_for(url: &str, timing: Timing) -> Handle {
    let options = Options { timing, address: "tcp://here:1".into(), fresh: true, compat: false };
    Keeper::new(dial(url).unwrap(), &id(), options).unwrap().start().unwrap()
}

/// A contender on its own runtime. Dropping the runtime simulates a killed runner: nothing is released.
pub(crate) fn contend_apart(url: &str, expiry: Duration) -> (Runtime, Handle) {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let handle = {
        let _inside = runtime.enter();
        contend_for(url, Timing::of(expiry))
    };
    (runtime, handle)
}

pub(crate) async fn look(url: &str) -> Result<View, LockError> {
    gone::keeper::look(&*dial(url).unwrap(), &Id::new(&id()).unwrap(), false, REQUEST_TIMEOUT).await
}

/// Waits until the lease is held, and returns its token.
pub(crate) async fn held(handle: &mut Handle) -> u64 {
    let orders = async {
        loop {
            if let Order::Start { token } = handle.order().await.unwrap() {
                return token;
            }
        }
    };
    let token = tokio::time::timeout(scaled(LIMIT * 3), orders).await.expect("the lease is held at last");
    assert_eq!(handle.held().map(|(token, _)| token), Some(token));
    token
}

pub(crate) async fn until(handle: &Handle, what: &str, condition: impl Fn(&State) -> bool) -> State {
    let mut states = handle.watch();
    let state = tokio::time::timeout(scaled(LIMIT * 3), states.wait_for(condition)).await;
    state.unwrap_or_else(|_| panic!("in vain: {what}")).unwrap().clone()
}

pub(crate) fn waits(state: &State) -> bool {
    matches!(state, State::Waiting { standing: Some(Standing::Held), .. })
}

pub(crate) fn waits_out(state: &State) -> bool {
    matches!(state, State::Waiting { standing: Some(Standing::Quarantine), .. })
}

pub(crate) fn stopping(state: &State) -> bool {
    matches!(state, State::Stopping { .. })
}
