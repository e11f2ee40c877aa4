//! Conversions of the grants, limits and previews of namespaces.

use std::collections::BTreeSet;

use model::{
    Allowance, Bytes, DefaultResources, FolderGrant, Grants, MilliCpu, Millis, NamespaceLimits, Preview,
    Previews, RestrictedNamespace, Restriction,
};

use crate::{error::DecodeError, field, table, v1};

/// An empty allowance is absent, so that older servers can read the namespace.
pub(crate) fn allowance_to_wire(allowance: &Allowance) -> Option<v1::Allowance> {
    (*allowance != Allowance::default()).then(|| allowance.into())
}

pub(crate) fn allowance_from_wire(wire: Option<v1::Allowance>) -> Result<Allowance, DecodeError> {
    wire.map_or_else(|| Ok(Allowance::default()), Allowance::try_from)
}

fn set_to_wire(set: &BTreeSet<String>) -> Vec<String> {
    set.iter().cloned().collect()
}

fn folders_to_wire(set: &BTreeSet<FolderGrant>) -> Vec<v1::grants::Folder> {
    set.iter().map(Into::into).collect()
}

fn folders_from_wire(wire: Vec<v1::grants::Folder>) -> Result<BTreeSet<FolderGrant>, DecodeError> {
    wire.into_iter().map(FolderGrant::try_from).collect()
}

fn first_revision(
    (name, number): (String, u64),
) -> Result<(model::Name, model::RevisionNumber), DecodeError> {
    Ok((field::parsed(&name, "first_revisions")?, model::RevisionNumber(number)))
}

table::conversions! {
    Allowance as v1::Allowance {
        grants: optional,
        limits: with(|limits| Some(limits.into()), |wire| wire.unwrap_or_default().try_into()?),
        defaults: with(
            |defaults| (*defaults != DefaultResources::default()).then(|| defaults.into()),
            |wire| crate::field::optional(wire, "defaults")?.unwrap_or_default(),
        ),
        previews: optional,
    }

    DefaultResources as v1::DefaultResources {
        cpu as cpu_millicores: optional_newtype(model::MilliCpu),
        memory as memory_bytes: optional_newtype(model::Bytes),
        volume_size as volume_size_bytes: optional_newtype(model::Bytes),
    }

    Grants as v1::Grants {
        host_paths: list,
        nfs: list,
        capabilities: with(|set| set_to_wire(set), |wire| wire.into_iter().collect()),
        devices: with(|set| set_to_wire(set), |wire| wire.into_iter().collect()),
        ports: with(
            |ports| ports.iter().copied().map(u32::from).collect(),
            |wire| wire.into_iter().map(|port| field::port(port, "ports")).collect::<Result<_, _>>()?
        ),
        reserved_nodes: with(|set| set_to_wire(set), |wire| wire.into_iter().collect()),
        host_network: same,
        host_pid: same,
        privileged: same,
        link_local: same,
        networks: with(
            |names| names.iter().map(ToString::to_string).collect(),
            |wire| crate::field::each_parsed(&wire, "networks")?.into_iter().collect(),
        ),
    }

    Restriction as v1::Restriction {
        allows_link_local: same,
        allows_host_users: same,
        folders: with(|set| folders_to_wire(set), |wire| folders_from_wire(wire)?),
        is_of_ci: same,
    }

    RestrictedNamespace as v1::RestrictedNamespace {
        name: parsed,
        former_folders: with(|set| folders_to_wire(set), |wire| folders_from_wire(wire)?),
        first_revisions: with(
            |all| all.iter().map(|(name, number)| (name.to_string(), number.0)).collect(),
            |wire| wire.into_iter().map(first_revision).collect::<Result<_, _>>()?
        ),
    }

    FolderGrant as v1::grants::Folder {
        path: same,
        read_only: same,
    }

    NamespaceLimits as v1::NamespaceLimits {
        cpu as cpu_millis: optional_newtype(MilliCpu),
        memory as memory_bytes: optional_newtype(Bytes),
        replicas: same,
        volumes: same,
        volume_storage as volume_storage_bytes: optional_newtype(Bytes),
        image_storage as image_storage_bytes: optional_newtype(Bytes),
        published_ports: same,
        objects: same,
        config_storage as config_storage_bytes: optional_newtype(Bytes),
    }

    Preview as v1::Preview {
        name: parsed,
        parent: parsed,
        renewed_at as renewed_at_unix_ms: with(|at| at.0, |wire| model::Timestamp(wire)),
    }

    Previews as v1::Previews {
        max: same,
        delete_after as delete_after_ms: optional_newtype(Millis),
    }
}
