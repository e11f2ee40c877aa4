//! `wharf get configs` and `wharf get secrets`.

use client::{
    Client,
    value_sets::{self, Found},
};
use model::{Name, Timestamp, ValueSetKind};
use proto::v1;

use super::kinds::Lister;
use crate::{
    args::{Global, ListOptions, SelectedObjects, Selector, target::ValueSetTarget},
    exit::{Code, Failure},
    output::{clock::Clock, eprint, notices},
};

pub(super) async fn run(
    client: &mut Client,
    global: &Global,
    kind: ValueSetKind,
    objects: SelectedObjects,
) -> Result<Code, Failure> {
    objects.check_is_plain(&format!("{}s", kind.as_str()))?;
    if objects.names.is_empty() {
        let namespace = (!objects.all_namespaces).then_some(&global.namespace);
        list(client, kind, namespace, &objects.selector, &objects.list).await?;
        return Ok(Code::Done);
    }
    let (mut found, mut clock) = (Vec::new(), Clock::at(Timestamp(0)));
    for name in &objects.names {
        let key = ValueSetTarget::read(kind, name).map_err(Failure::new)?.key(&global.namespace);
        let Found { status, now } = value_sets::get(client, &key).await?;
        clock = Clock::at(now);
        found.push(status);
    }
    let mut list = Lister(&objects.list, &clock).value_sets(&found)?;
    // A single named one is an object, which can be applied again.
    if found.len() == 1 {
        list.json = list.json[0].take();
    }
    objects.list.print(list)?;
    Ok(Code::Done)
}

/// Prints the configs or secrets of a namespace, or of all namespaces. JSON and YAML contain the values of configs.
pub async fn list(
    client: &mut Client,
    kind: ValueSetKind,
    namespace: Option<&Name>,
    selector: &Selector,
    options: &ListOptions,
) -> Result<(), Failure> {
    let mut answer = value_sets::list(client, kind, namespace).await?;
    eprint(&notices::narrowed(&answer.narrowed_to));
    let has_labels =
        |found: &v1::ValueSetStatus| value_sets::set(found).is_ok_and(|set| selector.matches(&set.labels));
    answer.sets.retain(has_labels);
    let is_data = options.output().is_data();
    if is_data && kind == ValueSetKind::Config {
        for found in &mut answer.sets {
            let key = value_sets::set(found)?.key;
            // It may have been deleted meanwhile.
            if let Some(complete) = value_sets::find(client, &key).await? {
                *found = complete.status;
            }
        }
    }
    if answer.sets.is_empty() && !is_data {
        let kind = kind.as_str();
        eprint(&format!("no {kind}s in this namespace; create one with `wharf {kind} set NAME`\n"));
    }
    options.print(Lister(options, &Clock::at(Timestamp(answer.now_unix_ms))).value_sets(&answer.sets)?)
}
