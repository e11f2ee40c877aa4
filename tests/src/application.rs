//! The test application in `tests/fixtures/applications`: PostgreSQL, Redis, nginx, gunicorn, a worker and Java, from
//! Debian's packages. Tests deploy it with [`Application::deploy`] and use it through [`Payments`].

pub mod compose;
pub mod images;
mod payments;

use std::{fs::File, path::PathBuf, process::Stdio, time::Duration};

use serde_json::Value;
use tempfile::TempDir;

pub use payments::{Failure, Pace, Payments};

use crate::{Registry, cli::Cli, cluster::CommandOutput, wait_for};

const SOON: Duration = Duration::from_secs(120);

/// The port of the route without TLS, on every host.
pub const PORT: u16 = 80;
/// The URL of the route with TLS.
pub const URL: &str = "https://shop.test";

const MANIFESTS: [&str; 3] = [
    concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/applications/application.yaml"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/applications/java.yaml"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/applications/dumps.yaml"),
];
const SERVICES: [&str; 6] = ["postgres", "redis", "web", "worker", "nginx", "java"];

/// The size of the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edition {
    Full,
    /// Without Java and dumps, and with small images, for emulated hosts.
    Small,
}

impl Edition {
    pub fn services(self) -> &'static [&'static str] {
        match self {
            Edition::Full => &SERVICES,
            Edition::Small => &SERVICES[..5],
        }
    }

    fn manifests(self) -> &'static [&'static str] {
        match self {
            Edition::Full => &MANIFESTS,
            Edition::Small => &MANIFESTS[..1],
        }
    }
}

/// The application in a cluster.
#[derive(Debug)]
pub struct Application {
    cli: Cli,
    edition: Edition,
    /// The files from which secrets are set.
    folder: TempDir,
}

impl Application {
    /// Pushes the images into the cluster, sets the secrets, and waits until the services run.
    pub fn deploy(cli: Cli, edition: Edition) -> Application {
        Application::deploy_from(None, cli, edition)
    }

    /// Like [`Application::deploy`], but with the images in a registry if there is one.
    pub fn deploy_from(registry: Option<&Registry>, cli: Cli, edition: Edition) -> Application {
        let folder = tempfile::Builder::new().prefix("wharf-shop-").tempdir().expect("a temporary folder");
        let application = Application { cli, edition, folder };
        let archive = application.folder.path().join("images.tar");
        images::archive(&archive, edition);
        if let Some(registry) = registry {
            for name in edition.services() {
                registry
                    .push(&format!("docker-archive:{}:{name}:1", archive.display()), &format!("{name}:1"));
            }
        } else {
            let pushed = application.cli.ok(&["image", "push", archive.to_str().expect("UTF-8")]);
            let count = pushed.lines().filter(|line| line.starts_with("pushed ")).count();
            assert_eq!(count, edition.services().len(), "{pushed}");
        }
        std::fs::remove_file(&archive).expect("the archive is removed");

        let password = application.file("postgres-password", "correct horse");
        let input = Stdio::from(File::open(&password).expect("the file"));
        let set = application.cli.run_with_stdin(&["secret", "set", "postgres-password"], input);
        assert_eq!(set.code, 0, "{set:#?}");
        application.set_login("postgres", "correct horse");
        let read = |path: &&str| std::fs::read_to_string(path).expect("a manifest");
        let manifests = edition.manifests().iter().map(read).collect::<Vec<_>>().join("---\n");
        let prefix = registry.map(|registry| format!("{}/", registry.address)).unwrap_or_default();
        // Paths in a manifest are relative to its file.
        let manifests = manifests
            .replace("{file: ", concat!("{file: ", env!("CARGO_MANIFEST_DIR"), "/fixtures/applications/"));
        application.file("all.yaml", &manifests.replace("  image: ", &format!("  image: {prefix}")));
        application.apply(&[]);
        application
    }

    /// Applies the manifests with additional options, and waits for the rollouts.
    pub fn apply(&self, options: &[&str]) {
        let file = self.folder.path().join("all.yaml");
        self.cli.ok(&[&["apply", "--wait", "-f", file.to_str().expect("UTF-8")], options].concat());
    }

    /// Sets the name and password with which the application uses the database, and waits for the rollouts.
    pub fn set_login(&self, user: &str, password: &str) {
        let [user, password] = [("user", user), ("password", password)]
            .map(|(key, value)| format!("{key}={}", self.file(key, value)));
        self.cli.ok(&["secret", "set", "shop-login", "--wait", "--file", &user, "--file", &password]);
    }

    /// Runs statements as the administrator of PostgreSQL, and returns their rows without headers.
    pub fn sql(&self, statements: &str) -> String {
        self.sql_in("postgres", statements)
    }

    /// Like [`Application::sql`], in another database.
    pub fn sql_in(&self, database: &str, statements: &str) -> String {
        self.cli.ok(&[
            "exec",
            "postgres",
            "--",
            "/usr/lib/postgresql/15/bin/psql",
            "--username",
            "postgres",
            "--dbname",
            database,
            "-Atc",
            statements,
        ])
    }

    /// Returns a file with the certificate of the CA that has signed the one of [`URL`].
    pub fn authority(&self) -> PathBuf {
        self.file("ca.pem", &self.cli.ok(&["proxy", "ca"])).into()
    }

    fn file(&self, name: &str, contents: &str) -> String {
        let path = self.folder.path().join(name);
        std::fs::write(&path, contents).expect("a file");
        path.to_str().expect("UTF-8").to_owned()
    }

    /// Returns the node on which the first replica of a service runs.
    pub fn node_of(&self, service: &str) -> String {
        wait_for(&format!("the node of {service}"), SOON, || {
            let seen = self.cli.run(&["get", "services", service, "-o", "json"]);
            let service: Value = serde_json::from_str(&seen.stdout).unwrap_or_default();
            let node = replicas(&service).find_map(|replica| replica["node"].as_str());
            node.map(str::to_owned).ok_or(seen)
        })
    }

    /// Returns the last events, and the last lines of the web application.
    pub fn logs(&self) -> String {
        let [events, lines] = [&["events", "--tail", "60"][..], &["logs", "web", "--tail", "60"]]
            .map(|args| self.cli.run(args).stdout);
        format!("{events}\n{lines}")
    }

    /// Fails with the state of the first service that lacks ready replicas.
    pub fn check_all(&self) -> Result<(), CommandOutput> {
        self.edition.services().iter().try_for_each(|service| self.check(service))
    }

    /// Fails with the state of the service if it lacks ready replicas.
    pub fn check(&self, service: &str) -> Result<(), CommandOutput> {
        let seen = self.cli.run(&["get", "services", service, "-o", "json"]);
        let service: Value = serde_json::from_str(&seen.stdout).unwrap_or_default();
        let ready = replicas(&service).filter(|replica| replica["ready"] == true).count();
        if service["spec"]["replicas"] == ready { Ok(()) } else { Err(seen) }
    }
}

/// Returns the replicas that are not to be stopped.
fn replicas(service: &Value) -> impl Iterator<Item = &Value> {
    let all = service["status"]["replicas"].as_array().into_iter().flatten();
    all.filter(|replica| replica["desired"] != "stopped")
}
