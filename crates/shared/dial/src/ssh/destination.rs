//! A host as the user's configuration of `ssh` describes it, and the options that wharf adds.
//!
//! Options on the command line override that configuration, so wharf sets a time limit or a shared connection only where
//! `ssh -G` shows none. Its limits must also leave time for a person: `ConnectTimeout` includes the questions of a jump
//! host, and `ServerAliveInterval` the wait for a login link or a second factor.

use std::{
    fs,
    io::{IsTerminal as _, stderr},
    path::PathBuf,
    process::Stdio,
};

use tokio::process::Command;

use super::{SCHEME, shared};

/// The extension of the file beside the shared socket that gets the messages of a proxy.
const PROXY_LOG: &str = "log";

/// Whether `ssh` may ask the user. Only one process at a time can.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Login {
    Attended,
    Unattended,
}

#[derive(Debug)]
pub struct Destination {
    name: String,
    /// The output of `ssh -G`. Empty if that fails.
    settings: String,
}

impl Destination {
    pub async fn of(name: &str) -> Destination {
        let output = Command::new("ssh").arg("-G").args(operands(name)).stdin(Stdio::null()).output().await;
        let settings = output.map(|it| String::from_utf8_lossy(&it.stdout).into_owned()).unwrap_or_default();
        Destination { name: name.to_owned(), settings }
    }

    /// Returns the value of a setting, such as `hostname`.
    pub fn setting(&self, name: &str) -> Option<&str> {
        let value = self.settings.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.filter(|value| !["none", "0"].contains(value))
    }

    /// Returns the host and the port, which aliases and accounts have in common.
    pub(super) fn machine(&self) -> String {
        format!("{} {}", self.setting("hostname").unwrap_or(&self.name), self.setting("port").unwrap_or("22"))
    }

    /// Returns whether the host is reached without a jump host or a proxy command.
    pub fn is_direct(&self) -> bool {
        self.proxy_command().is_none()
    }

    fn proxy_command(&self) -> Option<String> {
        let Some(jumps) = self.setting("proxyjump") else {
            return self.setting("proxycommand").map(str::to_owned);
        };
        let (earlier, last) =
            jumps.rsplit_once(',').map_or((String::new(), jumps), |(it, last)| (format!("-J '{it}' "), last));
        Some(format!("ssh {earlier}-W '[%h]:%p' '{}'", argument(last)))
    }

    /// Returns the socket of wharf's shared connection. `None` if the user has configured one.
    pub(super) fn own_socket(&self) -> Option<PathBuf> {
        self.setting("controlpath").is_none().then(|| shared::socket(&self.name, &self.settings))?
    }

    pub(super) fn socket(&self) -> Option<PathBuf> {
        self.setting("controlpath").map(PathBuf::from).or_else(|| self.own_socket())
    }

    /// Returns `ssh` with its arguments up to the destination.
    pub fn command(&self, options: &[&str], login: Login) -> Command {
        let mut command = Command::new("ssh");
        command
            .args(options)
            .args(["-Tax", "-oRemoteCommand=none", "-oClearAllForwardings=yes"])
            .args(self.limits());
        if let Some(socket) = self.own_socket() {
            command.args([
                "-oControlMaster=auto",
                "-oControlPersist=10m",
                &format!("-oControlPath={}", socket.display()),
            ]);
            // With `ControlPersist`, ssh discards the messages of a proxy, which can have a login link or a refusal.
            // A pipe would stay open as long as the connection.
            let is_shown = login == Login::Attended && stderr().is_terminal();
            let messages = if is_shown { "/dev/tty".into() } else { socket.with_extension(PROXY_LOG) };
            command.args(
                self.proxy_command().map(|proxy| format!("-oProxyCommand={proxy} 2>{}", messages.display())),
            );
        }
        if login == Login::Unattended {
            // The process for a jump host inherits the variables, but not the option.
            command.arg("-oBatchMode=yes").envs([("SSH_ASKPASS_REQUIRE", "force"), ("SSH_ASKPASS", "false")]);
        }
        command.args(operands(&self.name));
        command
    }

    /// Returns the messages of the last proxy that had no terminal, and deletes them.
    pub(super) fn take_proxy_messages(&self) -> Option<Vec<u8>> {
        let file = self.own_socket()?.with_extension(PROXY_LOG);
        let messages = fs::read(&file).ok();
        let _ = fs::remove_file(file);
        messages
    }

    fn limits(&self) -> Vec<&'static str> {
        let mut options = Vec::new();
        if self.setting("connecttimeout").is_none() && self.is_direct() {
            options.push("-oConnectTimeout=10");
        }
        if self.setting("serveraliveinterval").is_none() {
            // Ten minutes. `shared` notices a lost host sooner, once the login is over.
            options.extend(["-oServerAliveInterval=5", "-oServerAliveCountMax=120"]);
        }
        options
    }
}

/// Returns the last arguments of `ssh`. Some versions refuse a URL with an IPv6 address.
fn operands(destination: &str) -> Vec<String> {
    let Some((host, rest)) = destination.split_once(']') else {
        return vec!["--".to_owned(), argument(destination)];
    };
    let port = rest.strip_prefix(':').map(|port| format!("-p{port}"));
    port.into_iter().chain(["--".to_owned(), host.replacen('[', "", 1)]).collect()
}

/// `ssh` accepts a port only in a URL.
fn argument(destination: &str) -> String {
    let has_port = destination.matches(':').count() == 1 || destination.contains(']');
    format!("{}{destination}", if has_port { SCHEME } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(settings: &str) -> Destination {
        Destination { name: "host.test".to_owned(), settings: settings.to_owned() }
    }

    #[test]
    fn options_yield_to_the_configuration_and_to_jump_hosts() {
        assert_eq!(with("connecttimeout none\nserveraliveinterval 0\n").limits().len(), 3);
        assert!(with("connecttimeout 90\nserveraliveinterval 60\n").limits().is_empty());
        assert!(with("proxyjump gate\nserveraliveinterval 60\n").limits().is_empty());
        assert_eq!(with("controlpath /mine\n").own_socket(), None);
    }

    #[test]
    fn ports_reach_ssh_in_a_form_that_it_accepts() {
        assert_eq!(operands("root@[fd77::11]:23"), ["-p23", "--", "root@fd77::11"]);
        assert_eq!(operands("[fd77::11]"), ["--", "fd77::11"]);
        assert_eq!(operands("root@fd77::11"), ["--", "root@fd77::11"]);
        assert_eq!(operands("root@a.test:23"), ["--", "ssh://root@a.test:23"]);
    }

    #[test]
    fn jump_hosts_become_a_proxy_command() {
        let command = with("proxyjump a,b,me@c:23\n").proxy_command();
        assert_eq!(command.unwrap(), "ssh -J 'a,b' -W '[%h]:%p' 'ssh://me@c:23'");
    }
}
