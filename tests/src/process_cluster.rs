//! A cluster of servers and agents as separate processes on this machine. It is bootstrapped and joined with the CLI.

use std::{
    collections::BTreeMap,
    fs::OpenOptions,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        MutexGuard,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    cluster::{CommandOutput, NO_REGISTRY, TMPFS, kill_9, output_of, program, signal, small_demo, take_host},
    leftovers, logs, wait_for,
};

/// The general time limit, long enough for debug builds on a loaded machine.
const SOON: Duration = Duration::from_secs(60);

/// A cluster. Its daemons are named `server1`, `agent1`, and so on.
#[derive(Debug)]
pub struct ProcessCluster {
    running: BTreeMap<String, Child>,
    /// Additional arguments for all servers.
    server_args: Vec<String>,
    /// The program of all hosts and of the CLI.
    program: PathBuf,
    /// Hosts with another program.
    installed: BTreeMap<String, PathBuf>,
    /// The program in the demo image of agents that start from now on. `None`: their own.
    pub demo_program: Option<PathBuf>,
    folder: TempDir,
    before: leftovers::Host,
    _host: MutexGuard<'static, ()>,
}

impl ProcessCluster {
    /// Starts a cluster with one server.
    pub fn found() -> ProcessCluster {
        ProcessCluster::found_with(&[])
    }

    pub fn found_with(server_args: &[&str]) -> ProcessCluster {
        ProcessCluster::found_in(Path::new(TMPFS), program(), server_args)
    }

    /// Starts a cluster that stores all its files below `parent`.
    fn found_in(parent: &Path, program: PathBuf, server_args: &[&str]) -> ProcessCluster {
        let host = take_host();
        let folder = tempfile::Builder::new().prefix("wharf-test-").tempdir_in(parent).expect("a folder");
        let before = leftovers::Host::look();
        let server_args = server_args.iter().map(|&arg| arg.to_owned()).collect();
        let (running, installed) = (BTreeMap::new(), BTreeMap::new());
        let mut cluster = ProcessCluster {
            running,
            server_args,
            program,
            installed,
            demo_program: small_demo(),
            folder,
            before,
            _host: host,
        };
        cluster.init("server1");
        cluster
    }

    /// Bootstraps a cluster with a new server and waits until it is the leader. Each call creates a separate cluster.
    pub fn init(&mut self, name: &str) {
        self.init_with(name, &[]);
    }

    pub fn init_with(&mut self, name: &str, more: &[&str]) {
        let (address, data) = (self.choose_address(name), self.data(name));
        let reached = ["--name", name, "--advertise", &address, "--listen", &address, "--data", &data];
        self.ok_without_server(&[&["cluster", "init"], &reached[..], more].concat());
        self.start(name);
        self.wait_for_voters(&[name]);
    }

    /// Starts a cluster with this many servers, all of them voters, and agents.
    pub fn of(servers: usize, agents: usize) -> ProcessCluster {
        ProcessCluster::of_program(program(), servers, agents)
    }

    /// Starts a cluster with another program.
    pub fn of_program(program: PathBuf, servers: usize, agents: usize) -> ProcessCluster {
        let mut cluster = ProcessCluster::found_in(Path::new(TMPFS), program, &[]);
        cluster.add_servers(servers);
        cluster.add_agents(agents);
        cluster
    }

    /// Gives a cluster its first agents.
    pub fn add_agents(&mut self, agents: usize) {
        let token = self.token("agent", &[]);
        for name in names("agent", 1, agents) {
            self.join(&name, &token);
            self.start(&name);
        }
        self.wait_for_nodes(agents);
    }

    /// Starts a cluster of servers without agents, whose data is on the disk of `parent`.
    pub fn servers_in(parent: &Path, servers: usize) -> ProcessCluster {
        let mut cluster = ProcessCluster::found_in(parent, program(), &[]);
        cluster.add_servers(servers);
        cluster
    }

    /// Adds servers until there are this many, and waits until all are voters.
    pub fn add_servers(&mut self, servers: usize) {
        let token = self.token("server", &[]);
        for name in names("server", 2, servers) {
            self.join(&name, &token);
            self.start(&name);
        }
        let voters = names("server", 1, servers);
        self.wait_for_voters(&voters.iter().map(String::as_str).collect::<Vec<_>>());
    }

    /// Installs a program on a host, which uses it from its next start.
    pub fn install(&mut self, name: &str, program: &Path) {
        self.installed.insert(name.to_owned(), program.to_owned());
    }

    pub fn install_everywhere(&mut self, program: &Path) {
        self.installed.clear();
        self.program = program.to_owned();
    }

    pub fn program(&self, name: &str) -> &Path {
        self.installed.get(name).unwrap_or(&self.program)
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn data(&self, daemon: &str) -> String {
        self.path(daemon).display().to_string()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn socket(&self, server: &str) -> PathBuf {
        self.path(&format!("{server}.sock"))
    }

    /// Returns an address that belongs to this server permanently. Outgoing connections come from 127.0.0.1 and could
    /// use any port there, but all of 127.0.0.0/8 belongs to this host. The address is stored for joining hosts.
    fn choose_address(&self, server: &str) -> String {
        static NEXT_NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = std::process::id().wrapping_mul(1_024) | NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        let host = Ipv4Addr::from_bits(0x7f40_0000 | number & 0x003f_ffff);
        let address = format!("{host}:7400");
        std::fs::write(self.path(&format!("{server}.address")), &address).expect("a file");
        address
    }

    /// Changes the address of a stopped server like an administrator would. Returns the new address.
    pub fn move_to_another_address(&self, server: &str) -> String {
        let (before, after) = (self.address(server), self.choose_address(server));
        let path = self.path(server).join("host.json");
        let known = std::fs::read_to_string(&path).expect("what the server was told when it joined");
        std::fs::write(&path, known.replace(&before, &after)).expect("it is written");
        after
    }

    pub fn address(&self, server: &str) -> String {
        std::fs::read_to_string(self.path(&format!("{server}.address"))).expect("the address of a server")
    }

    /// Creates a join token.
    pub fn token(&self, role: &str, more: &[&str]) -> String {
        let args = [&["cluster", "token", "create", "--role", role], more].concat();
        self.ok(&args).trim().to_owned()
    }

    /// Lets a host such as `server2` or `agent1` join.
    pub fn join(&self, name: &str, token: &str) {
        let output = self.try_join(name, token);
        assert_eq!(output.code, 0, "{name} joins: {output:#?}");
    }

    pub fn try_join(&self, name: &str, token: &str) -> CommandOutput {
        let address = name.starts_with("server").then(|| self.choose_address(name));
        self.try_join_at(address, name, token)
    }

    /// Deletes all data of a stopped server, and lets it join again with the same address.
    pub fn rejoin_without_data(&self, server: &str, token: &str) {
        std::fs::remove_dir_all(self.path(server)).expect("what the server had is removed");
        let output = self.try_join_at(Some(self.address(server)), server, token);
        assert_eq!(output.code, 0, "{server} joins again: {output:#?}");
    }

    fn try_join_at(&self, address: Option<String>, name: &str, token: &str) -> CommandOutput {
        let known =
            self.address(self.running.keys().find(|name| name.starts_with("server")).expect("a server"));
        let data = self.data(name);
        let mut args = vec!["join", "--token", token, &known, "--data", &data];
        if let Some(address) = &address {
            args.extend(["--name", name, "--advertise", address, "--listen", address]);
        }
        output_of(Command::new(self.program(name)).args(&args))
    }

    pub fn start(&mut self, name: &str) {
        self.start_with(name, &[]);
    }

    /// Starts a server and waits until it answers.
    pub fn start_to_answer(&mut self, server: &str) {
        self.start(server);
        wait_for(server, SOON, || {
            let asked = self.ask(server, &["get", "services"]);
            if asked.code == 0 { Ok(()) } else { Err(format!("{asked:?}\n{}", self.log(server))) }
        });
    }

    /// Starts a daemon with additional arguments.
    pub fn start_with(&mut self, name: &str, more: &[&str]) {
        let log = OpenOptions::new().create(true).append(true).open(self.path(&format!("{name}.log")));
        let log = log.expect("a log file");
        let mut command = Command::new(self.program(name));
        command.env("WHARF_REGISTRIES", NO_REGISTRY);
        command.envs(self.demo_program.iter().map(|path| ("WHARF_DEMO_PROGRAM", path)));
        if name.starts_with("server") {
            command.arg("server").arg("--data").arg(self.path(name)).arg("--listen").arg(self.socket(name));
            command.args(&self.server_args);
        } else {
            let number = name.trim_start_matches("agent");
            command.arg("agent").arg("--data").arg(self.path(name)).args(["--name", name, "--stop-on-exit"]);
            command.arg("--run").arg(self.path(&format!("{name}.run")));
            command
                .arg("--prefix")
                .arg(format!("wht{number}"))
                .arg("--subnet")
                .arg(format!("10.21{number}.0.0/16"));
        }
        command.args(more).stdin(Stdio::null()).stdout(log.try_clone().expect("a second handle")).stderr(log);
        let child = command.spawn().expect("WHARF_BIN, or the wharf in target, can be started");
        self.running.insert(name.to_owned(), child);
    }

    /// The process id of a running daemon.
    pub fn pid(&self, name: &str) -> i32 {
        self.running[name].id() as i32
    }

    pub fn kill(&mut self, name: &str) {
        let mut child = self.running.remove(name).expect("it runs");
        kill_9(child.id() as i32);
        child.wait().expect("it has ended");
    }

    /// Stops a daemon gracefully, like a service manager does.
    pub fn stop(&mut self, name: &str) {
        signal(self.pid(name), rustix::process::Signal::TERM);
        let code = self.exit_code(name);
        assert_eq!(code, 0, "{name}: {}", self.log(name));
    }

    /// Waits until a daemon exits by itself, and returns its exit code.
    pub fn exit_code(&mut self, name: &str) -> i32 {
        let mut child = self.running.remove(name).expect("it ran");
        wait_for(name, SOON, || match child.try_wait() {
            Ok(Some(status)) => Ok(status.code().unwrap_or(-1)),
            other => Err(format!("{other:?}")),
        })
    }

    /// Returns the contents of a file in a daemon's data folder.
    pub fn file(&self, name: &str, path: &str) -> String {
        std::fs::read_to_string(self.path(name).join(path)).unwrap_or_default()
    }

    pub fn log(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default()
    }

    fn without_server(&self, args: &[&str]) -> CommandOutput {
        output_of(Command::new(&self.program).args(args))
    }

    pub fn ok_without_server(&self, args: &[&str]) {
        let output = self.without_server(args);
        assert_eq!(output.code, 0, "wharf {args:?}: {output:#?}");
    }

    /// Runs a command of the CLI with this server.
    pub fn ask(&self, server: &str, args: &[&str]) -> CommandOutput {
        self.ask_by(&self.program, server, args)
    }

    /// Runs a command of another version of the CLI.
    pub fn ask_by(&self, program: &Path, server: &str, args: &[&str]) -> CommandOutput {
        let (before, after) = args.split_at(args.iter().position(|arg| *arg == "--").unwrap_or(args.len()));
        output_of(Command::new(program).args(before).arg("--socket").arg(self.socket(server)).args(after))
    }

    /// Returns a command of a remote user, which has its own file of contexts and these environment variables.
    pub fn from_afar(&self, variables: &[(&str, &str)], args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(args).env("WHARF_CONFIG", self.path("contexts/config.yaml"));
        command.envs(variables.iter().copied());
        command
    }

    /// Runs a command that must succeed, with the first running server.
    pub fn ok(&self, args: &[&str]) -> String {
        let server = self.running.keys().find(|name| name.starts_with("server")).expect("a server");
        let output = self.ask(server, args);
        assert_eq!(output.code, 0, "wharf {args:?} at {server}: {output:#?}");
        output.stdout
    }

    /// Returns the name of the leader.
    pub fn leader(&self) -> String {
        wait_for("a leader", SOON, || {
            let seen = self.ok(&["cluster", "status"]);
            let leader =
                seen.lines().find_map(|line| line.strip_prefix("leader ")).unwrap_or_default().trim();
            if self.running.contains_key(leader) { Ok(leader.to_owned()) } else { Err(seen.clone()) }
        })
    }

    /// Waits until exactly these servers are voters.
    pub fn wait_for_voters(&self, expected: &[&str]) {
        wait_for("the votes", SOON, || {
            let seen = output_of(
                Command::new(&self.program)
                    .args(["cluster", "members", "--socket"])
                    .arg(self.socket(expected[0])),
            );
            let mut voters: Vec<&str> = seen
                .stdout
                .lines()
                .filter(|line| line.split_whitespace().nth(3) == Some("voter"))
                .filter_map(|line| line.split_whitespace().next())
                .collect();
            voters.sort_unstable();
            if voters == expected { Ok(()) } else { Err(format!("{seen:?}")) }
        });
    }

    pub fn wait_for_nodes(&self, expected: usize) {
        wait_for("the nodes", SOON, || {
            let nodes: Value =
                serde_json::from_str(&self.ok(&["get", "nodes", "-o", "json"])).unwrap_or_default();
            let ready = nodes
                .as_array()
                .map_or(0, |nodes| nodes.iter().filter(|node| node["state"] == "ready").count());
            if ready == expected { Ok(()) } else { Err(nodes.to_string()) }
        });
    }

    /// Returns the process ids of a service by slot.
    pub fn pids(&self, service: &str) -> BTreeMap<u64, i64> {
        let seen: Value = serde_json::from_str(&self.ok(&["get", "services", service, "-o", "json"]))
            .expect("JSON of a service");
        let replicas = seen["status"]["replicas"].as_array().cloned().unwrap_or_default();
        let pid =
            |replica: &Value| Some((replica["slot"].as_u64()?, replica["containers"][0]["pid"].as_i64()?));
        replicas.iter().filter_map(pid).collect()
    }

    /// Stops everything, and fails if anything of it is left on the host.
    pub fn end(mut self) {
        for agents_first in ["agent", "server"] {
            let of_kind: Vec<String> =
                self.running.keys().filter(|name| name.starts_with(agents_first)).cloned().collect();
            for name in &of_kind {
                signal(self.running[name].id() as i32, rustix::process::Signal::TERM);
            }
            for name in of_kind {
                let code = self.exit_code(&name);
                assert_eq!(code, 0, "{name}: {}", self.log(&name));
            }
        }
        wait_for("the host to be as before", Duration::from_secs(10), || {
            let left = leftovers::Host::look().since(&self.before, self.folder.path());
            if left.is_empty() { Ok(()) } else { Err(left) }
        });
    }
}

fn names(what: &str, first: usize, last: usize) -> Vec<String> {
    (first..=last).map(|number| format!("{what}{number}")).collect()
}

impl Drop for ProcessCluster {
    /// Prints the logs and cleans up after a failed test. The agents stop their containers.
    fn drop(&mut self) {
        if std::thread::panicking() {
            logs::print_all_in(self.folder.path());
        }
        for (name, child) in &mut self.running {
            let how = if name.starts_with("agent") {
                rustix::process::Signal::TERM
            } else {
                rustix::process::Signal::KILL
            };
            signal(child.id() as i32, how);
        }
        for child in self.running.values_mut() {
            let _ = child.wait();
        }
    }
}
