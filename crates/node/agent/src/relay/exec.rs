//! Runs a user's command in a container. Forwards input and output until the command has ended and all output is sent.

use std::{
    error::Error,
    io,
    os::fd::{AsFd, OwnedFd},
    time::Duration,
};

use agent_core::{ActionError, ContainerId};
use error_chain::chain;
use model::{ExitCause, Name, ReplicaId};
use proto::v1::{
    self,
    exec_input::Input,
    exec_output::{Exited, Output, Started, exited::How},
    exec_settings::Lifetime,
    relay_frame::Frame,
};
use runtime::{Exec, ExecStatus, ExecStdio, TerminalSize};
use supervision::contain;
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::sleep,
};

use super::{RelayStream, StreamError, attach::Attachment};
use crate::{
    async_fd,
    containers::exec::{self, Command, Unsuccessful},
    event::{EventSender, FilesRequest, LoopEvent, OpenFiles},
    host::{Host, runtime_id},
    tasks::spawn_contained,
    volumes::provisional,
};

pub(super) const CHUNK_BYTES: usize = 32 << 10;

/// The pause in the output that ends it after the command's exit. A descendant can keep the pipe open.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
/// The output that is read after the command's exit: the largest size of a pipe without privileges, as in pipe(7).
const OUTPUT_DRAIN_BYTES: usize = 1 << 20;

/// The agent's ends of the command's standard streams.
struct Pipes {
    stdin: Option<AsyncFd<OwnedFd>>,
    outputs: Outputs,
}

/// Pipes or terminals, each with a flag for standard error.
type Outputs = Vec<(AsyncFd<OwnedFd>, bool)>;

pub(super) async fn serve(
    host: &Host,
    request: v1::open::NodeExec,
    stream: &mut RelayStream,
    events: &EventSender,
) -> Result<(), StreamError> {
    let replica = ReplicaId(request.replica);
    let no_command = || StreamError::Failed("the request has no command".to_owned());
    let (start, settings) = request.into_parts().ok_or_else(no_command)?;
    let container = container_name(&start)?;
    let mut attachment = if start.attach { Some(Attachment::claim(replica, events).await?) } else { None };
    let target = match settings.file_operation {
        Some(_) => open_files(replica, &container, events).await?,
        None => OpenFiles { id: running(host, replica, container.clone()).await?, _stand_in: None },
    };
    let started = started(host, replica, &container);
    let lifetime = settings.lifetime();
    if lifetime == Lifetime::Staged {
        stream.send(output(Output::Started(started.clone()))).await?;
        stream.receive().await?;
    }
    let (of_init, writers_of_init) = match start.attach {
        true => outputs_of_init(host, target.id.clone()).await?,
        false => Default::default(),
    };
    let (mut command, pipes) = match begin(host, &target.id, &start, settings).await {
        Ok(started_command) => started_command,
        Err(Unsuccessful { error, code }) => {
            if let Some(mut attachment) = attachment {
                attachment.record(ExitCause::NotStarted { reason: error.reason.clone() });
            }
            let Some(code) = code else { return Err(StreamError::Failed(error.reason)) };
            stream.send(output(Output::Started(started))).await?;
            return report_failed_start(stream, &error.reason, code, start.tty).await;
        }
    };
    stream.send(output(Output::Started(started))).await?;
    if lifetime == Lifetime::Detached {
        return Ok(stream.send(output(Output::Exited(Exited { how: Some(How::Code(0)) }))).await?);
    }
    let (exited, has_exited) = watch::channel(false);
    let mut outputs = JoinSet::new();
    for (pipe, is_error) in pipes.outputs.into_iter().chain(of_init) {
        outputs.spawn(contain(pump_out(pipe, is_error, stream.sender(), has_exited.clone())));
    }
    let (input, waiting) = mpsc::channel(16);
    let feeding = spawn_contained(pump_in(pipes.stdin, waiting));
    let ended = forward_input(&mut command, stream, Some(input)).await;
    feeding.abort();
    let status = ended?;
    provisional::report_writes(host, replica).await;
    if let Some(attachment) = &mut attachment {
        attachment.record(match status {
            ExecStatus::Code(code) => ExitCause::Code(code as u8),
            ExecStatus::Signal(signal) => ExitCause::Signal(signal as u8),
        });
    }
    let lingering = attachment.filter(|_| lifetime == Lifetime::Staged);
    exited.send_replace(true);
    drop(writers_of_init);
    while outputs.join_next().await.is_some() {}
    stream.send(output(Output::Exited(Exited { how: Some(how(status)) }))).await?;
    while lingering.is_some() && stream.receive().await.is_ok() {}
    Ok(())
}

pub(super) fn started(host: &Host, replica: ReplicaId, container: &Name) -> Started {
    let slot = host.sandbox(replica).map_or(0, |sandbox| sandbox.slot.get());
    Started { replica: replica.0, slot, container: container.to_string() }
}

/// Finds the running container. Blocks while another one is being stopped.
pub(super) async fn running(
    host: &Host,
    replica: ReplicaId,
    container: Name,
) -> Result<ContainerId, StreamError> {
    host.blocking(move |host| host.running(replica, &container)).await?.map_err(StreamError::Failed)
}

/// Opens `/proc/1/fd/1` and `/proc/1/fd/2` of an attached attempt, which its client gets as under Docker. Also returns
/// writers, until whose end the outputs last.
async fn outputs_of_init(host: &Host, id: ContainerId) -> Result<(Outputs, Vec<OwnedFd>), StreamError> {
    let failed = |error: &dyn Error| StreamError::Failed(chain(error));
    let id = runtime_id(&id).map_err(|error| failed(&error))?;
    let opened =
        host.blocking(move |host| [1, 2].map(|number| host.runtime.open_idle_output(&id, number))).await?;
    let (mut outputs, mut writers) = (Vec::new(), Vec::new());
    for (pipe, is_error) in opened.into_iter().zip([false, true]) {
        let (reader, writer) = pipe.map_err(|error| failed(&error))?;
        outputs.push((pollable(reader, Interest::READABLE).map_err(|error| failed(&error))?, is_error));
        writers.push(writer);
    }
    Ok((outputs, writers))
}

/// Finds the container of a copy, or its stand-in. Waits while the container starts.
async fn open_files(
    replica: ReplicaId,
    container: &Name,
    events: &EventSender,
) -> Result<OpenFiles, StreamError> {
    const RETRY_INTERVAL: Duration = Duration::from_millis(50);
    const MAX_ATTEMPTS: u32 = 600;
    for _ in 0..MAX_ATTEMPTS {
        let (answer, answered) = oneshot::channel();
        // If this fails, `answer` is dropped.
        let _ =
            events.send(LoopEvent::OpenFiles(FilesRequest { replica, container: container.clone(), answer }));
        let answer = answered.await.unwrap_or_else(|_| Err("the agent of the node ends".to_owned()));
        match answer.map_err(StreamError::Failed)? {
            Some(files) => return Ok(files),
            None => sleep(RETRY_INTERVAL).await,
        }
    }
    Err(StreamError::Failed(format!("container {container} is still starting; see `wharf describe`")))
}

/// Reports a failed start like a shell: with the reason on standard error and an exit code.
async fn report_failed_start(
    stream: &mut RelayStream,
    reason: &str,
    code: u8,
    tty: bool,
) -> Result<(), StreamError> {
    // The user's terminal is in raw mode.
    let end = if tty { "\r\n" } else { "\n" };
    stream.send(output(Output::Stderr(format!("error: {reason}{end}").into()))).await?;
    stream.send(output(Output::Exited(Exited { how: Some(How::Code(code.into())) }))).await?;
    Ok(())
}

pub(super) fn container_name(start: &v1::ExecStart) -> Result<Name, StreamError> {
    let name = start.container.as_deref().unwrap_or("main");
    name.parse().map_err(|error| StreamError::Failed(format!("container {name:?}: {error}")))
}

/// Forwards input to the command until it exits. If the server closes the stream, the command is dropped, which
/// kills it unless its [`Lifetime`] is that of the container.
async fn forward_input(
    command: &mut Exec,
    stream: &mut RelayStream,
    mut input: Option<mpsc::Sender<bytes::Bytes>>,
) -> Result<ExecStatus, StreamError> {
    let resizes = command.tty.as_ref().and_then(|tty| tty.try_clone().ok());
    let signals = command.signals();
    let outbound = stream.sender();
    let ended = exec::wait(command);
    tokio::pin!(ended);
    loop {
        let frame = tokio::select! {
            status = &mut ended => return status.map_err(StreamError::Failed),
            frame = stream.receive() => frame?,
        };
        let Frame::ExecInput(v1::ExecInput { input: Some(event) }) = frame else { continue };
        match event {
            Input::Stdin(bytes) => {
                let Some(open) = &input else { continue };
                // A command that does not read its input must still be able to exit.
                tokio::select! {
                    status = &mut ended => return status.map_err(StreamError::Failed),
                    () = outbound.closed() => return Err(StreamError::Closed),
                    sent = open.send(bytes) => if sent.is_err() { input = None },
                }
            }
            Input::StdinClosed(_) => input = None,
            Input::Signal(number) => {
                if rustix::process::Signal::from_named_raw(number.cast_signed()).is_some() {
                    // The exit status follows in any case.
                    let _ = signals.send(number.cast_signed());
                }
            }
            Input::Resize(size) => {
                if let Some(tty) = &resizes {
                    resize(tty, size);
                }
            }
            Input::Start(_) | Input::StartWith(_) | Input::Connect(_) => {
                return Err(StreamError::Failed("the command was already started".to_owned()));
            }
        }
    }
}

async fn begin(
    host: &Host,
    id: &ContainerId,
    start: &v1::ExecStart,
    settings: v1::ExecSettings,
) -> Result<(Exec, Pipes), Unsuccessful> {
    let pipe_error =
        |error: io::Error| ActionError::of_node(format!("cannot create pipes for the command: {error}"));
    let command = Command {
        argv: start.command.clone(),
        has_values: start.attach,
        settings,
        term: start.tty.then_some("xterm"),
    };
    if command.settings.lifetime() == Lifetime::Detached {
        let command = exec::start(host, id, command, exec::null_stdio()?).await?;
        return Ok((command, Pipes { stdin: None, outputs: Vec::new() }));
    }
    if start.tty {
        let size = terminal_size(start.size.as_ref());
        let command = exec::start(host, id, command, ExecStdio::Tty(size)).await?;
        let tty = command.tty.as_ref().ok_or_else(|| ActionError::of_node("the command got no terminal"))?;
        let stdin = pollable(tty.try_clone().map_err(pipe_error)?, Interest::WRITABLE).map_err(pipe_error)?;
        let stdout =
            pollable(tty.try_clone().map_err(pipe_error)?, Interest::READABLE).map_err(pipe_error)?;
        return Ok((command, Pipes { stdin: Some(stdin), outputs: vec![(stdout, false)] }));
    }
    let (stdout, command_stdout) = exec::pipe().map_err(pipe_error)?;
    let (stderr, command_stderr) = exec::pipe().map_err(pipe_error)?;
    let (command_stdin, stdin) = if start.stdin {
        let (read, write) = exec::pipe().map_err(pipe_error)?;
        (read, Some(pollable(write, Interest::WRITABLE).map_err(pipe_error)?))
    } else {
        (std::fs::File::open("/dev/null").map_err(pipe_error)?.into(), None)
    };
    let stdio = ExecStdio::Fds { stdin: command_stdin, stdout: command_stdout, stderr: command_stderr };
    let command = exec::start(host, id, command, stdio).await?;
    let stdout = pollable(stdout, Interest::READABLE).map_err(pipe_error)?;
    let stderr = pollable(stderr, Interest::READABLE).map_err(pipe_error)?;
    Ok((command, Pipes { stdin, outputs: vec![(stdout, false), (stderr, true)] }))
}

fn pollable(fd: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    let flags = rustix::fs::fcntl_getfl(&fd)?;
    rustix::fs::fcntl_setfl(&fd, flags | rustix::fs::OFlags::NONBLOCK)?;
    async_fd::owned(fd, interest)
}

/// Sends output until its end. A slow client gets all that the command has written before its exit.
async fn pump_out(
    pipe: AsyncFd<OwnedFd>,
    is_error: bool,
    frames: mpsc::Sender<v1::RelayFrame>,
    mut has_exited: watch::Receiver<bool>,
) {
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut bytes_since_exit = 0;
    while bytes_since_exit < OUTPUT_DRAIN_BYTES {
        let is_draining = *has_exited.borrow();
        let silence = async {
            // An error means that the call has ended.
            let _ = has_exited.wait_for(|has_exited| *has_exited).await;
            sleep(OUTPUT_DRAIN_TIMEOUT).await;
        };
        let read = tokio::select! {
            biased;
            read = pipe.async_io(Interest::READABLE, |fd| Ok(rustix::io::read(fd, &mut buffer[..])?)) => read,
            () = silence => return,
        };
        // Reading a terminal whose other end is closed returns EIO instead of an end of file.
        let Ok(length @ 1..) = read else { return };
        bytes_since_exit += if is_draining { length } else { 0 };
        let bytes = bytes::Bytes::copy_from_slice(&buffer[..length]);
        let frame = output(if is_error { Output::Stderr(bytes) } else { Output::Stdout(bytes) });
        if frames.send(v1::RelayFrame { frame: Some(frame) }).await.is_err() {
            return;
        }
    }
}

async fn pump_in(pipe: Option<AsyncFd<OwnedFd>>, mut waiting: mpsc::Receiver<bytes::Bytes>) {
    let Some(pipe) = pipe else { return };
    while let Some(bytes) = waiting.recv().await {
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            match pipe.async_io(Interest::WRITABLE, |fd| Ok(rustix::io::write(fd, rest)?)).await {
                Ok(written) => rest = &rest[written..],
                Err(_) => return, // The command no longer reads its input.
            }
        }
    }
    // Dropping the pipe signals the end of the input.
}

fn resize(tty: &OwnedFd, size: v1::TerminalSize) {
    let size = terminal_size(Some(&size));
    let size =
        rustix::termios::Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
    // Fails if the terminal is closed, which is harmless.
    let _ = rustix::termios::tcsetwinsize(tty.as_fd(), size);
}

fn terminal_size(size: Option<&v1::TerminalSize>) -> TerminalSize {
    let clamp = |value: u32, otherwise| match u16::try_from(value) {
        Ok(0) | Err(_) => otherwise,
        Ok(value) => value,
    };
    let (rows, columns) = size.map_or((0, 0), |size| (size.rows, size.columns));
    TerminalSize { rows: clamp(rows, 24), columns: clamp(columns, 80) }
}

pub(super) fn output(output: Output) -> Frame {
    Frame::ExecOutput(v1::ExecOutput { output: Some(output) })
}

fn how(status: ExecStatus) -> How {
    match status {
        ExecStatus::Code(code) => How::Code(code as u32 & 0xff),
        ExecStatus::Signal(signal) => How::Signal(signal.unsigned_abs()),
    }
}
