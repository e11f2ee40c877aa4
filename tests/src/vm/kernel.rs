//! The kernels of virtual machines, which `tests/tools/vm/kernel` downloads.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use super::{Architecture, cpio::Initramfs};

/// The kernel modules that wharf and the virtual hardware need. The kernel loads most of them automatically, as on any
/// Debian host.
const MODULES: [&str; 21] = [
    "kernel/net/netfilter/",
    "kernel/net/bridge/",
    "kernel/net/sched/sch_netem.ko",
    "kernel/net/ipv4/netfilter/",
    "kernel/net/ipv6/netfilter/",
    "kernel/fs/overlayfs/",
    "kernel/fs/ext4/",
    "kernel/fs/xfs/",
    "kernel/fs/quota/",
    "kernel/fs/nfs/",
    "kernel/fs/nfsd/",
    "kernel/crypto/",
    // These are built into newer kernels.
    "kernel/drivers/virtio/",
    "kernel/drivers/char/virtio_console.ko",
    "kernel/drivers/block/loop.ko",
    "kernel/drivers/block/virtio_blk.ko",
    "kernel/drivers/net/dummy.ko",
    "kernel/drivers/net/veth.ko",
    "kernel/drivers/net/virtio_net.ko",
    "kernel/drivers/net/vxlan",
    "kernel/drivers/net/wireguard/",
];

/// The kernel of Debian that a machine boots. It determines the machine's architecture.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Debian {
    /// Linux 6.1, on which newer kernel features are missing.
    Eleven,
    Twelve,
    #[default]
    Thirteen,
    /// For arm64, with pages of 4 KiB.
    ThirteenArm64,
    /// For arm64, with pages of 16 KiB, as on a Raspberry Pi 5.
    ThirteenArm64LargePages,
}

impl Debian {
    pub fn architecture(self) -> Architecture {
        match self {
            Debian::Eleven | Debian::Twelve | Debian::Thirteen => Architecture::Amd64,
            Debian::ThirteenArm64 | Debian::ThirteenArm64LargePages => Architecture::Arm64,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Kernel {
    folder: PathBuf,
    /// The output of `uname -r`.
    version: String,
}

impl Kernel {
    /// Finds a downloaded kernel. Panics with instructions if it is missing.
    pub fn find(debian: Debian) -> Kernel {
        let name = match debian {
            Debian::Eleven => "debian11",
            Debian::Twelve => "debian12",
            Debian::Thirteen => "debian13",
            Debian::ThirteenArm64 => "debian13-arm64",
            Debian::ThirteenArm64LargePages => "debian13-arm64-16k",
        };
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/vm/kernels").join(name);
        assert!(folder.join("vmlinuz").exists(), "there is no kernel of {name}: run tests/tools/vm/kernel");
        let mut versions = fs::read_dir(folder.join("lib/modules")).expect("the kernel has modules");
        let version = versions.next().expect("the modules of a version").expect("its name").file_name();
        Kernel { folder, version: version.to_string_lossy().into_owned() }
    }

    pub fn image(&self) -> PathBuf {
        self.folder.join("vmlinuz")
    }

    /// Adds the modules with their dependencies, and the index for modprobe.
    pub fn add_modules(&self, initramfs: &mut Initramfs) {
        let inside = format!("/lib/modules/{}", self.version);
        let host = self.folder.join("lib/modules").join(&self.version);
        for index in ["modules.dep", "modules.alias", "modules.symbols", "modules.builtin"] {
            initramfs.copy(&format!("{inside}/{index}"), &host.join(index));
        }
        let dependencies = fs::read_to_string(host.join("modules.dep")).expect("the index of modules");
        for module in with_dependencies(&dependencies) {
            initramfs.copy(&format!("{inside}/{module}"), &host.join(module));
        }
    }
}

/// Resolves dependencies. The lines of modules.dep have the form `module: all direct and indirect dependencies`.
fn with_dependencies(index: &str) -> BTreeSet<&str> {
    let lines = index.lines().filter_map(|line| line.split_once(':'));
    let wanted = lines.filter(|(module, _)| MODULES.iter().any(|prefix| module.starts_with(prefix)));
    wanted.flat_map(|(module, needs)| needs.split_whitespace().chain([module])).collect()
}
