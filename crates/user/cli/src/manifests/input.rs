//! The objects of a command, with the work that their Compose projects need on this host.

use std::collections::BTreeSet;

use compose::{Build, LocalFiles, Translation};
use deploy_planner::builds::Wanted;
use manifest::{Errors, Manifests, Problem};
use model::{CLUSTER_REGISTRY, Declaration, ImagePolicy, Name, ObjectKey, ServiceDeclaration, ServiceKey};

use super::same_images;
use crate::{
    args::{Consent, Global, Images, Pull, target::Target},
    exit::Failure,
};

#[derive(Clone, Debug)]
pub struct Input {
    /// All objects, including those of the projects.
    pub manifests: Manifests,
    /// As they were translated, without later changes of their objects.
    pub projects: Vec<Translation>,
    /// The folder of the first project or manifest, whose Git commit a release records.
    pub folder: std::path::PathBuf,
    /// The namespace of services that the command line names without one.
    pub namespace: Name,
    /// `--change-mounts`.
    pub may_change_mounts: bool,
    /// `--take-over`.
    pub may_take_over: bool,
    /// The volumes whose data the command puts into the project's folders before it deploys.
    pub moved_volumes: BTreeSet<Name>,
    pub consent: Consent,
    /// The value of `WHARF_NAMESPACE` without `-n`. It does not select the namespace of a project.
    pub ignored_namespace: Option<Name>,
    /// The images that projects can build, also if their builds are skipped.
    pub buildable: BTreeSet<String>,
    pub stored_variables: Vec<compose::StoredVariables>,
    pub wanted_builds: Wanted,
    /// `--quiet-build`.
    pub hides_builds: bool,
    /// The format in which a deploy prints its release, if that is one for programs.
    pub output: crate::args::Output,
    /// Whether the command ends with its deploy, so that slow work for later deploys can follow that.
    pub defers_first_pushes: bool,
    /// The services for whose readiness a first deploy does not wait.
    pub only_started: BTreeSet<ServiceKey>,
    /// The scripts that the command runs again after the apply.
    pub started_later: BTreeSet<ServiceKey>,
}

/// Whether a choice of services extends to those that they depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependencies {
    Included,
    Omitted,
}

impl Dependencies {
    pub fn included_if(condition: bool) -> Dependencies {
        if condition { Dependencies::Included } else { Dependencies::Omitted }
    }
}

impl Input {
    pub(super) fn new(
        global: &Global,
        mut manifests: Manifests,
        projects: Vec<Translation>,
        namespace: Name,
    ) -> Input {
        for project in projects.iter().rev() {
            manifests.objects.splice(0..0, project.objects.iter().cloned());
            manifests.warnings.splice(0..0, project.warnings.iter().cloned());
        }
        let ignored_namespace =
            global.chosen_namespace().filter(|_| global.named_namespace().is_none()).cloned();
        Input {
            buildable: projects
                .iter()
                .flat_map(|project| &project.builds)
                .map(|build| build.image.clone())
                .collect(),
            folder: projects.first().map_or_else(|| ".".into(), |project| project.directory.clone()),
            stored_variables: Vec::new(),
            wanted_builds: Wanted::All,
            hides_builds: false,
            output: Default::default(),
            defers_first_pushes: false,
            only_started: BTreeSet::new(),
            started_later: BTreeSet::new(),
            manifests,
            projects,
            namespace,
            may_change_mounts: false,
            may_take_over: false,
            moved_volumes: BTreeSet::new(),
            consent: Consent::default(),
            ignored_namespace,
        }
    }

    /// Iterates over the images to build, each with the namespace to which it is pushed.
    pub fn builds(&self) -> impl Iterator<Item = (&Name, &Build)> {
        self.projects
            .iter()
            .flat_map(|project| project.builds.iter().map(|build| (&project.namespace, build)))
    }

    /// Returns the local files that services get as images, by their references.
    pub fn file_images(&self) -> Vec<(&String, &LocalFiles)> {
        let used = self.images();
        self.projects
            .iter()
            .flat_map(|project| &project.file_images)
            .filter(|(image, _)| used.contains(*image))
            .collect()
    }

    /// Iterates over the selected services of projects, each with its project.
    pub fn translated_mut(&mut self) -> impl Iterator<Item = (&Translation, &mut ServiceDeclaration)> {
        let services = self.manifests.objects.iter_mut().filter_map(Declaration::as_service_mut);
        services
            .filter_map(|service| Some((self.projects.iter().find(|it| it.declares(&service.key))?, service)))
    }

    pub fn obstacles(&self) -> Vec<Problem> {
        self.projects.iter().flat_map(|project| project.obstacles.iter().cloned()).collect()
    }

    /// Refuses projects that cannot work on any node.
    pub fn check_obstacles(&self) -> Result<(), Failure> {
        match self.obstacles() {
            none if none.is_empty() => Ok(()),
            obstacles => Err(super::invalid(&Errors::new(obstacles, 0), super::projects::FORMAT)),
        }
    }

    /// Refuses projects whose `x-wharf.contexts` excludes the selected cluster or these files.
    pub fn check_context(&self) -> Result<(), Failure> {
        match self.projects.iter().find_map(|project| project.wrong_context.clone()) {
            Some(problem) => Err(super::invalid(&Errors::new(vec![problem], 0), super::projects::FORMAT)),
            None => Ok(()),
        }
    }

    pub fn pull(&mut self, pull: Pull) {
        for build in self.builds_mut().filter(|build| build.is_reused && pull == Pull::Always) {
            build.options.push("--pull".to_owned());
        }
        for service in self.manifests.objects.iter_mut().filter_map(Declaration::as_service_mut) {
            let policy = &mut service.spec.image_policy;
            *policy = match pull {
                Pull::Policy => *policy,
                Pull::Always => ImagePolicy::Always,
                Pull::Missing => ImagePolicy::Missing,
            };
        }
    }

    /// Makes the services of a namespace run this digest for the name of a built image.
    pub fn use_built(&mut self, namespace: &Name, reference: &str, digest: &model::Digest) {
        let is_foreign = reference.starts_with(CLUSTER_REGISTRY)
            && !reference.starts_with(&format!("{CLUSTER_REGISTRY}/{namespace}/"));
        let services = self.manifests.objects.iter_mut().filter_map(Declaration::as_service_mut);
        for service in services.filter(|service| service.key.namespace == *namespace && !is_foreign) {
            if service.spec.template.images().any(|image| image.reference == reference) {
                service.built.insert(reference.to_owned(), digest.clone());
            }
        }
    }

    pub fn builds_mut(&mut self) -> impl Iterator<Item = &mut Build> {
        self.projects.iter_mut().flat_map(|project| &mut project.builds)
    }

    pub fn skip_builds(&mut self) {
        self.projects.iter_mut().for_each(|project| project.builds.clear());
    }

    /// Sets the images that the command line names, in all containers with the image of the main one.
    pub(super) fn replace_images(&mut self, images: Images) -> Result<(), Failure> {
        let before = self.images();
        for (service, image) in images.images {
            let key = self.declared(&service)?;
            let services = self.manifests.objects.iter_mut().filter_map(Declaration::as_service_mut);
            for manifest in services.filter(|manifest| manifest.key == key) {
                let template = &mut manifest.spec.template;
                let followers = same_images::sharing(template, "main");
                same_images::set_main(&key, template, &image, &followers);
            }
        }
        self.skip_unused_builds(&before);
        Ok(())
    }

    /// Replaces the name of a sidecar, or another name of a service, by the name of that service.
    pub fn resolve_member(&self, target: &mut Target) {
        let owner = self.manifests.services().find(|it| it.spec.is_also_called(&target.service));
        if let Some(owner) = owner.filter(|_| self.declared(target).is_err()) {
            target.service = owner.key.name.clone();
        }
    }

    /// Keeps only these services, with their configs, secrets and volumes.
    pub fn select(&mut self, services: &[Target], dependencies: Dependencies) -> Result<(), Failure> {
        let before = self.images();
        let mut open = services.iter().map(|target| self.declared(target)).collect::<Result<Vec<_>, _>>()?;
        let (mut selected, mut sets, mut volumes) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        while let Some(key) = open.pop() {
            let Some(service) = self.manifests.services().find(|service| service.key == key) else {
                continue;
            };
            if selected.insert(key) {
                for needed in service.spec.required_objects(&service.key.namespace) {
                    match needed {
                        ObjectKey::Service(key) => {
                            open.extend((dependencies == Dependencies::Included).then_some(key))
                        }
                        ObjectKey::ValueSet(key) => drop(sets.insert(key)),
                        ObjectKey::Namespace(_) => {}
                    }
                }
                let template = &service.spec.template;
                volumes.extend(template.volumes().into_iter().chain(template.on_write_volumes()).cloned());
            }
        }
        self.manifests.objects.retain(|object| match object {
            Declaration::Service(service) => selected.contains(&service.key),
            Declaration::ValueSet(set) => sets.contains(&set.key),
            Declaration::Namespace(_) => true,
        });
        for project in &mut self.projects {
            project.data_folders.retain(|folder| volumes.contains(&folder.volume));
            project.named_volumes.retain(|named| volumes.contains(&named.volume));
        }
        self.skip_unused_builds(&before);
        Ok(())
    }

    /// Returns the key of a service, or an error if it is not declared.
    pub fn declared(&self, service: &Target) -> Result<ServiceKey, Failure> {
        let key = service.key(&self.namespace);
        if self.manifests.services().any(|manifest| manifest.key == key) {
            return Ok(key);
        }
        let names = self.manifests.services().map(|manifest| manifest.key.to_string()).collect::<Vec<_>>();
        let failure = Failure::new(format!("the manifests contain no service {key}"));
        let help = (!names.is_empty()).then(|| format!("they contain: {}", names.join(", ")));
        Err(help.into_iter().fold(failure, Failure::help))
    }

    pub fn images(&self) -> BTreeSet<String> {
        let images = self.manifests.services().flat_map(|service| service.spec.template.images());
        images.map(|image| image.reference.clone()).collect()
    }

    /// Removes the builds of those images in `before` that no container needs any more.
    fn skip_unused_builds(&mut self, before: &BTreeSet<String>) {
        let used = self.images();
        self.retain_builds(|build| used.contains(&build.image) || !before.contains(&build.image));
    }

    /// Keeps the wanted builds, and those whose images they build on.
    pub fn retain_builds(&mut self, is_wanted: impl Fn(&Build) -> bool) {
        for project in &mut self.projects {
            let mut kept: Vec<Build> = Vec::new();
            while let Some(build) = project.builds.pop() {
                let mut options = kept.iter().flat_map(|later| &later.options);
                if is_wanted(&build) || options.any(|option| option.ends_with(&build.image)) {
                    kept.insert(0, build);
                }
            }
            project.builds = kept;
        }
    }
}
