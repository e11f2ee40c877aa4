//! The limits of a namespace, and its default resources.

use model::{Bytes, DefaultResources, NamespaceLimits};

use crate::leaf::{
    Int,
    amount::{CPU, Memory, RESERVED_CPU},
};
use crate::shape::record::{Fields, Record, lens};

const COUNT: Int<u32> = Int { min: 0, max: 1_000_000 };
const SIZE: Memory = Memory { min: Bytes(0), max: Bytes(1024 << 40) };

pub(super) fn limits() -> Record<NamespaceLimits> {
    let fields = Fields::<NamespaceLimits>::new()
        .optional(
            "cpu",
            "The sum of `resources.cpu` over all replicas. Each container then needs this field.",
            RESERVED_CPU,
            lens!(cpu),
        )
        .optional(
            "memory",
            "The sum of `resources.memory` over all replicas. No container can then be `unlimited`.",
            SIZE,
            lens!(memory),
        )
        .optional(
            "replicas",
            "The number of replicas, with those of jobs and of `wharf run`.",
            COUNT,
            lens!(replicas),
        )
        .optional("volumes", "The number of volumes, with those that no service uses.", COUNT, lens!(volumes))
        .optional(
            "volumeStorage",
            "The sum of `size` over all volumes. Each mount of a volume then needs this field.",
            SIZE,
            lens!(volume_storage),
        )
        .optional("imageStorage", "The compressed size of the pushed images.", SIZE, lens!(image_storage))
        .optional("publishedPorts", "The number of published ports.", COUNT, lens!(published_ports))
        .optional(
            "objects",
            "The number of services, jobs, routes, configs, secrets, tags of pushed images and registry logins.",
            COUNT,
            lens!(objects),
        )
        .optional(
            "configStorage",
            "The size of configs and secrets, with the versions that earlier revisions use.",
            SIZE,
            lens!(config_storage),
        );
    let about = "The most that a namespace may use. A request that would exceed a limit is refused. Without a field, \
                 there is no such limit.";
    Record::new("NamespaceLimits", about, NamespaceLimits::default(), fields)
}

pub(super) fn defaults() -> Record<DefaultResources> {
    let memory = Memory { min: Bytes(4 << 20), max: Bytes(1 << 40) };
    let fields = Fields::<DefaultResources>::new()
        .optional("cpu", "For containers without `resources.cpu`.", CPU, lens!(cpu))
        .optional(
            "memory",
            "For containers with `unlimited` memory, as in Compose files.",
            memory,
            lens!(memory),
        )
        .optional("volumeSize", "For volumes without `size`.", super::mount::VOLUME_SIZE, lens!(volume_size))
        .optional(
            "failover",
            "For services and jobs without `failover`.",
            super::placement::failover(),
            lens!(failover),
        );
    Record::new(
        "DefaultResources",
        "The default settings in a namespace.",
        DefaultResources::default(),
        fields,
    )
}
