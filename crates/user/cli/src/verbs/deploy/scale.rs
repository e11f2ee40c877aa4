//! `wharf scale`: sets the number of replicas of a service.

use client::{query, text::count};
use model::{Mount, image_volumes::is_expendable, volume_names::is_anonymous};
use proto::v1;

use crate::{
    args::{self, Global},
    connect::connect,
    exit::{Code, Failure},
    lookup,
    output::{eprint, notices, say},
    wait::{self, WaitTarget},
};

pub async fn run(global: &Global, args: args::Scale) -> Result<Code, Failure> {
    let (target, replicas) = args.request()?;
    let client = &mut connect(global).await?;
    let service = lookup::key(client, global, &target).await;
    let request = v1::ScaleRequest { service: Some(v1::ServiceKey::from(&service)), replicas };
    let answer = query::answer_for(client.scale(request).await, client, &service).await?;
    match answer.previous_replicas {
        previous if previous == replicas => {
            say(format_args!("service {service} unchanged ({})", count(replicas, "replica")));
        }
        previous => say(format_args!("service {service} scaled from {previous} to {replicas}")),
    }
    let spec = query::service(client, &service).await?.service.spec;
    let own = spec.template.mounts().filter(|it| matches!(it, Mount::Volume { shared: false, .. }));
    for mount in own.filter(|_| replicas.max(answer.previous_replicas) > 1) {
        let Some(volume) = mount.volume() else { continue };
        let fate = match is_anonymous(volume) && is_expendable(mount.target()) && replicas > 1 {
            true => "ties it to its node; if only the image declares it, the next deploy leaves it out",
            false => "is kept when its replica is removed",
        };
        eprint(&format!("note: each replica has its own volume {volume}, which {fate}\n"));
    }
    eprint(&notices::pause_ended(&service, answer.paused_revision));
    let target = WaitTarget::runs(service, answer.generation, answer.revision);
    wait::for_replicas(client, vec![target], &args.waiting).await
}
