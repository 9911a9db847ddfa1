//! The jobs on a repository. Each restic run spends 0.5 s deriving the key, so jobs use few runs.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::SystemTime;

use serde_json::Value;

use swarm_types::volume_policy::Retention;

use super::run::{self, Access, Run};
use super::snapshot::{self, BACKUP_TAG, BYTES_TAG, FILES_TAG, UNCONFIRMED_TAG};
use super::{BackupOptions, DATA, Reading, Repository, Snapshot, Tags, expired, folder, unchanged};
use crate::transfer::sandbox::Sandbox;
use crate::transfer::space::{Usage, check_space};
use crate::transfer::{Error, changes};

/// `--force` reads every file. Their times prove that they are unchanged only as in [`unchanged`].
pub(super) const BACKUP: [&str; 4] = ["backup", "--json", "--force", "--host=swarm"];
/// Needs the id of the parent snapshot as its next argument.
const BACKUP_CHANGED: [&str; 4] = ["backup", "--json", "--host=swarm", "--parent"];
/// Levels between the user's address and a repository.
const VOLUME_DEPTH: usize = 2;
pub(super) const CLUSTER_DEPTH: usize = 1;
/// Maximum number of snapshots that one call removes, because a command line has a limit.
const MAX_REMOVED: usize = 1000;

impl Repository {
    /// Does the first step of a volume's backup, which shows that the repository answers and accepts the keys.
    ///
    /// # Errors
    ///
    /// As [`Self::check`], except that a missing repository is created.
    pub async fn open(&self) -> Result<(), Error> {
        self.unlock_or_create(VOLUME_DEPTH).await
    }

    /// Saves `folder` as `/data`, or a part of it as `/data/PATH`. Creates a missing repository.
    ///
    /// Without a path, `folder` must not change during the backup. `on_progress` gets the number of
    /// bytes that were read so far.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the path is missing, empty or a link. [`Error::Program`] if a file
    /// cannot be read; no snapshot stays then. [`Error::TrustedAttribute`] before any write.
    /// Otherwise as [`Self::check`].
    pub async fn backup(
        &self,
        folder: &Path,
        options: &BackupOptions<'_>,
        on_progress: &(dyn Fn(u64) + Sync),
    ) -> Result<Snapshot, Error> {
        if options.id.contains(',') {
            return Err(Error::invalid("backup id", "it contains a comma", "use another id"));
        }
        let target = match options.path {
            Some(path) => folder::resolve(folder, path).await?,
            None => DATA.into(),
        };
        let part = Path::new(options.path.unwrap_or_default());
        let files = changes::check_and_count(folder, part).await?;
        let completeness_tag = match options.path {
            // A part is read from the live volume, where files come and go, so a count proves nothing.
            Some(_) => format!("--tag={UNCONFIRMED_TAG}"),
            None => format!("--tag={FILES_TAG}{files}"),
        };
        let bytes = match options.path {
            Some(path) => crate::transfer::space::bytes_of(folder, path).await?,
            None => options.bytes,
        };
        self.open().await?;
        let tags = format!("--tag={BACKUP_TAG}{},{BYTES_TAG}{bytes}", options.id);
        let rate_limit = options.rate_limit.map(|rate| rate.div_ceil(1024));
        let mut parent = self.prepare_parent(folder, options).await.unwrap_or_else(|error| {
            // The pool may be full, or a file immutable.
            tracing::info!(%error, "this backup reads all files");
            None
        });
        loop {
            let run = self
                .restic(Sandbox::default().read(folder, DATA), Access::Write(Some(options.cache)))?
                .args(if parent.is_some() { BACKUP_CHANGED } else { BACKUP })
                .args(parent.clone())
                .args(rate_limit.map(|kibibytes| format!("--limit-upload={kibibytes}")))
                .args([tags.clone(), completeness_tag.clone()])
                .args(options.tags.arguments(&self.writer()?.id))
                .args([target.clone()]);
            match self.save(run, options.id, on_progress).await {
                // The parent may be damaged, and a full read doesn't need it.
                Err(error @ (Error::Program { .. } | Error::Damaged { .. }))
                    if parent.is_some() =>
                {
                    tracing::info!(%error, "this backup reads all files");
                    parent = None;
                }
                Ok(saved) if options.path.is_some() => return self.confirm(&saved).await,
                saved => return saved,
            }
            self.unlock().await?;
        }
    }

    /// Removes [`UNCONFIRMED_TAG`] from the snapshot of a successful backup, which gives it another id.
    async fn confirm(&self, saved: &Snapshot) -> Result<Snapshot, Error> {
        let run = self.restic(Sandbox::default(), Access::Write(None))?;
        // No short limit: on an append-only server, restic tries for 45 s to remove the original.
        run.args(["tag", "--remove", UNCONFIRMED_TAG, saved.id.as_str()]).finish().await?;
        // restic also exits with 0 if it couldn't write the copy, and doesn't print the copy's id.
        let all = self.list(None).await?;
        let copy = all.into_iter().find(|other| other.time == saved.time && other.id != saved.id);
        copy.ok_or_else(|| Error::Program {
            program: "restic",
            message: "cannot mark the snapshot as complete".to_owned(),
        })
    }

    /// The id of the snapshot from which a backup may take unchanged files; `None` if it must read all.
    async fn prepare_parent(
        &self,
        folder: &Path,
        options: &BackupOptions<'_>,
    ) -> Result<Option<String>, Error> {
        if options.reading == Reading::All {
            return Ok(None);
        }
        let all = self.list(None).await?;
        let Some(Snapshot { id, taken: Some(taken), .. }) =
            unchanged::parent(&all, &options.tags, &self.writer()?.id)
        else {
            return Ok(None);
        };
        unchanged::touch_doubtful(folder, taken).await?;
        Ok(Some(id.clone()))
    }

    /// Saves each file as `/data/NAME`, all in one snapshot. Creates the repository if needed.
    ///
    /// # Errors
    ///
    /// As [`Self::backup`].
    pub async fn save_files(&self, files: &[(&str, &Path)]) -> Result<Snapshot, Error> {
        let mut sandbox = Sandbox::default();
        let mut bytes = 0;
        for &(name, file) in files {
            sandbox = sandbox.read(file, &file_path(name)?);
            let metadata = tokio::fs::metadata(file).await;
            bytes += metadata.map_err(Error::io("read the file to save"))?.len();
        }
        self.unlock_or_create(CLUSTER_DEPTH).await?;
        let tag = format!("--tag={BYTES_TAG}{bytes}");
        let run = self.restic(sandbox, Access::Write(None))?.args(BACKUP).args([&tag, DATA]);
        let run = run.args(Tags::default().arguments(&self.writer()?.id));
        self.save(run, "", &|_| ()).await
    }

    pub(super) async fn save(
        &self,
        run: Run<'_>,
        backup: &str,
        on_progress: &(dyn Fn(u64) + Sync),
    ) -> Result<Snapshot, Error> {
        let start = SystemTime::now();
        let mut id = None;
        let saved = run.with_progress().lines(|line| {
            let status: Value = serde_json::from_str(line).unwrap_or_default();
            let bytes = status["bytes_done"].as_u64().or(status["total_bytes_processed"].as_u64());
            bytes.into_iter().for_each(on_progress);
            id = status["snapshot_id"].as_str().map(str::to_owned).or(id.take());
        });
        if let Err(error) = saved.await {
            return Err(match self.discard(backup, start).await {
                Err(cause) if matches!(error, Error::Program { .. }) => Error::Program {
                    program: "restic",
                    message: format!("{error}; an incomplete snapshot may remain: {cause}"),
                },
                _ => error,
            });
        }
        // restic 0.14 prints only a prefix of the id.
        let id = id.ok_or_else(|| unexpected("backup"))?;
        self.list(Some(&id)).await?.pop().ok_or_else(|| unexpected("snapshots"))
    }

    /// Removes the snapshot of a failed backup. restic is killed at the first unreadable file, but
    /// it may have saved a snapshot by then.
    async fn discard(&self, backup: &str, start: SystemTime) -> Result<(), Error> {
        let mut snapshots = self.list(None).await?;
        let period = start..=SystemTime::now();
        snapshots.retain(|snapshot| snapshot.backup == backup && period.contains(&snapshot.time));
        if snapshots.is_empty() {
            return Ok(());
        }
        self.unlock().await?;
        let run = self.restic(Sandbox::default(), Access::Write(None))?.args(["forget"]);
        run.args(snapshots.iter().map(|snapshot| &snapshot.id)).short().finish().await
    }

    /// Removes the snapshots that have [`expired`] with the newest one.
    ///
    /// # Errors
    ///
    /// As [`Self::check`].
    pub async fn forget(&self, keep: &Retention, cache: &Path) -> Result<(), Error> {
        let all = self.list(None).await?;
        let now = SystemTime::now();
        let Some(newest) = all.iter().rfind(|it| it.time <= now) else { return Ok(()) };
        self.remove(&expired(&all, newest, *keep), cache).await
    }

    /// Removes these snapshots, and the data that only they use.
    ///
    /// # Errors
    ///
    /// As [`Self::check`].
    pub async fn remove(&self, snapshots: &[&Snapshot], cache: &Path) -> Result<(), Error> {
        for batch in snapshots.chunks(MAX_REMOVED) {
            let ids: Vec<&str> = batch.iter().map(|it| it.id.as_str()).collect();
            self.unlock().await?;
            let run = self.restic(Sandbox::default(), Access::Write(Some(cache)))?;
            run.args(["forget", "--prune"]).args(ids).finish().await?;
        }
        Ok(())
    }

    /// Checks the structure of the repository, and reads a random 5 % of its data.
    ///
    /// # Errors
    ///
    /// [`Error::NotOwner`], [`Error::NoOwner`], [`Error::Locked`], or [`Error::NoRepository`] before
    /// the first backup. Otherwise as [`Self::snapshots`].
    pub async fn check(&self, cache: &Path) -> Result<(), Error> {
        self.unlock().await?;
        let run = self.restic(Sandbox::default(), Access::Write(Some(cache)))?;
        run.args(["check", "--read-data-subset=5%"]).finish().await
    }

    /// Reads all data after the backup `new`, which may have reused damaged data. Returns the error
    /// of that check if `new` can be read in spite of it.
    ///
    /// # Errors
    ///
    /// As [`Self::check`], if `new` cannot be read. It is removed then.
    pub async fn verify(&self, new: &Snapshot, cache: &Path) -> Result<Option<Error>, Error> {
        self.unlock().await?;
        let run = self.restic(Sandbox::default(), Access::Write(Some(cache)))?;
        let Err(damage) = run.args(["check", "--read-data"]).finish().await else {
            return Ok(None);
        };
        let null = folder::blocking(|| OpenOptions::new().write(true).open("/dev/null"));
        let null = null.await.map_err(Error::io("open /dev/null"))?;
        let run = self.restic(Sandbox::default(), Access::Read)?;
        if let Err(error) = run.args(["dump", new.id.as_str(), DATA]).output_to(null).finish().await
        {
            self.discard(&new.backup, new.time).await?;
            return Err(error);
        }
        Ok(Some(damage))
    }

    /// Lists the snapshots, oldest first, and none if the repository does not exist. Takes no lock.
    ///
    /// # Errors
    ///
    /// [`Error::WrongPassword`], [`Error::Damaged`], or [`Error::Unreachable`] within 30 s.
    pub async fn snapshots(&self) -> Result<Vec<Snapshot>, Error> {
        match self.list(None).await {
            Err(Error::NoRepository { .. }) => Ok(Vec::new()),
            listed => listed,
        }
    }

    async fn list(&self, id: Option<&str>) -> Result<Vec<Snapshot>, Error> {
        self.check_folder().await?;
        let mut snapshots = None;
        let run = self.restic(Sandbox::default(), Access::Read)?.args(["snapshots", "--json"]);
        let on_line = |line: &str| snapshots = snapshot::parse_list(line).or(snapshots.take());
        run.args(id).short().lines(on_line).await?;
        snapshots.ok_or_else(|| unexpected("snapshots"))
    }

    /// Restores a snapshot into the empty `folder`, which also gets the saved owner and mode.
    ///
    /// Takes no lock, and does not sync the files. restic before 0.15 fills holes with zeros.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the folder is not empty. [`Error::IncompleteSnapshot`] if the snapshot
    /// lacks files. [`Error::NoSnapshot`] if the id is not that of a volume's snapshot, or if the
    /// backup of a part didn't finish.
    /// [`Error::NoSpace`] or [`Error::NoInodes`] if the disk fills up, and [`Error::Program`] if a
    /// file cannot be written for another reason. Otherwise as [`Self::check`]. The folder may then
    /// hold a part of the files.
    pub async fn restore(&self, snapshot: &str, folder: &Path) -> Result<(), Error> {
        crate::transfer::archive::require_empty(folder).await?;
        let expected = self.require_volume(snapshot).await?;
        let sparse = run::restores_holes(self).await?.then_some("--sparse");
        let run = self.restic(Sandbox::default().write(folder, DATA), Access::Read)?;
        let restored = run.args(["restore", "--target=/", snapshot]).args(sparse).finish().await;
        // Other writers may have filled the disk meanwhile, which says nothing about the backup.
        if matches!(restored, Err(Error::Program { .. })) {
            check_space(folder, Usage::default())?;
        }
        restored?;
        let files = changes::check_and_count(folder, Path::new("")).await?;
        if files >= expected {
            return Ok(());
        }
        Err(Error::IncompleteSnapshot { snapshot: snapshot.to_owned(), files, expected })
    }

    /// Requires `/data` as the only top folder. Other files would be restored into the memory of
    /// the sandbox, and the volume would stay empty. Refuses a snapshot with [`UNCONFIRMED_TAG`].
    /// Returns the number in [`FILES_TAG`], or zero.
    async fn require_volume(&self, snapshot: &str) -> Result<u64, Error> {
        require_id(snapshot)?;
        self.check_folder().await?;
        let mut has_data = false;
        let mut has_other = false;
        let mut is_unconfirmed = false;
        let mut files = None::<u64>;
        let run = self.restic(Sandbox::default(), Access::Read)?;
        let listed = run.args(["ls", "--json", snapshot, "/"]).lines(|line| {
            let entry: Value = serde_json::from_str(line).unwrap_or_default();
            let is_data = entry["path"] == DATA && entry["type"] == "dir";
            has_data |= is_data;
            has_other |= !is_data && entry["path"].is_string();
            let mut tags = entry["tags"].as_array().into_iter().flatten();
            is_unconfirmed |= tags.clone().any(|tag| tag.as_str() == Some(UNCONFIRMED_TAG));
            let tagged = tags.find_map(|tag| tag.as_str()?.strip_prefix(FILES_TAG)?.parse().ok());
            files = files.or(tagged);
        });
        listed.await?;
        if is_unconfirmed {
            let reason = format!("{snapshot:.12} may lack files, because its backup didn't finish");
            let advice = "choose another of `swarm volume snapshots VOLUME`, and add --snapshot ID";
            return Err(Error::no_snapshot(reason, advice));
        }
        if has_data && !has_other {
            return Ok(files.unwrap_or(0));
        }
        let reason = format!("{snapshot} is missing or is not a backup of {DATA}");
        Err(Error::no_snapshot(reason, "choose another"))
    }

    /// Writes a file that [`Self::save_files`] saved to `to`, and syncs it. A new file gets mode
    /// 0600.
    ///
    /// # Errors
    ///
    /// [`Error::Program`] if the snapshot or the file does not exist. Otherwise as
    /// [`Self::check`]. `to` may then be incomplete.
    pub async fn load_file(&self, snapshot: &str, name: &str, to: &Path) -> Result<(), Error> {
        require_id(snapshot)?;
        let path = file_path(name)?;
        self.check_folder().await?;
        let to = to.to_owned();
        let opened = folder::blocking(move || {
            let file =
                OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(to)?;
            Ok((file.try_clone()?, file))
        });
        let (output, file) = opened.await.map_err(Error::io("create the restored file"))?;
        let run = self.restic(Sandbox::default(), Access::Read)?;
        run.args(["dump", snapshot, &path]).output_to(output).finish().await?;
        folder::blocking(move || file.sync_all()).await.map_err(Error::io("sync the restored file"))
    }

    /// Checks the owner, and removes dead locks. Each job that writes begins with this.
    async fn unlock(&self) -> Result<(), Error> {
        self.require_owner().await?;
        self.remove_dead_locks().await
    }

    /// As [`Self::unlock`], and creates a missing repository.
    pub(super) async fn unlock_or_create(&self, depth: usize) -> Result<(), Error> {
        self.require_owner().await?;
        self.unlock_or_init(depth).await
    }

    /// restic removes a lock if it has restic's host name and its process is gone. That covers all locks of
    /// this cluster, because they name pid 2. Other locks are removed only after 30 minutes without a
    /// refresh.
    async fn remove_dead_locks(&self) -> Result<(), Error> {
        self.check_folder().await?;
        let run = self.restic(Sandbox::default().without_pid_2(), Access::Write(None))?;
        run.args(["unlock"]).short().finish().await
    }

    /// Does not check the owner, so that the first claim can use it.
    pub(super) async fn unlock_or_init(&self, depth: usize) -> Result<(), Error> {
        match self.remove_dead_locks().await {
            Err(Error::NoRepository { .. }) => {
                self.create_folder(depth).await?;
                // No short limit: a kill between the key and the config leaves a broken repository.
                self.restic(Sandbox::default(), Access::Write(None))?.args(["init"]).finish().await
            }
            unlocked => unlocked,
        }
    }
}

fn require_id(snapshot: &str) -> Result<(), Error> {
    if snapshot.len() == 64 && snapshot.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(());
    }
    Err(Error::no_snapshot(format!("{snapshot:?} is not a full id"), "give all 64 digits"))
}

fn file_path(name: &str) -> Result<String, Error> {
    if ["", ".", ".."].contains(&name) || name.contains('/') {
        return Err(Error::invalid(
            "file name",
            format!("{name:?} is a path"),
            "give a plain name",
        ));
    }
    Ok(format!("{DATA}/{name}"))
}

fn unexpected(command: &str) -> Error {
    let message = format!("unexpected output of `restic {command}`; use restic 0.14 or later");
    Error::Program { program: "restic", message }
}
