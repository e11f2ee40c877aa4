//! The fields of a port, or a range of ports.

use model::{Port, Protocol};

use super::no_name;
use super::template::ADDRESS;
use crate::leaf::word::NAME;
use crate::leaf::{BOOLEAN, Int, OneOf};
use crate::shape::record::{Fields, Record, lens};

pub(super) fn port() -> Record<Port> {
    let number = || Int { min: 1, max: u16::MAX };
    let fields = Fields::<Port>::new()
        .required("name", "The name of the port in probes: a DNS label.", NAME, lens!(name))
        .required("port", "The number that the program listens on.", number(), lens!(port))
        .field(
            "protocol",
            "The protocol of the port.",
            OneOf(&[("tcp", Protocol::Tcp), ("udp", Protocol::Udp)]),
            lens!(protocol),
        )
        .optional(
            "publish",
            "A port of every node that is load-balanced over the ready replicas of the service.",
            number(),
            lens!(publish),
        )
        .field(
            "count",
            "The number of consecutive ports from `port` and from `publish` on. A service can publish 32,768 ports.",
            Int { min: 1, max: Port::MAX_COUNT },
            lens!(count),
        )
        .optional(
            "address",
            "The only address of the nodes on which the port is published, such as `127.0.0.1`. By default all.",
            ADDRESS,
            lens!(address),
        )
        .field(
            "local",
            "Whether a node publishes the port only for its own replicas.",
            BOOLEAN,
            lens!(local),
        );
    Record::new("Port", "A port that the replica listens on.", Port::new(no_name(), 0), fields)
}
