//! The Lua scripts, one for each kind of request, and the arguments that they expect.
//!
//! **The scripts read their keys and arguments by position,** so the order here must match theirs.

use redis::{Script, ScriptInvocation};

use crate::lease::rules::{Contender, Request};
use crate::lock::Id;

use super::{record_key, release_channel};

#[derive(Clone)]
pub(super) struct Scripts {
    acquire: Script,
    renew: Script,
    release: Script,
    read: Script,
}

impl Scripts {
    pub(super) fn new() -> Self {
        let with_prelude = |body: &str| Script::new(&format!("{}{body}", include_str!("prelude.lua")));

        Self {
            acquire: with_prelude(include_str!("acquire.lua")),
            renew: with_prelude(include_str!("renew.lua")),
            release: with_prelude(include_str!("release.lua")),
            read: with_prelude(include_str!("read.lua")),
        }
    }

    /// The script for a request, with all its keys and arguments.
    pub(super) fn invocation(&self, id: &Id, from: &Contender, request: &Request) -> ScriptInvocation<'_> {
        let script = match request {
            Request::Acquire { .. } => &self.acquire,
            Request::Renew { .. } => &self.renew,
            Request::Release { .. } => &self.release,
            Request::Read => &self.read,
        };

        let mut invocation = script.prepare_invoke();
        add_prelude_arguments(&mut invocation, id, from);
        add_request_arguments(&mut invocation, request);
        invocation
    }
}

/// Adds the keys, and `ARGV[1]` to `ARGV[5]`.
fn add_prelude_arguments(invocation: &mut ScriptInvocation<'_>, id: &Id, from: &Contender) {
    let Contender { owner, address, expiry_ms, compat } = from;

    invocation.key(record_key(id));
    if *compat {
        // The legacy key is the bare id.
        invocation.key(id.as_str());
    }

    invocation.arg(owner).arg(address).arg(*expiry_ms).arg(u8::from(*compat)).arg(release_channel(id));
}

/// Adds the arguments from `ARGV[6]` on.
fn add_request_arguments(invocation: &mut ScriptInvocation<'_>, request: &Request) {
    match request {
        Request::Acquire { observed, floor, fresh } => {
            // No record has the empty string as its state.
            let observed_state = observed.as_ref().map_or("", |state| state.0.as_str());
            invocation.arg(observed_state).arg(*floor).arg(u8::from(*fresh));
        }
        Request::Renew { token, end_us } => {
            invocation.arg(*token).arg(*end_us);
        }
        Request::Release { token } => {
            invocation.arg(*token);
        }
        Request::Read => {}
    }
}
