//! Assembles the manifest of one workload from the translations of its parts.

use model::{Name, ValueSetKind};
use serde_json::json;

use super::aliases::Aliases;
use super::draft::Draft;
use super::environment::Environment;
use super::field::Field;
use super::hooks::{self, Steps};
use super::images::Images;
use super::ports::{self, Published};
use super::storage::Storage;
use super::traefik::Traefik;
use super::value_sets::ValueSets;
use super::workloads::{Mode, Workload, changes_network};
use super::{
    Context, container, docker_socket, extension, health, labels, lifecycle, mounts, names, networks,
    other_proxies, routes,
};

/// The decisions that concern several workloads.
pub(super) struct Assembler<'a> {
    context: &'a Context<'a>,
    pub(super) storage: Storage<'a>,
    pub(super) images: Images<'a>,
    pub(super) sets: ValueSets,
    /// See [`crate::Translation::restarted_unasked`].
    pub(super) restarted_unasked: Vec<Name>,
    pub(super) published: Published<'a>,
    aliases: Aliases<'a>,
    pub(super) traefik: Traefik<'a>,
    unpruned: Field<'a>,
}

/// One service of the project as a container.
struct Member<'a> {
    container: Draft<'a>,
    steps: Steps<'a>,
    /// The time that its health check allows for a start.
    start_limit_ms: Option<u64>,
}

impl<'a> Assembler<'a> {
    /// `unpruned` also has the services that are left out, whose labels can define middlewares.
    pub(super) fn new(context: &'a Context<'a>, unpruned: Field<'a>) -> Assembler<'a> {
        let mut sets = ValueSets::new(context.namespace.clone());
        for (key, kind) in [("secrets", ValueSetKind::Secret), ("configs", ValueSetKind::Config)] {
            context
                .root
                .map(key)
                .for_each(|definition| drop(mounts::defined_name(&mut sets, kind, definition)));
        }
        let (storage, images) = (Storage::plan(context), Images::of(context));
        Assembler {
            context,
            storage,
            images,
            sets,
            restarted_unasked: Vec::new(),
            published: Published::of(context.root),
            aliases: Aliases::default(),
            traefik: Traefik::of(context, unpruned),
            unpruned,
        }
    }

    /// Returns the manifests of all workloads.
    pub(super) fn documents(&mut self) -> Vec<Draft<'a>> {
        let workloads = &self.context.workloads.all;
        let mut specs: Vec<Draft<'a>> = workloads.iter().map(|workload| self.spec(workload)).collect();
        routes::declare_login_ports(workloads, &mut specs);
        routes::warn_about_taken_ports(workloads, &specs);
        self.published.report_chosen();

        let restarted = workloads
            .iter()
            .zip(&specs)
            .filter(|(workload, spec)| lifecycle::is_restarted_unasked(workload.owner, spec));
        self.restarted_unasked = restarted.map(|(workload, _)| workload.name.clone()).collect();
        let document = |(workload, spec): (&Workload<'a>, Draft<'a>)| {
            let kind = if workload.mode == Mode::Job { "Job" } else { "Service" };
            let head = json!({ "apiVersion": "wharf/v1", "kind": kind, "metadata": { "name": workload.name.as_str() } });
            let mut document = Draft::of(head, workload.owner);
            workload.members().for_each(|member| labels::translate(member, &mut document));
            lifecycle::restarts_with(workload, &self.context.workloads, &mut document);
            document.put(vec!["spec".to_owned()], spec);
            document
        };
        workloads.iter().zip(specs.drain(..)).map(document).collect()
    }

    fn spec(&mut self, workload: &Workload<'a>) -> Draft<'a> {
        let (context, owner) = (self.context, workload.owner);
        let (mut spec, start_limit_ms) = self.containers(workload);
        self.images.set_policy(workload, &mut spec);
        ports::translate(context, workload, &mut self.published, &mut spec);
        networks::settings(context, workload, &mut spec);
        workload.members().for_each(|member| container::socketcall(member, &mut spec));
        lifecycle::translate(workload, context.is_stack, &mut spec);
        lifecycle::dependencies(&context.workloads.dependencies(workload), &mut spec);
        if workload.mode != Mode::Job {
            // Under Docker, health has no effect on traffic. The check may also be one of the image.
            spec.set("serveUnready", true, owner);
            spec.set("containerFiles", "keep", owner);

            self.aliases.translate(context, workload, &mut spec);
            self.traefik.translate(context, workload, &mut self.sets, &mut spec);
            lifecycle::update(workload, start_limit_ms, &mut spec);
            lifecycle::fail_fast(context, workload, &mut spec);
        }
        lifecycle::end_restarts(context, workload, &mut spec);
        // Overlapping runs need two replicas in a slot, and scheduled jobs have no model under Docker.
        let has_setting = |key: &&str| owner.get(&format!("x-wharf.{key}")).is_some();
        if workload.mode == Mode::Job && !["overlap", "schedule", "trigger"].iter().any(has_setting) {
            spec.set("imageVolumes", "keep", owner);
        }
        extension::inherit_failover(context.root, &mut spec);
        extension::inherit_logs(context.root, &mut spec);
        extension::merge(owner, &mut spec);
        if workload.mode != Mode::Job {
            for (volume, field) in workload.members().flat_map(|it| self.storage.with_downgrades(it.key)) {
                match field.boolean() {
                    Some(true) => spec.add("update.allowDowngrade", volume.as_str(), field),
                    Some(false) => spec.add("update.forbidDowngrade", volume.as_str(), field),
                    None => {}
                }
            }
        }
        if spec.list("dependsOn").is_empty() {
            spec.remove(&["dependsOnStart".to_owned()]);
            spec.remove(&["dependsOnOptional".to_owned()]);
        }
        routes::apply_settings(workload, &mut spec);
        other_proxies::report(self.unpruned, workload, &spec);
        routes::complete(workload, &mut spec);
        mounts::declare_pages(context, &mut self.sets, &mut spec);
        lifecycle::spare_worker(context, workload, &mut spec);
        lifecycle::keep_stated_order(workload, &mut spec);
        lifecycle::warn_about_gap(workload, &spec);
        if !context.is_stack && !workload.needs_several_nodes() && !workload.has_members() {
            mounts::share_with_later_replicas(&self.storage, owner, &mut spec);
        }
        networks::allow_callers(context, workload, &mut spec);
        spec
    }

    /// Returns a spec with all containers, and the longest time that their health checks allow for a start.
    fn containers(&mut self, workload: &Workload<'a>) -> (Draft<'a>, Option<u64>) {
        let (main, sidecars) = start_order(workload);
        let Member { container: mut spec, steps, mut start_limit_ms } = self.member(workload, main);
        let mut all_steps = Vec::new();
        let mut timings = vec![("main".to_owned(), main)];
        let mut taken = vec![names::label_or_unnamed("main")];
        let mut named = |wanted: &str, mut container: Draft<'a>| {
            let name: Name = names::unique(wanted, |name| taken.contains(name));
            container.set("name", name.as_str(), workload.owner);
            taken.push(name);
            container
        };
        for service in sidecars {
            let mut member = self.member(workload, service);
            lifecycle::restart_sidecar(workload, service, &mut member.container, &mut spec);
            start_limit_ms = start_limit_ms.max(member.start_limit_ms);
            all_steps.push(member.steps);
            let sidecar = named(service.key, member.container);
            timings.extend(sidecar.get("name").as_str().map(|name| (name.to_owned(), service)));
            spec.push("sidecars", sidecar);
        }
        for (name, service) in timings.into_iter().filter(|_| workload.mode != Mode::Job) {
            if let Some(timing) = health::timing(service) {
                spec.put(vec!["checkTiming".to_owned(), name], timing);
            }
        }
        for steps in all_steps.into_iter().chain([steps]) {
            match steps {
                Steps::PreDeploy(commands) => {
                    commands.into_iter().for_each(|command| spec.push("preDeploy", command))
                }
                Steps::InitContainers(all) => {
                    all.into_iter().for_each(|init| spec.push("initContainers", named("pre-start", init)))
                }
            }
        }
        (spec, start_limit_ms)
    }

    fn member(&mut self, workload: &Workload<'a>, service: Field<'a>) -> Member<'a> {
        if let Some(field) = service.flag("use_api_socket") {
            docker_socket::refuse(service, field);
        }
        let mut environment = Environment::new(service, &mut self.sets);
        let mut container = container::base(service, &mut environment);
        self.images.set_image(service, &mut container);
        mounts::translate(self.context, &self.storage, &mut self.sets, service, &mut container);
        let steps = hooks::translate(service, workload, &mut environment, &mut container);
        container::command(service, &mut environment, &mut container);
        hooks::add_to(service, &mut environment, &mut container);
        let mut start_limit_ms = None;
        if workload.mode != Mode::Job {
            start_limit_ms = health::translate(service, &mut environment, &mut container);
        } else if let Some(check) = service.get("healthcheck").filter(|check| check.flag("disable").is_none())
        {
            check.warn_at_key("the check is not run: the exit code decides the result of a job", "");
        }
        if service.key != workload.owner.key {
            extension::merge(service, &mut container);
        }
        environment.finish(&mut self.sets);
        Member { container, steps, start_limit_ms }
    }
}

/// Returns the main container and the sidecars, which start before it.
///
/// The owner of the network is the main container, unless it changes the network, as a VPN client does. It then has to
/// start first, or the traffic of the others would bypass it.
fn start_order<'a>(workload: &Workload<'a>) -> (Field<'a>, Vec<Field<'a>>) {
    let owner = workload.owner;
    let mut sidecars: Vec<Field<'a>> = workload.members().collect();
    let last = sidecars.iter().rposition(|member| lifecycle::stated_policy(*member) != Some("never"));
    let main = sidecars.remove(last.filter(|_| changes_network(owner)).unwrap_or(0));
    for member in &workload.attached {
        let role = if member.key == main.key { "the main container" } else { "a sidecar" };
        member.get("network_mode").unwrap_or(*member).warn(
            format!("`{}` is {role} of the service `{}`", member.key, workload.name),
            format!(
                "both are replaced together, with the `stop_grace_period`, `pull_policy` and `deploy` of \
                `{}`",
                owner.key
            ),
        );
    }
    (main, sidecars)
}
