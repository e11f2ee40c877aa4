//! Reads the variables that projects keep in the cluster. A command loads its project several times, and asks once.

use std::{
    collections::BTreeMap,
    sync::{Mutex, OnceLock, PoisonError},
};

use client::levels::require_level;
use compose::StoredVariables;
use model::{FeatureLevel, Name};
use proto::v1;

use crate::{args::Global, connect::connect, exit::Failure, output::masks};

/// The options that select the cluster. `wharf dev` reads its files before it has one.
static CLUSTER: OnceLock<Global> = OnceLock::new();
static READ: Mutex<BTreeMap<String, Result<StoredVariables, String>>> = Mutex::new(BTreeMap::new());

pub fn select_cluster(global: &Global) {
    CLUSTER.get_or_init(|| global.clone());
}

/// Whether this command has got variables from the cluster.
pub fn were_read() -> bool {
    let known = READ.lock().unwrap_or_else(PoisonError::into_inner);
    known.values().flatten().any(|stored| stored.values.is_some())
}

pub(super) fn read(project: &str, name: &Name) -> Result<StoredVariables, String> {
    let named = CLUSTER.get().and_then(Global::named_namespace).cloned();
    let namespace =
        named.or_else(|| compose::namespace_name(project)).ok_or("the project has no namespace")?;
    let secret = format!("{namespace}/{name}");
    let Some(global) = CLUSTER.get() else { return Ok(StoredVariables { secret, values: None }) };
    let mut known = READ.lock().unwrap_or_else(PoisonError::into_inner);
    let entry = known.entry(secret.clone()).or_insert_with(|| {
        let runtime = tokio::runtime::Handle::current();
        let values = tokio::task::block_in_place(|| runtime.block_on(ask(global, &namespace, name)));
        Ok(StoredVariables { secret, values: values.map_err(|failure| failure.error().to_string())? })
    });
    entry.clone()
}

async fn ask(
    global: &Global,
    namespace: &Name,
    name: &Name,
) -> Result<Option<BTreeMap<String, String>>, Failure> {
    let client = &mut connect(global).await?;
    require_level(client, FeatureLevel::VARIABLES, "`x-wharf.variables`").await?;
    let request = v1::ReadSecretRequest {
        namespace: namespace.to_string(),
        name: name.to_string(),
        as_variables: true,
    };
    let values = match client.read_secret(request).await {
        Err(status) if status.code() == tonic::Code::NotFound => return Ok(None),
        answer => answer?.into_inner().values,
    };
    let text = |(name, value): (String, bytes::Bytes)| match String::from_utf8(value.into()) {
        Ok(text) => Ok((name, text)),
        Err(_) => Err(Failure::new(format!("the value of {name} is not UTF-8"))),
    };
    let values: BTreeMap<String, String> = values.into_iter().map(text).collect::<Result<_, _>>()?;
    values.values().for_each(|value| masks::add(value));
    Ok(Some(values))
}
