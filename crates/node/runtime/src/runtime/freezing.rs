//! Finds the containers that can write to a directory of the host, and freezes them.

use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::time::Duration;

use super::{Error, Runtime, Status};
use crate::frame::{Body, Request};
use crate::freeze::{Freeze, FreezeError, FreezePlan};
use crate::id::ContainerId;
use crate::plan::{MountKind, MountPlan};
use crate::stop;

/// The longest wait for the processes of a paused container to finish their system calls.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(10);

impl Runtime {
    /// Returns the running containers that mount certain paths of the host, including containers that an earlier agent
    /// process started. `is_meant` also learns whether the mount is writable.
    pub fn running_with(&self, is_meant: impl Fn(&Path, bool) -> bool) -> Result<Vec<ContainerId>, Error> {
        let is_meant = |mount: &MountPlan| {
            let is_writable = mount.set & libc::MOUNT_ATTR_RDONLY == 0;
            matches!(&mount.kind, MountKind::Bind { source, .. } if is_meant(source, is_writable))
        };
        let mut found = Vec::new();
        for container in self.list()? {
            let id = container.id;
            if matches!(container.status, Status::Running { .. })
                && mounts(&self.run_dir(&id)).map_err(|source| Error::of(&id, source))?.iter().any(is_meant)
            {
                found.push(id);
            }
        }
        Ok(found)
    }

    /// Freezes a container without a limit, or thaws it. Stops and kills thaw it too.
    pub fn set_paused(&self, id: &ContainerId, is_paused: bool) -> Result<(), FreezeError> {
        let (groups, failed) = (self.known(id)?.groups, |source| Error::of(id, source));
        if !is_paused {
            return Ok(groups.thaw().map_err(failed)?);
        }
        let freezer = groups.freezer().ok_or_else(|| FreezeError::Unsupported(id.clone()))?;
        let [frozen, _] = freezer.texts();
        fs::write(freezer.control_file(), frozen).map_err(failed)?;
        Freeze::begin(Vec::new(), vec![(id.clone(), freezer)], None, PAUSE_TIMEOUT).map(drop)
    }

    /// Freezes containers with all their processes, for at most `limit`. Returns when none of them runs any more.
    ///
    /// A container can be part of one freeze at a time. One that is being stopped is refused, because the freeze would
    /// use up its grace period. Paused containers stay paused afterwards.
    pub fn freeze(&self, ids: &[ContainerId], limit: Duration) -> Result<Freeze, FreezeError> {
        let (mut groups, mut paused, mut files) = (Vec::new(), Vec::new(), Vec::new());
        for id in ids {
            let freezer = self.known(id)?.groups.freezer();
            let freezer = freezer.ok_or_else(|| FreezeError::Unsupported(id.clone()))?;
            if freezer.is_requested().map_err(|source| Error::of(id, source))? {
                paused.push((id.clone(), freezer));
                continue;
            }
            let file = fs::OpenOptions::new().write(true).open(freezer.control_file());
            files.push(file.map_err(|source| Error::of(id, source))?);
            groups.push((id.clone(), freezer));
        }
        let start = |texts: [&str; 2]| {
            let plan = FreezePlan { limit_ms: limit.as_millis() as u64, texts: texts.map(str::to_owned) };
            self.send(Request::Freeze(plan), Vec::new(), &files.iter().map(AsFd::as_fd).collect::<Vec<_>>())
        };
        let process = groups.first().map(|(_, freezer)| start(freezer.texts())).transpose()?;
        let freeze = Freeze::begin(groups, paused, process, limit)?;
        // A stop that begins after this check thaws the container itself.
        match ids.iter().find(|id| stop::has_begun(&self.run_dir(id))) {
            Some(id) => Err(FreezeError::Stopping(id.clone())),
            None => Ok(freeze),
        }
    }
}

/// Returns the mounts of a container. The plan gets its final name at the end of the start.
fn mounts(run_dir: &Path) -> io::Result<Vec<MountPlan>> {
    for name in ["plan.tmp", "plan"] {
        let bytes = match fs::read(run_dir.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            other => other?,
        };
        // A plan that is still being written belongs to a container without processes.
        if let Ok(Body { request: Request::Start(plan), .. }) = Body::<Request>::decode(&bytes) {
            return Ok(plan.mounts);
        } else if name == "plan" {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "its plan cannot be read"));
        }
    }
    Ok(Vec::new())
}
