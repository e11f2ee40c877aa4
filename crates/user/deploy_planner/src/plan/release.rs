//! The objects that a deploy applies: those of its input, adapted to the cluster. Start at [`Release::adapt`].

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use compose::{MissingValue, Translation};
use model::{
    ImagePolicy, ObjectKey, ReplicaTemplate, Service, ServiceDeclaration, ServiceKey, ServiceSpec,
    listing::first_few,
};

use super::{
    checkouts, earlier_routes, earlier_volumes, file_owners, folders,
    local_data::{self, Import},
    running_mounts, sharing,
};
use crate::{
    Declared, Deployed, Facts, Input, Local, Message, Messages, Options, Origin, Purpose, Refusal,
    deployed::orphan_warning,
    open_ports,
    order::Keys,
    variables::{self, ChangedValues},
};

#[derive(Clone, Debug)]
pub struct Release {
    pub declared: Declared,
    /// The state without the volumes that a step moves, and their users.
    pub before: Deployed,
    pub prune: bool,
    /// The services of inactive profiles, which are not pruned.
    pub inactive: BTreeSet<ObjectKey>,
    /// The application of the project's orphans, which it has again after `wharf down`.
    pub application_of_orphans: Option<String>,
    /// The annotation [`model::Volume::ORIGIN`] of each service of a project.
    pub origins: BTreeMap<ServiceKey, String>,
    /// The services for whose readiness a first deploy does not wait.
    pub only_started: Keys,
    /// The scripts that a later step runs again.
    pub started_later: Keys,
    /// `false` with `--change-mounts`.
    pub keeps_mounts: bool,
    guards_ports: bool,
    missing_values: Vec<MissingValue>,
}

impl Release {
    /// Returns the input with the options that concern its images.
    pub(super) fn new(input: &Input, before: Deployed, options: &Options) -> Release {
        let mut declared = Declared::clone(input);
        for service in declared.services_mut() {
            let spec = &mut service.spec;
            spec.image_policy = options.pull.unwrap_or(spec.image_policy);
            if matches!(options.purpose, Purpose::Run) {
                (spec.depends_on, spec.depends_on_start, spec.depends_on_optional) = Default::default();
            }
        }
        for build in declared.builds_mut() {
            if build.is_reused && options.pull == Some(ImagePolicy::Always) {
                build.options.push("--pull".to_owned());
            }
            if options.no_cache {
                build.options.push("--no-cache".to_owned());
                build.is_always_built = true;
            }
        }
        declared.retain_builds(|_| !options.no_build);
        let of_manifests = input.missing_variables.iter().map(|name| MissingValue::of_variable(name));
        let of_projects = input.projects.iter().flat_map(|project| project.missing_values.clone());
        // A run has its own copies of the secrets.
        let replaces_values = !matches!(options.purpose, Purpose::Run);
        Release {
            missing_values: of_manifests.chain(of_projects).filter(|_| replaces_values).collect(),
            declared,
            before,
            prune: options.prune,
            inactive: BTreeSet::new(),
            application_of_orphans: None,
            origins: BTreeMap::new(),
            only_started: Keys::new(),
            started_later: Keys::new(),
            keeps_mounts: !options.change_mounts,
            guards_ports: false,
        }
    }

    /// Refuses projects that cannot run, and adapts the others to the services and volumes of the cluster.
    pub(super) fn adapt(
        &mut self,
        (input, facts, options): (&Input, &Facts, &Options),
        messages: &mut Messages,
    ) -> Result<Vec<Import>, Refusal> {
        folders::check_choice(&self.declared, facts)?;
        folders::settle(&mut self.declared, facts, &self.before, options.take_over, messages)?;
        let (local, mut imports) = (&facts.local, Vec::new());
        // A run publishes no ports.
        self.guards_ports = !local.is_development && !matches!(options.purpose, Purpose::Run);
        for project in &self.declared.projects {
            let origin = Origin::new(project, input, local);
            messages.last.extend(origin.check(project, (&self.before, local), options.take_over)?);
            check_override(project, local)?;
            messages.first.extend(name_files(project));
            imports.extend(local_data::check(project, (&self.before, local), options, &mut messages.last));
            local_data::check_needed(project, (&self.before, local), &imports)?;
            let key = |name| ObjectKey::Service(ServiceKey { namespace: project.namespace.clone(), name });
            self.inactive.extend(project.inactive.iter().cloned().map(key));
            let annotate =
                |it: &ServiceDeclaration| (it.key.clone(), origin.annotation(project, &it.key.name, local));
            self.origins.extend(project.services().map(annotate));
            let mut orphans = self.before.orphans(project);
            orphans.retain(|orphan| self.declared.service(&orphan.key).is_none());
            self.application_of_orphans =
                orphans.iter().find_map(|it| it.annotations.get(Service::APPLICATION)).cloned();
            messages.last.extend(orphans.iter().filter(|_| !options.prune).map(|it| orphan_warning(&it.key)));
        }
        messages.last.extend(local_data::returning_writers(local));
        self.protect_mounts(local, messages)?;
        messages.last.extend(earlier_routes::adapt(&mut self.declared, &self.before)?);
        sharing::keep_shared(&mut self.declared, &self.before);
        for (project, service) in self.declared.translated_mut() {
            service.commit = local.checkout(project).and_then(|checkout| checkout.commit.clone());
            // As under Docker, `up` starts a service that was scaled to 0.
            let before = self.before.service(&service.key);
            service.keep_replicas &=
                before.is_none_or(|it| it.replicas() > 0 && !service.spec.ends_group_of(&it.spec));
        }
        if !matches!(options.purpose, Purpose::Run) {
            checkouts::create_shared_volumes(&mut self.declared, &self.before, !self.keeps_mounts)?;
        }
        for project in &self.declared.projects {
            local_data::output_notes(project, local).for_each(|note| messages.note(note));
        }
        self.note_new_networks(messages);
        Ok(imports)
    }

    fn protect_mounts(&mut self, local: &Local, messages: &mut Messages) -> Result<(), Refusal> {
        let Release { declared, before, keeps_mounts, .. } = self;
        if *keeps_mounts {
            messages.first.extend(file_owners::keep_deployed(declared, before));
        }
        checkouts::describe(declared, local);
        checkouts::create_data_volumes(declared, before, local);
        let mut findings = earlier_volumes::find(declared, before);
        if *keeps_mounts {
            findings.warnings.extend(running_mounts::keep(declared, before));
        }
        running_mounts::compare(declared, before, local, &mut findings);
        messages.last.extend(findings.warnings);
        if *keeps_mounts { running_mounts::refuse(&findings.losses) } else { Ok(()) }
    }

    /// Docker refuses an external network that does not exist, which reveals a wrong name.
    fn note_new_networks(&self, messages: &mut Messages) {
        let known =
            BTreeSet::from_iter(self.before.services.iter().flat_map(|found| &found.service.spec.networks));
        let wanted =
            BTreeSet::from_iter(self.declared.translated().flat_map(|(_, service)| &service.spec.networks));
        for name in wanted.difference(&known) {
            messages
                .note(format!("the network {name} need not exist; it connects all projects that name it"));
        }
    }

    /// Gives new mounts to the users of their containers where they need it. Only nodes know the users of images, and
    /// only after their build, so this follows the plan.
    pub fn give_files(&mut self, local: &Local, image_has_user: impl Fn(&String) -> bool) -> Vec<Message> {
        file_owners::give_new(&mut self.declared, (&self.before, local), self.keeps_mounts, image_has_user)
    }

    /// Refuses the answer of the servers if it loses values of secrets. It has the running and the new template of each
    /// service.
    pub fn check_values<'a>(
        &self,
        answer: impl Iterator<Item = (&'a ServiceKey, &'a ReplicaTemplate, &'a ReplicaTemplate)>,
        changed: &ChangedValues,
    ) -> Result<(), Refusal> {
        variables::check(&self.missing_values, answer, changed)
    }

    /// Refuses [`open_ports`]. The answer of the servers tells whether the namespace of a service has rules.
    pub fn check_ports(&self, has_namespace_rules: impl Fn(&ServiceKey) -> bool) -> Result<(), Refusal> {
        if self.guards_ports { open_ports::check(&self.declared, has_namespace_rules) } else { Ok(()) }
    }

    /// Refuses the answer of the servers if it takes volumes away. It has the running template and the resolved spec
    /// of each declaration.
    pub fn check_resolved<'a>(
        &self,
        answer: impl Iterator<Item = (&'a ServiceDeclaration, &'a ReplicaTemplate, &'a ServiceSpec)>,
    ) -> Result<(), Refusal> {
        let guarded = answer.filter(|_| self.keeps_mounts);
        let losses = guarded
            .flat_map(|(new, old, resolved)| running_mounts::dropped_image_volumes(new, old, resolved));
        running_mounts::refuse(&Vec::from_iter(losses))
    }
}

/// An override file usually has the settings of a laptop, such as open ports and databases without passwords.
fn check_override(project: &Translation, local: &Local) -> Result<(), Refusal> {
    let Some(file) = &project.unchosen_override else { return Ok(()) };
    let (base, file) = (local.shown(&project.files[0]), local.shown(file));
    let help = format!(
        "leave it out with `-f {base}`, or add `-f {file}` to deploy it; \
         `x-wharf.contexts` keeps that choice in the file"
    );
    Err(Refusal::new(format!("{file} may be meant only for this machine; nothing was changed")).help(help))
}

/// Names the files of a project, because Compose finds some by itself.
fn name_files(project: &Translation) -> Option<Message> {
    let relative = project.files.iter().map(|path| path.strip_prefix(&project.directory).unwrap_or(path));
    let all = first_few(relative.map(Path::display), usize::MAX);
    (project.files.len() > 1).then(|| Message::Plain(format!("files: {all}")))
}
