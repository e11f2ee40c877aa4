//! The command of `wharf volume backup --after`, with which a program prepares its data for a backup while it runs.

use client::{
    Client,
    exec_stream::{self, ExecStream},
    query,
    volumes::VolumeView,
};
use model::{Mount, Name, Service, ServiceKey};
use proto::v1::{self, ReplicaSelector, replica_selector::Replica};

use crate::{
    exit::{Failure, OrFail as _},
    verbs::containers::exec,
};

/// Runs a shell command in the container that uses the volume. Fails unless the command succeeds.
pub(super) async fn run(client: &mut Client, shown: &VolumeView, command: &str) -> Result<(), Failure> {
    let volume = &shown.volume.key;
    let Some(found) = writer(client, shown).await? else {
        let failure =
            Failure::new(format!("no service uses volume {volume}, so --after cannot run a command"));
        return Err(failure.help("omit --after: the data does not change"));
    };
    let service = found.key.clone();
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

/// Returns the user of a volume that runs the command: the first one that has replicas and can write, if any does.
async fn writer(client: &mut Client, shown: &VolumeView) -> Result<Option<Service>, Failure> {
    let (volume, mut users) = (&shown.volume.key, Vec::new());
    for name in shown.users().into_iter().filter(|_| shown.service.is_some()) {
        let name = Name::new(name).or_fail("the server sent an invalid name")?;
        users.push(
            query::service(client, &ServiceKey { namespace: volume.namespace.clone(), name }).await?.service,
        );
    }
    let writes =
        |mount: &Mount| matches!(mount, Mount::Volume { name, read_only: false, .. } if *name == volume.name);
    let only_reads =
        |user: &Service| !user.spec.template.containers().flat_map(|one| &one.mounts).any(writes);
    Ok(users.into_iter().min_by_key(|user| (user.wanted() == 0, only_reads(user))))
}
