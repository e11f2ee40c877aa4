//! The meaning of a project in wharf.
//!
//! The translation has four steps. [`extension`] removes the parts that `x-wharf` leaves out, and [`keys`] reports all
//! keys that have no translation. [`workloads`], [`storage`], [`networks`] and [`images`] make the decisions that
//! concern several services. [`service`] writes a [`draft`] of a manifest for each workload. [`validation`] parses these
//! like any manifest.
//!
//! Invariants: nothing is dropped silently; every message points into a Compose file; every result is a valid manifest;
//! names do not depend on the machine, so that each apply finds the same volumes.
//!
//! Start reading at [`translate`], then [`service::Assembler::documents`].

mod translation;

mod extension;
mod keys;
mod service;
mod validation;
mod workloads;

mod container;
mod environment;
mod health;
mod hooks;
mod images;
mod labels;
mod lifecycle;
mod missing_values;
mod resources;

mod docker_socket;
mod mounts;
mod storage;
mod value_sets;

mod aliases;
mod networks;
mod other_proxies;
mod ports;
mod routes;
mod traefik;

mod concealment;
mod credentials;
mod draft;
mod faults;
mod field;
mod names;
mod quantities;

use manifest::Errors;
use model::Name;

pub use concealment::{CONCEALED_SUFFIX, EXPOSED_HELP, conceal, exposed};
pub use credentials::{is_password, is_secret};
pub use faults::Fault;
pub use keys::keys_manual;
pub use lifecycle::RESTARTS_WITH;
pub use missing_values::MissingValue;
pub use names::{namespace_name, service_name};
pub use storage::{Folders, OwnFolder, Relatives, is_folder_volume};
pub use traefik::{HASHES_SUFFIX, USERS_SUFFIX};
pub use translation::{Build, DataFolder, Dockerfile, LocalSource, NamedVolume, PullLimit, Translation};

use crate::{Files, Node, Project};
use field::{Field, Report};
use networks::Networks;
use service::Assembler;
use workloads::Workloads;

/// The parser of manifests runs only without other errors, so a second round can find more faults. The third has none.
const MAX_ROUNDS: u32 = 3;

/// The facts about the whole project that all parts of the translation read.
struct Context<'a> {
    project: &'a Project,
    /// The project without the parts that `x-wharf` leaves out.
    root: Field<'a>,
    /// The map of the services whose profiles are not active. They may run from an earlier apply, so decisions about
    /// several services include them. Messages about their fields are discarded.
    inactive: Field<'a>,
    namespace: Name,
    files: &'a dyn Files,
    /// Whether the files are for Swarm, which has other defaults than Compose.
    is_stack: bool,
    folders: Option<Folders>,
    workloads: Workloads<'a>,
    networks: Networks<'a>,
    traefik_files: traefik::files::Configuration<'a>,
}

/// Translates a project, or returns all errors at once. The namespace is the project's name, unless one is given.
pub fn translate(
    project: &Project,
    namespace: Option<&Name>,
    files: &dyn Files,
) -> Result<Translation, Errors> {
    let mut root = project.root.clone();
    extension::prune(&mut root);
    let of_files = project.faults.iter().cloned();
    let mut found =
        Vec::from_iter(of_files.map(|(service, key, problem)| (service, key.to_owned(), problem)));
    let (mut first_errors, mut rounds) = (None, 0);
    loop {
        let report = Report::default();
        let errors = match translate_tree(project, (&root, &found), namespace, files, &report) {
            Ok(translation) => return Ok(translation),
            Err(errors) => errors,
        };
        let (rest, further) = faults::separate(&root, &report.into_subjects());
        rounds += 1;
        let first = first_errors.take().unwrap_or(errors);
        let is_final = !project.reading.defers_faults || further.is_empty() || rounds == MAX_ROUNDS;
        if is_final && project.faults.is_empty() {
            return Err(first);
        } else if is_final {
            let of_files = project.faults.iter().map(|(.., problem)| problem);
            return Err(Errors::new(of_files.chain(first.problems()).cloned().collect(), 0));
        }
        (root, first_errors) = (rest, Some(first));
        found.extend(further);
    }
}

/// `pruned` is the project without the parts that `x-wharf` leaves out, and without those of the faults.
fn translate_tree(
    project: &Project,
    (pruned, found): (&Node, &[faults::Found]),
    namespace: Option<&Name>,
    files: &dyn Files,
    report: &Report,
) -> Result<Translation, Errors> {
    let root = Field::root(pruned, report);
    let (discarded, mut inactive) = (Report::default(), project.inactive.clone());
    extension::prune(&mut inactive);
    let inactive = Field::root(&inactive, &discarded);
    check_size(root, inactive);
    report.finish()?;
    keys::check(root);
    let has_chosen_namespace = project.has_chosen_name || namespace.is_some();
    let namespace = namespace.cloned().unwrap_or_else(|| names::label_or_unnamed(&project.name));
    let workloads = Workloads::of(root);
    let networks = Networks::of(root, inactive, &workloads);
    let unpruned = Field::root(&project.root, report);
    let context = Context {
        project,
        root,
        inactive,
        namespace,
        files,
        is_stack: is_stack(project, root),
        folders: Folders::of(root),
        workloads,
        networks,
        traefik_files: traefik::files::Configuration::read(
            unpruned,
            Field::root(&project.inactive, report),
            &project.directory,
            files,
        ),
    };
    let mut assembler = Assembler::new(&context, unpruned);
    let documents = assembler.documents();
    // The parser would also report the consequences of earlier errors.
    let (mut workloads, port_conflicts) = if report.has_errors() {
        Default::default()
    } else {
        validation::parse(&documents, &context, report)
    };
    if let Some(secret) = root.get(extension::KEY).and_then(|own| own.text_at("variables")) {
        for service in workloads.iter_mut().filter_map(model::Declaration::as_service_mut) {
            service.annotations.insert(model::ValueSet::VARIABLES.to_owned(), secret.to_owned());
        }
    }
    extension::inherit_sleep(&context, &mut workloads);
    let concealed = extension::conceal(&context, &mut workloads);
    let Assembler { storage, images, sets, traefik, restarted_unasked, published, .. } = assembler;
    let (data_folders, named_volumes) = storage.origins(&context);
    let missing_values = missing_values::find(&context);
    Ok(Translation {
        warnings: report.finish()?,
        obstacles: report
            .obstacles()
            .iter()
            .map(|(service, problem)| Fault::new(&context, service, "volumes", problem))
            .collect(),
        faults: found
            .iter()
            .map(|(service, key, problem)| Fault::new(&context, service, key, problem))
            .collect(),
        port_conflicts,
        stated_ports: published.stated,
        context: project.context.clone(),
        wrong_context: project.wrong_context.clone(),
        unchosen_override: project.unchosen_override.clone(),
        files: [&project.paths[..], &project.env_files].concat(),
        name: project.name.clone(),
        names: crate::ContainerNames::new(Some(project), &context.namespace),
        directory: project.directory.clone(),
        namespace: context.namespace.clone(),
        private_files: sets.private_files.clone(),
        objects: sets.into_declarations().chain(concealed).chain(workloads).collect(),
        missing_values,
        restarted_unasked,
        limited_pulls: images.limited_pulls(),
        builds: images.builds,
        closed_hosts: traefik.closed_hosts().into_iter().collect(),
        folders: context.folders,
        own_folders: storage.own_folders(&project.directory).collect(),
        home: None,
        data_folders,
        named_volumes,
        sources: storage.sources(&context),
        defined_files: mounts::defined_files(&context),
        file_images: storage.images(&context),
        relatives: storage.relatives(&context),
        inactive: inactive.entries().filter_map(|service| service_name(service.key)).collect(),
        has_chosen_namespace,
        owns_namespace: namespace_name(&project.name).as_ref() == Some(&context.namespace),
    })
}

/// Refuses projects for which the comparison of all pairs of services, or of mounts, would take long.
fn check_size(root: Field<'_>, inactive: Field<'_>) {
    const MAX_SERVICES: usize = 500;
    const MAX_MOUNTS: usize = 4_000;
    let Some(services) = root.get("services") else { return };
    let all = || services.entries().chain(inactive.entries());
    let mounts = all().filter_map(|service| service.node.get("volumes"));
    if all().count() > MAX_SERVICES || mounts.flat_map(Node::items).count() > MAX_MOUNTS {
        let message = format!("the project has more than {MAX_SERVICES} services or {MAX_MOUNTS} mounts");
        services.refuse_key(message, "split it into several projects");
    }
}

/// Keys of `deploy` do not count, because adding one to a Compose file must not change the meaning of its volumes.
fn is_stack(project: &Project, root: Field<'_>) -> bool {
    let names = project.paths.iter().filter_map(|path| path.file_name()?.to_str());
    names.flat_map(|name| name.split(['.', '-', '_'])).any(|word| word == "stack" || word == "swarm")
        || root.map("networks").any(|network| network.text_at("driver") == Some("overlay"))
}
