//! Prepares a replica for its start: unpacks images, compiles specs, and creates sandbox and files.

use std::{collections::HashMap, net::Ipv4Addr, sync::Arc, time::Duration};

use image::{Prepared, User};
use model::{Assignment, ContainerSpec, ReplicaId};

use super::{Host, Sandbox, Startable, error::Failure};
use crate::{
    compile::{self, entrypoint},
    containers::loopback,
    core::{self, ActionError},
};

impl Host {
    /// Prepares a replica. Idempotent. `address` is the previous address of the replica, if it had one.
    pub(crate) fn prepare(
        &self,
        assignment: &Assignment,
        address: Option<Ipv4Addr>,
    ) -> Result<core::Prepared, ActionError> {
        let sandbox = self.make_sandbox(assignment, address).map_err(|failure| failure.action_error())?;
        let probe = |container: &ContainerSpec| {
            let startable = sandbox.containers.get(&container.name)?;
            compile::image_probe(startable.image.config.healthcheck.as_ref()?)
        };
        let image_probes = assignment.template.containers().map(probe).collect();
        Ok(core::Prepared { address: sandbox.address, image_probes })
    }

    /// Returns the data for starting the replica's containers. Computes it if this agent does not have it yet.
    pub(super) fn startable(
        &self,
        assignment: &Assignment,
        address: Ipv4Addr,
    ) -> Result<Arc<Sandbox>, ActionError> {
        match self.sandbox(assignment.replica) {
            Some(sandbox) => Ok(sandbox),
            None => self.make_sandbox(assignment, Some(address)).map_err(|failure| failure.action_error()),
        }
    }

    fn make_sandbox(
        &self,
        assignment: &Assignment,
        address: Option<Ipv4Addr>,
    ) -> Result<Arc<Sandbox>, Failure> {
        let replica = assignment.replica;
        self.guard_host_paths(&assignment.template)?;
        let mut images = HashMap::new();
        for container in assignment.template.containers() {
            let image = self.prepare_image(container)?;
            let user = self.user(container, &image)?;
            images.insert(container.name.clone(), (image, user));
        }
        let address = self.choose_address(replica, address)?;
        let mut owners = Vec::new();
        for container in assignment.template.containers() {
            let Some((image, _)) = images.get(&container.name) else { continue };
            owners.append(&mut self.owners_of_mounts(container, image)?);
        }
        let all_users: Vec<&User> = images.values().map(|(_, user)| user).chain(&owners).collect();
        let location = (self.subnet, address);
        let attempt = |trial: &runtime::Trial| self.runtime.attempt(trial);
        let users = self.users.users(attempt, assignment, &all_users, location).map_err(Failure::Users)?;
        let sandbox = self.network.create_sandbox(&replica.to_string(), address)?;
        self.names.add_caller(address, &assignment.service.namespace);
        self.make_log_dir(assignment)?;
        let files = self.write_etc(assignment, address, &users)?;
        let volume_notes = self.create_volumes(assignment, &images)?;
        let mut containers = HashMap::new();
        for container in assignment.template.containers() {
            let Some((image, user)) = images.remove(&container.name) else { continue };
            let mut values = self.container_values(assignment, container, (&image, &user), &users)?;
            self.container_volumes(assignment, container, &mut values)?;
            let spec = compile::compile(&compile::Source {
                assignment,
                container,
                image: &image.config,
                user: &user,
                node: &self.config.name,
                files: &files,
                values: &values,
                network_namespace: &sandbox.netns,
                first_host_id: users.first_id(),
                seccomp: seccomp(container),
            })?;
            let stop_signal = compile::stop_signal(container, &image.config)?;
            let init =
                compile::is_idle(assignment, container) || container.init && !entrypoint::is_init(&spec);
            let ephemeral_storage = container.resources.ephemeral_storage;
            let startable = Startable { spec, init, stop_signal, home: user.home, ephemeral_storage, image };
            containers.insert(container.name.clone(), startable);
        }
        let (service, slot) = (assignment.service.clone(), assignment.slot);
        let stop_grace = Duration::from_millis(assignment.template.stop_grace.0);
        let copies = assignment.volumes.values().copied().collect();
        let ports = loopback::expected_ports(&assignment.template);
        let publishes_ports = assignment.template.ports.iter().any(|port| port.publish.is_some());
        let sandbox = Sandbox {
            service,
            slot,
            address,
            containers,
            stop_grace,
            publishes_ports,
            users,
            copies,
            volume_notes,
            ports,
        };
        let sandbox = Arc::new(sandbox);
        let mut state = self.state();
        state.present.insert(replica);
        state.sandboxes.insert(replica, Arc::clone(&sandbox));
        Ok(sandbox)
    }

    fn choose_address(&self, replica: ReplicaId, address: Option<Ipv4Addr>) -> Result<Ipv4Addr, Failure> {
        let id = replica.to_string();
        if let Some(address) = address.filter(|address| !self.subnet.contains(*address))
            && self.network.sandboxes()?.contains(&(id.clone(), address))
        {
            // The sandbox is in an earlier subnet of the node and keeps its address.
            self.reserve_address(&id, address);
            return Ok(address);
        }
        let addresses = &mut self.state().addresses;
        // The replica gets a new address if the previous one is in use, or outside of the current subnet.
        match address.filter(|address| addresses.reserve(&id, *address).is_ok()) {
            Some(address) => Ok(address),
            None => Ok(addresses.allocate(&id)?),
        }
    }

    fn prepare_image(&self, container: &ContainerSpec) -> Result<Prepared, Failure> {
        let reference = || container.image.reference.clone();
        let name = || container.name.to_string();
        let digest = container.image.digest.as_ref();
        let digest = digest.ok_or_else(|| Failure::NoDigest { container: name(), reference: reference() })?;
        let not_here = || Failure::NotHere { reference: reference(), digest: digest.to_string() };
        let prepared = self.images.prepare(digest);
        prepared.and_then(|image| self.images.check_processor(&image).map(|()| image)).map_err(|source| {
            match source.cause() {
                image::Error::NoSuchImage { .. } => not_here(),
                _ => Failure::Image { container: name(), reference: reference(), source: Box::new(source) },
            }
        })
    }

    /// Resolves the user of the manifest or the image with the files of the image.
    fn user(&self, container: &ContainerSpec, image: &Prepared) -> Result<User, Failure> {
        self.resolve_user(container, image, container.user.as_deref().unwrap_or(&image.config.user))
    }

    /// Resolves a user or the owner of files with the files of the image.
    pub(super) fn resolve_user(
        &self,
        container: &ContainerSpec,
        image: &Prepared,
        user: &str,
    ) -> Result<User, Failure> {
        self.images.user(image, user).map_err(|source| Failure::Image {
            container: container.name.to_string(),
            reference: container.image.reference.clone(),
            source: Box::new(source),
        })
    }
}

fn seccomp(container: &ContainerSpec) -> oci_spec::runtime::LinuxSeccomp {
    let capabilities: Vec<&str> = container.capabilities.effective().into_iter().collect();
    runtime::seccomp::default_profile(&capabilities)
}
