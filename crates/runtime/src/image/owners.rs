//! Records for whom a node has an image, so that a node's copy never replaces another stack's login.
//!
//! An image that a service has pulled with a login is *private*. Its record lists its *owners*: those who have
//! proved their access, to the registry or earlier on another node. An image that an admin has pulled or
//! loaded is open to all services on that node.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use containerd_client::services::v1::{Image as Record, UpdateImageRequest};
use futures::future::BoxFuture;
use tokio::time::timeout;

use super::held::PUBLIC;
use super::remove::digest;
use super::store::Named;
use crate::registry::Remote;
use crate::rpc::{RPC_TIMEOUT, rpc};
use crate::{Auth, Error, Options, Runtime, content, full_name, reference};

/// Label of a record: only its owners may use it.
const PRIVATE: &str = "swarm/private";
/// Label of a record: no task has used it.
const SPARE: &str = "swarm/spare";
/// Prefix of the labels of a record that name its owners.
const OWNER: &str = "swarm/owner/";
/// How long a registry may take to confirm a digest.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

type Labels = HashMap<String, String>;

/// For whom a node has an image.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Ownership {
    /// Those who have proved their access.
    pub owners: BTreeSet<String>,
    /// Only they may use it.
    pub is_private: bool,
    /// No task has used it on this node.
    pub is_spare: bool,
}

impl Ownership {
    pub(super) fn of(record: &Record) -> Self {
        let owners = record.labels.keys().filter_map(|it| it.strip_prefix(OWNER));
        Self {
            owners: owners.map(str::to_owned).collect(),
            is_private: record.labels.contains_key(PRIVATE),
            is_spare: record.labels.contains_key(SPARE),
        }
    }

    /// The result of getting the same image twice.
    fn merge(mut self, other: Self) -> Self {
        self.owners.extend(other.owners);
        self.is_private &= other.is_private;
        self.is_spare &= other.is_spare;
        self
    }

    pub(super) fn labels(&self) -> Labels {
        let mut keys = Vec::from_iter(self.owners.iter().map(|it| format!("{OWNER}{it}")));
        keys.extend(self.is_private.then(|| PRIVATE.to_owned()));
        keys.extend(self.is_spare.then(|| SPARE.to_owned()));
        keys.into_iter().map(|key| (key, true.to_string())).collect()
    }
}

/// For whom a [`Runtime`] gets images. The default is the node's admin.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Requester {
    owner: Option<Arc<str>>,
    is_spare: bool,
}

impl Requester {
    pub(super) fn may_use(&self, record: &Record) -> bool {
        let Ownership { owners, is_private, .. } = Ownership::of(record);
        !is_private || self.owner.as_deref().is_none_or(|it| owners.contains(it))
    }

    fn ownership(&self, is_private: bool) -> Ownership {
        let owners = self.owner.as_deref().map(str::to_owned).into_iter().collect();
        Ownership { owners, is_private, is_spare: self.is_spare }
    }
}

impl Runtime {
    /// A handle that pulls and copies images for this owner, and doesn't use the private images of others.
    #[must_use]
    pub fn for_owner(&self, owner: &str) -> Self {
        let mut handle = self.clone();
        handle.images.requester.owner = Some(owner.into());
        handle
    }

    /// A handle that marks new images as spare copies, and leaves `reserve` bytes free on the disk.
    #[must_use]
    pub fn for_spares(&self, reserve: u64) -> Self {
        let disk_reserve = reserve.max(self.options.disk_reserve);
        let mut handle = self.clone();
        handle.options = Arc::new(Options { disk_reserve, ..Options::clone(&self.options) });
        handle.images.disk = Arc::new(self.images.disk.with_reserve(disk_reserve));
        handle.images.requester.is_spare = true;
        handle
    }

    /// The owner of [`Self::for_owner`].
    #[must_use]
    pub fn image_owner(&self) -> Option<&str> {
        self.images.requester.owner.as_deref()
    }

    /// Records that this handle's owner uses the image with that name. False if the node lacks the image, or
    /// has it only for other owners.
    ///
    /// # Errors
    ///
    /// [`Error::BadReference`], or when containerd does not answer.
    pub fn claim_image<'a>(&'a self, reference: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let may_use = |record: &Record| self.images.requester.may_use(record);
            self.add_owner(&full_name(reference)?, may_use).await
        })
    }

    /// Whether the registry shows the digest of `reference` to this login. It takes one HEAD request, which
    /// Docker Hub neither counts nor limits.
    pub fn registry_shows<'a>(&'a self, reference: &'a str, auth: &'a Auth) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Ok(image) = reference::parse(reference) else { return false };
            let remote = Remote::open(&image, auth, self.options.registries());
            let (Some(wanted), Ok(remote)) = (image.digest(), remote) else { return false };
            let shown = timeout(HEAD_TIMEOUT, remote.digest(wanted)).await;
            shown.is_ok_and(|it| it.as_deref() == Some(wanted))
        })
    }

    /// As [`Self::claim_image`], for an image of other owners that [the registry shows](Self::registry_shows)
    /// to this login.
    ///
    /// # Errors
    ///
    /// As [`Self::claim_image`].
    pub fn claim_with_login<'a>(
        &'a self,
        reference: &'a str,
        auth: &'a Auth,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let name = full_name(reference)?;
            Ok(self.record(name.clone()).await?.is_some()
                && self.registry_shows(reference, auth).await
                && self.add_owner(&name, |_| true).await?)
        })
    }

    /// Adds this handle's owner to a complete image, if its record `is_allowed`.
    pub(super) async fn add_owner(
        &self,
        name: &str,
        is_allowed: impl Fn(&Record) -> bool,
    ) -> Result<bool, Error> {
        let Some(record) = self.record(name.to_owned()).await?.filter(&is_allowed) else {
            return Ok(false);
        };
        if self.facts(digest(&record)).await?.is_none() {
            return Ok(false);
        }
        let with_owner =
            |record: &Record| Ownership::of(record).merge(self.images.requester.ownership(true));
        // The usual case takes no lock, so that the replicas of a service start in parallel.
        if with_owner(&record) == Ownership::of(&record) {
            return Ok(true);
        }
        let _alone = self.images.records.lock(name).await;
        let Some(mut record) = self.record(name.to_owned()).await?.filter(&is_allowed) else {
            return Ok(false);
        };
        let labels = with_owner(&record).labels();
        record.labels.remove(SPARE);
        record.labels.extend(labels);
        let update_mask = Some(prost_types::FieldMask { paths: vec!["labels".into()] });
        let request = UpdateImageRequest {
            image: Some(record),
            update_mask,
            ..UpdateImageRequest::default()
        };
        rpc("update image", RPC_TIMEOUT, self.link.images().update(request)).await?;
        Ok(true)
    }

    /// The ownership of a record that is about to be written. The caller holds its lock.
    pub(super) async fn ownership_for(&self, named: &Named<'_>) -> Result<Ownership, Error> {
        let requester = &self.images.requester;
        let is_private = requester.owner.is_some()
            && !named.origin.is_empty()
            && content::label(&self.link, named.digest, PUBLIC).await?.is_none();
        let mut ownership = requester.ownership(is_private);
        if ownership.is_spare {
            // Evicting this name would free nothing while another one stays.
            let stays = |it: &Record| digest(it) == named.digest && !Ownership::of(it).is_spare;
            ownership.is_spare = !self.records().await?.iter().any(stays);
        }
        Ok(match self.record(named.name.to_owned()).await? {
            Some(old) if digest(&old) == named.digest => ownership.merge(Ownership::of(&old)),
            _ => ownership,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requester(owner: &str, is_spare: bool) -> Requester {
        Requester { owner: Some(owner.into()), is_spare }
    }

    fn record(ownership: &Ownership) -> Record {
        Record { labels: ownership.labels(), ..Record::default() }
    }

    #[test]
    fn private_image_serves_only_its_owners_and_the_admin() {
        let shop = requester("stack/shop", false);
        let other = requester("stack/sho", false);
        let private = record(&shop.ownership(true));

        assert!(shop.may_use(&private) && Requester::default().may_use(&private));
        assert!(!other.may_use(&private));
        assert!(other.may_use(&record(&shop.ownership(false))));
    }

    #[test]
    fn second_owner_keeps_the_first_and_a_task_ends_the_spare_state() {
        let spare = requester("stack/shop", true).ownership(true);

        let both =
            Ownership::of(&record(&spare)).merge(requester("stack/blog", false).ownership(true));

        assert_eq!(Vec::from_iter(&both.owners), ["stack/blog", "stack/shop"]);
        assert!(both.is_private && !both.is_spare);
    }
}
