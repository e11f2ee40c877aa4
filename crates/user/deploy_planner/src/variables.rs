//! Finds the deployed values that a deploy would erase. CI systems give an empty text for a secret that they lack.

use model::{EnvValue, ReplicaTemplate, ServiceKey, ValueSetKind, listing::first_few};

/// Returns a warning about the variables that become empty, or lose the part that came from a secret.
pub fn erased(service: &ServiceKey, running: &ReplicaTemplate, new: &ReplicaTemplate) -> Option<String> {
    let mut names = Vec::new();
    for old in running.containers() {
        let Some(new) = new.containers().find(|new| new.name == old.name) else { continue };
        for (name, value) in old.env.iter().filter(|(_, value)| **value != EnvValue::from("")) {
            let was_secret = value.value_refs().any(|used| used.kind == ValueSetKind::Secret);
            let is_erased = match new.env.get(name) {
                Some(EnvValue::Text(text)) => text.is_empty() || was_secret,
                Some(EnvValue::Template(_)) => false,
                None => new.unset_env.contains(name),
            };
            names.extend(is_erased.then_some(name));
        }
    }
    (!names.is_empty()).then(|| {
        format!(
            "{service} loses the deployed value of {}; if a variable is empty by mistake, set it and deploy again",
            first_few(&names, 10)
        )
    })
}
