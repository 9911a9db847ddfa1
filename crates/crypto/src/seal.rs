//! Encryption at rest: encrypts records and binds each one to its position.
//!
//! A sealed record opens only with the key and at the position that it was sealed for. Moving a record,
//! swapping two, or flipping a bit is detected. The position is fixed-length associated data, so two
//! different positions never have the same encoding.
//!
//! Layout of a sealed record: key id (4 bytes, big-endian), nonce (24 random bytes), then the
//! XChaCha20-Poly1305 ciphertext with its tag. [`crate::key_file`] stores the keys. The caller decides how to
//! handle a damaged record.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use hmac::{Hmac, Mac};
use rand::Rng;
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use sha2::Sha256;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

/// Bytes in a [`Key`].
pub const KEY_LEN: usize = 32;

const KEY_ID_LEN: usize = 4;
const NONCE_LEN: usize = 24;

/// Bytes of associated data: format, kind, store, index, term, chunk, chunks, key id.
const PLACE_LEN: usize = 1 + 1 + 16 + 8 + 8 + 4 + 4 + KEY_ID_LEN;
/// Format of the sealed record, part of the associated data.
const FORMAT: u8 = 1;

/// A secret key, which is erased when dropped. `Debug` does not show it. Only tests can compare
/// keys, because the time of a comparison reveals how many bytes match.
#[derive(Clone, Zeroize, ZeroizeOnDrop)]
#[cfg_attr(test, derive(PartialEq, Eq))]
pub struct Key([u8; KEY_LEN]);

impl Key {
    /// Draws a key from the operating system.
    #[must_use]
    pub fn generate() -> Self {
        let mut bytes = [0; KEY_LEN];
        // Without random numbers no key is secret. The process stops.
        UnwrapErr(SysRng).fill_bytes(&mut bytes);
        Self(bytes)
    }

    /// Takes the bytes of a key made elsewhere.
    #[must_use]
    pub const fn new(bytes: [u8; KEY_LEN]) -> Self {
        Self(bytes)
    }

    /// The plaintext key. Every call deserves attention in code review.
    #[must_use]
    pub const fn expose(&self) -> &[u8; KEY_LEN] {
        &self.0
    }

    /// HMAC-SHA-256 under this key.
    pub(crate) fn hmac(&self, parts: &[&[u8]]) -> Hmac<Sha256> {
        // HMAC itself pads a short key with zeros to the block size, so this padding changes nothing.
        let mut block = Zeroizing::new([0; 64]);
        block[..KEY_LEN].copy_from_slice(&self.0);
        let mut mac = <Hmac<Sha256> as KeyInit>::new((&*block).into());
        parts.iter().for_each(|part| mac.update(part));
        mac
    }

    /// An independent key for one purpose.
    fn derive(&self, purpose: &str) -> Self {
        Self(self.hmac(&[purpose.as_bytes()]).finalize().into_bytes().into())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

/// Kind of a record. The numbers are on disk and never reused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Kind {
    /// An entry of the raft log.
    LogEntry = 1,
    /// The vote.
    Vote = 2,
    /// Metadata of the log store: committed and purged positions.
    Meta = 3,
    /// A chunk of a snapshot.
    Snapshot = 4,
    // 5 is free: the mark is authenticated in clear.
    /// A record of a worker's local store.
    Worker = 6,
    /// A key under an unlock key.
    WrappedKey = 7,
    /// The certificates and keys of a manager.
    ManagerKeys = 8,
    /// A chunk of a backup.
    Backup = 9,
}

/// Position of a record. Decryption fails at any other position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordPosition {
    /// Random id of the store, made with it.
    pub store: [u8; 16],
    /// Kind of the record.
    pub kind: Kind,
    /// Log index, or that of a snapshot's last entry; 0 where there is none.
    pub index: u64,
    /// Term of that index; 0 where there is none.
    pub term: u64,
    /// Number of this chunk, from 0.
    pub chunk: u32,
    /// How many chunks there are, at least 1.
    pub chunks: u32,
}

impl RecordPosition {
    fn associated_data(&self, key_id: u32) -> [u8; PLACE_LEN] {
        let mut out = [0; PLACE_LEN];
        let mut rest = out.as_mut_slice();
        let mut put = |bytes: &[u8]| {
            let (head, tail) = std::mem::take(&mut rest).split_at_mut(bytes.len());
            head.copy_from_slice(bytes);
            rest = tail;
        };
        put(&[FORMAT, self.kind as u8]);
        put(&self.store);
        put(&self.index.to_be_bytes());
        put(&self.term.to_be_bytes());
        put(&self.chunk.to_be_bytes());
        put(&self.chunks.to_be_bytes());
        put(&key_id.to_be_bytes());
        out
    }
}

/// Why a sealed record does not open.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The record was encrypted with a key that is not available. Either this is the wrong key
    /// file, or the key was deleted too early.
    #[error("sealed with key {found}, which is not in the key file")]
    UnknownKey {
        /// Id of the key it says it was sealed with.
        found: u32,
    },
    /// The record was truncated, changed or moved. None of its content can be trusted.
    #[error("damaged, or moved from another place")]
    Damaged,
}

/// Encrypts with one key. Decrypts with that key and, during a rotation, with the old one.
///
/// All clones always have the same keys, so a rotation affects all of them.
#[derive(Clone)]
pub struct Sealer(Arc<RwLock<Ciphers>>);

#[derive(Clone)]
struct Ciphers {
    sealing: Cipher,
    opening: Option<Cipher>,
}

#[derive(Clone)]
struct Cipher {
    key_id: u32,
    aead: XChaCha20Poly1305,
    mac: Key,
}

impl Cipher {
    fn new(key: &Key, key_id: u32) -> Self {
        let aead = XChaCha20Poly1305::new(key.derive("swarm seal 1").expose().into());
        Self { key_id, aead, mac: key.derive("swarm mac 1") }
    }
}

impl Ciphers {
    fn all(&self) -> impl Iterator<Item = &Cipher> {
        std::iter::once(&self.sealing).chain(&self.opening)
    }
}

impl Sealer {
    /// Number of bytes that sealing adds to a record.
    pub const OVERHEAD: usize = KEY_ID_LEN + NONCE_LEN + 16;

    /// Creates a sealer with one key. The id distinguishes the keys of one key file.
    #[must_use]
    pub fn new(key: &Key, key_id: u32) -> Self {
        Self::of(Ciphers { sealing: Cipher::new(key, key_id), opening: None })
    }

    fn of(ciphers: Ciphers) -> Self {
        Self(Arc::new(RwLock::new(ciphers)))
    }

    /// Also decrypts records of an older key.
    #[must_use]
    pub fn also_opening(self, key: &Key, key_id: u32) -> Self {
        let sealing = self.read().sealing.clone();
        Self::of(Ciphers { sealing, opening: Some(Cipher::new(key, key_id)) })
    }

    /// Replaces the keys of this sealer and all its clones with the keys of `other`.
    pub fn follow(&self, other: &Self) {
        let ciphers = other.read().clone();
        *self.write() = ciphers;
    }

    /// Deletes the older key in this sealer and all its clones.
    pub fn forget_older(&self) {
        self.write().opening = None;
    }

    /// An independent copy with the current keys, unaffected by later rotations.
    #[must_use]
    pub fn as_it_is(&self) -> Self {
        Self::of(self.read().clone())
    }

    /// Id of the key that seals.
    #[must_use]
    pub fn key_id(&self) -> u32 {
        self.read().sealing.key_id
    }

    fn read(&self) -> RwLockReadGuard<'_, Ciphers> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Ciphers> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Seals a record for its position; the result is [`Self::OVERHEAD`] longer.
    #[must_use]
    #[expect(clippy::expect_used, reason = "fails only beyond 256 GiB, which no record reaches")]
    pub fn seal(&self, position: &RecordPosition, clear: &[u8]) -> Vec<u8> {
        let ciphers = self.read();
        let Cipher { key_id, aead, .. } = &ciphers.sealing;
        // Ask the OS for each nonce: a forked process or cloned VM must not repeat one.
        let mut nonce = [0; NONCE_LEN];
        UnwrapErr(SysRng).fill_bytes(&mut nonce);
        let aad = position.associated_data(*key_id);
        let payload = Payload { msg: clear, aad: &aad };
        let sealed = aead.encrypt(&XNonce::from(nonce), payload);
        let sealed = sealed.expect("a record shorter than 256 GiB");
        [&key_id.to_be_bytes()[..], &nonce, &sealed].concat()
    }

    /// Opens a record at its position.
    ///
    /// # Errors
    ///
    /// [`OpenError`]. The failure is permanent, so do not retry.
    pub fn open(&self, position: &RecordPosition, sealed: &[u8]) -> Result<Vec<u8>, OpenError> {
        let (key_id, rest) = sealed.split_first_chunk::<KEY_ID_LEN>().ok_or(OpenError::Damaged)?;
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_LEN>().ok_or(OpenError::Damaged)?;
        let found = u32::from_be_bytes(*key_id);
        let ciphers = self.read();
        let cipher = ciphers.all().find(|cipher| cipher.key_id == found);
        let cipher = cipher.ok_or(OpenError::UnknownKey { found })?;
        let aad = position.associated_data(found);
        let payload = Payload { msg: sealed, aad: &aad };
        cipher.aead.decrypt(&XNonce::from(*nonce), payload).map_err(|_| OpenError::Damaged)
    }

    /// Authenticates bytes that stay in clear, with a key of its own.
    #[must_use]
    pub fn mac(&self, clear: &[u8]) -> [u8; 32] {
        self.read().sealing.mac.hmac(&[clear]).finalize().into_bytes().into()
    }

    /// Whether `mac` authenticates these bytes with one of the keys. Takes constant time.
    #[must_use]
    pub fn mac_matches(&self, clear: &[u8], mac: &[u8]) -> bool {
        self.read().all().any(|cipher| cipher.mac.hmac(&[clear]).verify_slice(mac).is_ok())
    }
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealer").field("key_id", &self.key_id()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn position() -> RecordPosition {
        RecordPosition {
            store: [7; 16],
            kind: Kind::LogEntry,
            index: 5,
            term: 2,
            chunk: 0,
            chunks: 1,
        }
    }

    fn sealer() -> Sealer {
        Sealer::new(&Key::new([42; KEY_LEN]), 1)
    }

    #[test]
    fn neither_key_nor_sealer_shows_its_bytes() {
        let debug = format!("{:?} {:?}", Key::new([42; KEY_LEN]), sealer());

        assert_eq!(debug, "Key(..) Sealer { key_id: 1, .. }");
    }

    #[test]
    fn the_same_record_never_looks_the_same_twice() {
        assert_ne!(sealer().seal(&position(), b"vote"), sealer().seal(&position(), b"vote"));
    }

    #[test]
    fn a_foreign_key_is_named_by_its_id() {
        let sealed = Sealer::new(&Key::generate(), 9).seal(&position(), b"vote");

        assert_eq!(sealer().open(&position(), &sealed), Err(OpenError::UnknownKey { found: 9 }));
    }

    #[test]
    fn another_key_with_the_same_id_does_not_open() {
        let sealed = Sealer::new(&Key::generate(), 1).seal(&position(), b"vote");

        assert_eq!(sealer().open(&position(), &sealed), Err(OpenError::Damaged));
    }

    #[test]
    fn during_a_rotation_both_keys_open_and_the_new_one_seals() {
        let before = sealer().seal(&position(), b"old");
        let mark = sealer().mac(b"mark");

        let rotating = Sealer::new(&Key::generate(), 2).also_opening(&Key::new([42; KEY_LEN]), 1);

        assert_eq!(rotating.open(&position(), &before).as_deref(), Ok(&b"old"[..]));
        assert!(rotating.mac_matches(b"mark", &mark));
        let after = rotating.seal(&position(), b"new");
        assert_eq!(rotating.open(&position(), &after).as_deref(), Ok(&b"new"[..]));
        assert_eq!(sealer().open(&position(), &after), Err(OpenError::UnknownKey { found: 2 }));
    }

    #[test]
    fn all_clones_follow_a_rotation_and_forget_the_older_key() {
        let store = sealer();
        let clone = store.clone();
        let frozen = store.as_it_is();
        let before = clone.seal(&position(), b"old");

        let next = Sealer::new(&Key::generate(), 2).also_opening(&Key::new([42; KEY_LEN]), 1);
        store.follow(&next);

        assert_eq!((clone.key_id(), frozen.key_id()), (2, 1));
        assert_eq!(clone.open(&position(), &before).as_deref(), Ok(&b"old"[..]));
        store.forget_older();
        assert_eq!(clone.open(&position(), &before), Err(OpenError::UnknownKey { found: 1 }));
        assert_eq!(frozen.open(&position(), &before).as_deref(), Ok(&b"old"[..]));
    }

    #[test]
    fn every_position_field_is_authenticated() {
        let sealed = sealer().seal(&position(), b"entry");
        let mut store = [7; 16];
        store[15] ^= 1;

        let moved = [
            RecordPosition { store, ..position() },
            RecordPosition { kind: Kind::Vote, ..position() },
            RecordPosition { index: 6, ..position() },
            RecordPosition { term: 3, ..position() },
            RecordPosition { chunk: 1, ..position() },
            RecordPosition { chunks: 2, ..position() },
        ];

        for position in moved {
            assert_eq!(sealer().open(&position, &sealed), Err(OpenError::Damaged), "{position:?}");
        }
    }

    #[test]
    fn a_mac_is_bound_to_its_bytes_and_its_key() {
        let mac = sealer().mac(b"mark");

        assert!(sealer().mac_matches(b"mark", &mac));
        assert!(!sealer().mac_matches(b"park", &mac));
        assert!(!sealer().mac_matches(b"mark", &mac[..31]));
        assert!(!Sealer::new(&Key::generate(), 1).mac_matches(b"mark", &mac));
    }

    fn any_position() -> impl Strategy<Value = RecordPosition> {
        let kind = prop::sample::select(vec![
            Kind::LogEntry,
            Kind::Vote,
            Kind::Meta,
            Kind::Snapshot,
            Kind::Worker,
        ]);
        let rest = any::<([u8; 16], u64, u64, u32, u32)>();
        (kind, rest).prop_map(|(kind, (store, index, term, chunk, chunks))| RecordPosition {
            store,
            kind,
            index,
            term,
            chunk,
            chunks,
        })
    }

    proptest! {
        #[test]
        fn sealed_record_opens_at_its_position(position in any_position(), clear: Vec<u8>) {
            let sealed = sealer().seal(&position, &clear);

            prop_assert_eq!(sealed.len(), clear.len() + 44);
            prop_assert_eq!(sealer().open(&position, &sealed), Ok(clear));
        }

        #[test]
        fn a_flipped_bit_is_refused(clear: Vec<u8>, at: prop::sample::Index, bit in 0..8u8) {
            let mut sealed = sealer().seal(&position(), &clear);
            let at = at.index(sealed.len());

            sealed[at] ^= 1 << bit;

            prop_assert!(sealer().open(&position(), &sealed).is_err());
        }

        #[test]
        fn a_cut_record_is_refused(clear: Vec<u8>, at: prop::sample::Index) {
            let sealed = sealer().seal(&position(), &clear);

            prop_assert!(sealer().open(&position(), &sealed[..at.index(sealed.len())]).is_err());
        }

        #[test]
        fn record_at_other_position_is_refused(sealed_for in any_position(), opened_at in any_position()) {
            prop_assume!(sealed_for != opened_at);
            let sealed = sealer().seal(&sealed_for, b"record");

            prop_assert_eq!(sealer().open(&opened_at, &sealed), Err(OpenError::Damaged));
        }
    }
}
