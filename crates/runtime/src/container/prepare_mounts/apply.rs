//! Creates, mounts and releases the volumes and bind sources of a [`Plan`].

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

use containerd_client::types::Mount as RootFs;
use futures::future::BoxFuture;
use swarm_types::spec::SERVICE_ID_LABEL;
use swarm_types::spec::mount::anonymous_prefix;

use super::{Missing, Plan, Use, bad, own_volumes, target, unmounted};
use crate::container::fill::{self, Filling};
use crate::container::subpath;
use crate::container::{ContainerConfig, RecordExtension, StoredVolume, control, list};
use crate::{Error, Runtime};
use swarm_storage::volumes::{self, Held, NewVolume, options, store};

impl Runtime {
    /// The paths at which a container would get anonymous volumes, because its image declares them.
    ///
    /// # Errors
    ///
    /// [`Error::ImageMissing`], and [`Error::BadConfig`] for an invalid target of a mount.
    pub fn image_volumes<'a>(
        &'a self,
        config: &'a ContainerConfig,
    ) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(async move {
            let targets = config.mounts.iter().map(target).collect::<Result<_, _>>()?;
            Ok(unmounted(self.unpacked(&config.image).await?.config(), targets, &config.files))
        })
    }

    /// Creates everything that the plan contains. While the caller keeps the result, the volumes
    /// are locked.
    pub(in crate::container) async fn prepare_mounts(
        &self,
        config: &ContainerConfig,
        plan: &Plan,
        rootfs: &[RootFs],
    ) -> Result<Option<Held>, Error> {
        let binds: Vec<(PathBuf, Missing)> =
            plan.binds.iter().map(|bind| (bind.path.clone(), bind.missing)).collect();
        let volumes: Vec<NewVolume> = plan.volumes.iter().map(|it| it.volume.clone()).collect();
        let service = config.labels.get(SERVICE_ID_LABEL);
        let filler = service.map(|service| format!("{service} {}", config.image));
        let filled = |it: &Use| {
            let volume = it.volume.name.clone();
            let target = it.filled_from.clone()?;
            Some(Filling { volume, target, filler: filler.clone() })
        };
        let fillings: Vec<Filling> = plan.volumes.iter().filter_map(filled).collect();
        if !binds.is_empty() {
            let forbidden = plan.forbidden.clone();
            let work = move |_: &Path| {
                binds.iter().try_for_each(|(path, it)| {
                    source(path, *it)?;
                    control::refuse(path, &path.display().to_string(), &forbidden)
                })
            };
            self.on_disk("check bind mount sources", work).await?;
        }
        if volumes.is_empty() {
            return Ok(None);
        }
        let held = self.storage().hold_volumes(turns(&config.id, &plan.stored_volumes())).await?;
        let rootfs = rootfs.to_vec();
        let reserve = self.options.disk_reserve;
        let forbidden = plan.forbidden.clone();
        let host = self.clone();
        let required = config.required_volumes.clone();
        let work = move |dir: &Path| {
            if let Some(name) = required.into_iter().find(|name| !dir.join(name).exists()) {
                let why = "it was removed with the container that it comes from".to_owned();
                return Err(volumes::Error::BadVolume { name, why }.into());
            }
            for volume in &volumes {
                volumes::create(dir, volume, &host)?;
                volumes::mount(dir, &volume.name)?;
                let label = format!("volume {}", volume.name);
                control::refuse(&store::data(dir, &volume.name), &label, &forbidden)?;
            }
            fill::fill(dir, reserve, &rootfs, &fillings).map_err(Error::io("fill a volume"))
        };
        self.change(&held, "prepare volumes", work).await?;
        Ok(Some(held))
    }

    /// Mounts everything that a container's volumes need during its start.
    pub(in crate::container) async fn mount_subpaths(
        &self,
        id: &str,
        extension: &RecordExtension,
    ) -> Result<(), Error> {
        if extension.volumes.is_empty() {
            return Ok(());
        }
        let held = self.storage().hold_volumes(turns(id, &extension.volumes)).await?;
        let id = id.to_owned();
        let volumes = extension.volumes.clone();
        let work = move |dir: &Path| {
            for (index, volume) in volumes.iter().enumerate() {
                volumes::mount(dir, &volume.name)?;
                if volume.subpath.is_empty() {
                    continue;
                }
                let place = subpath::place(dir, &id, index);
                let data = store::data(dir, &volume.name);
                subpath::show(&data, &volume.subpath, &place).map_err(|why| {
                    volumes::Error::BadVolume {
                        name: volume.name.clone(),
                        why: format!("its subpath {:?}: {why}", volume.subpath),
                    }
                })?;
            }
            Ok(())
        };
        self.change(&held, "mount volumes", work).await
    }

    /// Removes the resources that are needed only during a start.
    pub(in crate::container) async fn unmount_subpaths(
        &self,
        id: &str,
        extension: &RecordExtension,
    ) -> Result<(), Error> {
        if extension.volumes.iter().all(|volume| volume.subpath.is_empty()) {
            return Ok(());
        }
        let held = self.storage().hold_volumes(turns(id, &[])).await?;
        let id = id.to_owned();
        let work = move |dir: &Path| {
            subpath::hide(dir, &id).map_err(Error::io("unmount a part of a volume"))
        };
        self.change(&held, "unmount volumes", work).await
    }

    /// Unmounts the volumes of a container and removes its anonymous ones, unless another container uses them.
    /// Without a record (`extension` is `None`), the container may have used any volume.
    pub(in crate::container) async fn release_volumes(
        &self,
        id: &str,
        extension: Option<&RecordExtension>,
    ) -> Result<(), Error> {
        if extension.is_some_and(|extension| extension.volumes.is_empty()) {
            return Ok(());
        }
        let used = extension.map(|extension| extension.volumes.as_slice()).unwrap_or_default();
        let held = self.storage().hold_volumes(turns(id, used)).await?;
        let mut idle = Vec::new();
        // Finding the other users of a volume is slow, so only mounted volumes are checked.
        let mounted =
            self.storage().volumes().await?.into_iter().filter(|it| !it.options.is_empty());
        for name in mounted.map(|it| it.name) {
            let is_held = used.iter().any(|used| used.name == name);
            // If the volume is locked, its holder either releases it or creates a container that
            // will.
            let turn = if extension.is_none() { self.storage().try_hold(&name) } else { None };
            if !is_held && turn.is_none() {
                continue;
            }
            if self.storage().users(&name).await?.iter().all(|user| user == id) {
                idle.push((name, turn));
            }
        }
        let prefix = anonymous_prefix(id);
        let id = id.to_owned();
        let mut shared = HashMap::new();
        if used.iter().any(|it| it.name.starts_with(&prefix)) {
            shared = self.volume_users().await?;
            shared.retain(|_, users| users.iter().any(|user| *user != id));
        }
        let host = self.clone();
        let work = move |dir: &Path| {
            subpath::hide(dir, &id).map_err(Error::io("unmount a part of a volume"))?;
            for (name, _turn) in &idle {
                let data = store::data(dir, name);
                options::unmount(&data).map_err(Error::io("unmount a volume"))?;
            }
            let mut own = own_volumes(dir, &prefix)?;
            own.retain(|name| !shared.contains_key(name));
            let mut unwanted = own.iter().filter(|name| !dir.join(name).join(store::LEFT).exists());
            Ok(unwanted.try_for_each(|name| volumes::remove(dir, name, &host))?)
        };
        self.change(&held, "release volumes", work).await
    }

    /// Sets whether a container's own volumes stay when it is removed.
    ///
    /// # Errors
    ///
    /// Disk I/O fails.
    pub fn keep_volumes<'a>(&'a self, id: &'a str, keep: bool) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.make_room().await;
            let prefix = anonymous_prefix(id);
            let work = move |dir: &Path| {
                for name in own_volumes(dir, &prefix)? {
                    let mark = dir.join(name).join(store::LEFT);
                    if keep {
                        fs::write(mark, "").map_err(Error::io("keep a volume"))?;
                    } else if mark.exists() {
                        fs::remove_file(mark).map_err(Error::io("give up a volume"))?;
                    }
                }
                Ok(())
            };
            self.on_disk("keep volumes", work).await
        })
    }

    /// Ids of the containers, running or not, that have each volume, by the volume's name. Unused volumes are
    /// omitted.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] and the like.
    pub fn volume_users(&self) -> BoxFuture<'_, Result<HashMap<String, Vec<String>>, Error>> {
        Box::pin(async move {
            let mut users = HashMap::<String, Vec<String>>::new();
            for record in self.container_records().await? {
                let volumes =
                    list::extension(&record).volumes.into_iter().map(|volume| volume.name);
                for volume in volumes.collect::<HashSet<_>>() {
                    users.entry(volume).or_default().push(record.id.clone());
                }
            }
            Ok(users)
        })
    }

    /// Ids of the containers, running or not, with a writable bind of a host folder, of a part of it, or of a
    /// folder that contains it. Links are not followed.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] and the like.
    pub fn folder_writers<'a>(
        &'a self,
        folder: &'a Path,
    ) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(async move {
            let mut writers = Vec::new();
            for record in self.container_records().await? {
                let mounts = list::extension(&record).writable;
                let mut paths = mounts.iter().filter_map(|mount| mount.host_path());
                if paths.any(|path| folder.starts_with(path) || Path::new(path).starts_with(folder))
                {
                    writers.push(record.id.clone());
                }
            }
            Ok(writers)
        })
    }
}

/// Names to lock for a container: its volumes, and the container itself, since preparation goes on
/// after its caller is gone.
fn turns(id: &str, volumes: &[StoredVolume]) -> BTreeSet<String> {
    // No volume has such a name.
    let own = format!("/{id}");
    volumes.iter().map(|volume| volume.name.clone()).chain([own]).collect()
}

fn source(path: &Path, missing: Missing) -> Result<(), Error> {
    match missing {
        Missing::Made => std::fs::create_dir_all(path)
            .or_else(|why| if path.exists() { Ok(()) } else { Err(why) })
            .map_err(|why| bad(format!("make {}: {why}", path.display()))),
        Missing::Refused if !path.exists() => Err(Error::BindSourceMissing(path.to_owned())),
        Missing::Refused => Ok(()),
    }
}
