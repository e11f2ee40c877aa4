//! Collects the facts for a plan: those of the cluster here, and those of this machine in [`local`].

use std::collections::BTreeSet;

use client::{
    Client,
    query::{self, StatusQuery},
    status::ServiceView,
    value_sets,
    volumes::{self, VolumeView},
};
use deploy_planner::{
    Deployed, DeployedService, DeployedVolume, Facts, Input, Options, open_ports, running_mounts,
};
use model::Name;

use super::{commits, local};
use crate::{
    exit::Failure,
    this_node::{is_development, this_node},
    verbs::project::{containers, move_data},
};

pub async fn collect(client: &mut Client, input: &Input, options: &Options) -> Result<Facts, Failure> {
    let mut facts = identify(client, input).await?;
    let has_folders = input.projects.iter().any(|project| {
        !project.own_folders.is_empty()
            || project.services().any(|service| service.spec.template.host_folders().next().is_some())
    });
    let writes_to_folders =
        input.projects.iter().any(|it| it.folders.is_none() && !it.data_folders.is_empty());
    if has_folders || writes_to_folders || options.up().is_some_and(|up| up.offers_data) {
        facts.local.node = this_node(client).await?;
    }
    if facts.local.node.is_some() || open_ports::find(input).next().is_some() {
        facts.local.is_development = is_development(client).await?;
    }
    add_value_keys(client, input, &mut facts.deployed).await?;
    local::examine(input, &facts.deployed, &mut facts.local);
    facts.local.docker = local::docker(input, &facts, options).await;
    facts.commit = commits::own(&input.folder, &facts.local);
    if facts.commit.is_some() {
        let services = Vec::from_iter(input.manifests.services().map(|service| service.key.clone()));
        facts.running_commit = commits::running(client, &input.folder, &services).await?.0;
    }
    if options.up().is_some_and(|up| up.move_data) {
        facts.moves = move_data::examine(client, input, &facts, options.take_over).await?;
    }
    Ok(facts)
}

/// Collects only the facts that tell whether the deployed objects are those of the projects.
pub async fn identify(client: &mut Client, input: &Input) -> Result<Facts, Failure> {
    let deployed =
        deployed(client, input.projects.iter().map(|project| &project.namespace).collect()).await?;
    Ok(Facts { local: local::identify(input, &deployed), deployed, ..Facts::default() })
}

pub async fn deployed(client: &mut Client, namespaces: BTreeSet<&Name>) -> Result<Deployed, Failure> {
    let mut all = Deployed::default();
    for namespace in namespaces {
        let status = query::status(client, StatusQuery::namespace(namespace)).await?;
        all.now = status.now;
        let lasting = status.services.into_iter().filter(|found| found.service.deleting_since.is_none());
        all.services.extend(lasting.map(service));
        all.volumes
            .extend(volumes::list_again(client, Some(namespace)).await?.volumes.into_iter().map(volume));
    }
    Ok(all)
}

fn service(found: ServiceView) -> DeployedService {
    let nodes = found.replicas.iter().filter(|it| it.replica.fills_slot()).filter_map(|it| it.replica.node);
    DeployedService {
        nodes: nodes.collect(),
        has_exited: containers::has_exited(&found),
        service: found.service,
        revisions: found.revisions,
    }
}

fn volume(found: VolumeView) -> DeployedVolume {
    let users = found.users().into_iter().map(str::to_owned).collect();
    let VolumeView { volume, node, shared_by, used_bytes, .. } = found;
    DeployedVolume { volume, node, users, shared_by, used_bytes }
}

async fn add_value_keys(client: &mut Client, input: &Input, deployed: &mut Deployed) -> Result<(), Failure> {
    let mounted = running_mounts::mounted_sets(input, deployed);
    for (kind, namespace) in BTreeSet::from_iter(mounted.map(|(set, _)| (set.kind, set.namespace))) {
        for status in value_sets::list(client, kind, Some(&namespace)).await?.sets {
            deployed.value_keys.insert(value_sets::set(&status)?.key, status.sizes.into_keys().collect());
        }
    }
    Ok(())
}
