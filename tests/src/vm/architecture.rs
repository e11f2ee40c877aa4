//! The architectures of virtual machines, and the files that differ between them.

use std::path::{Path, PathBuf};

use super::find_program;

/// The architecture of a machine. The host of the tests is always amd64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Architecture {
    Amd64,
    /// Only for machines with systemd, and only after `tests/prepare arm64`.
    Arm64,
}

impl Architecture {
    /// Returns the name that Debian and images use.
    pub fn name(self) -> &'static str {
        match self {
            Architecture::Amd64 => "amd64",
            Architecture::Arm64 => "arm64",
        }
    }

    /// Returns the path of a statically linked busybox.
    pub fn busybox(self) -> PathBuf {
        match self {
            Architecture::Amd64 => find_program("busybox"),
            Architecture::Arm64 => prepared("vm/arm64/busybox-arm64"),
        }
    }

    /// Returns the path of the disk with Debian and systemd.
    pub(super) fn root_disk(self) -> PathBuf {
        match self {
            Architecture::Amd64 => prepared("vm/root.img"),
            Architecture::Arm64 => prepared("vm/arm64/root.img"),
        }
    }

    /// Returns the path of wharf's `.deb`.
    pub(super) fn package(self) -> PathBuf {
        prepared(&format!("packages/wharf_0.1.0_{}.deb", self.name()))
    }

    /// Returns the path of wharf's archive for other distributions.
    pub fn archive(self) -> PathBuf {
        prepared(&format!("packages/wharf-0.1.0-linux-{}.tar.gz", self.name()))
    }
}

/// Returns the path of a file that `tests/prepare` has made in `target`.
pub fn prepared(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target").join(name);
    path.canonicalize().unwrap_or_else(|error| panic!("{}: {error}; tests/run full makes it", path.display()))
}
