//! Special programs of images: 32-bit ones, debuggers, `sudo`, and libraries that try system calls of newer kernels.
//!
//! Each test runs a generated program that makes one system call and exits with the error number, or with the negated
//! result.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use runtime::Ending;
use serde_json::json;

use crate::Test;
use crate::fixture::{Host, spec};

pub(crate) const TESTS: &[Test] = &[
    ("programs::run_with_32_and_64_bits", run_with_32_and_64_bits),
    ("programs::get_enosys_for_newer_calls_only", get_enosys_for_newer_calls_only),
    ("programs::may_trace_their_own_children", may_trace_their_own_children),
    ("programs::gain_privileges_only_if_allowed", gain_privileges_only_if_allowed),
];

#[derive(Clone, Copy, Debug)]
enum Bits {
    B32,
    B64,
}

/// Returns an executable that makes the call with zeros as its first three arguments. Format: elf(5).
fn program(bits: Bits, call: u32) -> Vec<u8> {
    const BASE: u32 = 0x10000;
    let number = call.to_le_bytes();
    // mov eax, call; clear the arguments; call; neg eax; exit with eax
    let code: Vec<u8> = match bits {
        Bits::B32 => [
            &[0xb8][..],
            &number,
            &[0x31, 0xdb, 0x31, 0xc9, 0x31, 0xd2, 0xcd, 0x80],
            &[0xf7, 0xd8, 0x89, 0xc3, 0xb8, 1, 0, 0, 0, 0xcd, 0x80],
        ]
        .concat(),
        Bits::B64 => [
            &[0xb8][..],
            &number,
            &[0x31, 0xff, 0x31, 0xf6, 0x31, 0xd2, 0x0f, 0x05],
            &[0xf7, 0xd8, 0x89, 0xc7, 0xb8, 60, 0, 0, 0, 0x0f, 0x05],
        ]
        .concat(),
    };
    let (class, machine, header, segment) = match bits {
        Bits::B32 => (1, 3, 52, 32),
        Bits::B64 => (2, 62, 64, 56),
    };
    let size = u32::from(header + segment) + code.len() as u32;
    let mut file = vec![0x7f, b'E', b'L', b'F', class, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let half = |file: &mut Vec<u8>, value: u16| file.extend(value.to_le_bytes());
    let word = |file: &mut Vec<u8>, value: u32| file.extend(value.to_le_bytes());
    // An address or offset, which has the width of the program.
    let wide = |file: &mut Vec<u8>, value: u32| match bits {
        Bits::B32 => file.extend(value.to_le_bytes()),
        Bits::B64 => file.extend(u64::from(value).to_le_bytes()),
    };
    half(&mut file, 2);
    half(&mut file, machine);
    word(&mut file, 1);
    for value in [BASE + u32::from(header + segment), u32::from(header), 0] {
        wide(&mut file, value);
    }
    word(&mut file, 0);
    for value in [header, segment, 1, 0, 0, 0] {
        half(&mut file, value);
    }
    // One segment with the whole file, readable and executable; the flags have another position in 64-bit files.
    word(&mut file, 1);
    match bits {
        Bits::B32 => [0, BASE, BASE, size, size, 5, 0x1000].iter().for_each(|value| word(&mut file, *value)),
        Bits::B64 => {
            word(&mut file, 5);
            [0, BASE, BASE, size, size, 0x1000].iter().for_each(|value| wide(&mut file, *value));
        }
    }
    file.extend(code);
    file
}

/// Runs the call in a container, as user 1000 from a set-uid file of root, and returns the exit code.
fn exit_code(host: &Host, bits: Bits, call: u32, no_new_privileges: bool) -> u8 {
    let mut spec = spec(&["/program"]);
    spec["process"]["user"] = json!({ "uid": 1000, "gid": 1000 });
    spec["process"]["noNewPrivileges"] = json!(no_new_privileges);
    let path = host.rootfs().join("program");
    fs::write(&path, program(bits, call)).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o4755)).unwrap();
    let (record, log) = host.run_spec(spec);
    match record.ending {
        Ending::Code(code) => code as u8,
        ending => panic!("{bits:?} call {call}: {ending:?} {log:?}"),
    }
}

const EPERM: u8 = 1;
const ENOSYS: u8 = 38;

fn run_with_32_and_64_bits(host: &Host) {
    // getppid returns 0 if the parent is in another PID namespace. With init as its parent, the program gets init's
    // pid: 1.
    for (bits, getppid) in [(Bits::B32, 64), (Bits::B64, 110)] {
        assert_eq!(exit_code(host, bits, getppid, true), 1_u8.wrapping_neg(), "{bits:?}");
    }
}

fn get_enosys_for_newer_calls_only(host: &Host) {
    for bits in [Bits::B32, Bits::B64] {
        // listns, and a number that no kernel uses yet.
        for newer in [470, 600] {
            assert_eq!(exit_code(host, bits, newer, true), ENOSYS, "{bits:?} {newer}");
        }
        // io_uring_setup is known and denied.
        assert_eq!(exit_code(host, bits, 425, true), EPERM, "{bits:?}");
        // fchmodat2 is allowed: the kernel handles it, possibly with an error on older versions.
        assert_ne!(exit_code(host, bits, 452, true), EPERM, "{bits:?}");
    }
}

fn may_trace_their_own_children(host: &Host) {
    // PTRACE_TRACEME is zero.
    assert_eq!(exit_code(host, Bits::B64, 101, true), 0);
    assert_eq!(exit_code(host, Bits::B32, 26, true), 0);
}

fn gain_privileges_only_if_allowed(host: &Host) {
    const GETEUID: u32 = 107;
    assert_eq!(exit_code(host, Bits::B64, GETEUID, true), (1000_u16 as u8).wrapping_neg());
    assert_eq!(exit_code(host, Bits::B64, GETEUID, false), 0);
    // The filter still applies.
    assert_eq!(exit_code(host, Bits::B64, 425, false), EPERM);
}
