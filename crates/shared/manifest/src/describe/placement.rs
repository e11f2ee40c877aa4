//! The fields for placement rules and lost nodes.

use model::{Failover, Millis, Node, NodeLoss, OnDrain, PlacementRules};
use serde_json::json;

use super::{named, template::DAY};
use crate::leaf::amount::Span;
use crate::leaf::word::{LABEL_NAME, LABEL_VALUE, NAME, NAME_PATTERN};
use crate::leaf::{BOOLEAN, Invalid, Leaf, OneOf, text};
use crate::shape::List;
use crate::shape::record::{Fields, Record, lens};

pub(super) fn rules_of_service() -> Record<PlacementRules> {
    let fields = rules().field(
        "rebalance",
        "Whether the cluster runs `wharf rebalance` for the service after each change of a node. Volumes never move. \
         Without it, only `repairs.spread` moves replicas.",
        BOOLEAN,
        lens!(rebalance),
    );
    let about = "The nodes on which replicas may run. A change creates no new revision: only replicas on nodes that are no \
                 longer allowed are replaced. Global services have only `nodes`, `apartFrom` and `reserved`.";
    Record::new("Placement", about, PlacementRules::default(), fields)
}

pub(super) fn rules_of_job() -> Record<PlacementRules> {
    let about = "The nodes on which the attempts of a job may start. A change starts no run.";
    Record::new("JobPlacement", about, PlacementRules::default(), rules())
}

fn rules() -> Fields<PlacementRules> {
    let services = || List { item: NAME, min: 0, max: 64 };
    Fields::<PlacementRules>::new()
        .field(
            "nodes",
            "Labels that a node must have. Every node has its name as `wharf/name`, and its architecture, \
             `amd64` or `arm64`, as `wharf/arch`. Replicas on nodes that \
             lack one are replaced on others.",
            named(LABEL_VALUE),
            lens!(nodes),
        )
        .optional(
            "spread",
            "A label of the nodes, such as `zone`: replicas are spread evenly over its values, as far as capacity allows.",
            LABEL_NAME,
            lens!(spread),
        )
        .optional(
            "onePer",
            "At most one slot runs on each node, or on the nodes with the same value of a label. Further ones wait.",
            ONE_PER,
            lens!(one_per),
        )
        .field("with", "Services of the same namespace. A node must have a replica of each of them.", services(), lens!(with))
        .field(
            "apartFrom",
            "Services of the same namespace. A node must not have a replica of any of them.",
            services(),
            lens!(apart_from),
        )
        .optional(
            "reserved",
            "Only the nodes that `wharf node reserve` has reserved for this purpose. `\"*\"`: all nodes, reserved or not. By \
             default only nodes that are not reserved.",
            PURPOSE,
            lens!(reserved),
        )
}

/// The word for the label that is different on each node.
const NODE: &str = "node";

const ONE_PER: Leaf<String> = Leaf {
    expected: "`node`, or the name of a label such as `zone`",
    read: |scalar| {
        (LABEL_NAME.read)(scalar).map(|label| if label == NODE { Node::NAME_LABEL.to_owned() } else { label })
    },
    write: |label| json!(if label == Node::NAME_LABEL { NODE } else { label }),
    schema: LABEL_NAME.schema,
};

pub(super) const PURPOSE: Leaf<String> = Leaf {
    expected: "a purpose such as `database`, or `\"*\"`",
    read: |scalar| match text(scalar) {
        Ok(PlacementRules::ANY_NODE) => Ok(scalar.text.clone()),
        Ok(_) => (NAME.read)(scalar).map(|name| name.to_string()),
        Err(_) => Err(Invalid::Fix("write the purpose from `wharf node reserve NODE PURPOSE`".to_owned())),
    },
    write: |purpose| json!(purpose),
    schema: || json!({ "type": "string", "pattern": format!(r"^\*$|{NAME_PATTERN}") }),
};

pub(crate) const ON_DRAIN: OneOf<OnDrain> = OneOf(&[("wait", OnDrain::Wait), ("move", OnDrain::Move)]);

pub(crate) fn node_loss() -> Record<NodeLoss> {
    let fields = Fields::<NodeLoss>::new().field(
        "replaceAfter",
        "How long a node that is down may take to return before its replicas are replaced. A node that returns in \
         time keeps them; a node that returns later stops them.",
        Span { min: Millis::ZERO, max: DAY },
        lens!(replace_after),
    )
    .optional(
        "recoverAfter",
        "How long a node that is down may take to return before its volumes are replaced on another node. With \
         `replication`, the member begins empty, by default after 15 minutes. Other services need `onPartition: stop`, \
         and continue with their last backup, which lacks the later writes; by default they wait.",
        Span { min: Millis::ZERO, max: Millis(30 * DAY.0) },
        lens!(recover_after),
    );
    let about = "The replacement of replicas whose node is lost. A change creates no new revision.";
    Record::new("NodeLoss", about, NodeLoss::default(), fields)
}

pub(super) fn failover() -> Record<Failover> {
    let fields = Fields::<Failover>::new()
        .field(
            "after",
            "How long wharf waits for a silent node. That node stops the writers of the volumes at the same time.",
            Span { min: Millis::from_secs(15), max: DAY },
            lens!(after),
        )
        .field(
            "maxBackupAge",
            "How old the last backup may be at the last contact with the node. With an older one, wharf keeps waiting.",
            Span { min: Millis::from_secs(15), max: DAY },
            lens!(max_backup_age),
        );
    let about = "The [recovery of volumes](../deploy/reference/failover.md) from frequent backups, after the loss of \
                 their node.";
    Record::new("Failover", about, Failover::default(), fields)
}
