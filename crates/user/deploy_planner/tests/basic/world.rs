//! A machine and a cluster in memory, from which the facts of a plan come.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use compose::{FileError, FileKind, Files, LocalFiles, Metadata, Request};
use deploy_planner::{
    Checkout, Deployed, DeployedService, DeployedVolume, Facts, Input, Local, Options, Release, Source,
    checkouts, commits::Running, folders, home::Choice, local_data, running_mounts, variables::ChangedValues,
};
use model::*;

#[derive(Default)]
pub struct World {
    pub folder: PathBuf,
    /// A folder has no text.
    pub files: BTreeMap<PathBuf, Option<String>>,
    pub owner: (u32, u32),
    /// `None` outside of a repository.
    pub remote: Option<String>,
    /// The paths that Git ignores, relative to the project.
    pub ignored: Vec<String>,
    pub commit: Option<Commit>,
    pub running_commit: Option<Running>,
    pub node: Option<Name>,
    pub is_development: bool,
    pub environment: Option<Name>,
    pub context: Option<String>,
    pub docker: Vec<String>,
    pub edited: Vec<PathBuf>,
    pub deployed: Deployed,
    pub shell: BTreeMap<String, String>,
    /// The variables of the shell that come from `--set`.
    pub set: BTreeSet<String>,
    /// The values of the deployed configs and secrets.
    pub values: BTreeMap<ValueSetKey, Values>,
}

impl Files for World {
    fn read(&self, path: &Path, limit: usize) -> Result<Vec<u8>, FileError> {
        let text = self.files.get(path).cloned().flatten().ok_or(FileError::NotFound)?;
        if text.len() > limit { Err(FileError::TooLarge) } else { Ok(text.into()) }
    }

    fn metadata(&self, path: &Path) -> Result<Metadata, FileError> {
        let (kind, mode, size) = match self.files.get(path) {
            Some(Some(text)) => (FileKind::File, 0o644, text.len() as u64),
            _ if self.files.keys().any(|inner| inner.starts_with(path)) => (FileKind::Folder, 0o755, 0),
            _ => return Err(FileError::NotFound),
        };
        Ok(Metadata { kind, mode, owner: self.owner, size })
    }

    fn list(&self, folder: &Path) -> Result<Vec<String>, FileError> {
        let inner = self.files.keys().filter_map(|path| path.strip_prefix(folder).ok()?.iter().next());
        Ok(Vec::from_iter(BTreeSet::from_iter(inner.map(|name| name.to_string_lossy().into_owned()))))
    }

    fn fingerprint(&self, _: &LocalFiles) -> Result<String, FileError> {
        Ok(format!("{:032x}-{}-{}", 1, self.owner.0, self.owner.1))
    }
}

impl World {
    pub fn load(&self) -> Result<Input, manifest::Errors> {
        let context = Some(self.context.clone().unwrap_or_else(|| compose::LOCAL_CONTEXT.to_owned()));
        let project = compose::load(&Request {
            context,
            variables: self.shell.clone(),
            set: self.set.clone(),
            reading: compose::Reading { defers_faults: true, ..Default::default() },
            ..Request::new(&self.folder, self)
        })?;
        let translation = compose::translate(&project, None, self)?;
        let namespace = translation.namespace.clone();
        let mut input = Input::new(Default::default(), vec![translation], namespace);
        input.ignored_namespace.clone_from(&self.environment);
        Ok(input)
    }

    pub fn facts(&self, input: &Input, options: &Options) -> Facts {
        let (project, deployed) = (&input.projects[0], self.deployed.clone());
        let examined = running_mounts::examined_paths(input, &deployed).into_iter();
        let has_project = |folder: &PathBuf| self.files.contains_key(&folder.join("compose.yaml"));
        let sources = checkouts::sources(input, project).into_iter();
        let checkout = Checkout {
            real_path: self.folder.clone(),
            id: volume_names::label(&self.folder.to_string_lossy()),
            remote: self.remote.clone().map(|url| (url, String::new())),
            commit: None,
            sources: sources.map(|(path, _)| (path.to_owned(), self.source(path))).collect(),
        };
        let local = Local {
            node: self.node.clone(),
            is_development: self.is_development,
            working_directory: self.folder.clone(),
            checkouts: [(self.folder.clone(), checkout)].into(),
            files: examined.filter_map(|path| Some((path.clone(), self.metadata(&path).ok()?))).collect(),
            project_folders: deployed.origins().map(|origin| origin.folder).filter(has_project).collect(),
            abandoned_homes: deployed
                .origins()
                .filter_map(|it| it.home)
                .filter(|it| !has_project(it))
                .collect(),
            ..Local::default()
        };
        let (commit, running_commit) = (self.commit.clone(), self.running_commit.clone());
        let mut facts = Facts { deployed, local, commit, running_commit, moves: Vec::new() };
        let has = |word: &str| self.docker.iter().any(|own| own == word);
        let taken = local_data::taken_folders(input, &facts, options).into_iter().filter(|_| has("stopped"));
        facts.local.docker = deploy_planner::Docker {
            filled_folders: local_data::docker_folders(project)
                .map(|it| it.1)
                .filter(|_| has("data"))
                .collect(),
            hides_folders: has("hidden"),
            returning_writers: taken.map(|folder| ("shop-db-1".to_owned(), folder)).collect(),
        };
        if options.up().is_some_and(|up| up.move_data)
            && let Choice::New(home) | Choice::Here(home) =
                folders::choose(project, &facts, &facts.deployed, false)
        {
            facts.moves = folders::moves(project, &facts.deployed, &home);
            facts.moves[0].edited.clone_from(&self.edited);
        }
        facts
    }

    fn source(&self, path: &Path) -> Source {
        let ignored = self.ignored.iter().map(|own| (own, self.folder.join(own)));
        let inside = ignored.filter_map(|(own, whole)| {
            Some((
                own.clone(),
                whole.strip_prefix(path).ok()?.display().to_string(),
                self.metadata(&whole).is_ok(),
            ))
        });
        let (present, absent): (Vec<_>, Vec<_>) = inside.partition(|(.., exists)| *exists);
        Source {
            untracked: present.iter().map(|(own, ..)| own.clone()).collect(),
            untracked_content: self.remote.as_ref().map(|_| present.iter().map(|it| it.1.clone()).collect()),
            folders: vec![".".to_owned()],
            is_ignored: present.iter().any(|(_, inner, _)| inner.is_empty()),
            ignored_absent: absent.into_iter().map(|(_, inner, _)| inner).collect(),
        }
    }

    pub fn changed_values(&self, release: &Release) -> ChangedValues {
        let mut changed = ChangedValues::new();
        for object in &release.declared.manifests.objects {
            if let Declaration::ValueSet(ValueSetDeclaration { key, values: Some(new), .. }) = object {
                let old = self.values.get(key).into_iter().flatten();
                let differing = old.filter(|(name, value)| new.get(*name) != Some(*value));
                changed.extend(differing.map(|(name, _)| (key.clone(), name.clone())));
            }
        }
        changed
    }

    /// Stores a release as the servers would, and creates its volumes.
    pub fn apply(&mut self, release: &Release) {
        self.deployed.now = self.deployed.now + Millis::from_secs(60);
        for object in &release.declared.manifests.objects {
            match object {
                Declaration::Service(service) => self.deploy(service, release.origins.get(&service.key)),
                Declaration::ValueSet(set) => {
                    let keys = set.values.iter().flat_map(|values| values.keys().cloned());
                    self.deployed.value_keys.insert(set.key.clone(), keys.collect());
                    self.values.extend(set.values.clone().map(|values| (set.key.clone(), values)));
                }
                Declaration::Namespace(_) => {}
            }
        }
        self.count_users();
    }

    fn deploy(&mut self, ServiceDeclaration { key, spec, .. }: &ServiceDeclaration, origin: Option<&String>) {
        let (at, number, generation) = (self.deployed.now, RevisionNumber(1), Generation(1));
        let template = &spec.template;
        let service = Service {
            key: key.clone(),
            labels: BTreeMap::new(),
            annotations: origin.map(|text| (Volume::ORIGIN.to_owned(), text.clone())).into_iter().collect(),
            spec: spec.clone().into(),
            generation,
            version: Version(1),
            created_at: at,
            revision: number,
            rollout: Rollout {
                generation,
                from: None,
                to: number,
                started_at: at,
                progressed_at: at,
                available: 1,
                phase: RolloutPhase::Completed { at },
                awaited_run: None,
                stage: None,
            },
            deleting_since: None,
            virtual_address: None,
            runs: Default::default(),
            scripts: None,
            maintenance: None,
            scaled: None,
            instruction: Default::default(),
            resumes: false,
            last_release: None,
            replaced_exposure: None,
            killed: None,
        };
        let revision = Revision {
            number,
            hash: RevisionHash([0; 32]),
            template: template.to_inner().into(),
            generation,
            created_at: at,
            status: RevisionStatus::Stable,
            deploys: Vec::new(),
            exposure: None,
            is_taken_back: false,
        };
        self.deployed.services.retain(|found| found.service.key != *key);
        self.deployed.services.push(DeployedService {
            nodes: Default::default(),
            service,
            revisions: vec![revision],
            has_exited: false,
        });
        for name in template.volumes() {
            let key = VolumeKey { namespace: key.namespace.clone(), name: name.clone(), slot: Slot::FIRST };
            if self.deployed.volumes.iter().any(|found| found.volume.key == key) {
                continue;
            }
            let folder = template.host_folders().find(|folder| folder.volume == name);
            let kind = if folder.is_some() { CopyKind::HostFolder } else { CopyKind::Directory };
            let volume = Volume {
                key,
                current: VolumeCopy { id: CopyId::new(kind, 1), node: NodeId(1) },
                generation: VolumeGeneration(1),
                kept: Vec::new(),
                size: None,
                origin: origin.cloned(),
                exclusive_path: folder.filter(|it| it.exclusive).map(|it| it.path.to_owned()),
                created_at: at,
                data_times: Default::default(),
                membership: None,
            };
            let node = self.node.as_ref().map_or("host-1", Name::as_str).to_owned();
            let (users, shared_by) = Default::default();
            self.deployed.volumes.push(DeployedVolume { volume, node, users, shared_by, used_bytes: None });
        }
    }

    pub fn count_users(&mut self) {
        for found in &mut self.deployed.volumes {
            let all = self.deployed.services.iter().map(|user| &user.service);
            let users = all.filter(|user| user.spec.template.mounts_volume(&found.volume.key.name));
            found.users = users.map(|user| user.key.name.to_string()).collect();
        }
    }
}
