//! `swarm backup-key [--rotate] FILE|-`
//!
//! Writes the key that `swarm restore --backup-repository` needs. Only `-` prints it.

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
    /// Replace the key first. Earlier backups still need the old key
    #[arg(long)]
    rotate: bool,
    /// File to create; - writes to standard output
    #[arg(value_name = "FILE|-")]
    file: PathBuf,
}

pub(crate) async fn run(args: BackupKey, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let line = async || {
        let key = if args.rotate {
            client.rotate_backup_key().await?
        } else {
            client.backup_key().await?
        };
        anyhow::Ok(Sensitive::new([key.expose(), b"\n"].concat()))
    };
    if args.file == Path::new(STREAM) {
        return Ok(out.bytes(line().await?.expose())?);
    }
    let name = args.file.display();
    ensure!(!args.file.exists(), "{name} exists already: remove it, or name another file");
    let folder = args.file.parent().filter(|folder| !folder.as_os_str().is_empty());
    // Only its owner can read the file. It is created first, so that a bad path rotates no key.
    let file = NamedTempFile::with_prefix_in(".swarm-key-", folder.unwrap_or(Path::new(".")));
    let mut file = file.with_context(|| format!("create {name}"))?;
    let written = file.write_all(line().await?.expose()).and_then(|()| file.as_file().sync_all());
    let written = written.and_then(|()| Ok(file.persist_noclobber(&args.file)?));
    written.with_context(|| format!("write {name}"))?;
    Ok(out.line(format_args!("Wrote the backup key to {name}. Move it off the cluster's hosts."))?)
}
