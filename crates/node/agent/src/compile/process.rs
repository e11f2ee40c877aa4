//! The process of a container: command line, environment, user and capabilities.

use std::path::{Path, PathBuf};

use model::{Capabilities, EnvValue};
use oci_spec::{
    OciSpecError,
    runtime::{self as oci, Capability, LinuxCapabilitiesBuilder, ProcessBuilder, UserBuilder},
};

use super::{CompileError, Source, is_idle};

/// The default search path of programs. Images rely on this value of Docker.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(super) fn process(
    source: &Source<'_>,
    argv: Vec<String>,
    capabilities: oci::Capabilities,
) -> Result<oci::Process, OciSpecError> {
    let user = source.user;
    // Without ambient capabilities, other users than root have none after exec. Only the bounding set remains.
    let held = if user.uid == 0 { capabilities.clone() } else { oci::Capabilities::new() };
    let user = UserBuilder::default().uid(user.uid).gid(user.gid).additional_gids(user.groups()).build()?;
    let capabilities = LinuxCapabilitiesBuilder::default()
        .bounding(capabilities)
        .permitted(held.clone())
        .effective(held)
        .inheritable(oci::Capabilities::new())
        .ambient(oci::Capabilities::new())
        .build()?;
    let mut process = ProcessBuilder::default()
        .terminal(source.container.terminal)
        .user(user)
        .args(argv)
        .env(environment(source))
        .cwd(working_dir(source))
        .capabilities(capabilities)
        .rlimits(source.rlimits.clone())
        .no_new_privileges(source.container.no_new_privileges)
        .build()?;
    process.set_oom_score_adj(super::resources::oom_score(&source.container.resources));
    Ok(process)
}

/// Returns the beginning of the command line that comes from the image, and the rest, which comes from the manifest.
pub(crate) fn command_line(
    container: &model::ContainerSpec,
    image: &image::ImageConfig,
) -> (Vec<String>, Vec<String>) {
    match (&container.command, &container.args) {
        (Some(command), args) => (Vec::new(), command.iter().chain(args.iter().flatten()).cloned().collect()),
        (None, Some(args)) => (image.entrypoint.clone(), args.clone()),
        (None, None) => ([image.entrypoint.as_slice(), &image.cmd].concat(), Vec::new()),
    }
}

pub(super) fn argv(source: &Source<'_>) -> Result<Vec<String>, CompileError> {
    let (container, image) = (source.container, source.image);
    if is_idle(source.assignment, container) {
        return Ok(vec![runtime::IDLE_PROGRAM.to_owned()]);
    }
    let (of_image, of_manifest) = command_line(container, image);
    let inserted = source.values.command.insert(&of_manifest);
    let inserted =
        inserted.map_err(|source| CompileError::Command { container: container.name.clone(), source })?;
    let argv = [of_image, inserted].concat();
    if argv.first().is_none_or(String::is_empty) {
        let image = container.image.reference.clone();
        return Err(CompileError::NothingToRun { container: container.name.clone(), image });
    }
    Ok(argv)
}

/// Builds the environment from defaults, image, wharf's own variables and manifest. Later values replace earlier ones
/// of the same name. `HOSTNAME` is only a default, because some images set it to the address that their program binds
/// to.
fn environment(source: &Source<'_>) -> Vec<String> {
    let assignment = source.assignment;
    let ours = [
        ("WHARF_NAMESPACE", assignment.service.namespace.to_string()),
        ("WHARF_NODE", source.node.to_string()),
        ("WHARF_REPLICA", assignment.replica.to_string()),
        ("WHARF_REVISION", assignment.revision.to_string()),
        ("WHARF_SERVICE", assignment.service.name.to_string()),
        ("WHARF_SLOT", assignment.slot.to_string()),
    ];
    let hostname = assignment.hostname();
    let mut environment: Vec<(&str, &str)> =
        vec![("PATH", PATH), ("HOME", &source.user.home), ("HOSTNAME", &hostname)];
    environment.extend(source.container.terminal.then_some(("TERM", "xterm")));
    let image = source.image.env.iter().filter_map(|entry| entry.split_once('='));
    let image = image.filter(|(name, _)| !source.container.unset_env.contains(*name));
    let ours = ours.iter().map(|(name, value)| (*name, value.as_str()));
    let manifest = source.container.env.iter().map(|(name, value)| match value {
        EnvValue::Text(text) => (name.as_str(), text.as_str()),
        EnvValue::Template(_) => (name.as_str(), source.values.env.get(name).map_or("", String::as_str)),
    });
    let of_sets = source.values.env.iter().filter(|(name, _)| !source.container.env.contains_key(*name));
    let of_sets = of_sets.map(|(name, value)| (name.as_str(), value.as_str()));
    for (name, value) in image.chain(of_sets).chain(ours).chain(manifest) {
        match environment.iter_mut().find(|(known, _)| *known == name) {
            Some(entry) => entry.1 = value,
            None => environment.push((name, value)),
        }
    }
    environment.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
}

fn working_dir(source: &Source<'_>) -> PathBuf {
    let image = Some(&source.image.working_dir).filter(|dir| !dir.is_empty());
    let dir = source.container.working_dir.as_ref().or(image).map_or("/", String::as_str);
    // Old image builders wrote relative directories. They start at the root.
    Path::new("/").join(dir)
}

pub(super) fn capabilities(source: &Source<'_>) -> Result<oci::Capabilities, CompileError> {
    let granted: &Capabilities = &source.container.capabilities;
    let parse = |name: &str| {
        name.parse::<Capability>().map_err(|_| CompileError::Capability {
            container: source.container.name.clone(),
            capability: name.to_owned(),
        })
    };
    granted.effective().into_iter().map(parse).collect()
}
