//! The questions of a first `up` on a terminal about the data beside the Compose file. Scripts get notes instead.

use std::path::Path;

use client::Client;
use deploy_planner::home::with_setting;
use model::{FeatureLevel, Node, Slot, VolumeKey};
use serde_yaml::Value;

use crate::{
    exit::{Failure, OrFail as _},
    local_docker,
    manifests::Input,
    output::say,
    this_node::this_node,
    verbs::{
        confirm::{agrees, confirm_danger, is_asked},
        data::volume::import::{self, Present},
        deploy::apply::{self, Deployed, Ownership, local_data},
    },
};

/// Offers `folders: host` on a host of the cluster. Returns whether the Compose file has changed.
pub(super) async fn offer_folders(client: &mut Client, input: &Input) -> Result<bool, Failure> {
    let [project] = &input.projects[..] else { return Ok(false) };
    let has_choice = project.folders.is_none() && project.sources.values().any(|source| !source.is_chosen);
    let Some(file) = project.files.first().filter(|_| has_choice && is_asked(input.consent)) else {
        return Ok(false);
    };
    let Some(node) = this_node(client).await? else { return Ok(false) };
    let deployed = Deployed::read(client, &input.projects).await?;
    let is_first = project.services().all(|service| deployed.service(&service.key).is_none())
        && deployed.volumes_in(&project.namespace).next().is_none();
    // The file would also change the project in its own namespace.
    if !is_first
        || !project.owns_namespace
        || client::levels::server_level(client).await? < FeatureLevel::EXCLUSIVE_FOLDERS
    {
        return Ok(false);
    }
    let shown = local_data::shown(file);
    let question = format!(
        "By default, containers get copies of the mounted files, and write to volumes of the cluster.\n\
         They can also use the real folders of this project, as under Docker. Those services then stay on {node},\n\
         and `git clean` here deletes their data.\n\
         Use the real folders, and add `x-wharf: {{folders: host}}` to {shown}?"
    );
    if !agrees(&question)? {
        return Ok(false);
    }
    let edited = edited(file).ok_or_else(|| {
        Failure::new(format!("cannot add the setting to {shown}; nothing was changed"))
            .help("add `folders: host` to the top-level `x-wharf`, and repeat the command")
    })?;
    std::fs::write(file, edited).or_cannot("write", file)?;
    say(format_args!("added `folders: host` to {shown}"));
    Ok(true)
}

/// Returns the text of a file with the setting, unless that would change anything else.
fn edited(file: &Path) -> Option<String> {
    let before = std::fs::read_to_string(file).ok()?;
    let after = with_setting(&before);
    let mut expected: Value = serde_yaml::from_str(&before).ok()?;
    expected["x-wharf"]["folders"] = "host".into();
    (serde_yaml::from_str::<Value>(&after).ok()? == expected).then_some(after)
}

/// Offers to fill new volumes with the local data that deploys do not send, such as the files of a database.
pub(super) async fn offer_imports(
    client: &mut Client,
    input: &Input,
    ownership: &Ownership,
) -> Result<(), Failure> {
    let ([project], true) = (&input.projects[..], is_asked(input.consent)) else { return Ok(()) };
    let deployed = Deployed::read(client, &input.projects).await?;
    let importable = local_data::importable(project, &deployed);
    if !importable.is_empty() {
        // After a refused deploy, the next `up` would start with an import that has become stale.
        apply::preview(client, input.clone(), ownership).await?;
    }
    for (name, folder) in importable {
        let key = VolumeKey { namespace: project.namespace.clone(), name: name.clone(), slot: Slot::FIRST };
        let shown = local_data::shown(&folder);
        let labels = local_data::required_labels(project, name);
        let node = match labels.get(Node::NAME_LABEL) {
            None if !project.own_folders.is_empty() => this_node(client).await?.map(|node| node.to_string()),
            named => named.map(|node| (*node).clone()),
        };
        let question = format!(
            "{shown} has data that a deploy does not send. Nothing may write to it now: `docker compose down`.\n\
             Import it into the new volume {key}?"
        );
        if (node.is_some() || labels.is_empty()) && agrees(&question)? {
            if local_docker::runs_project(&project.name).await {
                return Err(Failure::new(format!(
                    "cannot import {shown} while Docker runs the project {}",
                    project.name
                ))
                .help("run `docker compose down`, and repeat the command"));
            }
            import::run(client, &key, &folder, node, Present::Refuse).await?;
        } else {
            let command = local_data::import_command(project, name, &shown);
            confirm_danger(
                input.consent,
                &format!("The volume {key} starts empty, unless you first run `{command}`."),
            )?;
        }
    }
    Ok(())
}
