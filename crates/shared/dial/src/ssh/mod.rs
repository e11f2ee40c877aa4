//! Connections through the system's `ssh`, so that the user's aliases, jump hosts, agents and host keys apply.
//!
//! The address `ssh://DESTINATION[/HOST:PORT]` leads to the server on that host. TLS and the access token pass through
//! unchanged, so a login grants nothing in the cluster.
//!
//! - `destination`: the options of `ssh`. `program`: its messages during a login.
//! - `shared`: the connection to each host that commands share for ten minutes.
//! - `tunnel`: TLS to the server. `budget`: the pauses after failed logins.

mod budget;
mod destination;
mod program;
mod shared;
pub(crate) mod tunnel;

pub use self::{
    destination::{Destination, Login},
    program::Ssh,
    shared::was_reached,
};

const SCHEME: &str = "ssh://";
pub const USUAL_SERVER: &str = "127.0.0.1:7400";
/// Enough for an RSA key of 16,384 bits.
const MAX_KEY_BYTES: usize = 4 << 10;

/// Returns the destination and the server's address on that host; `None` for other addresses.
pub fn parse(address: &str) -> Option<(&str, &str)> {
    let rest = address.strip_prefix(SCHEME)?;
    let (destination, server) = rest.split_once('/').unwrap_or((rest, USUAL_SERVER));
    // Addresses also come from tokens, and `ProxyCommand` passes names to a shell.
    let is_plain = destination.chars().all(|c| c.is_alphanumeric() || "._-+@:[]".contains(c))
        && destination.split('@').all(|part| !part.is_empty() && !part.starts_with('-'));
    (is_plain && destination.len() <= 512 && crate::is_address(server)).then_some((destination, server))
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

/// Returns the beginning of a line of `authorized_keys`, with which a key can run the relay and nothing else.
pub fn relay_permission(server: &str, key: &str) -> String {
    format!("restrict,command=\"{}\" {key}", relay_command(server))
}

/// Returns the type and the text of a public key, without its comment. `None` unless `line` is exactly one key.
pub fn public_key(line: &str) -> Option<String> {
    let is_plain =
        |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=-@.".contains(&byte));
    let mut words = line.split_whitespace();
    let (kind, key) = (words.next()?, words.next()?);
    let is_key = key.starts_with("AAAA") && is_plain(kind) && is_plain(key);
    (is_key && line.len() <= MAX_KEY_BYTES && line.trim().lines().count() == 1)
        .then(|| format!("{kind} {key}"))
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

    #[test]
    fn keys_have_neither_options_nor_further_lines() {
        assert_eq!(public_key("ssh-ed25519 AAAAC3+/= bob's laptop\r\n").unwrap(), "ssh-ed25519 AAAAC3+/=");
        for bad in
            ["", "AAAA", "pty ssh-rsa AAAA", "a,b AAAA", "ssh-rsa AAAA\nssh-rsa AAAB", "ssh-rsa AAAA\""]
        {
            assert_eq!(public_key(bad), None, "{bad}");
        }
    }
}
