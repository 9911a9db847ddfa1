//! Tells a host folder with data from one that no restore may touch, such as source code or a home directory.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use swarm_types::object::folder::is_on_several_hosts;
use swarm_types::object::volume_folder::{FoundFolder, VolumeFolder};
use tokio::process::Command;
use tokio::time::timeout;

use super::folder::{Mounts, is_placeholder, resolve};
use super::{Error, Volumes, links};

/// How long Git may take to list the files of a folder.
const GIT_TIMEOUT: Duration = Duration::from_secs(5);

impl Volumes {
    /// `None` unless the path is a folder on a local disk that may hold data.
    ///
    /// # Errors
    ///
    /// The disk's errors, and [`Error::TimedOut`].
    pub async fn survey_folder(&self, path: &str) -> Result<Option<FoundFolder>, Error> {
        let owned = path.to_owned();
        let look = move |dir: &Path| survey(dir, owned).map_err(Error::io("read a host folder"));
        let Some(found) = self.on_disk("read a host folder", look).await? else { return Ok(None) };
        Ok((!self.is_tracked_by_git(path).await?).then_some(found))
    }

    /// Whether the folder has files of a checkout, other than placeholders.
    pub(super) async fn is_tracked_by_git(&self, path: &str) -> Result<bool, Error> {
        let path = PathBuf::from(path);
        let find = move |_: &Path| {
            let real = resolve(&path).map_err(Error::io("read a host folder"))?;
            let work_tree =
                real.ancestors().find(|it| it.join(".git").exists()).map(Path::to_owned);
            Ok(work_tree.map(|it| (it, real)))
        };
        let Some((work_tree, real)) = self.on_disk("read a host folder", find).await? else {
            return Ok(false);
        };
        let late = |_| Error::TimedOut { call: "git ls-files", waited: GIT_TIMEOUT };
        timeout(GIT_TIMEOUT, has_tracked_files(&work_tree, &real)).await.map_err(late)
    }
}

fn survey(dir: &Path, path: String) -> io::Result<Option<FoundFolder>> {
    let mounts = Mounts::read()?;
    let is_local = |path: &Path| mounts.of(path).is_none_or(|it| !is_on_several_hosts(&it.kind));
    // Following links on a share hangs while its server is away.
    if !is_local(Path::new(&path)) {
        return Ok(None);
    }
    let real = resolve(Path::new(&path))?;
    let dir = resolve(dir)?;
    // The directory of volumes is in Swarm's state.
    let touches_state = dir.starts_with(&real) || real.starts_with(&dir);
    if !is_local(&real) || touches_state || is_home(&real) || !real.is_dir() {
        return Ok(None);
    }
    let is_project = [".env", ".git"].iter().any(|it| real.join(it).exists())
        || has_compose_file(&real, "compose");
    if is_project || mounts.below(&real).is_some() {
        return Ok(None);
    }
    let mut parents = Path::new(&path).ancestors().skip(1);
    let is_in_project =
        parents.any(|it| has_compose_file(it, "compose") || has_compose_file(it, "stack"));
    let folder = VolumeFolder { path, mount: mounts.point_of(&real).display().to_string() };
    Ok(Some(FoundFolder { folder, is_in_project }))
}

fn is_home(real: &Path) -> bool {
    let homes = Path::new("/home");
    real == Path::new("/root") || real == homes || real.parent() == Some(homes)
}

/// Whether the folder has a YAML file with that word in its name.
fn has_compose_file(folder: &Path, word: &str) -> bool {
    links::entries(folder).unwrap_or_default().iter().any(|file| {
        file.extension().is_some_and(|it| it == "yml" || it == "yaml")
            && file.file_stem().is_some_and(|it| it.to_string_lossy().contains(word))
    })
}

/// False on a host without Git, and in a broken checkout: neither could bring the files back.
async fn has_tracked_files(work_tree: &Path, folder: &Path) -> bool {
    let mut git = Command::new("git");
    // The repository may be another user's. Git accepts it if it is named, and its settings must start no program.
    git.env("GIT_DIR", work_tree.join(".git")).env("GIT_WORK_TREE", work_tree);
    git.args(["-c", "core.fsmonitor=false", "ls-files", "-z"]).current_dir(folder);
    let output = git.stdin(Stdio::null()).kill_on_drop(true).output().await;
    let listed = output.map(|it| it.stdout).unwrap_or_default();
    let mut files = listed.split(|byte| *byte == 0).filter(|it| !it.is_empty());
    files.any(|file| !is_placeholder(Path::new(OsStr::from_bytes(file))))
}
