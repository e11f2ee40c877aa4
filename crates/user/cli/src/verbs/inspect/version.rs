//! `wharf version`: prints the versions of the client and the server.

use client::{ConnectionTarget, Consistency};
use proto::v1;
use serde::Serialize;

use crate::{
    args::{CLUSTER_VARIABLE, Global, Output, SelectedCluster},
    connect::connect_now,
    exit::{Code, Failure},
    output::print,
};

/// The versions of both sides. That of an unreachable server is `None`.
#[derive(Serialize)]
struct Versions {
    client: &'static str,
    server: Option<String>,
}

pub async fn run(global: &Global, output: &Output) -> Result<Code, Failure> {
    let answer = match connect_now(global, Consistency::Linearizable).await {
        Ok(mut client) => client.get_version(v1::GetVersionRequest {}).await.ok(),
        Err(_) => None,
    };
    let version = answer.map(|answer| answer.into_inner().server_version);
    let server = match version.clone() {
        Some(version) => version,
        None => match global.cluster()? {
            SelectedCluster::Login(_) => format!("not reachable, or no login ({CLUSTER_VARIABLE})"),
            SelectedCluster::Target(ConnectionTarget::Socket(socket)) => {
                format!("not reachable at {}", socket.display())
            }
            SelectedCluster::Target(ConnectionTarget::Remote(cluster)) => {
                format!("not reachable ({})", cluster.selected_by)
            }
        },
    };
    let client = version::get();
    let view = Versions { client, server: version };
    print(&output.render(&view, || format!("client {client}\nserver {server}\n"))?)?;
    Ok(Code::Done)
}
