//! The rule for panics in a daemon: they end the process, unless they happen inside [`contain`].
//!
//! Tokio would end only the task, and the daemon would look healthy without one of its parts. The work for a single
//! request is contained, because a request that ends a server would be retried on each of the others.

use std::{
    cell::Cell,
    future::poll_fn,
    panic::{self, AssertUnwindSafe},
    pin::pin,
    task::Poll,
};

thread_local! {
    static IS_CONTAINED: Cell<bool> = const { Cell::new(false) };
}

/// The exit code of Rust programs whose main thread panics.
const EXIT_CODE: i32 = 101;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an internal error of wharf occurred; the log of the daemon has the details")]
pub struct Panicked;

/// Applies the rule to all threads of this process. Each panic is still printed.
///
/// Threads named `*-scoped` are exempt: [`std::thread::scope`] repeats their panic in the thread that waits for them.
pub fn exit_on_panic() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |details| {
        print(details);
        let is_scoped = std::thread::current().name().is_some_and(|name| name.ends_with("-scoped"));
        if !IS_CONTAINED.get() && !is_scoped {
            std::process::exit(EXIT_CODE);
        }
    }));
}

/// Runs a function, and returns its panic as an error. Threads and tasks that it starts are not covered.
pub fn contain_call<T>(work: impl FnOnce() -> T) -> Result<T, Panicked> {
    let outer = IS_CONTAINED.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_CONTAINED.set(outer);
    result.map_err(|_| Panicked)
}

/// Like [`contain_call`], for a future.
pub async fn contain<T>(work: impl Future<Output = T>) -> Result<T, Panicked> {
    let mut work = pin!(work);
    poll_fn(|context| match contain_call(|| work.as_mut().poll(context)) {
        Ok(progress) => progress.map(Ok),
        Err(panicked) => Poll::Ready(Err(panicked)),
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::{env, process::Command};

    use super::*;

    /// The test runs itself in a child process, which plays the daemon.
    #[tokio::test]
    async fn a_panic_in_a_task_ends_the_process_unless_it_is_contained() {
        if env::var_os("IS_DAEMON").is_some() {
            exit_on_panic();
            let contained = tokio::spawn(contain(async { panic!("in a request") })).await;
            println!("request: {contained:?}");
            println!("loop: {:?}", tokio::spawn(async { panic!("in a loop") }).await);
            return;
        }
        let mut daemon = Command::new(env::current_exe().unwrap());
        let output = daemon.args(["panics::", "--nocapture"]).env("IS_DAEMON", "1").output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.ends_with("request: Ok(Err(Panicked))\n"), "{printed}");
        assert_eq!(output.status.code(), Some(EXIT_CODE));
    }
}
