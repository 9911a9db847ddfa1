//! Lists what each volume has in the pool, and measures it. All calls block.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::pool::{Held, held_bytes, written_bytes};
use swarm_types::VolumeId;
use swarm_types::object::space::{HolderKind, SpaceHolder};

use super::folder::Folder;
use super::retention::gives_way;
use super::thinning::{self, Holding, Keep, Owner, Share};
use super::{KeptSnapshot, READ};
use crate::volumes::Error;
use crate::volumes::copies::read_mark;
use crate::volumes::{Volume, snapshots, store};

/// How many of a volume's newest states that were set aside are measured.
const MAX_SET_ASIDE: usize = 32;

/// What one volume has in the pool.
#[derive(Default)]
pub(in crate::volumes) struct Family {
    /// The copy of the highest generation comes first.
    copies: Vec<Volume>,
    /// Oldest first.
    snapshots: Vec<KeptSnapshot>,
}

impl Family {
    /// None of them is empty.
    pub(in crate::volumes) fn all(dir: &Path) -> Result<Vec<Self>, Error> {
        let mut marked = BTreeMap::<VolumeId, Self>::new();
        for folder in Folder::all(dir)? {
            marked.entry(folder.volume).or_default().snapshots = folder.usable()?;
        }
        let mut copies = Vec::new();
        for copy in store::list(dir)?.into_iter().filter(|it| it.is_pooled) {
            copies.push((read_mark(dir, &copy.name).map_err(Error::io(READ))?, copy));
        }
        copies.sort_by_key(|(mark, _)| std::cmp::Reverse(mark.map(|it| it.generation)));
        let mut all = Vec::new();
        for (mark, copy) in copies {
            match mark {
                Some(mark) => marked.entry(mark.volume).or_default().copies.push(copy),
                None => all.push(Self { copies: vec![copy], snapshots: Vec::new() }),
            }
        }
        all.extend(marked.into_values());
        all.retain(|it| !it.copies.is_empty() || !it.snapshots.is_empty());
        Ok(all)
    }

    pub(super) fn owner(&self) -> Owner {
        match self.snapshots.last() {
            Some(newest) => Owner::of(&newest.about),
            None => {
                Owner::Volume(self.copies.first().map(|it| it.name.clone()).unwrap_or_default())
            }
        }
    }

    /// The snapshots that a pass may delete, and what they hold beyond all the rest.
    pub(super) fn holding(&self, keep: Keep) -> Result<Holding, Error> {
        let (going, held) = self.measure(keep)?;
        let snapshots = going.into_iter().map(|it| it.about.clone()).collect();
        Ok(Holding { snapshots, bytes: held.bytes })
    }

    fn measure(&self, keep: Keep) -> Result<(Vec<&KeptSnapshot>, Held), Error> {
        let all = Vec::from_iter(self.snapshots.iter().map(|it| it.about.clone()));
        let ids = thinning::expendable(&all, keep);
        let (going, staying): (Vec<_>, Vec<_>) =
            self.snapshots.iter().partition(|it| ids.contains(&it.about.id));
        if going.is_empty() {
            return Ok((going, Held { bytes: 0, at_least: 0 }));
        }
        let held = held_bytes(&paths(&[], &going), &paths(&self.copies, &staying))?;
        Ok((going, held))
    }

    /// The bytes that only history holds.
    fn history_bytes(&self) -> Result<u64, Error> {
        Ok(self.measure(Keep::Nothing)?.1.at_least)
    }

    /// The bytes that only the parents of its incremental transfers hold.
    pub(in crate::volumes) fn parent_bytes(&self, dir: &Path) -> Result<u64, Error> {
        let mut parents = Vec::new();
        for copy in &self.copies {
            let own = snapshots::list(dir, &dir.join(&copy.name))?;
            parents.extend(own.into_iter().map(|it| it.path));
        }
        if parents.is_empty() {
            return Ok(0);
        }
        let staying = paths(&self.copies, &Vec::from_iter(&self.snapshots));
        Ok(held_bytes(&parents, &staying)?.at_least)
    }

    /// Its copies, its states that were set aside, and its history. A shared block counts for the first of these.
    pub(in crate::volumes) fn holders(&self) -> Result<Vec<SpaceHolder>, Error> {
        let holder = |kind, volume: &str, bytes| SpaceHolder {
            kind,
            volume: volume.to_owned(),
            snapshot: None,
            bytes,
        };
        let mut all = Vec::new();
        for (index, copy) in self.copies.iter().enumerate() {
            let own = std::slice::from_ref(&copy.mountpoint);
            let held = held_bytes(own, &paths(&self.copies[..index], &[]))?;
            all.push(holder(HolderKind::Volume, &copy.name, held.at_least));
        }
        let set_aside = self.snapshots.iter().rev().filter(|it| !gives_way(&it.about));
        let set_aside = Vec::from_iter(set_aside.take(MAX_SET_ASIDE));
        for (index, &state) in set_aside.iter().enumerate() {
            let counted = paths(&self.copies, &set_aside[..index]);
            let held = held_bytes(&paths(&[], &[state]), &counted)?;
            let found = holder(HolderKind::SetAside, &state.about.name, held.at_least);
            all.push(SpaceHolder { snapshot: Some(state.about.id), ..found });
        }
        if let Some(newest) = self.snapshots.last() {
            all.push(holder(HolderKind::History, &newest.about.name, self.history_bytes()?));
        }
        Ok(all)
    }
}

/// The share of each owner; none while the pool has no snapshot.
pub(super) fn shares(families: &[Family]) -> Result<BTreeMap<Owner, Share>, Error> {
    let mut all = Vec::from_iter(families.iter().flat_map(|it| &it.snapshots));
    all.sort_by_key(|it| it.about.taken_at);
    let about = Vec::from_iter(all.iter().map(|it| it.about.clone()));
    let mut shares = BTreeMap::<_, Share>::new();
    let Some(base) = thinning::growth_base(&about).map(|it| all[it]) else { return Ok(shares) };
    for family in families {
        let subvolumes = paths(&family.copies, &Vec::from_iter(&family.snapshots));
        let share = shares.entry(family.owner()).or_default();
        share.growth += written_bytes(&subvolumes, &base.path)?;
        share.history += family.history_bytes()?;
    }
    Ok(shares)
}

fn paths(copies: &[Volume], snapshots: &[&KeptSnapshot]) -> Vec<PathBuf> {
    let copies = copies.iter().map(|it| it.mountpoint.clone());
    copies.chain(snapshots.iter().map(|it| it.path.clone())).collect()
}
