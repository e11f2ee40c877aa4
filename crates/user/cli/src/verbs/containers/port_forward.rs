//! `wharf port-forward`: forwards connections from local ports to a replica, through the server and the agent.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use client::{
    Client,
    exec_stream::{self, ExecStream},
    query,
};
use model::{Protocol, Service};
use proto::v1::{self, Reason, exec_input::Input, exec_output::Output};
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinSet,
};

use crate::{
    args::{ForwardedPort, Global, PortForward},
    exit::{Code, Failure, OrFail as _},
    lookup,
    output::{report, say, warn_of},
};

/// An unused port refuses a connection at once. A published one can hold it until a replica is ready.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Forwards until Ctrl-C. Failures of single connections are reported, and do not end the command.
pub async fn run(client: &mut Client, global: &Global, args: PortForward) -> Result<Code, Failure> {
    let key = lookup::key(client, global, &args.target).await;
    let service = query::service(client, &key).await?.service;
    let start = exec_stream::start(&key, args.target.selector());
    let mut accepting = JoinSet::new();
    for (local, port) in ports(&service, &args.ports)? {
        let listener = listen(args.address, local, port).await?;
        let address = listener.local_addr().or_fail("no local port")?;
        if local != 0 && local != address.port() {
            warn_of(&[format!("port {local} of this host is published, so {address} is used instead")]);
        }
        say(format_args!("forwarding {address} to port {port} of {key}"));
        let connect = v1::ExecConnect { start: Some(start.clone()), port: port.into() };
        accepting.spawn(accept(listener, client.clone(), connect));
    }
    match accepting.join_next().await {
        Some(Ok(failure)) => Err(failure),
        Some(Err(error)) => Err(Failure::new("forwarding has failed").caused_by(error)),
        None => Err(Failure::new(format!("the manifest of service {key} has no TCP ports"))
            .help(format!("name one: `wharf port-forward {key} 8080:80`"))),
    }
}

/// Returns the local ports with those of the replica.
fn ports(service: &Service, wanted: &[ForwardedPort]) -> Result<Vec<(u16, u16)>, Failure> {
    let declared = || service.spec.template.ports.iter().filter(|port| port.protocol == Protocol::Tcp);
    if wanted.is_empty() {
        return Ok(declared().map(|port| (port.port, port.port)).collect());
    }
    let resolve = |wanted: &ForwardedPort| {
        let number = wanted.port.parse().ok().filter(|port| *port > 0);
        let named = || declared().find(|port| port.name.as_str() == wanted.port).map(|port| port.port);
        let port = number.or_else(named).ok_or_else(|| {
            let names: Vec<String> =
                declared().map(|port| format!("{} ({})", port.name, port.port)).collect();
            let failure = Failure::new(format!("service {} has no TCP port {}", service.key, wanted.port));
            failure.help(format!("its ports: {}", names.join(", ")))
        })?;
        Ok((wanted.local.unwrap_or(port), port))
    };
    wanted.iter().map(resolve).collect()
}

async fn listen(address: IpAddr, local: u16, port: u16) -> Result<TcpListener, Failure> {
    let mut address = SocketAddr::from((address, local));
    // Only Linux can be a node. The probe would time out on macOS, which does not refuse it.
    if cfg!(target_os = "linux") && local != 0 && is_published(address).await {
        address.set_port(0);
    }
    TcpListener::bind(address).await.map_err(|error| {
        let failure = Failure::new(format!("cannot listen on {address}")).caused_by(error);
        failure.help(format!("choose another local port with LOCAL:{port}, or any free one with :{port}"))
    })
}

/// Returns whether a free address accepts or holds connections. The kernel redirects those of a published port before
/// they reach a listener. And if the role `ci` has deployed the service, a listener would close the port for everyone.
async fn is_published(address: SocketAddr) -> bool {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    let is_free =
        socket.as_ref().is_ok_and(|socket| socket.set_reuseaddr(true).and(socket.bind(address)).is_ok());
    is_free && !matches!(tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await, Ok(Err(_)))
}

/// Returns only if no more connections can be accepted.
async fn accept(listener: TcpListener, client: Client, connect: v1::ExecConnect) -> Failure {
    loop {
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(error) => return Failure::new("connections can no longer be accepted").caused_by(error),
        };
        let (mut client, connect) = (client.clone(), connect.clone());
        tokio::spawn(async move {
            if let Err(failure) = forward(&mut client, connect, socket).await {
                report(&failure.render());
            }
        });
    }
}

async fn forward(client: &mut Client, connect: v1::ExecConnect, socket: TcpStream) -> Result<(), Failure> {
    let opened = exec_stream::open(client, Input::Connect(connect)).await;
    let ExecStream { input, mut output } = opened.map_err(|status| {
        let is_older = proto::reason::reason(&status) == Some(Reason::Invalid);
        let failure = Failure::from(status).code(Code::UsageOrConnection);
        match is_older {
            true => {
                failure.help("forwarding requires servers and agents with this version: see `wharf version`")
            }
            false => failure,
        }
    })?;
    let (from_user, mut to_user) = socket.into_split();
    let sending = tokio::spawn(async move { input.send_all(from_user).await });
    let ended = loop {
        match output.message().await.map(|message| message.and_then(|message| message.output)) {
            // Fails if the user has closed the connection, which also ends the one to the replica.
            Ok(Some(Output::Stdout(bytes))) => {
                if to_user.write_all(&bytes).await.is_err() {
                    break Ok(());
                }
            }
            Ok(Some(Output::Started(_) | Output::Stderr(_))) => {}
            Ok(Some(Output::Exited(_)) | None) => break Ok(()),
            Err(status) => break Err(status.into()),
        }
    };
    sending.abort();
    ended
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden_tests::fixtures;

    #[test]
    fn ports_have_numbers_or_the_names_in_the_manifest() {
        let service = fixtures::service(&fixtures::manifest(""));
        let read = |local, port: &str| ForwardedPort { local, port: port.to_owned() };
        let check = |wanted: &[ForwardedPort], expected: &[(u16, u16)]| {
            assert_eq!(ports(&service, wanted).map_err(|failure| failure.render()), Ok(expected.to_vec()));
        };
        check(&[], &[(80, 80)]);
        check(
            &[read(Some(8080), "http"), read(None, "9000"), read(Some(0), "80")],
            &[(8080, 80), (9000, 9000), (0, 80)],
        );
        let failure = ports(&service, &[read(None, "dns")]).expect_err("it is a UDP port").render();
        assert!(failure.contains("has no TCP port dns") && failure.contains("http (80)"), "{failure}");
    }
}
