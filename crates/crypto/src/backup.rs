//! The format of an encrypted backup.
//!
//! | bytes | content |
//! |---|---|
//! | 8 | `SWRMBAK` and the format, 1 |
//! | 16 | random salt |
//! | 32 | HMAC-SHA-256 of the 24 bytes before: a wrong passphrase fails here |
//! | 4 and more, for each chunk | length (big-endian), then the sealed chunk |
//!
//! Argon2id makes the key from the passphrase and the salt: 64 MiB, 3 passes, 4 lanes. The salt also
//! names the file in each seal, so chunks of two files cannot be mixed. The last chunk is empty, and it
//! alone states how many chunks there are: a file that was cut has no last chunk.
//!
//! Chunks hold whole records of the replicated state. Their format is that of `swarm_proto::records`.

use std::io::{self, Read, Write};

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use rand::RngExt;
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use swarm_types::Sensitive;

use crate::seal::{KEY_LEN, Key, Kind, RecordPosition, Sealer};

const MAGIC: &[u8; 7] = b"SWRMBAK";
const FORMAT: u8 = 1;
const SALT_LEN: usize = 16;
const HEAD_LEN: usize = MAGIC.len() + 1 + SALT_LEN;
const CHECK_LEN: usize = 32;
/// Maximum plaintext size of a chunk. A reader allocates no more than this for a damaged length.
pub const CHUNK_LIMIT: usize = 16 << 20;
/// Shortest passphrase that a backup is encrypted with.
pub const SHORTEST_PASSPHRASE: usize = 12;
/// Name of the backup in a snapshot of the backup repository.
pub const FILE_IN_REPOSITORY: &str = "swarm.backup";
/// The last chunk has the number of chunks in its header. All other chunks have this value there.
const MORE: u32 = u32::MAX;

/// Argon2's memory in KiB, its passes and its lanes: the second choice of RFC 9106.
const COST: (u32, u32, u32) = (64 << 10, 3, 4);

/// Why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup.
    #[error("this is not a backup of a cluster")]
    Foreign,
    /// Written by a newer version.
    #[error("it has format {found}, this version reads up to {FORMAT}: install a newer version")]
    Newer {
        /// Its format.
        found: u8,
    },
    /// The passphrase is wrong.
    #[error("wrong passphrase or key file, or the first 56 bytes are damaged")]
    WrongPassphrase,
    /// The end is missing.
    #[error("the end is missing: copy the file again, or use another backup")]
    Cut,
    /// Bytes were changed, removed or added.
    #[error("damaged in chunk {chunk}: copy the file again, or use another backup")]
    Damaged {
        /// Number of the chunk, from 0.
        chunk: u32,
    },
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Draws a passphrase with 256 random bits, as one line of text.
#[must_use]
pub fn generate_passphrase() -> Sensitive {
    let encoded = zeroize::Zeroizing::new(BASE64.encode(Key::generate().expose()));
    Sensitive::new([b"SWMBAK-1-", encoded.as_bytes()].concat())
}

/// Derives the key of one file.
fn sealer(passphrase: &Sensitive, salt: &[u8]) -> io::Result<Sealer> {
    let (memory, passes, lanes) = COST;
    let params = Params::new(memory, passes, lanes, Some(KEY_LEN)).map_err(io::Error::other)?;
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    let mut key = zeroize::Zeroizing::new([0; KEY_LEN]);
    argon2
        .hash_password_into(passphrase.expose(), salt, &mut *key)
        .map_err(|error| io::Error::other(format!("derive a key from the passphrase: {error}")))?;
    Ok(Sealer::new(&Key::new(*key), 0))
}

fn position(salt: &[u8; SALT_LEN], chunk: u32, chunks: u32) -> RecordPosition {
    let format = u64::from(FORMAT);
    RecordPosition { store: *salt, kind: Kind::Backup, index: format, term: 0, chunk, chunks }
}

/// Encrypts a backup while it is written.
#[derive(Debug)]
pub struct BackupWriter<W> {
    out: W,
    sealer: Sealer,
    salt: [u8; SALT_LEN],
    chunk: u32,
}

impl<W: Write> BackupWriter<W> {
    /// Begins a backup. Takes 64 MiB of memory for a moment.
    ///
    /// # Errors
    ///
    /// When `out` fails, or the passphrase has less than [`SHORTEST_PASSPHRASE`] bytes.
    pub fn new(out: W, passphrase: &Sensitive) -> io::Result<Self> {
        if passphrase.expose().len() < SHORTEST_PASSPHRASE {
            let why = format!("the passphrase has less than {SHORTEST_PASSPHRASE} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        }
        let salt = UnwrapErr(SysRng).random();
        Self::begin(out, salt, sealer(passphrase, &salt)?)
    }

    fn begin(mut out: W, salt: [u8; SALT_LEN], sealer: Sealer) -> io::Result<Self> {
        let head = [&MAGIC[..], &[FORMAT], &salt].concat();
        out.write_all(&head)?;
        out.write_all(&sealer.mac(&head))?;
        Ok(Self { out, sealer, salt, chunk: 0 })
    }

    /// Writes a chunk of whole records.
    ///
    /// # Errors
    ///
    /// When `out` fails, or the chunk has more than [`CHUNK_LIMIT`] bytes.
    pub fn chunk(&mut self, clear: &[u8]) -> io::Result<()> {
        if clear.len() > CHUNK_LIMIT {
            return Err(io::Error::other(format!("a chunk has {} bytes", clear.len())));
        }
        self.put(clear, MORE)
    }

    /// Writes the final chunk. The backup is incomplete without it.
    ///
    /// # Errors
    ///
    /// When `out` fails.
    pub fn finish(mut self) -> io::Result<W> {
        self.put(&[], self.chunk + 1)?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn put(&mut self, clear: &[u8], chunks: u32) -> io::Result<()> {
        let sealed = self.sealer.seal(&position(&self.salt, self.chunk, chunks), clear);
        let len = u32::try_from(sealed.len()).map_err(io::Error::other)?;
        self.out.write_all(&len.to_be_bytes())?;
        self.out.write_all(&sealed)?;
        self.chunk += 1;
        Ok(())
    }
}

/// A backup before its passphrase is known.
#[derive(Debug)]
pub struct LockedBackup<R> {
    input: R,
    head: [u8; HEAD_LEN],
    check: [u8; CHECK_LEN],
}

impl<R: Read> LockedBackup<R> {
    /// Reads the head of a backup.
    ///
    /// # Errors
    ///
    /// [`BackupError::Foreign`], [`BackupError::Newer`], or when `input` fails.
    pub fn read(mut input: R) -> Result<Self, BackupError> {
        let mut head = [0; HEAD_LEN];
        let mut check = [0; CHECK_LEN];
        let read = input.read_exact(&mut head).and_then(|()| input.read_exact(&mut check));
        match (head.strip_prefix(MAGIC), read) {
            (Some([found, ..]), _) if *found > FORMAT => Err(BackupError::Newer { found: *found }),
            (Some([FORMAT, ..]), Ok(())) => Ok(Self { input, head, check }),
            (_, Err(error)) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error.into()),
            (Some([FORMAT, ..]), Err(_)) => Err(BackupError::Cut),
            _ => Err(BackupError::Foreign),
        }
    }

    /// Opens the backup. Takes 64 MiB of memory for a moment.
    ///
    /// # Errors
    ///
    /// [`BackupError::WrongPassphrase`].
    pub fn unlock(self, passphrase: &Sensitive) -> Result<BackupReader<R>, BackupError> {
        let sealer = sealer(passphrase, &self.salt())?;
        self.unlock_with(sealer)
    }

    fn unlock_with(self, sealer: Sealer) -> Result<BackupReader<R>, BackupError> {
        if !sealer.mac_matches(&self.head, &self.check) {
            return Err(BackupError::WrongPassphrase);
        }
        let salt = self.salt();
        Ok(BackupReader { input: self.input, sealer, salt, chunk: 0 })
    }

    fn salt(&self) -> [u8; SALT_LEN] {
        let mut salt = [0; SALT_LEN];
        salt.copy_from_slice(&self.head[HEAD_LEN - SALT_LEN..]);
        salt
    }
}

/// Decrypts a backup chunk by chunk.
#[derive(Debug)]
pub struct BackupReader<R> {
    input: R,
    sealer: Sealer,
    salt: [u8; SALT_LEN],
    chunk: u32,
}

impl<R: Read> BackupReader<R> {
    /// The next chunk; `None` at the end. Only `None` proves that the backup is complete.
    ///
    /// # Errors
    ///
    /// [`BackupError::Cut`], [`BackupError::Damaged`], or when the input fails.
    pub fn chunk(&mut self) -> Result<Option<Sensitive>, BackupError> {
        let chunk = self.chunk;
        let damaged = || BackupError::Damaged { chunk };
        let mut len = [0; 4];
        self.fill(&mut len)?;
        let len = usize::try_from(u32::from_be_bytes(len)).map_err(|_| damaged())?;
        if len > CHUNK_LIMIT + Sealer::OVERHEAD {
            return Err(damaged());
        }
        let mut sealed = vec![0; len];
        self.fill(&mut sealed)?;
        self.chunk = chunk.checked_add(1).ok_or_else(damaged)?;
        if let Ok(clear) = self.sealer.open(&position(&self.salt, chunk, MORE), &sealed) {
            return Ok(Some(Sensitive::new(clear)));
        }
        let last = self.sealer.open(&position(&self.salt, chunk, self.chunk), &sealed);
        last.map_err(|_| damaged())?;
        if self.input.read(&mut [0])? == 0 { Ok(None) } else { Err(damaged()) }
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), BackupError> {
        self.input.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => BackupError::Cut,
            _ => error.into(),
        })
    }
}

#[cfg(test)]
mod tests;
