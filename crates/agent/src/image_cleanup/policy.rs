//! Decides which images a filling disk gives up. Pure.
//!
//! First go the images that no spec names, then spare copies, then those of old revisions, the oldest first.
//! An image that a user has loaded or tagged may exist nowhere else, so it goes only as part of an old revision.

use std::time::Duration;

use swarm_disk::Space;
use swarm_runtime::UnusedImage;
use swarm_types::Timestamp;
use swarm_types::fault::HostFault;
use swarm_types::image::NAMELESS;

use crate::ImageNeed;
use crate::disk_pressure::{MAX_PERCENT, Pressure};

/// An image that came within this time may be meant for a service that isn't deployed yet.
const MIN_AGE: Duration = Duration::from_secs(3600);
/// Images that the warning names.
const MAX_NAMED: usize = 5;

/// A name of an image that no container needs.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) image: UnusedImage,
    pub(super) need: ImageNeed,
    /// The image has the label of `swarm up`.
    pub(super) is_build: bool,
    /// It is a spare copy, and another node keeps the image.
    pub(super) is_expendable: bool,
}

impl Candidate {
    fn age(&self, now: Timestamp) -> Duration {
        now.since(self.image.since)
    }

    /// Whether its name is `REPOSITORY@DIGEST`, which a node gives the images of services.
    fn is_pin(&self) -> bool {
        self.image.name.split_once('@').is_some_and(|(repository, _)| repository != NAMELESS)
    }

    /// The names of its image among `all`.
    fn names<'a>(&'a self, all: &'a [Self]) -> impl Iterator<Item = &'a Self> {
        all.iter().filter(|it| it.image.digest == self.image.digest)
    }

    /// Whether it is a pin, or the tag of a build that was deployed. The label alone proves nothing, because
    /// other images inherit it.
    fn is_release(&self, all: &[Self]) -> bool {
        self.is_pin() || self.is_build && self.names(all).any(Self::is_pin)
    }

    /// Whether only a user may remove it.
    fn is_users_own(&self, all: &[Self]) -> bool {
        self.need == ImageNeed::None && self.image.repo_digest.is_none() && !self.is_release(all)
    }

    /// The rank of its old revision; `None` without one, or if its removal would free nothing.
    fn revision_rank(&self, all: &[Self], now: Timestamp) -> Option<usize> {
        let ImageNeed::OldRevision { rank, since_deploy } = self.need else { return None };
        // A user who builds or loads the image again is about to deploy it.
        let is_back = |it: &Self| it.age(now) < since_deploy.min(MIN_AGE);
        let stays =
            |it: &Self| it.need == ImageNeed::Required || it.is_users_own(all) || is_back(it);
        (!self.names(all).any(stays)).then_some(rank)
    }
}

/// The names to remove in this order, each while the disk has at least the given pressure. `all` begins with
/// the oldest image.
pub(super) fn evictions(all: &[Candidate], now: Timestamp) -> Vec<(&Candidate, Pressure)> {
    let mut old =
        Vec::from_iter(all.iter().filter_map(|it| Some((it.revision_rank(all, now)?, it))));
    old.sort_by_key(|(rank, _)| *rank);
    let newest_old = old.iter().map(|(_, it)| it.image.since).max();
    let unnamed = all.iter().filter(|it| it.need == ImageNeed::None && !it.is_users_own(all));
    let unnamed = unnamed.filter_map(|it| {
        if it.age(now) > MIN_AGE {
            return Some((it, Pressure::Low));
        }
        // A release that has left the history must not outlast one that can still be restored.
        let is_superseded = it.is_release(all) && Some(it.image.since) < newest_old;
        is_superseded.then_some((it, Pressure::High))
    });
    let (stale, recent): (Vec<_>, Vec<_>) =
        unnamed.partition(|(_, needed)| *needed == Pressure::Low);
    let spares = all.iter().filter(|it| it.is_expendable).map(|it| (it, Pressure::High));
    let old = old.into_iter().map(|(_, it)| (it, Pressure::High));
    stale.into_iter().chain(spares).chain(recent).chain(old).collect()
}

/// The warning about images that fill the `disk`, and that only a user may remove.
pub(super) fn warning(all: &[Candidate], disk: Space, now: Timestamp) -> Option<HostFault> {
    let own = Vec::from_iter(all.iter().filter(|it| it.is_users_own(all) && it.age(now) > MIN_AGE));
    (disk.percent_used() > MAX_PERCENT && !own.is_empty()).then(|| HostFault::UnusedImages {
        percent: MAX_PERCENT,
        images: own.iter().take(MAX_NAMED).map(|it| it.image.name.clone()).collect(),
        more: own.len().saturating_sub(MAX_NAMED) as u64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1 << 60);
    const MINUTE: Duration = Duration::from_secs(60);

    /// A loaded image that no spec names. `name` ends with its digest.
    fn loaded(name: &str, minutes: u32) -> Candidate {
        let image = UnusedImage {
            name: name.to_owned(),
            digest: name.rsplit([':', '@']).next().unwrap_or_default().to_owned(),
            repo_digest: None,
            is_spare: false,
            since: NOW.before(MINUTE * minutes),
        };
        Candidate { image, need: ImageNeed::None, is_build: false, is_expendable: false }
    }

    fn pulled(name: &str, minutes: u32) -> Candidate {
        let mut pulled = loaded(name, minutes);
        pulled.image.repo_digest = Some(String::new());
        pulled
    }

    /// Its stack was last deployed five minutes ago.
    fn of_revision(rank: usize, name: &str, minutes: u32) -> Candidate {
        let need = ImageNeed::OldRevision { rank, since_deploy: 5 * MINUTE };
        Candidate { need, ..loaded(name, minutes) }
    }

    fn evicted(all: &[Candidate], pressure: Pressure) -> Vec<&str> {
        let due = evictions(all, NOW).into_iter().filter(|(_, needed)| *needed <= pressure);
        due.map(|(it, _)| it.image.name.as_str()).collect()
    }

    #[test]
    fn unnamed_images_go_first_and_then_the_oldest_revisions() {
        let all = [
            Candidate { need: ImageNeed::Required, ..pulled("db:a", 900) },
            of_revision(1, "web@b", 800),
            of_revision(0, "web:c", 700),
            of_revision(0, "web@c", 699),
            pulled("cache:d", 600),
            loaded("web@e", 500),
            pulled("new:f", 59),
        ];

        assert_eq!(evicted(&all, Pressure::Low), ["cache:d", "web@e"]);
        assert_eq!(evicted(&all, Pressure::High), ["cache:d", "web@e", "web:c", "web@c", "web@b"]);
    }

    #[test]
    fn spare_copy_goes_before_any_image_that_is_still_of_use() {
        let required = |name| Candidate { need: ImageNeed::Required, ..pulled(name, 900) };
        let all = [
            required("last@a"),
            loaded("web@b", 30),
            of_revision(0, "web@c", 20),
            Candidate { is_expendable: true, ..required("spare@d") },
        ];

        assert_eq!(evicted(&all, Pressure::Low), [""; 0]);
        assert_eq!(evicted(&all, Pressure::High), ["spare@d", "web@b", "web@c"]);
    }

    #[test]
    fn recent_release_goes_only_before_a_newer_revision() {
        let all = [
            pulled("db:a", 40),
            loaded("web@b", 30),
            of_revision(0, "web@c", 20),
            loaded("web@d", 1),
        ];

        assert_eq!(evicted(&all, Pressure::Low), [""; 0]);
        assert_eq!(evicted(&all, Pressure::High), ["web@b", "web@c"]);
    }

    #[test]
    fn old_revision_keeps_an_image_that_is_back_or_has_another_use() {
        for other in [
            of_revision(0, "web:a", 4),
            loaded("backup:a", 90),
            Candidate { need: ImageNeed::Required, ..loaded("worker@a", 90) },
        ] {
            let all = [of_revision(0, "web@a", 100), other];

            assert_eq!(evicted(&all, Pressure::High), [""; 0], "{:?}", all[1]);
        }
    }

    #[test]
    fn users_own_images_stay_and_are_named() {
        let build = |name| Candidate { is_build: true, ..loaded(name, 100) };
        let nameless = format!("{NAMELESS}@d");
        let all = [
            loaded("own:a", 100),
            build("commit:b"),
            build("web:c"),
            build("web@c"),
            loaded(&nameless, 100),
        ];

        assert_eq!(evicted(&all, Pressure::High), ["web:c", "web@c"]);
        let disk = |free| Space { used: 100, free, inodes: None };
        let text = warning(&all, disk(10), NOW).unwrap().with_advice();
        assert!(text.contains("nothing uses own:a, commit:b"), "{text}");
        assert_eq!(warning(&all, disk(100), NOW), None);
    }
}
