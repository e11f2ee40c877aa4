//! The kinds of objects that `wharf get` lists. Each function sorts the objects, and returns them in all formats, with
//! names that other commands accept.

use client::{
    display,
    namespaces::NamespaceView,
    routes::{self, RouteView},
    status::{NodeView, ReplicaView, ServiceView},
    value_sets,
    views::{self, to_json},
};
use model::{Revision, Run, ValueSet};
use proto::v1;
use serde::Serialize;

use crate::{
    args::ListOptions,
    exit::Failure,
    output::{
        clock::Clock,
        format::List,
        runs,
        table::Table,
        tables::{self, Width},
    },
};

/// The options and the clock with which objects are listed.
pub(super) struct Lister<'a>(pub(super) &'a ListOptions, pub(super) &'a Clock);

impl Lister<'_> {
    pub(super) fn services(&self, found: Vec<&ServiceView>) -> Result<List, Failure> {
        let name = |found: &&ServiceView| format!("service/{}", found.service.key);
        self.list(found, name, |found| views::service(found), tables::services)
    }

    pub(super) fn jobs(&self, found: Vec<&ServiceView>) -> Result<List, Failure> {
        let name = |found: &&ServiceView| format!("job/{}", found.service.key);
        self.list(found, name, |found| views::job(found, self.1.now), runs::jobs)
    }

    pub(super) fn runs(&self, found: Vec<(&ServiceView, &Run)>) -> Result<List, Failure> {
        let name = |(of, run): &(&ServiceView, &Run)| format!("{} --run {}", of.service.key, run.number);
        self.list(found, name, |(of, run)| views::run(of, run), runs::runs)
    }

    pub(super) fn replicas(&self, found: Vec<&ReplicaView>) -> Result<List, Failure> {
        let name = |found: &&ReplicaView| display::slot_name(&found.replica);
        let mut list = self.list(found, name, |found| views::replica(found), tables::replicas)?;
        // While a replica is being replaced, its slot contains two.
        list.names.dedup();
        Ok(list)
    }

    pub(super) fn routes(&self, found: Vec<&RouteView>) -> Result<List, Failure> {
        self.list(found, |found| routes::name(&found.route), |found| views::route(found), tables::routes)
    }

    pub(super) fn nodes(&self, found: Vec<&NodeView>) -> Result<List, Failure> {
        self.list(found, |found| format!("node/{}", found.name()), |found| views::node(found), tables::nodes)
    }

    pub(super) fn revisions(&self, found: Vec<(&ServiceView, &Revision)>) -> Result<List, Failure> {
        let name =
            |(of, revision): &(&ServiceView, &Revision)| format!("{}@{}", of.service.key, revision.number);
        self.list(found, name, |(of, revision)| views::revision(of, revision), tables::revisions)
    }

    pub(super) fn namespaces(&self, found: Vec<NamespaceView>) -> Result<List, Failure> {
        let name = |found: &NamespaceView| format!("namespace/{}", found.name);
        self.list(found, name, views::namespace, tables::namespaces)
    }

    pub(super) fn value_sets(&self, found: &[v1::ValueSetStatus]) -> Result<List, Failure> {
        let decoded = found.iter().map(|found| Ok((value_sets::set(found)?, found)));
        let decoded = decoded.collect::<Result<_, Failure>>()?;
        let name =
            |(set, _): &(ValueSet, _)| format!("{}/{}", set.key.kind.as_str(), set.key.qualified_name());
        self.list(decoded, name, |(set, found)| views::value_set(set, found), tables::value_sets)
    }

    fn list<T, V: Serialize>(
        &self,
        mut objects: Vec<T>,
        name: impl Fn(&T) -> String,
        view: impl Fn(&T) -> V,
        table: impl Fn(&[T], &Clock, Width) -> Table,
    ) -> Result<List, Failure> {
        let Lister(options, clock) = self;
        options.sort(&mut objects, &view)?;
        Ok(List {
            names: objects.iter().map(name).collect(),
            json: objects.iter().map(view).map(to_json).collect(),
            table: table(&objects, clock, options.output().width()),
        })
    }
}
