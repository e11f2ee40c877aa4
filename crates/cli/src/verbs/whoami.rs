//! `wharf whoami`: prints the caller as the servers see it.

use client::{Client, caller::Caller, views::Time};
use serde_json::json;

use crate::{
    args::Output,
    exit::{Code, Failure},
    output::print,
};

pub async fn run(client: &mut Client, output: &Output) -> Result<Code, Failure> {
    let Caller { name, binding, expires_at } = client::caller::get(client).await?;
    let json = json!({
        "name": name,
        "role": binding.role.as_str(),
        "namespaces": proto::trust::namespaces(&binding.scope).map(|namespaces| namespaces.names),
        "expiresAt": expires_at.map(Time),
    });
    let until = json["expiresAt"].as_str().map(|at| format!(", until {at}")).unwrap_or_default();
    print(&output.render(&json, || format!("{name}: {binding}{until}\n"))?)?;
    Ok(Code::Done)
}
