//! The emulated hardware of a machine, as QEMU arguments.

use std::{
    fs::File,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{LazyLock, Mutex, PoisonError, mpsc},
    time::Duration,
};

use super::{Architecture, Debian, find_program, network::Cable};

#[derive(Clone, Debug)]
pub struct Hardware {
    pub name: String,
    pub memory_mib: u32,
    pub cpus: u32,
    pub debian: Debian,
    pub kernel: PathBuf,
    pub initramfs: PathBuf,
    /// Arguments of the kernel's command line.
    pub arguments: Vec<String>,
    pub disk: Option<Disk>,
    pub cable: Option<Cable>,
    pub forwards: Vec<Forward>,
    /// The socket for scripts, on which this process must already listen.
    pub channel: PathBuf,
    /// The file to which the serial console is written.
    pub console: PathBuf,
}

#[derive(Clone, Debug)]
pub struct Disk {
    path: PathBuf,
    /// QEMU's name of the image format.
    format: &'static str,
}

/// A TCP port on this host's loopback interface that is forwarded to the machine's `eth1`. The machine cannot open
/// connections through this interface.
#[derive(Clone, Copy, Debug)]
pub struct Forward {
    pub here: SocketAddr,
    pub there: u16,
}

/// A running QEMU process. Dropping it cuts the machine's power.
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
}

/// The kernel arguments. With `panic=-1` and QEMU's `-no-reboot`, a kernel panic ends the process, which the test
/// notices immediately. `oops=panic` does the same for less severe kernel errors, after which results would be
/// unreliable. With `norandmaps`, a program has the same addresses in every process, so QEMU translates it only once:
/// a command of wharf then takes a fifth of the time.
const ARGUMENTS: &str = "quiet loglevel=5 oops=panic panic=-1 mitigations=off nowatchdog norandmaps";

/// The execution of the machine's instructions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Processor {
    /// By the processor of this host, with KVM.
    Virtualized,
    /// By QEMU's emulation, which works everywhere and is about ten times slower.
    Emulated,
}

impl Processor {
    /// Uses KVM if it can run an unmodified kernel. That needs the processor's extensions, because some hosts in clouds
    /// have a `/dev/kvm` that only runs adapted kernels.
    pub fn available() -> Processor {
        let flags = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let has_extensions = flags.split_whitespace().any(|flag| flag == "vmx" || flag == "svm");
        let is_usable = File::options().read(true).write(true).open("/dev/kvm").is_ok();
        if has_extensions && is_usable { Processor::Virtualized } else { Processor::Emulated }
    }

    /// The emulated model has instructions for AES, without which encrypted connections are several times slower. It
    /// excludes cmpxchg16b, after which QEMU 7.2 sometimes leaves wrong flags that crash the guest's kernel.
    ///
    /// The emulation uses a single thread for all processors. With several threads, a processor may execute an outdated
    /// translation of code that another one has patched. It then hits Linux's temporary breakpoint, which crashes the
    /// kernel (`Oops: int3`).
    ///
    /// With only 256 MiB for translations, a command of the unoptimized wharf takes three times as long beside a cluster.
    fn arguments(self) -> [&'static str; 4] {
        match self {
            Processor::Virtualized => ["-accel", "kvm", "-cpu", "host"],
            Processor::Emulated => {
                ["-accel", "tcg,thread=single,tb-size=1024", "-cpu", "Westmere,+rdrand,-cx16"]
            }
        }
    }
}

impl Hardware {
    /// Returns QEMU's program, its arguments for the board and the processor, and the kernel's name of the serial port.
    fn board(&self) -> (&'static str, Vec<&'static str>, &'static str) {
        let arm = |processor| {
            let board =
                vec!["-machine", "virt", "-accel", "tcg,thread=single,tb-size=256", "-cpu", processor];
            ("qemu-system-aarch64", board, "ttyAMA0")
        };
        match self.debian {
            Debian::Eleven | Debian::Twelve | Debian::Thirteen => {
                let mut board = vec!["-machine", "q35,usb=off,smbus=off,sata=off"];
                board.extend(Processor::available().arguments());
                ("qemu-system-x86_64", board, "ttyS0")
            }
            // This processor has only the first version of the instruction set, and no pages of 16 KiB.
            Debian::ThirteenArm64 => arm("cortex-a72"),
            Debian::ThirteenArm64LargePages => arm("neoverse-n1"),
        }
    }

    pub fn power_on(&self) -> Process {
        let log = self.console.with_extension("qemu");
        let output = File::create(&log).expect("a log of QEMU");
        let (qemu, board, console) = self.board();
        // The machine must not outlive the test process.
        let mut command = Command::new(find_program("setpriv"));
        command.args(["--pdeathsig", "KILL"]).arg(find_program(qemu)).args(board);
        command.args(["-nodefaults", "-no-user-config", "-no-reboot", "-display", "none"]);
        command.args([
            "-name",
            &self.name,
            "-m",
            &self.memory_mib.to_string(),
            "-smp",
            &self.cpus.to_string(),
        ]);
        command.arg("-kernel").arg(&self.kernel).arg("-initrd").arg(&self.initramfs);
        command.arg("-append").arg(format!("console={console} {ARGUMENTS} {}", self.arguments.join(" ")));
        command.arg("-serial").arg(format!("file:{}", self.console.display()));
        command.arg("-chardev").arg(format!("socket,id=tests,path={}", self.channel.display()));
        command.args(["-device", "virtio-serial-pci", "-device", "virtserialport,chardev=tests,name=tests"]);
        if let Some(disk) = &self.disk {
            // The guest's flushes only reach this host's page cache. That is sufficient, because only QEMU is killed,
            // not the host.
            let Disk { path, format } = disk;
            command
                .arg("-drive")
                .arg(format!("if=virtio,format={format},cache=unsafe,file={}", path.display()));
        }
        if let Some(cable) = &self.cable {
            let (socket, hub) = (cable.socket(), cable.hub());
            command.arg("-netdev").arg(format!(
                "dgram,id=net,local.type=unix,local.path={},remote.type=unix,remote.path={}",
                socket.display(),
                hub.display()
            ));
            let address = cable.ethernet_address();
            command.arg("-device").arg(format!("virtio-net-pci,netdev=net,romfile=,mac={address}"));
        }
        if !self.forwards.is_empty() {
            // `init.sh` and `lan.sh` set the machine's address.
            let forward = |Forward { here, there }: &Forward| format!(",hostfwd=tcp:{here}-:{there}");
            let forwards: String = self.forwards.iter().map(forward).collect();
            command.arg("-netdev").arg(format!("user,id=host,restrict=on,ipv6=off{forwards}"));
            command.args(["-device", "virtio-net-pci,netdev=host,romfile=,mac=52:54:00:78:00:01"]);
        }
        command.stdin(Stdio::null()).stdout(output.try_clone().expect("a second handle")).stderr(output);
        Process { child: spawn(command), log }
    }
}

type Order = (Command, mpsc::Sender<io::Result<Child>>);

/// Starts a program from a thread that lives as long as the test process. The parent death signal of prctl(2) is sent
/// when the starting thread ends, but machines may be booted by short-lived threads.
fn spawn(command: Command) -> Child {
    static STARTER: LazyLock<Mutex<mpsc::Sender<Order>>> = LazyLock::new(|| {
        let (orders, received) = mpsc::channel::<Order>();
        std::thread::spawn(move || {
            for (mut command, answer) in received {
                // The requesting thread may have panicked. Its machine then ends with the test process.
                let _unheard = answer.send(command.spawn());
            }
        });
        Mutex::new(orders)
    });
    let (answer, answered) = mpsc::channel();
    let orders = STARTER.lock().unwrap_or_else(PoisonError::into_inner).clone();
    orders.send((command, answer)).expect("the starting thread lives");
    answered.recv().expect("the starting thread answers").expect("QEMU can be started")
}

impl Process {
    /// Returns the processor time that this host has spent on the machine, from proc_pid_stat(5).
    pub fn cpu_time(&self) -> Duration {
        let path = format!("/proc/{}/stat", self.child.id());
        let stat = std::fs::read_to_string(path).expect("QEMU runs");
        // The name of the program ends with the last parenthesis. User and system time are fields 14 and 15.
        let (_, fields) = stat.rsplit_once(") ").expect("a name");
        let ticks = fields.split(' ').skip(11).take(2).map(|field| field.parse::<u64>().expect("a number"));
        Duration::from_millis(ticks.sum::<u64>() * 1_000 / rustix::param::clock_ticks_per_second())
    }

    /// Returns the reason why QEMU has exited, or `None` if it is running.
    pub fn ended(&mut self) -> Option<String> {
        let status = self.child.try_wait().expect("QEMU can be waited for")?;
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        Some(format!("QEMU ended with {status}: {log}"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = self.child.kill();
        let _reaped = self.child.wait();
    }
}

/// Creates an empty ext4 file system as a sparse file.
pub fn make_disk(path: &Path, size_mib: u32) -> Disk {
    let file = File::create(path).expect("a disk of the machine's");
    file.set_len(u64::from(size_mib) << 20).expect("a disk of that size");
    let made = Command::new(find_program("mkfs.ext4")).arg("-q").arg(path).status();
    assert!(made.expect("mkfs.ext4 can be run").success(), "no file system was made on {}", path.display());
    Disk { path: path.to_owned(), format: "raw" }
}

/// Creates a copy-on-write overlay at `path` over the disk with Debian and systemd.
pub fn make_overlay(path: &Path, architecture: Architecture) -> Disk {
    let root = architecture.root_disk();
    let mut make = Command::new(find_program("qemu-img"));
    make.args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"]).arg(root).arg(path);
    assert!(make.status().expect("qemu-img can be run").success(), "no disk was made at {}", path.display());
    Disk { path: path.to_owned(), format: "qcow2" }
}
