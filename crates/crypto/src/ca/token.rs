//! Join tokens: `SWMTKN-1-<root digest, 50>-<secret, 25>`, both parts in base 36.
//!
//! From the first part a new node knows which root to trust. The second part proves to the cluster
//! that the node may join. The whole token is a secret, and is shown only on request.

use std::fmt;

use rand::RngExt;
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use sha2::{Digest, Sha256};
use swarm_types::Sensitive;
use zeroize::Zeroizing;

use super::base36::{DIGEST_LEN, base36};
use super::{CaError, root};

pub(super) const SECRET_LEN: usize = 25;
const PREFIX: &str = "SWMTKN-1-";

/// The text is not a join token. The error does not repeat the text, because it may be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "not a join token: one reads SWMTKN-1-, 50 characters, a dash and 25 characters, all of 0-9 \
     and a-z; `swarm join-token worker` on a manager prints it"
)]
pub struct InvalidToken;

/// Token with which a node joins.
#[derive(Clone)]
pub struct JoinToken {
    digest: String,
    secret: Sensitive,
}

impl JoinToken {
    /// Makes a token for the cluster with this root digest.
    ///
    /// # Errors
    ///
    /// [`InvalidToken`] when `digest` is not one of [`super::digest_of`].
    pub fn generate(digest: &str) -> Result<Self, InvalidToken> {
        if is_base36(digest, DIGEST_LEN) {
            Ok(Self { digest: digest.to_owned(), secret: draw_secret() })
        } else {
            Err(InvalidToken)
        }
    }

    /// Reads a token.
    ///
    /// # Errors
    ///
    /// [`InvalidToken`], which says what one looks like.
    pub fn parse(text: &str) -> Result<Self, InvalidToken> {
        let parts = text.strip_prefix(PREFIX).and_then(|rest| rest.split_once('-'));
        let (digest, secret) = parts.ok_or(InvalidToken)?;
        if !is_base36(digest, DIGEST_LEN) || !is_base36(secret, SECRET_LEN) {
            return Err(InvalidToken);
        }
        Ok(Self { digest: digest.to_owned(), secret: Sensitive::new(secret.into()) })
    }

    /// Returns the token as text, for the replicated state and for users who ask for it.
    #[must_use]
    pub fn text(&self) -> Sensitive {
        let parts = [PREFIX.as_bytes(), self.digest.as_bytes(), b"-", self.secret.expose()];
        Sensitive::new(parts.concat())
    }

    /// Whether the token was made for this root.
    ///
    /// # Errors
    ///
    /// [`CaError::BadRoot`] when the text is not exactly one certificate.
    pub fn names_root(&self, root_pem: &str) -> Result<bool, CaError> {
        Ok(root::digest_of(root_pem)? == self.digest)
    }

    /// The digest of the root.
    #[must_use]
    pub fn digest(&self) -> &str {
        &self.digest
    }

    /// Whether both tokens are equal. The time of the comparison does not reveal how many bytes
    /// match.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        // Compares hashes: how many of their bytes match reveals nothing about the tokens.
        let hash = |token: &Self| Sha256::digest(token.text().expose());
        hash(self) == hash(other)
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({PREFIX}{}-..)", self.digest)
    }
}

/// 128 random bits in base 36.
pub(super) fn draw_secret() -> Sensitive {
    let bytes: Zeroizing<[u8; 16]> = Zeroizing::new(UnwrapErr(SysRng).random());
    Sensitive::new(base36(&*bytes, SECRET_LEN).into_bytes())
}

pub(super) fn is_base36(text: &str, len: usize) -> bool {
    text.len() == len && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'z'))
}
