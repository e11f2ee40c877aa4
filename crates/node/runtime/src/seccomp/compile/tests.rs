//! Runs compiled programs in a small interpreter, and compares the results with the profile for every system call.

use oci_spec::runtime::{LinuxSeccompArgBuilder, LinuxSeccompBuilder, LinuxSyscallBuilder};

use super::*;
use crate::seccomp::default_profile;

/// Runs a program like the kernel.
fn run(program: &[Filter], architecture: u32, number: u32, args: [u64; 6]) -> u32 {
    let load = |offset: u32| match offset {
        NUMBER => number,
        ARCHITECTURE => architecture,
        _ => {
            let argument = args[((offset - ARGUMENTS) / 8) as usize];
            if (offset - ARGUMENTS).is_multiple_of(8) { argument as u32 } else { (argument >> 32) as u32 }
        }
    };
    let (mut at, mut value) = (0, 0u32);
    loop {
        let filter = program[at];
        let jump = |taken: bool| usize::from(if taken { filter.when_true } else { filter.when_false });
        at += 1;
        match filter.code {
            LOAD => value = load(filter.operand),
            AND => value &= filter.operand,
            JUMP => at += filter.operand as usize,
            JUMP_EQUAL => at += jump(value == filter.operand),
            JUMP_GREATER => at += jump(value > filter.operand),
            JUMP_AT_LEAST => at += jump(value >= filter.operand),
            RETURN => return filter.operand,
            code => panic!("unknown instruction {code:#x}"),
        }
    }
}

const EPERM: u32 = libc::SECCOMP_RET_ERRNO | 1;

const ENOSYS: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;

/// Evaluates the profile directly, without compiling it.
fn expected(profile: &LinuxSeccomp, calls: &BTreeMap<&str, u32>, number: u32, args: [u64; 6]) -> u32 {
    let default = answer(profile.default_action(), profile.default_errno_ret()).expect("an answer");
    for rule in profile.syscalls().iter().flatten() {
        let named = rule.names().iter().any(|name| calls.get(name.as_str()) == Some(&number));
        let holds = |arg: &LinuxSeccompArg| {
            let (given, value) = (args[arg.index()], arg.value());
            match arg.op() {
                LinuxSeccompOperator::ScmpCmpNe => given != value,
                LinuxSeccompOperator::ScmpCmpLt => given < value,
                LinuxSeccompOperator::ScmpCmpLe => given <= value,
                LinuxSeccompOperator::ScmpCmpEq => given == value,
                LinuxSeccompOperator::ScmpCmpGe => given >= value,
                LinuxSeccompOperator::ScmpCmpGt => given > value,
                LinuxSeccompOperator::ScmpCmpMaskedEq => given & value == arg.value_two().unwrap_or(0),
            }
        };
        if named && rule.args().iter().flatten().all(holds) {
            return answer(rule.action(), rule.errno_ret()).expect("an answer");
        }
    }
    let named = profile.syscalls().iter().flatten().flat_map(|rule| rule.names());
    let newest =
        named.filter_map(|name| calls.get(name.as_str())).filter(|number| **number < ARM_PRIVATE).max();
    if newest.is_some_and(|newest| number > *newest) { ENOSYS } else { default }
}

#[test]
fn compiled_default_profile_matches_its_rules_for_every_call() {
    for capabilities in [&["CHOWN"][..], &["SYS_ADMIN", "SYS_PTRACE", "BPF"]] {
        let profile = default_profile(capabilities);
        let program = assemble(&profile).expect("a program");
        for machine in [Machine::NATIVE, Machine::COMPATIBLE] {
            let calls = machine.calls();
            for number in (0..600).chain(ARM_PRIVATE..ARM_PRIVATE + 10) {
                for first in [0, 1, 0x1000_0000, 40, u64::MAX] {
                    let args = [first, 0, 0, 0, 0, 0];
                    let got = run(&program, machine.audit_number(), number, args);
                    let want = expected(&profile, &calls, number, args);
                    assert_eq!(got, want, "{machine:?} call {number} with {first:#x}");
                }
            }
        }
    }
}

#[test]
fn refuses_other_architectures_and_x32() {
    let mut profile = default_profile::<&str>(&[]);
    let program = assemble(&profile).expect("a program");
    for machine in Machine::ALL {
        let own = [Machine::NATIVE, Machine::COMPATIBLE].contains(&machine);
        // Number 6 is `close` or `lsetxattr`.
        let want = if own { libc::SECCOMP_RET_ALLOW } else { libc::SECCOMP_RET_KILL_PROCESS };
        assert_eq!(run(&program, machine.audit_number(), 6, [0; 6]), want, "{machine:?}");
    }
    if Machine::NATIVE == Machine::X86_64 {
        for number in [X32_BIT, X32_BIT + 1, u32::MAX] {
            assert_eq!(run(&program, Machine::NATIVE.audit_number(), number, [0; 6]), EPERM);
        }
    }
    // Without the 32-bit architecture in the profile, its calls are not allowed.
    profile.set_architectures(Some(vec![Machine::NATIVE.oci()]));
    let program = assemble(&profile).expect("a program");
    let compatible = Machine::COMPATIBLE.audit_number();
    assert_eq!(run(&program, compatible, 6, [0; 6]), libc::SECCOMP_RET_KILL_PROCESS);
}

#[test]
fn answers_calls_by_name_on_every_architecture() {
    let program = assemble(&default_profile(&["CHOWN"])).expect("a program");
    let check = |machine: Machine, name: &str, args: [u64; 6], want: u32| {
        let number = machine.calls()[name];
        assert_eq!(run(&program, machine.audit_number(), number, args), want, "{machine:?} {name} {args:?}");
    };
    for machine in [Machine::NATIVE, Machine::COMPATIBLE] {
        for name in ["io_pgetevents", "cachestat", "fchmodat2", "futex_wait", "ptrace", "process_vm_readv"] {
            check(machine, name, [0; 6], libc::SECCOMP_RET_ALLOW);
        }
        for name in ["mount", "io_uring_setup", "keyctl", "bpf", "userfaultfd", "setns"] {
            check(machine, name, [0; 6], EPERM);
        }
        for name in ["clone3", "file_getattr", "listns"] {
            check(machine, name, [0; 6], ENOSYS);
        }
        check(machine, "socket", [libc::AF_INET as u64, 1, 0, 0, 0, 0], libc::SECCOMP_RET_ALLOW);
        check(machine, "socket", [libc::AF_ALG as u64, 5, 0, 0, 0, 0], EPERM);
    }
    if Machine::COMPATIBLE == Machine::X86 {
        check(Machine::X86, "socketcall", [1, 0, 0, 0, 0, 0], EPERM);
        check(Machine::X86, "socketcall", [3, 0, 0, 0, 0, 0], libc::SECCOMP_RET_ALLOW);
    }
}

#[test]
fn allowing_socketcall_changes_no_other_rule() {
    let mut profile = default_profile(&["CHOWN"]);
    let others = |profile: &oci_spec::runtime::LinuxSeccomp| {
        let rules = profile.syscalls().clone().into_iter().flatten();
        rules.partition::<Vec<_>, _>(|rule| !rule.names().contains(&"socketcall".to_owned()))
    };
    let (before, _) = others(&profile);
    crate::seccomp::allow_socketcall(&mut profile);
    let (after, of_socketcall) = others(&profile);
    assert_eq!(before, after);
    assert!(matches!(&of_socketcall[..], [only] if only.args().iter().flatten().count() == 0));
    assemble(&profile).expect("a program");
}

#[test]
fn profiles_that_only_deny_allow_newer_calls() {
    let rule = LinuxSyscallBuilder::default()
        .names(vec!["ptrace".to_owned()])
        .action(LinuxSeccompAction::ScmpActErrno)
        .build()
        .expect("a rule");
    let profile = LinuxSeccompBuilder::default()
        .default_action(LinuxSeccompAction::ScmpActAllow)
        .syscalls(vec![rule])
        .build()
        .expect("a profile");
    let program = assemble(&profile).expect("a program");
    assert_eq!(run(&program, Machine::NATIVE.audit_number(), 600, [0; 6]), libc::SECCOMP_RET_ALLOW);
}

#[test]
fn every_comparison_holds_on_both_halves() {
    use LinuxSeccompOperator::*;
    const VALUES: [u64; 9] =
        [0, 1, 5, u32::MAX as u64, 1 << 32, (1 << 32) + 5, (5 << 32) + 1, u64::MAX - 1, u64::MAX];
    let calls = Machine::NATIVE.calls();
    for operator in [ScmpCmpNe, ScmpCmpLt, ScmpCmpLe, ScmpCmpEq, ScmpCmpGe, ScmpCmpGt, ScmpCmpMaskedEq] {
        for value in VALUES {
            let argument =
                LinuxSeccompArgBuilder::default().index(2usize).value(value).value_two(1u64).op(operator);
            let rule = LinuxSyscallBuilder::default()
                .names(vec!["read".to_owned()])
                .action(LinuxSeccompAction::ScmpActAllow)
                .args(vec![argument.build().expect("an argument")]);
            let profile = LinuxSeccompBuilder::default()
                .default_action(LinuxSeccompAction::ScmpActErrno)
                .syscalls(vec![rule.build().expect("a rule")])
                .build()
                .expect("a profile");
            let program = assemble(&profile).expect("a program");
            for given in VALUES {
                let args = [9, 9, given, 9, 9, 9];
                let number = libc::SYS_read as u32;
                let got = run(&program, Machine::NATIVE.audit_number(), number, args);
                let want = expected(&profile, &calls, number, args);
                assert_eq!(got, want, "{given:#x} {operator:?} {value:#x}");
            }
        }
    }
}

#[test]
fn the_search_tree_has_a_small_depth() {
    let program = assemble(&default_profile(&["CHOWN"])).expect("a program");
    let ranges = program.iter().filter(|filter| filter.code == JUMP_AT_LEAST).count();
    assert!(ranges < 512, "{ranges} ranges of two architectures");
    assert!(program.len() < 700, "{} instructions", program.len());
}

/// Conditional jumps only reach 255 instructions.
#[test]
fn long_programs_find_every_answer() {
    let calls = Machine::NATIVE.calls();
    let rule = |(name, number): (&&str, &u32)| {
        let rule = LinuxSyscallBuilder::default()
            .names(vec![(*name).to_owned()])
            .action(LinuxSeccompAction::ScmpActErrno);
        rule.errno_ret(number + 100).build().expect("a rule")
    };
    let profile = LinuxSeccompBuilder::default()
        .default_action(LinuxSeccompAction::ScmpActErrno)
        .syscalls(calls.iter().map(rule).collect::<Vec<_>>())
        .build()
        .expect("a profile");
    let program = assemble(&profile).expect("a program");
    assert!(program.len() > 600, "{} instructions", program.len());
    for number in 0..600 {
        let got = run(&program, Machine::NATIVE.audit_number(), number, [0; 6]);
        assert_eq!(got, expected(&profile, &calls, number, [0; 6]), "call {number}");
    }
}

#[test]
fn an_unknown_call_cannot_be_denied_by_name() {
    let rule = LinuxSyscallBuilder::default()
        .names(vec!["no_such_call".to_owned()])
        .action(LinuxSeccompAction::ScmpActErrno)
        .build()
        .expect("a rule");
    let profile = LinuxSeccompBuilder::default()
        .default_action(LinuxSeccompAction::ScmpActAllow)
        .syscalls(vec![rule])
        .build()
        .expect("a profile");
    assert_eq!(compile(&profile), Err(SeccompError::Unknown("no_such_call".into())));
}

#[test]
fn ambiguous_rules_are_refused() {
    let argument = |value: u64| {
        let argument =
            LinuxSeccompArgBuilder::default().index(1usize).op(LinuxSeccompOperator::ScmpCmpEq).value(value);
        argument.build().expect("an argument")
    };
    let check = |errno: Option<u32>, action, values: &[u64]| {
        let mut rule = LinuxSyscallBuilder::default()
            .names(vec!["ioctl".to_owned()])
            .action(action)
            .build()
            .expect("a rule");
        rule.set_args(Some(values.iter().copied().map(argument).collect()));
        rule.set_errno_ret(errno);
        let profile = LinuxSeccompBuilder::default()
            .default_action(LinuxSeccompAction::ScmpActAllow)
            .syscalls(vec![rule])
            .build()
            .expect("a profile");
        assemble(&profile).map(drop)
    };
    use LinuxSeccompAction::{ScmpActAllow, ScmpActErrno};
    assert_eq!(check(Some(38), ScmpActErrno, &[1]), Ok(()));
    assert_eq!(check(Some(38), ScmpActErrno, &[1, 2]), Err(SeccompError::Repeated(1, "ioctl".into())));
    for (errno, action) in [(5000, ScmpActErrno), (38, ScmpActAllow)] {
        assert!(
            matches!(check(Some(errno), action, &[1]), Err(SeccompError::Unsupported(_))),
            "{errno} {action:?}"
        );
    }
}
