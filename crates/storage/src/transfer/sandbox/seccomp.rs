//! The system calls of a program that has `CAP_SYS_ADMIN`.
//!
//! The filter lists what is allowed, because each kernel adds to that capability. No listed call
//! changes a mount or a namespace, opens a socket, or starts, signals or traces a process.

use std::collections::BTreeMap;
use std::io;

use rustix::ioctl::Opcode;
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition,
    SeccompFilter, SeccompRule,
};

/// What the loader and the C library need.
const RUNTIME: &[libc::c_long] = &[
    libc::SYS_brk,
    libc::SYS_clock_gettime,
    libc::SYS_execve,
    libc::SYS_exit,
    libc::SYS_exit_group,
    libc::SYS_futex,
    libc::SYS_getpid,
    libc::SYS_getrandom,
    libc::SYS_gettid,
    libc::SYS_madvise,
    libc::SYS_mmap,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_restart_syscall,
    libc::SYS_rseq,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_set_robust_list,
    libc::SYS_set_tid_address,
];
/// Work on the files that the sandbox shows.
const FILES: &[libc::c_long] = &[
    libc::SYS_close,
    libc::SYS_faccessat,
    libc::SYS_faccessat2,
    libc::SYS_fchmodat,
    libc::SYS_fchownat,
    libc::SYS_fcntl,
    libc::SYS_fstat,
    libc::SYS_fstatfs,
    libc::SYS_ftruncate,
    libc::SYS_getcwd,
    libc::SYS_linkat,
    libc::SYS_lremovexattr,
    libc::SYS_lseek,
    libc::SYS_lsetxattr,
    libc::SYS_mkdirat,
    libc::SYS_mknodat,
    libc::SYS_newfstatat,
    libc::SYS_openat,
    libc::SYS_pipe2,
    libc::SYS_pread64,
    libc::SYS_pwrite64,
    libc::SYS_read,
    libc::SYS_readlinkat,
    libc::SYS_renameat2,
    libc::SYS_splice,
    libc::SYS_statfs,
    libc::SYS_statx,
    libc::SYS_symlinkat,
    libc::SYS_truncate,
    libc::SYS_unlinkat,
    libc::SYS_utimensat,
    libc::SYS_write,
    libc::SYS_writev,
];
/// Calls of both kinds that differ between processors.
#[cfg(target_arch = "x86_64")]
const NATIVE: &[libc::c_long] = &[
    libc::SYS_access,
    libc::SYS_arch_prctl,
    libc::SYS_chmod,
    libc::SYS_lchown,
    libc::SYS_link,
    libc::SYS_lstat,
    libc::SYS_mkdir,
    libc::SYS_mknod,
    libc::SYS_open,
    libc::SYS_creat,
    libc::SYS_pipe,
    libc::SYS_readlink,
    libc::SYS_rename,
    libc::SYS_renameat,
    libc::SYS_rmdir,
    libc::SYS_stat,
    libc::SYS_symlink,
    libc::SYS_unlink,
];
/// `renameat`, which the `libc` crate does not name for each target.
#[cfg(not(target_arch = "x86_64"))]
const NATIVE: &[libc::c_long] = &[38];

/// The flags with which the C library starts a thread.
const THREAD: libc::c_int = libc::CLONE_VM
    | libc::CLONE_FS
    | libc::CLONE_FILES
    | libc::CLONE_SIGHAND
    | libc::CLONE_THREAD
    | libc::CLONE_SYSVSEM
    | libc::CLONE_SETTLS
    | libc::CLONE_PARENT_SETTID
    | libc::CLONE_CHILD_CLEARTID;

/// A filter that allows work on files, threads, and these ioctls.
pub(super) fn compile(ioctls: &[Opcode]) -> io::Result<BpfProgram> {
    filter(ioctls).and_then(BpfProgram::try_from).map_err(io::Error::other)
}

fn filter(ioctls: &[Opcode]) -> Result<SeccompFilter, BackendError> {
    // A call without rules is allowed with all arguments.
    let calls = RUNTIME.iter().chain(FILES).chain(NATIVE);
    let mut rules: BTreeMap<_, _> = calls.map(|&call| (call, Vec::new())).collect();
    rules.insert(libc::SYS_clone, vec![argument_is(0, THREAD.cast_unsigned())?]);
    for &ioctl in ioctls {
        rules.entry(libc::SYS_ioctl).or_default().push(argument_is(1, ioctl)?);
    }
    // After this error, the C library falls back to an older call, as from `clone3` to `clone`.
    let refuse = SeccompAction::Errno(libc::ENOSYS.cast_unsigned());
    SeccompFilter::new(rules, refuse, SeccompAction::Allow, std::env::consts::ARCH.try_into()?)
}

fn argument_is(index: u8, value: impl Into<u64>) -> Result<SeccompRule, BackendError> {
    let condition =
        SeccompCondition::new(index, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, value.into())?;
    SeccompRule::new(vec![condition])
}
