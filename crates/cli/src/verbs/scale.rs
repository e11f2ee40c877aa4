//! `wharf scale`: sets the number of replicas of a service.

use proto::v1;

use crate::{
    args::{self, Global},
    connect::connect,
    exit::{Code, Failure},
    output::{eprint, failed, say, text::count},
    query,
    wait::{self, WaitTarget},
};

pub async fn run(global: &Global, args: args::Scale) -> Result<Code, Failure> {
    let (mut target, replicas) = args.request()?;
    let client = &mut connect(global).await?;
    query::settle(client, [&mut target]).await;
    let service = target.key(&global.namespace);
    let request = v1::ScaleRequest { service: Some(v1::ServiceKey::from(&service)), replicas };
    let answer = match client.scale(request).await {
        Ok(answer) => answer.into_inner(),
        Err(status) => return Err(query::explain_refusal(client, &[service], status).await),
    };
    match answer.previous_replicas {
        previous if previous == replicas => {
            say(format_args!("service {service} unchanged ({})", count(replicas, "replica")));
        }
        previous => say(format_args!("service {service} scaled from {previous} to {replicas}")),
    }
    eprint(&failed::pause_ended(&service, answer.paused_revision));
    let target = WaitTarget::runs(service, answer.generation, answer.revision);
    wait::if_requested(client, vec![target], &args.waiting).await
}
