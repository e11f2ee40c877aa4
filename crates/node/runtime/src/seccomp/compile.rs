//! Compiles an OCI seccomp profile to a classic BPF program that finds the system call by binary search.
//!
//! A linear list of comparisons would make starting a container's filter four times slower, and would slow down every
//! system call of the application. Neighbouring numbers with equal rules are merged into ranges, so the tree has about
//! seven levels. Format: seccomp(2), and struct sock_filter in linux/filter.h.
//!
//! Each architecture of the profile has its own tree, because it has its own system call numbers.
//!
//! System calls that are newer than all calls in the profile fail with ENOSYS, as in runc: libraries use an older call
//! only after this error, and the author of the profile could not know them.

use std::collections::BTreeMap;

use oci_spec::runtime::{
    Arch, LinuxSeccomp, LinuxSeccompAction, LinuxSeccompArg, LinuxSeccompFilterFlag, LinuxSeccompOperator,
    LinuxSyscall,
};

use super::names::{self, Machine};

/// The profile cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SeccompError {
    #[error("linux.seccomp in the OCI spec: {0} is not supported by this runtime; remove it")]
    Unsupported(&'static str),
    #[error(
        "linux.seccomp in the OCI spec: {0} is no system call that this runtime knows, so it cannot be denied by name"
    )]
    Unknown(String),
    #[error("linux.seccomp in the OCI spec: argument {0} of {1} does not exist; there are 0 to 5")]
    Argument(usize, String),
    #[error("linux.seccomp in the OCI spec: a rule for {1} names argument {0} twice; make two rules of it")]
    Repeated(usize, String),
    #[error(
        "linux.seccomp in the OCI spec: the program would have {0} instructions, and the kernel takes 4096"
    )]
    TooLong(usize),
}

/// The first number of the x32 ABI, which has the same architecture value as x86_64.
const X32_BIT: u32 = 0x4000_0000;

/// The first private number of 32-bit ARM; these numbers do not indicate the age of a call.
const ARM_PRIVATE: u32 = 0x000f_0000;

const LOAD: u16 = 0x20;
const AND: u16 = 0x54;
const JUMP: u16 = 0x05;
const JUMP_EQUAL: u16 = 0x15;
const JUMP_GREATER: u16 = 0x25;
const JUMP_AT_LEAST: u16 = 0x35;
const RETURN: u16 = 0x06;

/// Offsets in struct seccomp_data.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const ARGUMENTS: u32 = 16;

/// One instruction, as struct sock_filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Filter {
    code: u16,
    when_true: u8,
    when_false: u8,
    operand: u32,
}

fn step(code: u16, operand: u32) -> Filter {
    Filter { code, when_true: 0, when_false: 0, operand }
}

/// The rule of a profile for one system call; rules are kept in the order of the profile.
#[derive(Clone, Debug, PartialEq)]
struct Rule {
    conditions: Vec<Condition>,
    answer: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Condition {
    index: u32,
    operator: LinuxSeccompOperator,
    value: u64,
    second: u64,
}

/// Compiles the profile to raw bytes, in the machine's byte order.
pub(super) fn compile(profile: &LinuxSeccomp) -> Result<Vec<u8>, SeccompError> {
    let program = assemble(profile)?;
    if program.len() > 4096 {
        return Err(SeccompError::TooLong(program.len()));
    }
    let mut bytes = Vec::with_capacity(program.len() * 8);
    for filter in program {
        bytes.extend_from_slice(&filter.code.to_ne_bytes());
        bytes.extend_from_slice(&[filter.when_true, filter.when_false]);
        bytes.extend_from_slice(&filter.operand.to_ne_bytes());
    }
    Ok(bytes)
}

fn assemble(profile: &LinuxSeccomp) -> Result<Vec<Filter>, SeccompError> {
    check_supported(profile)?;
    let default = answer(profile.default_action(), profile.default_errno_ret())?;
    let mut program = vec![step(LOAD, ARCHITECTURE)];
    for machine in machines(profile) {
        let calls = rules(profile, machine, default)?;
        let mut section = vec![step(LOAD, NUMBER)];
        section.extend(Tree::of(&ranges(&calls, machine, default), default));
        // A conditional jump reaches 255 instructions, which is less than the length of a section.
        let operand = machine.audit_number();
        program.push(Filter { code: JUMP_EQUAL, when_true: 1, when_false: 0, operand });
        program.push(step(JUMP, section.len() as u32));
        program.extend(section);
    }
    // No rule applies to other architectures.
    program.push(step(RETURN, libc::SECCOMP_RET_KILL_PROCESS));
    Ok(program)
}

/// Returns the native architecture, and the 32-bit one if the profile lists it.
fn machines(profile: &LinuxSeccomp) -> Vec<Machine> {
    let listed = profile.architectures().iter().flatten().any(|arch| *arch == Machine::COMPATIBLE.oci());
    [Machine::NATIVE].into_iter().chain(listed.then_some(Machine::COMPATIBLE)).collect()
}

fn check_supported(profile: &LinuxSeccomp) -> Result<(), SeccompError> {
    if profile.listener_path().is_some() || profile.listener_metadata().is_some() {
        return Err(SeccompError::Unsupported("listenerPath"));
    }
    // This flag is always set; see start/process.rs.
    let known =
        |flag: &LinuxSeccompFilterFlag| matches!(flag, LinuxSeccompFilterFlag::SeccompFilterFlagSpecAllow);
    if !profile.flags().iter().flatten().all(known) {
        return Err(SeccompError::Unsupported("a flag other than SECCOMP_FILTER_FLAG_SPEC_ALLOW"));
    }
    let native = Machine::NATIVE.oci();
    // Architectures that this machine cannot run need no rules. The x32 ABI is always denied.
    match profile.architectures() {
        Some(list)
            if !list.is_empty() && !list.contains(&native) && !list.contains(&Arch::ScmpArchNative) =>
        {
            Err(SeccompError::Unsupported("an architecture list without this machine's"))
        }
        _ => Ok(()),
    }
}

/// Converts an action to the return value of the program.
fn answer(action: LinuxSeccompAction, errno: Option<u32>) -> Result<u32, SeccompError> {
    /// The kernel's largest errno; it would replace larger values by this one.
    const LARGEST_ERRNO: u32 = 4095;
    if errno.is_some_and(|errno| action != LinuxSeccompAction::ScmpActErrno || errno > LARGEST_ERRNO) {
        return Err(SeccompError::Unsupported("an errnoRet beyond 4095, or without SCMP_ACT_ERRNO,"));
    }
    Ok(match action {
        LinuxSeccompAction::ScmpActAllow => libc::SECCOMP_RET_ALLOW,
        LinuxSeccompAction::ScmpActErrno => libc::SECCOMP_RET_ERRNO | errno.unwrap_or(libc::EPERM as u32),
        LinuxSeccompAction::ScmpActKill | LinuxSeccompAction::ScmpActKillThread => {
            libc::SECCOMP_RET_KILL_THREAD
        }
        LinuxSeccompAction::ScmpActKillProcess => libc::SECCOMP_RET_KILL_PROCESS,
        LinuxSeccompAction::ScmpActTrap => libc::SECCOMP_RET_TRAP,
        LinuxSeccompAction::ScmpActLog => libc::SECCOMP_RET_LOG,
        LinuxSeccompAction::ScmpActNotify => return Err(SeccompError::Unsupported("SCMP_ACT_NOTIFY")),
        LinuxSeccompAction::ScmpActTrace => return Err(SeccompError::Unsupported("SCMP_ACT_TRACE")),
    })
}

/// Returns the rules for each system call that is in the profile and exists on this architecture.
fn rules(
    profile: &LinuxSeccomp,
    machine: Machine,
    default: u32,
) -> Result<BTreeMap<u32, Vec<Rule>>, SeccompError> {
    let numbers = machine.calls();
    let mut calls: BTreeMap<u32, Vec<Rule>> = BTreeMap::new();
    for rule in profile.syscalls().as_deref().unwrap_or_default() {
        add_rule(rule, default, &numbers, &mut calls)?;
    }
    Ok(calls)
}

fn add_rule(
    rule: &LinuxSyscall,
    default: u32,
    numbers: &BTreeMap<&str, u32>,
    calls: &mut BTreeMap<u32, Vec<Rule>>,
) -> Result<(), SeccompError> {
    let answer = answer(rule.action(), rule.errno_ret())?;
    let args = rule.args().as_deref().unwrap_or_default();
    let repeated = |(at, arg): (usize, &LinuxSeccompArg)| {
        args[..at].iter().any(|other| other.index() == arg.index()).then_some(arg.index())
    };
    // Other runtimes accept a match of either condition, which contradicts the OCI specification. An ambiguous rule is
    // therefore refused.
    if let Some(index) = args.iter().enumerate().find_map(repeated) {
        return Err(SeccompError::Repeated(index, rule.names().join(", ")));
    }
    for name in rule.names() {
        let condition = |arg: &LinuxSeccompArg| match arg.index() {
            index @ 0..=5 => Ok(Condition {
                index: index as u32,
                operator: arg.op(),
                value: arg.value(),
                second: arg.value_two().unwrap_or(0),
            }),
            index => Err(SeccompError::Argument(index, name.clone())),
        };
        let conditions: Result<_, _> = args.iter().map(condition).collect();
        match numbers.get(name.as_str()) {
            Some(number) => calls.entry(*number).or_default().push(Rule { conditions: conditions?, answer }),
            // Profiles contain calls of many kernels and architectures. An unknown call that would be allowed gets the
            // default action.
            None if answer == libc::SECCOMP_RET_ALLOW || answer == default => {}
            // Denying a call that this architecture does not have changes nothing.
            None if default != libc::SECCOMP_RET_ALLOW || names::is_known(name) => {}
            None => return Err(SeccompError::Unknown(name.clone())),
        }
    }
    Ok(())
}

/// The first system call number of a range, and the rules for the range; without rules, the default action applies.
type Range = (u32, Vec<Rule>);

/// Divides all system call numbers into ranges with equal rules.
fn ranges(calls: &BTreeMap<u32, Vec<Rule>>, machine: Machine, default: u32) -> Vec<Range> {
    let unnamed = Unnamed::of(calls, default);
    let mut ranges: Vec<Range> = vec![(0, Vec::new())];
    let mut begin = |number: u32, rules: &[Rule]| match ranges.last_mut() {
        Some((_, last)) if last.as_slice() == rules => {}
        Some((start, last)) if *start == number => *last = rules.to_vec(),
        _ => ranges.push((number, rules.to_vec())),
    };
    let mut next = 0;
    for (&number, rules) in calls {
        if number > next {
            begin(next, unnamed.rules_from(next));
        }
        // Rules that only repeat the default action can be omitted.
        let plain = rules.iter().all(|rule| rule.answer == default);
        begin(number, if plain { &[] } else { rules });
        next = number + 1;
    }
    begin(next, unnamed.rules_from(next));
    if machine == Machine::X86_64 {
        begin(X32_BIT, &[]);
    }
    ranges
}

/// The rules for system calls that the profile does not contain.
struct Unnamed {
    /// The largest number in the profile; `None` if newer calls are treated like older ones.
    newest: Option<u32>,
    too_new: [Rule; 1],
}

impl Unnamed {
    fn of(calls: &BTreeMap<u32, Vec<Rule>>, default: u32) -> Unnamed {
        let newest = calls.range(..ARM_PRIVATE).next_back().map(|(number, _)| *number);
        // A profile with an allowing default also allows future calls.
        let allowing = [libc::SECCOMP_RET_ALLOW, libc::SECCOMP_RET_LOG].contains(&default);
        let answer = libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32;
        Unnamed { newest: newest.filter(|_| !allowing), too_new: [Rule { conditions: Vec::new(), answer }] }
    }

    /// Returns the rules for a range of calls that are not in the profile and start at `number`.
    fn rules_from(&self, number: u32) -> &[Rule] {
        if self.newest.is_some_and(|newest| number > newest) { &self.too_new } else { &[] }
    }
}

/// A binary search for the range of a system call number. Each comparison jumps to the right half if the number is at
/// least its first one, and to the left half otherwise.
///
/// The program is built from its end, because jumps only lead forward: all targets are then known, and ranges can share
/// return instructions. The kernel translates the program at each start, which takes time proportional to its length.
#[derive(Default)]
struct Tree {
    /// The instructions in reverse order.
    reversed: Vec<Filter>,
    /// The last position of each return instruction.
    answers: BTreeMap<u32, usize>,
}

/// The reach of a conditional jump, less one for an instruction that may be inserted in between.
const REACH: usize = 254;

impl Tree {
    fn of(ranges: &[Range], default: u32) -> Vec<Filter> {
        let mut tree = Tree::default();
        let root = tree.place(ranges, default);
        tree.within_reach(root, 0);
        tree.reversed.reverse();
        tree.reversed
    }

    /// Adds the search for these ranges, and returns its position.
    fn place(&mut self, ranges: &[Range], default: u32) -> usize {
        let [_, _, ..] = ranges else {
            return self.place_leaf(ranges.first().map_or(&[][..], |(_, rules)| rules), default);
        };
        let (left, right) = ranges.split_at(ranges.len() / 2);
        let middle = right[0].0;
        let (right, left) = (self.place(right, default), self.place(left, default));
        let (right, left) = (self.within_reach(right, REACH), self.within_reach(left, REACH));
        let distance = |target: usize| (self.reversed.len() - target - 1) as u8;
        let (when_true, when_false) = (distance(right), distance(left));
        self.push(Filter { code: JUMP_AT_LEAST, when_true, when_false, operand: middle })
    }

    fn place_leaf(&mut self, rules: &[Rule], default: u32) -> usize {
        let code = leaf(rules, default);
        let [Filter { code: RETURN, operand: answer, .. }] = code[..] else {
            return code.into_iter().rev().fold(0, |_, filter| self.push(filter));
        };
        match self.answers.get(&answer) {
            Some(place) if self.reversed.len() - place <= REACH => *place,
            _ => {
                let place = self.push(step(RETURN, answer));
                self.answers.insert(answer, place);
                place
            }
        }
    }

    /// Returns a position from which the target is reached, with at most `between` instructions after the next one.
    fn within_reach(&mut self, target: usize, between: usize) -> usize {
        let distance = self.reversed.len() - target - 1;
        if distance <= between { target } else { self.push(step(JUMP, distance as u32)) }
    }

    fn push(&mut self, filter: Filter) -> usize {
        self.reversed.push(filter);
        self.reversed.len() - 1
    }
}

/// Returns the code of a range: the first rule whose conditions all hold applies, or else the default.
fn leaf(rules: &[Rule], default: u32) -> Vec<Filter> {
    let mut code = Vec::new();
    for rule in rules {
        let mut body = vec![step(RETURN, rule.answer)];
        // Built from the last condition to the first, so that the distance to the end of the rule is known.
        for condition in rule.conditions.iter().rev() {
            let mut checked = check(condition, body.len() as u8);
            checked.extend(body);
            body = checked;
        }
        code.extend(body);
        if rule.conditions.is_empty() {
            return code;
        }
    }
    code.push(step(RETURN, default));
    code
}

/// Returns the code that compares a 64-bit argument in two halves. It continues after its end if the condition holds,
/// and otherwise skips `rest` more instructions. There are at most six arguments, so all jumps are short.
fn check(condition: &Condition, rest: u8) -> Vec<Filter> {
    let low_at = ARGUMENTS + condition.index * 8;
    let high_at = low_at + 4;
    let (value, second) = (condition.value, condition.second);
    let (high, low) = ((value >> 32) as u32, value as u32);
    let jump = |code, operand, when_true, when_false| Filter { code, when_true, when_false, operand };
    // The distances count from the jump; the end of each list is reached if the condition holds.
    match condition.operator {
        LinuxSeccompOperator::ScmpCmpEq => vec![
            step(LOAD, high_at),
            jump(JUMP_EQUAL, high, 0, rest + 2),
            step(LOAD, low_at),
            jump(JUMP_EQUAL, low, 0, rest),
        ],
        LinuxSeccompOperator::ScmpCmpNe => vec![
            step(LOAD, high_at),
            jump(JUMP_EQUAL, high, 0, 2),
            step(LOAD, low_at),
            jump(JUMP_EQUAL, low, rest, 0),
        ],
        LinuxSeccompOperator::ScmpCmpMaskedEq => vec![
            step(LOAD, high_at),
            step(AND, high),
            jump(JUMP_EQUAL, (second >> 32) as u32, 0, rest + 3),
            step(LOAD, low_at),
            step(AND, low),
            jump(JUMP_EQUAL, second as u32, 0, rest),
        ],
        LinuxSeccompOperator::ScmpCmpGt => {
            ordered(high_at, low_at, high, jump(JUMP_GREATER, low, 0, rest), true, rest)
        }
        LinuxSeccompOperator::ScmpCmpGe => {
            ordered(high_at, low_at, high, jump(JUMP_AT_LEAST, low, 0, rest), true, rest)
        }
        LinuxSeccompOperator::ScmpCmpLt => {
            ordered(high_at, low_at, high, jump(JUMP_AT_LEAST, low, rest, 0), false, rest)
        }
        LinuxSeccompOperator::ScmpCmpLe => {
            ordered(high_at, low_at, high, jump(JUMP_GREATER, low, rest, 0), false, rest)
        }
    }
}

/// Returns the code of an order comparison: the upper halves decide unless they are equal; then `last` compares the
/// lower halves.
fn ordered(high_at: u32, low_at: u32, high: u32, last: Filter, greater: bool, rest: u8) -> Vec<Filter> {
    let (above, below) = if greater { (3, rest + 2) } else { (rest + 3, 2) };
    vec![
        step(LOAD, high_at),
        Filter { code: JUMP_GREATER, when_true: above, when_false: 0, operand: high },
        Filter { code: JUMP_EQUAL, when_true: 0, when_false: below, operand: high },
        step(LOAD, low_at),
        last,
    ]
}

#[cfg(test)]
mod tests;
