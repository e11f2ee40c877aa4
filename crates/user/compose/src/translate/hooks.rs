//! `post_start` and `pre_stop` as hooks, and `pre_start` as `preDeploy` commands or as init containers.
//!
//! `preDeploy` has the meaning that the specification gives a step by default: once for the service, before any new
//! replica. But it runs in an unchanged copy of the main container, with shared volumes only. If one step needs more, all steps
//! become init containers, which keeps their order. In both forms, the entrypoint of the image runs a step's command.

use serde_json::json;

use super::draft::Draft;
use super::environment::Environment;
use super::field::Field;
use super::workloads::{Mode, Workload};
use super::{container, mounts};

/// The steps of a service that run before its container.
pub(super) enum Steps<'a> {
    PreDeploy(Vec<Draft<'a>>),
    InitContainers(Vec<Draft<'a>>),
}

/// Translates the steps of a service. `container` is its container, still without command and probes.
pub(super) fn translate<'a>(
    service: Field<'a>,
    workload: &Workload<'a>,
    environment: &mut Environment<'a>,
    container: &mut Draft<'a>,
) -> Steps<'a> {
    let is_plain = |step: Field<'a>| {
        let overrides = ["image", "user", "privileged", "working_dir", "environment", "per_replica"];
        overrides.iter().all(|key| step.get(key).is_none_or(Field::is_blank))
            && step.list("command").next().is_some()
    };
    let fits = workload.mode != Mode::Job
        && workload.attached.is_empty()
        && mounts::of_container(container).all(|mount| mount.volume().is_none_or(|volume| volume.shared))
        && service.list("pre_start").all(is_plain);
    if fits {
        let command = |step| {
            Draft::of(
                json!({ "command": environment.command(Field::list(step, "command"), container), "keepEntrypoint": true }),
                step,
            )
        };
        return Steps::PreDeploy(service.list("pre_start").map(command).collect());
    }
    let init_container = |step: Field<'a>| {
        if step.flag("per_replica").is_none()
            && (workload.mode != Mode::Job || workload.has_several_replicas())
        {
            let help = "a step runs only once if the service has only shared volumes, and all steps have only a `command`";
            step.warn("the step runs before each replica, and not once for the service", help);
        }
        let mut init = container.clone();
        if let Some((field, image)) = step.word("image") {
            init.set("image", image, field);
            init.remove(&["user".to_owned()]);
        }
        container::process(step, environment, &mut init);
        let arguments = environment.command(step.list("command"), &mut init);
        if !arguments.is_empty() {
            init.set("args", arguments, step);
        }
        init
    };
    Steps::InitContainers(service.list("pre_start").map(init_container).collect())
}

/// Translates the hooks that run inside the container of a service.
pub(super) fn add_to<'a>(service: Field<'a>, environment: &mut Environment<'a>, container: &mut Draft<'a>) {
    for (key, path) in [("post_start", "postStart"), ("pre_stop", "preStop")] {
        for step in service.list(key) {
            let command = environment.command(step.list("command"), container);
            if command.is_empty() {
                step.warn("the hook is ignored, because it has no `command`", "");
                continue;
            }
            let mut hook = Draft::of(json!({ "command": command }), step);
            container::user_and_folder(step, &mut hook);
            for variable in step.map("environment").filter(|variable| !variable.node.is_null()) {
                hook.insert("env", variable.key, environment.word(variable, container), variable);
            }
            if let Some(field) = step.flag("privileged").filter(|_| service.flag("privileged").is_none()) {
                field.warn_at_key(
                    "the command has only the capabilities of its container",
                    "add those that it needs to `cap_add`",
                );
            }
            container.push(path, hook);
        }
    }
}
