//! Commands that wait for a rollout while servers are lost.

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use serde_json::Value;
use tests::{ProcessCluster, wait_for};

use crate::several_servers::manifest;

const SERVERS: [&str; 3] = ["server1", "server2", "server3"];

/// A running command whose output goes to a file.
struct Waiting {
    child: Child,
    output: std::path::PathBuf,
}

impl Waiting {
    fn start(mut command: Command, output: &Path) -> Waiting {
        let file = File::create(output).expect("a file");
        command.stdin(Stdio::null()).stdout(file.try_clone().expect("a second handle")).stderr(file);
        Waiting { child: command.spawn().expect("the program runs"), output: output.to_owned() }
    }

    /// Returns when the command watches the rollout of this round, and a new replica is ready.
    fn wait_for_rollout(&self, cluster: &ProcessCluster, round: usize) {
        let revision = round + 1;
        wait_for("the answer to the apply", Duration::from_secs(60), || {
            let said = fs::read_to_string(&self.output).unwrap_or_default();
            if said.contains(&format!("(revision {revision})")) { Ok(()) } else { Err(said) }
        });
        wait_for("a ready replica", Duration::from_secs(60), || {
            let all: Vec<Value> = serde_json::from_str(&cluster.ok(&["ps", "-o", "json"])).expect("a list");
            let is_ready = |replica: &Value| replica["revision"] == revision && replica["ready"] == true;
            if all.iter().any(is_ready) { Ok(()) } else { Err(all) }
        });
    }

    fn wait_for_success(mut self) {
        let code = wait_for("its end", Duration::from_secs(120), || match self.child.try_wait() {
            Ok(Some(status)) => Ok(status.code()),
            other => Err((other, fs::read_to_string(&self.output))),
        });
        assert_eq!(code, Some(0), "{}", fs::read_to_string(&self.output).unwrap_or_default());
    }
}

/// Starts a rollout that takes some seconds longer than its replicas need to become ready.
fn slow_rollout(cluster: &ProcessCluster, round: usize) -> String {
    let path = manifest(cluster, 2);
    let text = fs::read_to_string(&path).expect("the manifest");
    let slower = text.replace("minReady: 0s", "minReady: 6s");
    assert_ne!(slower, text, "a manifest whose replicas are available at once");
    fs::write(&path, format!("{slower}  env: {{ROUND: \"{round}\"}}\n")).expect("it is written");
    path
}

fn at_socket(cluster: &ProcessCluster, server: &str, args: &[&str]) -> Command {
    let mut command = Command::new(cluster.program(server));
    command.args(args).arg("--socket").arg(cluster.socket(server));
    command
}

#[test]
fn waiting_deploy_reports_the_result_despite_lost_servers() {
    let mut cluster = ProcessCluster::of(3, 1);
    let token = cluster.ok(&["token", "create", "ci", "--role", "admin"]).trim().to_owned();
    let output = cluster.folder().join("output");
    for round in 0..3 {
        let leader = cluster.leader();
        let follower = *SERVERS.iter().find(|server| **server != leader).expect("a follower");
        let path = slow_rollout(&cluster, round);
        let deploy = ["apply", "--wait", "-f", &path];
        let command = match round {
            // The leader is killed while the command is connected to a follower, or to the leader itself with a token.
            0 | 1 => at_socket(&cluster, follower, &deploy),
            _ => cluster.from_afar(&[("WHARF_TOKEN", &token)], &deploy),
        };
        let waiting = Waiting::start(command, &output);
        waiting.wait_for_rollout(&cluster, round);
        cluster.kill(&leader);
        waiting.wait_for_success();
        cluster.start_to_answer(&leader);
        cluster.wait_for_voters(&SERVERS);
    }

    // The server to which the command is connected is restarted.
    let path = slow_rollout(&cluster, 3);
    let waiting = Waiting::start(at_socket(&cluster, "server2", &["apply", "--wait", "-f", &path]), &output);
    waiting.wait_for_rollout(&cluster, 3);
    cluster.kill("server2");
    cluster.start("server2");
    waiting.wait_for_success();
    cluster.wait_for_voters(&SERVERS);
    cluster.end();
}
