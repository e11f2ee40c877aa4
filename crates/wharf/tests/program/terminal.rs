//! Terminals: hidden input, and control characters in the output.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    os::fd::OwnedFd,
    process::{Child, ExitStatus, Stdio},
    sync::mpsc::{Receiver, channel},
    time::{Duration, Instant},
};

use model::{Event, EventKind, RolloutPhase, Service, Timestamp};
use rustix::termios::{LocalModes, tcgetattr};

use crate::{
    command, ended,
    server::{Fake, Script, service},
};

const SOON: Duration = Duration::from_secs(120);
const TOKEN: &str = "wharf_access_0000000000001_0000000000003_\
    abababababababababababababababababababababababababababababababab_\
    efefefefefefefefefefefefefefefefefefefefefefefefefefefefefefefef_4df22401";

/// `wharf context add prod` on a terminal.
struct Prompt {
    program: Child,
    keyboard: File,
    screen: Receiver<Vec<u8>>,
    shown: String,
    terminal: OwnedFd,
    folder: tempfile::TempDir,
}

impl Prompt {
    /// Returns once the program asks for the token.
    fn open() -> Prompt {
        let folder = tempfile::tempdir().expect("a folder");
        let pair = nix::pty::openpty(None, None).expect("a terminal");
        let (keyboard, terminal) = (File::from(pair.master), pair.slave);
        let stdio = || Stdio::from(terminal.try_clone().expect("a second handle"));
        let mut add = command(folder.path(), &["context", "add", "prod", "--address", "10.0.0.1:7400"]);
        add.env("WHARF_CONFIG", folder.path().join("config"));
        let program = add.stdin(stdio()).stdout(stdio()).stderr(stdio()).spawn().expect("the program runs");
        // Its copies of the terminal are closed, so that the screen ends with the program.
        drop(add);
        let (send, screen) = channel();
        let mut output = keyboard.try_clone().expect("a second handle");
        std::thread::spawn(move || {
            let mut buffer = [0; 1024];
            while let Ok(length @ 1..) = output.read(&mut buffer) {
                if send.send(buffer[..length].to_vec()).is_err() {
                    return;
                }
            }
        });
        let mut prompt = Prompt { program, keyboard, screen, shown: String::new(), terminal, folder };
        while !prompt.shown.contains("press Enter): ") {
            let next = prompt.screen.recv_timeout(SOON);
            prompt.shown += &String::from_utf8_lossy(&next.expect("the program asks for the token"));
        }
        prompt
    }

    /// Types a text. Returns how the program has ended, and everything on the screen.
    fn answer(mut self, text: &str) -> (ExitStatus, String) {
        self.keyboard.write_all(text.as_bytes()).expect("it is typed");
        let until = Instant::now() + SOON;
        let status = loop {
            if let Some(status) = self.program.try_wait().expect("its status") {
                break status;
            }
            if Instant::now() > until {
                self.program.kill().expect("it is killed");
                panic!("the program has not ended after {text:?}: {}", self.shown);
            }
            std::thread::yield_now();
        };
        let modes = tcgetattr(&self.terminal).expect("a terminal").local_modes;
        assert!(
            modes.contains(LocalModes::ECHO | LocalModes::ISIG),
            "the terminal is not restored: {modes:?}"
        );
        drop(self.terminal);
        while let Ok(rest) = self.screen.recv_timeout(SOON) {
            self.shown += &String::from_utf8_lossy(&rest);
        }
        assert_eq!(self.folder.path().join("config").exists(), status.success());
        (status, self.shown)
    }
}

#[test]
fn a_pasted_token_is_not_shown() {
    let (status, shown) = Prompt::open().answer(&format!("{TOKEN}\n"));
    assert!(status.success() && shown.contains("context prod added"), "{shown}");
    assert!(!shown.contains("efefef"), "{shown}");
}

#[test]
fn ctrl_c_at_a_hidden_input_restores_the_terminal() {
    use std::os::unix::process::ExitStatusExt as _;
    let (status, shown) = Prompt::open().answer("wharf_acc\x03");
    assert_eq!(status.signal(), Some(rustix::process::Signal::INT.as_raw()), "{shown}");
    assert!(!shown.contains("wharf_acc") && !shown.contains("error"), "{shown}");
}

#[test]
fn control_characters_from_the_cluster_are_shown_as_text_and_kept_in_json() {
    const TEXT: &str = "\x1b]0;title\x07\x1b[31;8m\u{9b}2J\u{202e}\r\nforged";
    let reason = TEXT.to_owned();
    let found = service(
        "default",
        RolloutPhase::Paused {
            reason: reason.clone(),
            at: Timestamp(95_000),
            cause: model::PauseCause::Failure,
        },
    );
    let key = Service::try_from(found.service.clone().expect("a service")).expect("a service").key;
    let event = Event {
        at: Timestamp(95_000),
        service: Some(key),
        kind: EventKind::Applied { change: reason, slot: None },
    };
    let server =
        Fake::start(Script { services: vec![found], events: vec![(&event).into()], ..Script::default() });
    let run = |line: &str| {
        let args: Vec<&str> = line.split(' ').collect();
        let ended =
            ended(command(&server.socket(), &args).env("CLICOLOR_FORCE", "1").output().expect("it runs"));
        ended.stdout + &ended.stderr
    };
    for line in [
        "events",
        "events -o name",
        "events -o yaml",
        "describe web",
        "rollout status web",
        "rollout status web --wait",
    ] {
        let shown = run(line);
        assert!(shown.contains(r"\u001b]0;title\u0007\u001b[31;8m\u009b2J\u202e"), "{line}: {shown:?}");
        assert!(!shown.contains(['\x07', '\r']) && !shown.contains("\nforged"), "{line}: {shown:?}");
    }
    let json = run("events -o json");
    let events: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    let kept = events[0].as_object().expect("an event").values().any(|value| value == TEXT);
    assert!(kept && json.is_ascii(), "{json:?}");
}
