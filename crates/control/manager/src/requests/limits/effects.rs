//! Tells an administrator which existing services the new defaults and limits of a namespace will change or refuse.
//!
//! Neither takes effect before the next deploy, which is often that of somebody else.

use model::{DefaultResources, Mount, Name, Quantity, ReplicaTemplate, Service, listing::first_few};
use store::State;

use super::{Use, limits_of, namespace_use, workload::Workload};

/// The most services, containers or volumes in one warning.
const MAX_LISTED: usize = 20;

/// Returns the warnings about a declared namespace and its previews.
pub(crate) fn warnings((before, after): (&State, &State), declared: &Name) -> Vec<String> {
    let previews = after.previews_of(declared).map(|preview| &preview.name);
    let namespaces = [declared].into_iter().chain(previews);
    namespaces.flat_map(|namespace| of_namespace((before, after), namespace)).collect()
}

/// A service with the template that its next deploy would have, if its files are unchanged.
struct NextDeploy<'a> {
    service: &'a Service,
    template: ReplicaTemplate,
}

fn of_namespace((before, after): (&State, &State), namespace: &Name) -> Vec<String> {
    let defaults = |state: &State| state.settings_of(namespace).map(|it| it.allowance.defaults);
    let old = defaults(before).unwrap_or_default();
    let new = defaults(after).unwrap_or_default();
    let existing = after.services_in(namespace).filter(|service| {
        service.deleting_since.is_none()
            && service.run_of().is_none()
            && before.service(&service.key).is_some()
    });
    let next = Vec::from_iter(existing.map(|service| NextDeploy::new(service, old, new)));
    let mut warnings = Vec::new();
    let replaced = next.iter().filter(|next| old != new && next.template != *next.service.spec.template);
    let replaced = Vec::from_iter(replaced.map(|next| &next.service.key.name));
    if !replaced.is_empty() {
        warnings.push(format!(
            "the `defaults` of namespace {namespace} restart these at their next deploy, unless their files have such \
             settings of their own: {}",
            first_few(replaced, MAX_LISTED)
        ));
    }
    let (old_limits, new_limits) = (limits_of(before, namespace), limits_of(after, namespace));
    for quantity in Quantity::ALL {
        if let Some(limit) = new_limits.of(quantity)
            && (old != new || old_limits.of(quantity) != Some(limit))
        {
            let used = use_after(&next, after, namespace, quantity);
            warnings.extend(refusals(namespace, quantity, limit, &used, &next));
        }
    }
    warnings
}

impl<'a> NextDeploy<'a> {
    /// The cluster does not know whether a setting came from the old defaults. One that equals them is assumed to.
    fn new(service: &'a Service, old: DefaultResources, new: DefaultResources) -> NextDeploy<'a> {
        let mut template = service.spec.template.to_inner();
        for container in template.containers_mut() {
            container.resources.cpu.take_if(|cpu| Some(*cpu) == old.cpu);
            container.resources.memory.take_if(|memory| Some(*memory) == old.memory);
            for mount in &mut container.mounts {
                if let Mount::Volume { size, .. } = mount {
                    size.take_if(|size| Some(*size) == old.volume_size);
                }
            }
        }
        new.apply_to(&mut template);
        if template.failover.is_none() || template.failover == old.failover {
            template.failover = new.failover.filter(|_| service.spec.can_fail_over());
        }
        NextDeploy { service, template }
    }
}

/// Returns the use of a quantity after the next deploy of all services.
fn use_after(next: &[NextDeploy<'_>], state: &State, namespace: &Name, quantity: Quantity) -> Use {
    let workloads = next
        .iter()
        .map(|next| Workload { templates: vec![&next.template], ..Workload::of(state, next.service) });
    let mut total = Use::default();
    match quantity {
        Quantity::Cpu => workloads.for_each(|workload| workload.add_cpu(&mut total)),
        Quantity::Memory => workloads.for_each(|workload| workload.add_memory(&mut total)),
        Quantity::VolumeStorage => total = super::storage::volumes(state, namespace, workloads).size,
        Quantity::Replicas
        | Quantity::PublishedPorts
        | Quantity::Volumes
        | Quantity::ImageStorage
        | Quantity::ConfigStorage
        | Quantity::Objects => total = namespace_use(state, namespace, quantity),
    }
    total
}

fn refusals(
    namespace: &Name,
    quantity: Quantity,
    limit: u64,
    used: &Use,
    next: &[NextDeploy<'_>],
) -> Vec<String> {
    let subject =
        format!("the limit `{}: {}` of namespace {namespace}", quantity.as_str(), quantity.show(limit));
    let mut warnings = Vec::new();
    if used.amount > limit && !next.is_empty() {
        warnings.push(format!(
            "{subject} refuses each deploy that raises the use, also by a new default, because these need {}: {}",
            quantity.show(used.amount),
            first_few(next.iter().map(|next| &next.service.key.name), MAX_LISTED)
        ));
    }
    if !used.unlimited.is_empty() {
        warnings.push(format!(
            "{subject} refuses more instances of these, because they have no limit of their own: {}",
            first_few(used.unlimited.keys(), MAX_LISTED)
        ));
    }
    warnings
}
