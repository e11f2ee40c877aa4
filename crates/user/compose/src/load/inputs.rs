//! Finds the files, the variables, the profiles and the name of a project, from the options and the `COMPOSE_*`
//! variables.

use std::path::{Path, PathBuf};

use manifest::{Errors, extended_yaml};

use super::{context::Context, paths, values, variables::Variables};
use crate::{FileKind, Files, Request};

/// The usual names of a Compose file. The first that exists is used.
pub const FILE_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// The usual names of the file that is merged into it. The first that exists is used.
pub const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Returns the Compose file of a folder and its override file. Empty if it has no file with a usual name.
pub fn default_files(folder: &Path, files: &dyn Files) -> Vec<PathBuf> {
    let first = |names| existing(folder, names, files).into_iter().next();
    first(FILE_NAMES).into_iter().flat_map(|file| [Some(file), first(OVERRIDE_NAMES)]).flatten().collect()
}

fn existing(folder: &Path, names: [&str; 4], files: &dyn Files) -> Vec<PathBuf> {
    names.map(|name| folder.join(name)).into_iter().filter(|path| files.metadata(path).is_ok()).collect()
}

pub(super) struct Inputs {
    /// The Compose files. Never empty.
    pub(super) paths: Vec<PathBuf>,
    /// The one of them that was added only because of its name.
    pub(super) found_override: Option<PathBuf>,
    pub(super) directory: PathBuf,
    pub(super) env_files: Vec<PathBuf>,
    pub(super) variables: Variables,
}

impl Inputs {
    pub(super) fn find(context: &mut Context<'_>) -> Result<Inputs, Errors> {
        let request = context.request;
        let absolute = |path: &PathBuf| paths::clean(&request.working_directory.join(path));
        let project_directory = request.project_directory.as_ref().map(absolute);
        let mut variables = Variables::of_shell(request);
        let env_files: Vec<PathBuf> = match variables.text("COMPOSE_ENV_FILES") {
            Some(list) if request.env_files.is_empty() => list.split(',').map(PathBuf::from).collect(),
            Some(_) | None => request.env_files.clone(),
        };
        let env_files: Vec<_> = env_files.iter().map(|path| (absolute(path), None)).collect();
        variables.add_files(&env_files, context);
        let is_disabled =
            matches!(variables.text("COMPOSE_DISABLE_ENV_FILE"), Some("1" | "true" | "True" | "TRUE"));
        let uses_dot_env = env_files.is_empty() && !is_disabled;

        let mut named: Vec<PathBuf> = request.paths.iter().map(absolute).collect();
        if named.is_empty() {
            named.push(project_directory.clone().unwrap_or_else(|| request.working_directory.clone()));
        }
        let (mut paths, mut found_override) = (Vec::new(), None);
        for path in named {
            if !request.files.metadata(&path).is_ok_and(|it| it.kind == FileKind::Folder) {
                paths.push(path);
                continue;
            }
            // The `.env` of the first folder can name the files, which are then the project's even if they are
            // elsewhere.
            if uses_dot_env && paths.is_empty() {
                variables.add_dot_env(project_directory.as_ref().unwrap_or(&path), context);
            }
            context.check()?;
            let listed = listed_files(&path, &variables).filter(|_| paths.is_empty());
            let has_files = |folder: &&Path| !default_files(folder, request.files).is_empty();
            let enclosing = request.paths.is_empty().then(|| path.ancestors().find(has_files)).flatten();
            if let Some(listed) = listed {
                paths.extend(listed);
                continue;
            }
            let usual = usual_files(enclosing.unwrap_or(&path), context)?;
            found_override = found_override.or(usual.get(1).cloned());
            paths.extend(usual);
        }
        let directory = project_directory.unwrap_or_else(|| paths::folder(&paths[0]).to_owned());
        if uses_dot_env {
            variables.add_dot_env(&directory, context);
        }
        context.check()?;
        let is_file =
            |path: &PathBuf| request.files.metadata(path).is_ok_and(|found| found.kind == FileKind::File);
        let dot_env = uses_dot_env.then(|| directory.join(".env")).filter(is_file);
        let env_files = env_files.into_iter().map(|(path, _)| path).chain(dot_env).collect();
        Ok(Inputs { paths, found_override, directory, env_files, variables })
    }

    /// Returns the documents of all files, in the order of merging.
    pub(super) fn read_documents(
        &self,
        context: &mut Context<'_>,
    ) -> Result<Vec<extended_yaml::Node>, Errors> {
        let documents =
            self.paths.iter().filter_map(|path| context.read_yaml(path, None)).flatten().collect();
        context.check().map(|()| documents)
    }

    pub(super) fn profiles(&self, request: &Request<'_>) -> Vec<String> {
        match self.variables.text("COMPOSE_PROFILES") {
            Some(list) if request.profiles.is_empty() => {
                list.split(',').map(|it| it.trim().to_owned()).collect()
            }
            Some(_) | None => request.profiles.clone(),
        }
    }

    /// Returns the first of: the option, `COMPOSE_PROJECT_NAME`, the last `name` in the files, the project directory.
    pub(super) fn project_name(
        &self,
        documents: &[extended_yaml::Node],
        context: &mut Context<'_>,
    ) -> Result<ProjectName, Errors> {
        const RULE: &str =
            "a project name has lower-case letters, digits, `-` and `_`, and begins with a letter or digit";
        let option = context.request.project_name.as_deref().map(|name| (name, "the project name"));
        let variable =
            self.variables.text("COMPOSE_PROJECT_NAME").map(|name| (name, "`COMPOSE_PROJECT_NAME`"));
        if let Some((name, what)) = option.or(variable) {
            return match !name.is_empty() && normalized(name) == name {
                true => Ok(ProjectName { text: name.to_owned(), is_chosen: true }),
                false => Err(context.refuse(&self.paths[0], &format!("{what} is not valid"), RULE)),
            };
        }
        let written = documents.iter().rev().find_map(|document| match &document.value {
            extended_yaml::Value::Map(entries) => entries.iter().find(|(key, _)| key == "name"),
            _ => None,
        });
        let written = written.map(|(_, node)| values::convert(node.clone(), &self.variables, context));
        context.check()?;
        let written = written.as_ref().and_then(|node| node.text()).map(normalized);
        let of_folder = self.directory.file_name().map(|name| normalized(&name.to_string_lossy()));
        let name = |text, is_chosen| ProjectName { text, is_chosen };
        let names = [written.map(|text| name(text, true)), of_folder.map(|text| name(text, false))];
        names.into_iter().flatten().find(|name| !name.text.is_empty()).ok_or_else(|| {
            let help = format!("write `name: NAME` at the top of the file; {RULE}");
            context.refuse(&self.paths[0], "the project has no name, and its folder gives none", &help)
        })
    }
}

pub(super) struct ProjectName {
    pub(super) text: String,
    /// `false` if it is only that of the project directory.
    pub(super) is_chosen: bool,
}

/// Returns the files that `COMPOSE_FILE` names.
fn listed_files(folder: &Path, variables: &Variables) -> Option<Vec<PathBuf>> {
    let paths =
        variables.text("COMPOSE_FILE")?.split(variables.text("COMPOSE_PATH_SEPARATOR").unwrap_or(":"));
    Some(paths.map(|path| paths::clean(&folder.join(path))).collect())
}

fn usual_files(folder: &Path, context: &mut Context<'_>) -> Result<Vec<PathBuf>, Errors> {
    let files = context.request.files;
    for names in [FILE_NAMES, OVERRIDE_NAMES] {
        if let [used, ignored @ ..] = existing(folder, names, files).as_slice() {
            for path in ignored {
                let message = format!("this file is not read, because `{}` exists", context.name(used));
                context.file_warning(path, &message, "remove one of the two, or name the files with `-f`");
            }
        }
    }
    let help = format!("name the file with `-f`, or call it `{}`", FILE_NAMES[0]);
    let found = Some(default_files(folder, files)).filter(|paths| !paths.is_empty());
    found.ok_or_else(|| context.refuse(folder, "this folder has no Compose file", &help))
}

/// Removes the characters that a project name cannot have.
fn normalized(name: &str) -> String {
    let name = name.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_', "");
    name.trim_start_matches(['-', '_']).to_owned()
}
