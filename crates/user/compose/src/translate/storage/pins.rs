//! Decides which absolute paths are data on one node.
//!
//! Under Docker, all services see one host. So a path is pinned, unless the file asks for several nodes in a way that
//! only makes sense without that.

use std::path::Path;

use super::{Mount, OfNode, Source, Storage};
use crate::translate::workloads::Workload;
use crate::translate::{Context, credentials};

/// The trees that describe a node, or are temporary. Nobody expects them to move with a replica.
const SYSTEM_TREES: &str = "/proc /sys /dev /run /var/run /lib /boot /usr/lib /usr/bin /usr/src /usr/share/zoneinfo \
                            /usr/share/ca-certificates /etc/ssl/certs /etc/pki /tmp/.X11-unix";
const SYSTEM_PATHS: &str = "/ /tmp /var/log /etc /etc/localtime /etc/timezone /etc/hostname /etc/machine-id /etc/hosts \
                            /etc/passwd /etc/group /etc/os-release /etc/resolv.conf";

pub(super) fn is_of_system(path: &str) -> bool {
    SYSTEM_PATHS.split(' ').any(|it| it == path)
        || SYSTEM_TREES.split(' ').any(|it| Path::new(path).starts_with(it))
}

/// The mount of a path that is pinned so far.
struct User<'w, 'a> {
    workload: &'w Workload<'a>,
    path: String,
    writes: bool,
}

/// Removes the pins that contradict the placement of their services, with a warning.
pub(super) fn release<'a>(storage: &mut Storage<'a>, context: &Context<'a>) {
    let user = |service: &str, mount: &Mount<'a>| {
        let Source::OfNode(OfNode::HostPath { path, pin: true, exclusive: false, .. }) = mount.source.clone()
        else {
            return None;
        };
        Some(User { workload: context.workloads.of_service(service)?, path, writes: !mount.is_read_only })
    };
    let all =
        storage.mounts.iter().flat_map(|(service, mounts)| mounts.iter().filter_map(|it| user(service, it)));
    let all: Vec<User<'_, 'a>> = all.collect();
    for (service, mounts) in &mut storage.mounts {
        for mount in mounts {
            let Some(own) = user(service, mount).filter(|own| !own.stays(&all, context)) else { continue };
            if !mount.is_chosen {
                let (path, target) = (credentials::redact(&own.path, mount.field.node), &mount.target);
                mount.field.warn(
                    format!("each replica of `{service}` sees the `{path}` of its own node"),
                    format!(
                        "add `x-wharf: {{ as: {{ {target}: sharedPath }} }}` to the service to confirm \
                        that; `volume` gives all the same data, and `config` the files of this machine"
                    ),
                );
            }
            if let Source::OfNode(OfNode::HostPath { pin, .. }) = &mut mount.source {
                *pin = false;
            }
        }
    }
}

impl User<'_, '_> {
    fn stays(&self, all: &[User<'_, '_>], context: &Context<'_>) -> bool {
        let overlaps = |it: &&User<'_, '_>| {
            Path::new(&it.path).starts_with(&self.path) || Path::new(&self.path).starts_with(&it.path)
        };
        let mut others = all.iter().filter(overlaps);
        let rules = self.workload.node_rules();
        let is_elsewhere = |it: &User<'_, '_>| {
            rules.is_some() && it.workload.node_rules().is_some_and(|theirs| Some(theirs) != rules)
        };
        !self.workload.needs_several_nodes()
            && !others.clone().any(is_elsewhere)
            && (!self.workload.has_several_replicas() || !context.is_stack && others.any(|it| it.writes))
    }
}
