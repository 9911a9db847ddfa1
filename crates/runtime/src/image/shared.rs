//! State that the users of one runtime share while they work on images.
//!
//! [`Locks`] prevents duplicate work on an image, blob or layer: a second caller waits and finds the work
//! done. [`Shared::records`] keeps an image's record from changing while a container is being created from
//! it. Neither blocks work on other images.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::time::Instant;

use super::owners::Requester;
use super::{BaseContent, Image};
use crate::archive::ImageDocument;
use crate::disk_space::DiskSpace;
use crate::rpc::Link;
use crate::{Auth, Error, Options, Permits, Platform, RegistryError};
use swarm_storage::locks::Locks;

/// Each load holds a thread of the blocking pool for as long as its sender likes.
const MAX_LOADS_BY_DIGEST: usize = 8;

/// Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Shared {
    /// Images that are being pulled, by name, with the last result.
    pub(super) pulls: Arc<Locks<Option<Pulled>>>,
    /// Blobs that are being fetched, by source and digest.
    pub(super) blobs: Arc<Locks<()>>,
    /// Layers that are being unpacked, by the name of their snapshot.
    pub(super) layers: Arc<Locks<()>>,
    /// Cached facts about images.
    pub(super) facts: Arc<Known>,
    /// The images that a builder last got, by digest.
    pub(super) bases: Arc<tokio::sync::Mutex<BTreeMap<String, Arc<BaseContent>>>>,
    /// Locks of image records, by name: shared to create a container, exclusive to change or remove the
    /// record.
    pub(super) records: Arc<Locks<()>>,
    /// A permit per load by digest.
    pub(super) loads_by_digest: Arc<Permits>,
    pub(crate) disk: Arc<DiskSpace>,
    /// For whom this handle gets images.
    pub(super) requester: Requester,
}

impl Shared {
    pub(crate) async fn new(link: &Link, options: &Options) -> Result<Self, Error> {
        Ok(Self {
            pulls: Arc::default(),
            blobs: Arc::default(),
            layers: Arc::default(),
            facts: Arc::default(),
            bases: Arc::default(),
            records: Arc::default(),
            loads_by_digest: Arc::new(Permits::new(MAX_LOADS_BY_DIGEST, MAX_LOADS_BY_DIGEST / 4)),
            disk: Arc::new(DiskSpace::find(link, options).await?),
            requester: Requester::default(),
        })
    }
}

/// Facts from an image's manifest and configuration.
#[derive(Debug)]
pub(super) struct Facts {
    pub(super) document: ImageDocument,
    /// Bytes of configuration and layers as stored.
    pub(super) size: u64,
    /// Digest and stored bytes of each layer, bottom first.
    pub(super) layers: Vec<(String, u64)>,
}

/// Maximum number of cached images.
const KNOWN: usize = 128;

/// Cached facts, by digest of the manifest.
#[derive(Debug, Default)]
pub(super) struct Known(Mutex<HashMap<String, Arc<Facts>>>);

impl Known {
    pub(super) fn get(&self, digest: &str) -> Option<Arc<Facts>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(digest).cloned()
    }

    pub(super) fn keep(&self, digest: &str, facts: &Arc<Facts>) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Images in use are soon cached again.
        if known.len() >= KNOWN {
            known.clear();
        }
        known.insert(digest.to_owned(), Arc::clone(facts));
    }

    pub(super) fn forget(&self, digest: &str) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(digest);
    }
}

/// The result of a pull, for the callers that waited for it.
#[derive(Debug)]
pub(super) struct Pulled {
    pub(super) at: Instant,
    pub(super) auth: Auth,
    pub(super) requester: Requester,
    pub(super) platform: Platform,
    pub(super) result: Result<Image, RegistryError>,
}
