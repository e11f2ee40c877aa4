//! Checks the NFS servers of containers before their start.
//!
//! The runtime mounts each directory during the start, which has one of a few permits. A server that is gone is
//! therefore found here, where it delays only its own replicas.

use agent_core::ActionError;
use model::{Name, ReplicaId};
use runtime::{NfsSource, Trial};

use crate::{fault::classify_start, host::Host};

impl Host {
    /// Tries the NFS mounts of one container, or of all. Creates missing directories on the servers. Takes up to ten
    /// seconds for a server that does not answer.
    pub(crate) fn try_nfs(&self, replica: ReplicaId, container: Option<&Name>) -> Result<(), ActionError> {
        let Some(sandbox) = self.sandbox(replica) else { return Ok(()) };
        let containers = sandbox.containers.iter().filter(|(name, _)| container.is_none_or(|of| of == *name));
        let mounts = containers.flat_map(|(_, startable)| startable.spec.mounts().iter().flatten());
        for source in mounts.filter_map(NfsSource::of_oci) {
            self.runtime.attempt(&Trial::Nfs(source)).map_err(|error| classify_start(&error))?;
        }
        Ok(())
    }
}
