//! The mounts of a container: `volumes` as [`Storage`] has planned them, `tmpfs`, `configs` and `secrets`.

mod definitions;

use std::collections::BTreeSet;

use model::{
    Name, ValueSetKind,
    value_set::{UNNAMED, folders_of},
};
use serde_json::{Value as Json, json};

use super::draft::Draft;
use super::field::Field;
use super::storage::{self, Mount, Shipment, Source, Storage};
use super::value_sets::{Content, ValueSets};
use super::{Context, container, names, quantities};
use crate::{FileKind, LocalFiles, Metadata};
pub(super) use definitions::defined_name;

pub(super) fn translate<'a>(
    context: &Context<'a>,
    storage: &Storage<'a>,
    sets: &mut ValueSets,
    service: Field<'a>,
    container: &mut Draft<'a>,
) {
    for mount in storage.mounts_of(service.key) {
        files(context, sets, mount).into_iter().for_each(|json| container.add("mounts", json, mount.field));
        let mut json = match &mount.source {
            Source::Volume { name, sub_path } => {
                let mut json = json!({ "volume": name.as_str(), "readOnly": mount.is_read_only, "shared": storage.is_shared(name) });
                if storage.is_on_write(name) {
                    json["onWrite"] = true.into();
                }
                sub_path.iter().for_each(|path| json["subPath"] = path.as_str().into());
                storage.size(name, mount.field).into_iter().for_each(|bytes| json["size"] = bytes.into());
                json
            }
            Source::Files(_) => continue,
            Source::Other(field, value) => {
                let mut json = json!({ *field: value });
                // `volumes_from` can make a mount read-only.
                if mount.is_read_only && *field != "tmpfs" {
                    json[field]["readOnly"] = true.into();
                }
                json
            }
        };
        json["target"] = mount.target.as_str().into();
        container.add("mounts", json, mount.field);
    }
    for (field, text) in service.words("tmpfs") {
        container.add("mounts", tmpfs(field, text), field);
    }
    for (key, kind) in [("configs", ValueSetKind::Config), ("secrets", ValueSetKind::Secret)] {
        for field in service.list(key) {
            let definition = field.text_at("source").and_then(|name| context.root.get(key)?.entry(name));
            let Some(definition) = definition else {
                field.refuse(
                    format!("the {} is not defined", kind.as_str()),
                    format!("add it to the top-level `{key}`"),
                );
                continue;
            };
            if let Some(json) = definitions::defined(context, sets, kind, definition, field) {
                container.add("mounts", json, field);
            }
        }
    }
}

/// Translates an entry such as `/run:size=64m`.
fn tmpfs(field: Field<'_>, text: &str) -> Json {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let size = options.split(',').find_map(|option| quantities::bytes(option.strip_prefix("size=")?));
    let is_kept = |option: &&str| {
        ["", "rw", "exec", "nosuid", "nodev", "mode=1777", "mode=777", "mode=0777"].contains(option)
            || (size.is_some() && option.starts_with("size="))
    };
    let others: Vec<&str> = options.split(',').filter(|option| !is_kept(option)).collect();
    if !others.is_empty() {
        field.warn(
            format!("all users of the container can write to the tmpfs: `{}` is ignored", others.join(",")),
            "",
        );
    }
    json!({ "target": container::absolute(target), "tmpfs": storage::tmpfs(size) })
}

/// Returns the mount with the local files of a bind mount, and declares their config or secret.
fn files(context: &Context<'_>, sets: &mut ValueSets, mount: &Mount<'_>) -> Option<Json> {
    let content = match mount.files.as_deref()? {
        Shipment::Values(content) => content,
        Shipment::Image { reference, .. } => {
            return Some(json!({ "target": mount.target, "image": reference, "subPath": LocalFiles::TOP }));
        }
    };
    let shown = names::relative(mount.path.as_ref()?, &context.project.directory);
    let usual = if content.is_sensitive { ValueSetKind::Secret } else { ValueSetKind::Config };
    let (kind, expects_files) = match &mount.source {
        Source::Files(chosen) => (chosen.unwrap_or(usual), true),
        Source::Volume { name, .. } => (usual, name.as_str().starts_with("file--")),
        Source::Other(..) => return None,
    };
    if content.metadata.is_empty() && expects_files {
        let message = format!("`{shown}` is missing, so a new service gets an empty folder in its place");
        mount.field.warn(message, "add it, or remove its mount");
    }
    let name = match content.values.is_empty() {
        true => sets.name(kind, "nothing", "empty"),
        false => sets.name(kind, &shown, &names::of_path(&shown)),
    };
    sets.declare(kind, &name, Some(content.values.clone()), mount.field, "");
    let mut json = json!({ "target": mount.target, kind.as_str(): name.as_str() });
    add_access(content, &mut json);
    Some(json)
}

/// Gives a mount the owner and the mode of its first file, and lists the entries that differ.
fn add_access(content: &Content, mount: &mut Json) {
    let usual = content.metadata.values().find(|it| it.kind == FileKind::File);
    let describe = |of: &Metadata, json: &mut Json| {
        json["mode"] = format!("0{:03o}", of.mode & 0o777).into();
        owner(of).into_iter().for_each(|owner| json["owner"] = owner.into());
    };
    usual.into_iter().for_each(|usual| describe(usual, mount));
    let with_files: BTreeSet<&str> =
        content.values.keys().flat_map(|key| folders_of(key)).chain([UNNAMED]).collect();
    for (key, found) in &content.metadata {
        let implied_mode = match found.kind {
            FileKind::Folder => with_files.contains(key.as_str()).then_some(0o755),
            FileKind::File | FileKind::Other => usual.map(|it| it.mode),
        };
        if (owner(found), Some(found.mode)) != (usual.and_then(owner), implied_mode) {
            describe(found, &mut mount["access"][if key == UNNAMED { "." } else { key }]);
        }
    }
}

/// Returns `None` for the files of root, which go to the user of the container.
fn owner(Metadata { owner: (uid, gid), .. }: &Metadata) -> Option<String> {
    ((*uid, *gid) != (0, 0)).then(|| format!("{uid}:{gid}"))
}

/// Shares the volumes of a workload's single replica, so that `scale` and `run` get the same data.
pub(super) fn share_with_later_replicas<'a>(storage: &Storage<'a>, origin: Field<'a>, spec: &mut Draft<'a>) {
    let others = ["sidecars", "initContainers"]
        .map(|list| (0..spec.list(list).len()).map(move |at| format!("{list}.{at}.mounts")));
    for list in others.into_iter().flatten().chain(["mounts".to_owned()]) {
        for (index, mount) in spec.list(&list).to_vec().iter().enumerate() {
            if mount["volume"].as_str().is_some_and(|name| storage.is_common(name)) {
                spec.set(&format!("{list}.{index}.shared"), true, origin);
            }
        }
    }
}

fn values_mount(kind: ValueSetKind, name: &Name, content: &Content, mut mode: u32) -> Json {
    let mut json = json!({ kind.as_str(): name.as_str() });
    if content.is_file() && !content.executable.is_empty() {
        mode |= (mode & 0o444) >> 2;
    } else if !content.executable.is_empty() {
        json["executable"] = content.executable.iter().cloned().collect();
    }
    if (kind, mode) != (ValueSetKind::Config, 0o444) {
        json["mode"] = format!("0{mode:03o}").into();
    }
    json
}
