//! The fields of canary and blue-green rollouts.

use model::{BlueGreen, CanaryStep, Millis, Strategy};

use super::template::DAY;
use crate::leaf::amount::Span;
use crate::leaf::route::{EXACT_HOST, PAUSE, SHARE};
use crate::shape::List;
use crate::shape::record::{Fields, Record, lens};

pub(crate) fn steps() -> List<Record<CanaryStep>> {
    let fields = Fields::<CanaryStep>::new()
        .required("traffic", "The share of the new revision, such as `10%`.", SHARE, lens!(traffic))
        .required(
            "pause",
            "How long the share stays: a time such as `5m`, or `manual` to wait for `wharf rollout promote`.",
            PAUSE,
            lens!(pause),
        );
    let about = "A step of a canary rollout. New replicas start beside the old ones, and then get a share of the traffic.";
    let item = Record::new("CanaryStep", about, CanaryStep { traffic: 100, pause: None }, fields);
    List { item, min: 1, max: Strategy::MAX_STEPS }
}

pub(crate) fn blue_green() -> Record<BlueGreen> {
    let fields = Fields::<BlueGreen>::new()
        .optional(
            "preview",
            "A host name that always leads to the newest revision. It has the paths and options, including `tls`, of the \
             first host in `routes` that is not a redirect.",
            EXACT_HOST,
            lens!(preview),
        )
        .field(
            "pause",
            "The time from when all new replicas are available to the switch. `manual` waits for `wharf rollout promote`.",
            PAUSE,
            lens!(pause),
        )
        .field(
            "keep",
            "How long the old replicas stay after the switch, for an immediate `wharf rollout abort`.",
            Span { min: Millis::ZERO, max: Millis(7 * DAY.0) },
            lens!(keep),
        );
    let about =
        "A rollout that starts all new replicas beside the old ones, and then switches the traffic at once.";
    Record::new("BlueGreen", about, BlueGreen::default(), fields)
}
