//! Bind mounts. Absolute paths are those of the nodes. Relative paths belong to the project, which nodes do not have.

use std::{path::Path, rc::Rc};

use model::ValueSetKind;

use super::{Entry, Folders, Local, Mount, OfNode, Shipment, Source, Wanted, host_folders, pins};
use crate::translate::field::Field;
use crate::translate::value_sets::{Content, ContentError};
use crate::translate::{Context, container, docker_socket, names};
use crate::{FileError, FileKind};

/// The values of `x-wharf.as`.
const CHOICES: [&str; 6] = ["volume", "config", "secret", "hostPath", "sharedPath", "none"];

/// The ends of the names of sources that are meant to be files, if they are missing.
const FILE_ENDS: &str = "conf cnf cfg config ini yml yaml toml json xml properties env hcl sh sql js py rb php \
    lua html css txt template pem crt key pub htpasswd vcl db sqlite sqlite3 rdb aof wal";

/// Returns `None` if nothing is mounted.
pub(super) fn read<'a>(
    context: &Context<'a>,
    service: Field<'a>,
    entry: &Entry<'a>,
) -> Option<Mount<'a, Wanted>> {
    let Some(written) = entry.field.get("source") else {
        entry.field.refuse("the bind mount has no `source`", "write the path of the file or folder");
        return None;
    };
    let text =
        container::absolute(written.parsed("a path of Linux", |text| text.starts_with('/').then_some(text))?);
    let path = Path::new(&text).to_path_buf();
    let choice = choice(service, entry);
    if choice == Some("none") {
        return None;
    }
    if docker_socket::is_socket(&text) {
        docker_socket::refuse(service, entry.field);
        let socket = OfNode::HostPath {
            path: text,
            read_only: entry.is_read_only,
            create: false,
            pin: false,
            exclusive: false,
        };
        return Some(entry.with(Wanted::Source(Source::OfNode(socket))));
    }
    let mount = match choice {
        Some("volume") => entry.with(Wanted::Local(Local { path, is_file: false, is_sent: false })),
        Some("config") => values(context, entry, &path, ValueSetKind::Config)?,
        Some("secret") => values(context, entry, &path, ValueSetKind::Secret)?,
        None if is_relative(entry.field, written) && context.folders == Some(Folders::Host) => {
            entry.with(Wanted::Source(host_folders::source(context, service, entry, &text)?))
        }
        None if is_relative(entry.field, written) => {
            warn_about_sources(context, service, entry, &path);
            entry.with(Wanted::Local(Local { is_file: is_file(context, entry, &path)?, path, is_sent: true }))
        }
        Some(_) | None => entry.with(Wanted::Source(host_path(service, entry, &text)?)),
    };
    Some(Mount { is_chosen: choice.is_some(), ..mount })
}

fn values<'a>(
    context: &Context<'a>,
    entry: &Entry<'a>,
    path: &Path,
    kind: ValueSetKind,
) -> Option<Mount<'a, Wanted>> {
    let shown = names::relative(path, &context.project.directory);
    let content = match Content::read(context.files, path, &shown) {
        Ok(content) => content,
        Err(ContentError::NotFound) => Content::default(),
        Err(error) => {
            entry.field.refuse(
                format!("`{shown}` cannot become a {}: {error}", kind.as_str()),
                "remove its entry in `x-wharf.as`",
            );
            return None;
        }
    };
    let (path, files) = (Some(path.to_owned()), Some(Rc::new(Shipment::Values(content))));
    Some(Mount { path, files, ..entry.with(Wanted::Source(Source::Files(Some(kind)))) })
}

/// Whether the path in a map was written relative to the project. The place of the project must not matter.
pub(super) fn is_relative(map: Field<'_>, path: Field<'_>) -> bool {
    map.flag("x-relative").is_some() || path.node.variables().iter().any(|variable| variable.name == "PWD")
}

/// Returns the `x-wharf.as` of a mount, or the entry for its target in that of the service.
fn choice<'a>(service: Field<'a>, mount: &Entry<'a>) -> Option<&'a str> {
    let of_service =
        || service.map("x-wharf.as").find(|entry| container::absolute(entry.key) == mount.target);
    let field = mount.field.get("x-wharf.as").or_else(of_service)?;
    field.parsed("`volume`, `config`, `secret`, `hostPath`, `sharedPath` or `none`", |text| {
        CHOICES.contains(&text).then_some(text)
    })
}

/// Refuses choices that apply to no bind mount.
pub(super) fn check_choices(service: Field<'_>) {
    let is_bind = |mount: &Field<'_>| mount.text_at("type") == Some("bind");
    let targets = service.list("volumes").filter(is_bind).filter_map(|mount| mount.text_at("target"));
    let targets: Vec<String> = targets.map(container::absolute).collect();
    // A named volume can be a path of the node too.
    let choices = service.map("x-wharf.as").filter(|entry| entry.text() != Some("sharedPath"));
    for entry in choices.filter(|entry| !targets.contains(&container::absolute(entry.key))) {
        entry.refuse_key(
            format!("no file or folder is mounted at `{}`", entry.key),
            "write the path in the container",
        );
    }
    for choice in
        service.list("volumes").filter(|mount| !is_bind(mount)).filter_map(|mount| mount.get("x-wharf.as"))
    {
        choice.refuse_key("`as` applies only to mounts of the type `bind`", "");
    }
}

pub(super) fn host_path<'a>(service: Field<'a>, mount: &Entry<'a>, path: &str) -> Option<Source> {
    let field = mount.field;
    if Path::new(&mount.target).starts_with("/proc") {
        let help = "mount it at another path, such as `/host/proc`, or add `pid: host`";
        field.warn(format!("nothing is mounted at `{}`: the container has its own", mount.target), help);
        return None;
    }
    if mount.target == "/dev" && service.flag("privileged").is_none() {
        let help = "`devices` passes single devices, and `privileged: true` allows this mount";
        field.warn("nothing is mounted at `/dev`: the container has its own", help);
        return None;
    }
    let sees_host = service.flag("privileged").is_some() || service.text_at("pid") == Some("host");
    if ["/", "/var", "/var/lib", "/run", "/var/run"].contains(&path) && !sees_host {
        let message = format!("nodes refuse to mount `{path}`, which contains wharf's own files");
        field.warn(
            message,
            "mount a folder inside it, or add `pid: host` to a service that has to see the whole node, which also \
             lets it see and signal the processes of the host",
        );
    }
    if field.text_at("bind.propagation").is_some_and(|mode| !matches!(mode, "private" | "rprivate")) {
        field.warn("later mounts below the path are not propagated between the node and the container", "");
    }
    // Nothing writes to these, and a writable path would make updates stop the old replica first.
    let is_read_only = mount.is_read_only || ["/etc/localtime", "/etc/timezone"].contains(&path);
    let create = field.get("bind.create_host_path").and_then(Field::boolean) == Some(true);
    let pin = !pins::is_of_system(path) && choice(service, mount) != Some("sharedPath");
    Some(Source::OfNode(OfNode::HostPath {
        path: path.to_owned(),
        read_only: is_read_only,
        create,
        pin,
        exclusive: false,
    }))
}

/// Returns whether a path of the project is a file, or is meant to be one. Returns nothing after an error.
fn is_file(context: &Context<'_>, entry: &Entry<'_>, path: &Path) -> Option<bool> {
    let shown = names::relative(path, &context.project.directory);
    match context.files.metadata(path) {
        Ok(metadata) => Some(metadata.kind != FileKind::Folder),
        Err(FileError::NotFound)
            if entry.field.get("bind.create_host_path").and_then(Field::boolean) == Some(false) =>
        {
            entry.field.refuse(
                format!("`{shown}` does not exist"),
                "create it, or remove `create_host_path: false`",
            );
            None
        }
        Err(FileError::NotFound) => {
            let name = shown.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
            // Folders such as `.config` are hidden, and have no extension.
            let end = name.rsplit_once('.').filter(|_| name != ".config").map(|(_, end)| end);
            Some(
                FILE_ENDS.split(' ').any(|it| Some(it) == end)
                    || ["caddyfile", "corefile", "crontab", "htpasswd"].contains(&&*name),
            )
        }
        Err(_) => Some(false),
    }
}

fn warn_about_sources<'a>(context: &Context<'a>, service: Field<'a>, entry: &Entry<'a>, path: &Path) {
    let (shown, target) = (names::relative(path, &context.project.directory), &entry.target);
    let is_source = |sources: &Path| ["", "src", "app"].iter().any(|name| sources.join(name) == path);
    if !entry.is_read_only && service.text_at("build.context").map(Path::new).is_some_and(is_source) {
        entry.field.warn(
            format!("`{shown}` becomes a volume, which hides the built files at `{target}`"),
            format!(
                "to run the files of the image, add `x-wharf: {{ as: {{ {target}: none }} }}` to the service"
            ),
        );
    }
}
