//! Reads a project as `docker-compose config` does. Source: the Compose specification, and that program where the
//! specification is silent.
//!
//! 1. [`inputs`] finds the files, the [`variables`] and the name of the project. [`stored`] adds those of the cluster.
//! 2. [`values`] interpolates each document, and [`long_form`] expands its short forms and paths.
//! 3. [`documents`] follows `include` and `extends`, and [`merge`] combines the results.
//! 4. [`complete`] applies profiles, env files and defaults, and [`references`] checks the names that services use.
//!
//! Unlike Compose, it expands short forms before it merges, so that the rules of merging see only one form. It does not
//! check keys and types that it does not need: that is left to the translation.
//!
//! Invariant: everything that is read or copied counts against one limit (see [`context`]), so that no input takes long.

mod contexts;
mod inputs;
mod stored;
mod variables;

mod scalars;
mod values;

mod long_form;
mod mounts;
mod paths;
mod ports;
mod words;

mod documents;
mod merge;

mod complete;
mod references;

mod context;
mod edit;
mod recognize;

use std::path::PathBuf;

use manifest::{Errors, Problem};
use model::Name;

pub use contexts::LOCAL_CONTEXT;
pub use inputs::{FILE_NAMES, OVERRIDE_NAMES, default_files};
pub use recognize::is_compose;
pub use stored::MASK;
pub use words::split_command;

use crate::{Node, Reading, Request, Variable};
use context::Context;
use contexts::Choice;
use documents::Scope;
use inputs::Inputs;

/// A project in the long form that `docker-compose config` prints.
#[derive(Clone, Debug)]
pub struct Project {
    /// Lower-case letters, digits, `-` and `_`.
    pub name: String,
    /// `false` if the name is only that of the directory.
    pub has_chosen_name: bool,
    /// The absolute project directory.
    pub directory: PathBuf,
    /// The absolute paths of the Compose files, without those of `include` and `extends`.
    pub paths: Vec<PathBuf>,
    /// The files of `--env-file`, or `.env`.
    pub env_files: Vec<PathBuf>,
    /// The entry of `x-wharf.contexts` that has chosen the files.
    pub context: Option<String>,
    /// The reason why `x-wharf.contexts` forbids a deploy of these files to the selected cluster.
    pub wrong_context: Option<Problem>,
    /// The override file, if the cluster is on another machine, and neither `-f` nor `x-wharf.contexts` has chosen it.
    pub unchosen_override: Option<PathBuf>,
    /// A map with `services`, and with `networks`, `volumes`, `configs` and `secrets` if the project has them.
    pub root: Node,
    /// A map of the services whose profiles are not active, which are not in `root`. As in Compose, their env files
    /// and label files are not read, and the names that they use are not checked.
    pub inactive: Node,
    /// The variables of the shell and of the env files of the project.
    pub variables: Vec<Variable>,
    /// The names of those that the cluster stores.
    pub stored: Vec<String>,
    /// The services that get nothing from their env files, each with the name of one that does not exist.
    pub absent_env_files: Vec<(String, String)>,
    pub warnings: Vec<Problem>,
    /// The errors that [`Reading::defers_faults`] has held back, each with its service and the key that is incomplete.
    pub faults: Vec<(String, &'static str, Problem)>,
    pub reading: Reading,
}

/// Reads a project. Returns all errors of the first step that has any.
pub fn load(request: &Request<'_>) -> Result<Project, Errors> {
    let mut context = Context::new(request);
    let mut inputs = Inputs::find(&mut context)?;
    let documents = inputs.read_documents(&mut context)?;
    let wrong_context = match contexts::choose(&documents, &inputs, &mut context)? {
        Choice::Present => None,
        Choice::Other(other) => return Ok(Project { context: request.context.clone(), ..load(&other)? }),
        Choice::Forbidden(problem) => Some(problem),
    };
    let inputs::ProjectName { text: name, is_chosen } = inputs.project_name(&documents, &mut context)?;
    stored::add(&documents, &name, &mut inputs, &mut context)?;
    inputs.variables.set_project_name(&name);
    context.is_verbatim = request.reading.no_interpolate;
    let scope =
        Scope { directory: &inputs.directory, variables: &inputs.variables, including: &inputs.paths };
    let root = scope.combine(documents, &mut context);
    stored::check_missing(&mut context);
    context.check()?;
    let Some(mut root) = root else {
        let help = "a Compose file has its services below `services:`";
        return Err(context.refuse(&inputs.paths[0], "this file is empty", help));
    };
    let inactive = complete::project(&mut root, &inputs.profiles(request), &inputs.variables, &mut context);
    context.check()?;
    if !request.reading.no_consistency && !context.is_verbatim {
        references::check(&mut root, &inactive, &mut context);
    }
    context.check()?;
    let Inputs { directory, paths, found_override, env_files, variables } = inputs;
    let is_remote = request.context.as_ref().is_some_and(|name| name != LOCAL_CONTEXT);
    let variable = |(name, node): (String, Node)| {
        Some(Variable { name, value: node.text()?.to_owned(), is_missing: false })
    };
    let variables = variables.into_entries().filter_map(variable).collect();
    Ok(Project {
        name,
        has_chosen_name: is_chosen,
        directory,
        paths,
        env_files,
        wrong_context,
        unchosen_override: found_override.filter(|_| is_remote),
        context: None,
        root,
        inactive,
        variables,
        stored: context.stored.variables.clone().into_entries().map(|(name, _)| name).collect(),
        absent_env_files: std::mem::take(&mut context.absent_env_files),
        faults: std::mem::take(&mut context.faults),
        reading: request.reading,
        warnings: context.into_warnings(),
    })
}

/// Returns the name of a project. Unlike [`load`], it does not need the variables and env files of the services.
pub fn project_name(request: &Request<'_>) -> Result<String, Errors> {
    names(request).map(|(project, _)| project)
}

/// Returns the arguments with which [`load`] will call [`crate::Files::stored_variables`], if it does.
pub fn stored_secret(request: &Request<'_>) -> Option<(String, Name)> {
    names(request).ok().and_then(|(project, secret)| Some((project, secret?)))
}

/// Returns the names of a project, and of the secret with its variables.
fn names(request: &Request<'_>) -> Result<(String, Option<Name>), Errors> {
    let mut context = Context::new(request);
    let inputs = Inputs::find(&mut context)?;
    let documents = inputs.read_documents(&mut context)?;
    if let Choice::Other(request) = contexts::choose(&documents, &inputs, &mut context)? {
        return names(&request);
    }
    let project = inputs.project_name(&documents, &mut context)?.text;
    let setting = stored::setting(&documents, &inputs, &mut context);
    Ok((project, setting.and_then(|setting| Name::new(setting.text()?).ok())))
}
