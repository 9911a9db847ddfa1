//! A network namespace with nothing but loopback in it.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::thread;

use nix::sched::{CloneFlags, unshare};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::Ran;

/// A network namespace; it lives as long as this or a process in it.
#[derive(Debug)]
pub struct Netns {
    file: File,
}

impl Netns {
    /// Makes one, with loopback up.
    ///
    /// # Panics
    ///
    /// Without the right to make one: the tests are run as root.
    #[must_use]
    pub fn new() -> Self {
        let made = thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            raise_loopback()?;
            File::open("/proc/thread-self/ns/net")
        });
        let file = made.join().unwrap_or_else(|_| panic!("the thread in the namespace panicked"));
        Self { file: file.unwrap_or_else(|why| panic!("make a network namespace: {why}")) }
    }

    /// Opens the one that a file is bound to, or that a process in `/proc` is in.
    ///
    /// # Errors
    ///
    /// When there is no such file, or no namespace is bound to it: it is made before, and removed after.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let own = fs::metadata("/proc/self/ns/net")?;
        let is_bound = file.metadata()?.dev() == own.dev();
        is_bound.then_some(Self { file }).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Its file, as commands such as `ip link set netns` take it, for as long as this lives.
    #[must_use]
    pub fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd())
    }

    /// Runs `ip` with these words in it.
    ///
    /// # Panics
    ///
    /// When `ip` refuses.
    pub fn ip(&self, line: &str) {
        let output = self.run(|| Command::new("ip").args(line.split(' ')).output());
        let output = output.unwrap_or_else(|why| panic!("run ip: {why}"));
        assert!(output.status.success(), "ip {line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Runs a shell's script in it.
    ///
    /// # Panics
    ///
    /// When the shell does not start.
    pub fn sh(&self, script: &str) -> Ran {
        let output = self.run(|| Command::new("sh").args(["-ec", script]).output());
        Ran::new(script.to_owned(), &output.unwrap_or_else(|why| panic!("run sh: {why}")))
    }

    /// Moves the calling thread into it; what the thread starts from now on is there too.
    ///
    /// # Errors
    ///
    /// What the kernel says.
    pub fn enter(&self) -> io::Result<()> {
        Ok(move_into_link_name_space(self.file.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    /// Runs `work` on a thread inside.
    ///
    /// # Panics
    ///
    /// When `work` does, or when the namespace cannot be entered.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let inside = || {
            self.enter().unwrap_or_else(|why| panic!("enter the network namespace: {why}"));
            work()
        };
        match thread::scope(|scope| scope.spawn(inside).join()) {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }
}

/// Joins two namespaces by a cable, `eth0` at both ends; each end gets its address, `IP/BITS`.
///
/// # Panics
///
/// When `ip` refuses, such as for a namespace that has a cable already.
pub fn wire(one: (&Netns, &str), other: (&Netns, &str)) {
    one.0.ip(&format!("link add eth0 type veth peer name eth0 netns {}", other.0.path()));
    for (netns, address) in [one, other] {
        netns.ip(&format!("address add {address} dev eth0"));
        netns.ip("link set eth0 up");
    }
}

/// Joins any number of namespaces by a switch, `eth0` in each of them with its address, `IP/BITS`.
/// The switch is a namespace too; the cables end with it.
///
/// # Panics
///
/// As [`wire`].
#[must_use]
pub fn switch(ports: &[(&Netns, &str)]) -> Netns {
    let switch = Netns::new();
    switch.ip("link add br0 up type bridge");
    for (number, (netns, address)) in ports.iter().enumerate() {
        switch.ip(&format!("link add p{number} type veth peer name eth0 netns {}", netns.path()));
        switch.ip(&format!("link set p{number} up master br0"));
        netns.ip(&format!("address add {address} dev eth0"));
        netns.ip("link set eth0 up");
    }
    switch
}

impl Default for Netns {
    fn default() -> Self {
        Self::new()
    }
}

fn raise_loopback() -> io::Result<()> {
    use rustix::net::{AddressFamily, SocketType, socket};

    let socket = socket(AddressFamily::INET, SocketType::DGRAM, None)?;
    // SAFETY: an all-zero `ifreq` is valid, and the kernel reads no further than it goes.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(b"lo") {
        *to = from.cast_signed();
    }
    request.ifr_ifru.ifru_flags = libc::c_short::try_from(libc::IFF_UP).unwrap_or_default();
    // SAFETY: `SIOCSIFFLAGS` takes a pointer to an `ifreq`, which lives until the call is over.
    let done = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS, &raw const request) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
