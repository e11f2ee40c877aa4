//! Connects a user to a TCP port of a replica. The port need not be published, and the program can listen on the
//! loopback address only.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpStream},
    path::Path,
    time::Duration,
};

use error_chain::chain;
use model::ReplicaId;
use proto::v1::{
    self,
    exec_input::Input,
    exec_output::{Exited, Output, exited::How},
    relay_frame::Frame,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::tcp::OwnedReadHalf,
    sync::mpsc,
};

use super::{RelayStream, StreamError, exec};
use crate::{
    host::{Host, runtime_id},
    tasks::{blocking, spawn_contained},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn serve(
    host: &Host,
    replica: ReplicaId,
    request: v1::ExecConnect,
    stream: &mut RelayStream,
) -> Result<(), StreamError> {
    let container = exec::container_name(&request.start.unwrap_or_default())?;
    let port = u16::try_from(request.port).ok().filter(|port| *port > 0);
    let port = port.ok_or_else(|| StreamError::Failed(format!("{} is not a port", request.port)))?;
    let id = exec::running(host, replica, container.clone()).await?;
    let (runtime, address) = (host.runtime.clone(), host.sandbox(replica).map(|sandbox| sandbox.address));
    let connect = move || {
        let pid = runtime.pid(&runtime_id(&id).map_err(|error| chain(&error))?);
        let pid = pid.map_err(|error| chain(&error))?.ok_or("the container has just ended")?;
        let namespace = format!("/proc/{pid}/ns/net");
        let dial = move || dial(port, address);
        let dialled =
            network::call_in_namespace(Path::new(&namespace), dial).map_err(|error| chain(&error))?;
        dialled.map_err(|error| format!("port {port} of the replica cannot be reached: {error}"))
    };
    let socket = tokio::net::TcpStream::from_std(blocking(connect).await?.map_err(StreamError::Failed)?)?;
    stream.send(exec::output(Output::Started(exec::started(host, replica, &container)))).await?;
    forward(socket, stream).await
}

/// Tries the loopback address first, as programs that are only used by their neighbours listen there.
fn dial(port: u16, address: Option<Ipv4Addr>) -> std::io::Result<TcpStream> {
    let to = |address| TcpStream::connect_timeout(&SocketAddr::from((address, port)), CONNECT_TIMEOUT);
    let socket = to(Ipv4Addr::LOCALHOST).or_else(|error| address.map_or(Err(error), to))?;
    socket.set_nonblocking(true)?;
    // Interactive protocols send small messages.
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Copies both directions until the program has closed the connection, or the user has disconnected.
async fn forward(socket: tokio::net::TcpStream, stream: &mut RelayStream) -> Result<(), StreamError> {
    let (from_program, mut to_program) = socket.into_split();
    let outward = spawn_contained(send_output(from_program, stream.sender()));
    tokio::pin!(outward);
    let mut is_open = true;
    loop {
        let frame = tokio::select! {
            _ = &mut outward => break,
            frame = stream.receive() => match frame {
                Ok(frame) => frame,
                Err(closed) => {
                    outward.abort();
                    return Err(closed.into());
                }
            },
        };
        let written = match frame {
            Frame::ExecInput(v1::ExecInput { input: Some(Input::Stdin(bytes)) }) if is_open => {
                to_program.write_all(&bytes).await
            }
            Frame::ExecInput(v1::ExecInput { input: Some(Input::StdinClosed(_)) }) => {
                is_open = false;
                to_program.shutdown().await
            }
            _ => Ok(()),
        };
        // The program no longer reads. What it has sent is still delivered.
        is_open &= written.is_ok();
    }
    Ok(stream.send(exec::output(Output::Exited(Exited { how: Some(How::Code(0)) }))).await?)
}

async fn send_output(mut from: OwnedReadHalf, frames: mpsc::Sender<v1::RelayFrame>) {
    let mut buffer = vec![0; exec::CHUNK_BYTES];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        let frame = exec::output(Output::Stdout(bytes::Bytes::copy_from_slice(&buffer[..length])));
        if frames.send(v1::RelayFrame { frame: Some(frame) }).await.is_err() {
            return;
        }
    }
}
