//! Stores the key of a node that is joining, before the node sends its first request.
//!
//! The cluster identifies a joining node by its key. If the connection breaks, the node asks again with the
//! same key, and the cluster does not create a second node. A request with another token or other options is
//! a new join, with a new key.

use std::fs;
use std::io;
use std::path::Path;

use swarm_types::Sensitive;

use super::store::failed;
use super::{FilesError, Fingerprint, JoinToken, NodeKey};
use crate::files;

/// Returns the key for a join with this token and these options. Returns the stored key if an earlier attempt
/// of the same join has not finished. Otherwise stores and returns a new one.
///
/// # Errors
///
/// [`FilesError::Io`], also when the system has no randomness.
pub fn joining_key(path: &Path, token: &JoinToken, request: &str) -> Result<NodeKey, FilesError> {
    let mut input = token.text().expose().to_vec();
    input.extend_from_slice(request.as_bytes());
    // The hash does not reveal the token, because its second half is a secret of 128 bits.
    let mark = format!("{}\n", Fingerprint::of(&input));
    // Ignore an unreadable file: its join never finished.
    let saved = fs::read_to_string(path).ok();
    let saved = saved.as_deref().and_then(|text| text.strip_prefix(&mark));
    let saved = saved.map(|pem| NodeKey::from_pem(&Sensitive::new(pem.as_bytes().to_vec())));
    if let Some(Ok(key)) = saved {
        return Ok(key);
    }
    let key = NodeKey::generate().map_err(|error| failed("make", path)(io::Error::other(error)))?;
    let text = [mark.as_bytes(), key.to_pem().expose()].concat();
    let written = files::replace(path, &text, files::SECRET);
    written.map_err(failed("write", path)).map(|()| key)
}

/// Deletes the key of a join that has finished or must not continue.
///
/// # Errors
///
/// [`FilesError::Io`].
pub fn forget_joining_key(path: &Path) -> Result<(), FilesError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", path)(error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::root;

    #[test]
    fn the_same_join_has_the_same_key_until_it_is_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let token = || JoinToken::generate(&root().digest());
        let path = dir.path().join("key");
        let one = token().unwrap();
        let other = token().unwrap();
        let key =
            |token: &JoinToken, request| joining_key(&path, token, request).unwrap().fingerprint();

        let first = key(&one, "active");
        assert_eq!(key(&one, "active"), first);
        assert!(!fs::read_to_string(&path).unwrap().contains("SWMTKN"));
        let wishes = key(&one, "drain");
        assert_ne!(wishes, first);
        let others = key(&other, "drain");
        assert_ne!(others, wishes);

        fs::write(&path, &fs::read(&path).unwrap()[..90]).unwrap();
        let after_damage = key(&other, "drain");
        assert_ne!(after_damage, others);
        forget_joining_key(&path).unwrap();
        forget_joining_key(&path).unwrap();
        assert_ne!(key(&other, "drain"), after_damage);
    }
}
