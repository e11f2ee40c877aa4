//! Combines the documents of a project with those that they name in `include` and `extends`.
//!
//! An included file is a project of its own, with its own directory and `.env`. An extended file only has its own
//! directory.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use manifest::extended_yaml;

use super::{
    complete,
    context::Context,
    long_form::{self, as_list, wrap_text},
    merge::{merge, remove_tags},
    paths, values,
    variables::Variables,
};
use crate::{Node, Value};

/// Limit of the length of a chain of `include` or `extends`. It also ends cycles through symbolic links.
const MAX_DEPTH: usize = 32;

/// The project that documents belong to.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) directory: &'a Path,
    pub(super) variables: &'a Variables,
    /// The first file of this project and of each project that includes it.
    pub(super) including: &'a [PathBuf],
}

impl Scope<'_> {
    /// Returns the merged documents. `None` if there are none, or after an error.
    pub(super) fn combine(
        self,
        documents: Vec<extended_yaml::Node>,
        context: &mut Context<'_>,
    ) -> Option<Node> {
        let mut merged = None;
        for mut document in self.expand(documents, context)? {
            for mut entry in document.remove("include").iter_mut().flat_map(|list| as_list(list).to_vec()) {
                let Some(mut included) = self.include(&mut entry, context) else { continue };
                included.retain(|key, _| !matches!(key, "name" | "version"));
                merge(&mut included, document, &[]);
                document = included;
            }
            if context.has_errors() {
                return None;
            }
            Extender::new(self.variables, &document).extend_all(&mut document, context)?;
            merged = Some(add(merged, document, context)?);
        }
        let mut root = merged?;
        complete::in_scope(&mut root, self.directory, self.variables, context);
        Some(root)
    }

    /// Returns documents with their variables replaced and in the long form. `None` after an error.
    fn expand(self, documents: Vec<extended_yaml::Node>, context: &mut Context<'_>) -> Option<Vec<Node>> {
        let mut documents: Vec<Node> = documents
            .into_iter()
            .map(|document| values::convert(document, self.variables, context))
            .collect();
        if context.has_errors() {
            return None;
        }
        for document in &mut documents {
            context.spend(document.size(), &document.at)?;
            long_form::document(document, self.directory, context);
        }
        (!context.has_errors()).then_some(documents)
    }

    /// Reads the project that an item of `include` names.
    fn include(self, entry: &mut Node, context: &mut Context<'_>) -> Option<Node> {
        wrap_text(entry, "path");
        const KEYS: [&str; 3] = ["path", "env_file", "project_directory"];
        for (key, node) in entry.entries().filter(|(key, _)| !KEYS.contains(key) && !key.starts_with("x-")) {
            let help = "its keys are `path`, `env_file` and `project_directory`";
            context.error(&node.key_at, format!("`include` has no key `{key}`"), help);
        }
        let [files, env_files, directory] = KEYS.map(|key| self.paths(entry.remove(key), context));
        let Some((first, named)) = files.first() else {
            context.expected(entry, "an item of `include`", "a path, or a map with `path`");
            return None;
        };
        let including = [self.including, std::slice::from_ref(first)].concat();
        if self.including.contains(first) || including.len() > MAX_DEPTH {
            let chain: Vec<String> = including.iter().map(|path| context.name(path)).collect();
            report_chain("include", self.including.contains(first), &chain, named, context);
        }
        let directory = directory.first().map_or(paths::folder(first), |(directory, _)| directory);
        context.spend(self.variables.size(), &named.at).filter(|()| !context.has_errors())?;
        let mut variables = self.variables.clone();
        let env_files: Vec<_> = env_files.iter().map(|(path, node)| (path.clone(), Some(&node.at))).collect();
        match env_files.is_empty() {
            true => variables.add_dot_env(directory, context),
            false => variables.add_files(&env_files, context),
        }
        let documents = files.iter().filter_map(|(path, node)| context.read_yaml(path, Some(&node.at)));
        let documents = documents.flatten().collect();
        Scope { directory, variables: &variables, including: &including }.combine(documents, context)
    }

    /// Returns the absolute paths in a text or list, each with its node.
    fn paths(self, mut written: Option<Node>, context: &mut Context<'_>) -> Vec<(PathBuf, Node)> {
        let path = |node: &mut Node| {
            if node.text().is_none_or(paths::is_remote) {
                let help = "download a remote file, and name the copy";
                context.error(&node.at, "this is not the path of a local file", help);
            }
            paths::resolve(node, self.directory, context);
            Some((PathBuf::from(node.text()?), node.clone()))
        };
        written.iter_mut().flat_map(as_list).filter_map(path).collect()
    }
}

/// Merges a document into the earlier ones.
fn add(earlier: Option<Node>, document: Node, context: &mut Context<'_>) -> Option<Node> {
    let mut merged = match earlier {
        Some(mut earlier) => {
            // Each document takes time in proportion to those before it.
            context.spend(earlier.size() / 8, &document.at)?;
            merge(&mut earlier, document, &[]);
            earlier
        }
        None => document,
    };
    remove_tags(&mut merged);
    Some(merged)
}

fn report_chain(key: &str, is_cycle: bool, chain: &[String], at: &Node, context: &mut Context<'_>) {
    let message = match is_cycle {
        true => format!("`{key}` forms a cycle: {}", chain.join(" -> ")),
        false => format!("`{key}` forms a chain of more than {MAX_DEPTH} steps"),
    };
    context.error(&at.at, message, "remove one of the steps");
}

/// A service in another file, or in the current document.
type Reference = (Option<PathBuf>, String);

/// Resolves `extends` for one document.
struct Extender<'a> {
    variables: &'a Variables,
    /// The services of the document and of each file that was read, as they are written.
    services: BTreeMap<Option<PathBuf>, BTreeMap<String, Node>>,
}

impl<'a> Extender<'a> {
    fn new(variables: &'a Variables, document: &Node) -> Extender<'a> {
        Extender { variables, services: BTreeMap::from([(None, services_of(document))]) }
    }

    fn extend_all(mut self, document: &mut Node, context: &mut Context<'_>) -> Option<()> {
        for (name, service) in document.section_mut("services") {
            self.extend(service, &mut vec![(None, name.clone())], context)?;
        }
        Some(())
    }

    /// Merges a service into the one that it extends. `chain` leads to the service, which is its last item.
    fn extend(
        &mut self,
        service: &mut Node,
        chain: &mut Vec<Reference>,
        context: &mut Context<'_>,
    ) -> Option<()> {
        let Some(extends) = service.remove("extends").filter(|node| !node.is_null()) else { return Some(()) };
        let is_known = |key: &str| matches!(key, "service" | "file");
        let name = extends.get("service").filter(|_| extends.entries().all(|(key, _)| is_known(key)));
        let Some((name, named)) = name.and_then(|node| Some((node.text()?, node))) else {
            context.expected(
                &extends,
                "`extends`",
                "the name of a service, or a map with `service` and `file`",
            );
            return None;
        };
        let file = extends.text_at("file").map(PathBuf::from).or_else(|| chain.last()?.0.clone());
        let reference = (file.clone(), name.to_owned());
        let is_cycle = chain.contains(&reference);
        chain.push(reference);
        if is_cycle || chain.len() > MAX_DEPTH {
            let names: Vec<String> = chain.iter().map(|(_, name)| name.clone()).collect();
            report_chain("extends", is_cycle, &names, named, context);
            return None;
        }
        if let Some(path) = file.as_deref().filter(|_| !self.services.contains_key(&file)) {
            let services = self.read(path, extends.get("file").unwrap_or(&extends), context)?;
            self.services.insert(file.clone(), services);
        }
        let services = self.services.get(&file)?;
        let Some(mut base) = services.get(name).cloned() else {
            let place = file.map_or("this file".to_owned(), |path| format!("`{}`", context.name(&path)));
            let known: Vec<&str> = services.keys().map(String::as_str).collect();
            let help = manifest::nearest(name, &known).map(|near| format!("did you mean `{near}`?"));
            context.error(&named.at, format!("{place} has no service `{name}`"), help.unwrap_or_default());
            return None;
        };
        context.spend(base.size(), &named.at)?;
        self.extend(&mut base, chain, context)?;
        remove_tags(&mut base);
        // The service keeps its own position and tag.
        merge(&mut base, service.with(service.value.clone()), &["services", name]);
        service.value = base.value;
        Some(())
    }

    fn read(&self, path: &Path, named: &Node, context: &mut Context<'_>) -> Option<BTreeMap<String, Node>> {
        let scope = Scope { directory: paths::folder(path), variables: self.variables, including: &[] };
        let documents = context.read_yaml(path, Some(&named.at))?;
        let mut merged = named.with(Value::Null);
        for document in scope.expand(documents, context)? {
            context.spend(merged.size() / 8, &document.at)?;
            merge(&mut merged, document, &[]);
        }
        Some(services_of(&merged))
    }
}

fn services_of(document: &Node) -> BTreeMap<String, Node> {
    let services = document.get("services").into_iter().flat_map(Node::entries);
    services.map(|(name, service)| (name.to_owned(), service.clone())).collect()
}
