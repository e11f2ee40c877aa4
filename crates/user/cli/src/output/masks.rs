//! Hides passwords and the values from outside in all output of a command, which often ends in the log of a CI job.
//!
//! Commands [`add`] the values as they read them. Names, images, hosts and paths stay readable.

use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::BTreeSet,
    sync::{PoisonError, RwLock},
};

use compose::{MASK, is_password};
use manifest::Change;
use model::{
    EnvValue, Route, ServiceKey, ServiceSpec,
    value_set::{inner_passwords, url_encoded},
};

static MASKS: RwLock<Masks> = RwLock::new(Masks { hidden: BTreeSet::new(), names: BTreeSet::new() });

struct Masks {
    /// The longest first, because one can contain another.
    hidden: BTreeSet<(Reverse<usize>, String)>,
    /// A value inside one of these is no secret, and hiding it would break the commands that messages advise.
    names: BTreeSet<String>,
}

/// Keeps these texts readable.
pub fn spare(names: impl IntoIterator<Item = String>) {
    let masks = &mut *MASKS.write().unwrap_or_else(PoisonError::into_inner);
    for name in names {
        if masks.names.insert(name.clone()) {
            masks.hidden.retain(|(_, value)| !name.contains(value));
        }
    }
}

/// Hides the passwords that are written in a service, and keeps its names, images, routes and paths readable.
pub fn add_service(key: &ServiceKey, spec: &ServiceSpec) {
    let template = &spec.template;
    let routes = spec.routes.iter().map(Route::name);
    spare(routes.flat_map(|name| [format!("https://{name}/"), format!("http://{name}/")]));
    spare([&key.namespace, &key.name].into_iter().chain(template.volumes()).map(ToString::to_string));
    spare(template.images().map(|image| image.reference.clone()));
    spare(template.mounts().map(|mount| mount.target().to_owned()));
    for (name, value) in template.containers().flat_map(|container| &container.env) {
        if let EnvValue::Text(text) = value
            && is_password(name, text)
        {
            add(name, text);
        }
    }
    let commands = template.containers().flat_map(|it| it.command.iter().chain(&it.args));
    let words = commands.chain(template.pre_deploy.iter().map(|step| &step.command)).flatten();
    words
        .flat_map(|word| inner_passwords(word))
        .filter(|it| !it.starts_with('$'))
        .for_each(|it| add("password", it));
}

/// Hides the value of a variable from now on, if it is a secret: each line and inner password, also with escapes.
pub fn add(name: &str, value: &str) {
    if !compose::is_secret(name, value) {
        return;
    }
    let encoded = url_encoded(value.as_bytes());
    let parts = value.lines().map(str::trim).chain([encoded.as_str()]).chain(inner_passwords(value));
    let forms = parts.flat_map(|part| [part.to_owned(), part.replace('\\', "\\\\").replace('"', "\\\"")]);
    // The mask of a word such as `secret` would garble messages, and thereby reveal it.
    let is_word = |text: &str| text.len() <= 8 && text.bytes().all(|byte| byte.is_ascii_lowercase());
    let Masks { hidden, names } = &mut *MASKS.write().unwrap_or_else(PoisonError::into_inner);
    for text in BTreeSet::from_iter(forms.filter(|text| text.len() >= 4 && !is_word(text))) {
        if names.iter().all(|name| !name.contains(&text)) {
            hidden.insert((Reverse(text.len()), text));
        }
    }
}

pub fn masked(text: &str) -> String {
    let masks = MASKS.read().unwrap_or_else(PoisonError::into_inner);
    let present = masks.hidden.iter().filter(|(_, value)| text.contains(value));
    present.fold(text.to_owned(), |text, (_, value)| text.replace(value, MASK))
}

/// Masks the output of a program. Anything but text stays as it is.
pub fn masked_output(bytes: &[u8]) -> Cow<'_, [u8]> {
    let has_masks = !MASKS.read().unwrap_or_else(PoisonError::into_inner).hidden.is_empty();
    let text = has_masks.then(|| str::from_utf8(bytes).ok()).flatten();
    text.map_or(bytes.into(), |text| masked(text).into_bytes().into())
}

pub fn hides_part_of(text: &str) -> bool {
    masked(text) != text
}

/// Hides the secrets in changes, and also the values and keys that these replace: they were the previous passwords.
pub fn changes(all: &[Change]) -> Vec<Change> {
    let paths = Vec::from_iter(all.iter().map(|change| masked(&change.path)));
    let before_hidden_keys = Vec::from_iter(paths.iter().filter_map(|path| Some(path.split_once(MASK)?.0)));
    let hide = |(Change { old, new, restarts, .. }, path): (&Change, &String)| {
        let variable = path.rsplit_once(".env.").map(|(_, name)| name).filter(|name| !name.contains('.'));
        let has_password = |value: &str| is_password(variable.unwrap_or_default(), value);
        let is_replaced = new.as_deref().is_some_and(|new| hides_part_of(new) || has_password(new));
        let parent = before_hidden_keys.iter().find(|parent| new.is_none() && path.starts_with(**parent));
        let shown = |value: &str, is_hidden: bool| if is_hidden { MASK.to_owned() } else { masked(value) };
        Change {
            path: parent.map_or_else(|| path.clone(), |parent| format!("{parent}{MASK}")),
            old: old.as_deref().map(|old| shown(old, is_replaced || has_password(old))),
            new: new.as_deref().map(|new| shown(new, variable.is_some() && has_password(new))),
            restarts: *restarts,
        }
    };
    all.iter().zip(&paths).map(hide).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(old: &str, new: &str) -> String {
        let [old, new] = [old, new].map(|env| {
            let text = format!(
                "{{apiVersion: wharf/v1, kind: Service, metadata: {{name: masks-db, namespace: in-masks-stage}}, \
                 spec: {{image: db, env: {{{env}}}}}}}"
            );
            manifest::parse("test", &text).expect("a manifest").into_services().remove(0)
        });
        add_service(&new.key, &new.spec);
        let changes = changes(&manifest::diff(Some((&old).into()), &new));
        format!(
            "{}: {}",
            masked(&new.key.to_string()),
            manifest::render_diff(&changes, &manifest::Style::PLAIN)
        )
    }

    #[test]
    fn hides_both_sides_of_a_change_but_no_names() {
        ["masks-db", "masks-stage", "masks-new-key", "MASKS_NEW"]
            .into_iter()
            .for_each(|value| add("A", value));
        for (old, new, expected) in [
            ("A: masks-old-key", "A: masks-new-key", "~ spec.env.A: *** -> ***\n"),
            ("MASKS_OLD: a", "MASKS_NEW: a", "+ spec.env.***: a\n- spec.env.***: a\n"),
            ("DB_PASSWORD: old", "DB_PASSWORD: new", "~ spec.env.DB_PASSWORD: *** -> ***\n"),
            ("URL: 'db://app:old@db'", "URL: none", "~ spec.env.URL: *** -> none\n"),
            ("TOKEN_TTL: 1h", "TOKEN_TTL: 2h", "~ spec.env.TOKEN_TTL: 1h -> 2h\n"),
        ] {
            assert_eq!(plan(old, new), format!("in-masks-stage/masks-db: {expected}"));
        }
    }

    #[test]
    fn hides_a_password_in_each_form_unless_it_is_a_word() {
        add("DB_PASSWORD", "masks p@ss\"");
        add("URL", "db://app:masks-inner@db");
        add("ADMIN_PASSWORD", "secret");
        let text = r#"masks%20p%40ss%22 "masks p@ss\"" masks-inner: wharf secret set"#;
        assert_eq!(masked(text), r#"*** "***" ***: wharf secret set"#);
        assert_eq!(&*masked_output(b"user masks-inner\n"), b"user ***\n");
        assert_eq!(&*masked_output(b"\xff masks-inner"), b"\xff masks-inner");
    }
}
