//! Registry credentials that Docker or Podman have stored for this user.
//!
//! Both use the same JSON format. It contains the credentials in base64, or names a credential helper. A helper is a
//! program that returns user name and password: `docker-credential-NAME get`, with the registry on standard input.
//! Start at [`find`].

use std::{
    collections::BTreeMap,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::exit::{Failure, OrFail as _};

/// The key under which Docker stores the credentials for Docker Hub.
const DOCKER: &str = "https://index.docker.io/v1/";

#[derive(Debug)]
pub struct Login {
    pub username: String,
    pub password: Zeroizing<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Config {
    auths: BTreeMap<String, Auth>,
    cred_helpers: BTreeMap<String, String>,
    creds_store: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Auth {
    /// `user:password` in base64.
    auth: String,
    identitytoken: String,
}

/// The output of a credential helper.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    username: String,
    secret: Zeroizing<String>,
}

/// Returns the stored credentials for a registry; `None` if there are none.
pub fn find(registry: &str) -> Result<Option<Login>, Failure> {
    for path in files() {
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => Zeroizing::new(text),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(error) => {
                return Err(Failure::new(format!("cannot read {}", path.display())).caused_by(error));
            }
        };
        if let Some(login) = find_in(&path, &text, registry)? {
            return Ok(Some(login));
        }
    }
    Ok(None)
}

/// The configuration files, in the order in which they are searched: Docker's, then Podman's (containers-auth.json(5)).
fn files() -> Vec<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = variable("HOME").unwrap_or_else(|| "/root".into());
    let docker = variable("DOCKER_CONFIG").unwrap_or_else(|| home.join(".docker"));
    let podman = variable("REGISTRY_AUTH_FILE")
        .or_else(|| variable("XDG_RUNTIME_DIR").map(|dir| dir.join("containers/auth.json")));
    let kept = home.join(".config/containers/auth.json");
    [docker.join("config.json")].into_iter().chain(podman).chain([kept]).collect()
}

fn find_in(path: &Path, text: &str, registry: &str) -> Result<Option<Login>, Failure> {
    let config: Config = serde_json::from_str(text)
        .or_fail(format!("{} is not a valid configuration file", path.display()))?;
    let is_docker = matches!(registry, "docker.io" | "index.docker.io");
    let names = if is_docker { vec![DOCKER, "docker.io", "index.docker.io"] } else { vec![registry] };
    let helper = names.iter().find_map(|name| Some((config.cred_helpers.get(*name)?.as_str(), *name)));
    let store = Some((config.creds_store.as_str(), names[0])).filter(|(store, _)| !store.is_empty());
    if let Some((helper, name)) = helper.or(store)
        && let Some(login) = ask(helper, name)?
    {
        return Ok(Some(login));
    }
    let bare = |name: &str| {
        let name = name.trim_start_matches("https://").trim_start_matches("http://");
        name.split('/').next().unwrap_or_default().to_owned()
    };
    let stored =
        config.auths.iter().find(|(name, _)| names.contains(&name.as_str()) || bare(name) == registry);
    stored.map_or(Ok(None), |(name, auth)| auth.login(path, name))
}

impl Auth {
    fn login(&self, path: &Path, name: &str) -> Result<Option<Login>, Failure> {
        let wrong = || Failure::new(format!("the credentials for {name} in {} are invalid", path.display()));
        if self.auth.is_empty() {
            return Ok(None);
        }
        let decoded = STANDARD.decode(self.auth.trim_end()).ok().map(String::from_utf8);
        let decoded = Zeroizing::new(decoded.and_then(Result::ok).ok_or_else(wrong)?);
        let (username, password) = decoded.split_once(':').ok_or_else(wrong)?;
        Ok(Some(match self.identitytoken.as_str() {
            "" => Login { username: username.to_owned(), password: Zeroizing::new(password.to_owned()) },
            token => Login { username: TOKEN.to_owned(), password: Zeroizing::new(token.to_owned()) },
        }))
    }
}

/// The user name that marks a password as an identity token.
const TOKEN: &str = registry::Credentials::IDENTITY_TOKEN;

/// Runs a credential helper. Helpers fail if they have no credentials for the registry, so a failure is `None`.
fn ask(helper: &str, registry: &str) -> Result<Option<Login>, Failure> {
    let program = format!("docker-credential-{helper}");
    let failed = |error| Failure::new(format!("cannot run the credential helper {program}")).caused_by(error);
    let mut child = Command::new(&program)
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .map_err(failed)?;
    if let Some(mut stdin) = child.stdin.take() {
        // Fails only if the helper has ended already; its exit status decides.
        let _ = stdin.write_all(registry.as_bytes());
    }
    let output = child.wait_with_output().map_err(failed)?;
    let answer = Zeroizing::new(output.stdout);
    if !output.status.success() {
        return Ok(None);
    }
    let Ok(Answer { username, secret }) = serde_json::from_slice(&answer) else { return Ok(None) };
    Ok(Some(Login { username, password: secret }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str, registry: &str) -> Option<(String, String)> {
        let login = find_in(Path::new("config.json"), text, registry).expect("a valid file")?;
        Some((login.username, login.password.to_string()))
    }

    #[test]
    fn finds_credentials_in_the_formats_of_docker_and_podman() {
        // The encoded values are `me:secret` and `me:a:b`.
        let text = r#"{"auths":{
            "https://index.docker.io/v1/":{"auth":"bWU6c2VjcmV0"},
            "ghcr.io":{"auth":"bWU6YTpi"},
            "https://old.example/v2/":{"auth":"bWU6c2VjcmV0"},
            "empty.example":{},
            "azure.example":{"auth":"PHRva2VuPjo=","identitytoken":"abc"}}}"#;
        let me = |password: &str| Some(("me".to_owned(), password.to_owned()));
        for (registry, expected) in [
            ("docker.io", me("secret")),
            ("ghcr.io", me("a:b")),
            ("old.example", me("secret")),
            ("empty.example", None),
            ("azure.example", Some((TOKEN.to_owned(), "abc".to_owned()))),
            ("other.example", None),
        ] {
            assert_eq!(found(text, registry), expected, "{registry}");
        }
        assert_eq!(found("{}", "ghcr.io"), None);
    }

    #[test]
    fn errors_do_not_quote_damaged_credentials() {
        let text = r#"{"auths":{"ghcr.io":{"auth":"!secret!"}}}"#;
        let error = find_in(Path::new("config.json"), text, "ghcr.io").expect_err("it is damaged");
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
}
