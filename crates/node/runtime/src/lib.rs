//! The container runtime: starts, watches and ends containers on one host. It knows nothing of clusters.
//!
//! Its input is the OCI runtime specification: a container needs a spec, a root filesystem and a path for its log.
//!
//! # How it works
//!
//! Three kinds of small processes are involved:
//!
//! * The **launcher** (`launcher.rs`) creates all other processes. [`Runtime::fork`] forks it before the caller has any
//!   threads. Each request is handled by a fork of its own, so requests never wait for each other.
//! * The **keeper** (`keeper/`, no libc, some tens of KiB) is the shim of one container, like containerd's: the parent
//!   of its first process, and the writer of its log and its exit status. The launcher's fork that has started a
//!   container becomes its keeper, and depends on no other process from then on.
//! * **init** (`keeper/init.rs`) is PID 1 in the container, if requested: it reaps orphans and forwards signals.
//! * A **reaper** (`keeper/reaper.rs`) is the parent of each command that is added to a container without init. It
//!   adopts the command's orphans, so that the main program never gets a child that it has not started.
//!
//! The state of a container is in its run directory (`record.rs`). The caller may be killed at any moment, and its
//! successor finds all containers there, running or ended.
//!
//! # Where to start reading
//!
//! * starting a container, from the caller to the application: [`Runtime::start`] in `runtime.rs`, `plan/mod.rs` (the
//!   interpretation of an OCI spec), `launcher.rs`, `start/mod.rs` (the order of steps), `start/child.rs` (inside the
//!   namespaces), `start/process.rs` (the last steps), `keeper/main.rs`
//! * exec: `exec/mod.rs`; copying files from and to a container: `exec/files.rs`
//! * operations on an existing container: `runtime/container.rs`
//! * graceful stop, and the selection of processes to signal: `stop/mod.rs`, `stop/rules.rs`
//! * freezing containers for a moment: `freeze.rs`
//! * limits, devices and OOM kills: `cgroup/mod.rs`; system call filters: `seccomp/mod.rs`; AppArmor: `apparmor.rs`
//! * mounts from NFS servers, and the end of processes that wait for one: `nfs/mod.rs`
//! * output: written by `keeper/log.rs`, read by the crate `log_files`
//! * kernel features and the alternatives on older kernels: `features.rs`; missing features of this host: `doctor.rs`
//!
//! # Invariants
//!
//! * The plan is complete before anything is changed. Each field of a spec is either applied or refused by name.
//! * No path of an image is ever resolved by name from outside: `start/mounts.rs`.
//! * The caller's executable never enters a container: `start/child.rs` executes a copy of the keeper's program.
//! * A container never outlives its keeper, and never needs the caller. Only without a PID namespace, processes can
//!   remain after the keeper was killed, until the caller asks for the exit record.
//! * The state file exists before the application does; the exit record exists before the keeper ends.
//! * No process can be added to a container before its application was executed, or while it is ending.

mod apparmor;
mod cgroup;
mod doctor;
mod exec;
mod failure;
mod features;
mod frame;
mod freeze;
mod id;
mod keeper;
mod launcher;
mod nfs;
mod plan;
mod process_id;
mod record;
mod request;
mod runtime;
pub mod seccomp;
mod start;
mod stop;
mod sys;

pub use cgroup::{LimitCounts, LimitMeter, Pressure, Statistics, Usage, UsageMeter};
pub use doctor::{Abilities, Check, CheckStatus, abilities, doctor};
pub use failure::{Failure, Step};
pub use freeze::{Freeze, FreezeError};
pub use id::{ContainerId, InvalidId};
pub use nfs::NfsSource;
pub use plan::PlanError;
pub use record::{Ending, ExitRecord};
pub use request::{
    Deadline, ExecRequest, ExecStdio, FileOperation, IDLE_PROGRAM, LogTarget, Rootfs, StartRequest,
    TerminalSize, Trial,
};
pub use runtime::{
    Config, Container, Error, Exec, ExecSignals, ExecStatus, ExitWatch, ForkError, LauncherWatch, Runtime,
    StartError, Started, Status,
};
pub use start::prepare::open_beneath;
pub use stop::{Stop, StopEffect, StopLook};
