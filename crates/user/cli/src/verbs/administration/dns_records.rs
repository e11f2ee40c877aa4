//! `wharf proxy dns keep`, `adopt`, `release` and `ls`: the A and AAAA records of routes.

use std::time::{Duration, Instant};

use client::{
    Client,
    display::text_or_dash,
    routes::{self, Setup},
    views,
};
use model::{ClusterId, HostName, KeptZone, RecordState, ZoneSettings};
use proto::v1::{KeepZoneRequest, keep_zone_request::Change};

use crate::{
    args::{KeepZone, Output, ZoneAddresses},
    exit::Failure,
    output::{eprint, print, table::Table},
};

const DEFAULT_TTL_SECONDS: u32 = 60;
/// How long a command waits for the leader to try all names.
const PATIENCE: Duration = Duration::from_secs(120);

pub async fn keep(client: &Client, setup: &Setup, wanted: KeepZone) -> Result<(), Failure> {
    let KeepZone { zone, ttl, addresses, names } = wanted;
    let stored = setup.kept_zones.iter().map(|it| &it.settings).find(|it| it.zone == zone);
    let ttl = ttl.map(|ttl| u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX));
    let settings = ZoneSettings {
        ttl_seconds: ttl.or(stored.map(|it| it.ttl_seconds)).unwrap_or(DEFAULT_TTL_SECONDS),
        is_private: addresses
            .map_or(stored.is_some_and(|it| it.is_private), |it| it == ZoneAddresses::Private),
        names: names.map(FromIterator::from_iter).or(stored.map(|it| it.names.clone())).unwrap_or_default(),
        zone,
        adopted: Default::default(),
        // The server sets the rest.
        generation: 0,
        owner: ClusterId(0),
        predecessor: None,
        is_paused: false,
    };
    store(client, &settings).await
}

pub async fn adopt(client: &Client, setup: &Setup, names: Vec<HostName>) -> Result<(), Failure> {
    let zone_of = |name: &HostName| {
        let access = setup.settings.acme.zone_of(name.as_str())?;
        setup.kept_zones.iter().find(|it| it.settings.zone == access.name)
    };
    if let Some(name) = names.iter().find(|name| zone_of(name).is_none()) {
        let reason = format!("{name} is in no zone whose records the cluster keeps");
        return Err(Failure::new(reason).help("run `wharf proxy dns keep ZONE` first"));
    }
    for zone in &setup.kept_zones {
        let adopted = names.iter().filter(|name| zone_of(name) == Some(zone)).cloned().collect();
        let settings = ZoneSettings { adopted, ..zone.settings.clone() };
        if !settings.adopted.is_empty() {
            store(client, &settings).await?;
        }
    }
    Ok(())
}

pub async fn release(client: &Client, setup: &Setup, zone: String) -> Result<(), Failure> {
    if setup.kept_zones.iter().all(|it| it.settings.zone != zone) {
        let reason = format!("the cluster does not keep the records of {zone}");
        return Err(Failure::new(reason).help("see `wharf proxy dns ls`"));
    }
    client.cluster().keep_zone(KeepZoneRequest { change: Some(Change::Release(zone.clone())) }).await?;
    print(&format!("the records of {zone} stay as they are, and no longer follow the hosts\n"))
}

pub fn list(setup: &Setup, output: &Output) -> Result<(), Failure> {
    let zones = Vec::from_iter(setup.kept_zones.iter().map(views::kept_zone));
    print(&output.render(&zones, || match zones.is_empty() {
        true => "the cluster keeps no DNS records; `wharf proxy dns keep ZONE` begins\n".to_owned(),
        false => Vec::from_iter(zones.iter().map(text)).join("\n"),
    })?)
}

/// Stores the settings, and prints the result of the leader's first attempt.
async fn store(client: &Client, settings: &ZoneSettings) -> Result<(), Failure> {
    let request = KeepZoneRequest { change: Some(Change::Keep(settings.into())) };
    let generation = client.cluster().keep_zone(request).await?.into_inner().generation;
    let is_tried = |it: &KeptZone| it.settings.zone == settings.zone && it.status.generation >= generation;
    let deadline = Instant::now() + PATIENCE;
    let zone = loop {
        match routes::setup(client).await?.kept_zones.into_iter().find(is_tried) {
            Some(zone) => break zone,
            None if Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(250)).await,
            None => {
                let reason = "the settings are stored, but the records are not written yet";
                return Err(Failure::new(reason).help("`wharf proxy dns ls` shows the progress"));
            }
        }
    };
    print(&text(&views::kept_zone(&zone)))?;
    let has = |state| zone.status.names.iter().any(|it| it.state == state);
    if has(RecordState::Foreign) {
        eprint("note: `wharf proxy dns adopt NAME` replaces the records of a foreign name\n");
    }
    if has(RecordState::Failed) {
        let help = "the leader tries again; repeat an adoption when the cause is solved";
        return Err(Failure::new("the settings are stored, but some records could not be written").help(help));
    }
    Ok(())
}

fn text(zone: &views::KeptZone) -> String {
    let names =
        zone.names.iter().map(|it| vec![it.name.clone(), it.state.to_owned(), text_or_dash(&it.detail)]);
    let hosts = zone.hosts.iter().map(|it| {
        let addresses = Vec::from_iter(it.addresses.iter().map(ToString::to_string)).join(",");
        vec![it.node.clone(), it.state.to_owned(), text_or_dash(&addresses), text_or_dash(&it.reason)]
    });
    let paused = if zone.paused { ", paused until `wharf proxy dns keep`" } else { "" };
    format!(
        "zone {}, TTL {}s{paused}\n\n{}\n{}",
        zone.zone,
        zone.ttl_seconds,
        Table::new(&["NAME", "STATE", "DETAIL"], names.collect()),
        Table::new(&["NODE", "STATE", "ADDRESSES", "REASON"], hosts.collect())
    )
}
