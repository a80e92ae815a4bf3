//! Runs the `--on-disconnect` command when a registration is lost.

use std::time::Duration;

use reception::Service;
use supervise::{Boottime, Spec};

use crate::child;

/// Timeout of the hook, after which it is killed with all its descendants.
pub const LONGEST: Duration = Duration::from_secs(30);

/// Runs the shell command for at most [`LONGEST`], and logs a failure.
pub async fn hook(line: String, service: Service, why: String) {
    let mut spec = child::without_agent_variables(Spec::new("/bin/sh").arg("-c").arg(&line))
        .grace(Duration::from_secs(1));
    for (key, value) in child::environment(&service) {
        spec = spec.env(key, value);
    }
    let spec = spec.env("RECEPTION_REASON", why);
    match spec.spawn(Boottime::now() + LONGEST).await {
        Ok(child) => {
            if let Err(how) = child.wait().await.succeeded(LONGEST) {
                tracing::warn!("the --on-disconnect command {how}");
            }
        }
        Err(error) => tracing::error!(%error, "cannot start the --on-disconnect command"),
    }
}
