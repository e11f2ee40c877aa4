//! Questions to the Docker engine of this machine, if it has one.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use serde::Deserialize;
use tokio::{process::Command, time::timeout};

/// An engine that hangs must not hold up a deploy.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the output of a command of Docker, or `None` if that is missing or does not answer in time.
pub async fn ask_docker(args: &[&str]) -> Option<Vec<u8>> {
    let mut command = Command::new("docker");
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    Some(timeout(ENGINE_TIMEOUT, command.output()).await.ok()?.ok()?.stdout)
}

/// Returns the path of the settings of Docker's client.
pub fn config_file() -> PathBuf {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let in_home = || variable("HOME").unwrap_or_else(|| "/root".into()).join(".docker");
    variable("DOCKER_CONFIG").unwrap_or_else(in_home).join("config.json")
}

/// Whether the user has given Docker's `ps` other columns.
pub fn has_ps_format() -> bool {
    let settings =
        serde_json::from_slice::<serde_json::Value>(&std::fs::read(config_file()).unwrap_or_default());
    settings.is_ok_and(|settings| settings["psFormat"].as_str().is_some_and(|format| !format.is_empty()))
}

/// Returns `false` without a working engine.
pub async fn runs_project(project: &str) -> bool {
    let label = format!("label=com.docker.compose.project={project}");
    ask_docker(&["ps", "--quiet", "--filter", label.as_str()]).await.is_some_and(|listed| !listed.is_empty())
}

/// An item of `docker container inspect`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Container {
    name: String,
    host_config: serde_json::Value,
    mounts: Vec<Mount>,
}

#[derive(Debug, Deserialize)]
struct Mount {
    #[serde(rename = "Source")]
    source: PathBuf,
    #[serde(rename = "RW")]
    is_writable: bool,
}

impl Container {
    pub fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// Whether it can write to a folder or to a part of it.
    pub fn writes_to(&self, folder: &Path) -> bool {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        self.mounts.iter().any(|mount| mount.is_writable && real(&mount.source).starts_with(real(folder)))
    }
}

/// Returns the stopped containers that start again with the engine. Source: Docker's "Start containers automatically".
pub async fn returning_containers() -> Option<Vec<Container>> {
    let ids = String::from_utf8(ask_docker(&["ps", "--all", "--quiet", "--filter", "status=exited"]).await?)
        .ok()?;
    ids.lines().next()?;
    let args = Vec::from_iter(["container", "inspect"].into_iter().chain(ids.lines()));
    let mut all: Vec<Container> = serde_json::from_slice(&ask_docker(&args).await?).ok()?;
    all.retain(|container| container.host_config["RestartPolicy"]["Name"] == "always");
    Some(all)
}
