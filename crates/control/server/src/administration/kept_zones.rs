//! The requests to keep the A and AAAA records of a zone, and to release them.

use manager::Request;
use model::{ClusterId, DnsProvider, KeptZone, ZoneSettings};
use proto::v1::{self, keep_zone_request::Change};
use store::{RoutingChange, State};
use tonic::Status;

use super::ClusterService;
use crate::{access::Authorized, grpc_errors::invalid};

const MAX_TTL_SECONDS: u32 = 3_600;

impl ClusterService {
    pub(crate) async fn do_keep_zone(
        &self,
        asked: Authorized<v1::KeepZoneRequest>,
    ) -> Result<v1::KeepZoneResponse, Status> {
        let state = self.state().await?;
        // A recovered cluster has the generations of its predecessor, whose log may have been longer.
        let after_stored = state.routing().kept_zones().map(|zone| zone.settings.generation + 1);
        let generation = after_stored.fold(state.version().0, u64::max);
        let change = match asked.into_inner().change.ok_or_else(|| invalid("the request has no change"))? {
            Change::Keep(settings) => {
                let settings = ZoneSettings { generation, ..settings.try_into().map_err(invalid)? };
                check(&state, &settings).map_err(invalid)?;
                RoutingChange::KeepZone(owned_by(self.cluster, &state, settings))
            }
            Change::Release(zone) if state.routing().kept_zone(&zone).is_none() => {
                return Ok(v1::KeepZoneResponse { generation });
            }
            Change::Release(zone) => RoutingChange::ReleaseZone(zone),
        };
        self.event_loop.write(Request::Routing(change)).await?;
        Ok(v1::KeepZoneResponse { generation })
    }
}

/// A recovered cluster inherits the names of the one whose state it has. A copy runs beside that one.
fn owned_by(owner: ClusterId, state: &State, settings: ZoneSettings) -> ZoneSettings {
    let is_copy = state.backups().destination().is_some_and(|it| it.is_copy);
    let predecessor =
        state.routing().kept_zone(&settings.zone).and_then(|stored| match stored.settings.owner {
            former if former == owner => stored.settings.predecessor,
            former => (!is_copy).then_some(former),
        });
    ZoneSettings { owner, predecessor, is_paused: false, ..settings }
}

fn check(state: &State, settings: &ZoneSettings) -> Result<(), String> {
    let ZoneSettings { zone, ttl_seconds, names, adopted, .. } = settings;
    let (acme, stored) = (&state.routing().settings().acme, state.routing().kept_zone(zone));
    let access = acme.zones.iter().find(|it| it.name == *zone);
    let access =
        access.ok_or_else(|| format!("there is no zone {zone:.80}; add it with `wharf proxy dns add`"))?;
    let min_ttl = if matches!(access.provider, DnsProvider::Cloudflare(_)) { 60 } else { 1 };
    let claims = dns_planner::claims(state, settings);
    Err(if state.backups().is_drill() {
        "this cluster is a drill, which writes no DNS records".to_owned()
    } else if !(min_ttl..=MAX_TTL_SECONDS).contains(ttl_seconds) {
        format!("the TTL of {zone} has to be from {min_ttl} to {MAX_TTL_SECONDS} seconds")
    } else if names.len() > KeptZone::MAX_NAMES {
        format!("a zone can have at most {} names", KeptZone::MAX_NAMES)
    } else if let Some(name) = names.iter().find(|name| !claims.contains_key(name)) {
        format!("{name} is not in the zone {zone}")
    } else if let Some(name) = adopted.iter().find(|name| !claims.contains_key(name)) {
        format!(
            "no route has the host {name}; deploy it first, or add it to `wharf proxy dns keep {zone} --names`"
        )
    } else if !adopted.is_empty() && stored.is_some_and(|it| it.settings.is_paused) {
        format!("this cluster was restored, and writes no records before `wharf proxy dns keep {zone}`")
    } else {
        return Ok(());
    })
}
