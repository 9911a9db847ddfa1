//! An entry of groups as the log holds it.
//!
//! The leader encodes an entry once. The same bytes go to all members and to their disks. The decoded
//! groups take several times the memory, so they stay only until they are applied.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use swarm_proto::DecodeError;
use swarm_proto::records::{decode_entry, encode_entry};
use swarm_types::Entry;

/// Cheap to clone. `Debug` does not show the bytes, which may contain secrets.
#[derive(Clone)]
pub(crate) struct EncodedEntry(Arc<Forms>);

struct Forms {
    bytes: Vec<u8>,
    decoded: Mutex<Option<Entry>>,
}

impl EncodedEntry {
    pub(crate) fn new(entry: Entry) -> Self {
        Self(Arc::new(Forms { bytes: encode_entry(&entry), decoded: Mutex::new(Some(entry)) }))
    }

    /// Refuses bytes that this version could not apply.
    pub(crate) fn decode(bytes: Vec<u8>) -> Result<Self, DecodeError> {
        let decoded = Mutex::new(Some(decode_entry(&bytes)?));
        Ok(Self(Arc::new(Forms { bytes, decoded })))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// Returns the entry, and keeps only its bytes. A second call decodes them again.
    pub(crate) fn take(&self) -> Result<Entry, DecodeError> {
        let decoded = self.0.decoded.lock().unwrap_or_else(PoisonError::into_inner).take();
        decoded.map_or_else(|| decode_entry(self.bytes()), Ok)
    }
}

impl fmt::Debug for EncodedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry of {} bytes", self.bytes().len())
    }
}

impl fmt::Display for EncodedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use swarm_types::{ClusterTime, LEVEL, Timestamp};

    use super::*;
    use crate::tests::create;

    #[test]
    fn take_frees_the_decoded_entry_and_can_decode_it_again() {
        let group = create("web", b"data");
        let at = ClusterTime::from_wall(Timestamp::now());
        let groups = vec![group.clone()];
        let entry =
            Entry { level: LEVEL, at, groups, check: None, clock_ahead: Default::default() };
        let encoded = EncodedEntry::new(entry);

        drop(encoded.clone().take().unwrap());

        assert_eq!(Arc::strong_count(&group), 1);
        assert_eq!(encoded.take().unwrap().groups, [group]);
    }
}
