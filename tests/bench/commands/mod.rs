//! The time and memory of commands and dashboard pages beside Docker, by the size of the cluster and the link to it.
//!
//! `rows.txt` has the commands, and `inputs.sh` their inputs. The cluster grows from one size to the next.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Stdio},
    sync::LazyLock,
    time::{Duration, Instant},
};

use tests::{
    Hosts,
    application::compose::succeed,
    cluster::{output_of, program},
    dashboard::Dashboard,
    project::Project,
};

use crate::{memory::own_mebibytes, swarm::daemon::Daemon};

const HERE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/commands");
static ROWS: LazyLock<String> =
    LazyLock::new(|| fs::read_to_string(format!("{HERE}/rows.txt")).expect("the rows"));
const SCALES: [u32; 2] = [1, 10];
/// A laptop with a round trip of 50 ms, which reaches the cluster and Docker's engine over TCP.
const LINK: &str = r#"
    "$HERE/../../delay" 25 0; ip netns add laptop; ip link set near master lan up; ip link set far netns laptop up
    ip -n laptop address add 10.77.0.99/24 dev far; ip -n laptop link set lo up"#;
const REGISTRY: &str = "{version: '0.1', http: {addr: '127.0.0.1:5000', secret: none}, storage: {filesystem: {rootdirectory: ../registry}}}";
const PAGE: &str =
    r#"page() { curl -fsSL --noproxy '*' -b cookies -c cookies -o /dev/null "${UI%%/\?*}$1"; }"#;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    time: Duration,
    /// The peak of the largest process of the command.
    kibibytes: u64,
}

/// The costs of wharf and of its peer in each row.
type Column = Vec<[Option<Cost>; 2]>;

pub(crate) fn run(rounds: usize) -> Result<(), String> {
    let [usual, large] = measure(rounds);
    let timed = || rows().filter(|row| !row.starts_with('+'));
    for (place, title) in ["on the server", "over a link of 50 ms"].into_iter().enumerate() {
        println!("\n{title:46}      ms    peer  10x: ms    peer  growth     MiB");
        for (row, (usual, large)) in timed().zip(usual[place].iter().zip(&large[place])) {
            let ms = |cost: Option<Cost>| cost.map_or(String::new(), |it| it.time.as_millis().to_string());
            let times = String::from_iter(usual.iter().chain(large).map(|cost| format!("{:>8}", ms(*cost))));
            let [usual, large] = [usual[0], large[0]].map(Option::unwrap_or_default);
            let (name, growth) = (commands(row).0, large.time.div_duration_f64(usual.time));
            println!("{name:46.46}{times}{growth:>9.1}{:>8}", large.kibibytes >> 10);
        }
    }
    let help = succeed(Command::new(program()).arg("--help"));
    let listed = help.split("\nOptions:").next().unwrap_or_default().lines();
    let names =
        listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).filter(|it| !it.is_empty());
    let missing =
        names.filter(|name| !timed().any(|row| format!("{row} ").contains(&format!("wharf {name} "))));
    println!("\nnot timed here: {}", Vec::from_iter(missing).join(" "));
    Ok(())
}

fn rows() -> impl Iterator<Item = &'static str> {
    ROWS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn commands(row: &str) -> (&str, Option<&str>) {
    row.split_once(" <> ").map_or((row, None), |(own, peer)| (own, Some(peer)))
}

/// Returns for each size the columns of the server and of the laptop.
fn measure(rounds: usize) -> [[Column; 2]; 2] {
    let (hosts, engine) = (Hosts::start(1), Daemon::start());
    Project::on(hosts.host(1));
    let folder = hosts.cluster.folder().join("shop");
    fs::create_dir(&folder).expect("a folder");
    fs::write(folder.join("box.tar"), tests::busybox::busybox_archive()).expect("an archive");
    let variables = [("WHARF_SOCKET", text(hosts.cluster.socket())), ("DOCKER_HOST", engine.address())];
    let server = Shell { folder: folder.clone(), launcher: "env", variables };
    hosts.host(1).sh("mkdir /srv/backups");
    server.ok(&format!("{LINK}; docker load -i box.tar; wharf backup setup /srv/backups --key recovery.key"));

    // The engine's port is reachable only inside this private host.
    let mut relay = Command::new("socat");
    relay
        .arg("TCP-LISTEN:2375,fork,reuseaddr,nodelay,backlog=512")
        .arg(format!("UNIX:{}", text(engine.socket())));
    let relay = relay.stdin(Stdio::null()).spawn().expect("socat is installed");
    fs::write(folder.join("registry.yml"), REGISTRY).expect("a file");
    let mut registry = engine.in_network();
    registry.args(["docker-registry", "serve", "registry.yml"]).current_dir(&folder);
    let registry =
        registry.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("nsenter is installed");
    let token = hosts.cluster.ok(&["token", "create", "laptop", "--role", "admin"]).trim().to_owned();
    let variables = [("WHARF_TOKEN", token), ("DOCKER_HOST", "tcp://10.77.0.1:2375".to_owned())];
    let laptop = Shell { folder, launcher: "nsenter --net=/run/netns/laptop", variables };
    let columns = SCALES.map(|scale| {
        server.ok(&format!("$HERE/inputs.sh {scale}"));
        let columns = [server.column(rounds), laptop.column(rounds)];
        let [server, agent] = [hosts.server(1), hosts.agent(1)].map(|pid| own_mebibytes(pid as u32));
        println!("size {scale}: the server ends with {server} MiB, and the agent with {agent} MiB");
        columns
    });
    for mut child in [relay, registry] {
        child.kill().and_then(|()| child.wait()).expect("it ends");
    }
    columns
}

fn text(path: PathBuf) -> String {
    path.display().to_string()
}

struct Shell {
    folder: PathBuf,
    /// The command that starts the shell in its network.
    launcher: &'static str,
    variables: [(&'static str, String); 2],
}

impl Shell {
    fn command(&self, arguments: &[&str]) -> Command {
        let programs = text(program().parent().expect("a folder").to_owned());
        let mut command = Command::new("env");
        command.args(self.launcher.split(' ')).args(arguments).current_dir(&self.folder);
        command.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap_or_default()));
        command
            .env("HERE", HERE)
            .env("HOME", self.folder.with_file_name("home"))
            .envs(self.variables.clone());
        command
    }

    fn ok(&self, script: &str) {
        succeed(&mut self.command(&["bash", "-ec", script]));
    }

    fn cost(&self, script: &str, ui: &Dashboard) -> Result<Cost, String> {
        let whole = format!("{PAGE}; {script}");
        let mut command = self.command(&["time", "-q", "-f", "%M", "-o", "../memory", "bash", "-c", &whole]);
        let began = Instant::now();
        let output = output_of(command.env("UI", &ui.address));
        let time = began.elapsed();
        eprintln!("{:>8} ms  {script}", time.as_millis());
        // `status` reports problems with these codes.
        if !matches!(output.code, 0 | 12 | 13) {
            return Err(format!("{script}: {output:#?}"));
        }
        let memory = fs::read_to_string(self.folder.with_file_name("memory")).expect("GNU time is installed");
        Ok(Cost { time, kibibytes: memory.trim().parse().expect("a number") })
    }

    /// Runs all rows in each round, and returns the medians.
    fn column(&self, rounds: usize) -> Column {
        let ui = Dashboard::start(&mut self.command(&["wharf"]));
        self.ok(&format!("curl -fsSL --noproxy '*' -b cookies -c cookies -o /dev/null '{}'", ui.address));
        let run_row = |row: &str| {
            if let Some(preparation) = row.strip_prefix('+') {
                self.ok(preparation);
                return None;
            }
            let (own, peer) = commands(row);
            let own = self.cost(own, &ui).unwrap_or_else(|failure| panic!("{failure}"));
            // Docker sometimes fails to remove a network. Its cell then stays empty.
            let peer =
                peer.and_then(|peer| self.cost(peer, &ui).inspect_err(|failure| eprintln!("{failure}")).ok());
            Some([Some(own), peer])
        };
        let all: Vec<Column> = (0..rounds).map(|_| rows().filter_map(run_row).collect()).collect();
        let median = |row: usize, side: usize| {
            let mut costs = Vec::from_iter(all.iter().map(|round| round[row][side]));
            costs.sort();
            costs[rounds / 2]
        };
        (0..all[0].len()).map(|row| [median(row, 0), median(row, 1)]).collect()
    }
}
