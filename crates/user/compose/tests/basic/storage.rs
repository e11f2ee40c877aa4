//! What folders and volumes become, and what must not change that.

use compose::Translation;
use model::{Declaration, Mount, UpdateOrder};

use crate::{memory::Memory, translations::translate};

/// Describes the mounts of the service `a`.
fn mounts(translation: &Translation) -> Vec<String> {
    let mut services = translation.objects.iter().filter_map(Declaration::as_service);
    let service = services.find(|service| service.key.name.as_str() == "a").unwrap();
    let describe = |mount: &Mount| match mount {
        Mount::Volume { name, sub_path, shared, .. } => {
            let sub_path = sub_path.as_ref().map(|path| format!("/{path}")).unwrap_or_default();
            let on_write = if mount.is_unwritten() { " on write" } else { "" };
            format!("{name}{sub_path}{}{on_write}", if *shared { " shared" } else { "" })
        }
        Mount::Values { mode, .. } => format!("files {:o}", mode.unwrap_or(0o444)),
        Mount::HostPath { source, pin, .. } => {
            format!("{source}{}", if pin.is_some() { " pinned" } else { "" })
        }
        Mount::Image { .. } => "image".to_owned(),
        Mount::Tmpfs { .. } | Mount::Nfs { .. } => "other".to_owned(),
    };
    service.spec.template.containers().flat_map(|container| &container.mounts).map(describe).collect()
}

fn files() -> Memory {
    Memory::of(&[("conf/a.yml", "a: 1"), ("config/app.db", ""), ("db/seed.sql", ""), ("keys/a.crt", "")])
        .with("postgres/PG_VERSION", b"17", 0o600)
        .with("keys/a.key", b"key", 0o600)
        .with("large/blob", &vec![0; 2 << 20], 0o644)
}

#[test]
fn mounts_become_configs_or_volumes_whatever_their_names() {
    for (mount, expected, warning) in [
        ("./conf:/app/conf", "files 644, dir--conf shared on write", ""),
        ("./conf:/app/conf:ro", "files 644", ""),
        ("./db:/var/lib/data:ro", "files 644", ""),
        ("./missing:/etc/app", "files 444, dir--missing shared", ""),
        ("./large:/large:ro", "image", ""),
        ("./large:/large", "image, dir--large shared on write", ""),
        ("./large/blob:/blob", "image, file--large--blob/blob shared on write", ""),
        ("./app.db:/app.db:ro", "files 444", "`./app.db` is missing"),
        ("./postgres:/data", "dir--postgres shared", "deploys do not send `./postgres`"),
        ("./keys/a.key:/key:ro", "files 600", ""),
        ("/srv/db:/db", "/srv/db pinned", ""),
        ("/data", "anon--a--data", ""),
        ("/tmp:/tmp", "/tmp", ""),
    ] {
        let text = format!("services: {{a: {{image: a, restart: always, volumes: ['{mount}']}}}}");
        let translation = translate(&files(), &text).unwrap();
        assert_eq!(mounts(&translation).join(", "), expected, "{mount}");
        let warnings: String = translation.warnings.iter().map(|it| it.message.as_str()).collect();
        assert!(
            warnings.contains(warning) && warnings.is_empty() == warning.is_empty(),
            "{mount}: {warnings}"
        );
    }
}

#[test]
fn a_profile_changes_no_volume_of_another_service() {
    let text = "services:
  a: {image: a, volumes: ['./data/db:/db', './conf:/c:ro', 'v:/v']}
  b: {image: b, profiles: [b], volumes: ['./data:/source:ro', './conf:/data', 'v:/v']}
volumes: {v: }";
    for env in ["", "COMPOSE_PROFILES=b"] {
        let translation = translate(&files().with(".env", env.as_bytes(), 0o644), text).unwrap();
        assert_eq!(
            mounts(&translation),
            ["files 444", "dir--data/db shared", "files 644", "dir--conf shared on write", "v shared"],
            "{env}"
        );
    }
}

#[test]
fn inactive_services_cause_errors_only_if_their_volumes_collide_with_active_ones() {
    let with = |volume: &str| {
        let text = format!(
            "services:\n  a: {{image: a, volumes: ['a_b:/v']}}\n  b: {{image: b, profiles: [b], volumes: ['{volume}:/v']}}\n\
             volumes: {{a_b: , a-b: , cloud: {{driver_opts: {{type: cifs}}}}}}"
        );
        translate(&files(), &text).map(drop).map_err(|errors| errors.to_string())
    };
    assert_eq!(with("cloud"), Ok(()));
    assert!(with("a-b").unwrap_err().contains("would both be the volume `a-b`"));
}

#[test]
fn only_the_written_form_decides_about_sharing_devices_and_modes() {
    let text = "services:
  a:
    image: a
    deploy: {update_config: {order: start-first}}
    volumes: ['v:/v', 'absolute:/a', 'relative:/r']
    secrets: [key]
volumes:
  v:
  absolute: {driver: local, driver_opts: {o: bind, device: /project/store}}
  relative: {driver: local, driver_opts: {o: bind, device: ./other}}
secrets: {key: {file: keys/a.key}}";
    let translation = translate(&files(), text).unwrap();
    assert_eq!(
        mounts(&translation),
        ["v shared", "/project/store pinned", "files 444", "dir--other shared", "files 400"]
    );
}

#[test]
fn services_that_need_different_nodes_are_not_tied_together() {
    let on = |node: &str| format!("placement: {{constraints: [node.hostname == {node}]}}");
    let own = format!("{}/a.yml on write", model::volume_names::joined("file", "conf/a.yml/of-a"));
    for (a, b, expected, warning) in [
        (
            "mode: global".to_owned(),
            String::new(),
            vec!["files 644", &own, "/srv/logs"],
            "each other's writes",
        ),
        (on("one"), on("two"), vec!["files 644", "/srv/logs"], "is read-only"),
    ] {
        let common = "image: a, restart: always, volumes: ['./conf/a.yml:/a.yml', '/srv/logs:/logs']";
        let text =
            format!("services: {{a: {{{common}, deploy: {{{a}}}}}, b: {{{common}, deploy: {{{b}}}}}}}");
        let translation = translate(&files(), &text).unwrap();
        assert_eq!(mounts(&translation), expected, "{a}");
        let warnings: String = translation.warnings.iter().map(|it| it.message.as_str()).collect();
        assert!(warnings.contains(warning) && warnings.contains("of its own node"), "{warnings}");
    }
}

#[test]
fn members_have_their_own_volumes_and_nodes() {
    let project = |deploy: &str| {
        let service = format!(
            "image: a, restart: always, volumes: ['data:/d'], x-wharf: {{replication: full}}, deploy: {deploy}"
        );
        translate(&files(), &format!("{{services: {{a: {{{service}}}}}, volumes: {{data: {{}}}}}}"))
    };
    for deploy in ["{replicas: 1}", "{replicas: 3, placement: {max_replicas_per_node: 1}}"] {
        let translation = project(deploy).unwrap();
        assert_eq!(
            (mounts(&translation), translation.warnings.len()),
            (vec!["data".to_owned()], 0),
            "{deploy}"
        );
    }
    assert!(format!("{:?}", project("{replicas: 3}").err()).contains("max_replicas_per_node: 1"));
}

#[test]
fn writable_project_files_exclude_no_way_of_running_or_updating() {
    for settings in [
        "scale: 1",
        "deploy: {mode: global}",
        "deploy: {replicas: 2, placement: {max_replicas_per_node: 1}}",
        "x-wharf: {update: {blueGreen: {}}, routes: [{host: a.test, port: 80}]}",
    ] {
        let text =
            format!("services: {{a: {{image: a, restart: always, volumes: ['./conf:/c'], {settings}}}}}");
        let translation = translate(&files(), &text).unwrap();
        let spec = &translation.services().next().unwrap().spec;
        assert_eq!(
            (spec.template.volumes().len(), spec.update.order),
            (0, UpdateOrder::StartFirst),
            "{settings}"
        );
    }
}

#[test]
fn written_project_files_make_updates_stop_first_unless_the_order_is_stated() {
    for (settings, expected) in [
        ("scale: 1", UpdateOrder::StopFirst),
        ("deploy: {update_config: {order: start-first}}", UpdateOrder::StartFirst),
    ] {
        let text =
            format!("services: {{a: {{image: a, restart: always, volumes: ['./conf:/c'], {settings}}}}}");
        let translation = translate(&files(), &text).unwrap();
        let spec = &translation.services().next().unwrap().spec;
        assert_eq!(
            spec.with_template(spec.template.to_inner().with_written(|_| true)).update.order,
            expected
        );
    }
}

#[test]
fn with_host_folders_relative_mounts_follow_the_home_unless_they_name_their_kind() {
    let text = "x-wharf: {folders: host}
services:
  a:
    image: a
    scale: 2
    volumes: ['./postgres:/a', '../certs:/b:ro', './conf:/c:ro', '/srv/logs:/d']
    x-wharf: {as: {/c: config}}";
    let mut translation = translate(&files(), text).unwrap();
    translation.move_to("/opt/shop".as_ref());
    assert_eq!(
        mounts(&translation),
        ["/opt/shop/postgres pinned", "/opt/certs pinned", "files 644", "/srv/logs pinned"]
    );
    assert_eq!(translation.own_folders.len(), 2);
    assert!(translate(&files(), &text.replace("scale: 2", "deploy: {mode: global}")).is_err());
}

#[test]
fn a_ci_runner_with_the_socket_of_docker_is_advised_to_run_docker_in_a_container() {
    let text =
        "services: {a: {image: gitea/act_runner, volumes: ['/var/run/docker.sock:/var/run/docker.sock']}}";
    let obstacles =
        Vec::from_iter(translate(&files(), text).unwrap().obstacles.into_iter().map(|it| it.problem));
    assert!(format!("{obstacles:?}").contains("`image: docker:dind`"), "{obstacles:?}");
}

#[test]
fn a_volume_allows_downgrades_beside_those_that_its_service_lists() {
    let text = "services:
  a: {image: a, volumes: ['db:/db', 'uploads:/uploads'], x-wharf: {update: {allowDowngrade: [/db]}}}
volumes: {db: {x-wharf: {allowDowngrade: false}}, uploads: {x-wharf: {allowDowngrade: true}}}";
    let translation = translate(&files(), text).unwrap();
    let service = translation.objects.iter().find_map(Declaration::as_service).unwrap();
    assert_eq!(service.spec.update.allow_downgrade, ["/db", "uploads"]);
    assert_eq!(service.spec.update.forbid_downgrade, ["db"]);
}
