//! Hides the stored variables of a project in messages. A CI system cannot do that, because it does not know them.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    sync::{PoisonError, RwLock},
};

use manifest::Change;
use model::{Route, ServiceKey, ServiceSpec};

/// Shorter values, such as `true` or `shop`, would hide ordinary words.
const MIN_BYTES: usize = 8;

static MASKS: RwLock<Masks> = RwLock::new(Masks { hidden: BTreeSet::new(), names: BTreeSet::new() });

struct Masks {
    /// The longest first, because one can contain another.
    hidden: BTreeSet<(Reverse<usize>, String)>,
    /// A value inside one of these is no secret, and hiding it would break the commands that messages advise.
    names: BTreeSet<String>,
}

fn change(edit: impl FnOnce(&mut Masks)) {
    let masks = &mut *MASKS.write().unwrap_or_else(PoisonError::into_inner);
    edit(masks);
    masks.hidden.retain(|(_, value)| masks.names.iter().all(|name| !name.contains(value)));
}

/// Keeps the names of a service, of its namespace and of its routes readable.
pub fn spare(key: &ServiceKey, spec: &ServiceSpec) {
    let routes = spec.routes.iter().map(Route::name);
    let routes = routes.flat_map(|name| [format!("https://{name}/"), format!("http://{name}/")]);
    change(|masks| masks.names.extend(routes.chain([key.namespace.to_string(), key.name.to_string()])));
}

/// Hides each line of a value from now on, also with the escapes of a quoted text.
pub fn add(value: &str) {
    let lines = value.lines().map(str::trim).filter(|line| line.len() >= MIN_BYTES);
    let forms = lines.flat_map(|line| [line.to_owned(), line.replace('\\', "\\\\").replace('"', "\\\"")]);
    change(|masks| masks.hidden.extend(forms.map(|text| (Reverse(text.len()), text))));
}

pub fn hides_any() -> bool {
    !MASKS.read().unwrap_or_else(PoisonError::into_inner).hidden.is_empty()
}

pub fn masked(text: &str) -> String {
    let masks = MASKS.read().unwrap_or_else(PoisonError::into_inner);
    masks.hidden.iter().fold(text.to_owned(), |text, (_, value)| text.replace(value, compose::MASK))
}

pub fn hides_part_of(text: &str) -> bool {
    masked(text) != text
}

/// Hides a stored value in a change, and also the earlier value of that field: it was the previous password.
pub fn without_earlier(change: &Change) -> Change {
    let is_stored = change.new.as_deref().is_some_and(hides_part_of);
    let old = change.old.clone().map(|old| if is_stored { compose::MASK.to_owned() } else { old });
    Change { old, new: change.new.as_deref().map(masked), ..change.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_both_sides_of_a_change_but_no_names() {
        let service = |header: &str| {
            let text = format!(
                "{{apiVersion: wharf/v1, kind: Service, metadata: {{name: masks-db, namespace: in-masks-stage}}, \
                 spec: {{image: db, env: {{KEY: {header}}}}}}}"
            );
            manifest::parse("test", &text).expect("a manifest").into_services().remove(0)
        };
        let (old, new) = (service("masks-old-key"), service("masks-new-key"));
        add("masks-db");
        spare(&new.key, &new.spec);
        ["masks-stage", "masks-new-key"].into_iter().for_each(add);
        let changes = Vec::from_iter(manifest::diff(Some((&old).into()), &new).iter().map(without_earlier));
        let text = format!("{}: {}", new.key, manifest::render_diff(&changes, &manifest::Style::PLAIN));
        assert_eq!(masked(&text), "in-masks-stage/masks-db: ~ spec.env.KEY: *** -> ***\n");
    }
}
