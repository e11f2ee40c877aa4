//! Refusals that name the fields, the grants that they need, and the YAML that an administrator would apply.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use model::{Grant, Grants, HostName, Name, Namespace, NeededGrant, RoleBinding, ServiceKey};

/// The most bytes of the problems in a message, and of the advice. Both travel in a header of gRPC.
const MAX_PART_BYTES: usize = 2_000;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    #[error("{}\n{}", part(.0.iter().map(ToString::to_string)), part(advice(.0)))]
    Exceeded(Vec<Excess>),
    #[error(
        "you may not set, change or remove the `domains`, `grants`, `limits` or `previews` of namespace {namespace}: \
         your token is {held}, and this needs admin everywhere; keep them as `wharf describe namespace {namespace}` \
         shows them"
    )]
    Settings { namespace: Name, held: RoleBinding },
    #[error(
        "the role ci may not give service {service} the host {host}, which is in the `domains` of another namespace; \
         choose another host, or ask an admin to set `domains` for namespace {}", .service.namespace
    )]
    Host { service: ServiceKey, host: HostName },
    #[error(
        "{0} is a folder of a host, which the role ci may read only while a service within the grants mounts it"
    )]
    HostFolder(model::VolumeKey),
    #[error(
        "the role ci may replace the files in {0} only with a grant to write there; ask an admin for `grants.hostPaths`"
    )]
    Replacement(String),
    #[error(
        "{0} is a folder of a host, whose files the role ci may replace only while a service within the grants mounts it"
    )]
    UnknownFolder(model::VolumeKey),
}

/// A service that needs more than the grants of its namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Excess {
    /// `None` if the caller may not read its namespace. `missing` is then empty.
    pub service: Option<ServiceKey>,
    /// The settings that apply to the service. Those of a preview have the name of its parent.
    pub settings: Option<Arc<Namespace>>,
    pub relation: Relation,
    pub missing: Vec<NeededGrant>,
}

/// The connection between a refused request and the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The request would let replicas beyond the grants start.
    Deploys,
    /// The request changes or enters the service.
    Controls,
    /// The request concerns this object of the service, such as `volume data`.
    Uses(String),
}

impl GrantError {
    /// Returns an error unless the list is empty. Keeps the first entry about each service.
    pub(super) fn of(all: Vec<Excess>) -> Result<(), GrantError> {
        let mut distinct: Vec<Excess> = Vec::new();
        for excess in all {
            if distinct.iter().all(|known| known.service != excess.service) {
                distinct.push(excess);
            }
        }
        if distinct.is_empty() { Ok(()) } else { Err(GrantError::Exceeded(distinct)) }
    }
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = self
            .service
            .as_ref()
            .map_or("a service of another namespace".to_owned(), |key| format!("service {key}"));
        let exceeds = "has access to hosts beyond the grants of its namespace";
        match &self.relation {
            Relation::Deploys => write!(f, "the role ci lacks grants for {service}")?,
            Relation::Controls => {
                write!(f, "the role ci may not change or enter {service}, which {exceeds}")?
            }
            Relation::Uses(object) => {
                write!(f, "the role ci may not touch {object}: it is used by {service}, which {exceeds}")?;
            }
        }
        for NeededGrant { field, compose_key, grant } in &self.missing {
            let compose = compose_key.map(|key| format!(" (`{key}` in Compose files)")).unwrap_or_default();
            let grant = Grants::from_iter([grant.clone()]).lines().concat();
            write!(f, "\n- {field}{compose} needs the grant `{grant}`")?;
        }
        Ok(())
    }
}

/// Returns the remedies. The YAML includes the present grants, because it replaces them.
fn advice(all: &[Excess]) -> Vec<String> {
    let own = match all.iter().all(|excess| excess.relation == Relation::Deploys) {
        true => "apply a manifest without these fields",
        false => "use a token with the role deployer",
    };
    let mut grants = BTreeMap::<&Name, Grants>::new();
    for (service, excess) in all.iter().filter_map(|excess| Some((excess.service.as_ref()?, excess))) {
        let settings = excess.settings.as_ref();
        let present = || settings.and_then(|settings| settings.allowance.grants.clone()).unwrap_or_default();
        let name = settings.map_or(&service.namespace, |settings| &settings.name);
        let of_namespace = grants.entry(name).or_insert_with(present);
        excess.missing.iter().for_each(|needed| of_namespace.add(needed.grant.clone()));
    }
    let mut lines = Vec::new();
    for (namespace, grants) in &grants {
        lines.push(format!(
            "{own}, or ask an admin to set this under `spec` in the manifest of namespace {namespace}:"
        ));
        lines.push("  grants:".to_owned());
        lines.extend(grants.lines().into_iter().map(|line| format!("    {line}")));
    }
    if grants.is_empty() {
        lines.push(own.to_owned());
    }
    let deployed = all.iter().filter(|excess| excess.relation == Relation::Deploys);
    let hints: BTreeSet<&str> = deployed.flat_map(|excess| &excess.missing).filter_map(hint).collect();
    lines.extend(hints.into_iter().map(str::to_owned));
    lines
}

/// Returns a way to do without a grant that the name of the field does not suggest.
fn hint(needed: &NeededGrant) -> Option<&'static str> {
    match &needed.grant {
        Grant::Capability(_) if needed.field.ends_with(".capabilities.base") => Some(
            "the default capabilities of Docker take effect because another field removes the user namespace; they need \
             no grant if you list them in `capabilities.drop`, or in `cap_drop` of a Compose file",
        ),
        Grant::Ports(ports) if ports.contains(&80) || ports.contains(&443) => Some(
            "HTTP and HTTPS need no grant if you replace the published ports with `routes: [{ host: NAME }]`, which \
             Compose files have under `x-wharf`",
        ),
        Grant::HostPath(used) if used.read_only && used.create => {
            Some("a read-only grant allows `create` only for its own folder, and not for those below it")
        }
        _ => None,
    }
}

/// Joins lines, and cuts the text at [`MAX_PART_BYTES`].
fn part(lines: impl IntoIterator<Item = String>) -> String {
    let mut text = lines.into_iter().collect::<Vec<_>>().join("\n");
    if text.len() > MAX_PART_BYTES {
        text.truncate(text.floor_char_boundary(MAX_PART_BYTES));
        text.push_str(" (and more)");
    }
    text
}
