//! The connection between the daemon and the holder.
//!
//! Each packet is a socket's path, a NUL byte and data of the daemon, with the listening socket
//! attached. The holder sends its sockets to a new connection, then a packet without a socket. After
//! that the daemon sends each socket that it opens. A holder outlives upgrades: keep this format.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{
    self, AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
};

/// How long the other process may take for one packet.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a packet in bytes.
const MAX_PACKET: usize = 16 << 10;
/// Connections that wait for the holder.
const BACKLOG: i32 = 16;

/// A socket with the daemon's data about it.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) path: PathBuf,
    pub(super) data: Vec<u8>,
    pub(super) listener: UnixListener,
}

/// One end of the connection.
#[derive(Debug)]
pub(super) struct Link(OwnedFd);

impl Link {
    /// Connects to the holder, and returns its sockets.
    pub(super) fn connect(path: &Path) -> io::Result<(Self, Vec<Entry>)> {
        let link = Self::dial(path)?;
        let entries = link.receive_all()?;
        Ok((link, entries))
    }

    pub(super) fn dial(path: &Path) -> io::Result<Self> {
        let link = Self::new(socket()?)?;
        net::connect(&link.0, &SocketAddrUnix::new(path)?)?;
        Ok(link)
    }

    pub(super) fn accept(listener: impl AsFd) -> io::Result<Self> {
        Self::new(net::accept_with(listener, SocketFlags::CLOEXEC)?)
    }

    fn new(socket: OwnedFd) -> io::Result<Self> {
        set_socket_timeout(&socket, Timeout::Recv, Some(TIMEOUT))?;
        set_socket_timeout(&socket, Timeout::Send, Some(TIMEOUT))?;
        Ok(Self(socket))
    }

    pub(super) fn send(&self, path: &Path, data: &[u8], listener: &UnixListener) -> io::Result<()> {
        let packet = [path.as_os_str().as_bytes(), &[0], data].concat();
        if packet.len() > MAX_PACKET {
            return Err(ErrorKind::InvalidInput.into());
        }
        let descriptors = [listener.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        let packet = [IoSlice::new(&packet)];
        retry_on_intr(|| net::sendmsg(&self.0, &packet, &mut control, SendFlags::NOSIGNAL))?;
        Ok(())
    }

    /// Ends the holder's list.
    pub(super) fn send_end(&self) -> io::Result<()> {
        retry_on_intr(|| net::send(&self.0, &[0], SendFlags::NOSIGNAL))?;
        Ok(())
    }

    /// `None` at the end of the holder's list. A closed connection is an error.
    pub(super) fn receive(&self) -> io::Result<Option<Entry>> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut packet = vec![0; MAX_PACKET];
        let received = retry_on_intr(|| {
            let mut buffers = [IoSliceMut::new(&mut packet)];
            net::recvmsg(&self.0, &mut buffers, &mut control, RecvFlags::CMSG_CLOEXEC)
        })?;
        packet.truncate(received.bytes);
        let end = packet.iter().position(|byte| *byte == 0).ok_or(ErrorKind::UnexpectedEof)?;
        let descriptor = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        });
        Ok(descriptor.map(|descriptor| Entry {
            path: OsStr::from_bytes(&packet[..end]).into(),
            data: packet[end + 1..].to_vec(),
            listener: descriptor.into(),
        }))
    }

    pub(super) fn receive_all(&self) -> io::Result<Vec<Entry>> {
        std::iter::from_fn(|| self.receive().transpose()).collect()
    }

    /// Whether the holder has ended. It sends nothing after its list.
    pub(super) fn is_closed(&self) -> bool {
        let mut polled = [PollFd::new(&self.0, PollFlags::IN)];
        poll(&mut polled, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Creates the holder's own socket, in place of an earlier one. Only root may connect.
pub(super) fn listen(path: &Path) -> io::Result<OwnedFd> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    super::or_missing(fs::remove_file(path))?;
    let listener = socket()?;
    net::bind(&listener, &SocketAddrUnix::new(path)?)?;
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    net::listen(&listener, BACKLOG)?;
    Ok(listener)
}

fn socket() -> io::Result<OwnedFd> {
    Ok(net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?)
}
