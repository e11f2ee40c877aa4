//! An image registry on this host: Debian's `docker-registry` on a loopback port, behind a proxy with the latency, the
//! expiring tokens and the pull limit of a public registry (`front.rs`).

mod front;

use std::{
    fs::File,
    net::TcpListener,
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::net::{Shutdown, shutdown};
use serde_json::json;

use crate::{Hosts, in_network_of, wait_for};
use front::Front;

#[derive(Debug)]
pub struct Registry {
    process: Child,
    /// The host and port in the names of images.
    pub address: String,
    /// The host and port without the proxy.
    backend: String,
    front: Front,
    listeners: Vec<TcpListener>,
}

impl Registry {
    /// Starts a registry that stores its images in `folder`.
    pub fn start(folder: &Path) -> Registry {
        let mut registry = Registry::start_without_limits(folder);
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        registry.address = listener.local_addr().expect("its address").to_string();
        registry.serve(listener);
        registry
    }

    /// Starts hosts that pull only from a new registry. Each of them reaches it at its own loopback address.
    pub fn start_with_hosts(count: u8) -> (Hosts, Registry) {
        let mut cluster = crate::Cluster::prepare(&[]);
        let mut registry = Registry::start(cluster.folder());
        cluster.allow_registry(&registry.address);
        let hosts = Hosts::start_prepared(cluster, count);
        for host in hosts.all() {
            let listener = in_network_of(hosts.agent(host).into(), || TcpListener::bind(&registry.address));
            registry.serve(listener.expect("the port is free on the host"));
        }
        (hosts, registry)
    }

    /// Starts a registry without the proxy, for benchmarks.
    pub fn start_without_limits(folder: &Path) -> Registry {
        let settings = json!({
            "version": "0.1",
            "storage": { "filesystem": { "rootdirectory": folder.join("registry") } },
            "http": { "addr": "127.0.0.1:0", "secret": "test" },
        });
        let path = |name: &str| folder.join(name);
        std::fs::write(path("registry.yml"), settings.to_string()).expect("its settings");
        let log = File::create(path("registry.log")).expect("a log file");
        let mut command = Command::new("docker-registry");
        command.arg("serve").arg(path("registry.yml")).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let process = command.spawn().expect("docker-registry is installed");
        let address = wait_for("the registry to listen", Duration::from_secs(20), || {
            let log = std::fs::read_to_string(path("registry.log")).unwrap_or_default();
            let said = log.split_once("listening on ").map(|(_, rest)| rest);
            let address = said.and_then(|rest| rest.split(['"', ',']).next());
            address.map(str::to_owned).ok_or(log.clone())
        });
        let (backend, front) = (address.clone(), Front::new(address.clone()));
        Registry { process, address, backend, front, listeners: Vec::new() }
    }

    fn serve(&mut self, listener: TcpListener) {
        self.front.serve(listener.try_clone().expect("a second handle"));
        self.listeners.push(listener);
    }

    /// Requires this login from now on. Earlier logins and their tokens expire.
    pub fn require_login(&self, username: &str, password: &str) {
        let mut state = self.front.state();
        state.login = Some(format!("{username}:{password}"));
        state.tokens.fill(0);
    }

    /// Returns the number of requests that counted against the pull limit.
    pub fn pulls(&self) -> usize {
        self.front.state().pulls
    }

    /// Refuses all further pulls.
    pub fn reach_pull_limit(&self) {
        self.front.state().pull_limit = 0;
    }

    /// Pushes an image with skopeo. `image` has skopeo's notation, such as `oci:folder:tag`. Returns the full image
    /// name.
    pub fn push(&self, image: &str, name: &str) -> String {
        let mut push = Command::new("skopeo");
        push.args(["--insecure-policy", "copy", "--quiet", "--dest-tls-verify=false"]).arg(image);
        let output =
            push.arg(format!("docker://{}/{name}", self.backend)).output().expect("skopeo is installed");
        assert!(output.status.success(), "{output:?}");
        format!("{}/{name}", self.address)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        for listener in &self.listeners {
            let _ = shutdown(listener, Shutdown::Both);
        }
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
