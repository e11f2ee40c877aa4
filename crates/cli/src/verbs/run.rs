//! `wharf run`: runs a command in a container of its own.
//!
//! The cluster only has services, so this creates a temporary one whose container waits, runs the command in it like
//! `wharf exec`, and deletes it.

use std::process::ExitCode;

use client::Client;
use manifest::Manifests;
use model::ServiceKey;
use proto::v1;
use serde_json::json;

use super::{apply, exec};
use crate::{
    args::{self, Global},
    connect::connect,
    exit::{Code, Failure},
    output::{be_quiet, clock},
    signals::Signals,
    wait,
};

/// How long to wait for the container, including the transfer of its image.
const START_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15 * 60);

pub async fn run(global: &Global, args: args::Run) -> Result<ExitCode, Failure> {
    // The output belongs to the command.
    be_quiet();
    let client = &mut connect(global).await.map_err(|failure| failure.code(Code::NotRun))?;
    let manifests = manifest(global, args.image())?;
    let service = manifests.clone().into_services().remove(0).key;
    let mut interrupt = Signals::ctrl_c()?;
    let ended = tokio::select! {
        ended = run_in(client, global, &service, manifests, args) => ended,
        _ = interrupt.next() => Ok(Code::Interrupted.into()),
    };
    let request = v1::DeleteRequest { services: vec![(&service).into()], ..Default::default() };
    match (client.delete(request).await, ended) {
        (Err(status), Ok(_)) => {
            let failure = Failure::from(status).code(Code::NotRun);
            Err(failure.help(format!("delete the temporary service with `wharf delete {service}`")))
        }
        (_, ended) => ended,
    }
}

async fn run_in(
    client: &mut Client,
    global: &Global,
    service: &ServiceKey,
    manifests: Manifests,
    args: args::Run,
) -> Result<ExitCode, Failure> {
    let not_run = |failure: Failure| failure.code(Code::NotRun);
    let targets = apply::apply(client, manifests, None).await.map_err(not_run)?;
    if wait::follow(client, targets, START_TIMEOUT).await.map_err(not_run)? != Code::Done {
        let failure =
            Failure::new("the container did not start").help("the image must contain the program `sleep`");
        return Err(not_run(failure));
    }
    let target = service.to_string().parse().map_err(Failure::new)?;
    exec::run(global, args.into_exec(target)).await
}

/// A service whose container does nothing until the command runs in it.
fn manifest(global: &Global, image: &str) -> Result<Manifests, Failure> {
    let name = format!("run-{:x}", clock::now().0 ^ (u64::from(std::process::id()) << 40));
    let manifest = json!({
        "apiVersion": "wharf/v1",
        "kind": "Service",
        "metadata": { "name": name, "namespace": global.namespace.to_string() },
        "spec": {
            "image": image,
            "command": ["sleep", "2147483647"],
            "health": "none",
            "stopGrace": "1s",
            "update": { "minReady": "0s", "onFailure": "pause" },
        },
    });
    manifest::parse("run", &manifest.to_string()).map_err(|errors| {
        let reason = errors.problems().first().map(|problem| problem.message.clone()).unwrap_or_default();
        Failure::new(format!("{image:?} cannot be run")).because(reason).code(Code::NotRun)
    })
}
