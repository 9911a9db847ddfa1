//! Backs up folders with `restic`, and restores them.
//!
//! Each volume has its own [`Repository`] below the user's [`Root`], with a derived password. So a
//! node can read only the backups of its own volumes. The caller runs one job at a time for each
//! repository: jobs that write check the owner, and then remove the locks of this cluster.
//!
//! All futures are safe to drop, which kills restic. Start reading in `jobs.rs`.

mod address;
mod catalog;
mod environment;
mod folder;
mod images;
mod jobs;
mod messages;
mod owner;
mod retention;
mod run;
mod snapshot;
pub(crate) mod trial;
mod unchanged;

use std::path::Path;

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use zeroize::Zeroizing;

pub use self::catalog::Catalog;
use self::environment::Environment;
use self::owner::Writer;
pub use self::retention::{DEPLOYER_SERIES, expired};
pub use self::snapshot::{Tags, select, select_for};
pub use self::unchanged::Reading;
use crate::transfer::Error;

pub use swarm_types::backup_snapshot::BackupSnapshot as Snapshot;

/// Where a volume is in the sandbox, and so in each snapshot.
const DATA: &str = "/data";

/// The user's address and secret. `Debug` hides the secret.
#[derive(Clone, Debug)]
pub struct Root {
    address: String,
    environment: Environment,
    mac: Hmac<Sha256>,
    writer: Option<Writer>,
}

impl Root {
    /// Reads an address and a secret with lines `KEY=VALUE`. Writes also need [`Self::writing_as`].
    ///
    /// A line may begin with `export`, and a value may be in quotes. Values have no escapes, and
    /// `#` begins a comment only at the start of a line.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for an unsupported backend, a password in the address, a missing
    /// `RESTIC_PASSWORD`, or a variable that is not allowed. The error contains no value.
    pub fn parse(address: &str, env_file: &[u8]) -> Result<Self, Error> {
        address::validate(address)?;
        let environment = Environment::parse(env_file)?;
        let mac = Hmac::new_from_slice(environment.password().as_bytes()).map_err(|_| {
            Error::invalid(
                "backup secret",
                "RESTIC_PASSWORD is not a valid key",
                "choose another password",
            )
        })?;
        Ok(Self { address: address.to_owned(), environment, mac, writer: None })
    }

    /// The repository `ADDRESS/volumes/NAME`. Its password is the output of
    /// `printf %s volumes/NAME | openssl dgst -sha256 -hmac "$RESTIC_PASSWORD"`.
    pub fn volume(&self, name: &str) -> Repository {
        self.derive(&format!("volumes/{name}"))
    }

    /// The repository `ADDRESS/cluster`. Its password is derived from the message `cluster`.
    pub fn cluster(&self) -> Repository {
        self.derive("cluster")
    }

    /// The repository `ADDRESS/images`. Its password is derived from the message `images`.
    pub fn images(&self) -> Repository {
        self.derive("images")
    }

    fn derive(&self, path: &str) -> Repository {
        let digest = self.mac.clone().chain_update(path).finalize();
        let digits = digest.as_bytes().iter().flat_map(|byte| [byte >> 4, byte & 15]);
        let mut password = Zeroizing::new(String::with_capacity(64));
        password.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
        Repository {
            address: address::join(&self.address, path),
            environment: self.environment.with_password(password),
            writer: self.writer.clone(),
        }
    }
}

/// One repository of restic, with the variables that open it. `Debug` hides their values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Repository {
    address: String,
    environment: Environment,
    /// `None` if this cluster only reads.
    writer: Option<Writer>,
}

impl Repository {
    /// Opens for reading, by [`address`](Self::address) and [`env_file`](Self::env_file).
    ///
    /// # Errors
    ///
    /// As [`Root::parse`].
    pub fn new(address: String, env_file: &[u8]) -> Result<Self, Error> {
        address::validate(&address)?;
        Ok(Self { address, environment: Environment::parse(env_file)?, writer: None })
    }

    /// The address, which contains no secret.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The derived password and the keys of the storage, as lines `KEY='VALUE'`.
    pub fn env_file(&self) -> Vec<u8> {
        self.environment.to_file()
    }
}

/// Settings of one backup of one volume.
#[derive(Clone, Copy, Debug)]
pub struct BackupOptions<'a> {
    /// The same for all volumes of one backup. Stored as a tag, so it has no comma.
    pub id: &'a str,
    /// Saves only this folder, relative to the volume. A restore puts it at the same path.
    pub path: Option<&'a str>,
    /// Size of the whole volume on disk.
    pub bytes: u64,
    /// Maximum upload rate, in bytes per second. `None` and zero mean no limit.
    pub rate_limit: Option<u64>,
    /// An existing private folder for restic's cache and temporary files.
    pub cache: &'a Path,
    /// Whether it may skip unchanged files.
    pub reading: Reading,
    /// The origin of the data, and its images.
    pub tags: Tags<'a>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_repository_hides_passwords_and_survives_env_file() {
        let secret = b"RESTIC_PASSWORD=hunter2\nAWS_SECRET_ACCESS_KEY=\" it's \"";
        let root = Root::parse("s3:https://s3.example/swarm/", secret).unwrap();

        let volume = root.volume("pg");

        assert_eq!(volume.address(), "s3:https://s3.example/swarm/volumes/pg");
        assert_eq!(Repository::new(volume.address().into(), &volume.env_file()).unwrap(), volume);
        assert!(!String::from_utf8(volume.env_file()).unwrap().contains("hunter2"));
        let debug = format!("{root:?} {volume:?}");
        for secret in ["hunter2", "it's", volume.environment.password()] {
            assert!(!debug.contains(secret));
        }
    }
}
