//! Measures the time to pull an image from a registry and unpack it for containers, and the required disk space.
//!
//! The image is a Debian system with PostgreSQL, Java and npm: 850 MiB in 40,000 files and four layers. The registry is
//! on this host. containerd unpacks to overlayfs, like wharf. umoci cannot download, so only its unpacking is measured.

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command},
    time::{Duration, Instant},
};

use serde_json::json;
use tests::{
    Cluster,
    application::images,
    archive::{add, diff_id},
    registry::Registry,
    wait_for,
};

/// The target: wharf should be faster than each of the others by this factor.
const TARGET_RATIO: f64 = 2.0;

/// The directories below `usr` that form layers of their own. The last layer contains the rest of the system.
const LAYERS: [&[&str]; 3] = [&["lib/jvm", "lib/x86_64-linux-gnu"], &["lib"], &["share"]];

struct Measured {
    time: Duration,
    disk_bytes: u64,
}

/// A daemon that is stopped when the value is dropped.
struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(crate) fn run(rounds: usize) -> Result<(), String> {
    crate::needs("containerd", "/usr/bin/containerd".as_ref())?;
    crate::needs("umoci", "/usr/bin/umoci".as_ref())?;
    let folder = tempfile::Builder::new().prefix("wharf-bench-").tempdir_in("/var/tmp").expect("a folder");
    let folder = folder.path();
    println!("making the image takes a few minutes");
    let archive = make_image(folder);
    let registry = Registry::start_without_limits(folder);
    let image = registry.push(&format!("docker-archive:{archive}"), "system:1");
    let layout = format!("{}/layout:1", folder.display());
    succeeds(
        Command::new("skopeo")
            .args(["--insecure-policy", "copy", "--quiet", "--src-tls-verify=false"])
            .args([&format!("docker://{image}"), &format!("oci:{layout}")]),
    );
    println!("\n{:24}{:>10}{:>14}", "", "seconds", "disk space");
    let ours = median(rounds, || wharf(&registry, &image));
    show("wharf", &ours, None);
    show("containerd", &median(rounds, || containerd(folder, &image)), Some(&ours));
    show("umoci, without download", &median(rounds, || umoci(folder, &layout)), Some(&ours));
    Ok(())
}

fn wharf(registry: &Registry, image: &str) -> Measured {
    let mut cluster = Cluster::prepare(&[]);
    cluster.allow_registry(&registry.address);
    cluster.resume();
    let store = cluster.data().join("agent/images");
    let before = disk_bytes(&store);
    let time = timed(|| drop(cluster.ok(&["image", "pull", image])));
    Measured { time, disk_bytes: disk_bytes(&store) - before }
}

fn containerd(folder: &Path, image: &str) -> Measured {
    let root = folder.join("containerd");
    fs::create_dir(&root).expect("a folder");
    let path = |name: &str| root.join(name).display().to_string();
    let settings = format!(
        "version = 2\nroot = {:?}\nstate = {:?}\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\"]\n[grpc]\naddress = {:?}\n",
        path("root"),
        path("state"),
        path("socket")
    );
    fs::write(path("config.toml"), settings).expect("its settings");
    let log = File::create(path("log")).expect("a log file");
    let mut command = Command::new("containerd");
    let daemon = command.args(["-c", &path("config.toml")]).stderr(log).spawn().expect("containerd starts");
    let daemon = Daemon(daemon);
    let ctr = |args: &[&str]| {
        let mut command = Command::new("ctr");
        command.args(["--address", &path("socket")]).args(args);
        command
    };
    wait_for("containerd to answer", Duration::from_secs(30), || {
        let output = ctr(&["version"]).output().expect("ctr is installed");
        if output.status.success() { Ok(()) } else { Err(output) }
    });
    let time = timed(|| succeeds(&mut ctr(&["images", "pull", "--plain-http", image])));
    let disk_bytes = disk_bytes(&root);
    drop(daemon);
    fs::remove_dir_all(&root).expect("its folder is removed");
    Measured { time, disk_bytes }
}

fn umoci(folder: &Path, layout: &str) -> Measured {
    let bundle = folder.join("bundle");
    let time = timed(|| succeeds(Command::new("umoci").args(["unpack", "--image", layout]).arg(&bundle)));
    let disk_bytes = disk_bytes(&bundle);
    fs::remove_dir_all(&bundle).expect("the bundle is removed");
    Measured { time, disk_bytes }
}

/// Creates the image. Returns the path of a docker-archive.
fn make_image(folder: &Path) -> String {
    images::root(folder, &["npm"]);
    let root = folder.join("root");
    fs::create_dir(&root).expect("a folder");
    let path = |name: &str| folder.join(name).display().to_string();
    succeeds(Command::new("tar").arg("-C").arg(&root).args(["-xf", &path("root.tar")]));
    let mut taken: Vec<String> = Vec::new();
    let mut layers: Vec<Vec<String>> =
        LAYERS.iter().map(|below| below.iter().map(|path| format!("./usr/{path}")).collect()).collect();
    layers.push(vec![".".to_owned()]);
    let (mut diff_ids, mut names) = (Vec::new(), Vec::new());
    let archive = path("image.tar");
    let mut image = tar::Builder::new(File::create(&archive).expect("an archive"));
    for (number, below) in layers.into_iter().enumerate() {
        let (name, file) = (format!("{number}.tar"), path("layer.tar"));
        let mut command = Command::new("tar");
        command.arg("-C").arg(&root).args(["-cf", &file]);
        succeeds(command.args(taken.iter().map(|path| format!("--exclude={path}"))).args(&below));
        diff_ids.push(diff_id(File::open(&file).expect("the layer")).expect("the layer can be read"));
        image.append_path_with_name(&file, &name).expect("the layer is added");
        names.push(name);
        taken.extend(below);
    }
    let config = json!({
        "architecture": "amd64",
        "os": "linux",
        "config": { "Cmd": ["/bin/sh"] },
        "rootfs": { "type": "layers", "diff_ids": diff_ids },
    });
    let manifest = json!([{ "Config": "config.json", "RepoTags": ["system:1"], "Layers": names }]);
    for (name, document) in [("config.json", config), ("manifest.json", manifest)] {
        add(&mut image, name, document.to_string().as_bytes(), 0o644).expect("a document is added");
    }
    image.finish().expect("the archive is complete");
    fs::remove_dir_all(&root).expect("the system is removed");
    archive
}

fn median(rounds: usize, measure: impl Fn() -> Measured) -> Measured {
    let mut all: Vec<Measured> = (0..rounds).map(|_| measure()).collect();
    all.sort_by_key(|one| one.time);
    all.swap_remove(rounds / 2)
}

fn show(name: &str, measured: &Measured, ours: Option<&Measured>) {
    let seconds = |measured: &Measured| measured.time.as_secs_f64();
    let ratio = ours.map(|ours| seconds(measured) / seconds(ours));
    let verdict = |ratio: f64| if ratio >= TARGET_RATIO { "met" } else { "missed" };
    let aim = ratio
        .map(|ratio| format!("   {ratio:.1}x, aim {TARGET_RATIO}x: {}", verdict(ratio)))
        .unwrap_or_default();
    println!("{name:24}{:>10.1}{:>10} MiB{aim}", seconds(measured), measured.disk_bytes >> 20);
}

/// Measures the duration of `work`, after flushing earlier writes to disk.
fn timed(work: impl FnOnce()) -> Duration {
    rustix::fs::sync();
    let begun = Instant::now();
    work();
    begun.elapsed()
}

fn disk_bytes(folder: &Path) -> u64 {
    let output =
        Command::new("du").args(["-s", "--block-size=1"]).arg(folder).output().expect("du is installed");
    let text = String::from_utf8_lossy(&output.stdout);
    text.split_whitespace().next().and_then(|bytes| bytes.parse().ok()).expect("a size")
}

fn succeeds(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
