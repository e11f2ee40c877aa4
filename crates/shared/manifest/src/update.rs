//! The update policy and its defaults, which depend on the rest of the service.
//!
//! The default order is start-first, or `auto` if nothing is known to call the service.
//! It is stop-first if two replicas at once would write to the same path of a host,
//! if a single replica writes to a shared volume, if at most one replica may run (`onPartition: stop`), with
//! `hostNetwork`, or if `maxSurge` is 0. The default limits depend on the order: start-first allows a surge of 25% and no
//! unavailable replica; stop-first replaces one replica at a time. The default of `minReady` depends on the readiness
//! probe. Explicit values are never changed; [`crate::check`] reports contradictions.

use model::{
    BlueGreen, CanaryStep, CountOrPercent, Millis, Mount, OnFailure, ServiceSpec, Strategy, UpdateOrder,
    UpdatePolicy,
};

use crate::describe::stage;
use crate::describe::template::{DAY, HOUR};
use crate::leaf::amount::{COUNT_OR_PERCENT, Span};
use crate::leaf::{BOOLEAN, OneOf, TEXT};
use crate::shape::record::{Fields, Record, lens};
use crate::shape::{Form, List};

/// `minReady` of services with and without a readiness probe. Each replica and each level of `dependsOn` can add it to a
/// deploy, so it is only long enough to notice a program that crashes while it starts.
const MIN_READY_CHECKED: Millis = Millis::from_secs(1);
const MIN_READY_UNCHECKED: Millis = Millis::from_secs(2);

/// The default of `watch`. All services of a deploy spend it at the same time.
const WATCH: Millis = Millis::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    /// See [`UpdatePolicy::runs_alone`].
    Auto,
    Fixed(UpdateOrder),
}

/// An update policy as written in a manifest.
#[derive(Clone, Debug)]
pub(crate) struct WrittenPolicy {
    order: Option<Order>,
    max_surge: Option<CountOrPercent>,
    max_unavailable: Option<CountOrPercent>,
    min_ready: Option<Millis>,
    steps: Option<Vec<CanaryStep>>,
    blue_green: Option<BlueGreen>,
    /// The values of the other fields, whose defaults do not depend on anything. Its strategy is ignored.
    rest: UpdatePolicy,
}

pub(crate) fn shape() -> Record<WrittenPolicy> {
    const ORDER: OneOf<Order> = OneOf(&[
        ("start-first", Order::Fixed(UpdateOrder::StartFirst)),
        ("stop-first", Order::Fixed(UpdateOrder::StopFirst)),
        ("auto", Order::Auto),
    ]);
    const ON_FAILURE: OneOf<OnFailure> = OneOf(&[
        ("rollback", OnFailure::Rollback),
        ("pause", OnFailure::Pause),
        ("continue", OnFailure::Continue),
    ]);
    let deadline = || Span { min: Millis::from_secs(1), max: DAY };
    let fields = Fields::<WrittenPolicy>::new()
        .optional(
            "order",
            "`start-first`: a new replica is ready before the old one stops. `stop-first`: the old one has ended before \
             the new one starts. `auto`: start-first, except for a single replica that listens on no TCP port. By \
             default start-first, or `auto` without ports and routes, but stop-first with a writable hostPath, a volume \
             that is not shared, a writable shared volume in a single replica, `hostNetwork`, `onPartition: stop` or a \
             maxSurge of 0.",
            ORDER,
            lens!(order),
        )
        .field(
            "orderWithData",
            "The order that replaces start-first in rolling updates once a volume with `onWrite` exists.",
            OneOf(&[("stop-first", false), ("start-first", true)]),
            lens!(rest.overlaps_with_data),
        )
        .optional(
            "maxSurge",
            "How many replicas there may be beyond `replicas`; a percentage is rounded up. Only for start-first, and \
             25% by default.",
            COUNT_OR_PERCENT,
            lens!(max_surge),
        )
        .optional(
            "maxUnavailable",
            "How many of `replicas` may be missing; a percentage is rounded down. By default 0 for start-first, and 1 \
             for stop-first.",
            COUNT_OR_PERCENT,
            lens!(max_unavailable),
        )
        .optional(
            "minReady",
            "How long a new replica must stay ready before it counts as available. By default 1s with a readiness probe, \
             and 2s without.",
            Span { min: Millis::ZERO, max: HOUR },
            lens!(min_ready),
        )
        .field(
            "watch",
            "How long the new replicas of a deploy must stay ready before it completes. Crashes count until then. \
             Traffic, old replicas and dependent services do not wait for this.",
            Span { min: Millis::ZERO, max: HOUR },
            lens!(rest.watch),
        )
        .field(
            "healthyDeadline",
            "A replica fails if it is not ready this long after its containers started. Fetching images \
             is not counted.",
            deadline(),
            lens!(rest.healthy_deadline),
        )
        .field(
            "progressDeadline",
            "A rollout fails if no replica becomes available for this long.",
            deadline(),
            lens!(rest.progress_deadline),
        )
        .field(
            "onFailure",
            "`rollback`: go back to the last stable revision. `pause`: keep all replicas as they are and wait for a user. \
             `continue`: update the other replicas.",
            ON_FAILURE,
            lens!(rest.on_failure),
        )
        .field(
            "awaitUpgrades",
            "Whether the rollout waits without a deadline for a new replica that runs and can write to a volume, a \
             hostPath or NFS. Its program may be upgrading that data. A program that exits still fails the rollout.",
            BOOLEAN,
            lens!(rest.await_upgrades),
        )
        .field(
            "failFast",
            "Whether a second exit also fails the first rollout of the service, unless a service in `dependsOnStart` is \
             starting. Otherwise that rollout tolerates exits until `healthyDeadline`.",
            BOOLEAN,
            lens!(rest.fail_fast),
        )
        .field(
            "allowDowngrade",
            "Volumes whose databases an older image may use after a newer one, by their names or by their paths in the \
             container. They never [prevent a rollback](../deploy/reference/deploys.md#databases).",
            List { item: TEXT, min: 0, max: 256 },
            lens!(rest.allow_downgrade),
        )
        .field(
            "forbidDowngrade",
            "Volumes in which a change of any file prevents a rollback, not only one of a known database. They are named \
             as in `allowDowngrade`, and this list wins.",
            List { item: TEXT, min: 0, max: 256 },
            lens!(rest.forbid_downgrade),
        );
    Record::new(
        "Update",
        "How a service moves from one revision to the next.",
        WrittenPolicy::unset(),
        with_stages(fields),
    )
}

fn with_stages(fields: Fields<WrittenPolicy>) -> Fields<WrittenPolicy> {
    fields
        .optional(
            "steps",
            "A canary rollout: the new revision passes these steps before the old replicas are replaced.",
            stage::steps(),
            lens!(steps),
        )
        .optional(
            "blueGreen",
            "A blue-green rollout, instead of `steps`.",
            stage::blue_green(),
            lens!(blue_green),
        )
}

impl WrittenPolicy {
    pub(crate) fn unset() -> WrittenPolicy {
        WrittenPolicy {
            order: None,
            max_surge: None,
            max_unavailable: None,
            min_ready: None,
            steps: None,
            blue_green: None,
            rest: UpdatePolicy { watch: WATCH, ..UpdatePolicy::default() },
        }
    }

    /// Returns the policy with all defaults.
    pub(crate) fn resolve(&self, spec: &ServiceSpec) -> UpdatePolicy {
        let no_surge = self.max_surge.is_some_and(is_zero);
        let default_order = match no_surge || single_writer(spec).is_some() || spec.template.runs_once() {
            true => Order::Fixed(UpdateOrder::StopFirst),
            false if !spec.traits().has_port => Order::Auto,
            false => Order::Fixed(UpdateOrder::StartFirst),
        };
        let (order, runs_alone) = match self.order.unwrap_or(default_order) {
            Order::Auto => (UpdateOrder::StartFirst, true),
            Order::Fixed(order) => (order, false),
        };
        let (surge, unavailable) = match order {
            UpdateOrder::StartFirst => (CountOrPercent::Percent(25), CountOrPercent::Count(0)),
            UpdateOrder::StopFirst => (CountOrPercent::Count(0), CountOrPercent::Count(1)),
        };
        let strategy = match (&self.steps, &self.blue_green) {
            (Some(steps), _) => Strategy::Canary(steps.clone()),
            (None, Some(both)) => Strategy::BlueGreen(both.clone()),
            (None, None) => Strategy::Rolling,
        };
        UpdatePolicy {
            strategy,
            order,
            runs_alone,
            max_surge: self.max_surge.unwrap_or(surge),
            max_unavailable: self.max_unavailable.unwrap_or(unavailable),
            min_ready: self.min_ready.unwrap_or(default_min_ready(spec)),
            ..self.rest.clone()
        }
    }

    /// Returns the fields to write for the policy of `spec`.
    pub(crate) fn of(spec: &ServiceSpec, form: Form) -> WrittenPolicy {
        let (steps, blue_green) = match spec.update.strategy.clone() {
            Strategy::Rolling => (None, None),
            Strategy::Canary(steps) => (Some(steps), None),
            Strategy::BlueGreen(both) => (None, Some(both)),
        };
        let all = WrittenPolicy {
            order: Some(if spec.update.runs_alone { Order::Auto } else { Order::Fixed(spec.update.order) }),
            max_surge: Some(spec.update.max_surge),
            max_unavailable: Some(spec.update.max_unavailable),
            min_ready: Some(spec.update.min_ready),
            steps,
            blue_green,
            rest: spec.update.clone(),
        };
        match form {
            Form::Full => all,
            Form::Short => {
                let min_ready = all.min_ready.filter(|stated| *stated != default_min_ready(spec));
                WrittenPolicy { min_ready, ..all }.shortest(spec)
            }
        }
    }

    /// Returns the smallest set of fields that results in the same policy.
    fn shortest(self, spec: &ServiceSpec) -> WrittenPolicy {
        // Each bit keeps one field. Smaller sets come first, and the order is preferred to the limits.
        const SUBSETS: [u8; 7] = [0b000, 0b001, 0b010, 0b100, 0b011, 0b101, 0b110];
        let subset = |bits: u8| WrittenPolicy {
            order: self.order.filter(|_| bits & 0b001 != 0),
            max_surge: self.max_surge.filter(|_| bits & 0b010 != 0),
            max_unavailable: self.max_unavailable.filter(|_| bits & 0b100 != 0),
            ..self.clone()
        };
        let says_it = |asked: &WrittenPolicy| asked.resolve(spec) == spec.update;
        SUBSETS.into_iter().map(subset).find(says_it).unwrap_or(self.clone())
    }
}

fn default_min_ready(spec: &ServiceSpec) -> Millis {
    if spec.template.main.health.readiness.is_some() { MIN_READY_CHECKED } else { MIN_READY_UNCHECKED }
}

pub(crate) fn is_zero(amount: CountOrPercent) -> bool {
    match amount {
        CountOrPercent::Count(count) => count == 0,
        CountOrPercent::Percent(percent) => percent == 0,
    }
}

/// Names the mount that may allow only one process at a time. A single replica with a shared volume may be a database.
pub(crate) fn single_writer(spec: &ServiceSpec) -> Option<&'static str> {
    spec.template.containers().flat_map(|container| &container.mounts).find_map(|mount| match mount {
        Mount::HostPath { read_only, .. } => (!read_only).then_some("a writable hostPath"),
        Mount::Volume { shared, .. } => (*shared && mount.keeps_writes() && spec.fewest_replicas() <= 1)
            .then_some("one replica that writes to a shared volume"),
        Mount::Tmpfs { .. } | Mount::Image { .. } | Mount::Nfs { .. } | Mount::Values { .. } => None,
    })
}
