//! Rules for the volumes of members, and for recoveries after the loss of a node.

use model::{Mode, OnPartition, ServiceSpec};

use super::Violation;
use crate::path::Path;

pub(super) fn check(spec: &ServiceSpec, violations: &mut Vec<Violation>) {
    if spec.has_members() {
        violations.extend(volumes(spec));
    } else if spec.node_loss.recover_after.is_some() {
        violations.extend(recovery(spec));
    }
}

fn volumes(spec: &ServiceSpec) -> Option<Violation> {
    let refuse = |message: String, help| Some(Violation::new(Path::of("spec.replication"), message, help));
    if let Some(volume) = spec.template.shared_volumes().next() {
        return refuse(
            format!("members need their own volumes, but `{volume}` is shared or a folder of the host"),
            "mount a volume that no other service uses",
        );
    }
    spec.template.own_volumes().next()?;
    if spec.mode == Mode::Global {
        return refuse(
            "a lost member is replaced on another node, which a global service cannot do".to_owned(),
            "write `replicas` and `placement: { onePer: node }`",
        );
    }
    if spec.replicas > 1 && spec.placement.one_per.is_none() {
        let help = "write `placement: { onePer: node }`, or `max_replicas_per_node: 1` in a Compose file";
        let violation = refuse("members on the same node would be lost together".to_owned(), help)?;
        return Some(violation.involving("spec.placement"));
    }
    None
}

fn recovery(spec: &ServiceSpec) -> Option<Violation> {
    let at = Path::of("spec.nodeLoss.recoverAfter");
    if spec.mode != Mode::Replicated {
        let message = "only the volumes of a service with `replicas` are recovered by themselves";
        return Some(Violation::new(at, message, "remove the line"));
    }
    (spec.template.on_partition == OnPartition::Continue).then(|| {
        let message = "a replica on a node that is only cut off would keep writing beside the recovered one";
        let help = "add `onPartition: stop`, with which a node stops it when it cannot reach the servers";
        Violation::new(at, message, help).involving("spec.onPartition")
    })
}
