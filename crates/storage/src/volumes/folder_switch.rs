//! Makes another copy the content of a host folder.
//!
//! Nothing is overwritten. One rename takes the folder away, to the volume that stood for it, which becomes an
//! ordinary old copy. A second one puts the new files at the path. So both copies must be on the folder's file
//! system: in the directory of volumes if that is, and otherwise [outside](links::create_outside). Each step can be
//! repeated after a crash.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, fsync, openat2, renameat};
use swarm_types::object::volume::{CopyMark, CurrentCopy};
use swarm_types::object::volume_folder::VolumeFolder;
use swarm_types::volume_names::original;

use super::copies::{rename, set_aside, write_mark};
use super::folder::{Mounts, Record, has_files, register, resolve};
use super::{Error, NewVolume, StagingDir, links, options, store};

const REPLACE: &str = "replace a host folder";

impl StagingDir {
    /// As [`Self::stage`]. With a `folder`, the copy is staged where it can replace that folder.
    ///
    /// # Errors
    ///
    /// Also [`Error::BadVolume`] if nothing could replace the folder.
    pub async fn stage_for(
        &self,
        volume: NewVolume,
        folder: Option<VolumeFolder>,
    ) -> Result<PathBuf, Error> {
        let Some(folder) = folder else { return self.stage(volume).await };
        if self.volumes.is_tracked_by_git(&folder.path).await? {
            let why =
                format!("Git tracks files in {} by now: restore it with --as NAME", folder.path);
            return Err(store::bad(original(&volume.name).unwrap_or(&volume.name), why));
        }
        self.change(move |path, dir| {
            let target = check(dir, &volume.name, &folder)?;
            let staged = path.join(store::create(path, &volume)?.name);
            let files = || {
                let files = prepare_files(dir, &staged, &target.real)?;
                fs::create_dir_all(&files).map(|()| files)
            };
            files().map_err(Error::io("stage a copy of a host folder"))
        })
        .await
    }
}

/// Makes `copy` the content of the folder, and the volume its record, with that mark.
pub(super) fn provide(
    dir: &Path,
    volume: &NewVolume,
    folder: &VolumeFolder,
    copy: &CurrentCopy,
    mark: CopyMark,
) -> Result<(), Error> {
    let name = &volume.name;
    let path = Path::new(&folder.path);
    let earlier = holder(dir, path)?.map(|(holder, _)| holder);
    match copy {
        CurrentCopy::Adopted(source) if source != name => {
            place(dir, volume, folder, source, mark)?;
            write_mark(dir, source, mark).map_err(Error::io("mark a volume"))?;
            return rename(dir, source, name);
        }
        // A crash has interrupted a switch, and this volume has files of its own.
        _ if earlier.as_ref().is_some_and(|it| links::files(dir, &dir.join(it)).exists()) => {
            vacate(dir, volume, folder, mark)?;
        }
        CurrentCopy::Empty if has_files(path).map_err(Error::io(REPLACE))? => {
            let real = check(dir, name, folder)?.real;
            let old = real.metadata().map_err(Error::io(REPLACE))?;
            vacate(dir, volume, folder, mark)?;
            let created = fs::create_dir(&real)
                .and_then(|()| chown(&real, Some(old.uid()), Some(old.gid())))
                .and_then(|()| fs::set_permissions(&real, old.permissions()));
            created.map_err(Error::io(REPLACE))?;
        }
        CurrentCopy::Adopted(_) if earlier.is_none() && !path.is_dir() => {
            return Err(store::bad(name, format!("this host has no folder {}", folder.path)));
        }
        _ => {}
    }
    // A folder has one record. Another one is left from an earlier stay of a volume on this node.
    let holder = holder(dir, path)?.map(|(holder, _)| holder);
    if holder.as_ref() != Some(name) {
        holder.map_or(Ok(()), |earlier| store::remove(dir, &earlier))?;
        set_aside(dir, name, mark)?;
    }
    register(dir, volume, folder)?;
    write_mark(dir, name, mark).map_err(Error::io("mark a volume"))
}

/// Puts the files of `source` at the folder's path, and frees the volume's name.
fn place(
    dir: &Path,
    volume: &NewVolume,
    folder: &VolumeFolder,
    source: &str,
    mark: CopyMark,
) -> Result<(), Error> {
    let copy = store::read(dir, source)?;
    let copy = copy.ok_or_else(|| Error::VolumeMissing { name: source.to_owned() })?;
    let files = resolve(&links::files(dir, &dir.join(source))).map_err(Error::io(REPLACE))?;
    // The record of the source says that the path has been vacated.
    let target = match Record::read(dir, source).map_err(Error::io(REPLACE))? {
        Some(begun) if begun.path == Path::new(&folder.path) => begun,
        Some(_) => return Err(store::bad(source, "it is another host folder")),
        None => {
            let target = check(dir, &volume.name, folder)?;
            let is_near = is_renamable(&files, &target.real).map_err(Error::io(REPLACE))?;
            if !is_near || !copy.options.is_empty() {
                let why =
                    format!("it is not on the file system of {}: import its files", folder.path);
                return Err(store::bad(source, why));
            }
            vacate(dir, volume, folder, mark)?;
            target.write(dir, source).map_err(Error::io(REPLACE))?;
            target
        }
    };
    let moved = || {
        // Otherwise the files would seem to have been moved.
        if target.report()?.is_unmounted {
            return Err(io::Error::other("its file system is not mounted"));
        }
        if files.exists() {
            target.real.parent().map_or(Ok(()), fs::create_dir_all)?;
            rename_without_links(&files, &target.real)?;
        }
        links::remove_file(&store::data(dir, source))
    };
    moved().map_err(Error::io(REPLACE))?;
    set_aside(dir, &volume.name, mark)
}

/// Takes the folder away from its path. Its files become an ordinary volume.
fn vacate(
    dir: &Path,
    volume: &NewVolume,
    folder: &VolumeFolder,
    mark: CopyMark,
) -> Result<(), Error> {
    let path = Path::new(&folder.path);
    // A fresh checkout has the folder, with a placeholder.
    if holder(dir, path)?.is_none() && !links::entries(path).map_err(Error::io(REPLACE))?.is_empty()
    {
        set_aside(dir, &volume.name, mark)?;
        register(dir, volume, folder)?;
    }
    // A volume with `o: bind` stays mounted for stopped containers, and would keep showing the old files.
    for other in store::list(dir)? {
        if other.options.get("device").is_some_and(|it| Path::new(it).starts_with(path)) {
            options::unmount(&other.mountpoint).map_err(Error::io("unmount a volume"))?;
        }
    }
    let Some((name, record)) = holder(dir, path)? else { return Ok(()) };
    let moved = || {
        let files = prepare_files(dir, &dir.join(&name), &record.real)?;
        if !files.exists() && record.real.exists() {
            rename_without_links(&record.real, &files)?;
        }
        fs::create_dir_all(&files)?;
        Record::remove(dir, &name)
    };
    moved().map_err(Error::io(REPLACE))
}

/// The volume that stands for the folder, with its record.
fn holder(dir: &Path, path: &Path) -> Result<Option<(String, Record)>, Error> {
    let all = Record::all(dir).map_err(Error::io(REPLACE))?;
    Ok(all.into_iter().find(|(_, record)| record.path == path))
}

/// The record that the folder gets with a new copy. Fails if no copy may replace it.
fn check(dir: &Path, name: &str, folder: &VolumeFolder) -> Result<Record, Error> {
    let target = Record::of(Path::new(&folder.path)).map_err(Error::io(REPLACE))?;
    let volume = original(name).unwrap_or(name);
    match obstacle(dir, volume, folder, &target).map_err(Error::io(REPLACE))? {
        Some(why) => Err(store::bad(
            volume,
            format!(
                "{why}; `swarm volume restore --as NAME {volume}` restores into another volume"
            ),
        )),
        None => Ok(target),
    }
}

fn obstacle(
    dir: &Path,
    volume: &str,
    folder: &VolumeFolder,
    target: &Record,
) -> io::Result<Option<String>> {
    let VolumeFolder { path, mount } = folder;
    let mounts = Mounts::read()?;
    let records = Record::all(dir)?;
    let is_own = |(name, _): &&(String, Record)| original(name).unwrap_or(name) == volume;
    let own = records.iter().find(is_own).map(|(_, record)| record);
    let mut others = records.iter().filter(|it| !is_own(it));
    Ok(if !mounts.has(Path::new(mount)) {
        Some(format!("{path} belongs on a file system at {mount}, but nothing is mounted there"))
    } else if mounts.top(&target.real)? == target.real {
        Some(format!("{path} is a mount point, and so cannot be replaced"))
    } else if let Some((other, _)) = others.find(|(_, it)| it.real.starts_with(&target.real)) {
        Some(format!("{path} contains the data of volume {other}"))
    } else if own.is_none() && has_files(&target.real)? {
        Some(format!(
            "{path} has files on this host: move them away, or use them with `swarm volume adopt \
             --force {volume} NODE`"
        ))
    } else {
        own.unwrap_or(target).copy_obstacle()?
    })
}

/// The path for the files of the volume in `place`, from where they can be renamed to `real`. It may not exist.
fn prepare_files(dir: &Path, place: &Path, real: &Path) -> io::Result<PathBuf> {
    let files = resolve(&links::files(dir, place))?;
    if is_renamable(&files, real)? {
        return Ok(files);
    }
    links::create_outside(place, &Mounts::read()?.top(real)?)
}

fn is_renamable(from: &Path, to: &Path) -> io::Result<bool> {
    let mounts = Mounts::read()?;
    Ok(mounts.top(from)? == mounts.top(to)?)
}

/// A container that mounts a parent may turn it into a link at any moment. Fails if the target has files.
fn rename_without_links(from: &Path, to: &Path) -> io::Result<()> {
    let (source, old_name) = open_parent(from)?;
    let (target, new_name) = open_parent(to)?;
    renameat(&source, old_name, &target, new_name)?;
    fsync(&source)?;
    Ok(fsync(&target)?)
}

fn open_parent(path: &Path) -> io::Result<(OwnedFd, &std::ffi::OsStr)> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok((openat2(CWD, parent, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS)?, name))
}
