//! Blocks the traffic of a network namespace when the process that owns it ends.
//!
//! The tunnel of a VPN vanishes with its process, and the packets of its sidecars would then take the
//! default route. The daemon removes that route, but it may be stopped. So a process of its own waits for
//! the owner's end: `PROGRAM kill-switch`.
//!
//! It adds a table of nftables and leaves the links alone, because the daemon would repair them.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Stdio;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{FlockOperation, flock};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::netlink::Socket;
use crate::netlink::nft::expr::Expr;
use crate::netlink::nft::{Family, Hook, Rule, RuleChain, Table};
use crate::{dns, netns};

/// First argument of the program, which selects this process.
pub const COMMAND: &str = "kill-switch";

/// Starts `program` as the kill switch of the namespace at `path`, for the end of process `owner`. Does
/// nothing if the namespace has a kill switch, or does not exist.
///
/// # Errors
///
/// The owner has ended, or the program does not start.
pub fn arm(program: &Path, path: &Path, owner: u32) -> io::Result<()> {
    let Some(netns) = netns::find(path)? else { return Ok(()) };
    // The new process inherits the lock.
    match flock(&netns, FlockOperation::NonBlockingLockExclusive) {
        Err(Errno::WOULDBLOCK) => return Ok(()),
        locked => locked?,
    }
    let owner = i32::try_from(owner).ok().and_then(Pid::from_raw).ok_or(Errno::SRCH)?;
    let owner = pidfd_open(owner, PidfdFlags::empty())?;
    let mut command = tokio::process::Command::new(program);
    command.arg(COMMAND).current_dir("/").process_group(0);
    // The runtime reaps the child when it exits.
    command.stdin(owner).stdout(netns).stderr(Stdio::null()).spawn().map(drop)
}

/// Runs the kill switch in this process. Standard input is a pidfd of the owner, and standard output is the
/// namespace.
///
/// # Errors
///
/// An error of the kernel.
pub fn run() -> io::Result<()> {
    move_into_link_name_space(io::stdout().as_fd(), Some(LinkNameSpaceType::Network))?;
    let mut socket = Socket::open()?;
    let table = table();
    let owner = io::stdin();
    retry_on_intr(|| poll(&mut [PollFd::new(&owner, PollFlags::IN)], None))?;
    table.sync(&mut socket).map(drop)
}

/// Only loopback stays. The resolver listens there, but forwards queries from the host's namespace.
fn table() -> Table {
    let rules = vec![
        Rule(vec![Expr::NotTo("lo".to_owned()), Expr::Drop]),
        Rule(vec![Expr::Ipv4, Expr::Destination(dns::ADDRESS.into()), Expr::Drop]),
    ];
    let chain = RuleChain::base("postrouting", "filter", Hook::Postrouting, 0, rules);
    Table { family: Family::Inet, name: "swarm-kill-switch", chains: vec![chain] }
}
