//! Rules of canary and blue-green rollouts.

use model::{CanaryStep, HostName, Mode, OnPartition, ServiceSpec, Strategy, UpdateOrder};

use super::{Violation, routes};
use crate::path::Path;
use crate::tree::Node;
use crate::update::single_writer;

pub(super) fn stated(document: &Node) -> Option<Violation> {
    let has = |field| document.at(&["spec", "update", field]).is_some();
    (has("steps") && has("blueGreen")).then(|| {
        let help =
            "keep one of the two: `steps` shift the traffic gradually, `blueGreen` switches it at once";
        Violation::new(Path::of("spec.update.blueGreen"), "`update` has both `steps` and `blueGreen`", help)
    })
}

pub(super) fn check(spec: &ServiceSpec, violations: &mut Vec<Violation>) {
    let field = match &spec.update.strategy {
        Strategy::Rolling => return,
        Strategy::Canary(steps) => {
            violations.extend(decreasing(steps));
            "steps"
        }
        Strategy::BlueGreen(both) => {
            violations.extend(both.preview.as_ref().and_then(|host| preview(spec, host)));
            "blueGreen"
        }
    };
    if let Some((reason, help)) = obstacle(spec) {
        let message = format!("`{field}` needs two revisions that run side by side, and {reason}");
        violations.push(Violation::new(Path::of("spec.update").at(field), message, help));
    }
}

/// Returns why new replicas cannot start while all old ones stay, and a fix.
fn obstacle(spec: &ServiceSpec) -> Option<(String, &'static str)> {
    const REMOVE: &str = "remove it: the replicas are then replaced one after the other";
    let template = &spec.template;
    let (reason, help) = if spec.mode == Mode::Global {
        ("a global service has one replica on each node", REMOVE)
    } else if template.on_partition == OnPartition::Stop {
        ("`onPartition: stop` promises that at most one replica of a slot runs", REMOVE)
    } else if template.main.health.primary.is_some() {
        ("with `health.primary` one replica gets all the traffic", REMOVE)
    } else if spec.has_members() {
        ("with `replication` one replica is replaced at a time", REMOVE)
    } else if template.host_network {
        ("with `hostNetwork` only one replica can listen on a port", REMOVE)
    } else if template.runs_once() {
        ("only one replica can use a volume that is not shared", REMOVE)
    } else if spec.update.order == UpdateOrder::StartFirst {
        return None;
    } else if let Some(mount) = single_writer(spec) {
        let help = "write `order: start-first` if two replicas may write to the path at once";
        return Some((format!("the order is `stop-first`, the default with {mount}"), help));
    } else {
        ("the order is `stop-first`", "remove `order: stop-first` and `maxSurge: 0`")
    };
    Some((reason.to_owned(), help))
}

fn decreasing(steps: &[CanaryStep]) -> Option<Violation> {
    let path = |i: usize| Path::of("spec.update.steps").at(i).at("traffic");
    let i = steps.windows(2).position(|pair| pair[1].traffic < pair[0].traffic)?;
    let message = format!("the traffic decreases from {}% to {}%", steps[i].traffic, steps[i + 1].traffic);
    let violation =
        Violation::new(path(i + 1), message, "each step states the whole share of the new revision");
    Some(Violation { involves: vec![path(i)], label: Some("the previous step"), ..violation })
}

fn preview(spec: &ServiceSpec, host: &HostName) -> Option<Violation> {
    let at = Path::of("spec.update.blueGreen.preview");
    if spec.routes.iter().all(|route| route.redirect.is_some()) {
        let help = "add one that is no redirect, such as `routes: [{ host: shop.example.com }]`, or remove `preview`";
        return Some(Violation::new(at, "`preview` needs a route", help).involving("spec.routes"));
    }
    let same = spec.routes.iter().position(|route| route.host == *host)?;
    let message = format!("`{host}` is both the preview and the host of a route");
    let violation =
        Violation::new(at, message, "give the preview a name of its own; it needs no entry in `routes`");
    Some(Violation { involves: vec![routes::path(same).at("host")], label: Some("the route"), ..violation })
}
