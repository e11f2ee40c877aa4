//! Names that shells complete: services, replicas, nodes, revisions, volumes, namespaces and contexts.
//!
//! The shell runs this program with the words that were typed so far. Names come from the cluster that the command would
//! use. If it does not answer at once, there are no suggestions.

use std::{ffi::OsStr, future::Future, time::Duration};

use clap::{Command, CommandFactory as _, ValueEnum as _};
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate, PathCompleter, ValueCompleter as _};
use client::{
    Client, ConnectOptions, Consistency, IfRefused, namespaces,
    query::{self, StatusQuery},
    status::{ClusterStatus, NodeView, ServiceView},
    value_sets,
};
use model::Name;

use crate::{
    args::{Args, Global, Kind, leading_kind},
    contexts::Contexts,
    exit::Failure,
};

/// Longer delays would be noticed.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the grammar for the completion of the present word. Options are suggested only after a hyphen, or if nothing
/// else can follow. Otherwise shells could not insert the only matching name.
pub fn grammar() -> Command {
    match line().last() {
        Some(word) if word.starts_with('-') => Args::command(),
        Some(_) | None => without_options(Args::command()),
    }
}

fn without_options(command: Command) -> Command {
    let command = command.disable_help_flag(true).mut_subcommands(without_options);
    command.mut_args(|arg| if arg.is_positional() { arg } else { arg.hide(true) })
}

/// Completes the names of services, and of their replicas after a dot.
pub fn services() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| matching(typed, || services_and_replicas(typed)))
}

pub fn nodes() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| matching(typed, || status(|_| StatusQuery::nodes(), node_names)))
}

/// Completes the names of objects after their kind: `get nodes`, `describe config`.
pub fn objects() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| matching(typed, || objects_of_kind(typed)))
}

pub fn namespaces() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| matching(typed, all_namespaces))
}

pub fn volumes() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| matching(typed, all_volumes))
}

/// Completes local paths, and replicas with the colon before a path in them.
pub fn copied_paths() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| {
        let replicas = || services_and_replicas(typed).into_iter().map(|name| name + ":").collect();
        let mut found = matching(typed, replicas);
        found.extend(PathCompleter::any().complete(typed));
        found
    })
}

pub fn contexts() -> ArgValueCompleter {
    let names = || Contexts::read().map(|known| known.contexts.into_keys().collect()).unwrap_or_default();
    ArgValueCompleter::new(move |typed: &OsStr| matching(typed, names))
}

/// Completes the revisions of the services that the command names.
pub fn revisions() -> ArgValueCompleter {
    let of = |answer: &ClusterStatus| {
        let words = line();
        let is_named =
            |found: &&ServiceView| words.iter().any(|word| word == found.service.key.name.as_str());
        let revisions =
            answer.services.iter().filter(is_named).flat_map(|found| found.revisions.iter().rev());
        revisions.map(|revision| revision.number.to_string()).collect()
    };
    let here = |namespace: &Name| StatusQuery::namespace(namespace);
    ArgValueCompleter::new(move |typed: &OsStr| matching(typed, || status(here, of)))
}

fn matching(typed: &OsStr, names: impl FnOnce() -> Vec<String>) -> Vec<CompletionCandidate> {
    let typed = typed.to_string_lossy();
    names().into_iter().filter(|name| name.starts_with(&*typed)).map(CompletionCandidate::new).collect()
}

/// The command line up to the cursor, which follows `--` in the arguments of this process. Shells that pass the complete
/// line also pass the index of the present word.
fn line() -> Vec<String> {
    let mut words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    words.by_ref().find(|word| word == "--");
    let present = std::env::var("_CLAP_COMPLETE_INDEX").ok().and_then(|index| index.parse::<usize>().ok());
    words.take(present.map_or(usize::MAX, |index| index.saturating_add(1))).collect()
}

/// Runs a query in the cluster that the command line selects. Errors and delays lead to an empty result.
fn ask<T: Default, F: Future<Output = Result<T, Failure>>>(query: impl FnOnce(Client, Global) -> F) -> T {
    let Some(global) = global_options() else { return T::default() };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return T::default();
    };
    let options = ConnectOptions {
        consistency: Consistency::Linearizable,
        if_refused: IfRefused::Fail,
        on_wait: |_| {},
    };
    let asked =
        async { query(Client::connect(&global.connection_target().await?, options).await?, global).await };
    let answer = runtime.block_on(async { tokio::time::timeout(TIMEOUT, asked).await });
    answer.ok().and_then(Result::ok).unwrap_or_default()
}

/// Returns the options that select the cluster. The word that is being completed can be invalid. If it is the value of
/// an option, that option can be invalid too.
fn global_options() -> Option<Global> {
    let mut words = line();
    while !words.is_empty() {
        if let Some(global) = Args::global_options(words.clone()) {
            return Some(global);
        }
        words.pop();
    }
    None
}

fn status(
    query: impl Fn(&Name) -> StatusQuery,
    names: impl Fn(&ClusterStatus) -> Vec<String>,
) -> Vec<String> {
    ask(|mut client, global| async move {
        Ok(names(&query::status(&mut client, query(&global.namespace)).await?))
    })
}

fn node_names(answer: &ClusterStatus) -> Vec<String> {
    answer.nodes.iter().map(|node| NodeView::name(node).to_owned()).collect()
}

/// Other namespaces are searched only after a slash, as in `shop/web`.
fn services_and_replicas(typed: &OsStr) -> Vec<String> {
    let typed = typed.to_string_lossy();
    let (is_qualified, has_slot) = (typed.contains('/'), typed.contains('.'));
    let names = |answer: &ClusterStatus| {
        let name = |found: &ServiceView| {
            let key = &found.service.key;
            let name =
                if is_qualified { format!("{}/{}", key.namespace, key.name) } else { key.name.to_string() };
            let mut slots: Vec<String> =
                found.in_slots().iter().map(|found| format!("{name}.{}", found.replica.slot)).collect();
            slots.dedup();
            if has_slot { slots } else { vec![name] }
        };
        answer.services.iter().flat_map(name).collect()
    };
    let query = |namespace: &Name| {
        if is_qualified { StatusQuery::all() } else { StatusQuery::namespace(namespace) }
    };
    status(query, names)
}

/// The kind precedes the name as a word of its own, or with a slash as in `node/host-1`.
fn objects_of_kind(typed: &OsStr) -> Vec<String> {
    let text = typed.to_string_lossy();
    let prefix =
        text.split_once('/').and_then(|(kind, name)| Some((Kind::from_str(kind, false).ok()?, kind, name)));
    if let Some((kind, word, name)) = prefix {
        return names_of_kind(kind, OsStr::new(name))
            .into_iter()
            .map(|name| format!("{word}/{name}"))
            .collect();
    }
    let words = line();
    // The program, the command, and the kind: options before them are rare.
    names_of_kind(words.get(2..).and_then(leading_kind).unwrap_or(Kind::Services), typed)
}

fn names_of_kind(kind: Kind, typed: &OsStr) -> Vec<String> {
    let value_set = match kind {
        Kind::Configs => model::ValueSetKind::Config,
        Kind::Secrets => model::ValueSetKind::Secret,
        Kind::Nodes => return status(|_| StatusQuery::nodes(), node_names),
        Kind::Namespaces => return all_namespaces(),
        Kind::Volumes => return all_volumes(),
        Kind::All
        | Kind::Services
        | Kind::Jobs
        | Kind::Runs
        | Kind::Replicas
        | Kind::Routes
        | Kind::Revisions
        | Kind::Events => {
            return services_and_replicas(typed);
        }
    };
    ask(|mut client, global| async move {
        let answer = value_sets::list(&mut client, value_set, Some(&global.namespace)).await?;
        let sets = answer.sets.iter().filter_map(|found| value_sets::set(found).ok());
        Ok(sets.map(|set| set.key.name.to_string()).collect())
    })
}

fn all_namespaces() -> Vec<String> {
    ask(|mut client, _| async move {
        let known = namespaces::list(&mut client, None).await?.found;
        Ok(known.into_iter().map(|found| found.name).collect())
    })
}

fn all_volumes() -> Vec<String> {
    ask(|mut client, global| async move {
        let found = client::volumes::list(&mut client, Some(&global.namespace)).await?.volumes;
        Ok(found.iter().map(|found| format!("{}.{}", found.volume.key.name, found.volume.key.slot)).collect())
    })
}
