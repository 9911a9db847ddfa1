//! Replaces the resolver's process by a new version without losing a query.
//!
//! The old process starts the new one with a socket as standard input. It sends the lock and the
//! sockets of all tasks over that socket, and both processes then read from the same sockets. When
//! the new process confirms the hand-over, the old one finishes its last answers and exits. If the
//! new process fails, the old one continues.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::process::Stdio;
use std::rc::Rc;
use std::time::Duration;

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};

use super::program;
use super::sockets::Sockets;
use crate::error::NetError;
use crate::netns::on_thread;

/// Longest wait for the partner process at each step.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK: &str = "lock";
const END: &str = "end";
const READY: &str = "ready";

/// Sockets from the previous process.
#[derive(Debug, Default)]
pub(super) struct Earlier {
    /// Sockets by task.
    pub(super) sockets: HashMap<String, Sockets>,
    /// Where to [`confirm`] the hand-over; `None` if there was no previous process.
    pub(super) ready: Option<OwnedFd>,
}

/// Starts `program` and sends it lock and sockets. Returns once the new process serves.
pub(super) async fn to(
    program: &Path,
    run_dir: &Path,
    lock: &File,
    sockets: impl Iterator<Item = (String, Rc<Sockets>)>,
) -> Result<(), NetError> {
    let failed = |source| NetError::kernel("copy the sockets", source);
    let copies = sockets.map(|(id, it)| {
        let both = [it.udp.as_fd().try_clone_to_owned()?, it.tcp.as_fd().try_clone_to_owned()?];
        Ok((format!("{} {id}", it.netns), both))
    });
    let copies = copies.collect::<io::Result<Vec<_>>>().map_err(failed)?;
    let lock = lock.try_clone().map_err(failed)?;
    let mut command = program::command(program, run_dir);
    command.arg(program::TAKE_OVER);
    on_thread(move || {
        let failed = |source| NetError::kernel("start the program", source);
        let flags = SocketFlags::CLOEXEC;
        let pair = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None);
        let (ours, theirs) = pair.map_err(|error| failed(error.into()))?;
        let mut child = command.stdin(Stdio::from(theirs)).spawn().map_err(failed)?;
        // Close our copy of the child's socket. Otherwise we would not notice the end of the child.
        drop(command);
        let given = give(&ours, &lock, &copies);
        if given.is_err() {
            let _ = child.kill();
            let _ = child.wait();
        }
        given.map_err(|source| NetError::kernel("give it the sockets", source))
    })
    .await
}

fn give(socket: &OwnedFd, lock: &File, copies: &[(String, [OwnedFd; 2])]) -> io::Result<()> {
    set_socket_timeout(socket, Timeout::Send, Some(STEP_TIMEOUT))?;
    set_socket_timeout(socket, Timeout::Recv, Some(STEP_TIMEOUT))?;
    send(socket, LOCK, &[lock.as_fd()])?;
    for (name, [udp, tcp]) in copies {
        send(socket, name, &[udp.as_fd(), tcp.as_fd()])?;
    }
    send(socket, END, &[])?;
    match receive(socket)? {
        (text, _) if text == READY => Ok(()),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Receives lock and sockets from the previous process over `socket`.
pub(super) fn take(socket: OwnedFd) -> io::Result<(File, Earlier)> {
    set_socket_timeout(&socket, Timeout::Recv, Some(STEP_TIMEOUT))?;
    let mut lock = None;
    let mut sockets = HashMap::new();
    loop {
        let (text, mut descriptors) = receive(&socket)?;
        let second = descriptors.pop();
        let first = descriptors.pop();
        match (text.split_once(' '), first, second) {
            (Some((netns, id)), Some(udp), Some(tcp)) => {
                let netns = netns.parse().map_err(|_| io::ErrorKind::InvalidData)?;
                let all = Sockets { udp: udp.into(), tcp: tcp.into(), netns };
                sockets.insert(id.to_owned(), all);
            }
            (None, None, Some(file)) if text == LOCK => lock = Some(File::from(file)),
            (None, None, None) if text == END => break,
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
    let lock = lock.ok_or(io::ErrorKind::InvalidData)?;
    Ok((lock, Earlier { sockets, ready: Some(socket) }))
}

/// Confirms the hand-over, so that the previous process can exit.
pub(super) fn confirm(ready: &OwnedFd) -> io::Result<()> {
    send(ready, READY, &[])
}

fn send(socket: &OwnedFd, text: &str, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(descriptors));
    }
    sendmsg(socket, &[IoSlice::new(text.as_bytes())], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

fn receive(socket: &OwnedFd) -> io::Result<(String, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut text = [0; 256];
    let parts = &mut [IoSliceMut::new(&mut text)];
    let received = recvmsg(socket, parts, &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(some) = message {
            descriptors.extend(some);
        }
    }
    let text = text.get(..received.bytes).unwrap_or_default();
    Ok((String::from_utf8_lossy(text).into_owned(), descriptors))
}
