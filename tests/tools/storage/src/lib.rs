//! Real S3 servers for tests of backups, and a proxy that adds faults. `tests/prepare backups` installs the programs.

mod proxy;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use tempfile::TempDir;

pub use proxy::{Fault, Proxy};

pub const BUCKET: &str = "backups";
pub const ACCESS_KEY: &str = "GK0123456789abcdef01234567";
pub const SECRET_KEY: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// Differs from the default of clients, so that they have to learn it.
pub const REGION: &str = "harbor";
/// The servers also answer at `BUCKET.DOMAIN`.
pub const DOMAIN: &str = "s3.test";

/// A server with an empty [`BUCKET`], behind a [`Proxy`] that is as strict as Amazon. Dropping it ends the server and
/// removes its data.
#[derive(Debug)]
pub struct Server {
    pub address: SocketAddr,
    /// Bypasses the proxy, for benchmarks.
    pub direct: SocketAddr,
    process: Child,
    folder: TempDir,
}

impl Server {
    /// Starts Garage. Port 0 chooses a free port.
    pub fn garage(listen: SocketAddr) -> Server {
        let (address, rpc) = (free_port(listen.ip()), free_port([127, 0, 0, 1].into()));
        let folder = TempDir::new().expect("a folder");
        let (config, root) = (folder.path().join("garage.toml"), folder.path().display());
        let text = format!(
            "metadata_dir = '{root}/meta'\ndata_dir = '{root}/data'\ndb_engine = 'sqlite'\nreplication_factor = 1\n\
             rpc_bind_addr = '{rpc}'\nrpc_public_addr = '{rpc}'\nrpc_secret = '{SECRET_KEY}'\n\
             [s3_api]\ns3_region = '{REGION}'\napi_bind_addr = '{address}'\nroot_domain = '.{DOMAIN}'\n"
        );
        fs::write(&config, text).expect("the configuration");
        let server =
            Server::start(program("garage").arg("-c").arg(&config).arg("server"), listen, address, folder);
        server.wait_for("/", "HTTP/");
        let run = |line: &str| {
            let output =
                program("garage").arg("-c").arg(&config).args(line.split(' ')).output().expect("garage");
            assert!(output.status.success(), "garage {line}: {output:?}");
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        run(&format!("layout assign -z test -c 100G {}", &run("node id -q")[..16]));
        run("layout apply --version 1");
        run(&format!("key import --yes {ACCESS_KEY} {SECRET_KEY}"));
        run(&format!("bucket create {BUCKET}"));
        run(&format!("bucket allow --read --write {BUCKET} --key {ACCESS_KEY}"));
        server
    }

    /// Starts MinIO. Port 0 chooses a free port.
    pub fn minio(listen: SocketAddr) -> Server {
        let (address, folder) = (free_port(listen.ip()), TempDir::new().expect("a folder"));
        let data = folder.path().join("data");
        fs::create_dir_all(data.join(BUCKET)).expect("the bucket");
        let mut command = program("minio");
        command
            .args(["server", "--quiet", "--address", &address.to_string()])
            .arg(data)
            .env("MINIO_DOMAIN", DOMAIN)
            .env("HOME", folder.path());
        command.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_SITE_REGION", REGION)]);
        let server = Server::start(&mut command, listen, address, folder);
        server.wait_for("/minio/health/cluster", " 200 ");
        server
    }

    /// Returns the size of MinIO's files for the objects below a prefix.
    pub fn stored_bytes(&self, prefix: &str) -> u64 {
        let folder = self.folder.path().join("data").join(BUCKET).join(prefix);
        let sizes =
            Command::new("find").arg(folder).args(["-type", "f", "-printf", "%s\n"]).output().expect("find");
        String::from_utf8_lossy(&sizes.stdout).lines().filter_map(|size| size.parse::<u64>().ok()).sum()
    }

    /// Returns the URL of the bucket.
    pub fn url(&self) -> String {
        format!("http://{}/{BUCKET}", self.address)
    }

    fn start(command: &mut Command, listen: SocketAddr, direct: SocketAddr, folder: TempDir) -> Server {
        assert!(std::env::var_os("PRIVATE_HOST").is_some(), "servers run only in tests/private-host");
        let log = File::create(folder.path().join("log")).expect("a log");
        let process = command.stdout(log.try_clone().expect("a log")).stderr(log).spawn();
        let address = Proxy::start(listen, direct).address;
        Server { address, direct, process: process.expect("the programs of `tests/prepare backups`"), folder }
    }

    fn wait_for(&self, path: &str, expected: &str) {
        let deadline = Instant::now() + timing::patience(Duration::from_secs(30));
        let ask = || {
            let (mut stream, mut answer) = (TcpStream::connect(self.direct)?, String::new());
            write!(stream, "GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n", self.address)?;
            stream.read_to_string(&mut answer).map(|_| answer)
        };
        while !ask().is_ok_and(|answer| answer.contains(expected)) {
            assert!(
                Instant::now() < deadline,
                "{:?}: {:?}",
                ask(),
                fs::read_to_string(self.folder.path().join("log"))
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the variables for `wharf backup`, as the beginning of a shell command.
pub fn credentials() -> String {
    format!("AWS_ACCESS_KEY_ID={ACCESS_KEY} AWS_SECRET_ACCESS_KEY={SECRET_KEY}")
}

/// Returns a command of the real restic, for a folder or the URL of a bucket.
pub fn restic(location: &str, password: &str) -> Command {
    let scheme = if location.starts_with("http") { "s3:" } else { "" };
    let mut command = program("restic");
    command.args(["--no-cache", "--no-lock", "--repo", &format!("{scheme}{location}")]);
    command.envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]);
    command.envs([("AWS_DEFAULT_REGION", REGION), ("RESTIC_PASSWORD", password)]);
    command
}

/// Tests without a server also work with Debian's restic.
fn program(name: &str) -> Command {
    let prepared = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target/backups/bin").join(name);
    let mut command = Command::new(if prepared.exists() { prepared } else { name.into() });
    command.env_clear().env("TMPDIR", std::env::temp_dir());
    command
}

fn free_port(address: IpAddr) -> SocketAddr {
    TcpListener::bind((address, 0)).and_then(|listener| listener.local_addr()).expect("a free port")
}
