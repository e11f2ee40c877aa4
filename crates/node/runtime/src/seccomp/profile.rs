//! The default system call filter: it allows the calls of ordinary programs, and none that only serve to administrate a
//! machine.
//!
//! All other calls fail with EPERM, like those without sufficient privileges. Among the denied ones are kernel
//! keyrings, io_uring, userfaultfd, BPF, perf events, mounts, namespaces, kernel modules, clocks, and obsolete calls. A
//! capability of the container also allows the calls that require it. 32-bit programs of the same processor family have
//! the same rules; programs of any other architecture are killed.

use oci_spec::runtime::{
    LinuxSeccomp, LinuxSeccompAction, LinuxSeccompArg, LinuxSeccompArgBuilder, LinuxSeccompBuilder,
    LinuxSeccompFilterFlag, LinuxSeccompOperator, LinuxSyscall, LinuxSyscallBuilder,
};

use super::names::Machine;

/// Calls that every container may use, including those of 32-bit programs.
const ALLOWED: &str = "
    accept accept4 access adjtimex alarm arch_prctl arm_fadvise64_64 arm_sync_file_range bind breakpoint brk
    cacheflush cachestat capget capset chdir chmod chown chown32 clock_adjtime clock_adjtime64 clock_getres
    clock_getres_time64 clock_gettime clock_gettime64 clock_nanosleep clock_nanosleep_time64 close close_range connect
    copy_file_range creat dup dup2 dup3 epoll_create epoll_create1 epoll_ctl epoll_ctl_old epoll_pwait epoll_pwait2
    epoll_wait epoll_wait_old eventfd eventfd2 execve execveat exit exit_group faccessat faccessat2 fadvise64
    fadvise64_64 fallocate fanotify_mark fchdir fchmod fchmodat fchmodat2 fchown fchown32 fchownat fcntl fcntl64
    fdatasync fgetxattr flistxattr flock fork fremovexattr fsetxattr fstat fstat64 fstatat64 fstatfs fstatfs64 fsync
    ftruncate ftruncate64 futex futex_requeue futex_time64 futex_wait futex_waitv futex_wake futimesat get_robust_list
    get_thread_area get_tls getcpu getcwd getdents getdents64 getegid getegid32 geteuid geteuid32 getgid getgid32
    getgroups getgroups32 getitimer getpeername getpgid getpgrp getpid getppid getpriority getrandom getresgid
    getresgid32 getresuid getresuid32 getrlimit getrusage getsid getsockname getsockopt gettid gettimeofday getuid
    getuid32 getxattr getxattrat inotify_add_watch inotify_init inotify_init1 inotify_rm_watch io_cancel io_destroy
    io_getevents io_pgetevents io_pgetevents_time64 io_setup io_submit ioctl ioprio_get ioprio_set ipc kill
    landlock_add_rule landlock_create_ruleset landlock_restrict_self lchown lchown32 lgetxattr link linkat listen
    listmount listxattr listxattrat llistxattr _llseek lremovexattr lseek lsetxattr lstat lstat64 madvise
    map_shadow_stack membarrier memfd_create memfd_secret mincore mkdir mkdirat mknod mknodat mlock mlock2 mlockall
    mmap mmap2 modify_ldt mprotect mq_getsetattr mq_notify mq_open mq_timedreceive mq_timedreceive_time64 mq_timedsend
    mq_timedsend_time64 mq_unlink mremap mseal msgctl msgget msgrcv msgsnd msync munlock munlockall munmap
    name_to_handle_at nanosleep newfstatat _newselect open openat openat2 pause pidfd_open pidfd_send_signal pipe
    pipe2 pkey_alloc pkey_free pkey_mprotect poll ppoll ppoll_time64 prctl pread64 preadv preadv2 prlimit64
    process_madvise process_mrelease process_vm_readv process_vm_writev pselect6 pselect6_time64 ptrace pwrite64
    pwritev pwritev2 read readahead readlink readlinkat readv recv recvfrom recvmmsg recvmmsg_time64 recvmsg
    remap_file_pages removexattr removexattrat rename renameat renameat2 restart_syscall rmdir rseq rt_sigaction
    rt_sigpending rt_sigprocmask rt_sigqueueinfo rt_sigreturn rt_sigsuspend rt_sigtimedwait rt_sigtimedwait_time64
    rt_tgsigqueueinfo sched_get_priority_max sched_get_priority_min sched_getaffinity sched_getattr sched_getparam
    sched_getscheduler sched_rr_get_interval sched_rr_get_interval_time64 sched_setaffinity sched_setattr
    sched_setparam sched_setscheduler sched_yield seccomp select semctl semget semop semtimedop semtimedop_time64 send
    sendfile sendfile64 sendmmsg sendmsg sendto set_robust_list set_thread_area set_tid_address set_tls setfsgid
    setfsgid32 setfsuid setfsuid32 setgid setgid32 setgroups setgroups32 setitimer setpgid setpriority setregid
    setregid32 setresgid setresgid32 setresuid setresuid32 setreuid setreuid32 setrlimit setsid setsockopt setuid
    setuid32 setxattr setxattrat shmat shmctl shmdt shmget shutdown sigaltstack signalfd signalfd4 sigprocmask
    sigreturn socketpair splice stat stat64 statfs statfs64 statmount statx symlink symlinkat sync sync_file_range
    sync_file_range2 syncfs sysinfo tee tgkill time timer_create timer_delete timer_getoverrun timer_gettime
    timer_gettime64 timer_settime timer_settime64 timerfd_create timerfd_gettime timerfd_gettime64 timerfd_settime
    timerfd_settime64 times tkill truncate truncate64 ugetrlimit umask uname unlink unlinkat uretprobe utime utimensat
    utimensat_time64 utimes vfork vmsplice wait4 waitid waitpid write writev
";

/// Calls that are allowed with a capability.
const BY_CAPABILITY: [(&str, &str); 14] = [
    ("BPF", "bpf"),
    ("DAC_READ_SEARCH", "open_by_handle_at"),
    ("PERFMON", "perf_event_open"),
    (
        "SYS_ADMIN",
        "bpf clone clone3 fanotify_init fsconfig fsmount fsopen fspick lookup_dcookie lsm_get_self_attr lsm_list_modules
         lsm_set_self_attr mount mount_setattr move_mount open_tree perf_event_open quotactl quotactl_fd setdomainname
         sethostname setns syslog umount umount2 unshare",
    ),
    ("SYS_BOOT", "reboot"),
    ("SYS_CHROOT", "chroot"),
    ("SYS_MODULE", "delete_module init_module finit_module"),
    ("SYS_NICE", "get_mempolicy mbind set_mempolicy set_mempolicy_home_node move_pages migrate_pages"),
    ("SYS_PACCT", "acct"),
    ("SYS_PTRACE", "kcmp pidfd_getfd"),
    ("SYS_RAWIO", "iopl ioperm"),
    ("SYS_TIME", "settimeofday stime clock_settime clock_settime64"),
    ("SYS_TTY_CONFIG", "vhangup"),
    ("SYSLOG", "syslog"),
];

/// The flags of clone that create namespaces.
const NAMESPACE_FLAGS: u64 = 0x7e02_0000;

/// Socket families that bypass the network namespace (AF_VSOCK) or use the kernel's crypto (AF_ALG).
const REFUSED_FAMILIES: [u64; 2] = [libc::AF_ALG as u64, libc::AF_VSOCK as u64];

/// The call number of `socket` within `socketcall`. Source: SYS_SOCKET in linux/net.h.
const SOCKETCALL_SOCKET: u64 = 1;

/// The profile for a container with these capabilities (names without `CAP_`).
pub fn default_profile<S: AsRef<str>>(capabilities: &[S]) -> LinuxSeccomp {
    let has = |name: &str| capabilities.iter().any(|capability| capability.as_ref() == name);
    let mut rules = vec![allow(ALLOWED, Vec::new())];
    for (capability, calls) in BY_CAPABILITY {
        if has(capability) {
            rules.push(allow(calls, Vec::new()));
        }
    }
    if !has("SYS_ADMIN") {
        rules.push(allow("clone", vec![argument(0, LinuxSeccompOperator::ScmpCmpMaskedEq, NAMESPACE_FLAGS)]));
        // A filter cannot read the flags, because they are in memory. After this error, libraries use clone instead.
        rules.push(rule("clone3", LinuxSeccompAction::ScmpActErrno, Some(libc::ENOSYS as u32), Vec::new()));
    }
    // One rule for each gap between the refused families.
    let [first, second] = REFUSED_FAMILIES;
    rules.push(allow("socket", vec![argument(0, LinuxSeccompOperator::ScmpCmpLt, first)]));
    let between = |value| argument(0, LinuxSeccompOperator::ScmpCmpEq, value);
    rules.extend((first + 1..second).map(|family| allow("socket", vec![between(family)])));
    rules.push(allow("socket", vec![argument(0, LinuxSeccompOperator::ScmpCmpGt, second)]));
    // `socketcall` passes the family in memory, which a filter cannot read. It is therefore not allowed to create
    // sockets, because it could bypass the refused families. Only 32-bit programs have this call.
    let other_than_socket = argument(0, LinuxSeccompOperator::ScmpCmpNe, SOCKETCALL_SOCKET);
    rules.push(allow("socketcall", vec![other_than_socket]));
    // Allows reading the execution domain, and setting those that only change reported versions.
    for domain in [0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff] {
        rules.push(allow("personality", vec![argument(0, LinuxSeccompOperator::ScmpCmpEq, domain)]));
    }
    let mut profile = LinuxSeccompBuilder::default()
        .default_action(LinuxSeccompAction::ScmpActErrno)
        .architectures(vec![Machine::NATIVE.oci(), Machine::COMPATIBLE.oci()])
        .flags(vec![LinuxSeccompFilterFlag::SeccompFilterFlagSpecAllow])
        .syscalls(rules)
        .build()
        .unwrap_or_default();
    profile.set_default_errno_ret(Some(libc::EPERM as u32));
    profile
}

/// Lets 32-bit programs create sockets of all families. The C library of Debian has no other way than `socketcall`.
pub fn allow_socketcall(profile: &mut LinuxSeccomp) {
    let mut rules = profile.syscalls().clone().unwrap_or_default();
    rules.retain(|rule| rule.names() != &["socketcall"]);
    rules.push(allow("socketcall", Vec::new()));
    profile.set_syscalls(Some(rules));
}

fn allow(calls: &str, args: Vec<LinuxSeccompArg>) -> LinuxSyscall {
    rule(calls, LinuxSeccompAction::ScmpActAllow, None, args)
}

fn rule(
    calls: &str,
    action: LinuxSeccompAction,
    errno: Option<u32>,
    args: Vec<LinuxSeccompArg>,
) -> LinuxSyscall {
    let names: Vec<String> = calls.split_whitespace().map(str::to_owned).collect();
    // Every required field is set, so building cannot fail; a default rule would contain no call and allow nothing.
    let mut rule = LinuxSyscallBuilder::default().names(names).action(action).build().unwrap_or_default();
    rule.set_errno_ret(errno);
    if !args.is_empty() {
        rule.set_args(Some(args));
    }
    rule
}

fn argument(index: usize, operator: LinuxSeccompOperator, value: u64) -> LinuxSeccompArg {
    let mut argument = LinuxSeccompArgBuilder::default().index(index).op(operator).value(value);
    if operator == LinuxSeccompOperator::ScmpCmpMaskedEq {
        argument = argument.value_two(0u64);
    }
    // Every required field is set, so building cannot fail.
    argument.build().unwrap_or_default()
}
