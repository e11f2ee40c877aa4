//! Credential helpers: programs that return a current login for a registry, such as `docker-credential-ecr-login`.
//!
//! `docker-credential-NAME get` reads the registry from standard input, and prints `Username` and `Secret` as JSON.
//! Source: the README of docker/docker-credential-helpers.

use std::{io, process::Stdio, time::Duration};

use serde::Deserialize;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    process::Command,
    time::timeout,
};

use crate::{Credentials, Reason};

const MAX_OUTPUT_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Helper {
    program: String,
}

#[derive(Debug, thiserror::Error)]
pub enum HelperError {
    #[error("cannot run the credential helper {program}")]
    Run { program: String, source: io::Error },
    #[error("the credential helper {program} did not answer within {limit:?}")]
    Silent { program: String, limit: Duration },
    /// Helpers also fail if they do not know the registry.
    #[error("the credential helper {program} has no login for {registry}{reason}")]
    NoLogin { program: String, registry: String, reason: Reason },
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    username: String,
    secret: String,
}

impl Helper {
    /// The name under which Docker and its helpers store the login for Docker Hub.
    pub const DOCKER_HUB: &str = "https://index.docker.io/v1/";

    /// `name` is written as in Docker's configuration, such as `ecr-login`, or is the absolute path of the program.
    pub fn named(name: &str) -> Helper {
        let is_complete = name.starts_with('/') || name.starts_with("docker-credential-");
        Helper { program: if is_complete { name.to_owned() } else { format!("docker-credential-{name}") } }
    }

    /// Runs the helper, and kills it after `limit`.
    pub async fn ask(&self, registry: &str, limit: Duration) -> Result<Credentials, HelperError> {
        let program = self.program.clone();
        let reason = match timeout(limit, self.run(registry)).await {
            Err(_) => return Err(HelperError::Silent { program, limit }),
            Ok(Err(source)) => return Err(HelperError::Run { program, source }),
            Ok(Ok(Ok(credentials))) => return Ok(credentials),
            Ok(Ok(Err(reason))) => reason,
        };
        Err(HelperError::NoLogin { program, registry: registry.to_owned(), reason })
    }

    async fn run(&self, registry: &str) -> io::Result<Result<Credentials, Reason>> {
        let mut command = Command::new(&self.program);
        command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // Fails only if the helper has ended already; its exit status decides.
            let _ = stdin.write_all(registry.as_bytes()).await;
        }
        let (output, errors) = tokio::try_join!(read(child.stdout.take()), read(child.stderr.take()))?;
        if !child.wait().await?.success() {
            return Ok(Err(Reason::of(if errors.is_empty() { &output } else { &errors })));
        }
        // The output may contain a secret, so the reason does not quote it.
        let answer =
            serde_json::from_slice::<Answer>(&output).ok().filter(|answer| !answer.secret.is_empty());
        let credentials =
            answer.map(|Answer { username, secret }| Credentials { username, password: secret });
        Ok(credentials.ok_or_else(|| Reason::of(b"its output is not JSON with Username and Secret")))
    }
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        pipe.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await?;
    }
    Ok(bytes)
}
