//! Connections through the system's `ssh`, so that the user's aliases, jump hosts, agents and host keys apply.
//!
//! The address `ssh://DESTINATION[/HOST:PORT]` leads to the server on that host. TLS and the access token pass through
//! unchanged, so a login grants nothing in the cluster. Commands share one connection per host for ten minutes.

use std::{
    fs::{self, DirBuilder},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    io,
    os::{
        fd::OwnedFd,
        unix::{
            fs::{DirBuilderExt, MetadataExt},
            net,
        },
    },
    process::Stdio,
    time::Duration,
};

use rustls::pki_types::ServerName;
use tokio::{io::AsyncReadExt, net::UnixStream, process::Command, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

const SCHEME: &str = "ssh://";
pub const USUAL_SERVER: &str = "127.0.0.1:7400";
/// Leaves time for the questions of `ssh`, which has its own limit for silent hosts.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the destination and the server's address on that host; `None` for other addresses.
pub fn parse(address: &str) -> Option<(&str, &str)> {
    let rest = address.strip_prefix(SCHEME)?;
    let (destination, server) = rest.split_once('/').unwrap_or((rest, USUAL_SERVER));
    // Addresses also come from tokens, and `ProxyCommand` passes names to a shell.
    let is_plain = destination.chars().all(|c| c.is_alphanumeric() || "._-+@:[]".contains(c))
        && destination.split('@').all(|part| !part.is_empty() && !part.starts_with('-'));
    (is_plain && crate::is_address(server)).then_some((destination, server))
}

pub fn address(destination: &str, server: &str) -> String {
    if server == USUAL_SERVER {
        format!("{SCHEME}{destination}")
    } else {
        format!("{SCHEME}{destination}/{server}")
    }
}

/// Returns the remote command that connects its input and output to the server.
pub fn relay_command(server: &str) -> String {
    format!("wharf host relay '{server}'")
}

/// Returns `ssh` with its arguments up to the destination.
pub fn command(destination: &str, options: &[&str]) -> Command {
    let mut command = Command::new("ssh");
    command.args(options).args([
        "-Tax",
        "-oRemoteCommand=none",
        "-oClearAllForwardings=yes",
        "-oServerAliveInterval=5",
    ]);
    if let Some((folder, prefix)) = shared_socket(destination) {
        command.args([
            "-oControlMaster=auto",
            "-oControlPersist=10m",
            &format!("-oControlPath={folder}/{prefix}%C"),
        ]);
    }
    // `ssh` accepts a port only in a URL.
    let has_port = destination.matches(':').count() == 1 || destination.contains(']');
    command.arg("--").arg(format!("{}{destination}", if has_port { SCHEME } else { "" })).kill_on_drop(true);
    command
}

/// Returns whether a shared connection to the host is open.
pub fn is_connected(destination: &str) -> bool {
    let Some((folder, prefix)) = shared_socket(destination) else { return false };
    let mut sockets = fs::read_dir(folder).into_iter().flatten().flatten();
    sockets.any(|it| {
        it.file_name().to_string_lossy().starts_with(&prefix) && net::UnixStream::connect(it.path()).is_ok()
    })
}

/// Returns a private folder and the beginning of a name. Home folders can be too long for the path of a socket.
fn shared_socket(destination: &str) -> Option<(String, String)> {
    let user = rustix::process::geteuid().as_raw();
    let own = std::env::var("XDG_RUNTIME_DIR").ok().filter(|it| *it == format!("/run/user/{user}"));
    let folder = own.map_or(format!("/tmp/wharf-ssh-{user}"), |own| own + "/wharf-ssh");
    DirBuilder::new().recursive(true).mode(0o700).create(&folder).ok()?;
    fs::symlink_metadata(&folder)
        .ok()
        .filter(|it| it.is_dir() && it.uid() == user && it.mode() & 0o077 == 0)?;
    Some((folder, format!("{:08x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(destination) as u32)))
}

/// Forwarding is faster and needs no program on the host, but hardened hosts and restricted keys refuse it.
pub(crate) async fn connect(
    address: String,
    name: ServerName<'static>,
    tls: TlsConnector,
) -> io::Result<TlsStream<UnixStream>> {
    let (destination, server) = parse(&address).ok_or(io::ErrorKind::InvalidInput)?;
    let ssh = |options: &[&str]| {
        // Commands still need their connection after Ctrl-C. Outside of the foreground group, `ssh` cannot ask.
        let silent = is_connected(destination).then_some("-oBatchMode=yes");
        let mut command =
            command(destination, &[options, &["-oConnectTimeout=8"], silent.as_slice()].concat());
        if silent.is_some() {
            command.process_group(0);
        }
        command
    };
    match through(ssh(&["-W", server]), name.clone(), &tls).await {
        Err(error) if is_connected(destination) || error.to_string().contains("forwarding") => {
            let mut command = ssh(&[]);
            command.arg(relay_command(server));
            through(command, name, &tls).await
        }
        result => result,
    }
}

async fn through(
    mut command: Command,
    name: ServerName<'static>,
    tls: &TlsConnector,
) -> io::Result<TlsStream<UnixStream>> {
    let (ours, theirs) = net::UnixStream::pair()?;
    command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs)).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| io::Error::other(format!("cannot run ssh: {error}")))?;
    // It has the other end of the socket.
    drop(command);
    ours.set_nonblocking(true)?;
    let error = match tls.connect(name, UnixStream::from_std(ours)?).await {
        Ok(stream) => {
            tokio::spawn(child.wait_with_output());
            return Ok(stream);
        }
        Err(error) => error,
    };
    let mut said = Vec::new();
    if let Some(errors) = child.stderr.as_mut().filter(|_| error.kind() != io::ErrorKind::InvalidData) {
        // The shared connection can keep the pipe open.
        let _ = timeout(Duration::from_secs(1), errors.read_to_end(&mut said)).await;
    }
    Err(if said.is_empty() {
        error
    } else {
        io::Error::other(String::from_utf8_lossy(&said).trim().replace('\r', ""))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_contain_neither_options_nor_shell_syntax() {
        for parts in [("web_1", USUAL_SERVER), ("a.b@corp@[::1]:22", "10.0.0.1:7401")] {
            assert_eq!(parse(&address(parts.0, parts.1)), Some(parts));
        }
        for bad in ["", "-oProxyCommand", "a@-b", "a b", "a;b", "$(a)", "a,b", "a/b'c:1", "a@"] {
            assert_eq!(parse(&format!("ssh://{bad}")), None, "{bad}");
        }
    }
}
