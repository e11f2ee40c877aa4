//! The program for each architecture: from a release that `deploy/release` has built, or this one.

use std::{
    collections::BTreeMap,
    env, fs,
    io::Write as _,
    path::Path,
    process::Stdio,
    sync::{Arc, OnceLock},
};

use flate2::{Compression, write::GzEncoder};
use model::Digest;
use tokio::process::Command;

use crate::exit::{Failure, OrFail as _};

pub(super) const HELP: &str = "name a release with --from or WHARF_RELEASE; `deploy/release` builds one";

pub(super) struct Programs {
    release: Option<String>,
    loaded: BTreeMap<&'static str, Arc<Program>>,
}

pub(super) struct Program {
    pub sha256: String,
    content: Vec<u8>,
    compressed: OnceLock<Vec<u8>>,
}

impl Programs {
    pub fn new(release: Option<String>) -> Programs {
        Programs { release, loaded: BTreeMap::new() }
    }

    /// `system` is the output of `uname -sm`.
    pub async fn get(&mut self, system: &str) -> Result<Arc<Program>, Failure> {
        let name = match system {
            "Linux x86_64" => "wharf-linux-amd64",
            "Linux aarch64" => "wharf-linux-arm64",
            _ => {
                return Err(Failure::new(format!(
                    "it has {system}, and wharf needs 64-bit Linux on x86 or ARM"
                )));
            }
        };
        if let Some(program) = self.loaded.get(name) {
            return Ok(program.clone());
        }
        let program = match &self.release {
            Some(release) => verified(release, name).await?,
            None if cfg!(target_os = "linux") && system.ends_with(env::consts::ARCH) => Program::new(
                env::current_exe().and_then(fs::read).or_fail("this program cannot read itself")?,
            ),
            None => return Err(Failure::new(format!("this program does not run on {system}")).help(HELP)),
        };
        Ok(self.loaded.entry(name).or_insert(Arc::new(program)).clone())
    }
}

impl Program {
    fn new(content: Vec<u8>) -> Program {
        Program { sha256: Digest::of(&content).hex().to_owned(), content, compressed: OnceLock::new() }
    }

    pub fn gzip(&self) -> &[u8] {
        self.compressed.get_or_init(|| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder
                .write_all(&self.content)
                .and_then(|()| encoder.finish())
                .expect("a vector accepts all bytes")
        })
    }
}

async fn verified(release: &str, name: &str) -> Result<Program, Failure> {
    let sums = manifest::decode(fetch(release, "SHA256SUMS").await?).or_fail("SHA256SUMS is not a text")?;
    let mut entries = sums.trim_start_matches('\u{feff}').lines().filter_map(|line| line.split_once(' '));
    let Some((sum, _)) = entries.find(|(_, file)| file.trim().trim_start_matches('*') == name) else {
        return Err(Failure::new(format!("SHA256SUMS of the release does not list {name}")).help(HELP));
    };
    let program = Program::new(fetch(release, name).await?);
    match program.sha256.eq_ignore_ascii_case(sum) {
        true => Ok(program),
        false => Err(Failure::new(format!("{name} does not have the checksum in SHA256SUMS"))
            .help("copy the release again")),
    }
}

/// Downloads with curl, which has the proxies, CAs and logins of the workstation.
async fn fetch(release: &str, name: &str) -> Result<Vec<u8>, Failure> {
    let place = format!("{}/{name}", release.trim_end_matches('/'));
    if !release.contains("://") {
        return fs::read(&place).or_cannot("read", Path::new(&place));
    } else if release.starts_with("http://") {
        return Err(Failure::new("a release needs https://, because its program runs as root"));
    } else if release.split('/').nth(2).is_some_and(|host| host.contains('@')) {
        return Err(Failure::new("the URL of the release contains a login").help("put that into ~/.netrc"));
    }
    let mut curl = Command::new("curl");
    curl.args([
        "-fsSLg",
        "--proto",
        "=https,file",
        "--netrc-optional",
        "--speed-time",
        "60",
        "--url",
        &place,
    ]);
    let output = curl.stdin(Stdio::null()).output().await.or_fail("cannot run curl")?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(Failure::new(format!("cannot download {name}"))
            .because(String::from_utf8_lossy(&output.stderr).trim())),
    }
}
