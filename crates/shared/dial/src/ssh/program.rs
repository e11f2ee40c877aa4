//! A running `ssh`, and its messages during a login.

use std::{
    io::{self, Write as _},
    pin::pin,
    process::Stdio,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::AsyncReadExt as _,
    process::{Child, Command},
    time::{sleep, timeout},
};

use super::Destination;

/// The silence after which a message of `ssh` is taken for a request to the user, and not for the text of an error.
const SHOW_AFTER: Duration = Duration::from_millis(500);

/// A running `ssh`, which ends when this is dropped.
#[derive(Debug)]
pub struct Ssh {
    pub child: Child,
    /// The part of standard error that was read, but not shown.
    said: Vec<u8>,
}

impl Ssh {
    pub fn spawn(mut command: Command) -> io::Result<Ssh> {
        Ok(Ssh { child: command.stderr(Stdio::piped()).spawn()?, said: Vec::new() })
    }

    /// Awaits the end of the login. Meanwhile, it shows the messages after which `ssh` waits, such as a login link.
    pub async fn attend<T>(&mut self, login: impl Future<Output = T>) -> T {
        let (mut login, errors) = (pin!(login), self.child.stderr.as_mut().expect("it is a pipe"));
        loop {
            let has_message = !self.said.is_empty();
            tokio::select! {
                result = &mut login => return result,
                read = errors.read_buf(&mut self.said) => if !matches!(read, Ok(1..)) { return login.await },
                () = sleep(SHOW_AFTER), if has_message => {
                    let _ = writeln!(io::stderr(), "{}", as_text(&std::mem::take(&mut self.said)));
                }
            }
        }
    }

    /// Reads standard error to its end. It can be cancelled without a loss.
    pub async fn read_errors(&mut self) {
        let errors = self.child.stderr.as_mut().expect("it is a pipe");
        while matches!(errors.read_buf(&mut self.said).await, Ok(1..)) {}
    }

    /// Returns the messages that were not shown, after a failure.
    pub async fn errors(&mut self, host: &Destination) -> String {
        // The shared connection can keep the pipe open.
        let _ = timeout(Duration::from_secs(1), self.read_errors()).await;
        let mut said = host.take_proxy_messages().unwrap_or_default();
        said.extend(&self.said);
        as_text(&said)
    }

    /// Classifies the messages of a failed `ssh`, which has the same exit code for all failures.
    pub fn error_of(said: &str) -> io::Error {
        match said.starts_with("ssh: connect to host") {
            true => io::Error::new(io::ErrorKind::HostUnreachable, said),
            false => io::Error::other(said),
        }
    }
}

impl Drop for Ssh {
    /// After SIGKILL, a question for a password would leave the terminal without echo.
    fn drop(&mut self) {
        if let Some(pid) = self.child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)) {
            let _ = kill_process(pid, Signal::TERM);
        }
    }
}

fn as_text(said: &[u8]) -> String {
    String::from_utf8_lossy(said).trim().replace(|c: char| c.is_control() && c != '\n' && c != '\t', "")
}
