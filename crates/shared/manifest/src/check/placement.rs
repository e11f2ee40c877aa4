//! Rules about the services that `placement` names.

use model::{Name, PlacementRules};

use super::Violation;
use crate::path::Path;

/// Checks the rules of the service or job `own`.
pub(super) fn neighbours(own: &Name, rules: &PlacementRules, violations: &mut Vec<Violation>) {
    let path = |field: &str, i: usize| Path::of("spec.placement").at(field).at(i);
    let lists = [
        ("with", &rules.with, "remove it; `nodes: { wharf/name: host-1 }` keeps all replicas on one node"),
        ("apartFrom", &rules.apart_from, "write `onePer: node` to keep its replicas apart from each other"),
    ];
    for (field, names, help) in lists {
        if let Some(i) = names.iter().position(|name| name == own) {
            let message = format!("`placement.{field}` of `{own}` names `{own}` itself");
            violations.push(Violation::new(path(field, i), message, help).involving("metadata.name"));
        }
    }
    for (i, name) in rules.apart_from.iter().enumerate().filter(|(_, name)| *name != own) {
        let Some(first) = rules.with.iter().position(|other| other == name) else { continue };
        let message = format!("`{name}` is in both `with` and `apartFrom`, so no node is possible");
        let violation = Violation::new(path("apartFrom", i), message, "remove it from one of the two");
        violations.push(Violation {
            involves: vec![path("with", first)],
            label: Some("required here"),
            ..violation
        });
    }
}
