//! Prepares a replica for its start: unpacks images, compiles specs, and creates sandbox and files.

use std::{collections::HashMap, net::Ipv4Addr, path::Path, sync::Arc};

use agent_core::ActionError;
use image::{Prepared, User};
use model::{Assignment, ContainerSpec, ImageRef, Name, ReplicaId};

use crate::{
    compile::{self, entrypoint},
    host::{
        Host, Sandbox, Startable,
        container::{ulimits, users::UserMapping},
        error::Failure,
        networking::host_network,
        paths::{devices, granted_folders, host_paths},
        volumes::Moment,
    },
};

/// The data that the containers of a replica have in common.
struct Shared<'a> {
    assignment: &'a Assignment,
    users: &'a UserMapping,
    files: &'a compile::EtcFiles,
    network_namespace: &'a Path,
}

impl Host {
    /// Prepares a replica. Idempotent. `address` is the previous address of the replica, if it had one.
    pub(crate) fn prepare(
        &self,
        assignment: &Assignment,
        address: Option<Ipv4Addr>,
    ) -> Result<agent_core::Prepared, ActionError> {
        let restriction = assignment.restriction.as_deref();
        granted_folders::check(&assignment.template, restriction).map_err(Failure::from)?;
        // Another node gets the replica if this one lacks a device.
        for container in assignment.template.containers() {
            devices::edits(container, restriction).map_err(Failure::from)?;
        }
        let sandbox = self.make_sandbox(assignment, address)?;
        sandbox.check_users(restriction)?;
        let probe = |container: &ContainerSpec| {
            let startable = sandbox.containers.get(&container.name)?;
            compile::image_probe(startable.image.config.healthcheck.as_ref()?)
        };
        let image_probes = assignment.template.containers().map(probe).collect();
        let main = sandbox.containers.get(&assignment.template.main.name);
        let stop_signal = main.map_or(agent_core::SIGTERM, |main| main.stop_signal);
        Ok(agent_core::Prepared { address: sandbox.address, image_probes, stop_signal })
    }

    /// Returns the data for starting the replica's containers. Computes it if this agent does not have it yet.
    pub(in crate::host) fn startable(
        &self,
        assignment: &Assignment,
        address: Ipv4Addr,
    ) -> Result<Arc<Sandbox>, ActionError> {
        match self.sandbox(assignment.replica) {
            Some(sandbox) => Ok(sandbox),
            None => Ok(self.make_sandbox(assignment, Some(address))?),
        }
    }

    fn make_sandbox(
        &self,
        assignment: &Assignment,
        address: Option<Ipv4Addr>,
    ) -> Result<Arc<Sandbox>, Failure> {
        let (replica, assignment) = (assignment.replica, &*host_network::with_host_name(assignment));
        self.volumes.await_folder_disks(assignment)?;
        self.guard_host_paths(assignment)?;
        let mut images = HashMap::new();
        for container in assignment.template.containers() {
            let image = self.prepare_image(container, &container.image)?;
            self.images.check_processor(&image).map_err(|source| unusable_image(container, source))?;
            let user = self.user(container, &image)?;
            images.insert(container.name.clone(), (image, user));
        }
        host_paths::create(assignment, |name| images.get(name).map(|(_, user)| (user.uid, user.gid)))?;
        let (may_exist, address) = (address.is_some(), self.choose_address(replica, address)?);
        let users = self.map_users(assignment, &images, address)?;
        let sandbox = self.network.create_sandbox(&replica.to_string(), address)?;
        if assignment.restriction.is_some() || may_exist {
            self.apply_restriction(replica, assignment.restriction.as_ref())?;
        }
        if assignment.template.host_network {
            self.connect_host_network(&sandbox, assignment)?;
        }
        self.networking.names.add_caller(address, assignment);
        self.make_log_dir(assignment)?;
        let files = self.write_etc(assignment, address, &users)?;
        self.volumes.create_folder_copies(assignment)?;
        let image_of = |name: &_| images.get(name).map(|(image, user)| (image, (user.uid, user.gid)));
        let mut notes = self.create_volumes(assignment, Moment::Preparation, image_of)?;
        let shared = Shared { assignment, users: &users, files: &files, network_namespace: &sandbox.netns };
        let mut containers = HashMap::new();
        for container in assignment.template.containers() {
            let Some((image, user)) = images.remove(&container.name) else { continue };
            let startable = self.prepare_container(&shared, container, (image, user), &mut notes)?;
            containers.insert(container.name.clone(), Box::new(startable));
        }
        let sandbox = Arc::new(Sandbox {
            service: assignment.service.clone(),
            slot: assignment.slot,
            address,
            containers,
            template: Arc::clone(&assignment.template),
            users,
            copies: assignment.volumes.values().copied().collect(),
            notes,
            volume_notes: Default::default(),
            first_starts: Default::default(),
        });
        let mut state = self.state.lock();
        state.present.insert(replica);
        state.sandboxes.insert(replica, Arc::clone(&sandbox));
        Ok(sandbox)
    }

    fn map_users(
        &self,
        assignment: &Assignment,
        images: &HashMap<Name, (Prepared, User)>,
        address: Ipv4Addr,
    ) -> Result<UserMapping, Failure> {
        let (mut of_mounts, mut of_images) = (Vec::new(), Vec::<u32>::new());
        for container in assignment.template.containers() {
            let Some((image, _)) = images.get(&container.name) else { continue };
            of_mounts.append(&mut self.owners_of_mounts(container, image)?);
            of_images.extend(&image.high_owners);
        }
        let mut users = Vec::from_iter(images.values().map(|(_, user)| user));
        // Such owners may have cost a replica its own ids. Its running containers could not read their secrets any more
        // if it got them now.
        users.extend(of_mounts.iter().filter(|_| self.has_had_host_ids(assignment.replica)));
        let owners = of_mounts.iter().flat_map(|owner| [owner.uid, owner.gid]).chain(of_images).collect();
        let attempt = |trial: &runtime::Trial| self.runtime.attempt(trial);
        self.users.users(attempt, assignment, &users, owners, (self.subnet, address)).map_err(Failure::Users)
    }

    fn prepare_container(
        &self,
        &Shared { assignment, users, files, network_namespace }: &Shared<'_>,
        container: &ContainerSpec,
        (image, user): (Prepared, User),
        notes: &mut Vec<String>,
    ) -> Result<Startable, Failure> {
        let mut values = self.container_values(assignment, container, (&image, &user), users)?;
        let _mounted_images = self.mounted_images(container, &mut values)?;
        let sources = values.mounts.clone().into_iter().collect();
        self.volumes.container_volumes(assignment, container, &mut values)?;
        let mut spec = compile::compile(&compile::Source {
            assignment,
            container,
            image: &image.config,
            user: &user,
            node: &self.config.name,
            files,
            values: &values,
            network_namespace,
            ids: users.ids().as_ref(),
            rlimits: ulimits::grant(container, notes)?,
        })?;
        let device_groups = self.grant_access(&mut spec, assignment, container)?;
        let stop_signal = compile::stop_signal(container, &image.config)?;
        let init = compile::is_idle(assignment, container)
            || container.host.pid
            || container.init && !entrypoint::is_init(&spec);
        let groups = [self.groups(container, &image)?, device_groups].concat();
        Ok(Startable {
            spec,
            init,
            stop_signal,
            command_values: values.command,
            home: user.home,
            groups,
            image,
            _mounted_images,
            files: sources,
        })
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
        let addresses = &mut self.state.lock().addresses;
        // The replica gets a new address if the previous one is in use, or outside of the current subnet.
        match address.filter(|address| addresses.reserve(&id, *address).is_ok()) {
            Some(address) => Ok(address),
            None => Ok(addresses.allocate(&id)?),
        }
    }

    pub(in crate::host) fn prepare_image(
        &self,
        container: &ContainerSpec,
        image: &ImageRef,
    ) -> Result<Prepared, Failure> {
        let reference = || image.reference.clone();
        let name = || container.name.to_string();
        let digest = image.digest.as_ref();
        let digest = digest.ok_or_else(|| Failure::NoDigest { container: name(), reference: reference() })?;
        let not_here = || Failure::NotHere { reference: reference(), digest: digest.to_string() };
        self.images.prepare(digest).map_err(|source| match source {
            image::Error::NoSuchImage { .. } => not_here(),
            _ => Failure::Image { container: name(), reference: reference(), source: Box::new(source) },
        })
    }

    /// Resolves the user of the manifest or the image with the files of the image.
    fn user(&self, container: &ContainerSpec, image: &Prepared) -> Result<User, Failure> {
        let user =
            self.resolve_user(container, image, container.user.as_deref().unwrap_or(&image.config.user))?;
        Ok(user.with_groups(&self.groups(container, image)?))
    }

    fn groups(&self, container: &ContainerSpec, image: &Prepared) -> Result<Vec<u32>, Failure> {
        self.images.groups(image, &container.groups).map_err(|source| unusable_image(container, source))
    }

    /// Resolves a user or the owner of files with the files of the image.
    pub(in crate::host) fn resolve_user(
        &self,
        container: &ContainerSpec,
        image: &Prepared,
        user: &str,
    ) -> Result<User, Failure> {
        self.images.user(image, user).map_err(|source| unusable_image(container, source))
    }
}

fn unusable_image(container: &ContainerSpec, source: image::Error) -> Failure {
    let reference = container.image.reference.clone();
    Failure::Image { container: container.name.to_string(), reference, source: Box::new(source) }
}
