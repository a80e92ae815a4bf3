//! Threads and runtimes that log where the thread that starts them does, so that daemons in one process each
//! have their own log.

#![forbid(unsafe_code)]

use std::io;
use std::thread::JoinHandle;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinError;
use tracing::dispatcher::{self, Dispatch};
use tracing::subscriber::NoSubscriber;

/// Starts a thread.
///
/// # Errors
/// If the system refuses it.
pub fn spawn<T: Send + 'static>(
    name: impl Into<String>,
    run: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let inherit = log_of_this_thread();
    std::thread::Builder::new().name(name.into()).spawn(move || {
        inherit();
        run()
    })
}

/// A runtime with this many threads.
///
/// # Errors
/// If the system refuses a thread or an event queue.
pub fn runtime(workers: usize) -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(workers)
        .on_thread_start(log_of_this_thread())
        .enable_all()
        .build()
}

/// A runtime whose tasks run on the thread that calls `block_on`.
///
/// # Errors
/// If the system refuses an event queue.
pub fn local_runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().on_thread_start(log_of_this_thread()).enable_all().build()
}

/// Runs blocking work on the runtime's blocking pool, or inline if there is no runtime. Never resolves if the
/// runtime shuts down first: the result is no longer needed.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let Ok(runtime) = Handle::try_current() else { return work() };
    match runtime.spawn_blocking(work).await.map_err(JoinError::try_into_panic) {
        Ok(done) => done,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_cancelled)) => std::future::pending().await,
    }
}

/// Makes `log` the log of this thread for the rest of its life, and of the threads that it starts.
pub fn set_log(log: &Dispatch) {
    std::mem::forget(dispatcher::set_default(log));
}

/// Returns a function that gives its caller this thread's log.
fn log_of_this_thread() -> impl Fn() + Send + Sync + 'static {
    let log = dispatcher::get_default(Dispatch::clone);
    move || {
        // A program may set its global log later.
        if !log.is::<NoSubscriber>() {
            set_log(&log);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;
    use std::task::{Context, Waker};

    use tracing_subscriber::Registry;

    use super::*;

    fn has_log() -> bool {
        dispatcher::get_default(Dispatch::is::<Registry>)
    }

    #[test]
    fn blocking_work_that_a_shutdown_cancels_is_no_panic() {
        let runtime = runtime(1).unwrap();
        assert_eq!(runtime.block_on(blocking(|| 1)), 1);
        let handle = runtime.handle().clone();
        runtime.shutdown_background();
        let _inside = handle.enter();
        assert!(pin!(blocking(|| 1)).poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }

    #[test]
    fn threads_inherit_a_log_or_take_the_global_one_that_is_set_later() {
        let (go_on, wait) = mpsc::channel();
        let early = spawn("early", move || wait.recv().map(|()| has_log())).unwrap();
        dispatcher::with_default(&Registry::default().into(), || {
            assert!(spawn("child", has_log).unwrap().join().unwrap());
            let (many, local) = (runtime(1).unwrap(), local_runtime().unwrap());
            assert!(many.block_on(many.spawn(async { has_log() })).unwrap());
            assert!(local.block_on(local.spawn_blocking(has_log)).unwrap());
        });
        assert!(!spawn("other", has_log).unwrap().join().unwrap());
        dispatcher::set_global_default(Registry::default().into()).unwrap();
        go_on.send(()).unwrap();
        assert_eq!(early.join().unwrap(), Ok(true));
    }
}
