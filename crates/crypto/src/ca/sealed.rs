//! A manager's own certificates. Their keys are encrypted like the manager's store, and never on
//! disk in clear.
//!
//! One file holds all of them. During the replacement of a key it contains both the old and the new
//! one.

use std::io;
use std::path::PathBuf;

use swarm_types::Sensitive;
use zeroize::Zeroizing;

use super::store::{FilesError, failed};
use super::{NodeCertificate, NodeKey};
use crate::files;
use crate::seal::{Kind, OpenError, RecordPosition, Sealer};

/// Ends a key in PEM.
const END: &str = "-----END PRIVATE KEY-----\n";
/// Begins a key in PEM.
const BEGIN: &str = "-----BEGIN PRIVATE KEY-----";
/// Binds the ciphertext to this file, so that it opens as no other record.
const PLACE: RecordPosition = RecordPosition {
    store: [0; 16],
    kind: Kind::ManagerKeys,
    index: 0,
    term: 0,
    chunk: 0,
    chunks: 1,
};

/// The file with a manager's certificates and keys.
#[derive(Clone, Debug)]
pub struct SealedCertificates {
    path: PathBuf,
}

/// Decrypted content of the file.
#[derive(Debug, Default)]
pub struct Unsealed {
    /// Certificates with their keys, the newest last.
    pub certificates: Vec<NodeCertificate>,
    /// Whether the file is sealed with the newest key of the store.
    pub is_newest: bool,
}

impl SealedCertificates {
    /// The file at `path`, which need not exist.
    #[must_use]
    pub const fn at(path: PathBuf) -> Self {
        Self { path }
    }

    /// Reads and decrypts the file. The result is empty when the file is missing, or sealed with a
    /// key of an earlier store.
    ///
    /// # Errors
    ///
    /// [`FilesError`].
    pub fn load(&self, sealer: &Sealer) -> Result<Unsealed, FilesError> {
        let sealed = match std::fs::read(&self.path) {
            Ok(sealed) => sealed,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Unsealed::default()),
            Err(error) => return Err(failed("read", &self.path)(error)),
        };
        let damaged = |why| FilesError::Damaged { path: self.path.clone(), why };
        let clear = match sealer.open(&PLACE, &sealed) {
            Ok(clear) => Zeroizing::new(clear),
            Err(OpenError::UnknownKey { .. }) => return Ok(Unsealed::default()),
            Err(_) => return Err(damaged("does not open with the key of the store")),
        };
        let text = std::str::from_utf8(&clear).map_err(|_| damaged("is not text"))?;
        let parts = text.split_inclusive(END).map(parse);
        let certificates: Option<Vec<_>> = parts.collect();
        let certificates = certificates.ok_or_else(|| damaged("holds no certificate and key"))?;
        Ok(Unsealed { certificates, is_newest: sealed.starts_with(&sealer.key_id().to_be_bytes()) })
    }

    /// Replaces the file atomically.
    ///
    /// # Errors
    ///
    /// [`FilesError::Io`].
    pub fn save(&self, sealer: &Sealer, all: &[&NodeCertificate]) -> Result<(), FilesError> {
        let mut clear = Zeroizing::new(Vec::new());
        // Reserve the full size, so that reallocation leaves no copy of a key in memory.
        clear.reserve(all.iter().map(|it| it.chain.len() + 1024).sum());
        for NodeCertificate { chain, key, .. } in all {
            clear.extend_from_slice(chain.as_bytes());
            clear.extend_from_slice(key.to_pem().expose());
        }
        let sealed = sealer.seal(&PLACE, &clear);
        files::replace(&self.path, &sealed, files::SECRET).map_err(failed("write", &self.path))
    }

    /// Removes the file, if there is one.
    ///
    /// # Errors
    ///
    /// [`FilesError::Io`].
    pub fn remove(&self) -> Result<(), FilesError> {
        match std::fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(failed("remove", &self.path)(error))
            }
            _ => Ok(()),
        }
    }
}

/// A chain, and the key it belongs to.
fn parse(text: &str) -> Option<NodeCertificate> {
    let (chain, key) = text.split_at(text.find(BEGIN)?);
    let key = NodeKey::from_pem(&Sensitive::new(key.as_bytes().to_vec())).ok()?;
    NodeCertificate::new(chain.to_owned(), key).ok()
}

#[cfg(test)]
mod tests {
    use swarm_types::spec::node::NodeRole;

    use super::*;
    use crate::seal::{KEY_LEN, Key};
    use crate::testing::{identity, issued, root};

    #[test]
    fn keys_are_on_disk_only_sealed_and_open_as_long_as_their_store() {
        let dir = tempfile::tempdir().unwrap();
        let root = root();
        let [first, second] = [(); 2].map(|()| issued(&root, &identity(1, 1, NodeRole::Manager)));
        let [old, new] = [7, 8].map(|byte| Key::new([byte; KEY_LEN]));
        let path = dir.path().join("manager");
        let file = SealedCertificates::at(path.clone());
        let contents = |sealer: &Sealer| {
            let found = file.load(sealer).unwrap();
            let keys = found.certificates.iter().map(|it| it.certificate.fingerprint);
            (keys.collect::<Vec<_>>(), found.is_newest)
        };
        let before = Sealer::new(&old, 1);
        let after = Sealer::new(&new, 2);
        assert_eq!(contents(&before), (vec![], false));

        file.save(&before, &[&first, &second]).unwrap();

        let both = vec![first.certificate.fingerprint, second.certificate.fingerprint];
        assert_eq!(contents(&before), (both.clone(), true));
        assert_eq!(contents(&after.as_it_is().also_opening(&old, 1)), (both, false));
        assert_eq!(contents(&after), (vec![], false));
        let bytes = std::fs::read(path).unwrap();
        assert!(!bytes.windows(BEGIN.len()).any(|part| part == BEGIN.as_bytes()));
    }
}
