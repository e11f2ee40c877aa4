//! The process to execute, for starting a container and for exec.

use oci_spec::runtime::{Capabilities, PosixRlimitType, Process};
use rustix::thread::CapabilitySet;
use serde::{Deserialize, Serialize};

use super::{PlanError, refuse};
use crate::{ExecRequest, ExecStdio};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ProcessPlan {
    pub(crate) argv: Vec<String>,
    pub(crate) env: Vec<String>,
    pub(crate) cwd: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
    pub(crate) umask: u32,
    /// Bit masks of capability numbers. The ambient and inheritable sets are always empty.
    pub(crate) bounding: u64,
    pub(crate) permitted: u64,
    pub(crate) effective: u64,
    pub(crate) rlimits: Vec<Rlimit>,
    pub(crate) no_new_privileges: bool,
    pub(crate) oom_score_adj: Option<i32>,
    /// Whether a seccomp program is sent with the plan.
    pub(crate) seccomp: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rlimit {
    /// The RLIMIT number.
    pub(crate) resource: u32,
    pub(crate) soft: u64,
    pub(crate) hard: u64,
}

impl ProcessPlan {
    pub(crate) fn of(process: &Process, seccomp: bool) -> Result<ProcessPlan, PlanError> {
        refuse(&[
            ("process.commandLine", process.command_line().is_some()),
            ("process.apparmorProfile", process.apparmor_profile().is_some()),
            ("process.selinuxLabel", process.selinux_label().is_some()),
            ("process.ioPriority", process.io_priority().is_some()),
            ("process.scheduler", process.scheduler().is_some()),
            ("process.execCPUAffinity", process.exec_cpu_affinity().is_some()),
            ("process.user.username", process.user().username().is_some()),
        ])?;
        let argv = process.args().clone().unwrap_or_default();
        if argv.first().is_none_or(String::is_empty) {
            return Err(PlanError::new("process.args", "must name a program"));
        }
        let cwd = process.cwd().to_str().unwrap_or_default().to_owned();
        if !cwd.starts_with('/') {
            return Err(PlanError::new("process.cwd", format!("{cwd:?} is not absolute")));
        }
        let env = process.env().clone().unwrap_or_default();
        let texts = argv.iter().chain(&env).chain([&cwd]);
        if let Some(text) = texts.into_iter().find(|text| text.contains('\0')) {
            return Err(PlanError::new("process", format!("{text:?} contains a null byte")));
        }
        let [bounding, permitted, effective] = capabilities(process)?;
        let user = process.user();
        Ok(ProcessPlan {
            argv,
            env,
            cwd,
            uid: user.uid(),
            gid: user.gid(),
            groups: user.additional_gids().clone().unwrap_or_default(),
            umask: user.umask().unwrap_or(0o022),
            bounding,
            permitted,
            effective,
            rlimits: rlimits(process)?,
            no_new_privileges: process.no_new_privileges().unwrap_or(false),
            oom_score_adj: process.oom_score_adj(),
            seccomp,
        })
    }
}

impl ProcessPlan {
    /// Whether the process, or a setuid program that it executes, can become another user.
    pub(crate) fn may_change_user(&self) -> bool {
        self.permitted & CapabilitySet::SETUID.bits() != 0 || !self.no_new_privileges
    }

    /// Returns the plan of a process that is added to a container.
    pub(crate) fn of_exec(request: &ExecRequest) -> Result<ProcessPlan, PlanError> {
        let asked = &request.process;
        let terminal = asked.terminal().unwrap_or(false);
        if terminal && matches!(request.stdio, ExecStdio::Fds { .. }) {
            return Err(PlanError::new("process.terminal", "is asked for, but descriptors are given"));
        }
        if terminal && asked.console_size().is_some() {
            return Err(PlanError::new("process.consoleSize", "is part of the terminal request; remove it"));
        }
        let mut process = ProcessPlan::of(asked, false)?;
        if asked.capabilities().is_none() {
            // All capabilities; the launcher reduces them to those of the container.
            (process.bounding, process.permitted, process.effective) = (u64::MAX, u64::MAX, u64::MAX);
        }
        Ok(process)
    }
}

fn capabilities(process: &Process) -> Result<[u64; 3], PlanError> {
    let Some(given) = process.capabilities() else { return Ok([0; 3]) };
    for (name, set) in [("inheritable", given.inheritable()), ("ambient", given.ambient())] {
        if set.as_ref().is_some_and(|set| !set.is_empty()) {
            let reason =
                "must be empty: it would survive into programs that never asked for it (CVE-2022-27650)";
            return Err(PlanError::new(format!("process.capabilities.{name}"), reason));
        }
    }
    let sets = [mask(given.bounding())?, mask(given.permitted())?, mask(given.effective())?];
    let [bounding, permitted, effective] = sets;
    for (name, set, within, larger) in
        [("permitted", permitted, bounding, "bounding"), ("effective", effective, permitted, "permitted")]
    {
        if set & !within != 0 {
            let name = format!("process.capabilities.{name}");
            return Err(PlanError::new(
                name,
                format!("contains capabilities that {larger} lacks; add them there"),
            ));
        }
    }
    Ok(sets)
}

fn mask(set: &Option<Capabilities>) -> Result<u64, PlanError> {
    let mut mask = 0;
    for capability in set.iter().flatten() {
        let name = capability.to_string();
        let Some(known) = CapabilitySet::from_name(&name) else {
            return Err(PlanError::new("process.capabilities", format!("{name} is unknown")));
        };
        mask |= known.bits();
    }
    Ok(mask)
}

fn rlimits(process: &Process) -> Result<Vec<Rlimit>, PlanError> {
    let mut limits: Vec<Rlimit> = Vec::new();
    for limit in process.rlimits().as_deref().unwrap_or_default() {
        let resource = resource(limit.typ());
        if limit.soft() > limit.hard() || limits.iter().any(|other| other.resource == resource) {
            let reason =
                format!("{} is listed twice, or its soft limit is above its hard limit", limit.typ());
            return Err(PlanError::new("process.rlimits", reason));
        }
        limits.push(Rlimit { resource, soft: limit.soft(), hard: limit.hard() });
    }
    Ok(limits)
}

fn resource(kind: PosixRlimitType) -> u32 {
    match kind {
        PosixRlimitType::RlimitCpu => libc::RLIMIT_CPU,
        PosixRlimitType::RlimitFsize => libc::RLIMIT_FSIZE,
        PosixRlimitType::RlimitData => libc::RLIMIT_DATA,
        PosixRlimitType::RlimitStack => libc::RLIMIT_STACK,
        PosixRlimitType::RlimitCore => libc::RLIMIT_CORE,
        PosixRlimitType::RlimitRss => libc::RLIMIT_RSS,
        PosixRlimitType::RlimitNproc => libc::RLIMIT_NPROC,
        PosixRlimitType::RlimitNofile => libc::RLIMIT_NOFILE,
        PosixRlimitType::RlimitMemlock => libc::RLIMIT_MEMLOCK,
        PosixRlimitType::RlimitAs => libc::RLIMIT_AS,
        PosixRlimitType::RlimitLocks => libc::RLIMIT_LOCKS,
        PosixRlimitType::RlimitSigpending => libc::RLIMIT_SIGPENDING,
        PosixRlimitType::RlimitMsgqueue => libc::RLIMIT_MSGQUEUE,
        PosixRlimitType::RlimitNice => libc::RLIMIT_NICE,
        PosixRlimitType::RlimitRtprio => libc::RLIMIT_RTPRIO,
        PosixRlimitType::RlimitRttime => libc::RLIMIT_RTTIME,
    }
}
