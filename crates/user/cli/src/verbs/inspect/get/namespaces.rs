//! `wharf get namespaces`.

use client::{
    Client,
    namespaces::{self, NamespaceView, Namespaces},
};
use model::Timestamp;

use super::kinds::Lister;
use crate::{
    args::{SelectedObjects, target::read_name},
    exit::{Code, Failure},
    output::{clock::Clock, eprint, notices},
};

pub(super) async fn run(client: &mut Client, objects: SelectedObjects) -> Result<Code, Failure> {
    objects.check_is_plain("namespaces")?;
    let SelectedObjects { names, selector, list: options, .. } = objects;
    let Namespaces { mut found, narrowed_to, mut now } = match names.is_empty() {
        true => namespaces::list(client, None).await?,
        false => Namespaces { found: Vec::new(), narrowed_to: Vec::new(), now: Timestamp(0) },
    };
    for name in &names {
        let bare = name.strip_prefix("namespace/").unwrap_or(name);
        let (view, at) = namespaces::get(client, &read_name(bare).map_err(Failure::new)?).await?;
        found.push(view);
        now = at;
    }
    eprint(&notices::narrowed(&narrowed_to));
    let has_labels = |found: &NamespaceView| match &found.declared {
        Some(declared) => selector.matches(&declared.labels),
        None => selector.labels.is_empty(),
    };
    found.retain(has_labels);
    let mut list = Lister(&options, &Clock::at(now)).namespaces(found)?;
    if names.len() == 1 {
        list.json = list.json[0].take();
    }
    options.print(list)?;
    Ok(Code::Done)
}
