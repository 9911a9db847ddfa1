//! Refuses bind mounts of this machine's folders when the node is on another host. The node would
//! mount its own folder of that path, which is usually empty.

use std::path::{Path, PathBuf};

use swarm_client::Client;
use swarm_compose::Stack;
use swarm_types::spec::mount::{Mount, MountKind};

use crate::flags::grammar;

/// Fails for a bind of a stack whose source is on this machine. `files` are the compose files.
pub(crate) fn check_stack(client: &Client, stack: &Stack, files: &[String]) -> anyhow::Result<()> {
    let containers = stack.services.iter().filter_map(|it| it.spec.task.container());
    check(client, sources(containers.flat_map(|it| &it.mounts)), files)
}

/// The sources of the binds among these mounts.
pub(crate) fn sources<'a>(
    mounts: impl IntoIterator<Item = &'a Mount>,
) -> impl Iterator<Item = &'a str> {
    mounts.into_iter().filter(|it| it.kind == MountKind::Bind).map(|it| it.source.as_str())
}

/// Fails for a source below the working directory or the folder of one of `files`, and for one that
/// exists in the home folder. Relative paths and `$PWD` lead there.
pub(crate) fn check<'a>(
    client: &Client,
    mut sources: impl Iterator<Item = &'a str>,
    files: &[String],
) -> anyhow::Result<()> {
    if !client.is_remote() {
        return Ok(());
    }
    let folders = files.iter().map(|file| format!("{file}/..")).chain([".".to_owned()]);
    let folders = folders.filter_map(|it| grammar::absolute(&it).ok()).map(PathBuf::from);
    let folders: Vec<PathBuf> = folders.collect();
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let is_local = |source: &&str| {
        let is_relative = source.starts_with('.');
        let source = Path::new(source);
        let is_in = |folder: &PathBuf| folder.parent().is_some() && source.starts_with(folder);
        is_relative
            || folders.iter().any(is_in)
            || home.as_ref().is_some_and(is_in) && source.exists()
    };
    match sources.find(is_local) {
        None => Ok(()),
        Some(source) => anyhow::bail!(
            "cannot mount {source}: the path is on this machine, and the nodes do not have it; use a \
             config for a file, a named volume for data, or copy the files into the image"
        ),
    }
}
