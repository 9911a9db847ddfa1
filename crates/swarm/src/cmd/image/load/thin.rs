//! Strips an archive of the layers that the node already has.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

use sha2::{Digest as _, Sha256};
use swarm_proto::v1::load_request::OmittedMember;
use swarm_types::image::PROOF_PREFIX;

/// Bytes of a block of tar.
const BLOCK: u64 = 512;
/// Longest path that a header of tar holds.
const MAX_PATH: usize = 100;

/// Size in bytes and digest of each layer of a node.
type Layers = BTreeSet<(u64, String)>;

/// A temporary copy of the archive without the members that are in `layers`, and those members. `None` if
/// there are none, or if the archive is not a plain tar: the node reads it and reports its faults.
pub(super) fn without(
    mut archive: &File,
    layers: &Layers,
) -> io::Result<Option<(File, Vec<OmittedMember>)>> {
    let known = known_members(archive, layers).unwrap_or_default();
    if known.is_empty() {
        return Ok(None);
    }
    let mut rest = tempfile::tempfile()?;
    let mut omitted = Vec::new();
    let mut position = 0;
    archive.rewind()?;
    for (bytes, member) in known {
        io::copy(&mut archive.take(bytes.start - position), &mut rest)?;
        position = archive.seek(SeekFrom::Start(bytes.end))?;
        omitted.push(member);
    }
    io::copy(&mut archive, &mut rest)?;
    rest.rewind()?;
    Ok(Some((rest, omitted)))
}

/// The members in the order of the archive, each with the bytes of its header, content and padding.
fn known_members(archive: &File, layers: &Layers) -> io::Result<Vec<(Range<u64>, OmittedMember)>> {
    let mut archive = tar::Archive::new(archive);
    let mut known = Vec::new();
    let mut is_extended = false;
    for entry in archive.entries_with_seek()?.raw(true) {
        let mut entry = entry?;
        let kind = entry.header().entry_type();
        let size_bytes = entry.size();
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        // Without its member, an extension header would apply to the next one.
        let is_plain = kind.is_file() && !is_extended && path.len() <= MAX_PATH;
        is_extended = kind.is_pax_local_extensions() || kind.is_gnu_longname();
        if !is_plain || layers.iter().all(|(size, _)| *size != size_bytes) {
            continue;
        }
        let (digest, proof) = hashes(&mut entry)?;
        if layers.contains(&(size_bytes, digest.clone())) {
            let end = entry.raw_file_position() + size_bytes.next_multiple_of(BLOCK);
            known.push((
                entry.raw_header_position()..end,
                OmittedMember { path, digest, size_bytes, proof },
            ));
        }
    }
    Ok(known)
}

/// The digest of some content, and the proof of having it.
fn hashes(content: &mut impl Read) -> io::Result<(String, Vec<u8>)> {
    let mut digest = Sha256::new();
    let mut proof = Sha256::new_with_prefix(PROOF_PREFIX);
    let mut buffer = vec![0; 256 << 10];
    loop {
        let read = content.read(&mut buffer)?;
        if read == 0 {
            let hex: String = digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
            return Ok((format!("sha256:{hex}"), proof.finalize().to_vec()));
        }
        digest.update(&buffer[..read]);
        proof.update(&buffer[..read]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_loses_only_the_layers_of_the_node() {
        let mut builder = tar::Builder::new(tempfile::tempfile().unwrap());
        for (path, content) in [("a", "old"), ("b", "new"), ("c", "old"), ("d", "index")] {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            builder.append_data(&mut header, path, content.as_bytes()).unwrap();
        }
        let mut archive = builder.into_inner().unwrap();
        archive.rewind().unwrap();
        let layers = Layers::from([(3, hashes(&mut "old".as_bytes()).unwrap().0)]);

        let (rest, omitted) = without(&archive, &layers).unwrap().unwrap();

        let mut rest = tar::Archive::new(rest);
        let paths = rest.entries().unwrap().map(|it| it.unwrap().path_bytes().into_owned());
        assert_eq!(paths.collect::<Vec<_>>(), [b"b", b"d"]);
        assert_eq!(omitted.iter().map(|it| it.path.as_str()).collect::<Vec<_>>(), ["a", "c"]);
    }
}
