//! Off-site backups beside restic, of the same volume on XFS and into the same MinIO server.
//!
//! The volume has two files of 1 GB with rows of numbers, and 100,000 small files, or `WHARF_FILES`. Its container writes
//! to both large files all the time, as a database does. The page cache is warm for both programs.
//!
//! The second part measures the longest wait of a client of PostgreSQL with 2 GB on ext4, which has no reflinks.
//! The parts in [`uploads`] follow. `WHARF_PARTS` selects some of [`PARTS`].

mod uploads;

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use tests::{
    Hosts,
    application::{Edition, compose::succeed, images},
    cluster::output_of,
    leftovers,
    project::Project,
};

const PARTS: &str = "files,waits,uploads,index";
const VOLUMES: &str = "/var/lib/wharf/agent/volumes";
const SERVICE: &str = "
  db:
    <<: *idle
    command: sh -c 'while sleep 0.1; do for n in 1 2; do date | dd of=/data/table$$n conv=notrunc 2>&-; done; done'
    volumes: ['data:/data']
volumes: {data: {}}";
const POSTGRES: &str = "
  db:
    image: postgres:1
    environment: {POSTGRES_PASSWORD: secret, PGDATABASE: postgres}
    volumes: ['rows:/var/lib/postgresql/data']
volumes: {rows: {}}";
const PGBENCH: &str = "wharf exec shop/db -- /usr/lib/postgresql/15/bin/pgbench -U postgres";

pub(crate) fn run() -> Result<(), String> {
    let parts = std::env::var("WHARF_PARTS").unwrap_or_else(|_| PARTS.to_owned());
    let parts = Vec::from_iter(parts.split(','));
    if let Some(unknown) = parts.iter().find(|part| !PARTS.split(',').any(|known| known == **part)) {
        return Err(format!("WHARF_PARTS has {unknown:?}, which is none of {PARTS}"));
    }
    let files = std::env::var("WHARF_FILES")
        .map_or(Ok(100_000), |it| it.parse())
        .map_err(|_| "WHARF_FILES is no number")?;
    let hosts = Hosts::start(2);
    hosts.cluster.ok(&["node", "cordon", "host-2"]);
    let host = hosts.host(1);
    host.sh(&format!("cd $TMPDIR; truncate -s 40G disk; mkfs.xfs -q disk; mount -o loop disk {VOLUMES}"));
    let (project, bucket) =
        (Project::on(host), storage::Server::minio(SocketAddr::from(([10, 77, 0, 1], 9000))));
    project.write(SERVICE);
    let url = format!("http://{}/{}", bucket.direct, storage::BUCKET);
    project.ok(&format!("wharf up -d; {} wharf backup setup {url}/wharf", storage::credentials()));
    let rig = Rig { hosts: &hosts, project, bucket, url };
    // restic cannot work in a folder of another mount namespace.
    succeed(Command::new("sh").args(["-ec", "mkdir /srv/disk; mount -o loop $TMPDIR/disk /srv/disk"]));
    measure(rig.restic("init", Path::new("/")), "restic");
    images::archive(&host.path("/srv/images.tar"), Edition::Small);
    host.ok(&["image", "push", "-n", "shop", "/srv/images.tar"]);
    let run = |part, measure: &dyn Fn()| parts.contains(&part).then(measure);
    run("files", &|| measure_files(&rig, files));
    run("index", &|| uploads::measure_index(&rig));
    run("uploads", &|| uploads::measure_postgres(&rig));
    run("waits", &|| measure_waits_of_postgres(&hosts, &rig.project));
    Ok(())
}

struct Rig<'a> {
    hosts: &'a Hosts,
    project: Project<'a>,
    bucket: storage::Server,
    url: String,
}

impl Rig<'_> {
    fn restic(&self, line: &str, folder: &Path) -> Command {
        let mut command = storage::restic(&format!("{}/restic", self.url), "password");
        command.args(line.split(' ')).args(["--no-cache=false", "--cache-dir"]);
        command.arg(std::env::temp_dir().join("cache")).current_dir(folder);
        command
    }

    fn wharf(&self, line: &str) -> Command {
        self.hosts.cluster.command(&Vec::from_iter(line.split(' ')))
    }

    /// Returns the folder of host 1 that has a file, as restic sees it.
    fn folder_with(&self, file: &str) -> PathBuf {
        let there = self.project.ok(&format!("dirname $(find {VOLUMES}/* -name {file} | head -1)"));
        PathBuf::from(there.trim().replace(VOLUMES, "/srv/disk"))
    }
}

fn measure_files(rig: &Rig<'_>, files: usize) {
    let data = rig.folder_with("table1");
    let fill = "for n in 1 2; do shuf -ri 0-999999999 | head -c 1GB >table$n; done";
    succeed(Command::new("sh").args(["-ec", fill]).current_dir(&data));
    write_files(&data, 0..files, "first");
    println!("{files} files{:>30}{:>24}", "wharf", "restic");
    for (case, ours, theirs) in [
        ("first backup", "backup now shop/data", "backup ."),
        ("after a change", "backup now shop/data", "backup ."),
        ("restore", "backup restore shop/data --as shop/copy", "restore latest --target ../.restic"),
    ] {
        write_files(&data, (0..files).step_by(files.div_ceil(100)), case);
        let theirs = measure(rig.restic(theirs, &data), "/restic ");
        let ours = measure(rig.wharf(ours), "backup-worker");
        println!("{case:18}{ours:>24}{theirs:>24}");
    }
    print_freezes(&rig.hosts.log(1, "agent"));
}

/// One client updates 200 random rows per second, so all files of the table change all the time.
fn measure_waits_of_postgres(hosts: &Hosts, project: &Project<'_>) {
    hosts
        .host(2)
        .sh(&format!("cd $TMPDIR; truncate -s 12G ext4; mkfs.ext4 -q ext4; mount -o loop ext4 {VOLUMES}"));
    project.ok("wharf down -v --now --yes; wharf node uncordon host-2; wharf node cordon host-1");
    project.write(POSTGRES);
    project.ok("wharf up -d --wait");
    project.ok(&format!("{PGBENCH} --initialize --quiet --scale 135; sync"));
    println!("PostgreSQL with 2 GB on ext4");
    let backup = "wharf backup now shop/rows";
    // Each backup has to end within the seconds of its load.
    for (case, command, seconds) in
        [("no backup", "true", 20), ("first backup", backup, 150), ("next backup", backup, 90)]
    {
        let load = format!("{PGBENCH} -n --rate 200 --time {seconds} --log --log-prefix /tmp/waits");
        project.ok(&format!("{load} & sleep 5; {command}; kill -0 $!; wait $!"));
        let log = project.ok("wharf exec shop/db -- sh -c 'cat /tmp/waits*; rm /tmp/waits*'");
        let waits = log.lines().filter_map(|line| line.split(' ').nth(2)?.parse().ok());
        println!("{case:18}longest wait: {:.0?}", Duration::from_micros(waits.max().expect("a transaction")));
    }
    print_freezes(&hosts.log(2, "agent"));
}

fn print_freezes(log: &str) {
    println!(
        "freezes in ms: {:?}",
        Vec::from_iter(log.lines().filter_map(|line| Some(line.split_once("frozen_ms=")?.1)))
    );
}

fn write_files(folder: &Path, numbers: impl Iterator<Item = usize>, version: &str) {
    for number in numbers {
        let parent = folder.join((number / 500).to_string());
        let content = format!("{version} {number}\n").repeat(100);
        fs::create_dir_all(&parent)
            .and_then(|()| fs::write(parent.join(number.to_string()), content))
            .expect("a file");
    }
}

/// Returns the time until the results are on disk, and the peak memory of the processes with `name` in their commands.
fn measure(mut command: Command, name: &str) -> String {
    rustix::fs::sync();
    let (begun, mut peak_kib) = (Instant::now(), 0_u64);
    let running = thread::spawn(move || (output_of(&mut command), rustix::fs::sync(), begun.elapsed()));
    while !running.is_finished() {
        for process in leftovers::processes().into_iter().filter(|process| process.command.contains(name)) {
            let status = fs::read_to_string(format!("/proc/{}/status", process.pid)).unwrap_or_default();
            let peak = status
                .split_once("VmHWM:")
                .and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
            peak_kib = peak_kib.max(peak.unwrap_or(0));
        }
        thread::sleep(Duration::from_millis(100));
    }
    let (output, (), took) = running.join().expect("the command ends");
    assert_eq!(output.code, 0, "{output:#?}");
    format!("{took:.1?}, {} MiB", peak_kib >> 10)
}
