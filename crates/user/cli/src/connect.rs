//! Connections of commands to the cluster that the global options select. Long waits are reported on standard error.

use std::path::Path;

use client::{Client, ConnectOptions, ConnectionTarget, Consistency, IfRefused};

use crate::{args::Global, exit::Failure, output::report_wait};

const WAITING: ConnectOptions = ConnectOptions {
    consistency: Consistency::Linearizable,
    if_refused: IfRefused::Wait,
    on_wait: report_wait,
};
const IMMEDIATE: ConnectOptions = ConnectOptions { if_refused: IfRefused::Fail, ..WAITING };

pub async fn connect(global: &Global) -> Result<Client, Failure> {
    connect_for(global, Consistency::Linearizable).await
}

pub async fn connect_for(global: &Global, consistency: Consistency) -> Result<Client, Failure> {
    if let Some(client) = global.spare_connection.take(consistency) {
        return Ok(client);
    }
    Ok(Client::connect(&global.connection_target().await?, ConnectOptions { consistency, ..WAITING }).await?)
}

pub async fn connect_to(target: &ConnectionTarget) -> Result<Client, Failure> {
    Ok(Client::connect(target, WAITING).await?)
}

/// Fails at once if no server listens, also if one may be starting.
pub async fn connect_now(global: &Global, consistency: Consistency) -> Result<Client, Failure> {
    Ok(Client::connect(&global.connection_target().await?, ConnectOptions { consistency, ..IMMEDIATE })
        .await?)
}

/// Connects to the server on this host, regardless of the selected cluster.
pub async fn at_socket(socket: &Path) -> Result<Client, Failure> {
    Ok(Client::connect(&ConnectionTarget::Socket(socket.to_owned()), IMMEDIATE).await?)
}

/// Whether a server at the socket answers requests now.
pub async fn answers(socket: &Path) -> bool {
    match at_socket(socket).await {
        Ok(mut client) => client.get_version(proto::v1::GetVersionRequest {}).await.is_ok(),
        Err(_) => false,
    }
}
