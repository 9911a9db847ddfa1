//! Reads and checks an image archive before containerd gets any of it.
//!
//! The archive is read only once, as a stream. [`spool`] writes its members to files of a temporary
//! directory. [`layout`] (OCI) or [`docker`] then reads the documents that describe the images. The
//! result is a [`Bundle`] per image, whose files exist and have the announced digests and sizes. So
//! storing it rarely fails.
//!
//! Archives are not trusted. Names of members are never used as paths, links are refused, and
//! [`ArchiveLimits`] restricts the number and size of members and documents.

pub(crate) mod decompress;
mod docker;
mod documents;
pub(crate) mod error;
pub(crate) mod import;
mod layer;
mod layout;
mod platform;
mod spool;
pub(crate) mod stream;

use std::path::PathBuf;

use sha2::{Digest as _, Sha256};
use tokio::io::AsyncRead;

use crate::Error;
use crate::free_space::FreeSpace;
pub(crate) use documents::{
    CONFIGS, Compression, Descriptor, IMAGES as MANIFESTS, INDEXES, ImageDocument, Index, Manifest,
    hex,
};
pub use error::BadArchive;
pub use platform::Platform;

/// Bounds on what is accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ArchiveLimits {
    /// Maximum total size of the members after decompressing the archive. The same limit applies separately
    /// to the total decompressed size of the gzipped layers.
    pub bytes: u64,
    /// Maximum number of members.
    pub members: usize,
}

impl Default for ArchiveLimits {
    fn default() -> Self {
        Self { bytes: 32 << 30, members: 4096 }
    }
}

/// Maximum number of layers of an image. With the container's own layers, the kernel's overlay file
/// system allows no more.
const MAX_LAYERS: usize = 125;

/// Maximum number of images per archive, and of names per image.
const IMAGES: usize = 128;

/// One image: everything that will be stored, all of it present and measured.
#[derive(Debug)]
pub(crate) struct Bundle {
    /// Full names; none for an image that is known only by its digest.
    pub(crate) names: Vec<String>,
    pub(crate) manifest_type: String,
    pub(crate) manifest: Vec<u8>,
    pub(crate) manifest_digest: String,
    pub(crate) config: Blob,
    /// Bottom first, as many as `diff_ids`.
    pub(crate) layers: Vec<Blob>,
    /// Digests of the layers as tar.
    pub(crate) diff_ids: Vec<String>,
}

/// A blob in the spool.
#[derive(Clone, Debug)]
pub(crate) struct Blob {
    pub(crate) media_type: String,
    pub(crate) digest: String,
    pub(crate) size: u64,
    pub(crate) file: PathBuf,
}

/// Images of one archive; their files live as long as this.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) bundles: Vec<Bundle>,
    _spool: spool::Spool,
    _permit: Option<crate::Permit>,
}

/// Reads a whole archive. `name` replaces the name of the only image in it. If there are several
/// images, it is the name of the only one without a name.
///
/// The thread that checks the archive holds `permit`, because it keeps running after its caller is cancelled.
pub(crate) async fn read(
    source: impl AsyncRead + Send + Unpin,
    name: Option<String>,
    dir: &FreeSpace,
    limits: ArchiveLimits,
    permit: Option<crate::Permit>,
) -> Result<Contents, Error> {
    let spool = spool::receive(source, dir, limits).await?;
    let read = tokio::task::spawn_blocking(move || {
        let bundles = if spool.holds("index.json") {
            layout::bundles(&spool, name.as_deref())?
        } else if spool.holds("manifest.json") {
            docker::bundles(&spool, name.as_deref())?
        } else {
            return Err(BadArchive::NotImage);
        };
        layer::check_sizes(&bundles, limits.bytes)?;
        Ok(Contents { bundles, _spool: spool, _permit: permit })
    });
    Ok(read.await.map_err(|stopped| Error::io("read the archive")(stopped.into()))??)
}

/// Reads an archive without containerd, for `integration/suites/fuzz`.
#[cfg(feature = "fuzzing")]
pub async fn fuzz_archive(archive: &[u8]) {
    let limits = ArchiveLimits { bytes: 16 << 20, members: 64 };
    drop(read(archive, None, &FreeSpace::of(&std::env::temp_dir(), 0), limits, None).await);
}

/// Refuses `given` if several images of the archive have names. `unnamed` is the number of images
/// without one.
fn check_given(given: Option<&str>, images: usize, unnamed: usize) -> Result<(), BadArchive> {
    match given {
        Some(_) if unnamed > 1 => Err(BadArchive::Unnamed),
        Some(_) if images > 1 && unnamed == 0 => Err(BadArchive::Several(images)),
        _ => Ok(()),
    }
}

/// Returns the full names of an image. This is the given name if the image `is_alone` in its
/// archive or has no name. Otherwise these are its own names.
fn names(own: &[String], given: Option<&str>, is_alone: bool) -> Result<Vec<String>, BadArchive> {
    let given: Vec<String> = given.map(str::to_owned).into_iter().collect();
    let names = if own.is_empty() || (is_alone && !given.is_empty()) { &given } else { own };
    within(names.len(), IMAGES, "names of an image")?;
    let full = |name: &String| {
        let bad = |why: Error| BadArchive::Name { name: name.clone(), why: why.to_string() };
        crate::full_name(name).map_err(bad)
    };
    names.iter().map(full).collect()
}

fn within(count: usize, most: usize, what: &'static str) -> Result<(), BadArchive> {
    if count > most { Err(BadArchive::TooLarge { what, limit: most as u64 }) } else { Ok(()) }
}

/// Checks that the configuration and the layers are consistent.
pub(crate) fn check_config(
    config: &ImageDocument,
    layers: usize,
    platform: &Platform,
) -> Result<(), BadArchive> {
    if !config.is_for(platform) {
        return Err(BadArchive::Platform(platform.to_string()));
    }
    within(layers, MAX_LAYERS, "layers")?;
    let diff_ids = &config.rootfs.diff_ids;
    if layers == 0 || diff_ids.len() != layers {
        return Err(BadArchive::Mismatch {
            what: "number of layers".into(),
            found: layers.to_string(),
            announced: diff_ids.len().to_string(),
        });
    }
    diff_ids.iter().try_for_each(|digest| documents::hex(digest).map(drop))
}

/// `sha256:` and the digest of `bytes` in hexadecimal.
pub(crate) fn digest(bytes: &[u8]) -> String {
    digest_text(Sha256::new_with_prefix(bytes))
}

pub(crate) fn digest_text(hasher: Sha256) -> String {
    let hex: String = hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{hex}")
}
