//! Runs the scripts of whole plans. `project` begins a story, and each command changes its cluster unless it is refused.

use std::path::PathBuf;

use deploy_planner::{
    Dependencies, Input, Message, Options, Plan, Purpose, Question, Reason, Refusal, Release, Step, Up,
    commits::{Protected, Relation, Running},
    folders,
    new_volumes::{self, Resolved},
    removal, running_mounts,
    services::Dialect,
};
use model::{Commit, CopyId, CopyKind, Mount, Name, Service, ServiceKey, Timestamp};

use crate::{scripts::check, world::World};

fn run(script: &str) {
    let mut world = World::default();
    check(script, |line| {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        let words = Vec::from_iter(rest.split_whitespace());
        match verb {
            "project" | "edit" => {
                if verb == "project" {
                    world = World { folder: "/srv/shop".into(), ..World::default() };
                }
                let text = format!("{{name: shop, {rest}}}").replace("name: shop, name:", "name:");
                let text = text.replace("name: none, ", "");
                world.files.insert(world.folder.join("compose.yaml"), Some(text));
            }
            "given" => rest.split(", ").for_each(|fact| state(&mut world, fact)),
            "down" => return down(&mut world, &words),
            _ => return deploy(&mut world, verb, &words),
        }
        Vec::new()
    });
}

fn state(world: &mut World, fact: &str) {
    let path = |name: &str| world.folder.join(name);
    let commit = |id: &str| Some(Commit { id: id.to_owned(), at: Timestamp(5), subject: String::new() });
    match Vec::from_iter(fact.split(' '))[..] {
        ["file", name, ref text @ ..] => drop(world.files.insert(path(name), Some(text.join(" ")))),
        ["env", name, ref lines @ ..] => drop(world.files.insert(path(name), Some(lines.join("\n")))),
        [source @ ("shell" | "--set"), ref variables @ ..] => {
            let pairs = variables.iter().filter_map(|variable| variable.split_once('='));
            world.shell = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            world.set = world.shell.keys().filter(|_| source == "--set").cloned().collect();
        }
        ["large", name] => drop(world.files.insert(path(name), Some("x".repeat(2 << 20)))),
        ["no", name] => {
            let gone = path(name);
            world.files.retain(|own, _| !own.starts_with(&gone));
        }
        ["checkout", folder] => {
            let copy =
                |own: &PathBuf| Some(PathBuf::from(folder).join(own.strip_prefix(&world.folder).ok()?));
            let copies =
                Vec::from_iter(world.files.iter().filter_map(|(own, text)| Some((copy(own)?, text.clone()))));
            world.files.extend(copies);
            world.folder = folder.into();
        }
        ["owner", id] => world.owner = (id.parse().unwrap(), id.parse().unwrap()),
        ["remote", url] => world.remote = Some(url.to_owned()),
        ["ignored", name] => world.ignored.push(name.to_owned()),
        ["edited", name] => world.edited.push(path(name)),
        ["host", name] => world.node = Name::new(name).ok(),
        ["dev"] => world.is_development = true,
        ["laptop"] => world.node = None,
        ["WHARF_NAMESPACE", name] => world.environment = Name::new(name).ok(),
        ["context", name] => world.context = Some(name.to_owned()),
        ["docker", state] => world.docker = vec![state.to_owned()],
        ["running", relation] => {
            let relation = match relation {
                "newer" => Relation::Descendant,
                "older" => Relation::Ancestor,
                _ => Relation::BeyondClone,
            };
            let (at, now) = (Some(Timestamp(5)), Timestamp(9));
            world.commit = commit("aaa111");
            world.running_commit = Some(Running { id: "bbb222".to_owned(), relation, at, now });
        }
        ["exited"] => world.deployed.services.iter_mut().for_each(|found| found.has_exited = true),
        ["spread"] => world.deployed.services[0].nodes = [model::NodeId(1), model::NodeId(2)].into(),
        ["converted"] => world
            .deployed
            .volumes
            .iter_mut()
            .for_each(|it| it.volume.current.id = CopyId::new(CopyKind::Directory, 1)),
        ["users", secret] => {
            world.deployed.services[0].service.spec.routes[0].guards.basic_auth = Name::new(secret).ok();
        }
        ["image-volume", target] => {
            let mount = Mount::of_volume(model::volume_names::anonymous("db", target), target.to_owned());
            world.deployed.services[0].service.spec.template.main.mounts.push(mount);
        }
        _ => panic!("{fact:?} is no fact"),
    }
}

fn key(input: &Input, name: &str) -> ServiceKey {
    ServiceKey { namespace: input.namespace.clone(), name: Name::new(name).unwrap() }
}

fn options(input: &Input, verb: &str, words: &[&str]) -> Options {
    let (mut options, mut up) = (Options::default(), Up::default());
    for word in words {
        match word.split_once('=').unwrap_or((word, "")) {
            ("--dry-run", _) => options.is_dry_run = true,
            ("--change-mounts", _) => options.change_mounts = true,
            ("--take-over", _) => options.take_over = true,
            ("--remove-orphans", _) => options.prune = true,
            ("--atomic", _) => options.atomic = true,
            ("--refuse-older", _) => options.refuse_older = true,
            ("--force-recreate", _) => up.treatment.force_recreate = true,
            ("--no-recreate", _) => up.treatment.no_recreate = true,
            ("--no-start", _) => up.treatment.no_start = true,
            ("-V", _) => up.treatment.renew_anon_volumes = true,
            ("--timeout", _) => up.treatment.stop_timeout = Some(model::Millis::from_secs(1)),
            ("--no-deps", _) => up.no_deps = true,
            ("--move-data", _) => up.move_data = true,
            ("--scale", name) => up.scale.push((key(input, name), 3)),
            ("--abort-on-container-exit", _) => up.aborts = true,
            ("attached", _) => up.is_attached = true,
            ("terminal", _) => up.offers_data = true,
            (name, _) => up.named.push(key(input, name)),
        }
    }
    options.build = verb != "compose-up";
    up.treatment.dialect = if options.build { Dialect::Wharf } else { Dialect::Compose };
    options.purpose = match verb {
        "apply" | "build" => Purpose::Apply,
        "run" => Purpose::Run,
        "up" | "compose-up" => Purpose::Up(up),
        _ => panic!("{verb:?} is no command"),
    };
    options
}

fn deploy(world: &mut World, verb: &str, words: &[&str]) -> Vec<String> {
    let whole = match world.load() {
        Ok(whole) => whole,
        Err(errors) => {
            return errors.problems().iter().map(|it| format!("invalid: {}", it.message)).collect();
        }
    };
    let options = options(&whole, verb, words);
    let named = Vec::from_iter(
        words.iter().filter(|it| !it.starts_with('-') && !["attached", "terminal"].contains(it)),
    );
    let named = Vec::from_iter(named.into_iter().map(|name| key(&whole, name)));
    let input =
        match whole.only(&named, Dependencies::included_if(!words.contains(&"--no-deps") && verb != "run")) {
            Ok(input) => input,
            Err(refusal) => return refused(refusal),
        };
    if verb == "build" {
        return input
            .check(deploy_planner::Needs::Images)
            .map_or_else(refused, |()| vec!["build".to_owned()]);
    }
    let facts = world.facts(&input, &options);
    let offer = folders::offer(&input, &facts).filter(|_| options.up().is_some_and(|up| up.offers_data));
    let mut lines =
        Vec::from_iter(offer.map(|(question, _)| format!("offer: {}", question.replace('\n', " "))));
    let Some((decision, last)) = accept(deploy_planner::plan(&input, &facts, &options), &mut lines) else {
        return lines;
    };
    lines.extend(decision.questions.into_iter().flat_map(asked));
    let mut release = decision.release;
    lines.extend(release.give_files(&facts.local, |_| false).into_iter().map(told));
    let templates = release.declared.manifests.services().filter_map(|it| {
        Some((&it.key, &*facts.deployed.service(&it.key)?.spec.template, &*it.spec.template))
    });
    if let Err(refusal) = release.check_values(templates, &world.changed_values(&release)) {
        return [lines, refused(refusal)].concat();
    }
    if let Err(refusal) = release.check_ports(|key| key.namespace.as_str() == "guarded") {
        return [lines, refused(refusal)].concat();
    }
    // These servers know no `VOLUME` of an image.
    let services = release.declared.manifests.services();
    let resolved =
        services.filter_map(|it| Some((it, &*facts.deployed.service(&it.key)?.spec.template, &it.spec)));
    if let Err(refusal) = release.check_resolved(resolved) {
        return [lines, refused(refusal)].concat();
    }
    if let Err(refusal) = check_new_volumes(&input, &release) {
        return [lines, refused(refusal)].concat();
    }
    let names = |keys: &mut dyn Iterator<Item = &ServiceKey>| {
        Vec::from_iter(keys.map(|it| it.name.as_str())).join(" ")
    };
    let steps = decision.steps.iter().map(|step| match step {
        Step::Check => "check".to_owned(),
        Step::Import(import) => format!("import ({:?}, or else: {})", import.question, import.danger),
        Step::PushImages(_) => "push".to_owned(),
        Step::MoveData { moves, users } => format!("move {} of {}", moves[0].from, names(&mut users.iter())),
        Step::Renew(keys) => format!("renew {}", names(&mut keys.iter())),
        Step::Apply => {
            format!("apply {}", names(&mut release.declared.manifests.services().map(|it| &it.key)))
        }
        Step::DeleteOrphans(keys) => format!("delete {}", names(&mut keys.iter())),
        Step::CompareImages(_) => "compare images".to_owned(),
        Step::Start { services, .. } => format!("start {}", names(&mut services.keys())),
    });
    lines.push(Vec::from_iter(steps).join(", "));
    if options.up().is_some_and(|up| up.aborts) {
        let policies = release
            .declared
            .manifests
            .services()
            .map(|it| format!("{} restarts {:?}", it.key.name, it.spec.template.restart.when));
        lines.extend(policies);
    }
    lines.extend(last.iter().map(|warning| format!("last warning: {warning}")));
    if let Some((own, running)) = facts.commit.zip(facts.running_commit) {
        let protected = if options.refuse_older { Protected::Newer } else { Protected::None };
        lines.extend(running.warning(&own, protected).unwrap().map(|text| format!("at the apply: {text}")));
    }
    if !options.is_dry_run && verb != "run" {
        world.apply(&release);
    }
    lines
}

fn check_new_volumes(input: &Input, release: &Release) -> Result<(), Refusal> {
    let before = &release.before;
    let declared = release.declared.manifests.services().map(|it| Resolved {
        key: &it.key,
        running: before.service(&it.key).map(|found| &*found.spec.template),
        spec: &it.spec,
    });
    let orphans = input.projects.iter().flat_map(|project| before.orphans(project));
    let pruned = Vec::from_iter(orphans.filter(|_| release.prune).map(|it| (&it.key, &*it.spec.template)));
    let switches = new_volumes::switches(&Vec::from_iter(declared), &pruned).into_iter();
    let losses = switches.filter_map(|switch| switch.loss(|name| before.has_volume(&input.namespace, name)));
    running_mounts::refuse(&Vec::from_iter(losses.filter(|_| release.keeps_mounts)))
}

fn down(world: &mut World, words: &[&str]) -> Vec<String> {
    let (input, mut options, mut lines) = (world.load().unwrap(), removal::Options::default(), Vec::new());
    for word in words {
        match *word {
            "-v" => options.volumes = true,
            "--rmi" => options.rmi = Some(removal::Images::All),
            "-p" => {}
            name => options.named.push(key(&input, name)),
        }
    }
    let facts = world.facts(&input, &Options::default());
    let all: Vec<&Service> = facts.deployed.services.iter().map(|found| &found.service).collect();
    let plan = match words.contains(&"-p") {
        true => removal::plan_without_files(
            "shop",
            (&all, all.iter().map(|it| it.key.clone()).collect()),
            &facts.deployed,
            &options,
        ),
        false => removal::plan(&input, &facts, &options),
    };
    let Some((decision, _)) = accept(plan, &mut lines) else { return lines };
    lines.extend(decision.questions.into_iter().flat_map(asked));
    for step in decision.steps {
        match step {
            removal::Step::Objects { services, values } => {
                world.deployed.services.retain(|found| !services.contains(&found.service.key));
                lines.extend(services.iter().map(|key| format!("delete service {key}")));
                lines.extend(values.iter().map(|set| match set {
                    model::Declaration::ValueSet(set) if set.values.is_none() => format!("keep {}", set.key),
                    _ => format!("delete {}", set.key()),
                }));
            }
            removal::Step::Volumes(names) => {
                lines.extend(names.iter().map(|name| format!("delete volume {name}")))
            }
            removal::Step::Secrets(keys) => lines.extend(keys.iter().map(|key| format!("delete {key}"))),
            removal::Step::BuiltImage(name) | removal::Step::PulledImage(name) => {
                lines.push(format!("delete image {name}"))
            }
        }
    }
    world.count_users();
    lines
}

fn accept<T>(Plan { messages, decision }: Plan<T>, lines: &mut Vec<String>) -> Option<(T, Vec<String>)> {
    lines.extend(messages.first.into_iter().map(told));
    decision.map(|decision| (decision, messages.last)).map_err(|refusal| lines.extend(refused(refusal))).ok()
}

fn told(message: Message) -> String {
    match message {
        Message::Plain(text) => text,
        Message::Note(text) | Message::Notice(text) => format!("note: {text}"),
        Message::Warning(text) => format!("warning: {text}"),
    }
}

fn asked(question: Question) -> Vec<String> {
    match question {
        Question::Danger(text) => vec![format!("ask: {text}")],
        Question::Consent { question, otherwise } => {
            vec![format!("ask: {question} Otherwise: {}", otherwise.message)]
        }
    }
}

fn refused(Refusal { reason, message, causes, help }: Refusal) -> Vec<String> {
    let first = match reason {
        Reason::Other => vec![format!("refuse: {message}")],
        Reason::OlderCommit => vec![format!("refuse as superseded: {message}")],
        Reason::InvalidFiles(problems) => {
            problems.iter().map(|it| format!("invalid: {}", it.message)).collect()
        }
    };
    let causes = causes.into_iter().map(|cause| format!("  because: {cause}"));
    first.into_iter().chain(causes).chain(help.map(|help| format!("  help: {help}"))).collect()
}

#[test]
fn the_options_of_up_choose_its_steps() {
    run("up");
}

#[test]
fn other_projects_and_older_commits_are_noticed() {
    run("origins");
}

#[test]
fn deployed_values_change_only_if_the_new_ones_are_stated() {
    run("variables");
}

#[test]
fn published_databases_and_guarded_sites_need_stated_clients() {
    run("open-ports");
}

#[test]
fn mounts_keep_their_data() {
    run("mounts");
}

#[test]
fn projects_keep_their_home() {
    run("homes");
}

#[test]
fn local_data_is_named_or_imported() {
    run("local-data");
}

#[test]
fn deployed_routes_keep_their_hosts_and_users() {
    run("routes");
}

#[test]
fn errors_count_only_where_they_are_used() {
    run("faults");
}

#[test]
fn down_deletes_only_its_project() {
    run("down");
}
