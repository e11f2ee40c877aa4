//! Conversions of the DNS zones whose records the cluster keeps.

use model::{ClusterId, KeptZone, NodeId, ZoneHost, ZoneName, ZoneSettings, ZoneStatus};

use crate::{table, v1};

table::enums! {
    HostListing { Listed, Last, Leaving, Absent }
    RecordState { Pending, Kept, Unused, Alias, Foreign, Failed }
}

table::conversions! {
    KeptZone as v1::KeptZone { settings: required, status: unless_default }

    ZoneSettings as v1::ZoneSettings {
        zone: same,
        ttl_seconds: same,
        is_private: same,
        names: each(parsed),
        adopted: each(parsed),
        generation: same,
        owner: newtype(ClusterId),
        predecessor: optional_newtype(ClusterId),
        is_paused: same,
    }

    ZoneStatus as v1::ZoneStatus { generation: same, hosts: list, names: list }

    ZoneHost as v1::ZoneHost {
        node: newtype(NodeId),
        name: parsed,
        listing: value(v1::HostListing),
        addresses: each(address),
        reason: same,
    }

    ZoneName as v1::ZoneName { name: parsed, state: value(v1::RecordState), is_own: same, detail: same }
}
