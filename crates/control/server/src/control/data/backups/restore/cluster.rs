//! Plans the recovery of a lost cluster, which needs nothing but reads from the destination.

use std::collections::BTreeMap;

use data_planner::Catalog;
use manager::{Codec, RequestError, StateTooNew, View};
use model::{BackupDestination, BackupSubject, ClusterId, IdSource, Name, listing::first_few, schedule::utc};
use proto::v1::{self, restore_backups_request::Cluster, restore_backups_response::Item};
use raft_log::codec::WireCodec;
use store::{BackupChange, State};
use tonic::Status;
use trust::{
    permissions::DASHBOARD_NAMESPACE,
    seal::{KeyFile, Unlock},
};

use super::Plan;
use crate::{
    control::{
        Control,
        data::backups::{choice, new_destination, newest},
    },
    grpc_errors::{internal, invalid, request_error},
    tasks::blocking,
};

impl Control {
    pub(super) async fn plan_cluster(
        &self,
        view: &View,
        asked: Cluster,
        wanted: &v1::BackupChoice,
        ids: &mut IdSource,
    ) -> Result<Plan, Status> {
        view.state.check_import().map_err(|refusal| request_error(RequestError::Rejected(vec![refusal])))?;
        let mut read_only =
            BackupDestination { is_copy: true, ..new_destination(asked.access.unwrap_or_default())? };
        let key = KeyFile::decode(&read_only.recovery_key.0).map_err(invalid)?;
        read_only.master_key = self.remote(view, &read_only)?.master_key(false).await?;
        self.probe(view, &read_only).await?;
        let remote = self.remote(view, &read_only)?;
        let catalog = remote.catalog().await?;
        let source = source(&catalog, asked.source.as_deref())?;
        let (all, _) = catalog.divide(source, &catalog.lineage_of(source));
        let of_state = newest(choice(&all, wanted), &BackupSubject::State)?;
        let file = remote.read_state(of_state).await?;
        let lost = blocking(move || decrypt(&file, &key)).await??;
        StateTooNew::check(lost.level(), view.state.level()).map_err(invalid)?;

        let mut destination = BackupDestination {
            is_drill: asked.is_drill || view.state.backups().is_drill(),
            is_copy: asked.is_copy,
            lineage: catalog.succession(&all),
            schedule: lost.backups().destination().and_then(|before| before.schedule.clone()),
            ..read_only
        };
        let role = if destination.is_read_only() {
            // It can also restore the later backups of the original.
            destination.lineage.ancestors.insert(source, u64::MAX);
            format!("this cluster makes no backups, and the destination stays with cluster {source}")
        } else {
            format!(
                "this cluster takes over the destination, so cluster {source} makes no more backups; --copy avoids that"
            )
        };

        let recovery = choice(&all, wanted).for_cluster(&lost);
        // The published dashboard would connect to the lost cluster.
        let dashboard = Name::new(DASHBOARD_NAMESPACE).map_err(internal)?;
        let parts =
            lost.clone().import_parts(&dashboard, destination.clone(), recovery.records(&lost, &all, ids));
        let changes = parts.into_iter().map(|part| BackupChange::Import { part: Box::new(part) });
        let mut plan = Plan::new(&recovery, &lost, &all, changes.collect());
        let state = Item { subject: BackupSubject::State.to_string(), backup: Some(of_state.into()) };
        plan.answer.items.insert(0, state);
        plan.answer.notes.extend(other_clusters(&catalog, source));
        let pulled = recovery.needs_registry(&lost).into_iter();
        plan.answer.notes.extend(pulled.map(|name| {
            format!("image {name} has no backup, so its registry must still have the deployed version")
        }));
        let idle = lost.services().filter(|service| destination.is_drill && lost.could_leave_drill(service));
        plan.answer.idle_services = idle.map(|service| service.key.to_string()).collect();
        let services = lost.services().map(|service| &service.key).filter(|key| key.namespace != dashboard);
        plan.answer
            .notes
            .extend([format!("the state has these services and jobs: {}", first_few(services, 20)), role]);
        Ok(plan)
    }
}

/// Returns the cluster whose backups return.
fn source(catalog: &Catalog, named: Option<&str>) -> Result<ClusterId, Status> {
    let writers = catalog.writers();
    let chosen = named.and_then(|id| id.parse().ok()).filter(|id| catalog.made_by(*id).next().is_some());
    let doubt = match (named, &writers[..]) {
        (_, []) => {
            return Err(crate::grpc_errors::refuse(
                v1::Reason::NotFound,
                "there is no backup at the destination; check its address",
            ));
        }
        (None, [only]) => return Ok(*only),
        (None, _) => "several clusters have stored backups here at the same time".to_owned(),
        (Some(id), _) => format!("the destination has no backup of cluster {id:?}"),
    };
    let describe = |cluster: &ClusterId| {
        let first = utc(catalog.made_by(*cluster).next()?.at);
        let last = utc(catalog.made_by(*cluster).next_back()?.at);
        let role = if Some(cluster) == writers.first() { "the youngest cluster" } else { "an older cluster" };
        Some(format!("--cluster {cluster} ({role}, with backups from {first} to {last})"))
    };
    let choices = Vec::from_iter(writers.iter().filter_map(describe)).join(" or ");
    chosen.ok_or_else(|| Status::failed_precondition(format!("{doubt}; add {choices}")))
}

/// Returns a sentence for each other cluster that could be recovered.
fn other_clusters(catalog: &Catalog, source: ClusterId) -> impl Iterator<Item = String> {
    let times = catalog.all().iter().filter_map(|backup| Some((backup.details.cluster?, backup.at)));
    BTreeMap::from_iter(times).into_iter().filter(move |(other, _)| *other != source).map(|(other, last)| {
        format!("--cluster {other} would recover another cluster, whose last backup is from {}", utc(last))
    })
}

fn decrypt(file: &[u8], key: &KeyFile) -> Result<State, Status> {
    let backup = trust::backup::read(file, Unlock::KeyFile(key)).map_err(invalid)?;
    WireCodec.decode_snapshot(&backup.state).map_err(invalid)
}
