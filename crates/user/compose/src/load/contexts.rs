//! `x-wharf.contexts`: the clusters to which a project may be deployed, each with its Compose files and env files.

use std::path::PathBuf;

use manifest::{Errors, Problem, extended_yaml};

use super::{context::Context, inputs::Inputs, paths, values};
use crate::{FileKind, Node, Request};

/// The name of the context for a server on this host.
pub const LOCAL_CONTEXT: &str = "local";
const KEYS: [&str; 2] = ["files", "envFiles"];

pub(super) enum Choice<'a> {
    /// The files that were found are the right ones.
    Present,
    Other(Request<'a>),
    Forbidden(Problem),
}

pub(super) fn choose<'a>(
    documents: &[extended_yaml::Node],
    inputs: &Inputs,
    context: &mut Context<'a>,
) -> Result<Choice<'a>, Errors> {
    let request = context.request;
    let written = documents.iter().find_map(|document| entry(entry(document, "x-wharf")?, "contexts"));
    let Some((written, name)) = written.zip(request.context.as_ref()) else { return Ok(Choice::Present) };
    let all = values::convert(written.clone(), &inputs.variables, context);
    check(&all, context)?;
    let Some(own) = all.get(name) else {
        let names = Vec::from_iter(all.entries().map(|(name, _)| name)).join(", ");
        let help =
            format!("choose one of {names} with --context; beside a token, name it in WHARF_PROJECT_CONTEXT");
        return Ok(Choice::Forbidden(
            all.key_problem(format!("the project may not be deployed to `{name}`"), help),
        ));
    };
    let [mut files, env_files] = KEYS.map(|key| {
        let listed = own.get(key).into_iter().flat_map(Node::items).filter_map(Node::text);
        Vec::from_iter(listed.map(|path| paths::clean(&inputs.directory.join(path))))
    });
    // The override file that Compose adds by itself is that of a laptop.
    if files.is_empty() && name != LOCAL_CONTEXT {
        files.push(inputs.paths[0].clone());
    }
    let is_folder = |path: &PathBuf| {
        request
            .files
            .metadata(&paths::clean(&request.working_directory.join(path)))
            .is_ok_and(|found| found.kind == FileKind::Folder)
    };
    let names_other_files =
        !files.is_empty() && files != inputs.paths && !request.paths.iter().all(is_folder);
    let names_other_variables =
        !env_files.is_empty() && env_files != inputs.env_files && !request.env_files.is_empty();
    if names_other_files || names_other_variables {
        let message = format!("the command names other files than those of `{name}`");
        return Ok(Choice::Forbidden(
            own.key_problem(message, "omit -f and --env-file, or choose another context"),
        ));
    }
    let or =
        |listed: Vec<PathBuf>, given: &[PathBuf]| if listed.is_empty() { given.to_vec() } else { listed };
    Ok(Choice::Other(Request {
        paths: or(files, &request.paths),
        env_files: or(env_files, &request.env_files),
        context: None,
        ..request.clone()
    }))
}

pub(super) fn entry<'n>(map: &'n extended_yaml::Node, key: &str) -> Option<&'n extended_yaml::Node> {
    let extended_yaml::Value::Map(entries) = &map.value else { return None };
    entries.iter().find(|(known, _)| known == key).map(|(_, node)| node)
}

/// A misspelled key must not select the files of development.
fn check(all: &Node, context: &mut Context<'_>) -> Result<(), Errors> {
    if !all.is_map() {
        context.expected(all, "`contexts`", "a map with the names of contexts");
    }
    let is_paths =
        |list: &Node| !list.items().is_empty() && list.items().iter().all(|item| item.text().is_some());
    for (_, one) in all.entries().filter(|(_, one)| !one.is_null()) {
        if !one.is_map() || !one.entries().all(|(key, list)| KEYS.contains(&key) && is_paths(list)) {
            context.expected(
                one,
                "a context",
                "a map such as `{ files: [compose.yaml], envFiles: [.env.production] }`",
            );
        }
    }
    context.check()
}
