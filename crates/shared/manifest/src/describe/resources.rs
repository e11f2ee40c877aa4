//! The fields that limit a container, and those that reserve resources for it.

use std::collections::BTreeMap;

use model::{Bytes, ContainerSpec, Reservation, Resources, Ulimit};

use crate::leaf::Int;
use crate::leaf::amount::{CPU, Memory, RESERVED_CPU};
use crate::leaf::system::{LIMIT, ULIMIT_PATTERN, ULIMITS};
use crate::shape::checked::Checked;
use crate::shape::or_text::OrText;
use crate::shape::or_word::OrWord;
use crate::shape::record::{Fields, Record, lens};
use crate::shape::{Shape, Table, Via};

/// PID_MAX_LIMIT of 64-bit kernels. Source: proc_sys_kernel(5), `pid_max`.
const MAX_PIDS: u32 = 4_194_304;
const MAX_BYTES: Bytes = Bytes(64 << 40);

pub(super) fn fields() -> Fields<ContainerSpec> {
    Fields::<ContainerSpec>::new()
        .field("resources", "The resource limits of the container.", resources(), lens!(resources))
        .field(
            "ulimits",
            "Limits of each process, by their names in setrlimit(2): `nofile`, `memlock`, `nproc`, `core` and so on. A single \
             value is both the soft and the hard limit.",
            ulimits(),
            lens!(ulimits),
        )
        .optional(
            "shmSize",
            "The size of `/dev/shm`, by default `64Mi`. Its content counts towards the container's memory.",
            Memory { min: Bytes(4 << 10), max: MAX_BYTES },
            lens!(shm_size),
        )
}

fn resources() -> Record<Resources> {
    let fields = Fields::<Resources>::new()
        .optional(
            "cpu",
            "The limit in cores (`2`, `0.5`) or thousandths (`250m`). No limit by default.",
            CPU,
            lens!(cpu),
        )
        .field(
            "memory",
            "The limit in Ki, Mi, Gi or bytes, swap included.",
            or_unlimited(Memory { min: Bytes(4 << 20), max: MAX_BYTES }),
            lens!(memory),
        )
        .field(
            "pids",
            "The limit of processes and threads.",
            or_unlimited(Int { min: 1, max: MAX_PIDS }),
            lens!(pids),
        )
        .optional(
            "ephemeralStorage",
            "How much the container may write outside its mounts and the volumes of its image. A container that writes more is restarted with an empty writable layer. No limit by default.",
            Memory { min: Bytes(1 << 20), max: MAX_BYTES },
            lens!(ephemeral_storage),
        )
        .field(
            "reserve",
            "The resources that are reserved on the node, if they are less than the limits.",
            reservation(),
            lens!(reserve),
        );
    let about = "The resource limits of a container. The limits of `cpu` and `memory` are also reserved on the node, unless \
                 `reserve` says otherwise.";
    Record::new("Resources", about, Resources::default(), fields)
}

fn or_unlimited<S>(shape: S) -> OrWord<Via<S, Option<S::Value>>>
where
    S: Shape,
    S::Value: Copy + Default,
{
    let shape = Via {
        shape,
        into: |limit| Some(Some(limit)),
        from: |limit: &Option<_>, _| limit.unwrap_or_default(),
    };
    OrWord { word: "unlimited", means: None, shape }
}

fn reservation() -> Record<Reservation> {
    const ABOUT: &str = "By default as much as the limit, and nothing without a limit.";
    let fields = Fields::<Reservation>::new().optional("cpu", ABOUT, RESERVED_CPU, lens!(cpu)).optional(
        "memory",
        ABOUT,
        Memory { min: Bytes(0), max: MAX_BYTES },
        lens!(memory),
    );
    let about = "The resources that must be free on a node for the container to be placed there.";
    Record::new("Reserve", about, Reservation::default(), fields)
}

fn ulimits() -> impl Shape<Value = BTreeMap<String, Ulimit>> {
    let fields = Fields::<Ulimit>::new()
        .required("soft", "The limit that applies.", LIMIT, lens!(soft))
        .required("hard", "The value to which a process may raise it.", LIMIT, lens!(hard));
    // With these defaults, a missing or invalid value causes no second error.
    let base = Ulimit { soft: Some(0), hard: None };
    let both = Checked {
        shape: Record::new("Ulimit", "A limit of each process.", base, fields),
        check: |Ulimit { soft, hard }| {
            let is_above = hard.is_some_and(|hard| soft.is_none_or(|soft| soft > hard));
            is_above.then(|| {
                ("has a `soft` limit above its `hard` one".to_owned(), "raise `hard`, or lower `soft`")
            })
        },
    };
    Table {
        key_what: "one of as, core, cpu, data, fsize, locks, memlock, msgqueue, nice, nofile, nproc, rss, rtprio, rttime, \
                   sigpending and stack",
        key_pattern: ULIMIT_PATTERN,
        key_is_good: |name| ULIMITS.contains(&name),
        value: OrText {
            text: LIMIT,
            from_text: |limit| Ulimit { soft: limit, hard: limit },
            to_text: |limit: &Ulimit| (limit.soft == limit.hard).then_some(limit.soft),
            shape: both,
        },
    }
}
