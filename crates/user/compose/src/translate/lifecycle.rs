//! Replicas, restarts, updates and placement of a workload.

use std::collections::BTreeSet;

use model::{JobSpec, Traits};
use serde_json::Value as Json;

use model::{Node, Platform};

use super::draft::Draft;
use super::field::Field;
use super::mounts::{
    self,
    forms::{Form, Mount, OfNode},
};
use super::workloads::{Mode, Workload, Workloads};
use super::{Context, health};

/// The default of `healthyDeadline`, which is also the distance to that of `progressDeadline`.
const DEADLINE_MS: u64 = 300_000;
const HOUR_MS: u64 = 3_600_000;

/// The annotation with the dependencies that `compose restart` takes a service along with, separated by commas.
pub const RESTARTS_WITH: &str = "wharf/restarts-with";

/// Translates the keys that do not depend on the containers. `is_stack`: the file is for Swarm.
pub(super) fn translate<'a>(workload: &Workload<'a>, is_stack: bool, spec: &mut Draft<'a>) {
    let service = workload.owner;
    match (workload.mode, workload.replicas) {
        (Mode::Global, replicas) => {
            spec.set("mode", "global", service.get("deploy.mode").unwrap_or(service));
            if let Some((field, _)) = replicas {
                field.warn_at_key("the number is ignored: a global service has one replica on each node", "");
            }
        }
        // Docker keeps using `deploy.replicas`.
        (Mode::Replicated, _) if service.get("x-wharf.scale").is_some() => {}
        (Mode::Replicated, Some((field, count))) => spec.set("replicas", count, field),
        (Mode::Job, Some((field, 0))) => spec.set("trigger", "request", field),
        (Mode::Job, Some((field, count))) => spec.set("parallelism", count, field),
        (Mode::Replicated | Mode::Job, None) => {}
    }
    if let Some(field) = service.get("stop_grace_period")
        && let Some(grace) = field.milliseconds()
    {
        if grace > 24 * HOUR_MS {
            field
                .warn("the container is killed one day after its stop signal, the longest time in wharf", "");
        }
        spec.set("stopGrace", format!("{}ms", grace.min(24 * HOUR_MS)), field);
    }
    restart(workload, is_stack, spec);
    placement(workload, spec);
}

/// Without a policy, a server is restarted after failures. [`end_restarts`] completes that for other programs.
fn restart<'a>(workload: &Workload<'a>, is_stack: bool, spec: &mut Draft<'a>) {
    let service = workload.owner;
    let stated = service.word("deploy.restart_policy.condition").or(service.word("restart"));
    let has_swarm_default = is_stack || service.get("deploy.restart_policy").is_some();
    let (field, word) = stated.unwrap_or((service, if has_swarm_default { "any" } else { "" }));
    let (condition, attempts) =
        word.split_once(':').map_or((word, None), |(name, count)| (name, count.parse().ok()));
    let limit =
        service.get("deploy.restart_policy.max_attempts").and_then(|field| Some((field, field.integer()?)));
    let limit = limit.or(attempts.map(|count| (field, count))).filter(|(_, count)| *count > 0);
    let Some(policy) = policy(condition) else {
        return field
            .refuse(format!("`{word}` is no restart policy"), "write `always`, `on-failure` or `\"no\"`");
    };
    if workload.mode == Mode::Job {
        // The values of `.env` are secrets, and a migration has to run for a new database.
        if ["x-wharf.schedule", "x-wharf.trigger"].iter().all(|path| service.get(path).is_none()) {
            spec.set("followSecrets", true, service);
            spec.set("followDependencies", true, service);
        }
        let most = i64::from(JobSpec::MAX_RETRIES);
        if stated.is_some() && policy != "never" {
            spec.set("retries", limit.map_or(most, |(_, count)| count.min(most)), field);
        }
    } else {
        spec.set("restart.policy", policy, field);
        match limit.filter(|_| policy != "never" && service.get("x-wharf.restart.policy").is_none()) {
            Some((field, _)) if workload.mode == Mode::Global => {
                field.warn(
                    "the restarts of a global service have no limit; the pauses between them grow instead",
                    "",
                );
            }
            Some((field, count)) => spec.set("restart.limit", count.min(u32::MAX.into()), field),
            None => {}
        }
    }
    let span = |path: &str| {
        service.get(path).and_then(|field| Some((field, field.milliseconds()?.clamp(100, 24 * HOUR_MS))))
    };
    if let Some((field, delay)) = span("deploy.restart_policy.delay") {
        spec.set("restart.backoff.base", format!("{delay}ms"), field);
        spec.set("restart.backoff.max", format!("{delay}ms"), field);
    }
    if let Some((field, window)) = span("deploy.restart_policy.window") {
        spec.set("restart.backoff.resetAfter", format!("{window}ms"), field);
    }
}

fn policy(condition: &str) -> Option<&'static str> {
    match condition {
        "always" | "unless-stopped" | "any" => Some("always"),
        "on-failure" | "" => Some("on-failure"),
        "no" | "none" | "false" => Some("never"),
        _ => None,
    }
}

pub(super) fn stated_policy(service: Field<'_>) -> Option<&'static str> {
    policy(service.text_at("restart").unwrap_or_default().split(':').next()?)
}

/// Gives a sidecar its own restart policy. A script that waits for the health of the main container gets a startup
/// probe there, which is what sidecars can wait for.
pub(super) fn restart_sidecar<'a>(
    workload: &Workload<'a>,
    service: Field<'a>,
    sidecar: &mut Draft<'a>,
    main: &mut Draft<'a>,
) {
    let own = stated_policy(service)
        .filter(|_| service.key != workload.owner.key && sidecar.get("restart").is_null());
    match own {
        Some("never") => sidecar.set("restart", "once", service),
        Some(policy) if own != stated_policy(workload.owner) => {
            return sidecar.set("restart", policy, service);
        }
        Some(_) | None => return,
    }
    let awaits_health = service
        .map("depends_on")
        .any(|it| it.key == workload.owner.key && it.text_at("condition") == Some("service_healthy"));
    let mut probe = main.get("health.readiness").clone();
    if awaits_health && probe.is_object() && main.get("health.startup").is_null() {
        probe["failures"] = health::MAX_FAILURES.into();
        main.set("health.startup", probe, service);
    }
}

/// Leaves a program down after a crash, as Docker does, unless it is a server without a stated policy.
pub(super) fn end_restarts<'a>(context: &Context<'_>, workload: &Workload<'a>, spec: &mut Draft<'a>) {
    let service = workload.owner;
    if workload.mode != Mode::Replicated || service.get("x-wharf.restart.policy").is_some() {
        return;
    }
    let traits = traits(context, workload, spec);
    let follows_load = ["x-wharf.scale", "x-wharf.sleepAfter"].iter().any(|key| service.get(key).is_some());
    let is_server = traits.must_stay_up() || follows_load;
    let is_needed = traits.has_callers() || !spec.list("sidecars").is_empty();
    if spec.get("restart.policy") == "never" && is_server {
        // Unlike a script, it returns after a reboot, a drain or a rollback.
        spec.set("restart.policy", "on-failure", service);
        spec.set("restart.limit", 0, service);
    } else if spec.get("restart.policy") == "never" {
        spec.set("restart.policy", "once", service);
    } else if is_restarted_unasked(service, spec) && !is_server && !is_needed {
        spec.set("restart.policy", "if-listening", service);
    }
}

/// Keeps wharf from restarting an unhealthy worker, whose check may fail during a long job. Docker leaves it alone too,
/// unless Swarm or autoheal watches it.
pub(super) fn spare_worker<'a>(context: &Context<'_>, workload: &Workload<'a>, spec: &mut Draft<'a>) {
    let has_autoheal = |member: Field<'_>| {
        member
            .map("labels")
            .any(|it| it.key == "autoheal" && it.text().is_some_and(|text| text.eq_ignore_ascii_case("true")))
    };
    let is_watched = context.is_stack || workload.members().any(has_autoheal);
    let is_restarted = ["always", "on-failure"].iter().any(|policy| spec.get("restart.policy") == policy)
        && spec.get("restart.limit") != 0;
    if is_restarted
        && !is_watched
        && !traits(context, workload, spec).has_callers()
        && spec.get("repairs.restart").is_null()
    {
        spec.set("repairs.restart", "never", workload.owner);
    }
}

fn traits(context: &Context<'_>, workload: &Workload<'_>, spec: &Draft<'_>) -> Traits {
    Traits {
        has_port: has_port(workload, spec),
        has_check: spec.get("health").is_object() || workload.owner.get("x-wharf.health").is_some(),
        has_dependents: workload.members().any(|member| is_dependency(context, member)),
    }
}

/// See [`Traits::has_port`].
fn has_port(workload: &Workload<'_>, spec: &Draft<'_>) -> bool {
    ["ports", "routes"]
        .iter()
        .any(|key| !spec.list(key).is_empty() || workload.owner.get(&format!("x-wharf.{key}")).is_some())
}

/// Translates the entries of `depends_on`. A job is always awaited to its end, because that is what it is for.
pub(super) fn dependencies<'a>(entries: &[(Field<'a>, &Workload<'a>)], spec: &mut Draft<'a>) {
    for (entry, other) in entries {
        spec.add("dependsOn", other.name.as_str(), *entry);
        // Sidecars can name the same workload with other conditions.
        let mut same = entries.iter().filter(|(_, named)| named.name == other.name).map(|(entry, _)| entry);
        let mut conditions = same.clone().filter_map(|entry| entry.text_at("condition"));
        if other.mode != Mode::Job && conditions.all(|condition| condition == "service_started") {
            spec.add("dependsOnStart", other.name.as_str(), *entry);
        }
        if same.all(|entry| entry.flag("required").is_none()) {
            spec.add("dependsOnOptional", other.name.as_str(), *entry);
        }
    }
}

/// Records the entries of `depends_on` with `restart: true`, so that commands need no file to find them.
pub(super) fn restarts_with<'a>(
    workload: &Workload<'a>,
    workloads: &Workloads<'a>,
    document: &mut Draft<'a>,
) {
    let entries = workload.members().flat_map(|member| member.map("depends_on"));
    let others = entries
        .filter(|entry| entry.flag("restart").is_some())
        .filter_map(|entry| workloads.of_service(entry.key));
    let names: BTreeSet<&str> =
        others.filter(|other| other.name != workload.name).map(|other| other.name.as_str()).collect();
    if !names.is_empty() {
        document.insert(
            "metadata.annotations",
            RESTARTS_WITH,
            Vec::from_iter(names).join(","),
            workload.owner,
        );
    }
}

/// Reports the exits of a dependency, or of a service with `pre_start`, at once if Docker would not restart it.
pub(super) fn fail_fast<'a>(context: &Context<'_>, workload: &Workload<'a>, spec: &mut Draft<'a>) {
    let is_awaited = is_dependency(context, workload.owner) || !spec.list("initContainers").is_empty();
    if is_awaited && is_restarted_unasked(workload.owner, spec) {
        spec.set("update.failFast", true, workload.owner);
    }
}

fn is_dependency(context: &Context<'_>, service: Field<'_>) -> bool {
    let mut entries = context.root.map("services").flat_map(|other| other.map("depends_on"));
    entries.any(|entry| entry.key == service.key)
}

/// Whether a service may be restarted after failures although it has no restart policy.
pub(super) fn is_restarted_unasked(service: Field<'_>, spec: &Draft<'_>) -> bool {
    ["on-failure", "if-listening"].iter().any(|policy| spec.get("restart.policy") == policy)
        && ["restart", "deploy.restart_policy", "x-wharf.restart"]
            .iter()
            .all(|key| service.get(key).is_none())
}

/// Warns if updates interrupt a service with clients outside, because its single replica writes to a shared volume.
pub(super) fn warn_about_gap(workload: &Workload<'_>, spec: &Draft<'_>) {
    let service = workload.owner;
    let has_clients =
        !spec.list("routes").is_empty() || spec.list("ports").iter().any(|port| !port["publish"].is_null());
    let is_stated =
        service.get("deploy.update_config.order").or(service.get("x-wharf.update.order")).is_some();
    let mounts = Vec::from_iter(mounts::of_container(spec));
    let mut volumes = mounts.iter().filter_map(Mount::immediate_volume);
    let writes_shared =
        volumes.clone().any(|volume| !volume.read_only) && volumes.all(|volume| volume.shared);
    let is_single = workload.mode == Mode::Replicated && !workload.has_several_replicas();
    if has_clients && writes_shared && is_single && !is_stated {
        service.warn_at_key(
            "updates stop the old replica first, because it writes to a volume; requests wait or fail meanwhile",
            "if two replicas can use the files at once, as with uploads, add `deploy: { update_config: { order: start-first } }`",
        );
    }
}

fn placement<'a>(workload: &Workload<'a>, spec: &mut Draft<'a>) {
    const HELP: &str = "select nodes by `node.hostname == NAME`, `node.platform.arch == ARCH` or `node.labels.KEY == VALUE`; `wharf node label` sets labels";
    for (field, text) in workload.members().filter_map(|member| member.word("platform")) {
        match text.parse::<Platform>().or_else(|_| Platform::linux(text)) {
            _ if text == "linux" || text.is_empty() => {}
            Ok(platform) => spec.insert("placement.nodes", Node::ARCH_LABEL, platform.architecture(), field),
            Err(_) => field
                .warn("`platform` is ignored: wharf runs only Linux containers", "write it as `linux/arm64`"),
        }
    }
    let Some(rules) = workload.owner.get("deploy.placement") else { return };
    for (field, constraint) in rules.words("constraints") {
        let equal = constraint.split_once("==").map(|(attribute, value)| (attribute.trim(), value.trim()));
        match equal.map(|(attribute, value)| (node_label(attribute), attribute, value)) {
            Some((Some(label), _, value)) => spec.insert("placement.nodes", label, value, field),
            Some((None, "node.platform.arch", value)) if Platform::linux(value).is_ok() => {
                let platform = Platform::linux(value).unwrap_or_default();
                spec.insert("placement.nodes", Node::ARCH_LABEL, platform.architecture(), field);
            }
            Some((None, "node.platform.os" | "engine.labels.operatingsystem", "linux")) => {}
            _ if constraint.split_once("!=").is_some_and(|(key, _)| node_label(key.trim()).is_some()) => field.refuse(
                format!("wharf cannot apply `{constraint}`, so data and secrets could go to excluded nodes"),
                format!("{HELP}; or add `x-wharf: {{ ignore: [deploy.placement.constraints] }}` to the service"),
            ),
            _ => field.warn(format!("`{constraint}` is ignored: the replicas can run on other nodes too"), HELP),
        }
    }
    if workload.mode == Mode::Global {
        return;
    }
    for (index, preference) in rules.list("preferences").enumerate() {
        match preference.text_at("spread").and_then(node_label) {
            Some(label) if index == 0 => spec.set("placement.spread", label, preference),
            _ => preference
                .warn("the preference is ignored: replicas are spread over one label of the nodes", ""),
        }
    }
    if let Some(field) = rules.get("max_replicas_per_node") {
        match field.integer() {
            None | Some(0) => {}
            Some(1) => spec.set("placement.onePer", "node", field),
            Some(_) => field
                .warn("a node can get more replicas: they are spread evenly, and the only limit is 1", ""),
        }
    }
}

fn node_label(attribute: &str) -> Option<&str> {
    match attribute {
        "node.hostname" => Some("wharf/name"),
        _ => attribute.strip_prefix("node.labels."),
    }
}

/// Translates `update_config` of a service whose containers are complete. `start_limit_ms`: the time that its health
/// checks allow for a start.
pub(super) fn update<'a>(workload: &Workload<'a>, start_limit_ms: Option<u64>, spec: &mut Draft<'a>) {
    let service = workload.owner;
    let config = service.get("deploy.update_config");
    let origin = config.unwrap_or(service);
    let span = |key: &str| config?.get(key)?.milliseconds();
    // A shorter delay would only weaken the default.
    let min_ready = span("monitor").max(span("delay").filter(|ms| *ms > 1_000)).map(|ms| ms.min(HOUR_MS));
    let deadline = start_limit_ms.unwrap_or(0).clamp(DEADLINE_MS, 12 * HOUR_MS);
    if let Some(min_ready) = min_ready {
        spec.set("update.minReady", format!("{min_ready}ms"), origin);
    }
    if span("monitor").is_some() {
        spec.set("update.watch", "0s", origin);
    }
    spec.set("update.healthyDeadline", format!("{deadline}ms"), origin);
    let progress_deadline = deadline + DEADLINE_MS.max(2 * min_ready.unwrap_or(0));
    spec.set("update.progressDeadline", format!("{progress_deadline}ms"), origin);
    // Docker never ends a program because it starts slowly. The volumes of the image are not known here.
    spec.set("update.awaitUpgrades", true, origin);
    if let Some((field, action)) = config.and_then(|config| config.word("failure_action")) {
        spec.set("update.onFailure", action, field);
    }
    let order = order(workload, spec);
    // A single replica is updated alone in any case, and the default order of manifests decides which limit it can have.
    let is_parallel = order.is_some() || workload.has_several_replicas() || workload.mode == Mode::Global;
    let parallelism = config.and_then(|config| config.get("parallelism")).filter(|_| is_parallel);
    if let Some(order) = order {
        spec.set("update.order", order, service.get("deploy.update_config.order").unwrap_or(origin));
    }
    if let Some(field) = parallelism
        && let Some(count) = field.integer()
    {
        let path = if order == Some("stop-first") { "update.maxUnavailable" } else { "update.maxSurge" };
        spec.set(path, if count == 0 { Json::from("100%") } else { count.into() }, field);
    }
}

/// Lets a stated start-first also apply after containers have written to files of the project.
pub(super) fn keep_stated_order<'a>(workload: &Workload<'a>, spec: &mut Draft<'a>) {
    let is_open = spec.get("update.order") == "start-first" && spec.get("update.orderWithData").is_null();
    if is_open && mounts::of_replica(spec).iter().filter_map(Mount::volume).any(|volume| volume.on_write) {
        spec.set("update.orderWithData", "start-first", workload.owner);
    }
}

/// Returns the order of updates, or `None` for the default of manifests.
fn order<'a>(workload: &Workload<'a>, spec: &Draft<'a>) -> Option<&'a str> {
    let mounts = mounts::of_replica(spec);
    let any = |test: fn(&Form) -> bool| mounts.iter().any(|mount| test(&mount.form));
    let is_exclusive = mounts.iter().filter_map(Mount::immediate_volume).any(|volume| !volume.shared)
        || workload.network_mode() == Some("host");
    // A single replica with data may be a database, whose files allow one process only.
    let is_single_writer = !workload.has_several_replicas()
        && any(|form| matches!(form, Form::OfNode(OfNode::Nfs { read_only: false, .. })));
    let uses_host = any(|form| matches!(form, Form::OfNode(OfNode::HostPath { read_only: false, .. })))
        || spec.list("devices").iter().any(|device| device["path"].is_string());
    // Such a program may be a scheduler or a script, which must not run twice. Nobody waits for it meanwhile.
    let is_singleton = (workload.owner.get("container_name").is_some()
        || spec.get("restart.policy") == "never")
        && !has_port(workload, spec);
    // Only the start of an old replica brings back the files that a failed deploy has copied into a volume.
    let has_project_files = mounts.windows(2).any(|pair| {
        pair[0].has_files() && pair[1].immediate_volume().is_some() && pair[0].target == pair[1].target
    });
    match workload.owner.word("deploy.update_config.order") {
        Some((field, "start-first")) if is_exclusive => {
            field.warn(
                "the old replica stops first, because only one can have its volume or the node's ports",
                "",
            );
            Some("stop-first")
        }
        Some((_, stated)) => Some(stated),
        None if is_singleton || has_project_files || is_exclusive || is_single_writer || uses_host => {
            Some("stop-first")
        }
        None => None,
    }
}
