//! Describes the replicas of this node to a leader whose state may be older than they are.

use std::sync::Arc;

use model::{
    AllowRule, Desired, ListedRoute, ListedRule, ListedSource, ReportedSpec, RevisionNumber, Route,
    RunningReplica, Source, exposure::Exposure, probe::ProbePort,
};

use crate::{Core, record::Record};

impl Core {
    /// Returns the replicas of services that the node was last told to run.
    pub fn running(&self) -> Vec<RunningReplica> {
        let records = self.replicas.values().map(|replica| &replica.record);
        records
            .filter(|Record { assignment, .. }| {
                assignment.desired == Desired::Running && assignment.attempt.is_none()
            })
            .map(|record| self.describe_running(record))
            .collect()
    }

    fn describe_running(&self, Record { assignment, listed_revision, .. }: &Record) -> RunningReplica {
        let template = &assignment.template;
        let containers = template.containers().map(|container| container.name.clone()).collect();
        let exposure = self.balancer.listed(&assignment.service).map(|listed| Exposure {
            routes: listed.routes.iter().filter_map(|route| route_to(*listed_revision, route)).collect(),
            allow_from: listed.allow_from.as_ref().map(|rules| rules.iter().filter_map(allow_rule).collect()),
            release: None,
        });
        RunningReplica {
            id: assignment.replica,
            service: assignment.service.clone(),
            slot: assignment.slot,
            revision: assignment.revision,
            volumes: assignment.volumes.clone(),
            reserved: Some(template.reserved()),
            reported: Some(Arc::new(ReportedSpec { containers, ports: template.ports.clone(), exposure })),
            images: template.digests(),
        }
    }
}

/// Returns a route as it applies to the replicas of one revision. `None` for a preview.
fn route_to(revision: RevisionNumber, listed: &ListedRoute) -> Option<Route> {
    let mut route = listed.route.clone();
    route.port = listed.ports.get(&revision).copied().map(ProbePort::Number);
    route.guards.closed |= route.is_served() && route.port.is_none();
    // A directory that was stored before version 0.5 can have this `basicAuth`, which has no users.
    let guards = &mut route.guards;
    guards.basic_auth.take_if(|name| guards.forward_auth.as_ref().is_some_and(|auth| auth.service == *name));
    (!listed.is_preview).then_some(route)
}

/// Returns a listed rule in the form of a spec. `None` if it opens no port.
fn allow_rule(rule: &ListedRule) -> Option<AllowRule> {
    let from = match rule.from.clone() {
        ListedSource::Service(key) => Source::Service { namespace: Some(key.namespace), name: key.name },
        ListedSource::Namespace(name) => Source::Namespace(name),
        ListedSource::Addresses(range) => Source::Addresses(range),
    };
    let ports: Vec<_> = rule.ports.iter().flatten().map(|(_, number)| ProbePort::Number(*number)).collect();
    (rule.ports.is_none() || !ports.is_empty()).then_some(AllowRule { from, ports })
}
