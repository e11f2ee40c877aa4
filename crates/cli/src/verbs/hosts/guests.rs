//! Lets the user of a new token reach the servers through SSH, as its creator does.

use std::path::Path;

use client::ConnectionTarget;
use dial::ssh;

use super::remote::{Remote, setting};
use crate::{args::Global, credentials::key_files::read_text, exit::Failure, verbs::apply::warn_of};

/// The empty line ends a last line that lacks its line break.
const AUTHORIZE: &str = r#"umask 77; read -r k; mkdir -p ~/.ssh; f=~/.ssh/authorized_keys; grep -qsxF "$k" "$f" || (echo; echo "$k") >>"$f" && echo added"#;

/// Returns the addresses for the token. `key` is a public key, which may then run the relay and nothing else.
pub async fn admit(global: &Global, key: &Path) -> Result<Vec<String>, Failure> {
    let (key, mut addresses) = (read_key(key)?, Vec::new());
    let own = match global.connection_target().await? {
        ConnectionTarget::Remote(cluster) => cluster.addresses,
        ConnectionTarget::Socket(_) => Vec::new(),
    };
    for (destination, server) in own.iter().filter_map(|it| ssh::parse(it)) {
        let line = format!("restrict,command=\"{}\" {key} wharf\n", ssh::relay_command(server));
        if !Remote::without_sudo(destination)
            .run(AUTHORIZE, line.as_bytes())
            .await
            .is_ok_and(|it| it == "added")
        {
            warn_of(&[format!("the key could not be added on {destination}")]);
            continue;
        }
        addresses
            .push(ssh::address(without_alias(destination).await.as_deref().unwrap_or(destination), server));
    }
    if addresses.is_empty() {
        return Err(
            Failure::new("--ssh-key needs a context with your own SSH login on a server").help("omit it")
        );
    }
    Ok(addresses)
}

/// Returns `None` for a host behind a jump host, for which the other user needs the same configuration.
async fn without_alias(destination: &str) -> Option<String> {
    let get = |name| setting(destination, name);
    let host = get("hostname").await.map(|it| if it.contains(':') { format!("[{it}]") } else { it })?;
    let is_direct = get("proxyjump").await.or(get("proxycommand").await).is_none();
    is_direct.then_some(format!("{}@{host}:{}", get("user").await?, get("port").await?))
}

/// Returns the type and the key, without the comment.
fn read_key(path: &Path) -> Result<String, Failure> {
    let text = read_text(path)?;
    let is_plain =
        |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=-@.".contains(&byte));
    match Vec::from_iter(text.split_whitespace())[..] {
        [kind, key, ..]
            if key.starts_with("AAAA")
                && is_plain(kind)
                && is_plain(key)
                && text.trim().lines().count() == 1 =>
        {
            Ok(format!("{kind} {key}"))
        }
        _ => Err(Failure::new(format!("{} is not one public SSH key", path.display()))
            .help("name a file such as id_ed25519.pub")),
    }
}
