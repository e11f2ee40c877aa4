//! `wharf whoami`: prints the caller as the servers see it.

use client::{Client, caller::Caller, display::utc, views::Time};
use serde::Serialize;

use crate::{
    args::Output,
    exit::{Code, Failure},
    output::print,
};

/// The caller in JSON and YAML.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CallerView<'a> {
    name: &'a str,
    role: &'a str,
    namespaces: Option<Vec<String>>,
    expires_at: Option<Time>,
}

pub async fn run(client: &mut Client, output: &Output) -> Result<Code, Failure> {
    let Caller { name, binding, expires_at } = client::caller::get(client).await?;
    let view = CallerView {
        name: &name,
        role: binding.role.as_str(),
        namespaces: proto::trust::namespaces(&binding.scope).map(|namespaces| namespaces.names),
        expires_at: expires_at.map(Time),
    };
    let until = expires_at.map(|at| format!(", until {}", utc(at))).unwrap_or_default();
    print(&output.render(&view, || format!("{name}: {binding}{until}\n"))?)?;
    Ok(Code::Done)
}
