//! The limits of namespaces: the use of a namespace, and the check of requests against its limits.
//!
//! The use follows from the replicated state alone, and includes everything that the cluster can start without another
//! request: rollbacks, scheduled runs, the volumes of slots that are not placed yet. So only requests are checked, and a
//! rollout, a drain or a rollback never waits for room. The second replica that a slot has during such a change is not
//! counted; `stopping` bounds those that repeated requests leave behind.
//!
//! The check compares the state after all earlier proposals with the state after the request, so concurrent requests
//! cannot pass a limit together. It refuses only growth: a namespace that is above a limit can still deploy.
//!
//! Start reading at [`namespace_use`]; `workload` counts one service or job, `error` words the refusals, and
//! `effects` announces them.

pub(crate) mod effects;
mod error;
mod stopping;
mod storage;
mod workload;

use std::collections::{BTreeMap, BTreeSet};

use model::{Name, NamespaceLimits, PushedImage, Quantity, Version};
use store::{Command, NamespaceContents, PushChange, State, TrustChange, VolumeChange};

pub use self::error::{LimitError, Unlimited};
use self::workload::Workload;
use crate::RequestError;

/// The use of one quantity in a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Use {
    pub amount: u64,
    /// The containers or volumes without a limit of their own, each with its number of instances.
    pub unlimited: BTreeMap<Unlimited, u64>,
}

impl Use {
    fn add(&mut self, count: u64, each: u64) {
        self.amount = self.amount.saturating_add(count.saturating_mul(each));
    }
}

/// Returns the use of a quantity in a namespace.
pub fn namespace_use(state: &State, namespace: &Name, quantity: Quantity) -> Use {
    let workloads = || state.services_in(namespace).map(|service| Workload::of(state, service));
    let mut total = Use::default();
    match quantity {
        Quantity::Cpu => workloads().for_each(|workload| workload.add_cpu(&mut total)),
        Quantity::Memory => workloads().for_each(|workload| workload.add_memory(&mut total)),
        Quantity::Replicas => workloads().for_each(|workload| total.add(workload.replicas, 1)),
        Quantity::PublishedPorts => workloads().for_each(|workload| total.add(workload.ports(), 1)),
        Quantity::Volumes => total.add(storage::volumes(state, namespace, workloads()).count, 1),
        Quantity::VolumeStorage => total = storage::volumes(state, namespace, workloads()).size,
        Quantity::ImageStorage => total.add(storage::images(state, namespace), 1),
        Quantity::ConfigStorage => total.add(storage::values(state, namespace), 1),
        Quantity::Objects => total.add(objects(state, namespace), 1),
    }
    total
}

/// Counts the objects that take room in the state of the servers, even if nothing runs. Volumes have their own limit.
fn objects(state: &State, namespace: &Name) -> u64 {
    let NamespaceContents { services, value_sets, volumes: _, images, registry_logins } =
        state.contents_of(namespace);
    let kept =
        services.iter().filter_map(|key| state.service(key)).filter(|one| one.deleting_since.is_none());
    let with_routes: usize = kept.map(|service| 1 + service.spec.routes.len()).sum();
    (with_routes + value_sets.len() + images.len() + registry_logins.len()) as u64
}

/// Refuses a change that raises a use above its limit, or adds instances without a limit of their own.
pub(crate) fn check<'a>(
    (before, after): (&State, &State),
    namespaces: impl IntoIterator<Item = &'a Name>,
) -> Result<(), RequestError> {
    let mut errors = Vec::new();
    for namespace in BTreeSet::from_iter(namespaces) {
        let limits = limits_of(after, namespace);
        for quantity in Quantity::ALL {
            let Some(limit) = limits.of(quantity) else { continue };
            let (old, new) =
                (namespace_use(before, namespace, quantity), namespace_use(after, namespace, quantity));
            let grown = new.unlimited.into_iter().filter(|(one, count)| Some(count) > old.unlimited.get(one));
            let all: Vec<Unlimited> = grown.map(|(one, _)| one).collect();
            if !all.is_empty() {
                errors.push(LimitError::Unlimited { namespace: namespace.clone(), quantity, limit, all });
            }
            if new.amount > limit.max(old.amount) {
                let (namespace, used, wanted) = (namespace.clone(), old.amount, new.amount);
                errors.push(LimitError::Exceeded { namespace, quantity, limit, used, wanted });
            } else if let Some(stopping) =
                stopping::excess((before, after), namespace, quantity, limit.max(old.amount))
            {
                errors.push(LimitError::Stopping { namespace: namespace.clone(), quantity, limit, stopping });
            }
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(RequestError::Limits(errors)) }
}

/// Returns the limits that apply to a namespace: its own, or those that a preview inherits.
pub fn limits_of(state: &State, namespace: &Name) -> NamespaceLimits {
    state.settings_of(namespace).map(|settings| settings.allowance.limits).unwrap_or_default()
}

/// Checks an image before its upload, as the request that names it will.
pub fn check_push(state: &State, image: PushedImage) -> Result<(), RequestError> {
    let (namespace, mut after) = (image.name.namespace.clone(), state.clone());
    let put = Command::PushImage(PushChange::Put(image));
    after
        .apply(Version(state.version().0 + 1), put)
        .map_err(|reason| RequestError::Rejected(vec![reason]))?;
    check((state, &after), [&namespace])
}

/// Returns the namespace whose use can grow by a command that concerns no declared object.
pub(crate) fn growing_namespace(command: &Command) -> Option<&Name> {
    match command {
        Command::Trust(TrustChange::PutRegistryLogin { login }) => Some(&login.namespace),
        Command::PushImage(PushChange::Put(image)) => Some(&image.name.namespace),
        Command::Backups { change, .. } => change.restored_volume().map(|volume| &volume.namespace),
        Command::Volumes {
            change: VolumeChange::Restore { volume, .. } | VolumeChange::Adopt { volume, .. },
            ..
        } => Some(&volume.namespace),
        _ => None,
    }
}
