//! The Compose file of the test application, unchanged, on three hosts. `bench compose` runs it under Docker Compose.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    process::Command,
    time::Duration,
};

use serde_json::Value;
use tests::{
    Hosts,
    application::{
        Pace, Payments, URL,
        compose::{BASE_IMAGE, PORT, Project, succeed},
    },
    curl::Curl,
    http::get_at,
    wait_for,
};

const SOON: Duration = Duration::from_secs(60);
const SERVICES: [&str; 5] = ["postgres", "order-queue", "web", "worker", "nginx"];

struct Shop {
    hosts: Hosts,
    project: Project,
}

impl Shop {
    fn deploy() -> Shop {
        let shop = Shop { hosts: Hosts::start(3), project: Project::copy() };
        let project = &shop.project;
        succeed(
            project
                .isolate_builders(&mut Command::new("podman"))
                .arg("import")
                .arg(project.base_files())
                .arg(BASE_IMAGE),
        );
        shop.ok(&["image", "push", "-n", "shop", project.images().to_str().expect("UTF-8")]);
        assert_eq!(shop.apply(), SERVICES);
        shop
    }

    /// Runs a command in the folder of the project.
    #[track_caller]
    fn ok(&self, args: &[&str]) -> String {
        let mut command = self.hosts.cluster.command(args);
        succeed(self.project.isolate_builders(command.current_dir(self.project.folder())))
    }

    /// Applies the project, and returns the services whose replicas were replaced.
    #[track_caller]
    fn apply(&self) -> Vec<&'static str> {
        let before = self.replicas("id");
        self.ok(&["apply", "--wait", "-f", "compose.yaml"]);
        let after = self.replicas("id");
        SERVICES.into_iter().filter(|service| before.get(service) != after.get(service)).collect()
    }

    /// Returns a field of the running replicas of each service.
    fn replicas(&self, field: &str) -> BTreeMap<&'static str, BTreeSet<String>> {
        let of = |name| {
            let seen = self.hosts.cluster.wharf(&["get", "services", name, "-n", "shop", "-o", "json"]);
            let service: Value = serde_json::from_str(&seen.stdout).unwrap_or_default();
            let all = service["status"]["replicas"].as_array().into_iter().flatten();
            let running = all.filter(|replica| replica["desired"] != "stopped");
            (name, running.filter_map(|replica| Some(replica[field].as_str()?.to_owned())).collect())
        };
        SERVICES.into_iter().map(of).collect()
    }

    fn get(&self, path: &str) -> Result<String, String> {
        get_at(self.hosts.address(1), PORT, path)
    }

    fn upload(&self, name: &str) -> String {
        assert_eq!(self.get(&format!("/upload/{name}")).as_deref(), Ok("uploaded"));
        self.get(&format!("/uploads/{name}")).expect("nginx serves the file that the application wrote")
    }

    fn wait_for_orders(&self, count: usize) {
        wait_for("the worker", SOON, || match self.get("/") {
            Ok(text) if text == format!("{count} orders") => Ok(()),
            other => Err(other),
        });
    }
}

#[test]
#[ignore = "its packages and images take three minutes: tests/run long"]
fn compose_file_runs_unchanged_on_three_hosts() {
    let shop = Shop::deploy();
    let Shop { hosts, project } = &shop;

    let authority = project.folder().join("../ca.pem");
    std::fs::write(&authority, hosts.cluster.ok(&["proxy", "ca"])).expect("a file");
    for host in hosts.all() {
        assert_eq!(
            Curl::at(hosts.address(host), &authority).get(&format!("{URL}/order")).expect(200),
            "ordered"
        );
    }
    shop.wait_for_orders(3);
    assert_eq!(shop.upload("first"), "hello");
    check_isolation(&shop);

    assert_eq!(shop.apply(), [""; 0], "a second apply changes nothing");
    shop.ok(&["diff", "-f", "compose.yaml"]);

    let payments = Payments::start(SocketAddr::new(hosts.address(1), PORT), Pace::FAST);
    let without_failures = |what, work: &dyn Fn()| {
        let failed = payments.during(what, work);
        assert!(failed.is_empty(), "{failed:#?}");
    };
    without_failures("a changed variable", &|| {
        project.edit(".env", "GREETING=hello", "GREETING=welcome");
        assert_eq!(shop.apply(), ["web"]);
    });
    assert_eq!(shop.upload("second"), "welcome");
    without_failures("a changed file in a subfolder", &|| {
        project.edit("site/servers/shop.conf", "listen 80;", "listen 80; location /new { return 200 new; }");
        assert_eq!(shop.apply(), ["nginx"]);
    });
    assert_eq!(shop.get("/new").as_deref(), Ok("new"));
    without_failures("a move of the shared volume", &|| {
        let nodes = &shop.replicas("node")["web"];
        let other = hosts.all().map(|host| format!("host-{host}")).find(|node| !nodes.contains(node));
        let other = other.expect("the users of the volume share a node");
        shop.ok(&["volume", "move", "uploads", &other, "-n", "shop", "--wait"]);
        assert_eq!(shop.replicas("node")["nginx"], BTreeSet::from([other]));
    });
    let acknowledged = payments.end();

    shop.ok(&["down"]);
    assert_eq!(shop.apply(), SERVICES);
    acknowledged.verify(&shop.get("/paid").expect("the payments"));
    assert_eq!(shop.get("/uploads/first").as_deref(), Ok("hello"), "`down` keeps the volumes");
    shop.ok(&["down"]);
    shop.hosts.end();
}

/// The password is not part of a service, and nginx has no network in common with the database.
fn check_isolation(shop: &Shop) {
    let services = shop.ok(&["get", "services", "-n", "shop", "-o", "json"]);
    assert!(services.contains("DATABASE_PASSWORD") && !services.contains("correct horse"), "{services}");
    let reaches = |from, to: &str| {
        let script = format!("exec 3<>/dev/tcp/{to}");
        let args = ["exec", from, "-n", "shop", "--", "timeout", "5", "bash", "-c", &script];
        shop.hosts.cluster.wharf(&args).code == 0
    };
    assert!(reaches("worker", "postgres/5432") && reaches("worker", "order_queue/6379"));
    assert!(reaches("nginx", "web/8000") && !reaches("nginx", "postgres/5432"));
}

mod needs_backups {
    use super::*;

    #[test]
    #[ignore = "its packages and images take three minutes: tests/run long"]
    fn three_new_hosts_bring_the_application_back_from_minio() {
        let mut shop = Shop::deploy();
        let bucket = storage::Server::minio(SocketAddr::from(([10, 77, 0, 1], 9000)));
        let backup = |verb: &str| {
            format!("{} wharf backup {verb} {}/wharf --key $TMPDIR/key", storage::credentials(), bucket.url())
        };
        let authority = shop.project.folder().join("../ca.pem");
        std::fs::write(&authority, shop.ok(&["proxy", "ca"])).expect("a file");
        let payments = Payments::start(SocketAddr::new(shop.hosts.address(1), PORT), Pace::FAST);
        let failed = payments.during("the first backup", || drop(shop.hosts.host(1).sh(&backup("setup"))));
        assert!(failed.is_empty(), "{failed:#?}");
        let acknowledged = payments.end();
        shop.upload("first");
        shop.ok(&["backup", "now"]);

        for lost in 1..=3 {
            shop.hosts.host(lost).lose_power();
            shop.hosts.boot_next();
        }
        let first = shop.hosts.host(4);
        first.found_cluster();
        for (host, role) in [(5, "server"), (5, "agent"), (6, "server"), (6, "agent")] {
            let token = first.ok(&["cluster", "token", "create", "--role", role]);
            shop.hosts.host(host).ok(&["join", "--token", token.trim(), "10.77.0.14:7400"]);
            shop.hosts.host(host).start(role);
        }
        first.wait_for_nodes(3);
        print!("{}", first.sh(&backup("recover-cluster --yes")));
        wait_for("the application", 3 * SOON, || {
            get_at([10, 77, 0, 14].into(), PORT, "/")
                .map_err(|_| first.sh("wharf status; wharf get services -A"))
        });
        let get = |host, path| {
            Curl::at([10, 77, 0, host].into(), &authority).get(&format!("{URL}{path}")).expect(200).to_owned()
        };
        acknowledged.verify(&get(14, "/paid"));
        (14..=16).for_each(|host| assert_eq!(get(host, "/uploads/first"), "hello"));
        first.ok(&["backup", "now"]);
        first.ok(&["status"]);
        shop.hosts.end();
    }
}
