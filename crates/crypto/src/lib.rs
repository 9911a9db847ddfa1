//! Encryption of stored data, and the certificates by which nodes prove who they are.
//!
//! - [`seal`]: encrypts records, and binds each to its place in the store. [`key_file`]: the key for
//!   that, encrypted with an [`UnlockKey`] when autolock is on.
//! - [`ca`]: the root of a cluster, the certificates and join tokens that it signs, and the files in
//!   which a node keeps its own.
//! - [`tls`]: connections on which both ends have proved who they are.
//! - [`https`]: certificates of host names, and the internal root that signs some of them.
//! - [`backup`]: the format of encrypted backups.
//!
//! The manager decides what each node may do.
#![warn(missing_docs)]

pub mod backup;
pub mod ca;
mod files;
pub mod https;
pub mod key_file;
pub mod seal;
#[cfg(test)]
mod testing;
pub mod tls;
mod unlock;

pub use ca::{Certificate, Identity};
pub use key_file::KeyFile;
pub use seal::{Key, Kind, RecordPosition, Sealer};
pub use tls::Credentials;
pub use unlock::{NoUnlockKey, UnlockKey};
