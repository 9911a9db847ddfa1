//! The one file from which a lost cluster is restored: the backup secret, with two more variables.

use swarm_proto::{DecodeError, field, v1};
use swarm_types::Sensitive;

const HEADER: &str =
    "# Keep this secret. It restores a Swarm cluster: swarm restore --take-over FILE";
const ADDRESS: &str = "SWARM_BACKUP_REPOSITORY=";
const KEY: &str = "SWARM_BACKUP_KEY=";

/// All that a restore from the repository needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryFile {
    /// The address of the repository; empty if the file was written while backups were off.
    pub address: String,
    /// The content of the backup secret.
    pub env_file: Sensitive,
    /// The key that seals the cluster's backups.
    pub key: Sensitive,
}

impl RecoveryFile {
    /// `None` for any other file.
    #[must_use]
    pub fn parse(file: &[u8]) -> Option<Self> {
        let text = str::from_utf8(file).ok()?.trim_start_matches('\u{feff}');
        let mut address = "";
        let mut key = None;
        let mut others = Vec::new();
        for line in text.split_inclusive('\n') {
            let value = |name| Some(line.trim().strip_prefix(name)?.trim_matches('\''));
            if let Some(found) = value(ADDRESS) {
                address = found;
            } else if let Some(found) = value(KEY) {
                key = Some(found);
            } else if line.trim() != HEADER {
                others.push(line);
            }
        }
        let key = Sensitive::new(key?.as_bytes().to_vec());
        let env_file = Sensitive::new(others.concat().into_bytes());
        Some(Self { address: address.to_owned(), env_file, key })
    }

    /// The content of the file. A shell can read its variables.
    #[must_use]
    pub fn to_bytes(&self) -> Sensitive {
        let head = format!("{HEADER}\n{ADDRESS}'{}'\n{KEY}'", self.address);
        Sensitive::new(
            [head.as_bytes(), self.key.expose(), b"'\n", self.env_file.expose()].concat(),
        )
    }
}

impl TryFrom<v1::BackupKeyResponse> for RecoveryFile {
    type Error = DecodeError;

    fn try_from(it: v1::BackupKeyResponse) -> Result<Self, DecodeError> {
        let env_file = field::part(Some(it.env_file.unwrap_or_default()), "env_file")?;
        Ok(Self { address: it.repository, env_file, key: field::part(it.key, "key")? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_survives_an_editor_and_is_told_from_a_plain_key() {
        let file = RecoveryFile {
            address: "s3:https://s3.example/bucket".to_owned(),
            env_file: Sensitive::new(b"# mine\nRESTIC_PASSWORD=a b".to_vec()),
            key: Sensitive::new(b"SWMKEY-1".to_vec()),
        };
        let text = String::from_utf8(file.to_bytes().expose().to_vec()).unwrap();
        let edited = format!("\u{feff}{}\r\n\r\n", text.replace('\n', " \r\n"));

        let read = RecoveryFile::parse(edited.as_bytes()).unwrap();

        assert_eq!((&read.address, &read.key), (&file.address, &file.key));
        assert_eq!(RecoveryFile::parse(text.as_bytes()), Some(file));
        assert_eq!(RecoveryFile::parse(b"SWMKEY-1\n"), None);
    }
}
