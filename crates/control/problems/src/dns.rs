//! The problems of the DNS records that the cluster keeps.

use model::{
    HostListing, KeptZone, Problem, ProblemKind, RecordState, Severity, Subject, ZoneName, listing::first_few,
};
use store::State;

use crate::critical_if;

pub(crate) fn problems(state: &State) -> Vec<Problem> {
    // Drills and copies run beside the cluster that has the visitors.
    let is_beside = state.backups().destination().is_some_and(|it| it.is_read_only());
    let mut problems = Vec::new();
    for zone in state.routing().kept_zones().filter(|zone| !(zone.settings.is_paused && is_beside)) {
        problems.extend(of_zone(zone));
        let foreign = zone.status.names.iter().filter(|it| it.state == RecordState::Foreign);
        problems.extend(foreign.filter(|_| !zone.settings.is_paused).map(|name| foreign_name(state, name)));
    }
    problems
}

fn problem(severity: Severity, subject: Subject, reason: String) -> Problem {
    Problem::new(ProblemKind::DnsRecords, severity, subject, reason, "wharf proxy dns ls".to_owned())
}

fn of_zone(KeptZone { settings, status }: &KeptZone) -> Option<Problem> {
    let zone = &settings.zone;
    let failed = Vec::from_iter(status.names.iter().filter(|it| it.state == RecordState::Failed));
    let (severity, reason) = if settings.is_paused {
        let advice = format!("if visitors are to come here, run `wharf proxy dns keep {zone}`");
        (
            Severity::Warning,
            format!("this cluster was restored, so it does not change the records of {zone}; {advice}"),
        )
    } else if let Some(first) = failed.first() {
        let has_stale_host = status.hosts.iter().any(|host| host.listing == HostListing::Leaving);
        let names = first_few(failed.iter().map(|it| &it.name), 3);
        let reason = format!("the records of {names} cannot be updated: {}", first.detail);
        (critical_if(has_stale_host && failed.iter().any(|it| it.is_own)), reason)
    } else if status.names.len() >= KeptZone::MAX_NAMES {
        let limit = KeptZone::MAX_NAMES;
        (
            Severity::Warning,
            format!("{zone} has {limit} names, so further routes get no records; remove some"),
        )
    } else {
        return None;
    };
    Some(problem(severity, Subject::Cluster, reason))
}

fn foreign_name(state: &State, ZoneName { name, detail, .. }: &ZoneName) -> Problem {
    let route = state.routes().find(|(_, route)| route.host == *name);
    let subject = route
        .map_or(Subject::Cluster, |(key, _)| Subject::Route { service: key.clone(), name: name.to_string() });
    let advice = format!("`wharf proxy dns adopt '{name}'` points it at this cluster");
    problem(
        Severity::Warning,
        subject,
        format!("wharf does not keep the records of {name}, because {detail}; {advice}"),
    )
}
