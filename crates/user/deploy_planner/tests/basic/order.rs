//! The order of services.

use deploy_planner::order::{Graph, Keys};
use model::ServiceKey;

fn keys(names: &str) -> Keys {
    let key = |name: &str| ServiceKey { namespace: "shop".parse().unwrap(), name: name.parse().unwrap() };
    names.split_whitespace().map(key).collect()
}

#[test]
fn indirect_dependencies_count_and_missing_ones_do_not() {
    let edges = [("db", ""), ("cache", "missing"), ("api", "db"), ("web", "api cache")];
    let graph =
        Graph::new(edges.map(|(name, needed)| (keys(name).pop_first().unwrap(), keys(needed))).into());
    assert_eq!(graph.with_dependencies(keys("web")), keys("web api cache db"));
    assert_eq!(graph.with_dependents(keys("db")), keys("db api web"));
    assert_eq!(graph.waves(&keys("web db cache missing")), ["db cache", "", "web"].map(keys));
}
