//! End-to-end tests on one machine with the real program: from manifests to healthy containers.

mod backups;
mod builds;
mod canaries;
mod commands;
mod compose_data;
mod compose_meaning;
mod compose_order;
mod compose_reference;
mod container_options;
mod crashes;
mod dashboard_actions;
mod deploys;
mod errors;
mod examples;
mod history;
mod hostile;
mod images;
mod ipv6;
mod isolation;
mod jobs;
mod limits;
mod logs;
mod named_volumes;
mod names;
mod nodes;
mod own_ports;
mod previews;
mod proxy_process;
mod prune;
mod readme;
mod recipes;
mod registries;
mod resolvers;
mod restarts;
mod restricted;
mod roles;
mod rollouts;
mod route_visibility;
mod routes;
mod run;
mod settings;
mod start_cost;
mod storage;
mod values;
mod volumes;
mod waiting_connections;

/// A service with the demo image. `changes` is YAML for the end of `spec`, and `env` contains environment variables.
/// Unless `changes` contains `update`, the service is available as soon as it is ready, to keep the tests short.
fn hello(replicas: u32, image: &str, env: &str, changes: &str) -> String {
    let update = if changes.contains("update:") { "" } else { "  update: {minReady: 0s}\n" };
    let env = if env.is_empty() { "{}".to_owned() } else { format!("{{{env}}}") };
    format!(
        "\
apiVersion: wharf/v1
kind: Service
metadata: {{name: web}}
spec:
  replicas: {replicas}
  image: {image}
  env: {env}
  ports: [{{name: http, port: 8080, publish: 18080}}]
  resources: {{memory: 64Mi, pids: 64, cpu: 200m}}
  health:
    readiness: {{http: {{port: http, path: /healthz}}, interval: 100ms}}
{update}{changes}"
    )
}

const ONE: &str = "wharf.local/hello:1";
const TWO: &str = "wharf.local/hello:2";
const PORT: u16 = 18080;
