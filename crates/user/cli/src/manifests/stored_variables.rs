//! Reads the variables that projects keep in the cluster. A command loads its project several times, and asks once.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use client::{Client, levels::require_level};
use compose::StoredVariables;
use model::{FeatureLevel, Name};
use proto::v1;

use crate::{args::Global, connect::connect, exit::Failure, output::masks};

/// The options that select the cluster. `wharf dev` reads its files before it has one.
static CLUSTER: OnceLock<Global> = OnceLock::new();
static READ: Mutex<BTreeMap<(Name, Name), Result<StoredVariables, String>>> = Mutex::new(BTreeMap::new());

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
    let entry = known.entry((namespace.clone(), name.clone())).or_insert_with(|| {
        let runtime = tokio::runtime::Handle::current();
        let values = tokio::task::block_in_place(|| {
            runtime.block_on(async { ask(&mut connect(global).await?, &namespace, name).await })
        });
        Ok(StoredVariables { secret, values: values.map_err(|failure| failure.error().to_string())? })
    });
    entry.clone()
}

/// Fails if the variables have changed since they were read. A slow build would otherwise bring back a rotated key.
///
/// A command checks once, before its first change: `up --renew-anon-volumes` deletes services between two preparations.
pub async fn check_unchanged(client: &mut Client) -> Result<(), Failure> {
    static WAS_CHECKED: AtomicBool = AtomicBool::new(false);
    if WAS_CHECKED.swap(true, Ordering::Relaxed) {
        return Ok(());
    }
    let known = READ.lock().unwrap_or_else(PoisonError::into_inner).clone();
    for ((namespace, name), read) in known {
        let Ok(StoredVariables { secret, values }) = read else { continue };
        if ask(client, &namespace, &name).await? != values {
            let message = format!("not deployed: the secret {secret} has changed since this command began");
            return Err(Failure::new(message).help("repeat the command"));
        }
    }
    Ok(())
}

async fn ask(
    client: &mut Client,
    namespace: &Name,
    name: &Name,
) -> Result<Option<BTreeMap<String, String>>, Failure> {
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
