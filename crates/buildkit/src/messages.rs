//! The messages of a session.
//!
//! Source: `wire.proto` and `stat.proto` of fsutil, and `ssh.proto` and `secrets.proto` of BuildKit.

use bytes::Bytes;
use prost::Message;

/// The call that fetches a context. Its header [`CONTEXT_HEADER`] names the context.
pub const DIFF_COPY: &str = "/moby.filesync.v1.FileSync/DiffCopy";
/// See [`DIFF_COPY`].
pub const CONTEXT_HEADER: &str = "dir-name";
/// The call that asks whether the client has an SSH agent.
pub const CHECK_AGENT: &str = "/moby.sshforward.v1.SSH/CheckAgent";
/// The call that carries one connection to an SSH agent.
pub const FORWARD_AGENT: &str = "/moby.sshforward.v1.SSH/ForwardAgent";
/// The call that asks for the login of a registry.
pub const GET_LOGIN: &str = "/moby.filesync.v1.Auth/Credentials";

/// The name under which Docker's configuration has the registry that BuildKit asks for.
#[must_use]
pub fn login_domain(host: &str) -> &str {
    if host == "registry-1.docker.io" { "docker.io" } else { host }
}

/// A part of a byte stream, or the value of a secret.
#[derive(Message)]
pub struct Data {
    /// The bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
}

/// The first field of a request.
#[derive(Message)]
pub struct Lookup {
    /// The id of a secret, an agent or a build, or the host of a login.
    #[prost(string, tag = "1")]
    pub key: String,
}

/// A message of [`DIFF_COPY`], in either direction.
#[derive(Message)]
pub struct Packet {
    #[prost(int32, tag = "1")]
    pub(crate) kind: i32,
    #[prost(message, optional, tag = "2")]
    pub(crate) stat: Option<Stat>,
    /// The position of a file in the listing.
    #[prost(uint32, tag = "3")]
    pub(crate) id: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) data: Bytes,
}

/// An entry of a listing. It has no fields for owners, devices and extended attributes, so decoding drops them.
#[derive(Clone, Message)]
pub(crate) struct Stat {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) path: Vec<u8>,
    /// Go's `fs.FileMode`.
    #[prost(uint32, tag = "2")]
    pub(crate) mode: u32,
    #[prost(uint64, tag = "5")]
    pub(crate) size: u64,
    #[prost(int64, tag = "6")]
    pub(crate) modified_ns: i64,
    #[prost(bytes = "vec", tag = "7")]
    pub(crate) link_target: Vec<u8>,
}

impl Packet {
    /// An entry of the listing; without one, the end of the listing.
    pub(crate) const STAT: i32 = 0;
    /// The builder asks for the content of a file.
    pub(crate) const REQUEST: i32 = 1;
    /// A part of a file; without bytes, its end.
    pub(crate) const DATA: i32 = 2;
    pub(crate) const FINISH: i32 = 3;
    pub(crate) const ERROR: i32 = 4;

    /// Fails the transfer. The builder shows the text.
    #[must_use]
    pub fn error(text: String) -> Self {
        Self { kind: Self::ERROR, data: text.into(), ..Self::default() }
    }

    /// Decodes the packet of a client that is not trusted. The builder writes a context as root, so an entry
    /// other than a folder, file or symbolic link within the context becomes an error.
    #[must_use]
    pub fn checked(encoded: Bytes) -> Self {
        match Self::decode(encoded) {
            Ok(packet) if packet.stat.as_ref().is_none_or(Stat::is_plain) => packet,
            _ => Self::error("the build context has an invalid entry".into()),
        }
    }
}

impl Stat {
    pub(crate) const FOLDER: u32 = 1 << 31;
    pub(crate) const SYMLINK: u32 = 1 << 27;
    /// Setuid, setgid and the sticky bit, each as in Unix and as in Go.
    pub(crate) const SPECIAL_BITS: [(u32, u32); 3] =
        [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

    /// 0 for a regular file.
    pub(crate) fn kind(&self) -> u32 {
        Self::SPECIAL_BITS.iter().fold(self.mode & !0o777, |mode, (_, bit)| mode & !bit)
    }

    fn is_plain(&self) -> bool {
        let mut names = self.path.split(|it| *it == b'/');
        let is_inside = names.all(|it| !matches!(it, b"" | b"." | b".."));
        // Any other entry with a target is a hard link.
        let is_allowed = match self.kind() {
            Self::SYMLINK => true,
            0 | Self::FOLDER => self.link_target.is_empty(),
            _ => false,
        };
        is_inside && is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_entries_within_the_context_pass_the_check() {
        let device = 1 << 26;
        for (path, mode, target, expected) in [
            ("a/b", 0o644 | (1 << 23), "", Packet::STAT),
            ("a", Stat::FOLDER, "", Packet::STAT),
            ("a", Stat::SYMLINK, "/etc", Packet::STAT),
            ("..", Stat::FOLDER, "", Packet::ERROR),
            ("a/../../b", 0, "", Packet::ERROR),
            ("/a", 0, "", Packet::ERROR),
            ("a", 0, "../hard-link", Packet::ERROR),
            ("a", Stat::FOLDER | Stat::SYMLINK, "/etc", Packet::ERROR),
            ("a", device, "", Packet::ERROR),
        ] {
            let stat =
                Stat { path: path.into(), mode, link_target: target.into(), ..Stat::default() };
            let packet = Packet { stat: Some(stat), ..Packet::default() };

            let checked = Packet::checked(packet.encode_to_vec().into());

            assert_eq!(checked.kind, expected, "{path} {mode:o} {target}");
        }
    }
}
