//! The volumes, pushed images, configs and secrets of a namespace.

use std::collections::BTreeMap;

use model::{Bytes, Digest, Mode, Name, Volume};
use store::State;

use super::{Unlimited, Use, workload::Workload};

#[derive(Default)]
pub(super) struct VolumeUse {
    pub(super) count: u64,
    pub(super) size: Use,
}

/// The volumes with one name.
#[derive(Default)]
struct Named<'a> {
    stored: Vec<&'a Volume>,
    /// The number of slots that have a volume or will get one.
    slots: u64,
    /// Whether the slots belong to nodes, so that they can have any numbers.
    is_global: bool,
    /// The largest size in the templates that mount it.
    size: Option<Bytes>,
    /// Whether one of these templates states no size. Its replicas would lift the limit.
    lacks_size: bool,
}

/// Counts the volumes that exist, and those that the services create once their replicas are placed.
pub(super) fn volumes<'a>(
    state: &'a State,
    namespace: &Name,
    workloads: impl Iterator<Item = Workload<'a>>,
) -> VolumeUse {
    let mut by_name: BTreeMap<&Name, Named<'_>> = BTreeMap::new();
    for volume in state.volumes().of_namespace(namespace).filter(|it| !it.is_host_folder()) {
        by_name.entry(&volume.key.name).or_default().stored.push(volume);
    }
    for Workload { service, slots, replicas, templates } in workloads {
        for (template, name) in
            templates.iter().flat_map(|one| one.volumes().into_iter().map(|name| (*one, name)))
        {
            if template.host_folders().any(|folder| folder.volume == name) {
                continue;
            }
            let (named, size) = (by_name.entry(name).or_default(), template.volume_size(name));
            let is_shared = template.shares(name);
            named.slots = named.slots.max(if is_shared { replicas.min(1) } else { slots });
            named.is_global |= !is_shared && service.spec.mode == Mode::Global;
            named.size = named.size.max(size);
            named.lacks_size |= size.is_none();
        }
    }
    let mut total = VolumeUse::default();
    for (name, Named { stored, slots, is_global, size, lacks_size }) in by_name {
        let is_mounted = |one: &Volume| is_global || u64::from(one.key.slot.get()) <= slots;
        let filled = stored.iter().filter(|one| is_mounted(one)).count();
        let new = slots.saturating_sub(filled as u64);
        let size_of = |one: &&Volume| if is_mounted(one) { one.size.max(size) } else { one.size.or(size) };
        let sizes = stored.iter().map(|volume| (1, size_of(volume))).chain([(new, size)]);
        for (count, size) in sizes.filter(|(count, _)| *count > 0) {
            total.count += count;
            total.size.add(count, size.unwrap_or_default().0);
            if lacks_size || size.is_none() {
                *total.size.unlimited.entry(Unlimited::Volume(name.clone())).or_default() += count;
            }
        }
    }
    total
}

/// Returns the bytes of the pushed images. An image with several names counts once, and so does a large layer that
/// several images have.
pub(super) fn images(state: &State, namespace: &Name) -> u64 {
    let mut parts: BTreeMap<&Digest, u64> = BTreeMap::new();
    for image in state.pushed_images().of_namespace(namespace) {
        let rest = image.layers.values().fold(image.size_bytes, |rest, bytes| rest.saturating_sub(*bytes));
        let layers = image.layers.iter().map(|(digest, bytes)| (digest, *bytes));
        for (digest, bytes) in layers.chain([(&image.pushed_digest, rest)]) {
            let known = parts.entry(digest).or_default();
            *known = (*known).max(bytes);
        }
    }
    parts.into_values().fold(0, u64::saturating_add)
}

/// Returns the bytes of configs and secrets. Earlier versions count, as they do for the limit of the whole cluster.
pub(super) fn values(state: &State, namespace: &Name) -> u64 {
    let contents = state.value_sets().contents().filter(|content| content.set.namespace == *namespace);
    contents.map(|content| model::value_set::size_of(&content.values) as u64).sum()
}
