//! The `ulimits` of containers, as far as this node can grant them.
//!
//! Without CAP_SYS_RESOURCE on the host, as in an LXC container, no limit can exceed the agent's own hard limit. Open
//! files are always limited by `fs.nr_open`. A higher limit is lowered with a note instead of failing the replica:
//! files for Docker ask for far more than most programs use. Source: getrlimit(2).

use std::fs;

use model::{ContainerSpec, Ulimit};
use oci_spec::runtime::{PosixRlimit, PosixRlimitBuilder, PosixRlimitType as Kind};
use rustix::{
    process::{Resource, getrlimit},
    thread::{CapabilitySet, capabilities},
};

use crate::compile::CompileError;

/// RLIM_INFINITY.
const UNLIMITED: u64 = u64::MAX;

const LIMITS: [(&str, Resource, Kind); 16] = [
    ("as", Resource::As, Kind::RlimitAs),
    ("core", Resource::Core, Kind::RlimitCore),
    ("cpu", Resource::Cpu, Kind::RlimitCpu),
    ("data", Resource::Data, Kind::RlimitData),
    ("fsize", Resource::Fsize, Kind::RlimitFsize),
    ("locks", Resource::Locks, Kind::RlimitLocks),
    ("memlock", Resource::Memlock, Kind::RlimitMemlock),
    ("msgqueue", Resource::Msgqueue, Kind::RlimitMsgqueue),
    ("nice", Resource::Nice, Kind::RlimitNice),
    ("nofile", Resource::Nofile, Kind::RlimitNofile),
    ("nproc", Resource::Nproc, Kind::RlimitNproc),
    ("rss", Resource::Rss, Kind::RlimitRss),
    ("rtprio", Resource::Rtprio, Kind::RlimitRtprio),
    ("rttime", Resource::Rttime, Kind::RlimitRttime),
    ("sigpending", Resource::Sigpending, Kind::RlimitSigpending),
    ("stack", Resource::Stack, Kind::RlimitStack),
];

/// The highest value that a node can grant, and the reason in words.
type Ceiling = (u64, &'static str);

/// Returns the limits of a container, and adds a note for each one that is lower than in the manifest.
pub(in crate::host) fn grant(
    container: &ContainerSpec,
    notes: &mut Vec<String>,
) -> Result<Vec<PosixRlimit>, CompileError> {
    grant_up_to(ceiling, container, notes)
}

fn grant_up_to(
    ceiling: impl Fn(Resource) -> Ceiling,
    container: &ContainerSpec,
    notes: &mut Vec<String>,
) -> Result<Vec<PosixRlimit>, CompileError> {
    let mut granted = Vec::new();
    for (name, Ulimit { soft, hard }) in &container.ulimits {
        let Some((_, resource, kind)) = LIMITS.iter().find(|(known, ..)| known == name) else {
            return Err(CompileError::Ulimit { container: container.name.clone(), name: name.clone() });
        };
        let (most, reason) = ceiling(*resource);
        if hard.unwrap_or(UNLIMITED) > most {
            let asked = hard.map_or("unlimited".to_owned(), |hard| hard.to_string());
            notes.push(format!(
                "ulimit {name} of container {} is {most}, not {asked}: {reason}",
                container.name
            ));
        }
        let [soft, hard] = [soft, hard].map(|value| value.unwrap_or(UNLIMITED).min(most));
        let limit = PosixRlimitBuilder::default().typ(*kind).soft(soft).hard(hard).build();
        granted
            .push(limit.map_err(|source| CompileError::Spec { container: container.name.clone(), source })?);
    }
    Ok(granted)
}

fn ceiling(resource: Resource) -> Ceiling {
    let own = match can_raise_limits() {
        true => UNLIMITED,
        false => getrlimit(resource).maximum.unwrap_or(UNLIMITED),
    };
    let of_kernel = (resource == Resource::Nofile).then(|| fs::read_to_string("/proc/sys/fs/nr_open"));
    match of_kernel.and_then(|text| text.ok()?.trim().parse().ok()) {
        Some(files) if files <= own => (files, "raise the sysctl fs.nr_open of the node"),
        _ => (own, "raise the agent's own limit, which it cannot exceed without CAP_SYS_RESOURCE"),
    }
}

/// The capability counts only in the user namespace of the host, which has all ids.
fn can_raise_limits() -> bool {
    let has_all_ids = |map: String| map.split_whitespace().eq(["0", "0", "4294967295"]);
    capabilities(None).is_ok_and(|own| own.effective.contains(CapabilitySet::SYS_RESOURCE))
        // A kernel without user namespaces has no such file.
        && fs::read_to_string("/proc/self/uid_map").ok().is_none_or(has_all_ids)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compile::tests::container;

    #[test]
    fn limits_above_the_ceiling_are_lowered_with_a_note() {
        let lowered = |asked: &str| Some(format!("ulimit nofile of container main is 100, not {asked}: why"));
        for (most, (soft, hard), expected, note) in [
            (100, (Some(10), Some(100)), (10, 100), None),
            (100, (Some(10), Some(101)), (10, 100), lowered("101")),
            (100, (None, None), (100, 100), lowered("unlimited")),
            (UNLIMITED, (Some(10), None), (10, UNLIMITED), None),
        ] {
            let ulimits = [("nofile".to_owned(), Ulimit { soft, hard })].into();
            let (main, mut notes) = (ContainerSpec { ulimits, ..container("main") }, Vec::new());
            let granted = grant_up_to(|_| (most, "why"), &main, &mut notes).unwrap();
            assert_eq!(((granted[0].soft(), granted[0].hard()), notes.pop()), (expected, note));
        }
    }

    #[test]
    fn names_and_kinds_of_limits_agree() {
        for (name, resource, kind) in LIMITS {
            assert_eq!(format!("{resource:?}").to_lowercase(), name);
            assert_eq!(format!("{kind:?}").to_lowercase(), format!("rlimit{name}"));
        }
    }
}
