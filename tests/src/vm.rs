//! Virtual machines, which give a test a whole host with its own kernel that can lose power.
//!
//! A [`Machine`] uses QEMU, with KVM if the host has it. Emulation works everywhere, but is about ten times slower,
//! so deadlines must be longer. A machine boots a cloud kernel of Debian with only cgroup v2, from an in-memory file
//! system with busybox, the program under test and files of the test. `/var` is a disk that survives
//! [`Machine::kill`] and [`Machine::boot`]. A [`Network`] connects machines, and can disconnect them. A [`Fleet`] is
//! a cluster of machines.
//!
//! Start reading at [`Builder`]. Machines stop when they are dropped or the test process ends.

mod architecture;
mod base64;
mod channel;
mod cpio;
mod fleet;
mod kernel;
mod network;
mod packaged;
mod qemu;

use std::{
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use tempfile::TempDir;

pub use architecture::{Architecture, prepared};
pub use channel::ScriptOutput;
pub use fleet::{Fleet, address};
pub use kernel::Debian;
pub use network::{Cable, Network};
pub use packaged::Packaged;
pub use qemu::Processor;

use self::{
    channel::Channel,
    cpio::Initramfs,
    kernel::Kernel,
    qemu::{Forward, Hardware},
};
use crate::cluster::program;
use crate::logs;

/// The time limit for booting, which takes about three seconds on an idle host.
const BOOT: Duration = Duration::from_secs(60);
/// The time limit for booting with systemd, which starts dozens of programs.
const SYSTEMD_BOOT: Duration = Duration::from_secs(300);
/// The default time limit for scripts.
const SCRIPT: Duration = Duration::from_secs(180);

/// The configuration of a new machine.
#[derive(Debug)]
pub struct Builder {
    name: String,
    kernel: Debian,
    memory_mib: u32,
    cpus: u32,
    disk_mib: Option<u32>,
    system: System,
    files: Initramfs,
    arguments: Vec<String>,
    cable: Option<(Cable, String)>,
    forwards: Vec<Forward>,
}

/// The operating system of a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum System {
    /// Busybox in memory.
    Small,
    /// Debian with systemd on a disk that `tests/tools/vm/root` has created.
    Debian,
}

/// A virtual machine, which may be switched off.
#[derive(Debug)]
pub struct Machine {
    name: String,
    system: System,
    hardware: Hardware,
    /// `None` while the machine is off. Tests may use a machine from several threads, but only one script runs at a
    /// time.
    running: Mutex<Option<Running>>,
    cable: Option<Cable>,
    _folder: TempDir,
}

#[derive(Debug)]
struct Running {
    channel: Channel,
    /// The QEMU process, which is killed when dropped.
    process: qemu::Process,
}

impl Builder {
    /// Selects the kernel. The default is that of Debian 13.
    pub fn kernel(mut self, kernel: Debian) -> Builder {
        self.kernel = kernel;
        self
    }

    pub fn memory_mib(mut self, memory: u32) -> Builder {
        self.memory_mib = memory;
        self
    }

    pub fn cpus(mut self, cpus: u32) -> Builder {
        self.cpus = cpus;
        self
    }

    /// Sets the size of the disk for `/var`. Without it, `/var` is in memory.
    pub fn disk_mib(mut self, size: u32) -> Builder {
        self.disk_mib = Some(size);
        self
    }

    pub fn file(mut self, path: &str, contents: impl Into<Vec<u8>>) -> Builder {
        self.files.file(&self.inside(path), 0o755, contents);
        self
    }

    /// Copies a file of this host.
    pub fn copy(mut self, path: &str, from: &Path) -> Builder {
        self.files.copy(&self.inside(path), from);
        self
    }

    /// Returns the path in the initial file system for a path in the machine.
    fn inside(&self, path: &str) -> String {
        match self.system {
            System::Small => path.to_owned(),
            System::Debian => format!("/put{path}"),
        }
    }

    /// Copies a program of this host to `/usr/bin`, with its shared libraries.
    pub fn program(mut self, from: &Path) -> Builder {
        let name = from.file_name().expect("a program has a name").to_string_lossy().into_owned();
        self.files.program(&format!("/usr/bin/{name}"), from);
        self
    }

    /// Adds an argument to the kernel's command line.
    pub fn kernel_argument(mut self, argument: &str) -> Builder {
        self.arguments.push(argument.to_owned());
        self
    }

    /// Connects `eth0` to a network. The address includes its prefix length, such as `10.77.0.1/24`.
    pub fn connect(mut self, network: &Network, address: &str) -> Builder {
        self.cable = Some((network.cable(), address.to_owned()));
        self
    }

    /// Forwards a free TCP port of this host to a port of the machine, independently of its network: see
    /// [`Machine::forwarded`].
    pub fn forward(mut self, there: u16) -> Builder {
        // The port is free now, and the kernel does not assign it again for a long time.
        let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        self.forwards.push(Forward { here: free.expect("a port"), there });
        self
    }

    /// Boots the machine and waits until it is usable.
    pub fn start(mut self) -> Machine {
        let kernel = Kernel::find(self.kernel);
        let architecture = self.kernel.architecture();
        kernel.add_modules(&mut self.files);
        self.files.copy("/bin/busybox", &architecture.busybox());
        let folder =
            tempfile::Builder::new().prefix("wharf-vm-").tempdir().expect("a folder of the machine's");
        let initramfs = folder.path().join("initramfs");
        self.files.write(&initramfs).expect("the file system of the machine is written");
        let disk = match self.system {
            System::Small => self.disk_mib.map(|size| qemu::make_disk(&folder.path().join("disk"), size)),
            System::Debian => Some(qemu::make_overlay(&folder.path().join("disk"), architecture)),
        };
        self.arguments.push(format!("vm.name={}", self.name));
        let cable = self.cable.map(|(cable, address)| {
            self.arguments.push(format!("vm.address={address}"));
            cable
        });
        let hardware = Hardware {
            name: self.name.clone(),
            memory_mib: self.memory_mib,
            cpus: self.cpus,
            debian: self.kernel,
            kernel: kernel.image(),
            initramfs,
            arguments: self.arguments,
            disk,
            cable: cable.clone(),
            forwards: self.forwards,
            channel: folder.path().join("channel"),
            console: folder.path().join("console"),
        };
        let running = Mutex::new(None);
        let machine =
            Machine { name: self.name, system: self.system, hardware, running, cable, _folder: folder };
        machine.boot();
        machine
    }
}

impl Machine {
    /// Returns a machine with busybox, `nft` and the program under test as `wharf`.
    pub fn builder(name: &str) -> Builder {
        let mut files = Initramfs::default();
        files.file("/init", 0o755, include_str!("vm/init.sh"));
        files.link("/bin/sh", "busybox");
        for folder in ["proc", "sys", "dev", "run", "tmp", "mnt", "root", "var", "etc", "sbin", "usr/sbin"] {
            files.folder(folder);
        }
        // The kernel opens the console for /init before /dev is mounted.
        files.character_device("/dev/console", 5, 1);
        files.file("/etc/passwd", 0o644, "root:x:0:0:root:/root:/bin/sh\n");
        files.file("/etc/group", 0o644, "root:x:0:\n");
        files.link("/sbin/modprobe", "/bin/busybox");
        files.program("/usr/bin/wharf", &program());
        files.program("/usr/sbin/nft", &find_program("nft"));
        files.file("/serve-tests", 0o755, include_str!("vm/serve.sh"));
        Machine::of(name, System::Small, files)
    }

    /// Returns a Debian machine with systemd and Debian's firewalls, but without wharf.
    pub fn debian(name: &str) -> Builder {
        let mut files = Initramfs::default();
        files.file("/init", 0o755, include_str!("vm/boot.sh"));
        files.link("/bin/sh", "busybox");
        for folder in ["proc", "sys", "dev", "mnt", "put", "sbin", "usr/bin", "usr/sbin"] {
            files.folder(folder);
        }
        files.character_device("/dev/console", 5, 1);
        files.link("/sbin/modprobe", "/bin/busybox");
        let builder = Machine::of(name, System::Debian, files).memory_mib(1024);
        // Keeps the interface names that the tests use.
        let builder = builder.kernel_argument("net.ifnames=0").kernel_argument("systemd.show_status=no");
        builder.kernel_argument(&format!("systemd.hostname={name}"))
    }

    fn of(name: &str, system: System, files: Initramfs) -> Builder {
        Builder {
            name: name.to_owned(),
            kernel: Debian::default(),
            memory_mib: 768,
            cpus: 2,
            disk_mib: None,
            system,
            files,
            arguments: Vec::new(),
            cable: None,
            forwards: Vec::new(),
        }
    }

    /// Switches the machine on, also after [`Machine::kill`].
    pub fn boot(&self) {
        let mut running = self.running();
        assert!(running.is_none(), "{} runs already", self.name);
        let until = Instant::now()
            + match self.system {
                System::Small => BOOT,
                System::Debian => SYSTEMD_BOOT,
            };
        let listener = channel::listen(&self.hardware.channel).expect("a socket for the machine");
        let mut process = self.hardware.power_on();
        let channel = Channel::accept(&listener, until, || process.ended());
        let ready = channel.and_then(|mut channel| channel.wait_ready(until).map(|()| channel));
        // Each boot uses a new socket for its only connection.
        std::fs::remove_file(&self.hardware.channel).expect("the socket's name is removed");
        let channel = ready.unwrap_or_else(|why| self.fail("it does not boot", &why));
        *running = Some(Running { channel, process });
    }

    /// Runs a script in busybox's shell and waits for its end. Background processes must redirect their output, because
    /// the script's output ends only when all of them have closed it.
    pub fn run(&self, script: &str) -> ScriptOutput {
        self.run_within(SCRIPT, script)
    }

    pub fn run_within(&self, limit: Duration, script: &str) -> ScriptOutput {
        let mut running = self.running();
        let Some(running) = running.as_mut() else { panic!("{} is switched off", self.name) };
        let ran = running.channel.run(script, Instant::now() + limit);
        ran.unwrap_or_else(|why| self.fail(script, &why))
    }

    /// Runs a script that must succeed, and returns its output.
    #[track_caller]
    pub fn ok(&self, script: &str) -> String {
        let ran = self.run(script);
        assert_eq!(ran.code, 0, "{}: {script}\n{}", self.name, ran.output);
        ran.output
    }

    /// Reboots the machine gracefully. Its services may need up to `limit` to stop.
    pub fn reboot(&self, limit: Duration) {
        let until = Instant::now() + limit;
        let mut running = self.running();
        let Some(Running { channel, process }) = running.as_mut() else {
            panic!("{} is switched off", self.name)
        };
        // The machine may go down before it responds.
        let _ = channel.run("systemctl --no-block reboot", until);
        while process.ended().is_none() {
            assert!(Instant::now() < until, "{} does not shut down\nconsole:\n{}", self.name, self.console());
            std::thread::sleep(Duration::from_millis(50));
        }
        *running = None;
        drop(running);
        self.boot();
    }

    /// Cuts the power of the machine. Unsynced data is lost.
    pub fn kill(&self) {
        // Dropping the process kills it.
        let killed = self.running().take();
        assert!(killed.is_some(), "{} was switched off already", self.name);
    }

    /// Returns the processor time that this host has spent on the machine since it was switched on.
    pub fn cpu_time(&self) -> Duration {
        let running = self.running();
        running.as_ref().unwrap_or_else(|| panic!("{} is switched off", self.name)).process.cpu_time()
    }

    /// The connection of the machine to its network.
    pub fn cable(&self) -> &Cable {
        self.cable.as_ref().expect("the machine is in a network")
    }

    /// Returns the address on this host that is forwarded to a port of the machine.
    pub fn forwarded(&self, port: u16) -> SocketAddr {
        let forward = self.hardware.forwards.iter().find(|forward| forward.there == port);
        forward.unwrap_or_else(|| panic!("port {port} of {} is not forwarded", self.name)).here
    }

    /// Returns the output of the kernel and the init process.
    pub fn console(&self) -> String {
        let bytes = std::fs::read(&self.hardware.console).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Fails the test with the console output, the only information from a machine that does not respond.
    fn fail(&self, what: &str, why: &str) -> ! {
        panic!("virtual machine {}: {what}: {why}\nconsole:\n{}", self.name, self.console())
    }

    fn running(&self) -> std::sync::MutexGuard<'_, Option<Running>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Machine {
    /// Prints the console and the logs of the daemons after a failed test.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        eprintln!("== the console of {}\n{}", self.name, logs::excerpt(&self.console()));
        let mut running = self.running();
        let Some(Running { channel, .. }) = running.as_mut() else { return };
        for daemon in ["server", "agent"] {
            let files = format!(
                "/var/log/{daemon}.log /var/lib/wharf/{daemon}.log /var/lib/wharf/hosts/*/{daemon}.log"
            );
            let script = format!("{{ cat {files}; journalctl -q -u wharf-{daemon}; }} 2>/dev/null");
            let Ok(ran) = channel.run(&script, Instant::now() + SCRIPT) else { return };
            eprintln!("== the {daemon} of {}\n{}", self.name, logs::excerpt(&ran.output));
        }
    }
}

/// Returns the path of a program on this host.
pub fn find_program(name: &str) -> PathBuf {
    let folders = ["/usr/sbin", "/usr/bin", "/sbin", "/bin"].map(|folder| Path::new(folder).join(name));
    let found = folders.into_iter().find(|path| path.exists());
    found.unwrap_or_else(|| panic!("{name} is not installed: tests/run full installs what tests need"))
}
