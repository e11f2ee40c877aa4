//! The commands of the scripts that concern releases.
//!
//! ```text
//! release #1 c1 [atomic[-by-default]] [prune=old] [knows=7] of web say=1 + worker    applies commit c1 as a release
//! take-back #1 web [in=shop] [dry] [downgrade[=db]]    undoes the last release of a service
//! releases                  discards the output so far, and prints the releases and the services
//! verdicts                  the same with the judgement of each service that clients get
//! history                   the same with changes by hand, the settings that run, routes in handover, and volumes
//! taken-back                the same with only the failed releases that the overview mentions
//! ```

use manager::{Request, UndoOptions};
use model::{Atomic, Commit, Declaration, Millis, Release, ReleaseOptions, Timestamp};
use store::State;

use crate::{
    script::{Script, read_object},
    spec::key,
};

pub(crate) fn request(verb: &str, words: &[&str]) -> Option<Request> {
    Some(match (verb, words) {
        ("take-back", [service, options @ ..]) => {
            let mut service = key(service);
            if let Some(namespace) = options.iter().find_map(|word| word.strip_prefix("in=")) {
                service.namespace = namespace.parse().ok()?;
            }
            let named = options.iter().find_map(|word| word.strip_prefix("downgrade"));
            let services = named.iter().filter_map(|it| it.strip_prefix('=')).map(str::to_owned).collect();
            let downgrades = model::Downgrades { failed: named.is_some(), services };
            let options =
                UndoOptions { downgrades, is_dry_run: options.contains(&"dry"), ..Default::default() };
            Request::UndoRelease { service, options }
        }
        ("release", [commit, rest @ ..]) => {
            let (options, declared) = rest.split_at(rest.iter().position(|word| *word == "of")? + 1);
            let value = |name: &str| options.iter().find_map(|word| word.strip_prefix(name));
            let atomic = value("atomic").map(|kind| Atomic {
                timeout: if kind == "-by-default" { Atomic::NO_TIMEOUT } else { Millis::from_secs(60) },
                pruned_services: Vec::from_iter(value("prune=").map(key)),
                pruned_sets: Vec::new(),
            });
            let commit = Some(Commit { id: (*commit).to_owned(), at: Timestamp(0), subject: String::new() });
            let mut declarations = Vec::from_iter(declared.split(|word| *word == "+").map(read_object));
            for service in declarations.iter_mut().filter_map(Declaration::as_service_mut) {
                service.succeeds.extend(
                    value("prune=").filter(|_| !service.spec.routes.is_empty()).map(|it| key(it).name),
                );
            }
            Request::Release {
                declarations,
                options: ReleaseOptions { commit, atomic },
                newest_known: value("knows=").map(|number| number.parse().unwrap()),
            }
        }
        _ => return None,
    })
}

pub(crate) fn described(release: &Release) -> String {
    if let Some(change) = &release.by_hand {
        return format!("change {} is {}: {change}", release.number, release.status());
    }
    let commit = release.options.commit.as_ref().map_or("no commit", |commit| &commit.id);
    let line =
        format!("release {} of {commit} is {}: {}", release.number, release.state.as_str(), release.reason());
    line.trim_end_matches(": ").to_owned()
}

pub(crate) fn history(state: &State) -> Vec<String> {
    let entries = state.history().map(|entry| described(entry));
    let services = state.services().map(|service| {
        let template = &state.revision(&service.key, service.revision).unwrap().template;
        let is_current = |used: &model::ValueRef| {
            state.value_sets().get(&used.set(&service.key.namespace)).map(|set| set.content) == used.content
        };
        let values = template.value_refs().map(|used| {
            let set = state.value_sets().current(&used.set(&service.key.namespace)).unwrap();
            let texts = String::from_iter(set.values.values().map(|value| String::from_utf8_lossy(&value.0)));
            format!(", {} is {texts}{}", used.name, if is_current(used) { "" } else { " but not in use" })
        });
        let said = match template.main.env.get("SAY") {
            Some(model::EnvValue::Text(text)) => text.as_str(),
            _ => "",
        };
        let phase = service.rollout.phase.as_str();
        let (name, replicas) = (&service.key.name, service.spec.replicas);
        format!(
            "{name}@{} says {said:?} {replicas} times, {phase}{}",
            service.revision,
            String::from_iter(values)
        )
    });
    let handovers = state.handovers().iter().filter(|it| state.is_pending(it));
    let handovers = handovers.map(|it| {
        let from = state.service(&it.from).unwrap();
        let port = state.route_port(from, from.revision, &it.route);
        let port = port.map_or("no port".to_owned(), |port| format!("port {port}"));
        format!("{} serves {} for {} at {port}", it.from.name, it.route.name(), it.to.name)
    });
    let volumes = state.volumes().iter().map(|volume| format!("volume {}", volume.key));
    entries.chain(services).chain(handovers).chain(volumes).collect()
}

#[test]
fn a_busy_namespace_loses_only_its_own_oldest_releases() {
    let mut script = Script::new();
    for line in ["tick 30", "hello n1", "release #100 other of web in=blog", "obey", "tick 3"] {
        script.line(line, "setup");
    }
    for number in 1..=60 {
        script.line(&format!("release #{number} c{number} of web say={number}"), "releases");
    }
    script.line("releases", "list");
    let listed = script.cluster.printer.take();
    let has = ["other", "c10", "c11", "c60"].map(|commit| listed.contains(&format!("of {commit} is")));
    assert_eq!(has, [true, false, true, true], "{listed}");
}
