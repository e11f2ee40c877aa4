//! TLS to a server, over the standard input and output of `ssh`.

use std::{
    io,
    os::{fd::OwnedFd, unix::net},
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, Join, ReadBuf},
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
    process::Command,
    time::{Instant, sleep, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{Destination, Login, Ssh, parse, relay_command};

/// The time for a handshake over a shared connection, after which that is taken for dead.
const SHARED_TIMEOUT: Duration = Duration::from_secs(10);
/// A shared connection that has been silent for this long when another server answers is taken for dead too.
const SUSPICIOUS: Duration = Duration::from_millis(750);
/// The time for a login with all its questions, and for the handshake after it.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// The types of TLS records with which a server can begin: alert and handshake (RFC 8446, section 5.1).
const FIRST_RECORDS: [u8; 2] = [21, 22];

type Stream = TlsStream<Join<AfterGreeting<OwnedReadHalf>, OwnedWriteHalf>>;

struct Tunnel<'a> {
    destination: &'a Destination,
    server: &'a str,
    name: ServerName<'static>,
    tls: TlsConnector,
}

pub(crate) async fn connect(
    address: String,
    name: ServerName<'static>,
    tls: TlsConnector,
    login: Login,
) -> io::Result<Stream> {
    let (destination, server) = parse(&address).ok_or(io::ErrorKind::InvalidInput)?;
    let destination = &Destination::of(destination).await;
    let tunnel = Tunnel { destination, server, name, tls };
    if destination.is_connected() {
        let mut silent = Silent { destination, since: Some(Instant::now()) };
        let answer = timeout(SHARED_TIMEOUT, tunnel.open(login)).await;
        silent.since = None;
        match answer {
            Ok(result) => return result,
            Err(_) => destination.abandon(),
        }
    }
    destination.take_turn()?;
    let limit = async {
        let logged_in = async {
            while !destination.is_connected() {
                sleep(Duration::from_secs(1)).await;
            }
        };
        let _ = timeout(LOGIN_TIMEOUT, logged_in).await;
        sleep(HANDSHAKE_TIMEOUT).await;
    };
    let result = tokio::select! {
        result = tunnel.open(login) => result,
        () = limit => Err(io::Error::new(io::ErrorKind::TimedOut, "the server on that host does not answer")),
    };
    destination.record_login(result.as_ref().err());
    result
}

/// Abandons wharf's own shared connection if the attempt is cancelled after a silence, so that only one command waits for a
/// lost host.
struct Silent<'a> {
    destination: &'a Destination,
    /// `None` after the attempt has ended.
    since: Option<Instant>,
}

impl Drop for Silent<'_> {
    fn drop(&mut self) {
        if self.since.is_some_and(|since| since.elapsed() > SUSPICIOUS)
            && self.destination.own_socket().is_some()
        {
            self.destination.abandon();
        }
    }
}

impl Tunnel<'_> {
    /// Forwarding is faster and needs no program on the host, but hardened hosts and restricted keys refuse it.
    async fn open(&self, login: Login) -> io::Result<Stream> {
        match self.through(self.ssh(&["-W", self.server], login)).await {
            Err(error) if self.destination.is_connected() || error.to_string().contains("forwarding") => {
                let mut command = self.ssh(&[], login);
                command.arg(relay_command(self.server));
                self.through(command).await
            }
            result => result,
        }
    }

    fn ssh(&self, options: &[&str], login: Login) -> Command {
        let login = if self.destination.is_connected() { Login::Unattended } else { login };
        let mut command = self.destination.command(options, login);
        // Commands still need their connection after Ctrl-C. Outside of the foreground group, `ssh` cannot ask.
        if login == Login::Unattended {
            command.process_group(0);
        }
        command
    }

    async fn through(&self, mut command: Command) -> io::Result<Stream> {
        let (ours, theirs) = net::UnixStream::pair()?;
        command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs));
        let mut ssh =
            Ssh::spawn(command).map_err(|error| io::Error::other(format!("cannot run ssh: {error}")))?;
        ours.set_nonblocking(true)?;
        let (output, input) = UnixStream::from_std(ours)?.into_split();
        let stream = tokio::io::join(AfterGreeting { output, has_begun: false }, input);
        match ssh.attend(self.tls.connect(self.name.clone(), stream)).await {
            Ok(stream) => {
                tokio::spawn(async move {
                    ssh.read_errors().await;
                    ssh.child.wait().await
                });
                Ok(stream)
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(error),
            Err(error) => Err(match ssh.errors(self.destination).await {
                said if said.is_empty() => error,
                said => Ssh::error_of(&said),
            }),
        }
    }
}

/// The output of the relay, without the text that the login shell prints before it.
pub(crate) struct AfterGreeting<R> {
    output: R,
    has_begun: bool,
}

impl<R: AsyncRead + Unpin> AsyncRead for AfterGreeting<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.has_begun && buffer.remaining() > 0 {
            let mut byte = [0];
            let mut one = ReadBuf::new(&mut byte);
            ready!(Pin::new(&mut self.output).poll_read(context, &mut one))?;
            if one.filled().first().is_none_or(|byte| FIRST_RECORDS.contains(byte)) {
                self.has_begun = true;
                buffer.put_slice(one.filled());
                return Poll::Ready(Ok(()));
            }
        }
        Pin::new(&mut self.output).poll_read(context, buffer)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn text_before_the_first_record_is_skipped() {
        for (output, expected) in [("\x1b[1mGrüße\n\x16\x03a\x16", "\x16\x03a\x16"), ("Bye\n", "")] {
            let mut read = String::new();
            AfterGreeting { output: output.as_bytes(), has_begun: false }
                .read_to_string(&mut read)
                .await
                .unwrap();
            assert_eq!(read, expected);
        }
    }
}
