//! The file system of a sandbox.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind_recursive, mount_change,
    mount_remount, unmount,
};
use rustix::process::{chdir, pivot_root};

/// Where the root is assembled. Every host has this folder, and no source of a mount is below it.
const STAGE: &str = "/sys";
/// Folders of programs and libraries. With a merged `/usr`, all but the first are links.
const SYSTEM: [&str; 6] = ["/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc/ld.so.cache"];
/// The program may create devices and setuid files, but they must have no effect.
const INERT: u64 = libc::MOUNT_ATTR_NODEV | libc::MOUNT_ATTR_NOSUID;

/// What the program sees at a path.
#[derive(Debug)]
pub(super) enum Mount {
    /// A folder or file of the host, read-only.
    Read(PathBuf),
    /// A folder of the host.
    Write(PathBuf),
    /// An empty folder in memory.
    Scratch,
}

/// Assembles a read-only root with these mounts, and makes it the working directory. The calling
/// thread must have a mount namespace of its own.
pub(super) fn assemble(mounts: &[(PathBuf, Mount)]) -> io::Result<()> {
    // No mount may reach the host. The host's mounts still arrive, in case a source is automounted.
    mount_change("/", MountPropagationFlags::REC | MountPropagationFlags::DOWNSTREAM)?;
    let stage = Path::new(STAGE);
    tmpfs(stage)?;
    fs::create_dir(stage.join("proc"))?;
    for path in SYSTEM.map(Path::new).into_iter().filter(|path| path.exists()) {
        add(path, &Mount::Read(path.to_owned()))?;
    }
    for (target, mount) in mounts {
        add(target, mount)?;
    }
    chdir(stage)?;
    let read_only = MountFlags::RDONLY | MountFlags::NODEV | MountFlags::NOSUID;
    Ok(mount_remount(".", MountFlags::BIND | read_only, "")?)
}

/// Mounts the `/proc` of the caller's pid namespace in the assembled root. Does not allocate.
pub(super) fn mount_proc() -> io::Result<()> {
    // Root needs no capability to write to `/proc/sys`.
    let flags = MountFlags::RDONLY | MountFlags::NODEV | MountFlags::NOSUID | MountFlags::NOEXEC;
    Ok(mount(c"proc", c"proc", c"proc", flags, None)?)
}

/// Replaces the host's root by the assembled one, for the whole namespace. Does not allocate.
pub(super) fn enter() -> io::Result<()> {
    // This stacks the old root on top of the new one: see pivot_root(2).
    pivot_root(c".", c".")?;
    unmount(c".", UnmountFlags::DETACH)?;
    Ok(chdir(c"/")?)
}

fn add(target: &Path, mount: &Mount) -> io::Result<()> {
    let point = &Path::new(STAGE).join(target.strip_prefix("/").unwrap_or(target));
    let (source, attributes) = match mount {
        Mount::Read(source) => (source, INERT | libc::MOUNT_ATTR_RDONLY),
        Mount::Write(source) => (source, INERT),
        Mount::Scratch => return fs::create_dir_all(point).and_then(|()| tmpfs(point)),
    };
    bind(source, point, attributes)
        .map_err(|cause| io::Error::new(cause.kind(), format!("{}: {cause}", source.display())))
}

fn tmpfs(point: &Path) -> io::Result<()> {
    let flags = MountFlags::NODEV | MountFlags::NOSUID;
    Ok(mount("tmpfs", point, "tmpfs", flags, c"mode=755")?)
}

fn bind(source: &Path, point: &Path, attributes: u64) -> io::Result<()> {
    if fs::metadata(source)?.is_dir() {
        fs::create_dir_all(point)?;
    } else {
        point.parent().map_or(Ok(()), fs::create_dir_all)?;
        // Not `open`: a fork on another thread could inherit the descriptor, and the root could not
        // become read-only while it is open.
        mknodat(CWD, point, FileType::RegularFile, Mode::RUSR, 0)?;
    }
    mount_bind_recursive(source, point)?;
    // A mount that the host adds later would lack the attributes.
    mount_change(point, MountPropagationFlags::REC | MountPropagationFlags::PRIVATE)?;
    restrict(point, attributes)
}

/// Makes the mount at `point` and all mounts below it read-only.
///
/// # Errors
///
/// `point` is not a mount, or Linux is older than 5.12.
pub fn forbid_writing_below(point: &Path) -> io::Result<()> {
    restrict(point, libc::MOUNT_ATTR_RDONLY)
}

/// Sets attributes on a mount and on all mounts below it. Needs Linux 5.12.
fn restrict(point: &Path, attr_set: u64) -> io::Result<()> {
    let point = CString::new(point.as_os_str().as_bytes())?;
    let change = libc::mount_attr { attr_set, attr_clr: 0, propagation: 0, userns_fd: 0 };
    // SAFETY: both pointers are valid during the call, and the size is that of `change`.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD,
            point.as_ptr(),
            libc::AT_RECURSIVE,
            &raw const change,
            size_of_val(&change),
        )
    };
    if result == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    if Errno::from_io_error(&error) == Some(Errno::NOSYS) {
        return Err(io::Error::other("the sandbox needs Linux 5.12 or later"));
    }
    Err(error)
}
