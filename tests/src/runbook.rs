//! Runs the commands of the runbooks in `deploy`.

use std::{fs, path::Path, process::Command};

use crate::ProcessCluster;

/// The page about recovery. Like all runbooks, it is named relative to `deploy/reference`.
pub const RECOVERY: &str = "../guides/recover-from-a-loss.md";

/// Returns the commands of a runbook between this heading and the next one. Commands are indented by four columns.
pub fn commands(runbook: &str, heading: &str) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/reference").join(runbook);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let section = text.split(&format!("\n## {heading}\n")).nth(1);
    let section = section.unwrap_or_else(|| panic!("{runbook} has no section {heading:?}"));
    let section = section.split("\n## ").next().unwrap_or_default();
    let is_command = |line: &&str| line.starts_with("    ");
    let found: Vec<String> = section.lines().filter(is_command).map(|line| line.trim().to_owned()).collect();
    assert!(!found.is_empty(), "{runbook} has no commands in {heading:?}");
    found
}

/// Runs the commands on the host of a daemon. Paths are replaced with those of the test, and `systemctl` is simulated.
/// Daemons start with the additional arguments `more`. After starting a server, waits until exactly the given servers
/// are voters.
pub fn follow(
    cluster: &mut ProcessCluster,
    host: &str,
    commands: &[String],
    more: &[&str],
    voters: &[&str],
) -> String {
    let folder = cluster.folder().display().to_string();
    let bin = cluster.folder().join(format!("{host}.bin"));
    let wharf = bin.join("wharf");
    if !wharf.exists() {
        fs::create_dir_all(&bin).expect("a folder");
        std::os::unix::fs::symlink(cluster.program(host), &wharf).expect("a link");
        cluster.install(host, &wharf);
        fs::create_dir_all(cluster.folder().join("backup")).expect("a folder");
    }
    let server = if host.starts_with("server") { host } else { voters[0] };
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default());
    let places = [
        ("/var/lib/wharf/server", cluster.data(host)),
        ("/usr/local/bin/wharf", wharf.display().to_string()),
        ("/backup/", format!("{folder}/backup/")),
        ("/root/", format!("{folder}/")),
        ("10.0.0.1:7400", cluster.address("server1")),
    ];
    let mut said = String::new();
    for command in commands {
        match command.as_str() {
            // In these tests, agents stop their containers on SIGTERM, unlike a systemd service. So they are killed.
            "systemctl stop wharf-server" | "systemctl stop wharf-agent" => cluster.kill(host),
            "systemctl start wharf-agent" => cluster.start_with(host, more),
            "systemctl start wharf-server" | "systemctl enable --now wharf-server" => {
                cluster.start_with(host, more);
                cluster.wait_for_voters(voters);
            }
            _ => {
                let here =
                    places.iter().fold(command.clone(), |line, (place, here)| line.replace(place, here));
                let mut shell = Command::new("bash");
                shell.args(["-euc", &here]).env("PATH", &path).env("WHARF_SOCKET", cluster.socket(server));
                let output = shell.output().expect("bash runs");
                let text = String::from_utf8_lossy(&output.stdout).into_owned();
                let told = String::from_utf8_lossy(&output.stderr).into_owned();
                assert!(output.status.success(), "{command}\n{here}\n{text}{told}{}", cluster.log(server));
                said.push_str(&text);
                said.push_str(&told);
            }
        }
    }
    said
}
