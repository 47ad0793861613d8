//! The system calls that a service may use. The deny list of the grain applies, too.
//!
//! **Invariant:** a call that no table names fails with `ENOSYS`, so a service cannot use the calls of future kernels,
//! and its C library falls back to older ones.

use serde_json::{Value, json};

/// Ordinary calls by subject, with their variants on 32-bit systems. crun skips names that an architecture lacks.
const ORDINARY: [&str; 12] = [
    // Files and their contents.
    "open openat openat2 creat close close_range read readv pread64 preadv preadv2 write writev pwrite64 \
     pwritev pwritev2 lseek _llseek dup dup2 dup3 fcntl fcntl64 ioctl flock pipe pipe2 sendfile sendfile64 \
     splice tee vmsplice copy_file_range truncate truncate64 ftruncate ftruncate64 fallocate fadvise64 \
     fadvise64_64 arm_fadvise64_64 readahead cachestat sync syncfs fsync fdatasync sync_file_range \
     sync_file_range2 arm_sync_file_range memfd_create memfd_secret",
    // Directories and names.
    "getcwd chdir fchdir getdents getdents64 mkdir mkdirat rmdir mknod mknodat link linkat symlink symlinkat \
     readlink readlinkat unlink unlinkat rename renameat renameat2 name_to_handle_at",
    // Attributes.
    "stat stat64 lstat lstat64 fstat fstat64 newfstatat fstatat64 statx statfs statfs64 fstatfs fstatfs64 \
     statmount listmount access faccessat faccessat2 umask chmod fchmod fchmodat fchmodat2 chown chown32 lchown \
     lchown32 fchown fchown32 fchownat utime utimes futimesat utimensat utimensat_time64 getxattr lgetxattr \
     fgetxattr getxattrat setxattr lsetxattr fsetxattr setxattrat listxattr llistxattr flistxattr listxattrat \
     removexattr lremovexattr fremovexattr removexattrat",
    // Waiting for events.
    "poll ppoll ppoll_time64 select _newselect pselect6 pselect6_time64 epoll_create epoll_create1 epoll_ctl \
     epoll_wait epoll_pwait epoll_pwait2 eventfd eventfd2 inotify_init inotify_init1 inotify_add_watch \
     inotify_rm_watch fanotify_mark io_setup io_destroy io_submit io_cancel io_getevents io_pgetevents \
     io_pgetevents_time64",
    // Memory.
    "brk mmap mmap2 munmap mremap mprotect mseal msync madvise mincore mlock mlock2 mlockall munlock munlockall \
     remap_file_pages membarrier map_shadow_stack pkey_alloc pkey_free pkey_mprotect",
    // Processes and threads.
    "fork vfork execve execveat exit exit_group wait4 waitid waitpid getpid getppid gettid getpgid setpgid \
     getpgrp getsid setsid set_tid_address get_robust_list set_robust_list rseq futex futex_time64 futex_wait \
     futex_waitv futex_wake futex_requeue pidfd_open process_mrelease prctl arch_prctl modify_ldt \
     get_thread_area set_thread_area set_tls cacheflush breakpoint riscv_flush_icache riscv_hwprobe swapcontext \
     ptrace process_vm_readv process_vm_writev uretprobe restart_syscall",
    // Users and permissions.
    "getuid getuid32 geteuid geteuid32 getresuid getresuid32 getgid getgid32 getegid getegid32 getresgid \
     getresgid32 getgroups getgroups32 setuid setuid32 setreuid setreuid32 setresuid setresuid32 setfsuid \
     setfsuid32 setgid setgid32 setregid setregid32 setresgid setresgid32 setfsgid setfsgid32 setgroups \
     setgroups32 capget capset seccomp landlock_create_ruleset landlock_add_rule landlock_restrict_self",
    // Scheduling, limits and facts about the system.
    "sched_yield sched_getaffinity sched_setaffinity sched_getattr sched_setattr sched_getparam sched_setparam \
     sched_getscheduler sched_setscheduler sched_get_priority_min sched_get_priority_max sched_rr_get_interval \
     sched_rr_get_interval_time64 getpriority setpriority ioprio_get ioprio_set getrlimit ugetrlimit setrlimit \
     prlimit64 getrusage times getcpu uname sysinfo getrandom",
    // Signals.
    "kill tkill tgkill pidfd_send_signal pause sigaltstack signalfd signalfd4 sigprocmask sigreturn rt_sigaction \
     rt_sigpending rt_sigprocmask rt_sigqueueinfo rt_tgsigqueueinfo rt_sigreturn rt_sigsuspend rt_sigtimedwait \
     rt_sigtimedwait_time64",
    // Clocks and timers. Setting a clock needs a capability that no grain has.
    "time gettimeofday clock_gettime clock_gettime64 clock_getres clock_getres_time64 adjtimex clock_adjtime \
     clock_adjtime64 nanosleep clock_nanosleep clock_nanosleep_time64 alarm getitimer setitimer timer_create \
     timer_delete timer_getoverrun timer_gettime timer_gettime64 timer_settime timer_settime64 timerfd_create \
     timerfd_gettime timerfd_gettime64 timerfd_settime timerfd_settime64",
    // Sockets.
    "bind listen accept accept4 connect shutdown getsockname getpeername getsockopt setsockopt send \
     sendto sendmsg sendmmsg recv recvfrom recvmsg recvmmsg recvmmsg_time64",
    // Queues, semaphores and shared memory.
    "ipc msgget msgctl msgsnd msgrcv semget semctl semop semtimedop semtimedop_time64 shmget shmctl shmat shmdt \
     mq_open mq_unlink mq_getsetattr mq_notify mq_timedsend mq_timedsend_time64 mq_timedreceive \
     mq_timedreceive_time64",
];

/// Calls that need a capability. Without it they fail with `EPERM`.
const PRIVILEGED: [(&str, &str); 5] = [
    (
        "CAP_SYS_ADMIN",
        "mount umount umount2 mount_setattr move_mount open_tree fsopen fsconfig fsmount fspick setns unshare \
         sethostname setdomainname fanotify_init quotactl quotactl_fd",
    ),
    ("CAP_SYS_BOOT", "reboot"),
    ("CAP_SYS_CHROOT", "chroot"),
    ("CAP_SYS_NICE", "mbind get_mempolicy set_mempolicy set_mempolicy_home_node"),
    ("CAP_SYS_PTRACE", "kcmp pidfd_getfd process_madvise"),
];
/// Calls for which programs expect `EPERM` in a container.
const FORBIDDEN: &str = "clock_settime clock_settime64 settimeofday syslog pivot_root move_pages \
    migrate_pages add_key keyctl request_key io_uring_setup io_uring_enter io_uring_register bpf \
    perf_event_open userfaultfd open_by_handle_at init_module finit_module delete_module kexec_load acct swapon \
    swapoff iopl ioperm vhangup";

const EPERM: u32 = 1;
const ENOSYS: u32 = 38;
/// The flags of `clone` that create namespaces.
const NEW_NAMESPACES: u64 = 0x7e02_0000;
/// The first family of sockets that is not allowed. Those from here on include the kernel's cryptography (`AF_ALG`) and
/// the channel to a hypervisor (`AF_VSOCK`).
const AF_ALG: u64 = 38;
/// The families below it that Linux has removed or is removing, such as AX.25, AppleTalk and DECnet. Older kernels would
/// load their unmaintained modules.
const OBSOLETE_FAMILIES: [u64; 12] = [3, 4, 5, 6, 11, 12, 19, 20, 23, 25, 34, 37];
/// The families that have pairs of sockets: `AF_UNIX` and `AF_TIPC`.
const PAIR_FAMILIES: [u64; 2] = [1, 30];
/// The usual values of `personality`: Linux with 64 and 32 bits, both also with an old version number, and the query.
const PERSONALITIES: [u64; 5] = [0, 0x8, 0x2_0000, 0x2_0008, 0xffff_ffff];

/// Returns the filter for a service with these capabilities, in the form of the OCI runtime specification.
pub(super) fn filter(capabilities: &[String]) -> Value {
    let has = |name: &str| capabilities.iter().any(|it| it == name);
    let (mut allowed, mut denied) = (ORDINARY.to_vec(), vec![FORBIDDEN]);
    for (capability, calls) in PRIVILEGED {
        if has(capability) { &mut allowed } else { &mut denied }.push(calls);
    }
    let names = |lists: Vec<&'static str>| {
        Vec::from_iter(lists.into_iter().flat_map(str::split_whitespace))
    };
    let allow_if = |name: &str, test: &str, value: u64| {
        let condition = json!({"index": 0, "op": format!("SCMP_CMP_{test}"), "value": value});
        json!({"names": [name], "action": "SCMP_ACT_ALLOW", "args": [condition]})
    };
    let mut rules = vec![
        json!({"names": names(allowed), "action": "SCMP_ACT_ALLOW"}),
        json!({"names": names(denied), "action": "SCMP_ACT_ERRNO", "errnoRet": EPERM}),
        allow_if("clone", "MASKED_EQ", if has("CAP_SYS_ADMIN") { 0 } else { NEW_NAMESPACES }),
    ];
    let families = (1..AF_ALG).filter(|it| !OBSOLETE_FAMILIES.contains(it));
    rules.extend(families.map(|family| allow_if("socket", "EQ", family)));
    rules.extend(PAIR_FAMILIES.map(|family| allow_if("socketpair", "EQ", family)));
    rules.extend(PERSONALITIES.map(|value| allow_if("personality", "EQ", value)));
    let architectures: &[&str] = match std::env::consts::ARCH {
        "x86_64" => &["SCMP_ARCH_X86_64", "SCMP_ARCH_X86"],
        "aarch64" | "arm" => &["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"],
        _ => &[],
    };
    json!({
        "defaultAction": "SCMP_ACT_ERRNO",
        "defaultErrnoRet": ENOSYS,
        "architectures": architectures,
        "syscalls": rules,
    })
}

#[cfg(test)]
mod tests {
    use nix::libc;

    use super::*;

    #[test]
    fn filter_allows_only_maintained_families_of_sockets() {
        let filter = filter(&[]);
        let allows = |call: &str, family: i32| {
            let condition = json!([{"index": 0, "op": "SCMP_CMP_EQ", "value": family}]);
            filter["syscalls"].as_array().unwrap().iter().any(|rule| {
                rule["action"] == "SCMP_ACT_ALLOW"
                    && rule["names"].as_array().unwrap().contains(&json!(call))
                    && rule.get("args").is_none_or(|it| *it == condition)
            })
        };
        for family in [libc::AF_UNIX, libc::AF_INET6, libc::AF_NETLINK, libc::AF_BLUETOOTH] {
            assert!(allows("socket", family), "{family}");
        }
        for family in [libc::AF_AX25, libc::AF_APPLETALK, libc::AF_CAIF, libc::AF_ALG] {
            assert!(!allows("socket", family) && !allows("socketpair", family), "{family}");
        }
        assert!(allows("socketpair", libc::AF_UNIX));
    }
}
