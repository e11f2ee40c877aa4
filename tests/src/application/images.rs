//! Builds the images of the test application in `tests/fixtures/applications`, as one archive. They share a layer with
//! Debian's packages.
//!
//! Each image has an entrypoint that drops root privileges, a health check, a stop signal, and a volume if it stores
//! data.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::{Value, json};

use super::Edition;
use crate::archive::{add, diff_id};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/applications");

struct Application {
    name: &'static str,
    /// A shell command.
    healthcheck: &'static str,
    stop_signal: &'static str,
    volume: Option<&'static str>,
}

const APPLICATIONS: [Application; 6] = [
    Application {
        name: "postgres",
        healthcheck: "/usr/lib/postgresql/15/bin/pg_isready -q -h 127.0.0.1",
        stop_signal: "SIGINT",
        volume: Some("/var/lib/postgresql/data"),
    },
    Application {
        name: "redis",
        healthcheck: "redis-cli ping | grep -q PONG",
        stop_signal: "SIGTERM",
        volume: Some("/data"),
    },
    Application {
        name: "web",
        // The application is ready without its database, and its requests succeed as soon as that returns.
        healthcheck: "bash -c 'exec 3<>/dev/tcp/127.0.0.1/8000; printf \"GET /health HTTP/1.0\\r\\n\\r\\n\" >&3; grep -q healthy <&3'",
        stop_signal: "SIGTERM",
        volume: None,
    },
    Application {
        name: "worker",
        healthcheck: "grep -q worker.py /proc/[0-9]*/cmdline",
        stop_signal: "SIGTERM",
        volume: None,
    },
    Application {
        name: "nginx",
        healthcheck: "test -s /run/nginx.pid",
        stop_signal: "SIGQUIT",
        volume: None,
    },
    Application {
        name: "java",
        healthcheck: "python3 -c 'import urllib.request as r; r.urlopen(\"http://127.0.0.1:8080/\")'",
        stop_signal: "SIGTERM",
        volume: None,
    },
];

/// Creates a `docker-archive` of the images at `path`, with the tag `1`.
pub fn archive(path: &Path, edition: Edition) {
    write(path, &packages(edition), edition).expect("the archive is written");
}

/// Returns the archive of the layer with Debian's packages.
pub fn packages(edition: Edition) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/applications");
    let root = folder.join(match edition {
        Edition::Full => "root.tar",
        Edition::Small => "small.tar.gz",
    });
    assert!(root.exists(), "{} is missing: `tests/prepare applications` makes it", root.display());
    root
}

/// Creates `root.tar` in a folder: a Debian system with these packages and everything that the applications need.
pub fn root(folder: &Path, packages: &[&str]) {
    let mut script = Command::new(format!("{FOLDER}/root"));
    let made = script.arg(folder).args(packages).output().expect("the script starts");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
}

fn write(path: &Path, root: &Path, edition: Edition) -> io::Result<()> {
    let mut archive = tar::Builder::new(File::create(path)?);
    let mut unpack = Command::new("gzip").args(["-cdf"]).arg(root).stdout(Stdio::piped()).spawn()?;
    let root_id = diff_id(unpack.stdout.take().expect("a pipe"))?;
    assert!(unpack.wait()?.success(), "{} is damaged", root.display());
    archive.append_path_with_name(root, "root.tar")?;
    let mut manifest = Vec::new();
    for application in
        APPLICATIONS.iter().filter(|application| edition.services().contains(&application.name))
    {
        let (name, layer) = (application.name, own_layer(application.name)?);
        let config = config(application, [&root_id, &diff_id(&layer[..])?]).to_string();
        add(&mut archive, &format!("{name}.tar"), &layer, 0o644)?;
        add(&mut archive, &format!("{name}.json"), config.as_bytes(), 0o644)?;
        manifest.push(json!({
            "Config": format!("{name}.json"),
            "RepoTags": [format!("{name}:1")],
            "Layers": ["root.tar", format!("{name}.tar")],
        }));
    }
    add(&mut archive, "manifest.json", Value::from(manifest).to_string().as_bytes(), 0o644)?;
    archive.finish()
}

fn config(application: &Application, layers: [&str; 2]) -> Value {
    json!({
        "architecture": "amd64",
        "os": "linux",
        "config": {
            "Entrypoint": ["/entrypoint"],
            "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "PYTHONPATH=/app"],
            "StopSignal": application.stop_signal,
            "Volumes": application.volume.map(|path| json!({ path: {} })),
            "Healthcheck": {
                "Test": ["CMD-SHELL", application.healthcheck],
                "Interval": 2_000_000_000_u64,
                "Timeout": 30_000_000_000_u64,
                "Retries": 5,
            },
        },
        "rootfs": { "type": "layers", "diff_ids": layers },
    })
}

/// Returns a layer with the entrypoint and the files in `app`. The worker also uses a module of the web application.
fn own_layer(name: &str) -> io::Result<Vec<u8>> {
    let mut layer = tar::Builder::new(Vec::new());
    layer.append_path_with_name(format!("{FOLDER}/{name}/entrypoint"), "entrypoint")?;
    // Docker refuses a layer in which a path occurs twice.
    layer.append_dir_all("app", format!("{FOLDER}/web/app"))?;
    if name == "worker" {
        layer.append_path_with_name(format!("{FOLDER}/worker/app/worker.py"), "app/worker.py")?;
    }
    layer.into_inner()
}
