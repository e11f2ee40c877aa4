//! Rules of mounts: their targets in a container, and the agreement of all mounts of a volume.

use std::collections::BTreeMap;

use model::{ContainerSpec, Device, ImageVolumes, Mode, Mount, Name, Overlap, ServiceSpec, Strategy};

use super::{Violation, containers, repeated};
use crate::path::Path;

pub(super) fn targets(path: &Path, container: &ContainerSpec, violations: &mut Vec<Violation>) {
    let at = |i: usize| path.at("mounts").at(i).at("target");
    let target = |(i, mount): (usize, &Mount)| {
        (at(i), (normalized(mount.target()), container.is_copied_into_volume(mount)))
    };
    let targets = container.mounts.iter().enumerate().map(target);
    let message = |(target, _): &(String, bool)| format!("two mounts have the target `{target}`");
    repeated(targets, message, "only the second would be seen; remove one", violations);
    for (i, mount) in container.mounts.iter().enumerate() {
        let target = normalized(mount.target());
        let is_in =
            |dir: &str| target.strip_prefix(dir).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        // Monitoring and hardware programs expect these folders of the host at their usual places.
        let needs_host_path = is_in("/sys") || target == "/dev";
        if target == "/" || is_in("/proc") {
            let help = "`/` and `/proc` are made by wharf; choose another target";
            violations.push(Violation::new(at(i), format!("nothing can be mounted at `{target}`"), help));
        } else if needs_host_path && !matches!(mount, Mount::HostPath { .. }) {
            let help = "`/dev` and `/sys` have files of the kernel; choose another target";
            violations.push(Violation::new(
                at(i),
                format!("only a `hostPath` can be mounted at `{target}`"),
                help,
            ));
        }
    }
    let devices = container.host.devices.iter().enumerate().map(|(i, device)| match device {
        Device::Path { target, .. } => (path.at("devices").at(i), normalized(target)),
        Device::Cdi(name) => (path.at("devices").at(i), name.clone()),
    });
    repeated(devices, |device| format!("two devices are `{device}`"), "remove one", violations);
}

fn normalized(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
    format!("/{}", parts.join("/"))
}

pub(super) fn volumes(spec: &ServiceSpec, violations: &mut Vec<Violation>) {
    let must_overlap = spec.update.strategy != Strategy::Rolling
        || spec.mode.as_job().is_some_and(|job| job.overlap == Overlap::Allow);
    if spec.image_volumes == ImageVolumes::Keep && must_overlap {
        let message =
            "`imageVolumes: keep` allows one replica per slot, but stages and overlapping runs need two";
        let help = "remove it, and mount shared volumes at the paths with data";
        violations.push(Violation::new(
            Path::default().at("spec").at("imageVolumes"),
            message.to_owned(),
            help,
        ));
    }
    let mut owners: BTreeMap<&Name, (Path, &String)> = BTreeMap::new();
    let mut sharing: BTreeMap<&Name, (Path, bool)> = BTreeMap::new();
    for (path, container) in containers(spec) {
        for (i, mount) in container.mounts.iter().enumerate() {
            if let Mount::HostPath { source, pin: Some(_), .. } = mount
                && let Some(rule) =
                    separating_rule(spec).or((spec.mode == Mode::Global).then_some("`mode: global`"))
            {
                let message =
                    format!("`{source}` is pinned to one node, but {rule} keeps the replicas apart");
                let at = path.at("mounts").at(i).at("hostPath").at("pin");
                violations.push(Violation::new(
                    at,
                    message,
                    "write `pin: false` to use the path of each node",
                ));
            }
            let Mount::Volume { name, owner, shared, .. } = mount else { continue };
            let at = |field: &str| path.at("mounts").at(i).at(field);
            if let Some(other) =
                owner.as_ref().and_then(|owner| disagreement(&mut owners, name, at("owner"), owner))
            {
                let message = format!("the volume `{name}` has two owners");
                let violation =
                    Violation::new(at("owner"), message, "write `owner` at one of its mounts only");
                violations
                    .push(Violation { label: Some("the other owner"), ..violation.involving_path(other) });
            }
            if let Some(other) = disagreement(&mut sharing, name, at("shared"), *shared) {
                let message = format!("the volume `{name}` is shared in only some of its mounts");
                let violation =
                    Violation::new(at("shared"), message, "write `shared: true` at all of them, or at none");
                violations
                    .push(Violation { label: Some("the other mount"), ..violation.involving_path(other) });
            } else if *shared && spec.mode == Mode::Global {
                let message =
                    format!("a global service cannot share the volume `{name}`, which is on one node");
                let help = "remove `shared` for a volume on each node, or mount `nfs`";
                violations.push(Violation::new(at("shared"), message, help));
            } else if let Some(rule) = separating_rule(spec).filter(|_| *shared) {
                let message = format!(
                    "the replicas share the volume `{name}` on one node, but {rule} keeps them apart"
                );
                let help = "run one replica, or mount `nfs` to share files between nodes";
                violations.push(Violation::new(at("shared"), message, help));
            }
        }
    }
}

/// Returns the setting that puts the replicas of a service on different nodes.
fn separating_rule(spec: &ServiceSpec) -> Option<&'static str> {
    let has_host_ports = spec.template.host_network && !spec.template.ports.is_empty();
    let rule = spec.placement.one_per.as_ref().map(|_| "`onePer`");
    let rule = rule.or(has_host_ports.then_some("`hostNetwork` with ports"));
    rule.filter(|_| spec.mode == Mode::Replicated && spec.replicas > 1)
}

/// Records the first value of each volume. Returns its path if this one differs.
fn disagreement<'a, V: Copy + PartialEq>(
    known: &mut BTreeMap<&'a Name, (Path, V)>,
    volume: &'a Name,
    at: Path,
    value: V,
) -> Option<Path> {
    let (first_at, first) = known.entry(volume).or_insert((at, value));
    (*first != value).then(|| first_at.clone())
}
