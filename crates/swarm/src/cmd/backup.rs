//! `swarm backup`, `swarm backup [--key-file FILE] FILE|-`
//!
//! The file is encrypted here: the daemon never learns the passphrase.

pub(super) mod repository;

use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use swarm_client::{Client, LocalState, RecoveryFile};
use swarm_crypto::backup::BackupWriter;
use swarm_types::Sensitive;
use tempfile::NamedTempFile;

use crate::output::Printer;
use crate::prompt;

/// Longest key file in bytes.
pub(super) const MAX_KEY_BYTES: u64 = 64 << 10;
/// Stands for standard input and output.
pub(super) const STREAM: &str = "-";
const NO_VOLUME_DATA: &str =
    "This backup has no volume data: `swarm stack backup STACK` saves that.";

#[derive(clap::Args, Debug)]
pub(crate) struct Backup {
    #[command(flatten)]
    key: Key,
    /// File to create; - writes to standard output [default: save the cluster and its images in the
    /// backup repository]
    #[arg(value_name = "FILE|-")]
    file: Option<PathBuf>,
}

#[derive(clap::Args, Debug)]
pub(super) struct Key {
    /// File with the passphrase; a line break at its end does not count [default: ask for the
    /// passphrase]
    #[arg(long, value_name = "FILE")]
    pub(super) key_file: Option<PathBuf>,
}

impl Key {
    /// Reads the passphrase from the file or, without one, from the terminal.
    pub(super) fn read(
        &self,
        question: &str,
        out: &mut Printer,
    ) -> anyhow::Result<Option<Sensitive>> {
        let Some(path) = &self.key_file else {
            let has_terminal = io::stdin().is_terminal();
            return has_terminal.then(|| prompt::ask(question, out)).transpose();
        };
        let mut key = Vec::new();
        let read = File::open(path).and_then(|file| file.take(MAX_KEY_BYTES).read_to_end(&mut key));
        let key = Sensitive::new(key);
        read.with_context(|| format!("read the key file {}", path.display()))?;
        let text = key.expose();
        if let Some(recovery) = RecoveryFile::parse(text) {
            return Ok(Some(recovery.key));
        }
        let text = text.strip_suffix(b"\n").unwrap_or(text);
        Ok(Some(Sensitive::new(text.strip_suffix(b"\r").unwrap_or(text).to_vec())))
    }
}

pub(super) const NO_TERMINAL: &str =
    "there is no terminal to prompt for the passphrase: pass --key-file";

pub(crate) async fn run(args: Backup, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let info = client.info().await?;
    match info.state {
        LocalState::Locked => bail!("this manager is locked: run `swarm unlock` first"),
        _ if info.is_manager => {}
        _ => bail!("this node is not a manager: run `swarm backup` on one"),
    }
    let Some(file) = args.file.as_deref() else {
        ensure!(
            args.key.key_file.is_none(),
            "conflicting options: the backup key always encrypts backups in the repository; name \
             a file, or leave out --key-file"
        );
        return repository::save(client, out).await;
    };
    if file == Path::new(STREAM) {
        ensure!(
            !io::stdout().is_terminal(),
            "cannot write a backup to a terminal: redirect the output, or name a file"
        );
        let passphrase = new_passphrase(&args.key, out)?;
        return out
            .during("saving the cluster", write(io::stdout().lock(), &passphrase, client))
            .await
            .map(drop);
    }
    let name = file.display();
    ensure!(!file.exists(), "{name} exists already: remove it, or name another file");
    let passphrase = new_passphrase(&args.key, out)?;
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    // Only its owner can read it, and it is removed when this fails.
    let unfinished = NamedTempFile::with_prefix_in(".swarm-backup-", folder)
        .with_context(|| format!("create a file in {}", folder.display()))?;
    let mut unfinished = out
        .during("saving the cluster", write(BufWriter::new(unfinished), &passphrase, client))
        .await?;
    let persist = || {
        unfinished.flush()?;
        let unfinished = unfinished.into_inner().map_err(io::IntoInnerError::into_error)?;
        unfinished.as_file().sync_all()?;
        unfinished.persist_noclobber(file)?;
        File::open(folder)?.sync_all()
    };
    persist().with_context(|| format!("write {name}"))?;
    out.line(NO_VOLUME_DATA)?;
    Ok(())
}

fn new_passphrase(key: &Key, out: &mut Printer) -> anyhow::Result<Sensitive> {
    let passphrase = key.read("New passphrase for this backup: ", out)?.context(NO_TERMINAL)?;
    if key.key_file.is_none() {
        let again = prompt::ask("Repeat the passphrase: ", out)?;
        ensure!(again == passphrase, "the passphrases differ");
    }
    Ok(passphrase)
}

/// Writes an encrypted backup of the cluster.
async fn write<W: Write>(out: W, passphrase: &Sensitive, client: &Client) -> anyhow::Result<W> {
    let mut writer = BackupWriter::new(out, passphrase).context("begin the backup")?;
    let mut state = client.backup().await.context("back up the cluster")?;
    while let Some(records) = state.next().await.context("back up the cluster")? {
        writer.chunk(records.expose()).context("write the backup")?;
    }
    writer.finish().context("write the backup")
}
