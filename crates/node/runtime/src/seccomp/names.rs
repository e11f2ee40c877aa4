//! The names of system calls, and their numbers on each architecture.
//!
//! The tables in `calls/` list the names in the order of their numbers; a number in a table is that of the next name.
//! They contain every system call of Linux 7.2. Other names are unknown to this version of the runtime.

use std::collections::BTreeMap;

use oci_spec::runtime::Arch;

/// An architecture that a filter can handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Machine {
    X86_64,
    X86,
    Aarch64,
    Arm,
}

impl Machine {
    pub(super) const ALL: [Machine; 4] = [Machine::X86_64, Machine::X86, Machine::Aarch64, Machine::Arm];

    pub(super) const NATIVE: Machine =
        if cfg!(target_arch = "x86_64") { Machine::X86_64 } else { Machine::Aarch64 };

    /// The 32-bit architecture that this machine also supports.
    pub(super) const COMPATIBLE: Machine =
        if cfg!(target_arch = "x86_64") { Machine::X86 } else { Machine::Arm };

    /// The name in an OCI profile.
    pub(super) fn oci(self) -> Arch {
        match self {
            Machine::X86_64 => Arch::ScmpArchX86_64,
            Machine::X86 => Arch::ScmpArchX86,
            Machine::Aarch64 => Arch::ScmpArchAarch64,
            Machine::Arm => Arch::ScmpArchArm,
        }
    }

    /// The architecture value that the kernel passes to a filter. Source: `AUDIT_ARCH_*` in linux/audit.h.
    pub(super) fn audit_number(self) -> u32 {
        match self {
            Machine::X86_64 => 0xc000_003e,
            Machine::X86 => 0x4000_0003,
            Machine::Aarch64 => 0xc000_00b7,
            Machine::Arm => 0x4000_0028,
        }
    }

    /// Returns the numbers of all system calls by name.
    pub(super) fn calls(self) -> BTreeMap<&'static str, u32> {
        let table = match self {
            Machine::X86_64 => include_str!("calls/x86_64.txt"),
            Machine::X86 => include_str!("calls/x86.txt"),
            Machine::Aarch64 => include_str!("calls/aarch64.txt"),
            Machine::Arm => include_str!("calls/arm.txt"),
        };
        let mut next = 0;
        let mut calls = BTreeMap::new();
        for word in table.split_whitespace() {
            match word.parse() {
                Ok(number) => next = number,
                Err(_) => {
                    calls.insert(word, next);
                    next += 1;
                }
            }
        }
        calls
    }
}

/// Whether any architecture has a system call of this name.
pub(super) fn is_known(name: &str) -> bool {
    Machine::ALL.iter().any(|machine| machine.calls().contains_key(name))
}

#[cfg(test)]
mod tests;
