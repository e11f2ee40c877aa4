//! Commands that change the settings of the proxies, certificates and accounts.

use std::{collections::BTreeSet, sync::Arc};

use model::{Event, EventKind, HostName, ServiceKey, Timestamp};

use super::{Changes, Outcome};
use crate::{RoutingChange, State};

impl State {
    pub(super) fn change_routing(&mut self, change: RoutingChange, at: Timestamp) -> (Outcome, Changes) {
        let services = match change {
            RoutingChange::Configure(settings) => {
                let kind = EventKind::SettingsChanged { change: "the proxy was configured".to_owned() };
                self.record(Event { at, service: None, kind });
                self.routing.settings = Arc::new(settings);
                self.routed.iter().cloned().collect()
            }
            RoutingChange::PutCertificate(certificate) => {
                let services = self.services_of_host(&certificate.host);
                self.routing.certificates.insert(certificate.host.clone(), Arc::new(certificate));
                services
            }
            RoutingChange::RemoveCertificate(host) => {
                self.routing.certificates.remove(&host);
                self.services_of_host(&host)
            }
            RoutingChange::PutAccount(account) => {
                self.routing.accounts.insert(account.issuer.clone(), Arc::new(account));
                BTreeSet::new()
            }
            RoutingChange::KeepZone(settings) => {
                self.keep_zone(settings, at);
                BTreeSet::new()
            }
            RoutingChange::ReleaseZone(zone) => {
                self.release_zone(&zone, at);
                BTreeSet::new()
            }
            RoutingChange::ReportZone { zone, status } => {
                self.report_zone(&zone, status, at);
                BTreeSet::new()
            }
        };
        (Outcome::Done, Changes { services, ..Changes::default() })
    }

    fn services_of_host(&self, host: &HostName) -> BTreeSet<ServiceKey> {
        self.routes()
            .filter(|(_, route)| host.matches(route.host.as_str()))
            .map(|(key, _)| key.clone())
            .collect()
    }

    pub(super) fn set_maintenance(&mut self, key: &ServiceKey, maintenance: Option<String>, at: Timestamp) {
        let Some(service) = self.services.get(key).filter(|it| it.maintenance != maintenance) else { return };
        let change = format!("maintenance mode {}", if maintenance.is_some() { "began" } else { "ended" });
        self.put_service(model::Service { maintenance, ..model::Service::clone(service) });
        self.record_service_event(at, key, EventKind::Applied { change, slot: None });
    }
}
