//! The fields for placement rules and lost nodes.

use model::{Millis, NodeLoss, OnDrain, PlacementRules};

use super::{named, template::DAY};
use crate::leaf::OneOf;
use crate::leaf::amount::Span;
use crate::leaf::word::{LABEL_NAME, LABEL_VALUE};
use crate::shape::record::{Fields, Record, lens};

pub(crate) fn rules() -> Record<PlacementRules> {
    let fields = Fields::<PlacementRules>::new()
        .field(
            "nodes",
            "Labels that a node must have. Every node has its name as `wharf/name`. Replicas on nodes that \
             lack one are replaced on others.",
            named(LABEL_VALUE),
            lens!(nodes),
        )
        .optional(
            "spread",
            "A label of the nodes, such as `zone`: replicas are spread evenly over its values, as far as capacity allows.",
            LABEL_NAME,
            lens!(spread),
        );
    let about = "The nodes on which replicas may run. A change creates no new revision: only replicas on nodes that are no \
                 longer allowed are replaced.";
    Record::new("Placement", about, PlacementRules::default(), fields)
}

pub(crate) const ON_DRAIN: OneOf<OnDrain> = OneOf(&[("wait", OnDrain::Wait), ("move", OnDrain::Move)]);

pub(crate) fn node_loss() -> Record<NodeLoss> {
    let fields = Fields::<NodeLoss>::new().field(
        "replaceAfter",
        "How long a node that is down may take to return before its replicas are replaced. A node that returns in \
         time keeps them; a node that returns later stops them.",
        Span { min: Millis::ZERO, max: DAY },
        lens!(replace_after),
    );
    let about = "The replacement of replicas whose node is lost. A change creates no new revision.";
    Record::new("NodeLoss", about, NodeLoss::default(), fields)
}
