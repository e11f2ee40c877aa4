//! Status queries, and errors for services, replicas and nodes that do not exist.
//!
//! The errors suggest the object that was probably meant. Start at [`status`].

use model::{Mode, Name, ServiceKey, listing::first_few};
use proto::v1::{self, Reason, status_request::Services};

use crate::{
    connect::Client,
    error::Error,
    status::{ClusterStatus, NodeView, ReplicaView, ServiceView},
    text::{count, nearest},
};

/// The services and events to query. Nodes are always included, because messages refer to them.
#[derive(Clone, Debug)]
pub struct StatusQuery {
    pub services: Option<Services>,
    /// The maximum number of events; `None` for no events.
    pub events: Option<u32>,
    pub event_filter: v1::status_request::EventFilter,
    /// The name of a node. Limits the answer to the services with replicas on it, and to these replicas.
    pub node: Option<String>,
    /// Whether `services` only selects events and releases.
    pub only_events: bool,
    /// Includes the releases of the services, from this number on.
    pub releases_from: Option<u64>,
    /// Includes the changes by hand among those.
    pub changes_by_hand: bool,
}

impl StatusQuery {
    pub fn all() -> StatusQuery {
        StatusQuery { services: Some(Services::All(v1::status_request::All {})), ..StatusQuery::nodes() }
    }

    pub fn namespace(namespace: &Name) -> StatusQuery {
        StatusQuery { services: Some(Services::Namespace(namespace.to_string())), ..StatusQuery::nodes() }
    }

    pub fn named<'a>(keys: impl IntoIterator<Item = &'a ServiceKey>) -> StatusQuery {
        let keys = keys.into_iter().map(v1::ServiceKey::from).collect();
        StatusQuery {
            services: Some(Services::Named(v1::status_request::ServiceKeys { keys })),
            ..StatusQuery::nodes()
        }
    }

    pub fn nodes() -> StatusQuery {
        StatusQuery {
            services: None,
            events: None,
            event_filter: Default::default(),
            node: None,
            only_events: false,
            releases_from: None,
            changes_by_hand: false,
        }
    }

    /// Selects the services with replicas on a node, and only these replicas. The counts are those of whole services.
    pub fn on_node(name: &str) -> StatusQuery {
        StatusQuery { node: Some(name.to_owned()), ..StatusQuery::all() }
    }

    pub fn with_events(self, at_most: u32) -> StatusQuery {
        StatusQuery { events: Some(at_most), ..self }
    }

    /// Selects the events of the services instead of the services.
    pub fn only_events(self, at_most: u32) -> StatusQuery {
        StatusQuery { only_events: true, ..self.with_events(at_most) }
    }

    /// Selects the releases of the services instead of the services.
    pub fn only_releases(self) -> StatusQuery {
        StatusQuery { only_events: true, releases_from: Some(0), ..self }
    }

    /// Includes all releases and changes by hand.
    pub fn with_history(self) -> StatusQuery {
        StatusQuery { releases_from: Some(0), changes_by_hand: true, ..self }
    }

    pub fn request(&self) -> v1::StatusRequest {
        v1::StatusRequest {
            services: self.services.clone(),
            nodes: true,
            events: self.events.is_some(),
            event_limit: self.events.unwrap_or_default(),
            event_filter: self.events.map(|_| self.event_filter),
            on_node: self.node.clone(),
            only_events: self.only_events,
            releases_from: self.releases_from,
            changes_by_hand: self.changes_by_hand,
        }
    }
}

pub async fn status(client: &mut Client, query: StatusQuery) -> Result<ClusterStatus, Error> {
    ClusterStatus::read(client.status(query.request()).await?.into_inner())
}

/// Returns one service, or an error if it does not exist.
pub async fn service(client: &mut Client, key: &ServiceKey) -> Result<ServiceView, Error> {
    service_with_status(client, key).await.map(|(found, _)| found)
}

/// Like [`service`], and also returns the rest of the status.
pub async fn service_with_status(
    client: &mut Client,
    key: &ServiceKey,
) -> Result<(ServiceView, ClusterStatus), Error> {
    let mut answer = status(client, StatusQuery::named([key])).await?;
    match answer.services.pop() {
        Some(found) => Ok((found, answer)),
        None => Err(unknown_service(client, key).await),
    }
}

/// Returns the answer to a request about one service, or the error of [`explain_refusal`].
pub async fn answer_for<T>(
    answer: Result<tonic::Response<T>, tonic::Status>,
    client: &mut Client,
    key: &ServiceKey,
) -> Result<T, Error> {
    match answer {
        Ok(answer) => Ok(answer.into_inner()),
        Err(status) => Err(explain_refusal(client, std::slice::from_ref(key), status).await),
    }
}

/// Converts a refused request that named services into an error. If one of the services does not exist, the error says
/// which one, with a suggestion.
pub async fn explain_refusal(client: &mut Client, keys: &[ServiceKey], status: tonic::Status) -> Error {
    if proto::reason::reason(&status) == Some(Reason::NotFound)
        && let Ok(answer) = self::status(client, StatusQuery::named(keys)).await
        && let Some(missing) = keys.iter().find(|key| answer.service(key).is_none())
    {
        return unknown_service(client, missing).await;
    }
    status.into()
}

/// The error for a service that does not exist.
pub async fn unknown_service(client: &mut Client, key: &ServiceKey) -> Error {
    let all = status(client, StatusQuery::all()).await.map(|answer| answer.services).unwrap_or_default();
    let known: Vec<ServiceKey> = all.iter().map(|found| found.service.key.clone()).collect();
    let error = no_such_service(key, &known);
    let is_elsewhere = known.iter().any(|other| other.name == key.name);
    let owners =
        all.iter().map(|found| &found.service).filter(|service| service.spec.is_also_called(&key.name));
    let nearest = owners.min_by_key(|owner| owner.key.namespace != key.namespace);
    let Some(owner) = nearest.filter(|owner| owner.key.namespace == key.namespace || !is_elsewhere) else {
        return error;
    };
    let (name, service) = (&key.name, &owner.key);
    error.help(match owner.spec.template.containers().any(|container| container.name == *name) {
        true => format!(
            "it is a container of {service}: name that service, with `-c {name}` for logs, exec and cp"
        ),
        false => format!("it is another name of {service}: name that service"),
    })
}

/// The error for a job that does not exist.
pub async fn unknown_job(client: &mut Client, key: &ServiceKey) -> Error {
    let answer = status(client, StatusQuery::namespace(&key.namespace)).await;
    let all = answer.iter().flat_map(|answer| &answer.services);
    let jobs = all.filter(|found| found.service.spec.is_job()).map(|found| found.service.key.name.as_str());
    Error::new(format!("there is no job {} in namespace {}", key.name, key.namespace))
        .help("list all jobs with `wharf get jobs -A`")
        .suggest(key.name.as_str(), jobs)
}

fn no_such_service(key: &ServiceKey, known: &[ServiceKey]) -> Error {
    let failure = Error::new(format!("there is no service {} in namespace {}", key.name, key.namespace));
    if let Some(elsewhere) = known.iter().find(|other| other.name == key.name) {
        let namespace = &elsewhere.namespace;
        return failure.help(format!(
            "it exists in namespace {namespace}: use {namespace}/{} or -n {namespace}",
            key.name
        ));
    }
    let near = |same_namespace: bool| {
        let names = known.iter().filter(|other| (other.namespace == key.namespace) == same_namespace);
        let names: Vec<&ServiceKey> = names.collect();
        let near = nearest(key.name.as_str(), names.iter().map(|other| other.name.as_str()))?.to_owned();
        names.into_iter().find(|other| other.name.as_str() == near)
    };
    if let Some(near) =
        near(true).map(|near| near.name.to_string()).or_else(|| near(false).map(ToString::to_string))
    {
        return failure.help(format!("did you mean {near}?"));
    }
    let namespaces: Vec<&Name> = known.iter().map(|other| &other.namespace).collect();
    if known.is_empty() {
        return failure.help("the cluster has no services; create one with `wharf apply -f FILE`");
    }
    if !namespaces.contains(&&key.namespace) {
        let near = nearest(key.namespace.as_str(), namespaces.iter().map(|name| name.as_str()));
        let meant = near.map_or_else(
            || "list all services with `wharf get services -A`".to_owned(),
            |near| format!("did you mean -n {near}?"),
        );
        return failure.help(format!("namespace {} has no services; {meant}", key.namespace));
    }
    failure.help(list(
        "existing services",
        known.iter().filter(|other| other.namespace == key.namespace).map(|other| other.name.as_str()),
    ))
}

/// Returns a service of a status answer, or an error with a suggestion.
pub async fn require_service<'a>(
    client: &mut Client,
    answer: &'a ClusterStatus,
    key: &ServiceKey,
) -> Result<&'a ServiceView, Error> {
    match answer.service(key) {
        Some(found) => Ok(found),
        None => Err(unknown_service(client, key).await),
    }
}

/// Returns the replicas in a slot, which are two while one replaces the other. An empty slot is an error.
pub fn require_slot(found: &ServiceView, slot: u32) -> Result<Vec<&ReplicaView>, Error> {
    let in_slot: Vec<_> = found.in_slots().iter().filter(|found| found.replica.slot.get() == slot).collect();
    if !in_slot.is_empty() {
        return Ok(in_slot);
    }
    let (name, mode) = (&found.service.key, &found.service.spec.mode);
    let replicas = count(found.wanted, "replica");
    let help = match mode {
        Mode::Replicated => format!("it is scaled to {replicas}; list them with `wharf get replicas {name}`"),
        Mode::Global => format!("list its replicas with `wharf get replicas {name}`"),
        Mode::Job(_) => format!("only active runs have replicas; list all runs with `wharf get runs {name}`"),
    };
    Err(Error::new(format!("{} {name} has no replica in slot {slot}", mode.noun())).help(help))
}

pub fn require_node<'a>(answer: &'a ClusterStatus, name: &str) -> Result<&'a NodeView, Error> {
    answer.nodes.iter().find(|node| node.name() == name).ok_or_else(|| no_such_node(answer, name))
}

pub fn no_such_node(answer: &ClusterStatus, name: &str) -> Error {
    let known: Vec<&str> = answer.nodes.iter().map(NodeView::name).collect();
    let failure = Error::new(format!("there is no node {name}"));
    let failure = match known[..] {
        [] => failure.help("no agent has registered yet"),
        _ => failure.help(list("existing nodes", known.iter().copied())),
    };
    failure.suggest(name, known.iter().copied())
}

/// Lists the first names. The commands that list objects show all of them.
fn list<'a>(intro: &str, names: impl Iterator<Item = &'a str>) -> String {
    const SHOWN: usize = 8;
    format!("{intro}: {}", first_few(names, SHOWN))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> ServiceKey {
        let (namespace, name) = text.split_once('/').unwrap_or(("default", text));
        ServiceKey { namespace: name_of(namespace), name: name_of(name) }
    }

    fn name_of(text: &str) -> Name {
        Name::new(text).expect("a name")
    }

    #[test]
    fn suggests_a_similar_or_existing_service_for_an_unknown_one() {
        let check = |wanted: &str, known: &[&str], expected: &str| {
            let known: Vec<ServiceKey> = known.iter().map(|text| key(text)).collect();
            let help = no_such_service(&key(wanted), &known).help.unwrap_or_default();
            assert_eq!(help, expected, "{wanted} of {known:?}");
        };
        check("web", &["shop/web"], "it exists in namespace shop: use shop/web or -n shop");
        check("wev", &["web", "api"], "did you mean web?");
        check("wev", &["shop/web", "api"], "did you mean shop/web?");
        check("orders", &["web", "api"], "existing services: web, api");
        check("shpo/orders", &["shop/web", "api"], "namespace shpo has no services; did you mean -n shop?");
        check(
            "zzz/orders",
            &["web"],
            "namespace zzz has no services; list all services with `wharf get services -A`",
        );
        check("web", &[], "the cluster has no services; create one with `wharf apply -f FILE`");
    }
}
