//! The systemd services of the daemons, which wharf's packages install.

use std::{path::Path, process::Stdio};

use cli::{Failure, OrFail as _, say};
use model::HostRole;
use tokio::process::Command;

/// Whether systemd manages this daemon on this host.
pub async fn is_installed(role: HostRole) -> bool {
    has_systemd() && systemctl(&["cat", &unit(role)]).await.is_ok()
}

/// Starts the daemon and enables it at boot. Returns after it has started.
pub async fn start(role: HostRole) -> Result<(), Failure> {
    let unit = unit(role);
    let started = Command::new("systemctl").args(["enable", "--now", "--quiet", &unit]).status().await;
    let started = started.or_fail("cannot run systemctl")?;
    if !started.success() {
        let failure = Failure::new(format!("{unit} failed to start"));
        return Err(failure
            .help(format!("see `journalctl -u {unit}`, then retry with `systemctl enable --now {unit}`")));
    }
    say(format_args!("{unit} is running and enabled at boot"));
    Ok(())
}

/// Source: sd_booted(3).
pub fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

pub async fn main_pid(role: HostRole) -> Option<u32> {
    systemctl(&["show", "--property=MainPID", "--value", &unit(role)])
        .await
        .ok()?
        .trim()
        .parse()
        .ok()
        .filter(|pid| *pid != 0)
}

/// Returns after the daemon has started, also if systemd had given it up.
pub async fn restart(role: HostRole) -> Result<(), Failure> {
    // This fails for a unit that is not loaded.
    let _ = systemctl(&["reset-failed", &unit(role)]).await;
    systemctl(&["restart", &unit(role)]).await.map(drop)
}

pub async fn systemctl(args: &[&str]) -> Result<String, Failure> {
    output_of("systemctl", args).await
}

/// Runs a program of the system, and returns its output in English.
pub async fn output_of(program: &str, args: &[&str]) -> Result<String, Failure> {
    let output = Command::new(program).args(args).env("LC_ALL", "C").stdin(Stdio::null()).output().await;
    let output = output.or_fail(format!("cannot run {program}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(Failure::new(format!("`{program} {}` has failed", args.join(" ")))
            .because(String::from_utf8_lossy(&output.stderr).trim())),
    }
}

pub fn unit(role: HostRole) -> String {
    format!("wharf-{}.service", role.as_str())
}
