//! `wharf exec`: runs a command in a running container, optionally with a terminal.
//!
//! The exit code is that of the command, or 125 if it could not be run.

use std::{
    env::VarError,
    io::{IsTerminal, Write},
    process::ExitCode,
};

use client::{
    Client,
    exec_stream::{self, ExecInput, ExecStream},
    query,
};
use model::ServiceKey;
use proto::v1::{
    self, Reason,
    exec_input::Input,
    exec_output::{Output, exited::How},
};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::{
    args::{self, Global},
    connect::connect,
    exit::{Code, Failure},
    lookup,
    output::write_raw,
    signals,
};

pub async fn run(global: &Global, args: args::Exec) -> Result<ExitCode, Failure> {
    let ran = async { command(&mut connect(global).await?, global, args).await };
    ran.await.map_err(not_run)
}

/// Gives a failure the exit code that distinguishes it from those of the command. A broken pipe remains a success.
pub(super) fn not_run(failure: Failure) -> Failure {
    match failure.exit_code() {
        Code::Done => failure,
        _ => failure.code(Code::NotRun),
    }
}

pub(crate) fn check_terminal(tty: bool) -> Result<(), Failure> {
    if tty && !std::io::stdin().is_terminal() {
        let failure = Failure::new("--tty requires a terminal as standard input");
        return Err(failure.help("omit --tty (-t)"));
    }
    Ok(())
}

async fn command(client: &mut Client, global: &Global, args: args::Exec) -> Result<ExitCode, Failure> {
    check_terminal(args.tty)?;
    let key = lookup::key(client, global, &args.target).await;
    let start = v1::ExecStart {
        container: args.container.clone(),
        command: args.command.clone(),
        tty: args.tty,
        stdin: args.interactive,
        ..exec_stream::start(&key, args.target.selector())
    };
    let env = environment(&args.env)?;
    let settings = v1::ExecSettings { user: args.user, env, working_dir: args.workdir, ..Default::default() };
    connect_streams(client, key, start, settings).await
}

/// Starts a command, connects it with the standard streams of this program, and returns its exit code.
pub(crate) async fn connect_streams(
    client: &mut Client,
    key: ServiceKey,
    start: v1::ExecStart,
    settings: v1::ExecSettings,
) -> Result<ExitCode, Failure> {
    let (tty, interactive) = (start.tty, start.stdin);
    let mut stream = open(client, key, start, settings).await?;
    forward(&mut stream, tty, interactive).await
}

pub(crate) async fn open(
    client: &mut Client,
    key: ServiceKey,
    start: v1::ExecStart,
    settings: v1::ExecSettings,
) -> Result<ExecStream, Failure> {
    let size = if start.tty { size() } else { None };
    let first = proto::exec::first(v1::ExecStart { size, ..start }, settings);
    let has_settings = matches!(first, Input::StartWith(_));
    match exec_stream::open(client, first).await {
        Ok(stream) => Ok(stream),
        Err(status) if has_settings && proto::reason::reason(&status) == Some(Reason::Invalid) => {
            let help = "--user, --env and --workdir require servers and agents with this version: see `wharf version`";
            Err(Failure::from(status).help(help))
        }
        Err(status) => Err(query::explain_refusal(client, &[key], status).await.into()),
    }
}

/// Connects a started command with the standard streams of this program, and returns its exit code.
pub(crate) async fn forward(
    stream: &mut ExecStream,
    tty: bool,
    interactive: bool,
) -> Result<ExitCode, Failure> {
    let ExecStream { input, output } = stream;
    let resized = tty.then(|| signal(SignalKind::window_change()).ok()).flatten();
    // Without --interactive, Ctrl-C is not passed to the command: it ends this program, and with it the command.
    let raw = if tty && interactive { Some(RawTerminal::enter()?) } else { None };
    if interactive {
        let input = input.clone();
        tokio::spawn(async move { input.send_all(tokio::io::stdin()).await });
    }
    if let Some(resized) = resized {
        tokio::spawn(send_resizes(resized, input.clone()));
    }
    let ended = tokio::select! {
        ended = receive_output(output, std::io::stdout()) => ended.map(ExitCode::from),
        // In raw mode, Ctrl-C is an ordinary key. Other signals must restore the terminal before the program ends.
        code = async { Ok(signals::exit_code(signals::Endings::listen()?.next().await)) }, if raw.is_some() => code,
    };
    drop(raw);
    ended
}

/// Returns the entries `NAME=VALUE` for the variables of `--env`.
pub(crate) fn environment(variables: &[args::Variable]) -> Result<Vec<String>, Failure> {
    let mut env = Vec::new();
    for args::Variable { name, value } in variables {
        let value = match value {
            Some(value) => Some(value.clone()),
            None => local_value(name)?,
        };
        env.extend(value.map(|value| format!("{name}={value}")));
    }
    Ok(env)
}

/// Returns the value of a variable in this program's environment; `None` if it is not set.
pub(crate) fn local_value(name: &str) -> Result<Option<String>, Failure> {
    match std::env::var(name) {
        Ok(value) => Ok(Some(value)),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => {
            let failure =
                Failure::new(format!("the value of {name} is not UTF-8 and cannot be passed to the command"));
            Err(failure.help(format!("set another value with --env {name}=VALUE")))
        }
    }
}

/// Copies the output of a command to `stdout` and to standard error. Returns its exit code.
pub(crate) async fn receive_output(
    output: &mut tonic::Streaming<v1::ExecOutput>,
    mut stdout: impl Write,
) -> Result<u8, Failure> {
    while let Some(message) = output.message().await? {
        match message.output {
            // A broken pipe drops the stream, which ends the command, as SIGPIPE would.
            Some(Output::Stdout(bytes)) => write_raw(&mut stdout, &bytes)?,
            Some(Output::Stderr(bytes)) => write_raw(std::io::stderr().lock(), &bytes)?,
            Some(Output::Exited(exited)) => {
                return Ok(match exited.how {
                    Some(How::Code(code)) => code as u8,
                    // The same code as in a shell.
                    Some(How::Signal(signal)) => 128_u8.saturating_add(signal as u8),
                    None => Code::NotRun as u8,
                });
            }
            Some(Output::Started(_)) | None => {}
        }
    }
    let help = "the container, the agent or the server may have stopped: see `wharf get replicas`";
    Err(Failure::new("the connection was lost before the command ended").help(help))
}

async fn send_resizes(mut resized: Signal, input: ExecInput) {
    // The size can have changed since the start of the command.
    loop {
        if let Some(size) = size() {
            input.send(Input::Resize(size)).await;
        }
        if resized.recv().await.is_none() {
            return;
        }
    }
}

fn size() -> Option<v1::TerminalSize> {
    let size = tcgetwinsize(std::io::stdin()).ok()?;
    Some(v1::TerminalSize { rows: size.ws_row.into(), columns: size.ws_col.into() })
}

/// A terminal in raw mode, which passes all keys to the command. The previous mode is restored on drop.
struct RawTerminal {
    before: Termios,
}

impl RawTerminal {
    fn enter() -> Result<RawTerminal, Failure> {
        let failed =
            |error| Failure::new("the terminal cannot be set up").caused_by(std::io::Error::from(error));
        let before = tcgetattr(std::io::stdin()).map_err(failed)?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(std::io::stdin(), OptionalActions::Now, &raw).map_err(failed)?;
        Ok(RawTerminal { before })
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // An error cannot be reported anywhere.
        let _ = tcsetattr(std::io::stdin(), OptionalActions::Now, &self.before);
    }
}
