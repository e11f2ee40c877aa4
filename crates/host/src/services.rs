//! The systemd services of the daemons, which wharf's packages install.

use std::{path::Path, process::Stdio};

use cli::{Failure, OrFail as _, say};
use model::HostRole;
use tokio::process::Command;

/// Whether systemd manages this daemon on this host.
pub async fn is_installed(role: HostRole) -> bool {
    // Source: sd_booted(3).
    if !Path::new("/run/systemd/system").exists() {
        return false;
    }
    let mut shown = Command::new("systemctl");
    shown.args(["cat", &unit(role)]).stdout(Stdio::null()).stderr(Stdio::null());
    matches!(shown.status().await, Ok(status) if status.success())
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

fn unit(role: HostRole) -> String {
    format!("wharf-{}.service", role.as_str())
}
