//! The table of the permissions that each call of a user requires, and of its description in the audit log.
//!
//! Each call has a message type of its own, so the traits are implemented per message; for a stream, its first message
//! counts. Descriptions contain no secrets: no environment variables, no arguments of commands, no tokens.

use model::{Name, ServiceKey};
use proto::v1::{self, status_request::Services};
use serde_json::{Value as Json, json};
use tonic::Status;
use trust::permissions::Permission;

use crate::grpc_errors::invalid;

mod images;
mod objects;
mod oidc;
mod receivers;
mod replicas;
mod routes;
mod volumes;

/// The most services or images that one line of the audit log names.
const MAX_AUDITED_OBJECTS: usize = 1_000;

/// A permission that the caller must have in a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequiredPermission {
    pub(crate) permission: Permission,
    /// `None` for the whole cluster.
    pub(crate) namespace: Option<Name>,
}

/// A message that requires permissions. There is always at least one.
pub(crate) trait RequiresPermissions {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status>;
}

/// A call that changes nothing, so it is not audited.
pub(crate) trait ReadCall {}

/// A call that is audited.
pub(crate) trait AuditedRequest {
    const VERB: &'static str;

    /// The names of the objects that the call is about.
    fn about(&self) -> Vec<String>;

    /// `false` for a step that only prepares a write. It is recorded only if it is refused.
    fn is_audited(&self) -> bool {
        true
    }
}

/// The result of a write for the audit log.
pub(crate) trait AuditResult {
    fn audit_result(&self) -> Json {
        Json::Null
    }
}

fn cluster_wide(permission: Permission) -> Result<Vec<RequiredPermission>, Status> {
    Ok(vec![RequiredPermission { permission, namespace: None }])
}

/// Requires the permission in each of the namespaces, or in the whole cluster if there are none.
fn in_namespaces<'a>(
    permission: Permission,
    namespaces: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<RequiredPermission>, Status> {
    let require = |namespace: &str| {
        // Handlers treat an empty namespace in the same way.
        let namespace = if namespace.is_empty() { "default" } else { namespace };
        let namespace = Some(Name::new(namespace).map_err(invalid)?);
        Ok(RequiredPermission { permission, namespace })
    };
    let required: Vec<RequiredPermission> =
        namespaces.into_iter().map(require).collect::<Result<_, Status>>()?;
    if required.is_empty() { cluster_wide(permission) } else { Ok(required) }
}

fn namespace(key: &Option<v1::ServiceKey>) -> &str {
    key.as_ref().map_or("", |key| &key.namespace)
}

/// Returns `None` for invalid names, because the message has not been validated yet.
fn named(key: &Option<v1::ServiceKey>) -> Option<String> {
    let key = ServiceKey::try_from(key.clone()?).ok()?;
    Some(format!("{}/{}", key.namespace, key.name))
}

fn names(namespace: &str, name: &str) -> Vec<String> {
    let namespace = if namespace.is_empty() { "default" } else { namespace };
    let key = v1::ServiceKey { namespace: namespace.to_owned(), name: name.to_owned() };
    named(&Some(key)).into_iter().collect()
}

/// Returns text of the user, truncated to fit into a line.
fn user_text(text: &str) -> Vec<String> {
    vec![text.chars().take(200).collect()]
}

macro_rules! of_one_service {
    ($($message:ident = $verb:literal;)*) => {$(
        impl RequiresPermissions for v1::$message {
            fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
                in_namespaces(Permission::WriteServices, [namespace(&self.service)])
            }
        }
        impl AuditedRequest for v1::$message {
            const VERB: &'static str = $verb;

            fn about(&self) -> Vec<String> {
                named(&self.service).into_iter().collect()
            }
        }
    )*};
}
of_one_service! {
    ScaleRequest = "scale";
    UndoRequest = "undo";
    RestartRequest = "restart";
    PauseRequest = "pause";
    AbortRequest = "abort";
    CancelRunRequest = "cancel run";
}

impl RequiresPermissions for v1::StatusRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        let mut required = cluster_wide(Permission::ReadCluster)?;
        match &self.services {
            // The handler returns only the namespaces that the caller may read, and the answer says so.
            None | Some(Services::All(_)) => {}
            Some(Services::Namespace(namespace)) => {
                required.extend(in_namespaces(Permission::Read, [namespace.as_str()])?);
            }
            Some(Services::Named(named)) => {
                for key in &named.keys {
                    required.extend(in_namespaces(Permission::Read, [key.namespace.as_str()])?);
                }
            }
        }
        Ok(required)
    }
}

impl RequiresPermissions for v1::GetOverviewRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        match &self.namespace {
            // The handler returns only the namespaces that the caller may read, and the answer says so.
            None => cluster_wide(Permission::ReadCluster),
            Some(namespace) => in_namespaces(Permission::Read, [namespace.as_str()]),
        }
    }
}

impl RequiresPermissions for v1::LogsRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        let others = self.others.iter().map(|other| namespace(&other.service));
        in_namespaces(Permission::Read, others.chain([self.namespace.as_str()]))
    }
}

impl RequiresPermissions for v1::MeasureRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        in_namespaces(Permission::Read, self.namespaces.iter().map(String::as_str))
    }
}

impl RequiresPermissions for v1::GetHistoryRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        use v1::get_history_request::Subject;
        match &self.subject {
            Some(Subject::Service(key)) => in_namespaces(Permission::Read, [key.namespace.as_str()]),
            Some(Subject::Node(_)) | None => cluster_wide(Permission::ReadCluster),
        }
    }
}

impl RequiresPermissions for v1::ExecInput {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        match proto::exec::start(self) {
            Some(start) => in_namespaces(Permission::Exec, [start.namespace.as_str()]),
            None => Err(invalid("the first message of a command must be `start`")),
        }
    }
}

impl AuditedRequest for v1::ExecInput {
    const VERB: &'static str = "exec";

    /// Only the program of the command, because its arguments may contain secrets.
    fn about(&self) -> Vec<String> {
        let Some(start) = proto::exec::start(self) else { return Vec::new() };
        let mut about = names(&start.namespace, &start.service);
        about.extend(start.command.first().map(|program| user_text(program)).into_iter().flatten());
        if let Some(v1::exec_input::Input::Connect(connect)) = &self.input {
            about.push(format!("port {}", connect.port));
        }
        // Agents perform the operation instead of the program.
        if let Some(v1::exec_input::Input::StartWith(with)) = &self.input
            && with.settings.as_ref().is_some_and(|settings| settings.file_operation.is_some())
        {
            about.push("cp".to_owned());
        }
        about
    }
}

fn changed_node(asked: &v1::ChangeNodeRequest) -> Vec<String> {
    use v1::change_node_request::Change;
    let change = asked.change.as_ref().map(|change| match change {
        Change::Cordon(_) => "cordon",
        Change::Uncordon(_) => "uncordon",
        Change::Label(_) => "label",
        Change::Remove(_) => "remove",
        Change::Drain(_) => "drain",
        Change::Reserve(reserve) if reserve.purpose.is_some() => "reserve",
        Change::Reserve(_) => "unreserve",
    });
    let mut about = user_text(&asked.node);
    about.extend(change.map(str::to_owned));
    about
}

/// The name, the role and the namespaces of the token.
fn new_token(asked: &v1::CreateAccessTokenRequest) -> Vec<String> {
    let mut about = user_text(&asked.name);
    let role = asked.role().as_str_name().trim_start_matches("ACCESS_ROLE_");
    about.push(role.to_ascii_lowercase());
    let places = asked.namespaces.iter().flat_map(|places| &places.names);
    about.extend(
        places
            .filter_map(|name| name.parse::<model::NamespacePattern>().ok())
            .map(|name| format!("in {name}")),
    );
    about
}

/// Calls about the cluster itself: the required permission, and for audited calls their verb and description.
macro_rules! of_the_cluster {
    ($($message:ident: $permission:ident $(, $verb:literal, $about:expr)?;)*) => {$(
        impl RequiresPermissions for v1::$message {
            fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
                cluster_wide(Permission::$permission)
            }
        }
        of_the_cluster!(@ $message $($verb, $about)?);
    )*};
    (@ $message:ident) => {
        impl ReadCall for v1::$message {}
    };
    (@ $message:ident $verb:literal, $about:expr) => {
        impl AuditedRequest for v1::$message {
            const VERB: &'static str = $verb;

            fn about(&self) -> Vec<String> {
                let about: fn(&v1::$message) -> Vec<String> = $about;
                about(self)
            }
        }
    };
}
of_the_cluster! {
    ChangeNodeRequest: ManageNodes, "change node", changed_node;
    ListImagesRequest: ReadCluster;
    GetVersionRequest: ReadCluster;
    GetCallerRequest: ReadCluster;
    GetClusterRequest: ReadCluster;
    AddMemberRequest: ManageCluster, "add server", |asked| user_text(&asked.name);
    SetMemberPartRequest: ManageCluster, "change server", |asked| {
        vec![model::MemberId(asked.id).to_string(), asked.part().as_str_name().to_ascii_lowercase()]
    };
    TransferLeaderRequest: ManageCluster, "transfer leader",
        |asked| asked.to.iter().map(|id| model::MemberId(*id).to_string()).collect();
    RotateDataKeyRequest: ManageCluster, "rotate data key", |_| Vec::new();
    GetSettingsRequest: ReadCluster;
    // Metrics include the workloads of all namespaces.
    GetServerMetricsRequest: Read;
    GetNodeMetricsRequest: Read;
    ChangeSettingsRequest: ManageCluster, "change settings", |asked| {
        let lost = asked.node_lost_after_ms.map(|after| format!("nodes are lost after {}", model::Millis(after)));
        let range = asked.replica_range.and_then(|range| model::ReplicaRange::try_from(range).ok());
        lost.into_iter().chain(range.map(|range| format!("new nodes get subnets of {}", range.range()))).collect()
    };
    GetProxyRequest: ReadCluster;
    ConfigureProxyRequest: ManageCluster, "configure proxy", routes::proxy_settings;
    GetAuthorityRequest: ReadCluster;
    RotateAuthorityRequest: ManageCluster, "rotate authority", |_| Vec::new();
    AbandonRotationRequest: ManageCluster, "abandon rotation", |_| Vec::new();
    CreateJoinTokenRequest: ManageTokens, "create join token",
        |asked| vec![asked.role().as_str_name().to_ascii_lowercase()];
    ListJoinTokensRequest: ManageTokens;
    RevokeJoinTokenRequest: ManageTokens, "revoke join token",
        |asked| vec![model::TokenId(asked.id).to_string()];
    CreateAccessTokenRequest: ManageTokens, "create access token", new_token;
    ListAccessTokensRequest: ManageTokens;
    // The argument may be the token itself.
    RevokeAccessTokenRequest: ManageTokens, "revoke access token", |_| Vec::new();
    AddOidcRuleRequest: ManageTokens, "add oidc rule", oidc::new_rule;
    ListOidcRulesRequest: ManageTokens;
    RemoveOidcRuleRequest: ManageTokens, "remove oidc rule", |asked| user_text(&asked.name);
    GetLocatorRequest: ReadCluster;
    // Changes nothing, but the backup contains all secrets.
    BackupRequest: ManageCluster, "backup", |_| Vec::new();
}

impl RequiresPermissions for v1::PutRegistryLoginRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        in_namespaces(Permission::WriteServices, [self.login.as_ref().map_or("", |login| &login.namespace)])
    }
}

impl AuditedRequest for v1::PutRegistryLoginRequest {
    const VERB: &'static str = "log in to registry";

    fn about(&self) -> Vec<String> {
        self.login.iter().flat_map(|login| user_text(&login.registry)).collect()
    }
}

impl RequiresPermissions for v1::RemoveRegistryLoginRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        in_namespaces(Permission::WriteServices, [self.namespace.as_str()])
    }
}

impl AuditedRequest for v1::RemoveRegistryLoginRequest {
    const VERB: &'static str = "log out of registry";

    fn about(&self) -> Vec<String> {
        user_text(&self.registry)
    }
}

impl RequiresPermissions for v1::ListRegistryLoginsRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        in_namespaces(Permission::Read, [self.namespace.as_str()])
    }
}

impl RequiresPermissions for v1::ListAuditRequest {
    /// The handler returns only the entries within the namespaces of the caller.
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        let mut required = cluster_wide(Permission::ReadAudit)?;
        if !self.namespace.is_empty() {
            required.extend(in_namespaces(Permission::Read, [self.namespace.as_str()])?);
        }
        Ok(required)
    }
}

impl ReadCall for v1::ListAuditRequest {}
impl ReadCall for v1::ListRegistryLoginsRequest {}
impl ReadCall for v1::GetOverviewRequest {}
impl ReadCall for v1::StatusRequest {}
impl ReadCall for v1::LogsRequest {}
impl ReadCall for v1::MeasureRequest {}
impl ReadCall for v1::GetHistoryRequest {}

macro_rules! audit_result {
    ($($message:ident { $($field:ident),* };)*) => {$(
        impl AuditResult for v1::$message {
            fn audit_result(&self) -> Json {
                json!({ $(stringify!($field): self.$field),* })
            }
        }
    )*};
}
audit_result! {
    ScaleResponse { generation, revision };
    UndoResponse { generation, revision };
    RestartResponse { generation, revision };
    PauseResponse { revision };
    PromoteResponse { generation, revision };
    AbortResponse { generation, revision };
    StartRunResponse { run };
    CancelRunResponse { runs };
    RotateDataKeyResponse { key };
    RevokeAccessTokenResponse { name };
}

impl AuditResult for v1::DeleteResponse {}
impl AuditResult for v1::AddMemberResponse {}
impl AuditResult for v1::SetMemberPartResponse {}
impl AuditResult for v1::TransferLeaderResponse {}
impl AuditResult for v1::RevokeJoinTokenResponse {}
impl AuditResult for v1::ChangeSettingsResponse {}
impl AuditResult for v1::PutRegistryLoginResponse {}
impl AuditResult for v1::RemoveRegistryLoginResponse {}
impl AuditResult for v1::RotateAuthorityResponse {}
impl AuditResult for v1::AbandonRotationResponse {}

impl AuditResult for v1::ChangeNodeResponse {
    fn audit_result(&self) -> Json {
        json!({ "node": model::NodeId(self.node).to_string(), "name": self.name })
    }
}

/// Without the token.
impl AuditResult for v1::CreateJoinTokenResponse {
    fn audit_result(&self) -> Json {
        json!({ "id": model::TokenId(self.id).to_string() })
    }
}

/// Without the token.
impl AuditResult for v1::CreateAccessTokenResponse {
    fn audit_result(&self) -> Json {
        json!({ "id": model::TokenId(self.id).to_string() })
    }
}
