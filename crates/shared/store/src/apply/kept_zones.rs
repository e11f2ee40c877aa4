//! Commands that change the DNS zones whose records the cluster keeps.

use std::sync::Arc;

use model::{Event, EventKind, KeptZone, Timestamp, ZoneHost, ZoneSettings, ZoneStatus};

use crate::State;

impl State {
    pub(super) fn keep_zone(&mut self, settings: ZoneSettings, at: Timestamp) {
        let change = format!("the DNS records of {} were configured", settings.zone);
        self.record(Event { at, service: None, kind: EventKind::SettingsChanged { change } });
        let status = self.routing.kept_zone(&settings.zone).map(|it| it.status.clone()).unwrap_or_default();
        self.routing.kept_zones.insert(settings.zone.clone(), Arc::new(KeptZone { settings, status }));
    }

    pub(super) fn release_zone(&mut self, zone: &str, at: Timestamp) {
        if self.routing.kept_zones.remove(zone).is_some() {
            let change = format!("the DNS records of {zone} are no longer kept");
            self.record(Event { at, service: None, kind: EventKind::SettingsChanged { change } });
        }
    }

    pub(super) fn report_zone(&mut self, zone: &str, status: ZoneStatus, at: Timestamp) {
        let Some(kept) = self.routing.kept_zones.get_mut(zone) else { return };
        let before = std::mem::replace(&mut Arc::make_mut(kept).status, status.clone());
        for ZoneHost { node, name, listing, reason, .. } in status.hosts {
            let had_records = before.hosts.iter().any(|it| it.node == node && it.listing.has_records());
            let change = match (had_records, listing.has_records()) {
                (false, true) => format!("joins the DNS records of {zone}"),
                (true, false) => format!("leaves the DNS records of {zone}: {reason}"),
                (false, false) | (true, true) => continue,
            };
            self.record(Event { at, service: None, kind: EventKind::NodeChanged { node, name, change } });
        }
    }

    /// Keeps a restored state from taking the visitors of a cluster that still runs.
    pub(super) fn pause_zones(&mut self) {
        for (zone, mut kept) in self.routing.kept_zones.clone() {
            Arc::make_mut(&mut kept).settings.is_paused = true;
            self.routing.kept_zones.insert(zone, kept);
        }
    }
}
