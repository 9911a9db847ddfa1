//! Finds a volume's files in an unpacked archive.
//!
//! `tar -c _data` puts them one level too deep, and for a pooled volume it packs only a link. In both
//! cases a database would start empty.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirEntry, File, FileType};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fsetxattr};

use crate::transfer::Error;

/// A volume's folder on a node has its files in `_data`, and its record beside them.
const DATA: &str = "_data";
const RECORD: &str = "volume.json";
/// Where the link `_data` of a pooled volume leads.
const POOL: &str = "../.pool";
/// The kernel's limit for an attribute's value, and for a list of names.
const MAX_ATTRIBUTE: usize = 64 << 10;
const INSPECT: &str = "inspect the unpacked archive";

/// What to do if all files of an archive are in one folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TopFolder {
    /// Report that folder, unless the archive was packed from inside its parent, as an export is.
    Report,
    /// It becomes a folder of the volume.
    Keep,
    /// Its content becomes the volume's content.
    Strip,
}

/// The entry that holds everything in a folder.
struct Holder {
    name: OsString,
    kind: FileType,
    is_volume_data: bool,
}

impl Holder {
    fn of(folder: &Path) -> io::Result<Option<Self>> {
        let has_record = folder.join(RECORD).symlink_metadata().is_ok_and(|it| it.is_file());
        let is_pooled = fs::read_link(folder.join(DATA)).is_ok_and(|it| it.starts_with(POOL));
        if (has_record || is_pooled)
            && let Ok(data) = folder.join(DATA).symlink_metadata()
        {
            let kind = data.file_type();
            return Ok(Some(Self { name: DATA.into(), kind, is_volume_data: true }));
        }
        let counts =
            |it: &io::Result<DirEntry>| !it.as_ref().is_ok_and(|it| is_litter(&it.file_name()));
        let entries =
            fs::read_dir(folder)?.filter(counts).take(2).collect::<io::Result<Vec<_>>>()?;
        let [entry] = &entries[..] else { return Ok(None) };
        let name = entry.file_name();
        Ok(Some(Self { is_volume_data: name == DATA, name, kind: entry.file_type()? }))
    }
}

/// What macOS or `mkfs` leave beside a folder.
fn is_litter(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b"._") || name == ".DS_Store" || name == "lost+found"
}

/// Refuses an archive that has only links, and applies `wanted` to its top folder. Returns that folder
/// if the user must decide. `depth` is the number of path components in the archive's first member.
pub(crate) fn settle(
    root: &Path,
    depth: usize,
    wanted: TopFolder,
) -> Result<Option<PathBuf>, Error> {
    let chain = holders(root).map_err(Error::io(INSPECT))?;
    let path = |length: usize| PathBuf::from_iter(chain[..length].iter().map(|it| &it.name));
    let link = match chain.last() {
        Some(last) if last.is_volume_data && last.kind.is_symlink() => Some(path(chain.len())),
        // A volume of links is possible, but the user must say so.
        _ if wanted == TopFolder::Keep => None,
        _ => link_without_files(root).map_err(Error::io(INSPECT))?,
    };
    if let Some(link) = link {
        let reason = format!("it has the symbolic link {link:?}, but no data");
        let advice =
            "pack the folder that the link points to: `tar --numeric-owner -C LINK/ -cf FILE .`";
        return Err(Error::invalid("archive", reason, advice));
    }
    let folders = &chain[..chain.iter().take_while(|it| it.kind.is_dir()).count()];
    // The first member is the folder that the user has packed. Any further ones may belong to the data.
    let packed = match folders.iter().position(|it| it.is_volume_data) {
        Some(data) => data + 1,
        None => depth.min(folders.len()),
    };
    match wanted {
        TopFolder::Keep => Ok(None),
        TopFolder::Report => Ok((packed > 0).then(|| path(packed))),
        TopFolder::Strip if folders.is_empty() => {
            let reason = "it has no single top folder to strip";
            Err(Error::invalid("archive", reason, "leave out --top-folder"))
        }
        TopFolder::Strip => {
            strip(root, &path(packed.max(1))).map_err(Error::io("strip the top folder"))?;
            Ok(None)
        }
    }
}

/// One of the links in a tree that has only links and folders.
fn link_without_files(root: &Path) -> io::Result<Option<PathBuf>> {
    let mut link = None;
    let mut pending = vec![PathBuf::new()];
    while let Some(folder) = pending.pop() {
        for entry in fs::read_dir(root.join(&folder))? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if kind.is_dir() {
                pending.push(folder.join(entry.file_name()));
            } else if kind.is_symlink() {
                link = Some(folder.join(entry.file_name()));
            } else if !is_litter(&entry.file_name()) {
                return Ok(None);
            }
        }
    }
    Ok(link)
}

/// The holders from the top down. The kernel's limit for a path bounds their number.
fn holders(root: &Path) -> io::Result<Vec<Holder>> {
    let mut folder = root.to_owned();
    let mut chain = Vec::new();
    while let Some(holder) = Holder::of(&folder)? {
        folder.push(&holder.name);
        let is_folder = holder.kind.is_dir();
        chain.push(holder);
        if !is_folder {
            break;
        }
    }
    Ok(chain)
}

/// Gives `root` the content and the attributes of `top`. A rename can't do that, because `root` may be a subvolume.
fn strip(root: &Path, top: &Path) -> io::Result<()> {
    // A file in `top` may have the name of one of its parents.
    let aside = tempfile::Builder::new().prefix(".top-").tempdir_in(root)?.keep();
    fs::rename(root.join(top), &aside)?;
    let source = File::open(&aside)?;
    let metadata = source.metadata()?;
    for parent in top.ancestors().skip(1) {
        remove_entries(&root.join(parent), &aside)?;
    }
    for entry in fs::read_dir(&aside)? {
        let entry = entry?;
        fs::rename(entry.path(), root.join(entry.file_name()))?;
    }
    let target = File::open(root)?;
    fchown(&target, Some(metadata.uid()), Some(metadata.gid()))?;
    copy_attributes(&source, &target)?;
    target.set_permissions(metadata.permissions())?;
    fs::remove_dir(&aside)?;
    target.set_modified(metadata.modified()?)
}

/// Removes what a node keeps beside `_data`: JSON records, empty marks, and links to snapshots. Any other
/// file would be lost, so it is an error.
fn remove_entries(folder: &Path, spared: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        if path == spared {
            continue;
        }
        let name = entry.file_name();
        let metadata = entry.metadata()?;
        let is_record = path.extension().is_some_and(|it| it == "json");
        let has_no_data =
            is_record || is_litter(&name) || metadata.is_symlink() || metadata.len() == 0;
        if metadata.is_dir() && fs::read_dir(&path)?.next().is_none() {
            fs::remove_dir(path)?;
        } else if !metadata.is_dir() && has_no_data {
            fs::remove_file(path)?;
        } else {
            let name = name.display();
            return Err(io::Error::other(format!("{name} is outside of it, and would be lost")));
        }
    }
    Ok(())
}

/// Includes ACLs.
fn copy_attributes(source: &File, target: &File) -> io::Result<()> {
    let mut names = vec![0_u8; MAX_ATTRIBUTE];
    let mut value = vec![0_u8; MAX_ATTRIBUTE];
    let length = flistxattr(source, &mut names[..])?;
    for name in names[..length].split(|it| *it == 0).filter(|it| !it.is_empty()) {
        let length = fgetxattr(source, name, &mut value[..])?;
        fsetxattr(target, name, &value[..length], XattrFlags::empty())?;
    }
    Ok(())
}
