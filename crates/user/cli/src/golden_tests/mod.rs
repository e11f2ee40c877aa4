//! Golden tests of the output for users: tables, descriptions, plans, results of waiting and help texts.
//!
//! The input is the fixed cluster in [`fixtures`], the expected output is in `tests/golden`. To update the files, run
//! `UPDATE_EXPECT=1 cargo test -p cli` and review their diff.

mod callers;
pub(crate) mod fixtures;
mod jobs;
mod routes;
mod verdicts;

use model::ServiceDeclaration;
use std::path::Path;

use clap::CommandFactory;
use client::{
    status::{ClusterStatus, ReplicaView},
    views::{self, to_json},
};
use proto::v1;

use self::fixtures::{answer, clock};
use crate::{
    args::Args,
    output::{
        describe,
        plan::{self, Detail},
        table::Layout,
        tables::{self, Width},
    },
};

/// Compares a text, without colours, with the golden file of that name.
fn check(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(format!("{name}.txt"));
    let text = anstream::adapter::strip_str(text).to_string();
    expect_test::expect_file![path].assert_eq(&text);
}

fn replicas(answer: &ClusterStatus) -> Vec<&ReplicaView> {
    answer.services.iter().flat_map(|found| &found.replicas).collect()
}

#[test]
fn tables() {
    let answer = answer();
    let clock = clock();
    let nodes: Vec<_> = answer.nodes.iter().collect();
    let services: Vec<_> = answer.services.iter().collect();
    let web = services[0];
    let revisions: Vec<_> = web.revisions.iter().map(|revision| (web, revision)).collect();
    let image = v1::Image {
        reference: "wharf.local/hello:1".to_owned(),
        digest: format!("sha256:{}", "8c".repeat(32)),
        node: 1,
        node_name: "vm".to_owned(),
        size_bytes: 115_343_360,
        created_at_unix_ms: 0,
        used_by: vec!["shop/web".to_owned()],
        kept_for: vec!["shop/api".to_owned()],
        ..Default::default()
    };
    let mut text = String::new();
    for width in [Width::Normal, Width::Wide] {
        text.push_str(&format!("# {width:?}\n"));
        text.push_str(&tables::services(&services, &clock, width).to_string());
        text.push_str(&tables::replicas(&replicas(&answer), &clock, width).to_string());
        text.push_str(&tables::nodes(&nodes, &clock, width).to_string());
        text.push_str(&tables::revisions(&revisions, &clock, width).to_string());
        text.push_str(&tables::images(std::slice::from_ref(&image), &clock, width).to_string());
    }
    text.push_str("# Events\n");
    text.push_str(&tables::events(&answer.events, &clock).to_string());
    check("tables", &text);
}

#[test]
fn descriptions() {
    let answer = answer();
    let web = &answer.services[0];
    check("describe-service", &describe::service(web, &answer.events, &clock()));
    check("describe-slot", &describe::slot(web, 2, &answer.events, &clock()));
    check("describe-node", &describe::node(&answer.nodes[0], &replicas(&answer), &clock()));
}

#[test]
fn json_and_yaml() {
    let answer = answer();
    let web = &answer.services[0];
    let yaml = |value| manifest::yaml(&value);
    let all = [
        yaml(to_json(views::service(web))),
        yaml(to_json(views::revision(web, &web.revisions[1]))),
        yaml(to_json(views::node(&answer.nodes[0]))),
        yaml(to_json(views::event(&answer.events[0]))),
    ];
    check("data", &all.join("---\n"));
}

/// The table in the manual lists the fields of each object.
#[test]
fn manual_lists_all_fields_of_json() {
    let manual = include_str!("../../../../../deploy/reference/commands.md");
    let check = |object: &str, json: &serde_json::Value| {
        let start = format!("| {object} | ");
        let row = manual.lines().find_map(|line| line.strip_prefix(&start)).unwrap_or_default();
        let listed: Vec<&str> = row.split('`').skip(1).step_by(2).collect();
        let fields = json.as_object().map(|fields| fields.keys().map(String::as_str).collect::<Vec<_>>());
        let listed = match object {
            // The manifest has its own page.
            "service" | "job" => &listed[1..],
            _ => &listed[..],
        };
        assert_eq!(fields.as_deref(), Some(listed), "{object}");
    };
    let answer = answer();
    let web = &answer.services[0];
    let service = to_json(views::service(web));
    check("service", &service["status"]);
    check("rollout", &service["status"]["rollout"]);
    check("replica", &service["status"]["replicas"][0]);
    check("container", &service["status"]["replicas"][0]["containers"][0]);
    let job = to_json(views::job(&jobs::scheduled(), clock().now));
    check("job", &job["status"]);
    check("run", &job["status"]["runs"][0]);
    check("attempt", &job["status"]["runs"][0]["attempts"][0]);
    check("revision", &to_json(views::revision(web, &web.revisions[0])));
    check("node", &to_json(views::node(&answer.nodes[0])));
    let route = to_json(views::route(&routes::routes().routes[0]));
    check("route", &route);
    check("certificate", &route["certificate"]);
    let staged = to_json(views::service(&routes::canary(1)));
    check("stage", &staged["status"]["rollout"]["stage"]);
    check("`proxy configure`", &to_json(views::proxy_settings(&Default::default())));
    check("image", &to_json(views::image(&v1::Image::default())));
    check("`rollout status`", &to_json(views::rollout_status(web)));
}

#[test]
fn only_a_replaced_revision_has_a_reason_for_being_untried() {
    let mut web = answer().services.remove(0);
    web.revisions.iter_mut().for_each(|revision| revision.status = model::RevisionStatus::Untried);
    for revision in &web.revisions {
        let text = tables::revisions(&[(&web, revision)], &clock(), Width::Normal).to_string();
        assert_eq!(
            text.contains("before it became stable"),
            revision.number != web.service.revision,
            "{text}"
        );
    }
}

#[test]
fn default_tables_fit_80_columns() {
    let answer = answer();
    let wrapped = Layout { width: Some(80), ..Layout::default() };
    let services: Vec<_> = answer.services.iter().collect();
    let revisions: Vec<_> = services[0].revisions.iter().map(|revision| (services[0], revision)).collect();
    for table in [
        tables::services(&services, &clock(), Width::Normal),
        tables::replicas(&replicas(&answer), &clock(), Width::Normal),
        tables::nodes(&answer.nodes.iter().collect::<Vec<_>>(), &clock(), Width::Normal),
        tables::revisions(&revisions, &clock(), Width::Normal),
        tables::events(&answer.events, &clock()),
    ] {
        let text = table.text(wrapped);
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    }
}

#[test]
fn plans_of_an_apply() {
    let before = fixtures::manifest("");
    let changed = fixtures::manifest("  replicas: 5\n  env: {MODE: fast}\n");
    let guarded = fixtures::manifest("  allowFrom: [{service: api}]\n");
    let result = |outcome: v1::apply_result::Outcome,
                  new: &ServiceDeclaration,
                  old: Option<&ServiceDeclaration>| v1::ApplyResult {
        service: Some(v1::ServiceKey::from(&new.key)),
        outcome: outcome.into(),
        generation: 2,
        revision: 2,
        rollout: outcome == v1::apply_result::Outcome::Changed,
        previous: old.map(|old| v1::Service::from(&fixtures::service(old))),
        resolved: Some(v1::ServiceSpec::from(&new.spec)),
        ..v1::ApplyResult::default()
    };
    use v1::apply_result::Outcome;
    let created = result(Outcome::Created, &before, None);
    let altered = result(Outcome::Changed, &changed, Some(&before));
    let same = result(Outcome::Unchanged, &before, Some(&before));
    let closed = v1::ApplyResult { rollout: false, ..result(Outcome::Changed, &guarded, Some(&before)) };
    let mut text = String::new();
    for (manifest, result) in
        [(&before, &created), (&changed, &altered), (&guarded, &closed), (&before, &same)]
    {
        for detail in [Detail::Summary, Detail::Fields] {
            text.push_str(&format!("# {:?}, {detail:?}\n", result.outcome()));
            text.push_str(&plan::service(&fixtures::change(manifest, result), detail));
        }
        text.push_str(&format!("{}\n", plan::done(&fixtures::change(manifest, result))));
    }
    // The manifest `changed` has failed as revision 2.
    let revision = |number, of: &ServiceDeclaration| v1::Revision {
        template: Some((&*of.spec.template).into()),
        ..v1::Revision::from(&fixtures::view(fixtures::service(of)).revisions[number])
    };
    let other = fixtures::manifest("  replicas: 5\n  env: {MODE: slow}\n");
    let running = fixtures::manifest("  replicas: 5\n");
    let after_rollback = |new| v1::ApplyResult {
        running: vec![revision(0, &running)],
        ..result(Outcome::Changed, new, Some(&changed))
    };
    let again =
        v1::ApplyResult { earlier_failure: Some("web.1@2 exited 1".to_owned()), ..after_rollback(&changed) };
    let given_up = v1::ApplyResult { revision: 1, rollout: false, ..after_rollback(&running) };
    let both = vec![revision(0, &running), revision(1, &changed)];
    let mixed = v1::ApplyResult { revision: 3, running: both, ..after_rollback(&other) };
    for (what, manifest, result) in [
        ("the failed manifest after a rollback", &changed, &again),
        ("the running manifest after a rollback", &running, &given_up),
        ("another manifest while two revisions run", &other, &mixed),
    ] {
        let differs = fixtures::change(manifest, result).has_changes();
        text.push_str(&format!("# {what}; differs: {differs}\n"));
        text.push_str(&plan::service(&fixtures::change(manifest, result), Detail::Fields));
    }
    check("plan", &text);
}

#[test]
fn help() {
    let mut text = String::new();
    let mut command = crate::args::groups::with_grouped_help(Args::command()).term_width(100);
    command.build();
    text.push_str(&command.render_long_help().to_string());
    let names: Vec<String> = command.get_subcommands().map(|verb| verb.get_name().to_owned()).collect();
    for name in names.iter().filter(|name| *name != "help") {
        let verb = command.find_subcommand_mut(name).expect("a verb");
        let own = verb.render_help().to_string();
        // The global options are the same for all commands.
        let own: Vec<&str> = own.split("\n\n").filter(|part| !part.starts_with("Global options")).collect();
        text.push_str(&format!("\n# wharf {name}\n\n{}\n", own.join("\n\n").trim_end()));
    }
    check("help", &text);
}

#[test]
fn reports_a_full_disk_as_0_free() {
    let mut node = fixtures::node();
    node.used.as_mut().expect("a report").free_disk = Some(model::Bytes(0));
    let warning = client::display::low_disk(&node);
    assert_eq!(warning.as_deref(), Some("low disk space: 0 free for images and containers"));
}
