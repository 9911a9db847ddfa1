//! Saves the images of services that were built or loaded, because no registry has them.
//!
//! Each image streams from a node through the leader into restic, so it takes no
//! disk space here, and no worker gets the password of this repository.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use swarm_crypto::tls::Credentials;
use swarm_state::{Referrer, Snapshot};
use swarm_storage::transfer::Error;
use swarm_storage::transfer::restic::{Repository, Snapshot as SavedImage};
use swarm_types::NodeId;
use swarm_types::fault::{ClusterBackupFault, CopyFault};
use swarm_types::image::{ImageRef, familiar};
use swarm_types::object::cluster::{ClusterBackupStatus, ImageAttempt};
use swarm_types::object::node::NodeState;
use tokio::time::sleep;

use super::{PAUSE, Recorder, cache, image_archive, schedule};
use crate::dispatcher::reported_text::clean_fault;
use crate::image_sources::{Holder, ImageSources};
use crate::{Core, backup_root};

/// An image in use gets a new snapshot at this age, so an older snapshot shows that its use has ended.
const RENEWAL: Duration = Duration::from_secs(7 * 24 * 3600);

/// An image to save.
#[derive(Default, PartialEq, Eq, Debug)]
struct Loaded {
    holders: BTreeSet<NodeId>,
    /// Names in specs that a manager resolves to this image.
    tags: BTreeSet<String>,
}

/// The locations of the needed images.
#[derive(Default, Debug)]
struct Inventory {
    /// By `REPOSITORY@DIGEST`.
    loaded: BTreeMap<String, Loaded>,
    /// Images that no answering node has.
    unlocated: Vec<ImageRef>,
    errors: Vec<ClusterBackupFault>,
}

/// Lists the images of current specs first, then the images of previous specs and tasks.
pub(super) fn needed(state: &Snapshot) -> Vec<ImageRef> {
    let referrers = state.referrers().filter(|it| !matches!(it, Referrer::Revision(..)));
    let names = referrers.filter_map(|it| Some(it.task_spec().container()?.image.as_str()));
    let mut seen = BTreeSet::new();
    names.filter(|name| seen.insert(*name)).filter_map(|name| name.parse().ok()).collect()
}

/// Saves the images whenever they are due. Never returns.
pub(super) async fn lead(core: &Arc<Core>, credentials: &Credentials, recorder: &Recorder) {
    loop {
        sleep(PAUSE).await;
        let state = core.raft.snapshot();
        let status = state.backup_status();
        let is_due = schedule::images_due(&status).is_some_and(|at| at <= core.raft.now());
        let (Some(cluster), Some(last)) = (state.cluster(), &status.last) else { continue };
        if !is_due || schedule::next_job(&state).is_none() {
            continue;
        }
        let errors = save_all(core, credentials, &state).await.unwrap_or_else(|it| vec![it.into()]);
        errors.iter().for_each(|why| tracing::warn!(%why, "the backup of the images failed"));
        let fault = errors.first().map(|first| ClusterBackupFault::ImagesFailed {
            more: errors.len() as u64 - 1,
            // It may quote the node that sent the image.
            cause: Box::new(clean_fault(first)),
        });
        let snapshot = last.snapshot.clone();

        let images = Some(ImageAttempt { snapshot, ended_at: core.raft.now(), fault });
        let edit = |stored| ClusterBackupStatus { images: images.clone(), ..stored };
        recorder.record(core, cluster, edit).await;
    }
}

/// Continues after an image fails, and returns these failures.
async fn save_all(
    core: &Arc<Core>,
    credentials: &Credentials,
    state: &Snapshot,
) -> Result<Vec<ClusterBackupFault>, CopyFault> {
    let root = backup_root(state)?;
    let needed = needed(state);
    let repository = root.images();
    let saved = repository.snapshots().await?;
    let sources = ImageSources::new(Arc::clone(core), credentials.clone());
    let (Inventory { loaded, unlocated, mut errors }, silent) =
        survey(&sources, state, &needed).await;
    // A node has not answered, and may have an image that was never saved.
    if let Some(host) = silent
        && let Some(image) = unlocated.iter().find(|it| find(&saved, it).is_none())
    {
        errors.push(ClusterBackupFault::ImageUnreported { image: image.to_string(), node: host });
    }
    // Damage must stay a fault until a check passes.
    let had_failed = state.backup_status().images.is_some_and(|it| it.fault.is_some());
    let mut must_check = had_failed;
    for (name, image) in &loaded {
        if let Some(last) = current(&saved, name, image) {
            if last.time + RENEWAL >= SystemTime::now() {
                continue;
            }
            // Each renewal of a snapshot is followed by a check of the repository.
            must_check = true;
        }
        errors.extend(save(&repository, credentials, state, name, image).await.err());
    }
    let cache = cache()?;
    let maintain = async {
        // Until an image is this old, it cannot have expired.
        if saved.first().is_some_and(|it| it.time + 2 * RENEWAL < SystemTime::now())
            && let Some(oldest) = root.cluster().snapshots().await?.first()
        {
            repository.remove(&expired(&saved, &needed, oldest.time), cache.path()).await?;
        }
        if must_check && !saved.is_empty() { repository.check(cache.path()).await } else { Ok(()) }
    };
    match maintain.await {
        Ok(()) => {}
        // The lock of a former owner only postpones the maintenance.
        Err(Error::Locked { .. }) if !had_failed => {}
        Err(error) => errors.push(ClusterBackupFault::Copy(error.into())),
    }
    Ok(errors)
}

/// Also returns the host name of a ready node that has not answered.
async fn survey(
    sources: &ImageSources,
    state: &Snapshot,
    needed: &[ImageRef],
) -> (Inventory, Option<String>) {
    let pinned: Vec<String> = needed.iter().filter_map(ImageRef::pinned_name).collect();
    let tags: Vec<String> = needed.iter().filter_map(ImageRef::tagged_name).collect();
    let by_digest = sources.survey_for_keepers(&pinned).await;
    let by_tag = sources.tag_holders(&tags).await;
    let mut ready = state.nodes().filter(|it| it.status.state == NodeState::Ready);
    let silent = ready.find(|it| !pinned.is_empty() && !by_digest.responsive.contains(&it.id));
    let holders = pinned.into_iter().zip(by_digest.holders).chain(tags.into_iter().zip(by_tag));
    let is_manager = |node: NodeId| state.node(&node).is_some_and(|it| it.is_manager());
    let inventory = inventory(needed, &holders.collect(), is_manager);
    (inventory, silent.map(|it| it.description.hostname.clone()))
}

/// Tags on workers are not trusted, so a restore must not copy them to a manager.
fn inventory(
    needed: &[ImageRef],
    holders: &BTreeMap<String, Vec<Holder>>,
    is_manager: impl Fn(NodeId) -> bool,
) -> Inventory {
    let mut found = Inventory::default();
    let of = |name: Option<String>| name.and_then(|it| holders.get(&it)).into_iter().flatten();
    for image in needed {
        let mut tagged = of(image.tagged_name()).filter(|it| it.image.is_loaded);
        let has_loaded_tag = tagged.clone().next().is_some();
        let manager = tagged.find(|it| {
            is_manager(it.node) && image.digest().is_none_or(|digest| digest == it.image.digest)
        });
        let pinned = of(image.pinned_name()).filter(|it| it.image.is_loaded);
        let nodes: Vec<NodeId> = pinned.chain(manager).map(|it| it.node).collect();
        match image.digest().or(manager.map(|it| it.image.digest.as_str())) {
            Some(digest) if !nodes.is_empty() => {
                let loaded =
                    found.loaded.entry(format!("{}@{digest}", image.repository())).or_default();
                loaded.holders.extend(nodes);
                loaded.tags.extend(manager.and(image.tagged_name()));
            }
            Some(_) if of(image.pinned_name()).next().is_none() => {
                found.unlocated.push(image.clone())
            }
            None if has_loaded_tag => found
                .errors
                .push(ClusterBackupFault::ImageOnlyOnWorkers { image: image.to_string() }),
            _ => {}
        }
    }
    found
}

/// Tries each holder.
async fn save(
    repository: &Repository,
    credentials: &Credentials,
    state: &Snapshot,
    name: &str,
    image: &Loaded,
) -> Result<(), ClusterBackupFault> {
    let cache = cache()?;
    let unsaved = |node, cause| ClusterBackupFault::ImageNotSaved {
        image: familiar(name).to_string(),
        node,
        cause,
    };
    let mut failure = unsaved(None, None);
    let names: Vec<String> = image.tags.iter().cloned().chain([name.to_owned()]).collect();
    for id in &image.holders {
        let Some(node) = state.node(id) else { continue };
        let write = |pipe| image_archive::write(node, credentials, name, pipe);
        let Err(error) = repository.save_image(&names, cache.path(), write).await else {
            tracing::info!(image = name, "saved an image in the backup repository");
            return Ok(());
        };
        failure = unsaved(
            Some(node.description.hostname.clone()),
            Some(Box::new(CopyFault::from(error))),
        );
    }
    Err(failure)
}

/// The snapshot of an image, unless one of its tags leads to another snapshot.
fn current<'s>(saved: &'s [SavedImage], name: &str, image: &Loaded) -> Option<&'s SavedImage> {
    let last = SavedImage::of_image(saved, name);
    let tags_agree = image.tags.iter().all(|tag| SavedImage::of_image(saved, tag) == last);
    if tags_agree { last } else { None }
}

fn find<'s>(saved: &'s [SavedImage], image: &ImageRef) -> Option<&'s SavedImage> {
    SavedImage::of_image(saved, &image.local_names().last()?)
}

/// The snapshots that neither a spec nor a backup of the state since `oldest_backup` can name. The
/// second period allows for renewals that have failed.
fn expired<'s>(
    saved: &'s [SavedImage],
    needed: &[ImageRef],
    oldest_backup: SystemTime,
) -> Vec<&'s SavedImage> {
    let used: BTreeSet<&String> =
        needed.iter().filter_map(|it| Some(&find(saved, it)?.id)).collect();
    let is_expired =
        |it: &&SavedImage| it.time + 2 * RENEWAL < oldest_backup && !used.contains(&it.id);
    let archives: BTreeSet<&String> =
        saved.iter().filter(|it| !is_expired(it)).map(|it| &it.backup).collect();
    saved.iter().filter(|it| is_expired(it) && !archives.contains(&it.id)).collect()
}

#[cfg(test)]
mod tests {
    use swarm_proto::v1;

    use super::*;

    const TAG: &str = "r.io/web:1";

    fn digest(digit: &str) -> String {
        format!("sha256:{}", digit.repeat(64))
    }

    #[test]
    fn loaded_images_are_saved_and_only_tags_of_managers() {
        let manager = NodeId::MIN;
        let worker = NodeId::MAX;
        let pinned = format!("r.io/web@{}", digest("1"));
        let both = format!("{TAG}@{}", digest("1"));
        // The digit is that of the digest behind the node's tag.
        for (spec, node, digit, is_loaded, tags, errors) in [
            (both.as_str(), manager, "1", true, Some(1), 0),
            (both.as_str(), manager, "2", true, Some(0), 0),
            (both.as_str(), worker, "1", true, Some(0), 0),
            (both.as_str(), manager, "1", false, None, 0),
            (TAG, manager, "1", true, Some(1), 0),
            (TAG, worker, "1", true, None, 1),
            (TAG, worker, "1", false, None, 0),
        ] {
            let held = |digit| {
                let image =
                    v1::HeldImage { digest: digest(digit), is_loaded, ..Default::default() };
                vec![Holder { node, image }]
            };
            let holders = BTreeMap::from([(pinned.clone(), held("1")), (TAG.into(), held(digit))]);

            let found = inventory(&[spec.parse().unwrap()], &holders, |it| it == manager);

            let saved = found.loaded.get(&pinned).map(|it| it.tags.len());
            assert_eq!((saved, found.errors.len()), (tags, errors), "{spec} {holders:?}");
        }
    }

    #[test]
    fn snapshot_expires_when_neither_specs_nor_backups_name_it() {
        let week = |count: u32| SystemTime::UNIX_EPOCH + count * RENEWAL;
        let saved = [("renewed", "1", 0), ("used", "1", 1), ("unused", "2", 1), ("recent", "3", 8)];
        let saved = saved.map(|(id, digit, at)| SavedImage {
            id: id.into(),
            time: week(at),
            backup: format!("of {id}"),
            images: vec![format!("r.io/web@{}", digest(digit))],
            ..SavedImage::default()
        });
        let archives =
            saved.clone().map(|it| SavedImage { id: it.backup, ..SavedImage::default() });
        let saved = [saved, archives].concat();

        let gone = expired(&saved, &[saved[0].images[0].parse().unwrap()], week(9));

        assert_eq!(gone, [&saved[0], &saved[2], &saved[4], &saved[6]]);
    }
}
