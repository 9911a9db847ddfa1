//! Vouchers: one manager's key confirms that another key belongs to a manager, too.
//!
//! A manager that was off does not know the managers that joined since, nor the new keys of the
//! other managers. Without a leader it cannot ask for the present state. So each manager sends the
//! vouchers for its key with its certificate. The certificate alone is not proof, because a removed
//! manager may have kept the key of the authority.
//!
//! A voucher is a certificate that the confirming key signs for itself. Its subject contains the
//! confirmed key, and the log index from which on that key belongs to a manager.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rcgen::{CertificateParams, DistinguishedName, DnType};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use super::certificate::only;
use super::store::failed;
use super::{CaError, FilesError, Fingerprint, NodeKey, from_pem, to_pem};
use crate::files;

/// Organizational unit of a voucher.
const UNIT: &str = "swarm-voucher";
/// Maximum number of vouchers sent with a certificate. The newest are sent.
const MAX_VOUCHERS: usize = 16;

/// A statement of one key about another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Voucher {
    /// The key that signed it.
    pub by: Fingerprint,
    /// The key that it confirms as a manager's.
    pub key: Fingerprint,
    /// Log index at which `key` belonged to a manager. A replica that has applied this index uses its own
    /// state instead.
    pub as_of: u64,
}

impl Voucher {
    /// Reads a voucher; `None` for any other certificate, and when the signature is wrong.
    #[must_use]
    pub fn from_der(der: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let subject = parsed.subject();
        if only(subject.iter_organizational_unit()) != Some(UNIT) {
            return None;
        }
        let key = only(subject.iter_common_name())?.parse().ok()?;
        let as_of = only(subject.iter_organization())?.parse().ok()?;
        parsed.verify_signature(None).ok()?;
        Some(Self { by: Fingerprint::of(parsed.public_key().raw), key, as_of })
    }
}

impl NodeKey {
    /// Uses this manager key to confirm that `key` belongs to a manager as of that log index. Returns the
    /// voucher in DER.
    ///
    /// # Errors
    ///
    /// [`CaError::Sign`].
    pub fn vouch(&self, key: Fingerprint, as_of: u64) -> Result<Vec<u8>, CaError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, as_of.to_string());
        params.distinguished_name.push(DnType::OrganizationalUnitName, UNIT);
        params.distinguished_name.push(DnType::CommonName, key.to_string());
        let signed = params.self_signed(self.pair()).map_err(CaError::Sign)?;
        Ok(signed.der().to_vec())
    }
}

/// The vouchers that a node sends with its certificate; clones share them.
#[derive(Clone, Debug, Default)]
pub struct Vouchers(Arc<Mutex<VoucherStore>>);

#[derive(Debug, Default)]
struct VoucherStore {
    /// The newest first.
    all: Vec<(Voucher, Vec<u8>)>,
    file: Option<PathBuf>,
}

impl Vouchers {
    /// Loads the vouchers from a file, and saves them there from now on. A missing or damaged file counts as
    /// empty.
    pub fn keep_in(&self, file: &Path) {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let mut stored = self.stored();
        stored.file = Some(file.to_owned());
        from_pem(&text).unwrap_or_default().into_iter().rev().for_each(|der| stored.add(der));
    }

    /// Adds vouchers, each in place of an older one by the same key for the same key.
    ///
    /// # Errors
    ///
    /// [`FilesError::Io`] when the file cannot be written. The vouchers count until a restart.
    pub fn add(&self, vouchers: impl IntoIterator<Item = Vec<u8>>) -> Result<(), FilesError> {
        let mut stored = self.stored();
        vouchers.into_iter().for_each(|der| stored.add(der));
        let Some(path) = &stored.file else { return Ok(()) };
        let text: String = stored.all.iter().map(|(_, der)| to_pem(der)).collect();
        files::replace(path, text.as_bytes(), files::SECRET).map_err(failed("write", path))
    }

    /// All vouchers in DER.
    #[must_use]
    pub fn all(&self) -> Vec<Vec<u8>> {
        self.stored().all.iter().map(|(_, der)| der.clone()).collect()
    }

    fn stored(&self) -> MutexGuard<'_, VoucherStore> {
        // The value is valid even if a holder of the lock panicked.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl VoucherStore {
    fn add(&mut self, der: Vec<u8>) {
        let Some(new) = Voucher::from_der(&der) else { return };
        self.all.retain(|(old, _)| (old.by, old.key) != (new.by, new.key));
        self.all.push((new, der));
        self.all.sort_by_key(|(voucher, _)| std::cmp::Reverse(voucher.as_of));
        self.all.truncate(MAX_VOUCHERS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voucher_names_both_keys_and_is_void_when_changed() {
        let [old, new] = [(); 2].map(|()| NodeKey::generate().unwrap());

        let der = old.vouch(new.fingerprint(), 7).unwrap();

        let expected = Voucher { by: old.fingerprint(), key: new.fingerprint(), as_of: 7 };
        assert_eq!(Voucher::from_der(&der), Some(expected));
        let other = NodeKey::generate().unwrap().fingerprint().to_string().into_bytes();
        let at = der.windows(64).position(|it| it == new.fingerprint().to_string().as_bytes());
        let mut forged = der;
        forged[at.unwrap()..][..64].copy_from_slice(&other);
        assert_eq!(Voucher::from_der(&forged), None);
    }

    #[test]
    fn newest_vouchers_survive_restart() {
        let dir = tempfile::tempdir().unwrap();
        let key = NodeKey::generate().unwrap();
        let path = dir.path().join("vouchers");
        let vouchers = Vouchers::default();
        let again = Vouchers::default();
        vouchers.keep_in(&path);
        let vouch = |name: u8, as_of| key.vouch(Fingerprint([name; 32]), as_of).unwrap();

        vouchers.add((0..20).map(|name| vouch(name, name.into()))).unwrap();
        vouchers.add([vouch(19, 30), b"none".to_vec()]).unwrap();
        again.keep_in(&path);

        let read = |it: &Vouchers| {
            let all = it.all();
            all.iter().map(|der| Voucher::from_der(der).unwrap().as_of).collect::<Vec<_>>()
        };
        let newest: Vec<u64> = std::iter::once(30).chain((4..19).rev()).collect();
        assert_eq!(read(&vouchers), newest);
        assert_eq!(read(&again), newest);
    }
}
