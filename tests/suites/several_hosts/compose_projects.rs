//! Compose projects after their first deploy, on hosts with separate disks.

use tests::{Hosts, project::Project};

#[test]
fn host_folder_keeps_its_services_until_it_is_converted() {
    let hosts = Hosts::start(3);
    let shop = Project::on(hosts.host(1));
    hosts.host(2).sh("mkdir /srv/db; echo stale >/srv/db/rows");
    hosts.host(3).sh("mkdir /srv/db; echo one >/srv/db/rows");
    let db = "\n  db: {<<: *brief, volumes: ['/srv/db:/data'], environment: [V]}";
    shop.write(&format!("{db}\n  dump: {{<<: *brief, volumes: ['/srv/db/dumps:/dumps']}}"));
    shop.says("wharf up -d", 1, &["content on the nodes host-2, host-3"]);
    hosts.host(2).sh("mv /srv/db /srv/stale");
    shop.ok("wharf up -d; V=2 wharf up -d; wharf compose run -T db sh -c 'echo two >>/data/rows'");
    assert_eq!(shop.nodes("db dump"), "host-3 host-3");
    assert_eq!(hosts.host(3).sh("cat /srv/db/rows"), "one\ntwo\n");
    shop.says("wharf volume backup host--srv--db ../db.zst; tar -xOf ../db.zst", 0, &["one\ntwo\n"]);
    shop.says("wharf volume move --no-wait host--srv--db host-2", 1, &["wharf volume convert"]);
    shop.says("wharf volume convert host--srv--db", 1, &["overlaps"]);

    shop.write(db);
    shop.says("wharf up -d", 1, &["shop/db would lose deployed values", "V is not set"]);
    shop.says("V=2 wharf up -d", 0, &["shop/dump is no longer in the project"]);
    shop.ok("V=2 wharf up -d --remove-orphans; wharf volume convert host--srv--db");
    let as_ci = "WHARF_TOKEN=$(wharf token create job --role ci -n shop) wharf";
    shop.says(&format!("{as_ci} volume files shop/host--srv--db--dumps"), 1, &["the role ci may read only"]);
    shop.ok("wharf volume move host--srv--db host-2 --wait; V=3 wharf up -d");
    assert_eq!(shop.nodes("db"), "host-2");
    assert_eq!(
        shop.ok("wharf exec db -- sh -c 'echo three >>/data/rows; cat /data/rows'"),
        "one\ntwo\nthree\n"
    );

    // The advice for a further folder leads to its node.
    hosts.host(1).sh("mkdir /srv/seeds; echo seed >/srv/seeds/all");
    shop.write(&db.replace("/data'", "/data', '/srv/seeds:/seeds'"));
    shop.says("V=3 wharf up -d --no-atomic", 6, &["`wharf volume move shop/host--srv--db.1`"]);
    shop.ok("wharf volume move shop/host--srv--db.1 --wait; V=3 wharf up -d");
    assert_eq!(shop.ok("wharf exec db -- cat /seeds/all /data/rows"), "seed\none\ntwo\nthree\n");
    shop.ok("wharf down -v; wharf volume rm shop/host--srv--db");
    assert_eq!(hosts.host(3).sh("cat /srv/db/rows"), "one\ntwo\n");
    hosts.end();
}

#[test]
fn services_without_data_spread_and_leave_a_drained_host_but_scripts_do_not_run_again() {
    let hosts = Hosts::start(3);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "
  web: {<<: *idle, image: 'web:1', scale: 3, volumes: ['./site:/site:ro']}
  task:
    image: box:1
    restart: 'no'
    command: sh -c 'echo ${V:-1} >>/runs/all; exit ${CODE:-0}'
    volumes: ['/srv/runs:/runs']
    x-wharf: {as: {/runs: sharedPath}}
name: shop",
    );
    let runs = || {
        let mut all = Vec::from_iter(
            hosts.all().flat_map(|it| hosts.host(it).sh("cat /srv/runs/all | tr -d '\\n'").into_bytes()),
        );
        all.sort_unstable();
        String::from_utf8(all).expect("digits")
    };
    shop.ok("mkdir site; head -c 2M /dev/urandom >site/video; git init -q; git add .; touch site/key; wharf up -d");
    shop.says(
        "git checkout-index -a --prefix /tmp/shop/; cd /tmp/shop; wharf up -d",
        1,
        &["without site/key"],
    );
    assert_eq!(shop.nodes("web"), "host-1 host-2 host-3");
    shop.says("echo edited >site/page; wharf up -d", 0, &["shop/task is unchanged, and does not run again"]);
    let node = shop.nodes("task");
    shop.ok(&format!("wharf node drain {node} --wait; wharf up -d --take-over"));
    assert!(!shop.nodes("web").contains(&node));
    assert_eq!(shop.ok("for n in 1 2 3; do wharf exec web.$n -- cat /site/page; done"), "edited\n".repeat(3));
    assert_eq!(runs(), "1");

    shop.says("V=2 CODE=1 wharf up -d", 4, &["task"]);
    shop.wait_for("wharf status", "shop/task");
    shop.says("V=2 CODE=1 wharf up -d", 4, &["task"]);
    shop.ok("V=3 wharf up -d; wharf restart task --wait");
    assert_eq!(runs(), "12233");
    hosts.end();
}

#[test]
fn written_files_outlive_edits_and_checkouts_and_can_be_fetched() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "
  app:
    <<: *idle
    image: db:1
    volumes: ['./acme.json:/acme.json', './out:/out', './certs:/certs:ro']
name: shop
x-wharf: {folders: cluster}",
    );
    shop.ok("mkdir out certs; echo 1 | tee acme.json out/conf certs/key; chown 33:34 certs/key; chmod 600 certs/key");
    shop.says("wharf up -d", 0, &["wharf volume cp shop/dir--out . FOLDER"]);
    shop.ok("wharf exec app -- sh -c 'echo w | busybox tee /acme.json /out/dump /data/rows'");
    shop.says("echo 2 | tee acme.json out/conf; wharf up -d", 1, &["your changes of ./acme.json"]);
    shop.says("wharf up -d --change-mounts", 0, &["has not overwritten /acme.json"]);
    let look = "wharf exec app -- sh -c 'cat /acme.json /out/* /data/*; busybox stat -c %u:%g,%a /certs/key'";
    assert_eq!(shop.ok(look), "w\n2\nw\nw\n33:34,600\n");
    shop.ok("wharf cp app:/acme.json acme.json");

    shop.ok("mkdir -p ../new/shop; cp compose.yaml ../new/shop");
    shop.says("cd ../new/shop; wharf up -d", 1, &["/certs", "--change-mounts"]);
    shop.ok("cp -a certs ../new/shop; cd ../new/shop; wharf up -d");
    assert_eq!(shop.ok(look), "w\n2\nw\nw\n33:34,600\n");

    let other = if shop.nodes("app") == "host-1" { "host-2" } else { "host-1" };
    shop.ok(&format!("wharf up -d; wharf scale app 0 --wait; wharf volume move dir--out {other} --wait"));
    shop.ok("echo 3 >out/conf; wharf up -d; wharf down");
    assert_eq!(shop.ok("wharf volume files dir--out -o name"), "conf\ndump\n");
    assert_eq!(shop.ok("wharf volume cp dir--out dump ../got; cat ../got/*"), "w\n");
    shop.ok("wharf up -d");
    assert_eq!(shop.ok(look), "w\n3\nw\nw\n33:34,600\n");
    shop.ok("wharf cp acme.json app:/acme.json; echo 4 >acme.json; wharf up -d");
    assert_eq!(shop.ok("wharf exec app -- cat /acme.json"), "4\n");

    let out = "wharf exec app -- sh -c 'cat /out/*'";
    shop.ok("wharf volume cp dir--out dump out; echo edited >out/dump; wharf up -d");
    assert_eq!(shop.ok(out), "3\nedited\n");
    shop.ok(
        "wharf exec app -- sh -c 'echo later >/out/dump'; wharf down; echo saved | tee out/conf out/dump",
    );
    let import = "wharf volume import shop/dir--out FOLDER --replace";
    shop.says("wharf up -d", 1, &["your changes of", "volume import"]);
    shop.says("wharf up -d --change-mounts", 0, &["/out has taken none", import]);
    assert_eq!(shop.ok(out), "3\nlater\n");
    shop.ok(&import.replace("FOLDER", "out"));
    shop.wait_for(out, "saved\nsaved\n");
    hosts.end();
}

#[test]
fn project_files_tie_nothing_to_a_host_until_a_container_writes_to_them() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "
  web:
    <<: *idle
    command: sh -c 'busybox chown -R 33 /site; exec sleep 9999'
    volumes: ['./site:/site', './app.conf:/site/app.conf']
name: shop
x-wharf: {folders: cluster}",
    );
    shop.ok(
        "mkdir -p site/install; echo 1 | tee app.conf site/index site/install/index; git init -q; git add .",
    );
    shop.ok("mkdir site/uploads; echo up >site/uploads/a; wharf up -d; echo 2 >app.conf; wharf up -d");
    assert_eq!(shop.ok("wharf volume ls -o name"), "");
    let clone =
        "rm -rf /tmp/shop; git checkout-index -a --prefix /tmp/shop/; cd /tmp/shop; git init -q; git add .";
    shop.says(&format!("{clone}; wharf up -d"), 1, &["uploads", "--change-mounts"]);

    shop.ok("wharf exec web -- sh -c 'echo w >/site/cert'");
    shop.ok(&format!("git rm -qrf site/install; {clone}; wharf down; wharf up -d"));
    assert_eq!(shop.ok("wharf volume files dir--site -o name | grep -v app.conf"), "cert\nindex\nuploads/\n");
    hosts.end();
}

#[test]
fn drain_moves_the_volume_of_an_image() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    shop.write("\n  db: {<<: *idle, image: 'db:1', x-wharf: {onDrain: move}}");
    shop.ok("wharf up -d; wharf exec db -- sh -c 'echo one >/data/rows'");
    let node = shop.nodes("db");
    shop.ok(&format!("wharf node drain {node} --wait"));
    shop.wait_for("wharf exec db -- cat /data/rows", "one");
    assert_ne!(shop.nodes("db"), node);
    hosts.end();
}

#[test]
fn projects_stay_apart_unless_they_name_one_network() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    let on_edge = |name: &str| {
        shop.write(&format!(
            "
  {name}: {{<<: *brief, command: 'busybox httpd -f -p 80 -h /etc', networks: [edge], volumes: ['./d:/d']}}
networks: {{edge: {{external: true}}}}
x-wharf: {{folders: cluster}}"
        ));
    };
    on_edge("api");
    shop.ok("wharf up -d; wharf compose -p my-app up -d; wharf scale my-app/api 0");
    for verb in ["up -d", "down -v"] {
        shop.says(&format!("wharf compose -p my_app {verb}"), 1, &["has another project"]);
        shop.says(&format!("WHARF_NAMESPACE=staging wharf {verb}"), 1, &["-n staging"]);
    }
    shop.says("COMPOSE_PROJECT_NAME=my_app wharf delete -f .", 1, &["has another project"]);
    shop.ok("mkdir -p ../other/shop; sed s/api/blog/g compose.yaml >../other/shop/compose.yaml");
    shop.says("cd ../other/shop; wharf up -d", 1, &["volume shop/dir--d", "--take-over"]);

    on_edge("proxy");
    // The static busybox resolves names only in nslookup.
    let fetch = |name: &str| {
        let run = "wharf exec front/proxy -- busybox";
        format!("{run} wget -qO- http://$({run} nslookup -type=a {name}. | sed -n 's/^Address: //p')/hosts")
    };
    shop.ok("wharf up -d -n front");
    shop.wait_for(&fetch("api"), "localhost");
    let grant = |grants: &str| {
        let head = "apiVersion: wharf/v1, kind: Namespace, metadata: {name: front}";
        shop.ok(&format!("echo '{{{head}, spec: {{grants: {{{grants}}}}}}}' | wharf apply --no-wait -f -"));
    };
    grant("");
    shop.says("wharf up -d -n front", 0, &["grants.networks"]);
    shop.wait_for(&fetch("api.shop"), "refused");
    grant("networks: [edge]");
    shop.wait_for(&fetch("api"), "localhost");
    hosts.end();
}

#[test]
fn internal_and_offline_services_reach_neither_the_outside_nor_other_projects() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    hosts.host(1).sh("busybox httpd -p 9000 -h /etc");
    let on = |host: u8| format!("deploy: {{placement: {{constraints: [node.hostname==host-{host}]}}}}");
    let server = "<<: *brief, command: 'busybox httpd -f -p 80 -h /etc'";
    shop.write(&format!("\n  api: {{{server}, ports: ['8080:80'], {}}}", on(2)));
    shop.ok("wharf up -d -n other");
    shop.write(&format!(
        "
  web: {{{server}, networks: [default, closed], {}}}
  sandbox: {{<<: *brief, networks: [closed], {}}}
  offline: {{<<: *brief, network_mode: none}}
networks: {{closed: {{internal: true}}}}",
        on(2),
        on(1)
    ));
    shop.ok("wharf up -d");
    let address = |service: &str| {
        let found = shop
            .ok(&format!("wharf exec web -- busybox nslookup -type=a {service}. | sed -n 's/^Address: //p'"));
        found.trim().to_owned()
    };
    let fetch =
        |caller: &str, to: &str| format!("wharf exec {caller} -- busybox wget -qO- http://{to}/hosts");
    shop.wait_for(&fetch("sandbox", &address("web.shop")), "localhost");
    for to in
        [format!("{}:9000", hosts.address(1)), format!("{}:8080", hosts.address(2)), address("api.other")]
    {
        shop.wait_for(&fetch("web", &to), "localhost");
        for caller in ["sandbox", "offline"] {
            shop.wait_for(&fetch(caller, &to), "refused");
        }
    }
    let resolve = |caller: &str| format!("wharf exec {caller} -- busybox nslookup -type=a www.outside.test.");
    shop.wait_for(&resolve("web"), &tests::name_server::ANSWER.to_string());
    shop.says(&resolve("sandbox"), 1, &["SERVFAIL"]);
    hosts.end();
}

#[test]
fn recipe_deploys_an_ordinary_project_as_a_preview() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    for name in ["namespaces.yaml", "compose.ci.yaml", "deploy-compose"] {
        let recipe = format!("{}/../deploy/ci/{name}", env!("CARGO_MANIFEST_DIR"));
        std::fs::copy(recipe, hosts.host(1).path("/srv/shop").join(name)).expect("a copy");
    }
    shop.ok("sed -i s/example.com/test/ *.yaml; wharf apply --no-wait -f namespaces.yaml; mkdir site; echo hi >site/index.html");
    let token = shop.ok("wharf token create job --role ci --namespace 'shop-pr-*'");
    let job = format!(
        "WHARF_TOKEN={} WHARF_NAMESPACE=shop-pr-1 SITE=shop-pr-1.preview.test ./deploy-compose",
        token.trim()
    );
    let ordinary = "
  web: {<<: *idle, command: busybox httpd -f -p 8080 -h /site, ports: ['80:8080'], volumes: ['./site:/site']}
  db: {<<: *idle, image: 'db:1'}
  cache: {<<: *idle, image: 'db:1'}
  worker: {<<: *idle, volumes: ['./site:/site:ro', './logs:/logs']}";
    shop.write(&format!(
        "{ordinary}\n  greedy: {{build: ., mem_limit: 9g, ports: ['9000:9000'], cap_add: [NET_ADMIN]}}"
    ));
    shop.says(&job, 1, &["memory", "publishedPorts", "NET_ADMIN"]);
    shop.write(ordinary);
    shop.ok(&format!("head -c 2M /dev/zero >site/video; {job}; echo again >site/index.html; {job}"));
    shop.wait_for(
        "curl -sk --noproxy '*' --connect-to ::127.0.0.1: https://shop-pr-1.preview.test/",
        "again",
    );

    let production = |rules: &str| {
        let spec =
            format!("{{image: 'box:1', command: [busybox, httpd, -f, -h, /etc], stopGrace: 0s{rules}}}");
        let head = "apiVersion: wharf/v1, kind: Service, metadata: {name: db, namespace: bank}";
        shop.ok(&format!("echo \"{{{head}, spec: {spec}}}\" | wharf apply -f -"));
    };
    let run = "wharf exec shop-pr-1/worker -- busybox";
    let fetch =
        format!("{run} wget -qO- http://$({run} nslookup -type=a db.bank. | sed -n 's/^Address: //p')/hosts");
    production(", allowFrom: [{namespace: shop-pr-1}]");
    shop.wait_for(&fetch, "localhost");
    production("");
    shop.wait_for(&fetch, "refused");
    hosts.end();
}

#[test]
fn folders_follow_the_data_and_are_not_guessed_while_a_host_is_silent() {
    let hosts = Hosts::start(3);
    let shop = Project::on(hosts.host(1));
    hosts.host(2).sh("mkdir -p /srv/all/certs /srv/other; touch /srv/all/certs/key /srv/other/rows");
    hosts.host(3).sh("mkdir -p /srv/all/certs /srv/all/db; touch /srv/all/certs/key /srv/all/db/rows");
    let write = |second: &str| {
        let backup = "backup: {<<: *brief, volumes: ['/srv/all:/all:ro']}";
        shop.write(&format!(
            "\n  {backup}\n  db: {{<<: *brief, volumes: ['/srv/all/db:/data', '{second}']}}"
        ));
    };
    write("/srv/other:/other");
    shop.says("wharf up -d", 1, &["/srv/other on node host-2", "on node host-3 too"]);
    write("/srv/all/certs:/certs:ro");
    hosts.host(3).stop("agent");
    shop.says("wharf up -d", 1, &["may be on node host-3"]);
    hosts.host(3).start("agent");
    shop.wait_for("wharf diff -f .", "will be created");
    shop.ok("wharf up -d");
    assert_eq!(shop.nodes("backup db"), "host-3 host-3");

    // The content on host-2 may be outdated, because the service has its other data on the silent host.
    write("/srv/other:/other");
    hosts.host(3).stop("agent");
    shop.says("wharf diff -f .", 1, &["/srv/other may be on node host-3"]);
    hosts.host(3).start("agent");
    hosts.wait_until_up();
    hosts.end();
}

#[test]
fn rollback_restores_files_and_scripts_follow_what_they_prepare() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "
  web: {<<: *idle, image: '${IMAGE:-box:1}', command: sh /start, scale: 2, volumes: ['./start:/start']}
  queue: {<<: *idle, environment: [V]}
  setup: &script
    {image: 'box:1', restart: 'no', command: sh -c 'echo setup >>/r/all', volumes: ['/srv/r:/r'], depends_on: [queue]}
  side: {<<: *script, command: sh -c 'echo side >>/r/all', network_mode: 'service:queue'}
  worker: {<<: *idle, depends_on: {setup: {condition: service_completed_successfully}}}
x-wharf: {folders: cluster}",
    );
    shop.ok("echo exec sleep 9999 >start; wharf up -d");
    shop.says("echo exit 1 >start; IMAGE=db:1 wharf up -d web", 3, &[]);
    assert_eq!(shop.ok("wharf exec web.2 -- cat /start"), "exec sleep 9999\n");
    shop.ok("echo exec sleep 9999 >start; wharf up -d");
    hosts.host(1).shut_down();
    hosts.host(1).boot();
    shop.wait_for("wharf exec shop/queue -- echo runs again", "runs again");
    shop.ok("V=2 wharf up -d");
    shop.wait_for("echo $(sort /srv/r/all), $(wc -l </srv/r/all)", "setup setup side side, 4");
    hosts.end();
}

#[test]
fn run_has_the_edited_files_and_replaces_no_run_of_a_deploy() {
    let hosts = Hosts::start(1);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "
  migrate: {image: 'box:1', command: sh -c 'cat /sql >>/db/log', volumes: ['./sql:/sql:ro', 'db:/db']}
  app:
    <<: *idle
    restart: 'no'
    volumes: &common ['./conf:/conf:ro', 'db:/db']
    depends_on: {migrate: {condition: service_completed_successfully}}
  tool: {image: 'box:1', entrypoint: cat, profiles: [tools], volumes: *common}
volumes: {db: }",
    );
    shop.ok("echo 1 | tee sql conf; wharf compose run migrate id; wharf up -d; echo 2 >sql");
    assert_eq!(shop.ok("wharf compose run --rm migrate cat /sql"), "2\n");
    shop.ok("wharf up -d");
    assert_eq!(shop.ok("wharf compose run tool /db/log"), "1\n2\n");
    assert_eq!(shop.ok("echo 2 >conf; wharf compose run tool /conf"), "2\n");

    shop.ok("wharf node drain host-1 --deadline 1s --wait; wharf node uncordon host-1");
    shop.wait_for("wharf status", "wharf restart shop/app");
    shop.says("wharf down -v", 0, &["volume shop/db.1 deleted"]);
    hosts.end();
}

#[test]
fn services_spread_beside_a_reservation_and_changes_name_only_what_differs() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "
  large: {<<: *brief, mem_reservation: 256m}
  clock: {<<: *brief, container_name: clock, env_file: clock.env}
  one: *brief
  two: *brief",
    );
    shop.ok("printf 'LEVEL=1\\nTOKEN=a' >clock.env; wharf up -d large; wharf up -d");
    assert_eq!(shop.nodes(""), "host-1 host-1 host-2 host-2");
    shop.says("wharf get services clock -o 'jsonpath={.spec.update.order}'", 0, &["stop-first"]);
    let changes = shop.ok("sed -i s/1/2/ clock.env; wharf diff -f .");
    assert!(changes.contains("env.LEVEL") && !changes.contains("TOKEN"), "{changes}");
    shop.ok("wharf up -d -n default one");
    let namespaces =
        "for it in one two; do wharf get services $it -o 'jsonpath={.metadata.namespace}'; done | xargs";
    assert_eq!(shop.ok(namespaces), "default shop\n");
    shop.says("rm clock.env; wharf down -v", 0, &["secret shop/clock-env deleted"]);
    hosts.end();
}

#[test]
fn single_caller_keeps_the_address_of_its_name_through_updates_and_scaled_ones_have_their_own() {
    let hosts = Hosts::start(2);
    let shop = Project::on(hosts.host(1));
    shop.write(
        "
  proxy: {<<: *idle, environment: [V], x-wharf: {placement: {nodes: {wharf/name: host-1}}}}
  app:
    <<: *idle
    command: sh -c 'exec busybox httpd -f -v -p 0.0.0.0:80 -h /bin 2>/callers'
    x-wharf: {placement: {nodes: {wharf/name: host-2}}}",
    );
    let call = "wharf exec proxy.1 -- busybox wget -qO /dev/null http://app/sh; \
        wharf exec app -- busybox tail -n 1 /callers";
    let address_of = |name: &str| {
        let answer = shop.ok(&format!("wharf exec app -- busybox nslookup -type=a {name}. 127.0.0.11"));
        format!("{}:", answer.split_whitespace().last().expect("an address"))
    };
    shop.ok("wharf up -d");
    shop.wait_for(call, "response:200");
    let named = address_of("proxy");
    for version in 1..=2 {
        shop.says(&format!("V={version} wharf up -d; {call}"), 0, &[&named]);
    }
    shop.ok("wharf scale proxy 2 --wait");
    shop.wait_for(call, &address_of("1.proxy"));
    hosts.end();
}
