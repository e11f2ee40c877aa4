//! The refusals of requests that a limit of their namespace forbids.

use std::fmt;

use model::{Name, Quantity};

/// The most containers or volumes that a refusal lists.
const MAX_LISTED: usize = 10;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    #[error(
        "namespace {namespace} has the limit `{}: {}` and uses {}; this request needs {} more: {}, or ask an \
         administrator to raise the limit",
        quantity.as_str(), quantity.show(*limit), quantity.show(*used), quantity.show(wanted - used),
        how_to_free(*quantity, namespace)
    )]
    Exceeded { namespace: Name, quantity: Quantity, limit: u64, used: u64, wanted: u64 },
    #[error(
        "namespace {namespace} has the limit `{}: {}`, and this request adds use without a limit of its own: {}; {}",
        quantity.as_str(), quantity.show(*limit), listed(all), how_to_limit(*quantity)
    )]
    Unlimited { namespace: Name, quantity: Quantity, limit: u64, all: Vec<Unlimited> },
    #[error(
        "namespace {namespace} has the limit `{}: {}`, and its replicas that are still stopping use {}: repeat the \
         request when they have stopped; `wharf ps -n {namespace}` lists them",
        quantity.as_str(), quantity.show(*limit), quantity.show(*stopping)
    )]
    Stopping { namespace: Name, quantity: Quantity, limit: u64, stopping: u64 },
    #[error(
        "namespace {namespace} has the limit `imageStorage: {}` and uses {}; a layer of this image alone has {} or more: \
         {}, or ask an administrator to raise the limit",
        Quantity::ImageStorage.show(*limit), Quantity::ImageStorage.show(*used), Quantity::ImageStorage.show(*bytes),
        how_to_free(Quantity::ImageStorage, namespace)
    )]
    UploadTooLarge { namespace: Name, limit: u64, used: u64, bytes: u64 },
}

/// An object whose use is unknown, because it has no limit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unlimited {
    Container { service: Name, container: Name },
    Volume(Name),
}

impl fmt::Display for Unlimited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unlimited::Container { service, container } if container.as_str() == "main" => {
                write!(f, "service {service}")
            }
            Unlimited::Container { service, container } => {
                write!(f, "container {container} of service {service}")
            }
            Unlimited::Volume(name) => write!(f, "volume {name}"),
        }
    }
}

fn listed(all: &[Unlimited]) -> String {
    let mut words: Vec<String> = all.iter().take(MAX_LISTED).map(ToString::to_string).collect();
    words.extend((all.len() > MAX_LISTED).then(|| format!("and {} more", all.len() - MAX_LISTED)));
    words.join(", ")
}

fn how_to_free(quantity: Quantity, namespace: &Name) -> String {
    match quantity {
        Quantity::Cpu | Quantity::Memory => format!(
            "lower `resources.{}` or the number of replicas (a smaller size frees room once its rollout has completed)",
            quantity.as_str()
        ),
        Quantity::Replicas => "scale down or delete a service or job".to_owned(),
        Quantity::Volumes => format!("delete an unused volume with `wharf volume rm -n {namespace}`"),
        Quantity::VolumeStorage => {
            format!("choose a smaller `size`, delete an unused volume with `wharf volume rm -n {namespace}`")
        }
        Quantity::ImageStorage => {
            format!(
                "remove unused images with `wharf image prune --only {namespace} --older-than 10m`, and those of earlier \
             revisions with `wharf image rm`"
            )
        }
        Quantity::PublishedPorts => "publish fewer ports (routes need none)".to_owned(),
        Quantity::Objects => format!(
            "delete a service, job, route, config or secret, remove unused images with `wharf image prune --only \
             {namespace} --older-than 10m`"
        ),
        Quantity::ConfigStorage => {
            "delete a config or secret (earlier versions count while a revision uses them)".to_owned()
        }
    }
}

fn how_to_limit(quantity: Quantity) -> &'static str {
    match quantity {
        Quantity::Cpu => {
            "give each container a limit such as `resources: {cpu: 0.5}`, `cpus: 0.5` in a Compose file, or \
             `wharf run --cpus 0.5`; a service that runs without one needs this rollout before it gets more replicas"
        }
        Quantity::Memory => {
            "give each container a limit such as `resources: {memory: 512Mi}`, or `mem_limit: 512m` in a Compose file; \
             a service that runs without one needs this rollout before it gets more replicas"
        }
        Quantity::VolumeStorage => {
            "give its mount in each service a size such as `size: 1Gi`, or in a Compose file `x-wharf: {size: 1Gi}` \
             on the top-level volume or on the mount; apply such a service before you restore or adopt a new volume"
        }
        Quantity::Replicas
        | Quantity::Volumes
        | Quantity::ImageStorage
        | Quantity::PublishedPorts
        | Quantity::Objects
        | Quantity::ConfigStorage => {
            unreachable!("the use of {quantity:?} is always known")
        }
    }
}
