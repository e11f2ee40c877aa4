//! Compares the tables with the kernel headers of the machine that runs the tests.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::Machine;

/// The path of each architecture's header in common distributions.
const HEADERS: [(Machine, &[&str]); 3] = [
    (Machine::X86_64, &["/usr/include/x86_64-linux-gnu/asm/unistd_64.h", "/usr/include/asm/unistd_64.h"]),
    (Machine::X86, &["/usr/include/x86_64-linux-gnu/asm/unistd_32.h", "/usr/include/asm/unistd_32.h"]),
    (Machine::Aarch64, &["/usr/include/asm-generic/unistd.h"]),
];

/// System calls with 64-bit times, which only 32-bit architectures use, but which the generic header contains.
const ONLY_32_BIT: std::ops::RangeInclusive<u32> = 403..=423;

/// Returns each number with its names. The generic header has two names for some calls: `fcntl` is `fcntl64` on 32
/// bits.
fn read_header(text: &str) -> BTreeMap<u32, BTreeSet<&str>> {
    let defined = || {
        text.lines().filter_map(|line| {
            let mut words = line.strip_prefix("#define __NR")?.split_whitespace();
            Some((words.next()?, words.next()?))
        })
    };
    let numbers: BTreeMap<&str, u32> =
        defined().filter_map(|(name, value)| Some((name, value.parse().ok()?))).collect();
    let mut calls: BTreeMap<u32, BTreeSet<&str>> = BTreeMap::new();
    for (name, value) in defined() {
        let number = value.parse().ok().or_else(|| numbers.get(value.strip_prefix("__NR")?).copied());
        if let (Some(number), Some(name)) = (number, name.strip_prefix('_')) {
            calls.entry(number).or_default().insert(name);
        }
    }
    calls
}

#[test]
fn tables_agree_with_the_kernel_headers() {
    let mut compared = 0;
    for (machine, paths) in HEADERS {
        let Some(text) = paths.iter().find_map(|path| fs::read_to_string(path).ok()) else { continue };
        let header = read_header(&text);
        let table: BTreeMap<u32, &str> =
            machine.calls().into_iter().map(|(name, number)| (number, name)).collect();
        for (number, names) in &header {
            let generic_32_bit = machine == Machine::Aarch64 && ONLY_32_BIT.contains(number);
            // These macros mark the start of private calls, and the total number.
            let no_call = names.contains("arch_specific_syscall") || names.contains("syscalls");
            if generic_32_bit || no_call {
                continue;
            }
            let found = table.get(number);
            assert!(
                found.is_some_and(|name| names.contains(name)),
                "{machine:?} {number}: {found:?}, {names:?}"
            );
        }
        compared += 1;
    }
    assert!(compared > 0, "no kernel headers; install linux-libc-dev or kernel-headers");
}

#[test]
fn recent_calls_have_one_number_everywhere() {
    for machine in Machine::ALL {
        let calls = machine.calls();
        for (name, number) in
            [("pidfd_open", 434), ("fchmodat2", 452), ("futex_wait", 455), ("file_setattr", 469)]
        {
            assert_eq!(calls.get(name), Some(&number), "{machine:?} {name}");
        }
    }
}
