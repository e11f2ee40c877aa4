//! The role `ci`: the fields that need grants, and the calls that concern a service beyond them.

use model::{Declaration, Grants};
use proto::v1::{
    self, AccessRole, Reason,
    relay_frame::{Frame, ResolvedImage},
};
use tonic::{Code, Status};

use crate::{
    agent::{Agent, digest},
    fixture::eventually,
    founded::Founded,
    routes::{User, cluster, in_shop, object},
};

fn service(name: &str, fields: &str) -> Vec<Declaration> {
    object("Service", &format!("name: {name}, namespace: shop"), &format!("{{image: hello, {fields}}}"))
}

fn shop(spec: &str) -> Vec<Declaration> {
    object("Namespace", "name: shop", spec)
}

/// Returns the message of a refusal for the lack of a grant.
#[track_caller]
fn refusal<T: std::fmt::Debug>(result: Result<T, Status>) -> String {
    let status = result.unwrap_err();
    let found = (status.code(), proto::reason::reason(&status));
    assert_eq!(found, (Code::PermissionDenied, Some(Reason::NotGranted)), "{status}");
    status.message().to_owned()
}

#[test]
fn fields_need_grants_only_if_they_weaken_the_isolation() {
    let sidecar = "sidecars: [{name: log, image: hello, hostPid: true}]";
    let init = "initContainers: [{name: prepare, image: hello, devices: [{cdi: a.test/gpu=0}]}]";
    let docker = "capabilities: {base: docker, drop: [MKNOD, AUDIT_WRITE]}, hostNetwork: true";
    for (fields, expected) in [
        ("capabilities: {base: docker, add: [CHOWN]}, noNewPrivileges: false, user: '65535:0'", ""),
        (
            "sysctls: {net.core.somaxconn: 1024, kernel.shmmax: 1}, ulimits: {memlock: unlimited, nice: 20}",
            "",
        ),
        (
            "ports: [{name: a, port: 80, publish: 1024}], mounts: [{target: /a, volume: a}], dnsServers: [10.0.0.1]",
            "",
        ),
        (sidecar, "spec.sidecars[0].hostPid hostPid: true"),
        (init, "spec.initContainers[0].devices[0] devices: [a.test/gpu=0]"),
        (
            "capabilities: {base: docker, add: [SYS_PTRACE]}",
            "spec.capabilities.add capabilities: [SYS_PTRACE]",
        ),
        (docker, "spec.capabilities.base capabilities: [NET_RAW]; spec.hostNetwork hostNetwork: true"),
        ("user: '0:65536'", "spec.user privileged: true"),
        ("groups: ['70000']", "spec.groups privileged: true"),
        ("ulimits: {rtprio: {soft: 0, hard: 1}}", "spec.ulimits.rtprio capabilities: [SYS_NICE]"),
        ("sysctls: {net.ipv4.ip_forward: 1}", "spec.sysctls.net.ipv4.ip_forward capabilities: [NET_ADMIN]"),
        ("dnsServers: ['::ffff:169.254.77.1']", "spec.dnsServers linkLocal: true"),
        (
            "ports: [{name: a, port: 80, publish: 1022, count: 5}]",
            "spec.ports[0].publish ports: [1022, 1023]",
        ),
        ("placement: {reserved: '*'}", "spec.placement.reserved reservedNodes: [\"*\"]"),
    ] {
        let needed = service("web", fields)[0].as_service().unwrap().spec.needed_grants();
        let line = |one: model::NeededGrant| {
            format!("{} {}", one.field, Grants::from_iter([one.grant]).lines().concat())
        };
        assert_eq!(needed.into_iter().map(line).collect::<Vec<_>>().join("; "), expected, "{fields}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_names_all_fields_and_its_advice_allows_them() {
    let (founded, _agent, admin) = cluster().await;
    let ci = User::new(&founded, "ci", AccessRole::Ci, &["shop"]).await;
    let mounts = "mounts: [{target: /a, hostPath: {path: '/srv/a, b', readOnly: true}}, \
                  {target: /b, nfs: {server: 'fd00::1', path: /shop}}]";
    let both =
        [service("web", "ports: [{name: http, port: 80, publish: 443}]"), service("files", mounts)].concat();
    // While a route exists, the ports of the proxy cannot be published.
    admin.apply(&object("Service", "name: web, namespace: bank", "{image: hello}")).await.unwrap();
    admin.apply(&shop("{grants: {ports: [25]}}")).await.unwrap();
    let expected = r#"the role ci lacks grants for service shop/web
- spec.ports[0].publish (`ports` in Compose files) needs the grant `ports: [443]`
the role ci lacks grants for service shop/files
- spec.mounts[0].hostPath (`volumes` in Compose files) needs the grant `hostPaths: [{ path: "/srv/a, b", readOnly: true }]`
- spec.mounts[1].nfs (`volumes` in Compose files) needs the grant `nfs: [{ path: "fd00::1:/shop" }]`
apply a manifest without these fields, or ask an admin to set this under `spec` in the manifest of namespace shop:
  grants:
    hostPaths: [{ path: "/srv/a, b", readOnly: true }]
    nfs: [{ path: "fd00::1:/shop" }]
    ports: [25, 443]
HTTP and HTTPS need no grant if you replace the published ports with `routes: [{ host: NAME }]`, which Compose files have under `x-wharf`"#;
    for dry_run in [true, false] {
        let request = ci.sends(v1::ApplyRequest { dry_run, ..both.iter().collect() });
        assert_eq!(refusal(ci.control().apply(request).await), expected);
    }
    let advice: Vec<&str> = expected.lines().filter(|line| line.starts_with("    ")).collect();
    admin.apply(&shop(&format!("{{grants: {{{}}}}}", advice.join(",")))).await.unwrap();
    ci.apply(&both).await.unwrap();

    let long = format!("{{target: /NUMBER, hostPath: {{path: /{}/NUMBER}}}}", "ä".repeat(1_000));
    let long: Vec<String> = (0..20).map(|number| long.replace("NUMBER", &number.to_string())).collect();
    assert!(
        refusal(ci.apply(&service("long", &format!("mounts: [{}]", long.join(",")))).await)
            .contains("(and more)")
    );
}

fn secret(value: &str) -> Vec<Declaration> {
    let text = format!(
        "{{apiVersion: wharf/v1, kind: Secret, metadata: {{name: key, namespace: shop}}, data: {{a: {value}}}}}"
    );
    manifest::parse("test", &text).unwrap().objects
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_beyond_the_grants_that_another_role_deployed_is_out_of_reach() {
    let (founded, _agent, admin) = cluster().await;
    let ci = User::new(&founded, "ci", AccessRole::Ci, &["shop"]).await;
    let volume = "{target: /data, volume: data, shared: true}";
    let web = service(
        "web",
        &format!("hostPid: true, replicas: 0, mounts: [{volume}, {{target: /key, secret: key}}]"),
    );
    admin.apply(&[secret("old"), web.clone()].concat()).await.unwrap();

    let (mut control, key) = (ci.control(), in_shop("web"));
    let data = Some(v1::VolumeKey { namespace: "shop".to_owned(), name: "data".to_owned(), slot: 1 });
    let undo =
        || ci.sends(v1::UndoRequest { service: key.clone(), to_revision: Some(1), ..Default::default() });
    let run = v1::StartRunRequest { service: key.clone(), key: 1, attached: true };
    let rebalance =
        v1::RebalanceRequest { namespace: "shop".into(), services: vec!["web".into()], ..Default::default() };
    let clear = |dry_run| {
        ci.sends(v1::ClearNamespaceRequest { name: "shop".to_owned(), dry_run, spare_volumes: true })
    };
    let in_its_place = "name: task, namespace: shop, annotations: {wharf/run-of: web}";
    let in_its_place = object("Job", in_its_place, "{image: hello, trigger: request}");
    for message in [
        refusal(control.clear_namespace(clear(true)).await),
        refusal(control.clear_namespace(clear(false)).await),
        refusal(ci.apply(&web).await),
        refusal(ci.apply(&service("web", "")).await),
        refusal(ci.apply(&secret("new")).await),
        refusal(ci.apply(&in_its_place).await),
        refusal(ci.apply(&service("other", &format!("mounts: [{volume}]"))).await),
        refusal(control.scale(ci.sends(v1::ScaleRequest { service: key.clone(), replicas: 1 })).await),
        refusal(control.restart(ci.sends(v1::RestartRequest { service: key.clone() })).await),
        refusal(control.undo(undo()).await),
        refusal(control.start_run(ci.sends(run)).await),
        refusal(control.rebalance(ci.sends(rebalance)).await),
        refusal(control.delete(ci.sends(v1::DeleteRequest::from_iter(&[web[0].key()]))).await),
        refusal(
            control
                .remove_volume(ci.sends(v1::RemoveVolumeRequest { volume: data.clone(), keeps_data: true }))
                .await,
        ),
        refusal(
            control.move_volume(ci.sends(v1::MoveVolumeRequest { volume: data, ..Default::default() })).await,
        ),
    ] {
        assert!(message.contains("service shop/web") && message.contains("`hostPid: true`"), "{message}");
    }
    ci.apply(&[secret("old"), service("other", "replicas: 0")].concat()).await.unwrap();

    admin.apply(&service("web", "replicas: 0")).await.unwrap();
    let next = service("web", "replicas: 0, env: {A: b}");
    eventually("the rollout has completed", || ci.apply(&next)).await;
    assert!(refusal(control.undo(undo()).await).contains("spec.hostPid"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_withdrawal_ci_replaces_or_deletes_its_services_but_cannot_return_to_them() {
    let founded = Founded::start().await;
    let mut agent = Agent::start(&founded.server, 1).await;
    let admin = User::new(&founded, "admin", AccessRole::Admin, &[]).await;
    let granted = [shop("{grants: {hostPid: true}}"), service("plain", "replicas: 0")].concat();
    admin.apply(&granted).await.unwrap();
    let ci = User::new(&founded, "ci", AccessRole::Ci, &["shop"]).await;
    let common = "mounts: [{target: /key, secret: key}], ports: [{name: http, port: 80}]";
    let web = |fields: &str| service("web", &format!("{common}, {fields}"));
    let beyond = web("hostPid: true, update: {minReady: 0s, watch: 0s}");
    let others =
        [service("old", "hostPid: true, replicas: 0"), service("last", "hostPid: true, replicas: 0")];
    ci.apply(&[secret("old"), beyond.clone(), others.concat()].concat()).await.unwrap();
    agent.wanted(1).await;
    agent.run_all().await;
    let (mut control, key) = (ci.control(), in_shop("web"));
    let abort = || ci.sends(v1::AbortRequest { service: key.clone(), downgrades: None });
    eventually("the first rollout has completed", || async {
        let status = ci.control().abort(abort()).await.unwrap_err();
        if status.message().contains("has ended") { Ok(()) } else { Err(status) }
    })
    .await;
    // With the grant, a rollout can return to it. The agent starts no further replica.
    ci.apply(&web("env: {A: b}")).await.unwrap();
    control.abort(abort()).await.unwrap();
    ci.apply(&beyond).await.unwrap();
    admin.apply(&shop("{grants: {}}")).await.unwrap();

    let run = || ci.sends(v1::StartRunRequest { service: key.clone(), key: 1, attached: true });
    let undo =
        || ci.sends(v1::UndoRequest { service: key.clone(), to_revision: Some(1), ..Default::default() });
    for message in [
        refusal(ci.apply(&beyond).await),
        refusal(ci.apply(&secret("new")).await),
        refusal(control.scale(ci.sends(v1::ScaleRequest { service: key.clone(), replicas: 2 })).await),
        refusal(control.restart(ci.sends(v1::RestartRequest { service: key.clone() })).await),
        refusal(control.start_run(run()).await),
    ] {
        assert!(message.contains("lacks grants for service shop/web"), "{message}");
    }
    let within =
        web("replicas: 2, preDeploy: [{command: [migrate]}], update: {steps: [{traffic: 10%, pause: 5m}]}");
    ci.apply(&[secret("new"), within].concat()).await.unwrap();
    // During the migration, runs use the previous revision.
    refusal(control.start_run(run()).await);
    refusal(control.undo(undo()).await);
    let no_way_back = control.abort(abort()).await.unwrap_err();
    assert!(no_way_back.message().contains("no earlier revision"), "{no_way_back}");

    control.delete(ci.sends(v1::DeleteRequest::from_iter(&[others[0][0].key()]))).await.unwrap();
    let clear = v1::ClearNamespaceRequest { name: "shop".to_owned(), ..Default::default() };
    control.clear_namespace(ci.sends(clear)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ci_cannot_change_the_login_with_which_a_service_beyond_the_grants_pulls() {
    let (founded, mut agent, admin) = cluster().await;
    let ci = User::new(&founded, "ci", AccessRole::Ci, &["shop"]).await;
    let log_in = async |registry: &str| {
        let [namespace, registry, username, password] = ["shop", registry, "user", "word"].map(str::to_owned);
        let login = Some(v1::RegistryLogin { namespace, registry, username, password });
        ci.cluster().put_registry_login(ci.sends(v1::PutRegistryLoginRequest { login, verify: false })).await
    };
    log_in("registry.test").await.unwrap();
    let spec = "{image: registry.test/web, hostPid: true, replicas: 0}";
    let web = object("Service", "name: web, namespace: shop", spec);
    let resolve = async {
        let mut relay = agent.relay().await;
        let digest = Some(digest(5).to_string());
        relay.send(Frame::ResolvedImage(ResolvedImage { digest, platforms: Vec::new() })).await;
        relay.closed().await;
    };
    tokio::join!(admin.apply(&web), resolve).0.unwrap();

    let log_out =
        v1::RemoveRegistryLoginRequest { namespace: "shop".into(), registry: "registry.test".into() };
    refusal(ci.cluster().remove_registry_login(ci.sends(log_out)).await);
    assert!(refusal(log_in("registry.test").await).contains("the login for registry.test"));
    log_in("other.test").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ci_takes_no_new_host_in_the_domains_of_another_namespace() {
    let (founded, _agent, admin) = cluster().await;
    let ci = User::new(&founded, "ci", AccessRole::Ci, &["shop"]).await;
    let routed = |host: &str| {
        service("web", &format!("ports: [{{name: http, port: 80}}], routes: [{{host: '{host}', tls: none}}]"))
    };
    ci.apply(&routed("old.bank.test")).await.unwrap();
    admin.apply(&object("Namespace", "name: bank", "{domains: [bank.test, pay.money.test]}")).await.unwrap();
    ci.apply(&routed("old.bank.test")).await.unwrap();
    for host in ["login.bank.test", "*.bank.test", "*.money.test"] {
        let message = refusal(ci.apply(&routed(host)).await);
        assert!(message.contains("`domains` of another namespace"), "{message}");
    }
    ci.apply(&routed("mybank.test")).await.unwrap();
    admin.apply(&shop("{domains: [mybank.test, shop.bank.test]}")).await.unwrap();
    ci.apply(&routed("shop.bank.test")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_administrators_of_the_cluster_with_a_recent_client_change_an_allowance() {
    let (founded, _agent, admin) = cluster().await;
    let own = User::new(&founded, "own", AccessRole::Admin, &["shop", "shop-*"]).await;
    let allowance = "grants: {ports: [25]}, limits: {replicas: 5}, previews: {max: 2}";
    let declared = shop(&format!("{{{allowance}}}"));
    refusal(own.apply(&declared).await);
    let viewer = User::new(&founded, "viewer", AccessRole::Viewer, &["shop"]).await;
    let reviewed = [declared.clone(), service("web", "privileged: true")].concat();
    let diff = viewer.sends(v1::ApplyRequest { dry_run: true, ..reviewed.iter().collect() });
    viewer.control().apply(diff).await.unwrap();
    admin.apply(&declared).await.unwrap();
    for changed in [String::new(), allowance.replace("25", "22"), allowance.replace("replicas: 5", "")] {
        refusal(own.apply(&shop(&format!("{{{changed}}}"))).await);
    }
    refusal(own.control().delete(own.sends(v1::DeleteRequest::from_iter(&[declared[0].key()]))).await);
    refusal(own.apply(&object("Namespace", "name: shop-1", "{}")).await);
    own.apply(&shop(&format!("{{{allowance}, allowFrom: []}}"))).await.unwrap();

    let mut incomplete: v1::ApplyRequest = declared.iter().collect();
    incomplete.namespaces[0].allowance = None;
    let refused = admin.control().apply(admin.sends(incomplete)).await.unwrap_err();
    assert!(refused.message().contains("allowance"), "{refused}");
    admin.apply(&shop("{}")).await.unwrap();
}
