//! Explains why a global service has no replica on some nodes.

use model::{Mode, Slot, Unplaceable, WaitingOn};

use crate::{
    facts::wanted::{LeftOut, lacks_room},
    steps::{Draft, slots::global},
};

/// Names the nodes that are left out, and explains why no node can take a replica if that is so.
pub(crate) fn waiting_on(draft: &Draft<'_>) -> Vec<WaitingOn> {
    if draft.service.spec.mode != Mode::Global {
        return Vec::new();
    }
    let successors = draft.wanted_slots().filter_map(|slot| draft.successor(slot));
    let unfit =
        successors.filter(|new| new.node.is_none()).filter_map(|new| Some((new.slot, new.exhausted?)));
    let unfit: Vec<(Slot, &Unplaceable)> = unfit.collect();
    let placement = unfit.first().map(|(slot, _)| WaitingOn::Placement {
        slot: *slot,
        reason: scheduler::merge(unfit.iter().map(|(_, reason)| *reason)),
    });
    let skipped = draft.wanted.left_out.iter().map(|(slot, (node, reason))| WaitingOn::SkippedNode {
        node: draft.state.node_name(*node),
        reason: explain(draft, *slot, *reason),
    });
    placement.into_iter().chain(skipped).collect()
}

fn explain(draft: &Draft<'_>, slot: Slot, reason: LeftOut<'_>) -> String {
    match reason {
        LeftOut::Down => "is down".to_owned(),
        LeftOut::Cordoned => "is cordoned".to_owned(),
        LeftOut::Draining => "is being drained; its replica stops after all others".to_owned(),
        LeftOut::Unfit(reason) if reason.data_wait().is_some() || reason.nodes == 0 => {
            format!("cannot use the volumes of slot {slot}: {reason}")
        }
        LeftOut::Unfit(reason)
            if lacks_room(reason)
                && draft.limits.max_unavailable == 0
                && global::has_predecessor(draft, slot) =>
        {
            let lack = reason.of_one_node();
            format!("{lack} beside the present replica; `update.maxUnavailable: 1` lets that one stop first")
        }
        LeftOut::Unfit(reason) => reason.of_one_node(),
    }
}
