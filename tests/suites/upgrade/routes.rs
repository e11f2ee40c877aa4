//! Routes during and after an upgrade. These checks use the cluster of `rolling`.

use tests::{ProcessCluster, curl::Curl, jobs::expect, program};

use crate::upgrade::{Service, before_jobs, ok};

/// Writes the manifest of a running service with a route, and returns its path.
fn write_with_route(cluster: &ProcessCluster, service: &Service) -> String {
    let path = cluster.folder().join("routed.yaml");
    std::fs::write(&path, service.manifest() + "  routes: [{host: shop.test}]\n").expect("the manifest");
    path.display().to_string()
}

/// Checks that no server accepts a route while one is old. An old server would silently drop it.
pub fn check_refusals(cluster: &ProcessCluster, servers: &[&str], service: &Service) {
    let path = write_with_route(cluster, service);
    for server in servers {
        expect(&cluster.ask_by(&program(), server, &["apply", "-f", &path]), 1, &["upgrade"]);
    }
}

/// Gives a route to a service whose replicas the old version has started.
pub fn check_after_upgrade(cluster: &ProcessCluster, server: &str, service: &Service) {
    let new = |args: &[&str]| ok(cluster, &program(), server, args);
    // The agents share the ports of this machine.
    new(&["node", "label", "agent1", "role=edge"]);
    new(&["proxy", "configure", "--nodes", "role=edge"]);
    new(&["apply", "--wait", "--timeout", "2m", "-f", &write_with_route(cluster, service)]);
    let authority = cluster.folder().join("ca.pem");
    std::fs::write(&authority, new(&["proxy", "ca"])).expect("a file");
    assert_eq!(Curl::local(&authority).get("https://shop.test/").expect(200), "version 1, replica\n");
    for args in [&["get", "services"][..], &["describe", service.name], &["events"]] {
        expect(&cluster.ask_by(&before_jobs(), server, args), 0, &[service.name]);
    }
}
