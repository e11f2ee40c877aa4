//! Warns of routes that move to a new service, for older servers. They switch before it has a ready replica.

use proto::v1::{self, apply_result::Outcome};

use crate::text::printable;

pub(super) fn warnings(planned: &[v1::ApplyResult]) -> Vec<String> {
    let previous = planned.iter().filter_map(|result| result.previous.as_ref()?.spec.as_ref());
    let existing: Vec<&v1::Route> = previous.flat_map(|spec| &spec.routes).collect();
    let created = planned.iter().filter(|result| result.outcome() == Outcome::Created);
    let routes = created.flat_map(|result| &result.resolved).flat_map(|spec| &spec.routes);
    let moves = |route: &&v1::Route| {
        route.redirect.is_none()
            && existing.iter().any(|old| old.host == route.host && old.path == route.path)
    };
    let warning = |route: &v1::Route| {
        format!(
            "the route {}{} moves to a new service at once, and gets status 503 until that is ready; to avoid this, \
             deploy the service without the route first",
            printable(&route.host),
            printable(route.path.trim_end_matches('/'))
        )
    };
    routes.filter(moves).map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_existing_routes_that_move_to_a_new_service_have_a_warning() {
        let spec = |hosts: &[&str]| {
            let route = |host: &&str| v1::Route::from(&model::Route::new(host.parse().unwrap()));
            Some(v1::ServiceSpec { routes: hosts.iter().map(route).collect(), ..Default::default() })
        };
        let previous = Some(v1::Service { spec: spec(&["a.test"]), ..Default::default() });
        let old = v1::ApplyResult { previous, ..Default::default() };
        let new = |outcome: Outcome| v1::ApplyResult {
            outcome: outcome.into(),
            resolved: spec(&["a.test", "b.test"]),
            ..Default::default()
        };
        let found = warnings(&[old.clone(), new(Outcome::Created)]);
        assert!(found.len() == 1 && found[0].starts_with("the route a.test moves"), "{found:?}");
        assert!(warnings(&[old, new(Outcome::Changed)]).is_empty());
    }
}
