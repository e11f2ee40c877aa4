//! Registry credentials that Docker or Podman have stored for this user.
//!
//! Both use the same JSON format. It contains the credentials in base64, or names a credential helper.
//! Start at [`find`].

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use registry::{Helper, HelperError};
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::exit::{Failure, OrFail as _};

/// A helper may ask for the password of a keychain.
const HELPER_TIMEOUT: Duration = Duration::from_secs(300);
/// The helpers that only store the login of `docker login`. Others create short-lived tokens.
const KEYCHAINS: [&str; 5] = ["desktop", "osxkeychain", "pass", "secretservice", "wincred"];

#[derive(Debug)]
pub struct Login {
    pub username: String,
    pub password: Zeroizing<String>,
    /// The name of the credential helper that returned it.
    pub helper: Option<String>,
}

impl Login {
    /// Returns a statement about the expiry of the login, if it is of a kind that expires soon.
    pub fn expiry(&self) -> Option<&'static str> {
        let is_created = |helper: &str| !KEYCHAINS.contains(&helper.trim_end_matches(".exe"));
        Some(match self.username.as_str() {
            "AWS" => "logins of Amazon ECR expire after 12 hours",
            "oauth2accesstoken" | "_dcgcloud_token" => "access tokens of Google Cloud expire after an hour",
            "00000000-0000-0000-0000-000000000000" => "access tokens of Azure expire after 3 hours",
            "gitlab-ci-token" => "job tokens of GitLab expire with their job",
            _ if self.password.starts_with("ghs_") => "tokens of GitHub Actions expire with their job",
            TOKEN => "identity tokens can expire, at Azure after 3 hours",
            _ if self.helper.as_deref().is_some_and(is_created) => {
                "logins from credential helpers usually expire within hours"
            }
            _ => return None,
        })
    }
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

/// Returns the stored credentials for a registry; `None` if there are none.
pub async fn find(registry: &str) -> Result<Option<Login>, Failure> {
    for path in files() {
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => Zeroizing::new(text),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(error) => {
                return Err(Failure::new(format!("cannot read {}", path.display())).caused_by(error));
            }
        };
        if let Some(login) = find_in(&path, &text, registry).await? {
            return Ok(Some(login));
        }
    }
    Ok(None)
}

/// The configuration files, in the order in which they are searched: Docker's, then Podman's (containers-auth.json(5)).
fn files() -> Vec<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = variable("HOME").unwrap_or_else(|| "/root".into());
    let podman = variable("REGISTRY_AUTH_FILE")
        .or_else(|| variable("XDG_RUNTIME_DIR").map(|dir| dir.join("containers/auth.json")));
    let kept = home.join(".config/containers/auth.json");
    [crate::local_docker::config_file()].into_iter().chain(podman).chain([kept]).collect()
}

async fn find_in(path: &Path, text: &str, registry: &str) -> Result<Option<Login>, Failure> {
    let config: Config = serde_json::from_str(text)
        .or_fail(format!("{} is not a valid configuration file", path.display()))?;
    let is_docker = matches!(registry, "docker.io" | "index.docker.io");
    let names =
        if is_docker { vec![Helper::DOCKER_HUB, "docker.io", "index.docker.io"] } else { vec![registry] };
    let helper = names.iter().find_map(|name| Some((config.cred_helpers.get(*name)?.as_str(), *name)));
    let store = Some((config.creds_store.as_str(), names[0])).filter(|(store, _)| !store.is_empty());
    if let Some((helper, name)) = helper.or(store)
        && let Some(login) = ask(helper, name).await?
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
        let (username, password) = match self.identitytoken.as_str() {
            "" => (username, password),
            token => (TOKEN, token),
        };
        Ok(Some(Login {
            username: username.to_owned(),
            password: Zeroizing::new(password.to_owned()),
            helper: None,
        }))
    }
}

/// The user name that marks a password as an identity token.
const TOKEN: &str = registry::Credentials::IDENTITY_TOKEN;

/// Runs a credential helper. Helpers fail if they have no credentials for the registry, so a failure is `None`.
async fn ask(helper: &str, registry: &str) -> Result<Option<Login>, Failure> {
    match Helper::named(helper).ask(registry, HELPER_TIMEOUT).await {
        Ok(registry::Credentials { username, password }) => {
            Ok(Some(Login { username, password: Zeroizing::new(password), helper: Some(helper.to_owned()) }))
        }
        Err(HelperError::NoLogin { .. }) => Ok(None),
        Err(error) => {
            Err(Failure::new(format!("cannot get the credentials for {registry}")).caused_by(error))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn found(text: &str, registry: &str) -> Option<(String, String)> {
        let login = find_in(Path::new("config.json"), text, registry).await.expect("a valid file")?;
        Some((login.username, login.password.to_string()))
    }

    #[tokio::test]
    async fn finds_credentials_in_the_formats_of_docker_and_podman() {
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
            assert_eq!(found(text, registry).await, expected, "{registry}");
        }
        assert_eq!(found("{}", "ghcr.io").await, None);
    }

    #[test]
    fn recognizes_logins_that_expire() {
        for (username, password, helper, expires) in [
            ("AWS", "x", None, true),
            ("me", "ghs_x", None, true),
            ("_dcgcr_2_1_0_token", "x", Some("gcr"), true),
            ("me", "ghp_x", Some("desktop.exe"), false),
            ("_json_key", "{}", None, false),
        ] {
            let (password, helper) = (Zeroizing::new(password.to_owned()), helper.map(str::to_owned));
            let login = Login { username: username.to_owned(), password, helper };
            assert_eq!(login.expiry().is_some(), expires, "{username}");
        }
    }

    #[tokio::test]
    async fn errors_do_not_quote_damaged_credentials() {
        let text = r#"{"auths":{"ghcr.io":{"auth":"!secret!"}}}"#;
        let error = find_in(Path::new("config.json"), text, "ghcr.io").await.expect_err("it is damaged");
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
}
