//! A host as root over SSH, with the program that executes steps there.
//!
//! Remote commands contain only constants and a checksum. Names, tokens and the password of sudo travel on standard input.

use std::{
    io::{IsTerminal as _, stdin},
    process::Stdio,
    sync::Arc,
};

use client::text::shell_word;
use dial::ssh;
use futures_util::{StreamExt as _, stream};
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::Child,
};
use zeroize::Zeroizing;

use super::{
    as_cause,
    programs::{self, Program, Programs},
    steps::{Facts, Step, UPLOADS},
};
use crate::{
    credentials::hidden_input,
    exit::{Failure, OrFail as _},
    output::{clock, eprint},
};

const INSTALLED: &str = "/usr/local/bin/wharf /usr/bin/wharf";
const CONCURRENT_HOSTS: usize = 8;
/// The exit code for the errors of `ssh` itself.
const SSH_FAILED: i32 = 255;

#[derive(Default)]
pub(super) struct Remote {
    pub destination: String,
    /// The output of `uname -sm`.
    pub system: String,
    /// The path of the program on the host.
    pub program: String,
    pub facts: Facts,
    /// The difference between the host's clock and that of this machine.
    pub clock_offset_ms: u64,
    sudo: &'static str,
    /// A line, or empty.
    password: Zeroizing<String>,
}

/// Returns the distinct hosts that could be examined, and each other destination with the reason.
pub(super) async fn open_all(
    destinations: &[String],
    release: &Option<String>,
) -> (Vec<Remote>, Vec<(String, String)>) {
    let (mut programs, mut logins) = (Programs::new(release.clone()), Vec::new());
    // One after the other, because `ssh` and `sudo` can ask questions.
    for (_, destination) in
        destinations.iter().enumerate().filter(|(at, it)| !destinations[..*at].contains(it))
    {
        eprint(&format!("examining {destination}\n"));
        let login = async {
            let host = Remote::log_in(destination).await?;
            Ok::<_, Failure>((programs.get(&host.system).await?, host))
        };
        logins.push((destination, login.await));
    }
    let examine = async |login: Result<(Arc<Program>, Remote), Failure>| {
        let (program, mut host) = login?;
        host.upload(&program).await?;
        host.examine().await.map(|()| host)
    };
    let examining =
        stream::iter(logins).map(async |(destination, login)| (destination, examine(login).await));
    let (mut hosts, mut failures) = (Vec::<Remote>::new(), Vec::new());
    for (destination, result) in examining.buffered(CONCURRENT_HOSTS).collect::<Vec<_>>().await {
        match result {
            Ok(host) if hosts.iter().any(|it| it.facts.boot_id == host.facts.boot_id) => {}
            Ok(host) => hosts.push(host),
            Err(failure) => {
                failures.push((destination.clone(), format!("{destination}: {}", as_cause(&failure))))
            }
        }
    }
    (hosts, failures)
}

/// Returns the value of a setting of `ssh` for a destination, such as `hostname`.
pub(super) async fn setting(destination: &str, name: &str) -> Option<String> {
    let output = ssh::command(destination, &["-G"]).stdin(Stdio::null()).output().await.ok()?;
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(' ')?.to_owned()))
}

impl Remote {
    pub fn without_sudo(destination: &str) -> Remote {
        Remote { destination: destination.to_owned(), ..Remote::default() }
    }

    async fn log_in(destination: &str) -> Result<Remote, Failure> {
        let mut host = Remote::without_sudo(destination);
        let script = "if [ $(id -u) = 0 ]; then w=root; elif sudo -kn sh -c true; then w=sudo; \
                      elif command -v sudo; then w=password; fi; echo $w:$(uname -sm)";
        let answer = host.run(script, &[]).await?;
        let (way, system) = answer.split_once(':').unwrap_or_default();
        host.system = system.to_owned();
        match way {
            "root" => {}
            "sudo" => host.sudo = "sudo -n ",
            "password" => {
                (host.sudo, host.password) = ("sudo -kS -p '' ", read_password(destination)?);
                let help = "check the password of sudo; without a terminal, it is read from standard input";
                host.run("true", &[]).await.map_err(|failure| failure.help(help))?;
            }
            _ => {
                return Err(Failure::new("the user is not root, and has no sudo")
                    .help("log in as root, or install sudo"));
            }
        }
        Ok(host)
    }

    /// Examines a host with its own program, unless that is missing or too old.
    pub async fn open_installed(destination: &str, release: &Option<String>) -> Result<Remote, Failure> {
        let mut host = Remote::log_in(destination).await?;
        host.program = host.find_program(INSTALLED, "$p host step --help").await?;
        if host.program.is_empty() {
            host.upload(&*Programs::new(release.clone()).get(&host.system).await?).await?;
        }
        host.examine().await.map(|()| host)
    }

    /// Returns the first path `$p` that passes a test, or an empty text.
    async fn find_program(&self, paths: &str, test: &str) -> Result<String, Failure> {
        self.run(&format!("for p in {paths}; do {test} && echo $p && exit; done; echo"), &[]).await
    }

    async fn upload(&mut self, program: &Program) -> Result<(), Failure> {
        let path = format!("{UPLOADS}/{}", program.sha256);
        let is_equal = format!("sha256sum <$p | grep -q {}", program.sha256);
        self.program = self.find_program(&format!("{path} {INSTALLED}"), &is_equal).await?;
        if self.program.is_empty() {
            eprint(&format!("sending the program to {}\n", self.destination));
            let script = format!(
                "p={path}.$$; mkdir -p {UPLOADS} && gzip -d >$p && {is_equal} && chmod 755 $p && mv $p {path} && exit; rm -f $p; exit 1"
            );
            self.run(&script, program.gzip()).await?;
            self.program = path;
        }
        let unfit = |failure| {
            Failure::new("the program does not run there").because(as_cause(&failure)).help(programs::HELP)
        };
        self.run(&format!("{} host step --help", shell_word(&self.program)), &[])
            .await
            .map(drop)
            .map_err(unfit)
    }

    pub async fn examine(&mut self) -> Result<(), Failure> {
        let before = clock::now().0;
        self.facts = self.ask(Step::Examine { program: self.program.clone().into() }).await?;
        self.clock_offset_ms =
            before.saturating_sub(self.facts.unix_ms).max(self.facts.unix_ms.saturating_sub(clock::now().0));
        Ok(())
    }

    pub async fn execute(&self, step: Step) -> Result<(), Failure> {
        self.ask(step).await
    }

    pub async fn ask<T: DeserializeOwned>(&self, step: Step) -> Result<T, Failure> {
        let answer = self.finish(self.begin(step).await?).await?;
        serde_json::from_str(&answer).or_fail(format!("the answer of {} is invalid", self.destination))
    }

    /// Returns when the host listens. It does until [`Remote::finish`].
    pub async fn listen(&self, secret: u64) -> Result<Child, Failure> {
        let mut child = self.begin(Step::Listen { secret }).await?;
        let mut lines = BufReader::new(child.stdout.as_mut().expect("it is a pipe")).lines();
        while lines.next_line().await.ok().flatten().is_some_and(|line| line != "null") {}
        Ok(child)
    }

    /// Runs a script, and returns the last line of its output. Login scripts can print others before.
    pub async fn run(&self, script: &str, input: &[u8]) -> Result<String, Failure> {
        self.finish(self.start(script, input).await?).await
    }

    async fn begin(&self, step: Step) -> Result<Child, Failure> {
        let line = format!("{}\n", serde_json::json!(step));
        self.start(&format!("{} host step", shell_word(&self.program)), line.as_bytes()).await
    }

    async fn start(&self, script: &str, input: &[u8]) -> Result<Child, Failure> {
        let mut command = ssh::command(&self.destination, &["-oConnectTimeout=30"]);
        command.arg(format!("{}sh -c {}", self.sudo, shell_word(&format!("echo; {script}"))));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().or_fail("cannot run ssh")?;
        for bytes in [self.password.as_bytes(), input] {
            // The messages of `ssh` explain a closed pipe.
            let _ = child.stdin.as_mut().expect("it is a pipe").write_all(bytes).await;
        }
        Ok(child)
    }

    pub async fn finish(&self, child: Child) -> Result<String, Failure> {
        let (output, host) =
            (child.wait_with_output().await.or_fail("cannot wait for ssh")?, &self.destination);
        let failure = match output.status.code() {
            Some(0) => {
                return Ok(String::from_utf8_lossy(&output.stdout)
                    .lines()
                    .last()
                    .unwrap_or_default()
                    .to_owned());
            }
            Some(SSH_FAILED) | None => Failure::new(format!("the connection to {host} has failed"))
                .help("when ssh reaches the host, run the same command again"),
            Some(_) => Failure::new(format!("a step on {host} has failed")),
        };
        let said = String::from_utf8_lossy(&output.stderr);
        Err(failure.because(if said.is_empty() {
            output.status.to_string()
        } else {
            said.trim().replace("error: ", "")
        }))
    }
}

fn read_password(destination: &str) -> Result<Zeroizing<String>, Failure> {
    let mut line = Zeroizing::new(String::new());
    let read = match stdin().is_terminal() {
        true => {
            hidden_input::read_line(&format!("password for sudo on {destination}: ")).map(|read| line = read)
        }
        false => stdin().read_line(&mut line).map(drop),
    };
    read.or_fail("the password cannot be read")?;
    Ok(Zeroizing::new(format!("{}\n", line.trim_end_matches(['\r', '\n']))))
}
