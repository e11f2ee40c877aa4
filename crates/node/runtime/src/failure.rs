//! The reason why a container could not be started: the failed step, its subject, and the cause.
//!
//! The steps run in forked processes, so a failure is serialisable data instead of a chain of Rust errors.

use std::fmt;
use std::io;

use serde::{Deserialize, Serialize};

/// The steps of starting a container, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    RunDirectory,
    Log,
    Cgroup,
    Namespaces,
    Rootfs,
    Mount,
    /// Mounting from an NFS server, which may be gone.
    Nfs,
    Device,
    Hook,
    Mask,
    ReadOnly,
    Hostname,
    Sysctl,
    Limits,
    WorkingDirectory,
    User,
    Capabilities,
    Seccomp,
    Terminal,
    Exec,
    /// All work after the application was executed.
    Keeper,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Step::RunDirectory => "run directory",
            Step::Log => "log",
            Step::Cgroup => "cgroup",
            Step::Namespaces => "namespaces",
            Step::Rootfs => "root filesystem",
            Step::Mount => "mount",
            Step::Nfs => "NFS",
            Step::Device => "device",
            Step::Hook => "hook",
            Step::Mask => "masked path",
            Step::ReadOnly => "read-only path",
            Step::Hostname => "hostname",
            Step::Sysctl => "sysctl",
            Step::Limits => "limits",
            Step::WorkingDirectory => "working directory",
            Step::User => "user",
            Step::Capabilities => "capabilities",
            Step::Seccomp => "seccomp",
            Step::Terminal => "terminal",
            Step::Exec => "exec",
            Step::Keeper => "keeper",
        })
    }
}

/// A failed step, displayed like `exec /bin/foo: No such file or directory in the image`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{step} {subject}: {reason}")]
pub struct Failure {
    pub step: Step,
    /// The subject of the step, such as a path, a namespace or a limit.
    pub subject: String,
    pub reason: String,
    /// The error number, if a system call failed.
    pub errno: Option<i32>,
}

impl Failure {
    pub(crate) fn new(step: Step, subject: impl fmt::Display, reason: impl fmt::Display) -> Failure {
        Failure { step, subject: bounded(&subject), reason: bounded(&reason), errno: None }
    }

    /// Returns a failure because the kernel or the file system lacks a feature.
    pub(crate) fn unsupported(step: Step, subject: impl fmt::Display, reason: impl fmt::Display) -> Failure {
        Failure { errno: Some(libc::EOPNOTSUPP), ..Failure::new(step, subject, reason) }
    }

    /// Whether the failure of a [`crate::Trial`] proves that the host lacks the feature. After any other failure, such
    /// as a full disk, the answer is still unknown.
    pub fn proves_lack_of_support(&self) -> bool {
        self.errno.is_some_and(proves_lack_of_support)
    }

    pub(crate) fn errno(step: Step, subject: impl fmt::Display, errno: i32) -> Failure {
        let reason = rustix::io::Errno::from_raw_os_error(errno).to_string();
        // The number is in `errno`, so the text omits it.
        let words = reason.split(" (os error").next().unwrap_or_default().to_owned();
        Failure { step, subject: bounded(&subject), reason: words, errno: Some(errno) }
    }

    pub(crate) fn of(step: Step, subject: impl fmt::Display, error: &io::Error) -> Failure {
        match error.raw_os_error() {
            Some(errno) => Failure::errno(step, subject, errno),
            None if error.kind() == io::ErrorKind::Unsupported => Failure::unsupported(step, subject, error),
            None => Failure::new(step, subject, error),
        }
    }
}

/// Whether an error number is a refusal by the kernel, a file system or a security policy that a retry would get again.
/// Sources: clone(2), mount_setattr(2), fsopen(2).
pub(crate) fn proves_lack_of_support(errno: i32) -> bool {
    use libc::{EACCES, EINVAL, ENODEV, ENOSYS, EOPNOTSUPP, EOVERFLOW, EPERM};
    matches!(errno, EACCES | EINVAL | ENODEV | ENOSYS | EOPNOTSUPP | EOVERFLOW | EPERM)
}

/// Truncates a text: a failure is sent in one packet, and names and paths of a spec have no length limit.
fn bounded(text: &impl fmt::Display) -> String {
    const MAX_BYTES: usize = 4096;
    let mut text = text.to_string();
    if text.len() > MAX_BYTES {
        text.truncate(text.floor_char_boundary(MAX_BYTES));
        text.push('…');
    }
    text
}

/// Converts an error to the failure of a step.
pub(crate) trait At<T> {
    fn at(self, step: Step, subject: impl fmt::Display) -> Result<T, Failure>;
}

impl<T, E: Into<io::Error>> At<T> for Result<T, E> {
    fn at(self, step: Step, subject: impl fmt::Display) -> Result<T, Failure> {
        self.map_err(|error| Failure::of(step, subject, &error.into()))
    }
}
