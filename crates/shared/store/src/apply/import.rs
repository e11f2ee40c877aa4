//! Moves the declarations of a lost cluster into a new one, which keeps its own hosts, CA and tokens.
//!
//! A state can exceed the size of a command, so it arrives in parts. Only the last part has an effect on nodes, and the
//! others can be repeated. The imported volumes are on nodes that the cluster does not have, until their restores end.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    BackupDestination, BackupRecord, BackupSubject, Mode, Name, PauseCause, PlacementRules, Service,
    Timestamp, Trigger, Volume,
};

use super::{Changes, Rejected};
use crate::{Backups, State, Step, earlier::Rule, steps_after_restore};

impl State {
    /// Returns whether two states have the same declarations, nodes and tokens.
    pub fn declares_same(&self, other: &State) -> bool {
        fn summary(state: &State) -> impl PartialEq {
            let services = state.services().map(|it| {
                (
                    &it.key,
                    it.generation,
                    &it.rollout.phase,
                    it.rollout.awaited_run,
                    &it.scripts,
                    &it.maintenance,
                    it.instruction,
                )
            });
            let volumes = state.volumes.iter().map(|it| (&it.key, it.created_at, it.current));
            let certificates = state.routing.certificates().map(|it| &it.issued);
            let lists = (Vec::from_iter(services), Vec::from_iter(volumes), Vec::from_iter(certificates));
            let State {
                value_sets,
                namespaces,
                registry_logins,
                receivers,
                pushed_images,
                oidc,
                routing,
                ..
            } = state;
            (
                lists,
                value_sets,
                namespaces,
                registry_logins,
                receivers,
                pushed_images,
                &oidc.rules,
                (&routing.settings, &routing.blocks),
                Vec::from_iter(routing.kept_zones().map(|it| &it.settings)),
                (
                    Vec::from_iter(state.nodes.keys()),
                    &state.trust,
                    &state.access_tokens,
                    &state.join_tokens,
                    &state.restricted,
                    &oidc.issuers,
                ),
            )
        }
        summary(self) == summary(other)
    }

    /// Divides this state for [`crate::BackupChange::Import`], without the objects of one namespace.
    pub fn import_parts(
        mut self,
        without: &Name,
        destination: BackupDestination,
        records: BTreeMap<BackupSubject, BackupRecord>,
    ) -> Vec<State> {
        for service in self.services.clone().values() {
            if service.deleting_since.is_some() || service.key.namespace == *without {
                self.drop_service(&service.key);
                continue;
            }
            let mut steps = steps_after_restore(&self, service, destination.since);
            // Its deadline would pass during the restore, and a rollback could start an older version on the data.
            let reason = "the cluster was restored during the rollout".to_owned();
            steps.push(Step::Pause { reason, cause: PauseCause::Failure });
            // The plan is based on the present version, and has no rollback, so it is not rejected.
            let _ = self.progress(service.key.clone(), service.version, steps, destination.since);
        }
        self.contents_of(without).value_sets.iter().for_each(|key| self.value_sets.remove(key));
        self.namespaces.remove(without);
        if destination.is_drill {
            self.disarm();
        }
        let mut parts = vec![State { pushed_images: self.pushed_images.clone(), ..State::default() }];
        let mut add = |fill: &dyn Fn(&mut State)| {
            let mut part = State::default();
            fill(&mut part);
            parts.push(part);
        };
        for content in self.value_sets.contents() {
            add(&|part| part.value_sets.insert_content((**content).clone()));
        }
        for key in self.services.keys() {
            add(&|part| {
                self.revisions(key).for_each(|revision| part.add_revision(key, (**revision).clone()))
            });
        }
        let State {
            services,
            namespaces,
            restricted,
            previews,
            registry_logins,
            oidc,
            receivers,
            routing,
            ..
        } = self;
        let mut last = State {
            services,
            namespaces,
            restricted,
            previews,
            registry_logins,
            oidc,
            receivers,
            routing,
            ..State::default()
        };
        self.value_sets.iter().for_each(|set| last.value_sets.put((**set).clone(), None));
        let has_backup = |key: &model::VolumeKey| {
            records.get(&BackupSubject::Volume(key.clone())).is_some_and(|record| !record.was_lost)
        };
        last.volumes.all = self.volumes.all.into_iter().filter(|(key, _)| has_backup(key)).collect();
        let records = records.into_iter().map(|(subject, record)| (subject, Arc::new(record))).collect();
        last.backups = Backups { destination: Some(Arc::new(destination)), records };
        parts.push(last);
        parts
    }

    /// Removes everything by which a drill would act in the name of the real cluster, and the rules about its hosts.
    fn disarm(&mut self) {
        self.receivers.clear();
        self.oidc = Default::default();
        Arc::make_mut(&mut self.routing.settings).nodes.clear();
        for key in self.services.clone().keys() {
            let Some(Service { spec, .. }) = self.service_mut(key) else { continue };
            spec.placement = PlacementRules::default();
            if let Mode::Job(job) = &mut spec.mode
                && let Trigger::Schedule(schedule) = &mut job.trigger
            {
                schedule.is_suspended = true;
            }
        }
    }

    /// Refuses an import into a cluster that has something to lose.
    pub fn check_import(&self) -> Result<(), Rejected> {
        let service = self.services.keys().map(|key| format!("service {key}"));
        let volume = self.volumes.all.keys().map(|key| format!("volume {key}"));
        let mut objects = service.chain(volume).chain(self.value_sets.iter().map(|set| set.key.to_string()));
        objects.next().map_or(Ok(()), |object| Err(Rejected::NotEmpty(object)))
    }

    pub(super) fn import(&mut self, part: &State, at: Timestamp) -> Result<Changes, Rejected> {
        self.check_import()?;
        for image in part.pushed_images.iter() {
            self.pushed_images.put((**image).clone());
        }
        part.value_sets.contents().for_each(|content| self.value_sets.insert_content((**content).clone()));
        part.all_revisions().for_each(|(key, revision)| self.add_revision(key, (**revision).clone()));
        if part.backups.destination.is_none() {
            return Ok(Changes::default());
        }
        let version = self.version;
        for set in part.value_sets.iter() {
            self.value_sets.put(model::ValueSet { version, ..(**set).clone() }, None);
        }
        for (name, namespace) in &part.namespaces {
            self.namespaces
                .insert(name.clone(), Arc::new(model::Namespace { version, ..(**namespace).clone() }));
        }
        part.previews()
            .for_each(|preview| self.put_preview(model::Preview { renewed_at: at, ..preview.clone() }));
        for service in part.services() {
            self.put_service(Service {
                version,
                virtual_address: None,
                last_release: None,
                replaced_exposure: None,
                killed: None,
                ..(**service).clone()
            });
        }
        self.assign_virtual_addresses();
        // Generations derive from the log, and that of this cluster is shorter.
        let generation = model::VolumeGeneration::default();
        for (key, volume) in &part.volumes.all {
            self.volumes
                .all
                .insert(key.clone(), Arc::new(Volume { kept: Vec::new(), generation, ..(**volume).clone() }));
        }
        self.restricted.extend(part.restricted.clone());
        self.registry_logins.extend(part.registry_logins.clone());
        self.oidc.rules.extend(part.oidc.rules.clone());
        self.oidc.issuers.extend(part.oidc.issuers.clone());
        self.receivers.extend(part.receivers.clone());
        self.routing = part.routing.clone();
        self.pause_zones();
        self.backups = part.backups.clone();
        if self.follows(Rule::RecordRecoveryTime)
            && let Some(destination) = &mut self.backups.destination
        {
            Arc::make_mut(destination).recovered_at = Some(at);
        }
        Ok(Changes { services: self.services.keys().cloned().collect(), ..Changes::default() })
    }
}
