//! `swarm backup-key [--rotate] FILE|-`
//!
//! Writes the recovery file, which is all that `swarm restore` needs. Only `-` prints it.
//! `swarm doctor` warns until this command has confirmed the write.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use swarm_client::Client;
use swarm_types::Sensitive;
use tempfile::NamedTempFile;

use super::backup::STREAM;
use crate::output::Printer;

#[derive(clap::Args, Debug)]
pub(crate) struct BackupKey {
    /// Replace the backup key first. Earlier backups still need the old file
    #[arg(long)]
    rotate: bool,
    /// File to create; - writes to standard output
    #[arg(value_name = "FILE|-")]
    file: PathBuf,
}

pub(crate) async fn run(args: BackupKey, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let fetch = async || {
        if args.rotate { client.rotate_backup_key().await } else { client.backup_key().await }
    };
    if args.file == Path::new(STREAM) {
        let recovery = fetch().await?;
        out.bytes(recovery.to_bytes().expose())?;
        return confirm(&recovery.key, client).await;
    }
    let name = args.file.display();
    ensure!(!args.file.exists(), "{name} exists already: remove it, or name another file");
    let folder = args.file.parent().filter(|folder| !folder.as_os_str().is_empty());
    // Only its owner can read the file. It is created first, so that a bad path rotates no key.
    let file = NamedTempFile::with_prefix_in(".swarm-key-", folder.unwrap_or(Path::new(".")));
    let mut file = file.with_context(|| format!("create {name}"))?;
    let recovery = fetch().await?;
    let written =
        file.write_all(recovery.to_bytes().expose()).and_then(|()| file.as_file().sync_all());
    let written = written.and_then(|()| Ok(file.persist_noclobber(&args.file)?));
    written.with_context(|| format!("write {name}"))?;
    confirm(&recovery.key, client).await?;
    Ok(out.line(format_args!("Wrote the recovery file {name}. Move it off the cluster's hosts."))?)
}

async fn confirm(key: &Sensitive, client: &Client) -> anyhow::Result<()> {
    let confirmed = client.confirm_backup_key(key).await;
    confirmed.context("the file was written, but the cluster has not recorded that")
}
