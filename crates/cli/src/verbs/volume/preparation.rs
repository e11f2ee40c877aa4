//! The command of `wharf volume backup --after`, with which a program prepares its data for a backup while it runs.

use client::{
    Client,
    exec_stream::{self, ExecStream},
    query,
};
use model::{Name, ServiceKey, VolumeKey};
use proto::v1::{self, ReplicaSelector, replica_selector::Replica};

use crate::{
    exit::{Failure, OrFail as _},
    verbs::exec,
};

/// Runs a shell command in the container that uses the volume. Fails unless the command succeeds.
pub(super) async fn run(
    client: &mut Client,
    volume: &VolumeKey,
    service: Option<String>,
    command: &str,
) -> Result<(), Failure> {
    let Some(service) = service else {
        let failure =
            Failure::new(format!("no service uses volume {volume}, so --after cannot run a command"));
        return Err(failure.help("omit --after: the data does not change"));
    };
    let name = Name::new(&service).or_fail("the server sent an invalid name")?;
    let service = ServiceKey { namespace: volume.namespace.clone(), name };
    let found = query::service(client, &service).await?.service;
    let uses_volume =
        found.spec.template.containers().find(|one| one.volumes().any(|name| *name == volume.name));
    let container = uses_volume.map_or_else(|| "main".to_owned(), |container| container.name.to_string());
    let place = format!("container {container} of {service}.{}", volume.slot);
    let start = v1::ExecStart {
        container: Some(container),
        command: ["sh", "-c", command].map(str::to_owned).to_vec(),
        ..exec_stream::start(
            &service,
            Some(ReplicaSelector { replica: Some(Replica::Slot(volume.slot.get())) }),
        )
    };
    let failed = |failure: Failure| failure.help("nothing was backed up");
    let first = proto::exec::first(start, v1::ExecSettings::default());
    // The input remains open, because its end would end the command.
    let ExecStream { input: _input, mut output } =
        exec_stream::open(client, first).await.map_err(|status| failed(status.into()))?;
    // Standard output may be that of the backup.
    match exec::receive_output(&mut output, std::io::stderr()).await.map_err(failed)? {
        0 => Ok(()),
        code => {
            let message = format!("`{command}` failed with exit code {code} in {place}");
            Err(failed(Failure::new(message)))
        }
    }
}
