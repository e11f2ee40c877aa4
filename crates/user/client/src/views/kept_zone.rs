//! The view of a DNS zone whose records the cluster keeps.

use std::net::IpAddr;

use model::{HostListing, RecordState};
use serde::Serialize;

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct KeptZone {
    pub zone: String,
    pub ttl_seconds: u32,
    pub paused: bool,
    pub names: Vec<ZoneName>,
    pub hosts: Vec<ZoneHost>,
}

#[derive(Clone, Debug, Serialize)]
pub struct ZoneName {
    pub name: String,
    pub state: &'static str,
    pub detail: String,
}

#[derive(Clone, Debug, Serialize)]
pub struct ZoneHost {
    pub node: String,
    pub state: &'static str,
    pub addresses: Vec<IpAddr>,
    pub reason: String,
}

pub fn kept_zone(model::KeptZone { settings, status }: &model::KeptZone) -> KeptZone {
    let names = status.names.iter().map(|it| {
        let state = match it.state {
            RecordState::Pending => "pending",
            RecordState::Kept => "kept",
            RecordState::Unused => "unused",
            RecordState::Alias => "alias",
            RecordState::Foreign => "foreign",
            RecordState::Failed => "failed",
        };
        ZoneName { name: it.name.to_string(), state, detail: it.detail.clone() }
    });
    let hosts = status.hosts.iter().map(|it| {
        let state = match it.listing {
            HostListing::Listed => "listed",
            HostListing::Last => "last",
            HostListing::Leaving => "leaving",
            HostListing::Absent => "absent",
        };
        ZoneHost {
            node: it.name.to_string(),
            state,
            addresses: it.addresses.clone(),
            reason: it.reason.clone(),
        }
    });
    let (zone, ttl_seconds, paused) = (settings.zone.clone(), settings.ttl_seconds, settings.is_paused);
    KeptZone { zone, ttl_seconds, paused, names: names.collect(), hosts: hosts.collect() }
}
