//! Notes about previews in other commands: their expiry, and patterns that no `previews` limit.
//!
//! They follow a command that has succeeded, so a failed lookup only omits them.

use std::{collections::BTreeSet, sync::Mutex};

use client::{Client, Consistency, namespaces};
use model::{Name, NamespacePattern, Scope};

use crate::{
    args::Global,
    connect::connect_now,
    output::{is_quiet, report, warn_of},
};

/// States which of the namespaces expire, once in each run of the program.
pub(crate) async fn note_expiry(client: &mut Client, used: BTreeSet<Name>) {
    static NOTED: Mutex<BTreeSet<Name>> = Mutex::new(BTreeSet::new());
    for name in used.iter().filter(|name| NOTED.lock().is_ok_and(|mut noted| noted.insert((*name).clone()))) {
        if let Some(note) = namespaces::expiry_note(client, name).await {
            report(&format!("note: {note}\n"));
        }
    }
}

/// Like [`note_expiry`], for the namespaces in the arguments of a command.
pub(crate) async fn note_expiry_of_arguments(global: &Global) {
    let named = global.operands.words.iter().filter_map(|word| Name::new(word.split_once('/')?.0).ok());
    let used: BTreeSet<Name> =
        named.chain([global.namespace.clone()]).filter(|it| it.as_str().contains('-')).collect();
    if !used.is_empty()
        && !global.operands.is_stale
        && !is_quiet()
        && let Ok(mut client) = connect_now(global, Consistency::Linearizable).await
    {
        note_expiry(&mut client, used).await;
    }
}

/// Warns of patterns in the scope of a role that can deploy, if their namespaces would not be previews.
pub(crate) async fn warn_of_patterns(client: &mut Client, binding: &model::RoleBinding) {
    let Scope::Namespaces(patterns) = &binding.scope else { return };
    if binding.role == model::AccessRole::Viewer || !patterns.has_wildcard() {
        return;
    }
    let Ok(answer) = namespaces::list(client, None).await else { return };
    let declared = answer.found.into_iter().filter_map(|found| found.declared);
    let parents: Vec<Name> =
        declared.filter(|it| it.allowance.previews.is_some()).map(|it| it.name).collect();
    for pattern in patterns.iter() {
        let NamespacePattern::Below(name) = pattern else { continue };
        let covers =
            |parent: &Name| parent == name || NamespacePattern::Below(parent.clone()).matches(name.as_str());
        if !parents.iter().any(covers) {
            warn_of(&[format!(
                "{pattern} allows any number of namespaces without limits; to prevent that, declare namespace {name} \
                 with `previews` and `limits`"
            )]);
        }
    }
}
