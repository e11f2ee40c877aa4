//! Sequences of applies against a cluster in memory: which objects get which owner, and which are pruned.

use model::{Declaration, Name, ObjectKey, Rollout, RolloutPhase, Service, ServiceDeclaration};

use super::{
    application::{ANNOTATION, Application, Ownership, keep_owners},
    inventory::{Inventory, KnownSet},
    prune::Pruning,
};

/// Reads words such as `web`, `web>db` (dependsOn), `web+c` (uses a config), `prod/web`, `config:c` and `secret:s`.
/// `exported:web` has the annotation, and `empty:s` is a secret without values. `namespace:n` declares a namespace.
fn manifests(words: &str) -> Vec<Declaration> {
    let document = |word: &str| {
        let (kind, word) = word.split_once(':').unwrap_or(("", word));
        if kind == "namespace" {
            return format!("{{apiVersion: wharf/v1, kind: Namespace, metadata: {{name: {word}}}}}\n");
        }
        let (namespace, word) = word.split_once('/').unwrap_or(("default", word));
        let (name, field) = match (word.split_once('>'), word.split_once('+')) {
            (Some((name, other)), _) => (name, format!(", dependsOn: [{other}]")),
            (_, Some((name, set))) => (name, format!(", env: {{A: {{config: {set}, key: a}}}}")),
            _ => (word, String::new()),
        };
        let rest = match kind {
            "config" => "kind: Config, data: {a: b}".to_owned(),
            "secret" => "kind: Secret, data: {a: b}".to_owned(),
            "routed" => "kind: Service, spec: {image: a:1, ports: [{name: a, port: 80}], \
                         routes: [{host: a.test, basicAuth: {secret: staff}, tls: {secret: tls}}]}"
                .to_owned(),
            "empty" => "kind: Secret".to_owned(),
            _ => format!("kind: Service, spec: {{image: a:1{field}}}"),
        };
        let more =
            if kind == "exported" { format!(", annotations: {{{ANNOTATION}: a}}") } else { String::new() };
        format!(
            "{{apiVersion: wharf/v1, metadata: {{name: {name}, namespace: {namespace}{more}}}, {rest}}}\n"
        )
    };
    let text = words.split_whitespace().map(document).collect::<Vec<_>>().join("---\n");
    manifest::parse("a.yaml", &text).expect("manifests").objects
}

fn store(known: &mut Inventory, declaration: Declaration) {
    match declaration {
        Declaration::Service(ServiceDeclaration { key, labels, annotations, spec, .. }) => {
            let (generation, version, at, revision) =
                (Default::default(), Default::default(), Default::default(), model::RevisionNumber(1));
            let rollout = Rollout {
                generation,
                from: None,
                to: revision,
                started_at: at,
                progressed_at: at,
                available: 0,
                phase: RolloutPhase::Progressing,
                awaited_run: None,
                stage: None,
            };
            let service = Service {
                key: key.clone(),
                labels,
                annotations,
                spec: spec.into(),
                generation,
                version,
                created_at: at,
                revision,
                rollout,
                deleting_since: None,
                virtual_address: None,
                runs: Default::default(),
                maintenance: None,
                scaled: None,
                instruction: Default::default(),
                resumes: false,
                scripts: None,
                last_release: None,
                replaced_exposure: None,
                killed: None,
            };
            known.services.insert(key, service);
        }
        Declaration::ValueSet(mut set) => {
            known
                .sets
                .insert(set.key, KnownSet { owner: set.annotations.remove(ANNOTATION), users: Vec::new() });
        }
        Declaration::Namespace(_) => {}
    }
}

/// Runs commands such as `--prune @name web db`, and compares the names that the last one deletes. `--old` creates
/// objects without an owner, and `--volume` a volume in the namespace `default`.
#[track_caller]
fn check(commands: &[&str], expected: &str) {
    let (mut known, mut result) = (Inventory::default(), String::new());
    for command in commands {
        let (flags, words): (Vec<&str>, Vec<&str>) =
            command.split(' ').partition(|word| word.starts_with(['-', '@']));
        let named = flags.iter().find_map(|flag| Name::new(flag.strip_prefix('@')?).ok());
        let options =
            Ownership { prune: flags.contains(&"--prune"), application: named, ..Ownership::default() };
        if flags.contains(&"--volume") {
            known.with_volumes.insert(Name::new("default").expect("a name"));
        }
        let mut declared = manifests(&words.join(" "));
        let Ok(application) = Application::of(&declared, &known, &options) else {
            result = "refused".to_owned();
            continue;
        };
        let mut deleted = Pruning::of(&application, &declared, &known).deleted;
        deleted.retain(|_| options.prune);
        keep_owners(&mut declared, &known);
        if !flags.contains(&"--old") {
            application.record(&mut declared);
        }
        declared.into_iter().for_each(|declaration| store(&mut known, declaration));
        known.services.retain(|key, _| !deleted.contains(&ObjectKey::Service(key.clone())));
        known.sets.retain(|key, _| !deleted.contains(&ObjectKey::ValueSet(key.clone())));
        result = deleted.iter().map(ObjectKey::qualified_name).collect::<Vec<_>>().join(" ");
    }
    assert_eq!(result, expected, "{commands:?}");
}

#[test]
fn prunes_the_objects_that_earlier_applies_of_the_application_created() {
    check(&["web db config:c secret:s", "--prune web"], "db c s");
    check(&["web", "web db", "db", "--prune web"], "db");
    check(&["config:c config:d", "--prune config:c"], "d");
    check(&["@shop web", "--prune @shop api"], "web");
    check(&["web db", "exported:web exported:db", "--prune web"], "db");
}

#[test]
fn keeps_the_secrets_of_routes() {
    let first = "web secret:staff secret:tls secret:s";
    check(&[first, "--prune routed:web"], "s");
    check(&[first, "routed:web", "--prune web"], "s staff tls");
}

#[test]
fn never_prunes_other_applications_or_namespaces() {
    check(&["web", "api", "--prune web"], "");
    check(&["web", "api", "web api", "--prune web"], "");
    check(&["web config:c", "api config:c config:d", "--prune api config:c"], "d");
    check(&["web config:c", "api config:c", "--prune api"], "");
    check(&["web config:c", "config:c config:d", "--prune web config:c"], "");
    check(&["@a web config:c", "@b api config:c", "--prune @b api"], "");
    check(&["@shop web db", "--prune @shop prod/web"], "");
    check(&["@a web", "exported:api", "--prune exported:api"], "");
    check(&["exported:web exported:api", "--prune web"], "");
}

#[test]
fn refuses_ambiguous_ownership_until_the_application_is_named() {
    check(&["web db", "api", "--prune web api"], "refused");
    check(&["web config:c", "--prune api config:c"], "refused");
    check(&["web config:c", "--prune config:c"], "refused");
    check(&["@a web db", "api config:c", "--prune @a web api config:c"], "db");
    check(&["web", "api config:c", "@a web api config:c", "--prune web"], "api c");
}

#[test]
fn adopts_existing_objects_only_with_an_option() {
    check(&["--old web db", "web db", "--prune web"], "");
    check(&["--old web db secret:s", "--prune web db secret:s", "--prune web"], "db");
    check(&["--old web secret:s empty:e", "@a web secret:s empty:e", "--prune web"], "s");
}

#[test]
fn keeps_objects_that_remaining_services_need() {
    check(&["web>db db+c config:c config:d", "--prune web>db"], "d");
    check(&["web>db db+c config:c", "--prune web"], "db c");
    check(&["web db config:c", "other+c", "--prune web"], "db");
}

#[test]
fn prunes_only_in_the_namespaces_of_the_declared_services() {
    check(&["@shop prod/web db", "--prune @shop web namespace:prod"], "db");
    check(&["@shop prod/web db", "--prune @shop web config:prod/c"], "db");
    check(&["@shop prod/web config:d", "--prune @shop config:c namespace:prod"], "d");
}

#[test]
fn keeps_secrets_of_which_the_cluster_may_have_the_only_copy() {
    check(&["--volume web db secret:s config:c", "--prune web"], "db c");
    check(&["--volume prod/web secret:prod/s", "--prune prod/web"], "prod/s");
    check(&["web secret:s", "web empty:s", "--prune web"], "");
    check(&["@a web secret:s", "@b web empty:s", "--prune web"], "");
}

#[test]
fn a_new_service_with_the_route_of_another_gets_the_options_that_rename_it() {
    let (mut known, mut first) = (Inventory::default(), manifests("routed:web"));
    let application = Application::of(&first, &known, &Ownership::default()).expect("an application");
    application.record(&mut first);
    first.into_iter().for_each(|declaration| store(&mut known, declaration));
    let advice = |words| Application::rename_advice(&manifests(words), &known);
    let options = format!("`--prune --application {}`", application.name);
    assert!(advice("routed:site").is_some_and(|advice| advice.contains(&options)));
    assert_eq!(["site", "routed:prod/site", "routed:web"].map(advice), [None, None, None]);
    check(&["@a routed:web", "--prune @a routed:site"], "web");
}
