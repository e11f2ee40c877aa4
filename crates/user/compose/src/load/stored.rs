//! `x-wharf.variables`: a secret of the cluster takes the place of `.env`, so that all machines deploy the same values.
//!
//! Non-empty values of the shell win. An env file must not differ from the secret, because either may be outdated.

use std::path::PathBuf;

use manifest::{Errors, extended_yaml};
use model::{Name, listing::first_few};

use super::{context::Context, contexts::entry, inputs::Inputs, values, variables::Variables};
use crate::{Node, Project, StoredVariables, Value};

/// Takes the place of a stored value in output.
pub const MASK: &str = "***";

#[derive(Default)]
pub(super) struct Stored {
    /// As under Docker, the shell does not override them in an `env_file`.
    pub(super) variables: Variables,
    /// The files for which they stand in an `env_file`.
    pub(super) files: Vec<PathBuf>,
    /// The setting and the name of its secret, if the namespace lacks that.
    missing: Option<(Node, String)>,
}

pub(super) fn setting(
    documents: &[extended_yaml::Node],
    inputs: &Inputs,
    context: &mut Context<'_>,
) -> Option<Node> {
    let written = documents.iter().rev().find_map(|document| entry(entry(document, "x-wharf")?, "variables"));
    written.map(|node| values::convert(node.clone(), &inputs.variables, context))
}

/// Adds the variables of the secret to those of the project.
pub(super) fn add(
    documents: &[extended_yaml::Node],
    project: &str,
    inputs: &mut Inputs,
    context: &mut Context<'_>,
) -> Result<(), Errors> {
    let Some(setting) = setting(documents, inputs, context) else { return Ok(()) };
    if setting.text() == Some(MASK) {
        context.error(
            &setting.at,
            "this is the output of `compose config`, which hides values",
            "deploy the original files",
        );
        return context.check();
    }
    let Some(name) = setting.text().and_then(|text| Name::new(text).ok()) else {
        context.expected(&setting, "`variables`", "the name of a secret, such as `env`");
        return context.check();
    };
    let (secret, inherited, values) = match context.request.files.stored_variables(project, &name) {
        Ok(StoredVariables { secret, inherited, values: Some(values) }) => (secret, inherited, values),
        Ok(StoredVariables { secret, inherited: _, values: None }) => {
            context.stored.missing = Some((setting, secret));
            return Ok(());
        }
        Err(reason) => {
            context.error(&setting.at, format!("the variables of the project cannot be read: {reason}"), "");
            return context.check();
        }
    };
    // All previews can read an inherited secret, so no advice may copy a file into it.
    let (own, option) = (secret.clone(), if inherited.is_some() { " --variables" } else { "" });
    let secret = inherited.unwrap_or(secret);
    let shell = Variables::of_shell(context.request);
    let of_files = inputs
        .variables
        .clone()
        .into_entries()
        .filter(|(name, _)| shell.get(name).is_none() && !name.starts_with("COMPOSE_"));
    let differing = of_files.filter(|(name, node)| node.text() != values.get(name).map(String::as_str));
    let differing = Vec::from_iter(differing.map(|(name, _)| name));
    let dot_env = inputs.directory.join(".env");
    if !differing.is_empty() {
        let file = context.name(inputs.env_files.last().unwrap_or(&dot_env));
        let message = format!("`{file}` differs from the secret {secret} in {}", first_few(&differing, 5));
        let help = format!(
            "if the secret is right, delete the file; otherwise run `wharf secret set {own}{option} --env-file {file}`"
        );
        context.error(&setting.at, message, help);
    }
    let overridden = values.iter().filter(|(name, value)| shell.text(name).is_some_and(|own| own != *value));
    let overridden = Vec::from_iter(overridden.map(|(name, _)| name));
    if !overridden.is_empty() {
        let message = format!("the shell overrides {} of the secret {secret}", first_few(overridden, 5));
        context.warn(&setting.at, message, "a deploy from another machine returns to the stored values");
    }
    let (mut interpolated, source) = (Variables::default(), format!("the secret {secret}"));
    for (name, value) in values {
        interpolated.set(name.clone(), shell.text(&name).unwrap_or(&value).to_owned(), &source);
        context.stored.variables.set(name, value, &source);
    }
    inputs.variables.replace_with(&interpolated);
    context.stored.files = [&inputs.env_files[..], &[dot_env]].concat();
    context.check()
}

/// Without the secret, as in a new preview, the project works only if this machine has all its variables.
pub(super) fn check_missing(context: &mut Context<'_>) {
    let Some((setting, secret)) = context.stored.missing.take() else { return };
    let help = format!(
        "`wharf secret set {secret} --variables --env-file .env` creates it; previews can instead take the secret that `previews.variables` of their parent names"
    );
    if !context.unset.is_empty() {
        let message = format!(
            "there is no secret {secret}, so these are not set: {}",
            first_few(context.unset.keys(), 5)
        );
        context.error(&setting.at, message, help);
    } else if context.has_errors() {
        context.error(&setting.at, format!("there is no secret {secret}"), help);
    } else {
        context.warn(
            &setting.at,
            format!("there is no secret {secret}, so the variables are those of this machine"),
            help,
        );
    }
}

impl Project {
    /// Replaces the values of the stored variables by [`MASK`], for printing.
    pub fn mask(&mut self) {
        mask(&mut self.root, &self.stored);
        // So that nobody deploys the masks.
        let setting = self.root.get_mut("x-wharf").and_then(|own| own.get_mut("variables"));
        if let Some(Node { value: Value::Scalar(name), .. }) = setting.filter(|_| !self.stored.is_empty()) {
            MASK.clone_into(&mut name.text);
        }
        for variable in self.variables.iter_mut().filter(|variable| self.stored.contains(&variable.name)) {
            MASK.clone_into(&mut variable.value);
        }
    }
}

fn mask(node: &mut Node, stored: &[String]) {
    match &mut node.value {
        Value::Null => {}
        // The word of a command can have a piece of a value, so the text is hidden as a whole.
        Value::Scalar(scalar) if scalar.variables.iter().any(|it| stored.contains(&it.name)) => {
            MASK.clone_into(&mut scalar.text)
        }
        Value::Scalar(_) => {}
        Value::List(items) => items.iter_mut().for_each(|item| mask(item, stored)),
        Value::Map(entries) => entries.iter_mut().for_each(|(_, entry)| mask(entry, stored)),
    }
}
