//! Checks that every key of a project has a treatment, and writes the manual's table of them.
//!
//! The other modules read only the keys that they translate. This one reports all others, from [`table::SECTIONS`].

mod table;

use std::fmt::Write as _;

use super::extension;
use super::field::Field;

/// The keys of the maps at some paths. `*` stands for any name, and the items of a list have the path of the list.
struct Section {
    title: &'static str,
    paths: &'static [&'static str],
    /// Keys, separated by spaces, with their treatment.
    rows: &'static [(&'static str, Treatment)],
}

#[derive(Clone, Copy)]
enum Treatment {
    /// The key works as in Compose, or the manual explains it outside of its tables.
    Supported,
    /// The meaning in wharf. The code of that meaning reports values for which it differs.
    Translated(&'static str),
    /// The consequence, which a warning states.
    Ignored(&'static str),
    /// The reason, which an error states.
    Refused(&'static str),
}

pub(super) fn check(root: Field<'_>) {
    visit(root, "");
}

fn sections_at(path: &str) -> impl Iterator<Item = &'static Section> {
    table::SECTIONS.iter().filter(move |section| section.paths.contains(&path))
}

fn rows_at(path: &str) -> impl Iterator<Item = (&'static str, Treatment)> {
    let rows = sections_at(path).flat_map(|section| section.rows);
    rows.flat_map(|(keys, treatment)| keys.split(' ').map(|key| (key, *treatment)))
}

fn visit(field: Field<'_>, path: &str) {
    if field.node.is_list() {
        return field.items().for_each(|item| visit(item, path));
    }
    if !field.node.is_map() {
        return;
    }
    let named = format!("{path}.*");
    if sections_at(&named).next().is_some() {
        return field.entries().for_each(|entry| visit(entry, &named));
    }
    if sections_at(path).next().is_none() {
        return;
    }
    for entry in field.entries() {
        let key = entry.key;
        match rows_at(path).find(|(known, _)| *known == key).map(|(_, treatment)| treatment) {
            Some(Treatment::Supported | Treatment::Translated(_)) => {
                visit(entry, format!("{path}.{key}").trim_start_matches('.'))
            }
            Some(_) if entry.is_blank() => {}
            Some(Treatment::Ignored(consequence)) => {
                entry.warn_at_key(format!("`{key}` is ignored: {consequence}"), "")
            }
            Some(Treatment::Refused(reason)) => entry.refuse_key(
                format!("wharf cannot apply `{key}`: {reason}"),
                format!("to deploy without it, add `x-wharf: {{ ignore: [{key}] }}` beside it"),
            ),
            None if key == extension::KEY && !entry.is_blank() => {
                entry.refuse_key(
                    "`x-wharf` can have only `skip: true` and `ignore: [KEY]` here",
                    "its other fields belong to a service",
                );
            }
            None if key.starts_with("x-") => {}
            None => {
                let known: Vec<&str> = rows_at(path).map(|(known, _)| known).collect();
                let help = match manifest::nearest(key, &known) {
                    Some(near) => format!("did you mean `{near}`?"),
                    None => "deploy/reference/compose-keys.md lists all keys; those of other tools begin with `x-`"
                        .to_owned(),
                };
                entry.refuse_key(format!("unknown key `{key}`"), help);
            }
        }
    }
}

/// Returns the tables of all keys in Markdown, for `deploy/reference/compose-keys.md`.
///
/// Ignored and refused keys are only named, because their warnings and errors state the reasons.
pub fn keys_manual() -> String {
    let mut names = "\n| place | supported | ignored | refused |\n|---|---|---|---|\n".to_owned();
    let mut details = String::new();
    for section in table::SECTIONS {
        let (mut supported, mut ignored, mut refused) = (Vec::new(), Vec::new(), Vec::new());
        let mut rows = String::new();
        for (keys, treatment) in section.rows {
            let keys = format!("`{}`", keys.replace(' ', "`, `"));
            match treatment {
                Treatment::Supported => supported.push(keys),
                Treatment::Translated(about) => {
                    let _ = writeln!(rows, "| {keys} | {about} |");
                }
                Treatment::Ignored(_) => ignored.push(keys),
                Treatment::Refused(_) => refused.push(keys),
            }
        }
        let title = section.title;
        let cells = [supported.join(", "), ignored.join(", "), refused.join(", ")];
        if cells.iter().any(|cell| !cell.is_empty()) {
            let _ = writeln!(names, "| {title} | {} |", cells.join(" | "));
        }
        if !rows.is_empty() {
            let _ = write!(details, "\n### {title}\n\n| key | in wharf |\n|---|---|\n{rows}");
        }
    }
    format!("{names}{details}")
}
