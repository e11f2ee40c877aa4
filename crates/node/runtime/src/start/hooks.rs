//! Runs the `createContainer` hooks of a spec: programs of the host that complete the root filesystem, for example
//! with the links to the libraries of a GPU.
//!
//! Hooks run in the namespaces of the container, after its mounts and before the pivot. They read the state of the
//! container from standard input, and find its root through `config.json` of the bundle, which is the run directory.
//! Source: `config.md` and `runtime.md` of the OCI runtime specification.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use oci_spec::runtime::Hook;
use rustix::fs::Mode;
use rustix::process::{Pid, PidfdFlags};

use crate::failure::{At, Failure, Step};
use crate::plan::Hooks;
use crate::{ContainerId, frame, sys};

const CONFIG: &str = "config.json";

/// The time limit of a hook that has none of its own.
const DEFAULT_TIMEOUT_S: u64 = 60;

/// How much of the end of its output is part of the failure of a hook.
const SHOWN_BYTES: u64 = 1024;

/// Creates the files of the bundle. Returns the mount point for the root filesystem.
pub(super) fn write_bundle(hooks: &Hooks, bundle: &Path) -> Result<PathBuf, Failure> {
    let root = bundle.join(Hooks::ROOT);
    let written = File::options().write(true).create_new(true).mode(0o600).open(bundle.join(CONFIG));
    let written = written.and_then(|mut file| file.write_all(hooks.config.as_bytes()));
    let written = written.and_then(|()| DirBuilder::new().mode(0o700).create(&root));
    written.at(Step::RunDirectory, bundle.display())?;
    Ok(root)
}

/// Runs the hooks in their order, until one fails.
pub(super) fn run_all(hooks: &Hooks, id: &ContainerId, bundle: &Path) -> Result<(), Failure> {
    let state = serde_json::json!({
        "ociVersion": "1.2.0",
        "id": id.as_str(),
        "status": "creating",
        "pid": std::process::id(),
        "bundle": bundle.to_string_lossy(),
    });
    // The umask of the setup is zero, with which everybody could change the files that hooks create.
    let umask = rustix::process::umask(Mode::from_raw_mode(0o022));
    for hook in &hooks.create_container {
        run(hook, &state.to_string()).at(Step::Hook, hook.path().display())?;
    }
    rustix::process::umask(umask);
    fs::remove_file(bundle.join(CONFIG)).at(Step::RunDirectory, bundle.display())
}

fn run(hook: &Hook, state: &str) -> io::Result<()> {
    let input = frame::memory_file(state.as_bytes())?;
    let mut output = File::from(frame::memory_file(&[])?);
    let mut command = Command::new(hook.path());
    if let Some((name, arguments)) = hook.args().as_deref().and_then(<[String]>::split_first) {
        command.arg0(name).args(arguments);
    }
    command
        .current_dir("/")
        .env_clear()
        .envs(hook.env().iter().flatten().filter_map(|entry| entry.split_once('=')));
    let mut child = command.stdin(input).stdout(output.try_clone()?).stderr(output.try_clone()?).spawn()?;
    let timeout_s = hook.timeout().and_then(|seconds| u64::try_from(seconds).ok());
    let Some(problem) = wait(&mut child, timeout_s.unwrap_or(DEFAULT_TIMEOUT_S))? else { return Ok(()) };
    output.seek(SeekFrom::Start(output.metadata()?.len().saturating_sub(SHOWN_BYTES)))?;
    let mut end = Vec::new();
    output.take(SHOWN_BYTES).read_to_end(&mut end)?;
    Err(io::Error::other(format!("{problem}; its output: {:?}", String::from_utf8_lossy(&end).trim())))
}

/// Returns how the hook failed; `None` if it succeeded.
fn wait(child: &mut Child, timeout_s: u64) -> io::Result<Option<String>> {
    let process = rustix::process::pidfd_open(Pid::from_child(child), PidfdFlags::empty())?;
    if !sys::wait_readable(process.as_fd(), timeout_s.saturating_mul(1_000))? {
        child.kill()?;
        return Ok(Some(format!("did not end within {timeout_s}s")));
    }
    let status = child.wait()?;
    Ok((!status.success()).then(|| format!("failed with {status}")))
}
