//! Services that control or watch Docker through its socket. They cannot work, because nodes have no Docker.

use super::field::Field;

/// Parts of the names of images, and the replacement for their purpose.
const REPLACEMENTS: [(&[&str], &str); 7] = [
    (
        &["traefik", "nginx-proxy", "caddy", "acme-companion", "docker-gen"],
        "wharf's own proxy replaces it, with certificates: Traefik's labels of the other services become routes, and so \
         does `x-wharf.routes`",
    ),
    (
        &["watchtower", "diun", "ouroboros", "shepherd"],
        "`wharf apply` looks up tags and rolls out new images; run it on a schedule",
    ),
    (
        &["portainer", "dockge", "yacht", "visualizer", "swarmpit"],
        "`wharf get`, `wharf describe`, `wharf logs` and `wharf exec` replace it",
    ),
    (
        &[
            "dozzle", "logspout", "promtail", "alloy", "vector", "fluent", "filebeat", "cadvisor",
            "telegraf", "netdata", "exporter",
        ],
        "`wharf logs` and `wharf top` show logs and usage, and wharf has metrics for Prometheus",
    ),
    (&["ofelia", "cron"], "a service with `x-wharf: { schedule: \"0 3 * * *\" }` is a scheduled job"),
    (
        &["autoheal"],
        "wharf restarts unhealthy containers; workers and those with data need `x-wharf: {repairs: {restart: always}}`",
    ),
    (
        &["runner", "jenkins", "woodpecker", "drone", "buildkite", "teamcity"],
        "a CI runner can use Docker in a container: add a service with `image: docker:dind` and `privileged: true`, \
         which is root on its node, and name it in the runner's `DOCKER_HOST` instead of mounting the socket",
    ),
];

const GENERAL: &str = "routes replace proxies, `wharf apply` updaters, jobs schedulers, and `wharf logs` and wharf's metrics \
                       collectors";

pub(super) fn is_socket(path: &str) -> bool {
    ["/docker.sock", "/docker.sock.raw", "/podman.sock", "/containerd.sock"]
        .iter()
        .any(|name| path.ends_with(name))
}

pub(super) fn refuse(service: Field<'_>, at: Field<'_>) {
    let image = service.text_at("image").unwrap_or(service.key);
    let known = REPLACEMENTS.iter().find(|(names, _)| names.iter().any(|name| image.contains(name)));
    let mut help = format!(
        "{}. To leave the service out, add `x-wharf: {{ skip: true }}` to it, which Docker ignores",
        known.map_or(GENERAL, |(_, replacement)| replacement)
    );
    if let (None, Some(target)) = (known, at.node.get("target").and_then(|target| target.text())) {
        help.push_str(&format!("; `x-wharf: {{ as: {{ {target}: none }} }}` runs it without the socket"));
    }
    at.refuse_to_run(
        service.key,
        format!("the service `{}` needs Docker's socket, and nodes of wharf have no Docker", service.key),
        help,
    );
}
