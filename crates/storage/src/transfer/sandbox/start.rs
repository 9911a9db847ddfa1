//! Creates the namespaces of a sandbox, and starts its two processes.
//!
//! Namespaces belong to a thread, and its children inherit them. So a short-lived thread does all
//! that allocates memory, and the program's own process does the rest between `fork` and `exec`.

use std::io::{self, Write};
use std::process::Stdio;
use std::sync::Weak;

use nix::sched::{CloneFlags, unshare};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::thread::{self, CapabilitySet, CapabilitySets};
use seccompiler::BpfProgramRef;
use swarm_types::oom_score;
use tokio::process::Child;
use tokio::runtime::Handle;

use super::{Command, Sandbox, find, root, seccomp};
use crate::transfer::Error;

const START_PROGRAM: &str = "start a program in the sandbox";
/// Capabilities to read and write files of all owners. `CAP_DAC_READ_SEARCH` is left out, because
/// `open_by_handle_at` would reach files outside of the sandbox.
const CAPABILITIES: CapabilitySet = CapabilitySet::CHOWN
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::FSETID)
    .union(CapabilitySet::MKNOD)
    .union(CapabilitySet::SETFCAP);

/// The processes of a sandbox.
pub(crate) struct Started {
    /// Pid 1. When it exits, the kernel kills all other processes of the sandbox. It reads a pipe
    /// from the daemon, so it exits when this value is dropped, and when the daemon is killed.
    ///
    /// It keeps the daemon's capabilities. That bars the program from tracing it, and from the
    /// links in `/proc/1`.
    pub(crate) init: Child,
    /// The program.
    pub(crate) child: Child,
}

impl Command {
    /// Blocks until the program runs. Needs the context of a Tokio runtime.
    ///
    /// A mount can hang for longer than the caller waits. The program starts only if `caller` is still alive.
    pub(crate) fn start(self, caller: Weak<()>) -> Result<Started, Error> {
        let runtime = Handle::current();
        let thread = std::thread::Builder::new().name("sandbox".into()).spawn(move || {
            let _context = runtime.enter();
            self.start_on_this_thread(&caller)
        });
        let thread = thread.map_err(Error::io("start a thread"))?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    fn start_on_this_thread(self, caller: &Weak<()>) -> Result<Started, Error> {
        let Self { sandbox, mut inner } = self;
        let filter = sandbox.admin_ioctls.map(seccomp::compile).transpose();
        let filter = filter.map_err(Error::io("build the seccomp filter of the sandbox"))?;
        enter_namespaces(&sandbox).map_err(Error::io("create the namespaces of the sandbox"))?;
        root::assemble(&sandbox.mounts).map_err(Error::io("mount a folder in the sandbox"))?;

        let mut init = tokio::process::Command::new(find("sh")?);
        init.args(["-c", "read -r line"]);
        init.env_clear().stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let init = init.process_group(0).kill_on_drop(true).spawn();
        let init = init.map_err(Error::io("start pid 1 of the sandbox"))?;
        if sandbox.is_pid_2_free {
            let status =
                std::process::Command::new(find("sh")?).args(["-c", ":"]).env_clear().status();
            status.map_err(Error::io("use up pid 2 of the sandbox"))?;
        }

        if caller.strong_count() == 0 {
            return Err(Error::io(START_PROGRAM)(io::ErrorKind::Interrupted.into()));
        }
        // SAFETY: `confine` only makes system calls. It neither allocates nor takes a lock.
        unsafe { inner.pre_exec(move || confine(&sandbox, filter.as_deref())) };
        let child = inner.spawn().map_err(Error::io(START_PROGRAM))?;
        Ok(Started { init, child })
    }
}

fn enter_namespaces(sandbox: &Sandbox) -> io::Result<()> {
    let mut flags = CloneFlags::CLONE_FS
        | CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWPID
        | CloneFlags::CLONE_NEWIPC
        | CloneFlags::CLONE_NEWUTS;
    flags.set(CloneFlags::CLONE_NEWNET, !sandbox.has_network);
    unshare(flags)?;
    if let Some(name) = &sandbox.hostname {
        rustix::system::sethostname(name.as_bytes())?;
    }
    Ok(())
}

/// Runs between `fork` and `exec`.
fn confine(sandbox: &Sandbox, filter: Option<BpfProgramRef>) -> io::Result<()> {
    rustix::process::setsid()?;
    reset_oom_score()?;
    if sandbox.is_low_priority {
        rustix::process::nice(10)?;
    }
    if !sandbox.hides_proc {
        root::mount_proc()?;
    }
    root::enter()?;
    close_inherited_descriptors()?;
    let Some(filter) = filter else { return keep_capabilities(CAPABILITIES) };
    keep_capabilities(CAPABILITIES | CapabilitySet::SYS_ADMIN)?;
    seccompiler::apply_filter(filter).map_err(|_| io::Error::last_os_error())
}

/// The program would inherit the daemon's score, which protects it from the OOM killer.
fn reset_oom_score() -> io::Result<()> {
    let mut digits = io::Cursor::new([0; 8]);
    write!(digits, "{}", oom_score::UNRESERVED)?;
    let flags = OFlags::WRONLY | OFlags::CLOEXEC;
    let file = rustix::fs::open(c"/proc/self/oom_score_adj", flags, Mode::empty())?;
    // The kernel reads up to the first zero byte.
    rustix::io::write(file, digits.get_ref())?;
    Ok(())
}

/// The daemon may have inherited descriptors that stay open across `exec`.
fn close_inherited_descriptors() -> io::Result<()> {
    // SAFETY: the call takes no pointer, and closes nothing before `exec`.
    let result =
        unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) };
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn keep_capabilities(wanted: CapabilitySet) -> io::Result<()> {
    // By number, because the kernel may know more capabilities than this program.
    let all = (0..u64::BITS).map(|number| CapabilitySet::from_bits_retain(1 << number));
    for capability in all.filter(|capability| !wanted.contains(*capability)) {
        match thread::remove_capability_from_bounding_set(capability) {
            Err(Errno::INVAL) => break,
            removed => removed?,
        }
    }
    let kept = thread::capabilities(None)?.permitted & wanted;
    let inheritable = CapabilitySet::empty();
    thread::set_capabilities(
        None,
        CapabilitySets { effective: kept, permitted: kept, inheritable },
    )?;
    Ok(thread::set_no_new_privs(true)?)
}
