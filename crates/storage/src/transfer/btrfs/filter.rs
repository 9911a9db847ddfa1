//! Admits the commands of one subvolume, and points their references at the given parent.
//!
//! Paths are not checked, because links would defeat that. The sandbox confines them.

use std::io;
use std::path::Path;

use super::DATA;
use super::ioctl::Info;
use super::numbers::{
    CLONE, CLONE_PATH, CLONE_UUID, END_OF_STREAM, MKFILE, MKSOCK, PATH, REMOVE_XATTR, SET_XATTR,
    SNAPSHOT, SUBVOL, UUID, XATTR_NAME,
};
use super::stream::{Attributes, Command, MAGIC, encode, malformed, refused};
use crate::transfer::Error;

const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";

/// The only snapshot that a stream may refer to.
pub(super) struct Parent {
    key: String,
    info: Info,
    has_default_acl: bool,
}

impl Parent {
    pub(super) fn read(pool: &Path, key: String) -> io::Result<Self> {
        let path = pool.join(&key).join(DATA);
        let has_default_acl = rustix::fs::lgetxattr(&path, DEFAULT_ACL, &mut [0_u8; 0]).is_ok();
        Ok(Self { key, info: Info::of(&path)?, has_default_acl })
    }
}

pub(super) struct Filter {
    /// The stream's name for the subvolume that it creates.
    uuid: Vec<u8>,
    parent: Option<Parent>,
    /// Whether the top folder may have a default ACL.
    has_default_acl: bool,
}

impl Filter {
    /// Takes the first command. Also returns the first bytes for `btrfs receive`.
    pub(super) fn start(first: &Command, parent: Option<Parent>) -> Result<(Self, Vec<u8>), Error> {
        let mut attributes = first.attributes()?;
        if !matches!(first.kind, SUBVOL | SNAPSHOT) || get(&attributes, PATH)? != DATA.as_bytes() {
            return Err(refused(format!("it must begin with a subvolume named {DATA}")));
        }
        let has_default_acl = parent.as_ref().is_some_and(|parent| parent.has_default_acl);
        let filter = Self { uuid: get(&attributes, UUID)?.to_vec(), parent, has_default_acl };
        if first.kind == SNAPSHOT {
            // The pool may have other copies with the same origin, which the sandbox hides.
            attributes.insert(CLONE_UUID, &filter.source(&attributes)?.info.uuid);
        }
        let bytes = [MAGIC.to_vec(), encode(first.kind, &attributes)?].concat();
        Ok((filter, bytes))
    }

    /// Returns what `btrfs receive` gets in place of a later command.
    pub(super) fn pass(&mut self, command: Command) -> Result<Vec<u8>, Error> {
        match command.kind {
            SUBVOL | SNAPSHOT => Err(refused("it has several subvolumes")),
            CLONE => self.clone_by_path(&command),
            SET_XATTR => {
                let attributes = command.attributes()?;
                let is_top = get(&attributes, PATH)?.is_empty();
                self.has_default_acl |= is_top && get(&attributes, XATTR_NAME)? == DEFAULT_ACL;
                Ok(command.bytes)
            }
            MKFILE..=MKSOCK if self.has_default_acl => create_without_acls(&command),
            MKFILE..=END_OF_STREAM => Ok(command.bytes),
            kind => Err(refused(format!("command {kind} is not supported"))),
        }
    }

    /// btrfs-progs 6.2 finds the source of a clone only among received snapshots. After a failover,
    /// the parent on the former node is an original. A path from the new subvolume reaches both.
    fn clone_by_path(&self, command: &Command) -> Result<Vec<u8>, Error> {
        let path;
        let mut attributes = command.attributes()?;
        if get(&attributes, CLONE_UUID)? != self.uuid {
            let parent = format!("../{}/{DATA}/", self.source(&attributes)?.key);
            path = [parent.as_bytes(), get(&attributes, CLONE_PATH)?].concat();
            attributes.insert(CLONE_PATH, &path);
            attributes.insert(CLONE_UUID, &self.uuid);
        }
        encode(CLONE, &attributes)
    }

    fn source(&self, attributes: &Attributes) -> Result<&Parent, Error> {
        let uuid = get(attributes, CLONE_UUID)?;
        let parent = self.parent.as_ref().filter(|parent| parent.info.origin() == uuid);
        parent.ok_or_else(|| refused("it refers to a snapshot other than its parent"))
    }
}

/// A stream creates each file in the top folder, where it inherits the default ACL. The file's own
/// ACLs follow later, if it has any.
fn create_without_acls(create: &Command) -> Result<Vec<u8>, Error> {
    let path = get(&create.attributes()?, PATH)?;
    let remove = |acl| encode(REMOVE_XATTR, &[(PATH, path), (XATTR_NAME, acl)].into());
    Ok([create.bytes.clone(), remove(ACCESS_ACL)?, remove(DEFAULT_ACL)?].concat())
}

fn get<'a>(attributes: &Attributes<'a>, attribute: u16) -> Result<&'a [u8], Error> {
    attributes.get(&attribute).copied().ok_or_else(malformed)
}
