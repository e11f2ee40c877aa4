//! Upgrades from the previous release to this one, host by host while the cluster is used.
//!
//! `tests/previous` builds its program.

mod refusal;
mod runbook;
mod state;
mod timed;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use tests::{ProcessCluster, busybox::busybox_archive, cluster::CommandOutput, wait_for};

const SOON: Duration = Duration::from_secs(60);

/// Returns the program of the previous release.
fn previous() -> PathBuf {
    let built = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/releases/7b4dabc3/wharf");
    let path = std::env::var_os("WHARF_PREVIOUS_BIN").map_or_else(built, PathBuf::from);
    assert!(path.exists(), "{} is missing: `tests/prepare previous` builds it", path.display());
    path
}

/// Loads the image `box:1` on all nodes.
fn load_image(cluster: &ProcessCluster) {
    let path = cluster.folder().join("box.tar");
    std::fs::write(&path, busybox_archive()).expect("the archive is written");
    cluster.ok(&["image", "load", &path.display().to_string()]);
}

/// A service whose responses contain its version.
struct Service {
    name: &'static str,
    /// The required value of the node label `home`; `None` for all nodes.
    home: Option<&'static str>,
    replicas: u32,
    version: u32,
    /// The published port.
    publish: Option<u16>,
}

impl Service {
    fn at_home(name: &'static str) -> Service {
        Service { name, home: Some(name), replicas: 2, version: 1, publish: None }
    }

    fn manifest(&self) -> String {
        let publish = self.publish.map(|port| format!(", publish: {port}")).unwrap_or_default();
        let home = self.home.map(|home| format!("home: {home}")).unwrap_or_default();
        format!(
            "\
apiVersion: wharf/v1
kind: Service
metadata: {{name: {name}}}
spec:
  replicas: {replicas}
  image: box:1
  command: [/bin/busybox, sh, -c]
  args:
    - |
      echo 'version {version}, replica' > /tmp/index.html
      echo started
      echo started again
      echo listening
      exec /bin/busybox httpd -f -p 8080 -h /tmp
  ports: [{{name: http, port: 8080{publish}}}]
  mounts: [{{target: /tmp, tmpfs: {{size: 1Mi}}}}]
  resources: {{memory: 32Mi, pids: 32}}
  placement: {{nodes: {{{home}}}}}
  health: {{readiness: {{http: {{port: http, path: /}}, interval: 200ms}}}}
  update: {{minReady: 0s, watch: 0s}}
",
            name = self.name,
            replicas = self.replicas,
            version = self.version,
        )
    }

    fn write(&self, cluster: &ProcessCluster) -> String {
        let path = cluster.folder().join(format!("{}.yaml", self.name));
        std::fs::write(&path, self.manifest()).expect("the manifest");
        path.display().to_string()
    }
}

/// Waits until all slots of a service have a process, and returns them.
fn pids(cluster: &ProcessCluster, service: &str, replicas: usize) -> BTreeMap<u64, i64> {
    wait_for("the processes", SOON, || {
        let pids = cluster.pids(service);
        if pids.len() == replicas { Ok(pids) } else { Err(pids) }
    })
}

/// Runs a command that must succeed, with a program and a server.
fn ok(cluster: &ProcessCluster, program: &Path, server: &str, args: &[&str]) -> String {
    let CommandOutput { code, stdout, stderr } = cluster.ask_by(program, server, args);
    assert_eq!(
        code,
        0,
        "{} {args:?} at {server}: {stdout}\n{stderr}\n{}",
        program.display(),
        cluster.log(server)
    );
    stdout
}

/// Returns the feature level of the cluster, as known to this server.
fn level(cluster: &ProcessCluster, server: &str) -> String {
    let seen = ok(cluster, &tests::program(), server, &["cluster", "status"]);
    let line = seen.lines().find_map(|line| line.strip_prefix("level ")?.split(';').next());
    line.unwrap_or_else(|| panic!("no level in {seen}")).trim().to_owned()
}

/// Returns the feature level of a fully upgraded cluster, as printed by `cluster status`.
fn newest() -> String {
    model::FeatureLevel::NEWEST.0.to_string()
}

fn wait_for_level(cluster: &ProcessCluster, server: &str) {
    wait_for("the level in use to rise", SOON, || match level(cluster, server) {
        level if level == newest() => Ok(()),
        level => Err((level, cluster.log(server))),
    });
}
