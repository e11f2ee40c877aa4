//! The permissions for calls about routes and their traffic.

use proto::v1;
use tonic::Status;
use trust::permissions::Permission;

use super::{
    AuditResult, AuditedRequest, ReadCall, RequiredPermission, RequiresPermissions, cluster_wide,
    in_namespaces, named, namespace, user_text,
};

/// Without namespaces, the handlers return only those that the caller may read.
fn to_read(namespaces: &[String]) -> Result<Vec<RequiredPermission>, Status> {
    match namespaces {
        [] => cluster_wide(Permission::ReadCluster),
        named => in_namespaces(Permission::Read, named.iter().map(String::as_str)),
    }
}

impl RequiresPermissions for v1::ListRoutesRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        to_read(&self.namespaces)
    }
}

impl ReadCall for v1::ListRoutesRequest {}

impl RequiresPermissions for v1::MeasureRoutesRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        to_read(&self.namespaces)
    }
}

impl ReadCall for v1::MeasureRoutesRequest {}

impl RequiresPermissions for v1::PromoteRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        in_namespaces(Permission::WriteServices, [namespace(&self.service)])
    }
}

impl AuditedRequest for v1::PromoteRequest {
    const VERB: &'static str = "promote";

    fn about(&self) -> Vec<String> {
        named(&self.service).into_iter().chain(self.full.then(|| "full".to_owned())).collect()
    }
}

impl RequiresPermissions for v1::SetMaintenanceRequest {
    fn required_permissions(&self) -> Result<Vec<RequiredPermission>, Status> {
        in_namespaces(Permission::WriteServices, [namespace(&self.service)])
    }
}

impl AuditedRequest for v1::SetMaintenanceRequest {
    const VERB: &'static str = "set maintenance";

    fn about(&self) -> Vec<String> {
        let state = if self.text.is_some() { "on" } else { "off" };
        named(&self.service).into_iter().chain([state.to_owned()]).collect()
    }
}

impl AuditResult for v1::SetMaintenanceResponse {}
impl AuditResult for v1::ConfigureProxyResponse {}

/// Describes the new settings of the proxies for the audit log.
pub(super) fn proxy_settings(asked: &v1::ConfigureProxyRequest) -> Vec<String> {
    let v1::ConfigureProxyRequest { settings, force } = asked;
    let v1::ProxySettings { listeners, nodes, acme_directory, acme_email, acme_roots } =
        settings.clone().unwrap_or_default();
    let v1::ProxyListeners { http_port, https_port, trusted_proxies, proxy_protocol_from } =
        listeners.unwrap_or_default();
    let nodes: Vec<String> = nodes.iter().map(|(name, value)| format!("{name}={value}")).collect();
    // A URL with a password is refused, but refusals are logged too.
    let directory = acme_directory.rsplit('@').next().unwrap_or_default();
    let settings = [
        ("ports", format!("{http_port},{https_port}")),
        ("nodes", nodes.join(",")),
        ("trusted proxies", trusted_proxies.join(",")),
        ("PROXY protocol from", proxy_protocol_from.join(",")),
        ("ACME directory", directory.to_owned()),
        ("ACME email", acme_email.unwrap_or_default()),
        ("ACME CA", acme_roots.map(|pem| format!("of {} bytes", pem.len())).unwrap_or_default()),
    ];
    let set = settings.iter().filter(|(_, value)| !value.is_empty());
    let set = set.flat_map(|(name, value)| user_text(&format!("{name} {value}")));
    force.then(|| "forced".to_owned()).into_iter().chain(set).collect()
}
