//! Copies a small volume with each tool, to prove that the tool and the sandbox work on this host.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use crate::transfer::process::{Process, blocking, within};
use crate::transfer::rsync::Sender;
use crate::transfer::sandbox::Sandbox;
use crate::transfer::{Error, Folder, Pass, Progress, archive, restic, usage};

/// As in PostgreSQL's volume, no other user may read the files.
const OWNER: u32 = 999;
const FILE: &str = "file";
const FILE_MODE: u32 = 0o600;
const CONTENT: &str = "row\n";

/// Starts an empty sandbox, which takes a few milliseconds.
///
/// # Errors
///
/// [`Error::Io`] if the kernel or a policy of the host refuses it.
pub async fn try_sandbox() -> Result<(), Error> {
    let mut command = Sandbox::default().command("sh")?;
    command.args(["-c", ":"]);
    let process = Process::spawn("sh", command).await?;
    within(Duration::from_secs(60), "run a sandbox", process.wait()).await?.check(&[]).map(drop)
}

/// A program that copies volumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tool {
    /// For moves and backups of plain folders.
    Rsync,
    /// For exports and imports.
    Tar,
    /// For backups and restores.
    Restic,
}

impl Tool {
    /// The name of the program, and of its package.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rsync => "rsync",
            Self::Tar => "tar",
            Self::Restic => "restic",
        }
    }

    /// Copies a private file of another owner, and compares the copy. Creates the folder `dir`, which
    /// the caller removes. The caller also sets the deadline.
    ///
    /// # Errors
    ///
    /// The error of the copy, or [`Error::Program`] if the copy differs.
    pub async fn try_out(self, dir: &Path) -> Result<(), Error> {
        const ACTION: &str = "create a file of another owner";
        let source = dir.join("source");
        let target = dir.join("target");
        let folders = [source.clone(), target.clone()];
        let create = move || create(&folders[0], &folders[1]).map_err(Error::io(ACTION));
        blocking(ACTION, create).await?;
        match self {
            Self::Rsync => mirror(&source, &target).await?,
            Self::Tar => export_and_import(&source, &target).await?,
            Self::Restic => restic::trial::back_up_and_restore(&source, dir, &target).await?,
        }
        let copy = target.join(FILE);
        let difference = blocking("compare the copy", move || Ok(difference(&copy))).await?;
        difference.map_or(Ok(()), |message| Err(Error::Program { program: self.name(), message }))
    }
}

fn create(source: &Path, target: &Path) -> io::Result<()> {
    fs::create_dir_all(source)?;
    fs::create_dir(target)?;
    let file = source.join(FILE);
    fs::write(&file, CONTENT)?;
    for (path, mode) in [(file.as_path(), FILE_MODE), (source, 0o700)] {
        fs::set_permissions(path, fs::Permissions::from_mode(mode))?;
        chown(path, Some(OWNER), Some(OWNER))?;
    }
    Ok(())
}

/// Runs the programs of a [`Mirror`](crate::transfer::Mirror), which would also sync the whole file system.
async fn mirror(source: &Path, target: &Path) -> Result<(), Error> {
    usage(source).await?;
    crate::transfer::changes::check_attributes(source, Path::new("")).await?;
    let sender = Sender {
        source: source.to_owned(),
        destination: Box::new(Folder(target.to_owned())),
        rate_limit: None,
        progress: Progress::default(),
    };
    sender.send(Pass::Final, None).await.map(drop)
}

async fn export_and_import(source: &Path, target: &Path) -> Result<(), Error> {
    // The fixed size bounds the output of a broken program.
    let mut bytes = vec![0; 64 << 10];
    archive::export(source, io::Cursor::new(bytes.as_mut_slice())).await?;
    archive::import(target, bytes.as_slice(), archive::TopFolder::Keep).await.map(drop)
}

fn difference(copy: &Path) -> Option<String> {
    let Ok(found) = fs::metadata(copy) else { return Some("it copied nothing".into()) };
    let mode = found.mode() & 0o7777;
    if [found.uid(), found.gid(), mode] != [OWNER, OWNER, FILE_MODE] {
        return Some(format!(
            "the copy has owner {}:{} and mode {mode:o}, instead of {OWNER}:{OWNER} and {FILE_MODE:o}",
            found.uid(),
            found.gid()
        ));
    }
    let is_equal = fs::read(copy).is_ok_and(|content| content == CONTENT.as_bytes());
    (!is_equal).then(|| "the copy has other content".into())
}
