//! A scripted server of the control plane, on a real socket.

use std::{
    path::{Path, PathBuf},
    pin::Pin,
    sync::{Arc, Mutex, Weak},
};

use model::{
    Generation, Name, RevisionNumber, Rollout, RolloutPhase, Service, ServiceKey, Slot, Timestamp,
    Unplaceable, Version, WaitingOn, verdict,
};
use proto::v1::{self, control_server::ControlServer, image_registry_server::ImageRegistryServer};
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio_stream::{Stream, wrappers::UnixListenerStream};
use tonic::{Request, Response, Status, Streaming};

/// The state of the server and its answers.
#[derive(Clone, Debug, Default)]
pub struct Script {
    pub services: Vec<v1::ServiceStatus>,
    /// If present, all changes are refused with this status.
    pub refuses: Option<Status>,
    /// How many times all watches have been broken.
    pub breaks: usize,
    pub volumes: Vec<v1::VolumeStatus>,
    pub lines: Vec<v1::LogLine>,
    pub has_sent_logs: bool,
    pub events: Vec<v1::Event>,
    /// The generations that services get before the next applies, each with a new version.
    pub changes: Vec<u64>,
    /// The services of the last apply.
    pub applied: Vec<v1::ServiceDeclaration>,
    /// The next answers about routes; the last one is repeated. Without any, the server does not know the call.
    pub routes: Vec<v1::ListRoutesResponse>,
    /// The same for overviews.
    pub overviews: Vec<v1::GetOverviewResponse>,
    /// The same for backups.
    pub backups: Vec<v1::GetBackupsResponse>,
}

/// A running server, until [`Fake::stop`].
pub struct Fake {
    folder: TempDir,
    runtime: tokio::runtime::Runtime,
    script: Arc<Mutex<Script>>,
    changed: tokio::sync::watch::Sender<()>,
    /// Cloned for each watch that has received a status.
    watching: Arc<()>,
}

impl Fake {
    pub fn start(script: Script) -> Fake {
        Fake::start_in(tempfile::tempdir().expect("a folder"), script)
    }

    /// Closes all connections, and starts a new server on the same socket.
    pub fn restart(self) -> Fake {
        self.restart_after(|_| {})
    }

    /// Like [`Fake::restart`]. Calls `outage` while no server listens.
    pub fn restart_after(self, outage: impl FnOnce(&mut Script)) -> Fake {
        let Fake { folder, runtime, script, .. } = self;
        runtime.shutdown_background();
        std::fs::remove_file(folder.path().join("wharf.sock")).expect("a socket");
        let mut script = script.lock().expect("the script").clone();
        outage(&mut script);
        Fake::start_in(folder, script)
    }

    fn start_in(folder: TempDir, script: Script) -> Fake {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let script = Arc::new(Mutex::new(script));
        let (changed, changes) = tokio::sync::watch::channel(());
        let watching = Arc::new(());
        let control = Control { script: script.clone(), changes, watching: Arc::downgrade(&watching) };
        let socket = folder.path().join("wharf.sock");
        let _entered = runtime.enter();
        let listener = UnixListener::bind(&socket).expect("a socket");
        let server = tonic::transport::Server::builder().add_service(ControlServer::new(control));
        let server = server.add_service(ImageRegistryServer::new(Images));
        runtime.spawn(server.serve_with_incoming(UnixListenerStream::new(listener)));
        drop(_entered);
        Fake { folder, runtime, script, changed, watching }
    }

    pub fn socket(&self) -> PathBuf {
        self.folder.path().join("wharf.sock")
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Replaces the services, and notifies all watches.
    pub fn now(&self, services: Vec<v1::ServiceStatus>) {
        self.script.lock().expect("the script").services = services;
        // Fails only if there are no watches.
        let _ = self.changed.send(());
    }

    /// Breaks all watches in the way in which a follower does after the loss of the leader.
    pub fn break_watches(&self) {
        self.script.lock().expect("the script").breaks += 1;
        let _ = self.changed.send(());
    }

    pub fn last_applied(&self) -> v1::ServiceDeclaration {
        self.script.lock().expect("the script").applied.last().expect("an applied service").clone()
    }

    /// The number of watches that have received a status.
    pub fn watchers(&self) -> usize {
        Arc::strong_count(&self.watching) - 1
    }

    pub fn stop(self) {
        self.runtime.shutdown_background();
    }
}

struct Control {
    script: Arc<Mutex<Script>>,
    changes: tokio::sync::watch::Receiver<()>,
    watching: Weak<()>,
}

type Answer<T> = Result<Response<T>, Status>;
type Outbound<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Takes the first of the answers, but repeats the last one. Without any, the server does not know the call.
fn next_answer<T: Clone>(answers: &mut Vec<T>) -> Answer<T> {
    match answers.as_slice() {
        [] => Err(Status::unimplemented("")),
        [last] => Ok(Response::new(last.clone())),
        _ => Ok(Response::new(answers.remove(0))),
    }
}

impl Control {
    fn script(&self) -> Script {
        self.script.lock().expect("the script").clone()
    }

    fn may_change(&self) -> Result<(), Status> {
        self.script().refuses.map_or(Ok(()), Err)
    }

    fn check_versions(&self, request: &v1::ApplyRequest) -> Result<(), Status> {
        let mut script = self.script.lock().expect("the script");
        let generation = script.changes.pop();
        for service in script.services.iter_mut().filter_map(|found| found.service.as_mut()) {
            if let Some(generation) = generation {
                service.generation = generation;
                service.version += 1;
            }
            let mut expected = request.services.iter().filter_map(|declared| declared.expects_version);
            if expected.any(|version| version != service.version) {
                return Err(proto::reason::refuse(v1::Reason::Conflict, "service web was changed meanwhile"));
            }
        }
        Ok(())
    }
}

/// Adds the judgement of a leader.
fn judged(found: &v1::ServiceStatus) -> v1::ServiceStatus {
    let service = found.service.clone().and_then(|service| Service::try_from(service).ok());
    let doubt = found.waiting_on.iter().find_map(|waiting| {
        let WaitingOn::Placement { reason, .. } = waiting.waiting_on.clone()?.try_into().ok()? else {
            return None;
        };
        let failure = verdict::Reason::NoNode.with(format!("cannot be scheduled: {reason}"));
        Some(verdict::Doubt { failure, patience: model::Millis::from_secs(10), arose_at: None })
    });
    let verdict = service.as_ref().map(orchestrator::verdict_of_rollout).unwrap_or_default();
    let judgement = verdict::Judgement { verdict, doubt, serves: found.available > 0 };
    v1::ServiceStatus { judgement: Some((&judgement).into()), ..found.clone() }
}

fn status(script: &Script, request: &v1::StatusRequest) -> v1::StatusResponse {
    use v1::status_request::Services;
    let takes = |found: &&v1::ServiceStatus| {
        let key = found.service.as_ref().and_then(|service| service.key.clone()).unwrap_or_default();
        match &request.services {
            None => false,
            Some(Services::All(_)) => true,
            Some(Services::Namespace(namespace)) => key.namespace == *namespace,
            Some(Services::Named(named)) => named.keys.contains(&key),
        }
    };
    v1::StatusResponse {
        services: script.services.iter().filter(takes).map(judged).collect(),
        events: if request.events { script.events.clone() } else { Vec::new() },
        now_unix_ms: 100_000,
        ..v1::StatusResponse::default()
    }
}

#[tonic::async_trait]
impl v1::control_server::Control for Control {
    type WatchStream = Outbound<v1::StatusResponse>;
    type LogsStream = Outbound<v1::LogLine>;
    type ExecStream = Outbound<v1::ExecOutput>;
    type BackupVolumeStream = Outbound<v1::BackupVolumeResponse>;

    async fn pull_image(&self, _: Request<v1::PullImageRequest>) -> Answer<v1::PullImageResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn list_volumes(&self, _: Request<v1::ListVolumesRequest>) -> Answer<v1::ListVolumesResponse> {
        Ok(Response::new(v1::ListVolumesResponse { volumes: self.script().volumes, ..Default::default() }))
    }

    async fn clear_namespace(
        &self,
        _: Request<v1::ClearNamespaceRequest>,
    ) -> Answer<v1::ClearNamespaceResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn check_edits(&self, _: Request<v1::CheckEditsRequest>) -> Answer<v1::VolumeFiles> {
        Ok(Response::new(v1::VolumeFiles::default()))
    }

    async fn move_volume(&self, _: Request<v1::MoveVolumeRequest>) -> Answer<v1::MoveVolumeResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn change_volume(&self, _: Request<v1::ChangeVolumeRequest>) -> Answer<v1::ChangeVolumeResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn remove_volume(&self, _: Request<v1::RemoveVolumeRequest>) -> Answer<v1::RemoveVolumeResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn backup_volume(&self, _: Request<v1::BackupVolumeRequest>) -> Answer<Self::BackupVolumeStream> {
        Err(Status::unimplemented("not here"))
    }

    async fn restore_volume(
        &self,
        _: Request<Streaming<v1::RestoreVolumeRequest>>,
    ) -> Answer<v1::RestoreVolumeResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn list_value_sets(
        &self,
        _: Request<v1::ListValueSetsRequest>,
    ) -> Answer<v1::ListValueSetsResponse> {
        Ok(Response::new(v1::ListValueSetsResponse::default()))
    }

    async fn list_namespaces(
        &self,
        _: Request<v1::ListNamespacesRequest>,
    ) -> Answer<v1::ListNamespacesResponse> {
        let services = self.script().services;
        let keys = services.into_iter().filter_map(|found| found.service?.key);
        let status = |key: v1::ServiceKey| v1::NamespaceStatus { name: key.namespace, ..Default::default() };
        let namespaces = keys.map(status).collect();
        Ok(Response::new(v1::ListNamespacesResponse { namespaces, ..Default::default() }))
    }

    async fn read_secret(&self, _: Request<v1::ReadSecretRequest>) -> Answer<v1::ReadSecretResponse> {
        Err(Status::unimplemented("no secrets here"))
    }

    async fn measure(&self, _: Request<v1::MeasureRequest>) -> Answer<v1::MeasureResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn apply(&self, request: Request<v1::ApplyRequest>) -> Answer<v1::ApplyResponse> {
        self.may_change()?;
        let request = request.into_inner();
        self.check_versions(&request)?;
        self.script.lock().expect("the script").applied.clone_from(&request.services);
        let result = |declared: v1::ServiceDeclaration| v1::ApplyResult {
            service: declared.service,
            outcome: v1::apply_result::Outcome::Created.into(),
            generation: 2,
            revision: 2,
            rollout: true,
            previous: None,
            resolved: declared.spec,
            ..v1::ApplyResult::default()
        };
        let results = request.services.into_iter().map(result).collect();
        let created = |declared: v1::ValueSetDeclaration| v1::ValueSetResult {
            set: declared.set,
            outcome: v1::apply_result::Outcome::Created.into(),
            ..v1::ValueSetResult::default()
        };
        let value_sets = request.value_sets.into_iter().map(created).collect();
        Ok(Response::new(v1::ApplyResponse { results, value_sets, ..Default::default() }))
    }

    async fn delete(&self, _: Request<v1::DeleteRequest>) -> Answer<v1::DeleteResponse> {
        self.may_change()?;
        Ok(Response::new(v1::DeleteResponse {}))
    }

    async fn scale(&self, _: Request<v1::ScaleRequest>) -> Answer<v1::ScaleResponse> {
        self.may_change()?;
        Ok(Response::new(v1::ScaleResponse {
            generation: 2,
            revision: 2,
            previous_replicas: 1,
            paused_revision: None,
        }))
    }

    async fn undo(&self, _: Request<v1::UndoRequest>) -> Answer<v1::UndoResponse> {
        self.may_change()?;
        Ok(Response::new(v1::UndoResponse { generation: 2, revision: 2, ..Default::default() }))
    }

    async fn restart(&self, _: Request<v1::RestartRequest>) -> Answer<v1::RestartResponse> {
        self.may_change()?;
        Ok(Response::new(v1::RestartResponse { generation: 2, revision: 2, paused_revision: None }))
    }

    async fn pause(&self, _: Request<v1::PauseRequest>) -> Answer<v1::PauseResponse> {
        self.may_change()?;
        Ok(Response::new(v1::PauseResponse { revision: 2 }))
    }

    async fn promote(&self, _: Request<v1::PromoteRequest>) -> Answer<v1::PromoteResponse> {
        self.may_change()?;
        Ok(Response::new(v1::PromoteResponse { generation: 2, revision: 2 }))
    }

    async fn abort(&self, _: Request<v1::AbortRequest>) -> Answer<v1::AbortResponse> {
        self.may_change()?;
        Ok(Response::new(v1::AbortResponse { generation: 2, revision: 1 }))
    }

    async fn instruct(&self, _: Request<v1::InstructRequest>) -> Answer<v1::InstructResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn set_maintenance(
        &self,
        request: Request<v1::SetMaintenanceRequest>,
    ) -> Answer<v1::SetMaintenanceResponse> {
        self.may_change()?;
        let mut script = self.script.lock().expect("the script");
        for service in script.services.iter_mut().filter_map(|found| found.service.as_mut()) {
            service.maintenance.clone_from(&request.get_ref().text);
        }
        Ok(Response::new(v1::SetMaintenanceResponse {}))
    }

    async fn list_routes(&self, _: Request<v1::ListRoutesRequest>) -> Answer<v1::ListRoutesResponse> {
        next_answer(&mut self.script.lock().expect("the script").routes)
    }

    async fn get_overview(&self, _: Request<v1::GetOverviewRequest>) -> Answer<v1::GetOverviewResponse> {
        next_answer(&mut self.script.lock().expect("the script").overviews)
    }

    async fn get_history(&self, _: Request<v1::GetHistoryRequest>) -> Answer<v1::GetHistoryResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn measure_routes(
        &self,
        _: Request<v1::MeasureRoutesRequest>,
    ) -> Answer<v1::MeasureRoutesResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn measure_clients(
        &self,
        _: Request<v1::MeasureClientsRequest>,
    ) -> Answer<v1::MeasureClientsResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn block_clients(&self, _: Request<v1::BlockClientsRequest>) -> Answer<v1::BlockClientsResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn list_blocks(&self, _: Request<v1::ListBlocksRequest>) -> Answer<v1::ListBlocksResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn list_customer_names(
        &self,
        _: Request<v1::ListCustomerNamesRequest>,
    ) -> Answer<v1::ListCustomerNamesResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn forget_customer_name(
        &self,
        _: Request<v1::ForgetCustomerNameRequest>,
    ) -> Answer<v1::ForgetCustomerNameResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn start_run(&self, _: Request<v1::StartRunRequest>) -> Answer<v1::StartRunResponse> {
        self.may_change()?;
        Ok(Response::new(v1::StartRunResponse { run: 1 }))
    }

    async fn cancel_run(&self, _: Request<v1::CancelRunRequest>) -> Answer<v1::CancelRunResponse> {
        self.may_change()?;
        Ok(Response::new(v1::CancelRunResponse { runs: vec![1] }))
    }

    async fn rebalance(&self, _: Request<v1::RebalanceRequest>) -> Answer<v1::RebalanceResponse> {
        self.may_change()?;
        Ok(Response::new(v1::RebalanceResponse::default()))
    }

    async fn get_backups(&self, _: Request<v1::GetBackupsRequest>) -> Answer<v1::GetBackupsResponse> {
        next_answer(&mut self.script.lock().expect("the script").backups)
    }

    async fn change_backups(
        &self,
        _: Request<v1::ChangeBackupsRequest>,
    ) -> Answer<v1::ChangeBackupsResponse> {
        Err(Status::unimplemented(""))
    }

    async fn restore_backups(
        &self,
        _: Request<v1::RestoreBackupsRequest>,
    ) -> Answer<v1::RestoreBackupsResponse> {
        Err(Status::unimplemented(""))
    }

    async fn forecast_loss(&self, _: Request<v1::ForecastLossRequest>) -> Answer<v1::ForecastLossResponse> {
        Err(Status::unimplemented(""))
    }

    async fn forecast_drain(
        &self,
        _: Request<v1::ForecastDrainRequest>,
    ) -> Answer<v1::ForecastDrainResponse> {
        Err(Status::unimplemented(""))
    }

    async fn change_node(&self, request: Request<v1::ChangeNodeRequest>) -> Answer<v1::ChangeNodeResponse> {
        self.may_change()?;
        Ok(Response::new(v1::ChangeNodeResponse { node: 1, name: request.into_inner().node }))
    }

    async fn status(&self, request: Request<v1::StatusRequest>) -> Answer<v1::StatusResponse> {
        Ok(Response::new(status(&self.script(), request.get_ref())))
    }

    async fn watch(&self, request: Request<v1::StatusRequest>) -> Answer<Self::WatchStream> {
        let (request, script, mut changes) =
            (request.into_inner(), self.script.clone(), self.changes.clone());
        let (to_user, outbound) = tokio::sync::mpsc::channel(4);
        let watching = self.watching.clone();
        tokio::spawn(async move {
            let mut told = None;
            let breaks = script.lock().expect("the script").breaks;
            loop {
                let now = script.lock().expect("the script").clone();
                if now.breaks > breaks {
                    let broken = "h2 protocol error: error reading a body from connection";
                    // Fails only if the command has ended.
                    let _ = to_user.send(Err(Status::internal(broken))).await;
                    return;
                }
                if to_user.send(Ok(status(&now, &request))).await.is_err() {
                    return;
                }
                told = told.or_else(|| watching.upgrade());
                tokio::select! {
                    changed = changes.changed() => if changed.is_err() { return },
                    () = to_user.closed() => return,
                }
            }
        });
        Ok(Response::new(Box::pin(tokio_stream::wrappers::ReceiverStream::new(outbound))))
    }

    /// A follower of the logs loses the connection after the first line. It gets all lines when it asks again.
    async fn logs(&self, request: Request<v1::LogsRequest>) -> Answer<Self::LogsStream> {
        let mut lines: Vec<_> = self.script().lines.into_iter().map(Ok).collect();
        let request = request.into_inner();
        let is_first = !std::mem::replace(&mut self.script.lock().expect("the script").has_sent_logs, true);
        let is_resumed = request.since_unix_ms.is_some() || request.run.is_some() && !is_first;
        if request.follow && !is_resumed {
            lines.truncate(1);
            lines.push(Err(proto::reason::refuse(v1::Reason::NoLeader, "another server is the leader")));
        }
        Ok(Response::new(Box::pin(tokio_stream::iter(lines))))
    }

    async fn exec(&self, _: Request<Streaming<v1::ExecInput>>) -> Answer<Self::ExecStream> {
        Err(proto::reason::refuse(v1::Reason::NotRunning, "nothing runs here"))
    }

    async fn load_image(&self, _: Request<Streaming<v1::LoadImageRequest>>) -> Answer<v1::LoadImageResponse> {
        Err(Status::unimplemented("no images here"))
    }

    async fn list_images(&self, _: Request<v1::ListImagesRequest>) -> Answer<v1::ListImagesResponse> {
        Ok(Response::new(v1::ListImagesResponse::default()))
    }

    async fn remove_image(&self, _: Request<v1::RemoveImageRequest>) -> Answer<v1::RemoveImageResponse> {
        Err(Status::unimplemented("no images here"))
    }

    async fn get_caller(&self, _: Request<v1::GetCallerRequest>) -> Answer<v1::GetCallerResponse> {
        let role = v1::AccessRole::Admin.into();
        Ok(Response::new(v1::GetCallerResponse { name: "root".to_owned(), role, ..Default::default() }))
    }

    async fn get_version(&self, _: Request<v1::GetVersionRequest>) -> Answer<v1::GetVersionResponse> {
        let feature_level = model::FeatureLevel::NEWEST.0;
        Ok(Response::new(v1::GetVersionResponse {
            server_version: "9.9.9".to_owned(),
            feature_level,
            level_in_use: feature_level,
        }))
    }
}

/// A registry that knows no builds, and accepts no images.
struct Images;

#[tonic::async_trait]
impl v1::image_registry_server::ImageRegistry for Images {
    async fn find_build(&self, _: Request<v1::FindBuildRequest>) -> Answer<v1::FindBuildResponse> {
        Ok(Response::new(v1::FindBuildResponse::default()))
    }

    async fn list_last_layers(
        &self,
        _: Request<v1::ListLastLayersRequest>,
    ) -> Answer<v1::ListLastLayersResponse> {
        Ok(Response::new(Default::default()))
    }

    async fn find_part(&self, _: Request<v1::FindPartRequest>) -> Answer<v1::FindPartResponse> {
        Err(Status::unimplemented("no images here"))
    }

    async fn push_part(&self, _: Request<Streaming<v1::PushPartRequest>>) -> Answer<v1::PushPartResponse> {
        Err(Status::unimplemented("no images here"))
    }

    async fn push_image(&self, _: Request<v1::PushImageRequest>) -> Answer<v1::PushImageResponse> {
        Err(Status::unimplemented("no images here"))
    }
}

pub const MANIFEST: &str =
    "apiVersion: wharf/v1\nkind: Service\nmetadata: {name: web}\nspec: {image: app:1, replicas: 2}\n";

/// The service `web` in a namespace, with the rollout of generation 2 to revision 2 in this phase.
pub fn service(namespace: &str, phase: RolloutPhase) -> v1::ServiceStatus {
    let manifest = manifest::parse("web.yaml", MANIFEST).expect("a manifest").into_services().remove(0);
    let name = |text| Name::new(text).expect("a name");
    let is_over = matches!(phase, RolloutPhase::Completed { .. });
    let service = Service {
        key: ServiceKey { namespace: name(namespace), name: name("web") },
        labels: manifest.labels,
        annotations: manifest.annotations,
        spec: manifest.spec.into(),
        generation: Generation(2),
        version: Version(9),
        created_at: Timestamp(10_000),
        revision: RevisionNumber(2),
        rollout: Rollout {
            generation: Generation(2),
            from: Some(RevisionNumber(1)),
            to: RevisionNumber(2),
            started_at: Timestamp(90_000),
            progressed_at: Timestamp(90_000),
            available: 0,
            awaited_run: None,
            stage: None,
            phase,
        },
        deleting_since: None,
        virtual_address: None,
        runs: Default::default(),
        maintenance: None,
        scaled: None,
        instruction: Default::default(),
        resumes: false,
        scripts: None,
        last_release: None,
        replaced_exposure: None,
        killed: None,
    };
    let ready = if is_over { 2 } else { 0 };
    v1::ServiceStatus {
        service: Some(v1::Service::from(&service)),
        ready,
        available: ready,
        up_to_date: 2,
        ..v1::ServiceStatus::default()
    }
}

/// The same service, with a replica that no node can run.
pub fn unplaceable() -> v1::ServiceStatus {
    let reason = Unplaceable { nodes: 1, too_little_memory: 1, ..Unplaceable::default() };
    let on = WaitingOn::Placement { slot: Slot::new(1).expect("a slot"), reason };
    let waiting = v1::WaitingOnStatus { text: on.to_string(), waiting_on: Some(v1::WaitingOn::from(&on)) };
    v1::ServiceStatus { waiting_on: vec![waiting], ..service("default", RolloutPhase::Progressing) }
}

pub fn completed() -> RolloutPhase {
    RolloutPhase::Completed { at: Timestamp(95_000) }
}
