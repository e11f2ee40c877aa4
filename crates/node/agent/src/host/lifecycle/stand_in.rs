//! Containers without a program, through which `wharf cp` reaches the files of a container that does not run.
//!
//! A stand-in has the mounts, namespaces and limits of its container, so a copy is confined as in a running one. It is
//! the attempt [`KEPT_ATTEMPT`], and writes to the snapshot that the next attempt takes over. The core never learns of
//! it, because it would discard that snapshot.

use std::net::Ipv4Addr;

use agent_core::{ActionError, ContainerId};
use error_chain::chain;
use model::Assignment;
use runtime::{LogTarget, Rootfs, StartRequest};

use super::run::{KEPT_ATTEMPT, LOG_BYTES};
use crate::{
    fault::node_error,
    host::{Host, runtime_id},
};

const EXIT_TIMEOUT_MS: u64 = 10_000;

impl Host {
    pub(crate) fn start_stand_in(
        &self,
        id: &ContainerId,
        assignment: &Assignment,
        address: Ipv4Addr,
    ) -> Result<(), ActionError> {
        assert_eq!(id.attempt, KEPT_ATTEMPT);
        let sandbox = self.startable(assignment, address)?;
        let _copies = self.prepare_start(assignment, address, &sandbox)?;
        let startable = sandbox.container(&id.container).map_err(ActionError::of_replica)?;
        let mut spec = self.spec_for_start(&startable.spec, assignment, &id.container)?;
        if let Some(process) = spec.process_mut() {
            process.set_args(Some(vec![runtime::IDLE_PROGRAM.to_owned()]));
        }
        self.keep_all_files(|of| (of.replica, &of.container) == (id.replica, &id.container))
            .map_err(|error| node_error(&*error))?;
        let name = id.to_string();
        let snapshot = self
            .images
            .continue_snapshot(&name, &startable.image.config.volumes, &name)
            .map_err(|error| node_error(&error))?;
        self.images.make_volumes(&name, &startable.image).map_err(|error| node_error(&error))?;
        let lowers = [&startable.image.layers[..], &[self.config.skeleton_dir()]].concat();
        let path = self.etc_dir(id.replica).join("stand-in.log");
        let request = StartRequest {
            id: runtime_id(id).map_err(|error| node_error(&error))?,
            spec,
            rootfs: Rootfs::Overlay { lowers, upper: snapshot.upper, work: snapshot.work, is_kept: true },
            log: LogTarget { path, max_bytes: LOG_BYTES, max_files: 1, is_exact: false },
            deadline: None,
            init: true,
            open_input: false,
        };
        self.runtime.start(&request).map(drop).map_err(|error| node_error(&error))
    }

    /// Ends a stand-in with its copies, and keeps its files. The remains of a failure are removed with the replica.
    pub(crate) fn remove_stand_in(&self, id: &ContainerId) {
        let remove = || -> Result<(), Box<dyn std::error::Error>> {
            let id = runtime_id(id)?;
            self.runtime.kill(&id)?;
            self.runtime.watch(&id)?.wait(EXIT_TIMEOUT_MS)?;
            Ok(self.runtime.delete(&id)?)
        };
        if let Err(error) = remove() {
            tracing::warn!(%id, error = chain(&*error), "cannot remove the container of a copy");
        }
    }
}
