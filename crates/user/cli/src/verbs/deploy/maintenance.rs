//! `wharf maintenance`: lets the proxies answer with a maintenance page instead of the replicas.

use client::{
    Client, query,
    routes::{self, NO_PROXIES, proxy_line},
};
use proto::v1;

use crate::{
    args::{Global, Maintenance},
    exit::{Code, Failure},
    lookup,
    output::{say, warn_of},
};

pub async fn run(client: &mut Client, global: &Global, verb: Maintenance) -> Result<Code, Failure> {
    let (service, text) = match verb {
        Maintenance::On { service, message } => (service, Some(message.unwrap_or_default())),
        Maintenance::Off { service } => (service, None),
    };
    let key = lookup::key(client, global, &service.target()?).await;
    let done = match text {
        Some(_) => format!("service {key} is in maintenance mode; end it with `wharf maintenance off {key}`"),
        None => format!("maintenance mode is off for service {key}; requests go to its replicas"),
    };
    let request = v1::SetMaintenanceRequest { service: Some((&key).into()), text };
    query::answer_for(client.set_maintenance(request).await, client, &key).await?;
    // The server passes this question to each proxy after the change, so those that answer have the change.
    match routes::of_services(client, &[key]).await {
        Ok(found) if found.routes.is_empty() => {}
        Ok(found) if found.proxies.is_empty() => warn_of(&[NO_PROXIES]),
        Ok(found) => warn_of(&Vec::from_iter(found.proxies.iter().filter_map(warning))),
        Err(error) => warn_of(&[format!("the proxies have not confirmed the change: {error}")]),
    }
    say(done);
    Ok(Code::Done)
}

fn warning(proxy: &v1::NodeProxy) -> Option<String> {
    match proxy.problem.as_ref().filter(|_| proxy.is_unknown) {
        Some(reason) => Some(format!(
            "the proxy on {} has not confirmed the change ({reason}); if it runs, it serves as before until its agent \
             is back",
            proxy.node_name
        )),
        None => proxy_line(proxy),
    }
}
