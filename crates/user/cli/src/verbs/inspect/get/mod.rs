//! `wharf get`: lists the objects of one kind, or the services, jobs and replicas of a namespace.

mod kinds;
mod namespaces;
mod routes;
mod screen;
pub mod value_sets;

use std::time::{Duration, Instant};

use client::{
    Client,
    query::{self, StatusQuery},
    routes::{Routes, all_problems},
    status::{ClusterStatus, NodeView, ReplicaView, ServiceView},
    watch::StatusWatch,
};
use model::{JobSpec, Name, Trigger, ValueSetKind};

use super::events;
use crate::{
    args::{Events, Global, Kind, ListOptions, SelectedObjects, Selector, Volume, target::Target},
    exit::{Code, Failure},
    lookup,
    output::{clock::Clock, eprint, format::List, notices, print},
    verbs::data::volume,
};
use kinds::Lister;
use screen::Screen;

pub async fn run(
    client: &mut Client,
    global: &Global,
    kind: Kind,
    objects: SelectedObjects,
) -> Result<Code, Failure> {
    match kind {
        Kind::Configs => return value_sets::run(client, global, ValueSetKind::Config, objects).await,
        Kind::Secrets => return value_sets::run(client, global, ValueSetKind::Secret, objects).await,
        Kind::Namespaces => return namespaces::run(client, objects).await,
        Kind::Routes => return routes::run(client, global, objects).await,
        Kind::Volumes => {
            objects.check_is_plain("volumes")?;
            if !objects.names.is_empty() || !objects.selector.labels.is_empty() {
                let failure = Failure::new("`wharf get volumes` lists all volumes of a namespace");
                return Err(failure.help("use `wharf volume describe NAME`"));
            }
            let (all_namespaces, list) = (objects.all_namespaces, objects.list);
            return volume::run(global, Volume::Ls { all_namespaces, list }).await;
        }
        Kind::Events => return events::run(client, global, Events::of(objects)?).await,
        Kind::All
        | Kind::Services
        | Kind::Jobs
        | Kind::Runs
        | Kind::Replicas
        | Kind::Nodes
        | Kind::Revisions => {}
    }
    let watches = objects.watch;
    let listing = Listing::new(client, global, kind, objects).await?;
    if watches {
        return watch(client, &listing).await;
    }
    let mut answer = query::status(client, listing.query.clone()).await?;
    listing.check_names(client, &answer).await?;
    let lists_services = matches!(listing.kind, Kind::All | Kind::Services);
    let mut routes = Routes::default();
    if lists_services && (listing.options.prints_tables() || listing.options.output().is_data()) {
        answer.services.retain(|found| listing.selector.matches(&found.service.labels));
        routes = lookup::add_routes(client, &mut answer).await;
    }
    eprint(&notices::text(&answer));
    let text = listing.render(&answer, &Clock::at(answer.now))?;
    print(&text)?;
    if listing.kind == Kind::Nodes && !listing.options.output().is_data() {
        let isolated =
            listing.nodes(&answer).into_iter().filter_map(|node| Some((node, node.isolated.as_ref()?)));
        isolated.for_each(|(node, reason)| {
            eprint(&client::text::lines([format!("{} has a network problem: {reason}", node.name())]))
        });
    }
    if lists_services && listing.options.prints_tables() {
        listing.services(&answer).for_each(|found| eprint(&notices::failed_revision(found)));
        eprint(&client::text::lines(all_problems(&routes)));
    }
    if text.is_empty() && !listing.options.output().is_data() {
        eprint(listing.nothing());
    }
    Ok(Code::Done)
}

/// The objects to list, and the output format.
struct Listing {
    kind: Kind,
    options: ListOptions,
    selector: Selector,
    targets: Vec<Target>,
    /// The names of the selected nodes; empty for all nodes.
    nodes: Vec<String>,
    namespace: Name,
    query: StatusQuery,
}

impl Listing {
    async fn new(
        client: &mut Client,
        global: &Global,
        kind: Kind,
        objects: SelectedObjects,
    ) -> Result<Listing, Failure> {
        let SelectedObjects { names, selector, all_namespaces, list: options, .. } = objects;
        let is_nodes = kind == Kind::Nodes;
        let named = if is_nodes { &[] } else { names.as_slice() };
        let targets = named.iter().map(|name| name.parse()).collect::<Result<Vec<Target>, String>>();
        let mut targets = targets.map_err(Failure::new)?;
        if kind != Kind::Replicas
            && let Some(target) = targets.iter().find(|target| target.slot.is_some())
        {
            let help =
                format!("use `wharf get replicas {}.{}`", target.service, target.slot.unwrap_or_default());
            return Err(Failure::new("a slot can be named only with `wharf get replicas`").help(help));
        }
        lookup::settle(client, global, &mut targets).await;
        let query = match (is_nodes, targets.is_empty(), all_namespaces) {
            (true, _, _) => StatusQuery::nodes(),
            (false, true, true) => StatusQuery::all(),
            (false, true, false) => StatusQuery::namespace(&global.namespace),
            (false, false, _) => {
                let keys: Vec<_> = targets.iter().map(|target| target.key(&global.namespace)).collect();
                StatusQuery::named(&keys)
            }
        };
        let without_kind = |name: &String| name.strip_prefix("node/").unwrap_or(name).to_owned();
        let nodes = if is_nodes { names.iter().map(without_kind).collect() } else { Vec::new() };
        let namespace = global.namespace.clone();
        Ok(Listing { kind, options, selector, targets, nodes, namespace, query })
    }

    /// Returns an error if a named object does not exist, with a suggestion.
    async fn check_names(&self, client: &mut Client, answer: &ClusterStatus) -> Result<(), Failure> {
        for name in &self.nodes {
            query::require_node(answer, name)?;
        }
        for target in &self.targets {
            let found = query::require_service(client, answer, &target.key(&self.namespace)).await?;
            let (key, mode) = (&found.service.key, &found.service.spec.mode);
            let (own, other) =
                if found.service.spec.is_job() { ("jobs", Kind::Services) } else { ("services", Kind::Jobs) };
            if self.kind == other {
                let failure = Failure::new(format!("{key} is a {}", mode.noun()));
                return Err(failure.help(format!("use `wharf get {own} {key}`")));
            }
            target.slot.map(|slot| query::require_slot(found, slot)).transpose()?;
        }
        Ok(())
    }

    /// Returns an empty text if there are no objects.
    fn render(&self, answer: &ClusterStatus, clock: &Clock) -> Result<String, Failure> {
        let mut lists = self.lists(answer, clock)?;
        if let [(_, list)] = lists.as_mut_slice() {
            // A single named service, job or node is an object, which can be applied again. Everything else is a list.
            let are_workloads = matches!(self.kind, Kind::Services | Kind::Jobs);
            if self.nodes.len() == 1 || are_workloads && self.targets.len() == 1 {
                list.json = list.json[0].take();
            }
            list.json = notices::wrap(answer, self.options.output(), list.json.take());
            return self.options.render(std::mem::take(list));
        }
        if self.options.output().is_data() {
            let json = lists.into_iter().map(|(kind, list)| (kind.to_owned(), list.json)).collect();
            let json = notices::wrap(answer, self.options.output(), json);
            return self.options.render(List { json, ..List::default() });
        }
        let texts = lists.into_iter().map(|(_, list)| self.options.render(list));
        let texts: Vec<String> = texts.collect::<Result<_, _>>()?;
        let gap = if self.options.prints_tables() { "\n" } else { "" };
        Ok(texts.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join(gap))
    }

    /// Returns the selected objects by the name of their kind.
    fn lists<'a>(&self, answer: &'a ClusterStatus, clock: &Clock) -> Result<Vec<(&str, List)>, Failure> {
        let (lister, mut lists) = (Lister(&self.options, clock), Vec::new());
        if matches!(self.kind, Kind::All | Kind::Services) {
            let services = self.services(answer).filter(|found| !found.service.spec.is_job());
            lists.push(("services", lister.services(services.collect())?));
        }
        if matches!(self.kind, Kind::All | Kind::Jobs) {
            // The data of `get all` can be applied again, which must not make the jobs of `wharf run` permanent.
            let is_export = self.kind == Kind::All && self.options.output().is_data();
            let is_listed = |job: &JobSpec| !is_export || job.trigger != Trigger::Attach;
            let jobs =
                self.services(answer).filter(|found| found.service.spec.mode.as_job().is_some_and(is_listed));
            lists.push(("jobs", lister.jobs(jobs.collect())?));
        }
        if self.kind == Kind::Runs {
            let of = |found: &'a ServiceView| found.service.runs.iter().map(move |run| (found, run));
            lists.push(("runs", lister.runs(self.services(answer).flat_map(of).collect())?));
        }
        if matches!(self.kind, Kind::All | Kind::Replicas) {
            lists.push(("replicas", lister.replicas(self.replicas(answer))?));
        }
        if self.kind == Kind::Nodes {
            lists.push(("nodes", lister.nodes(self.nodes(answer))?));
        }
        if self.kind == Kind::Revisions {
            let of = |found: &'a ServiceView| found.revisions.iter().map(move |revision| (found, revision));
            lists.push(("revisions", lister.revisions(self.services(answer).flat_map(of).collect())?));
        }
        Ok(lists)
    }

    /// Iterates over the selected services and jobs.
    fn services<'a>(&self, answer: &'a ClusterStatus) -> impl Iterator<Item = &'a ServiceView> {
        answer.services.iter().filter(|found| self.selector.matches(&found.service.labels))
    }

    fn replicas<'a>(&self, answer: &'a ClusterStatus) -> Vec<&'a ReplicaView> {
        let is_meant = |found: &&ReplicaView| {
            let replica = &found.replica;
            let meant = |target: &Target| {
                target.key(&self.namespace) == replica.service
                    && target.slot.is_none_or(|slot| slot == replica.slot.get())
            };
            self.targets.is_empty() || self.targets.iter().any(meant)
        };
        self.services(answer).flat_map(ServiceView::in_slots).filter(is_meant).collect()
    }

    fn nodes<'a>(&self, answer: &'a ClusterStatus) -> Vec<&'a NodeView> {
        let is_meant =
            |found: &&NodeView| self.nodes.is_empty() || self.nodes.iter().any(|name| name == found.name());
        let has_labels = |found: &&NodeView| self.selector.matches(&found.labels);
        answer.nodes.iter().filter(is_meant).filter(has_labels).collect()
    }

    fn nothing(&self) -> &'static str {
        match self.kind {
            _ if !self.selector.labels.is_empty() => "no objects with these labels\n",
            Kind::All | Kind::Services => {
                "no services in this namespace; create one with `wharf apply -f FILE`, or list all with -A\n"
            }
            Kind::Jobs => "no jobs in this namespace; see `wharf explain job`, or list all with -A\n",
            Kind::Runs if !self.targets.is_empty() => "no runs yet\n",
            Kind::Runs => "no runs in this namespace; list all with -A\n",
            Kind::Replicas => "no replicas in this namespace; list all with -A\n",
            Kind::Nodes => "no agent has registered yet\n",
            Kind::Revisions => "no revisions in this namespace; list all with -A\n",
            Kind::Configs
            | Kind::Secrets
            | Kind::Namespaces
            | Kind::Routes
            | Kind::Volumes
            | Kind::Events => "",
        }
    }
}

/// Prints the list after each change. On a terminal it is updated in place and ages advance.
async fn watch(client: &mut Client, listing: &Listing) -> Result<Code, Failure> {
    let mut watching = StatusWatch::new(client, &listing.query);
    let mut answer = watching.next().await?;
    listing.check_names(client, &answer).await?;
    eprint(&notices::text(&answer));
    let mut screen = Screen::new(&listing.options, listing.nothing());
    let pause = Duration::from_secs(if screen.is_live() { 1 } else { 3_600 });
    let mut heard = Instant::now();
    loop {
        screen.show(listing.render(&answer, &Clock::at(answer.now).later(heard.elapsed()))?)?;
        if let Ok(next) = tokio::time::timeout(pause, watching.next()).await {
            answer = next?;
            heard = Instant::now();
        }
    }
}
