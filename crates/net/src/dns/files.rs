//! Files through which the agent configures the resolver.
//!
//! `networks/ID.json` is a [`ClusterNetwork`], `dns/ID.json` the [`TaskResolver`] of a task. Each
//! file is replaced atomically. A reboot deletes them together with the state of the kernel.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cluster::ClusterNetwork;
use crate::error::NetError;
use crate::{names, private};

const EXTENSION: &str = "json";
/// File in the directory of tasks with the path of the daemon's program.
pub(super) const PROGRAM: &str = "program";
/// File in the directory of tasks that the resolver keeps locked. The resolver stops when the file
/// is removed.
pub(super) const LOCK: &str = "lock";

/// How the names of one task are resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskResolver {
    /// File the task's network namespace is bound to.
    pub netns: PathBuf,
    /// Ids of the task's networks, in its order. The first network that knows a name answers.
    pub networks: Vec<String>,
    /// Name servers in the task's spec, queried from its namespace. They replace the host's
    /// servers.
    pub servers: Vec<IpAddr>,
    /// Name servers of the host, queried from the host's namespace.
    pub host_servers: Vec<IpAddr>,
    /// Whether the task only has internal networks. Then it must not use the host's servers.
    pub internal_only: bool,
    /// Names of containers by the aliases that only this task has for them, all in lower case.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, String>,
}

/// Where the files are.
#[derive(Clone, Debug)]
pub(super) struct Files {
    /// One file for each network.
    pub(super) networks: PathBuf,
    /// One file for each task, and the files of the resolver's process.
    pub(super) tasks: PathBuf,
}

impl Files {
    pub(super) fn below(run_dir: &Path) -> Self {
        Self { networks: run_dir.join("networks"), tasks: run_dir.join("dns") }
    }

    /// Makes the directories.
    pub(super) fn create(&self) -> Result<(), NetError> {
        [&self.networks, &self.tasks].into_iter().try_for_each(|dir| private::create_dir(dir))
    }

    /// Writes the path of the daemon's program. A resolver of another version then hands over to
    /// that program.
    pub(super) fn write_program(&self, program: &Path) -> Result<(), NetError> {
        private::write(&self.tasks.join(PROGRAM), program.as_os_str().as_bytes())
    }

    pub(super) fn program(&self) -> io::Result<PathBuf> {
        Ok(OsString::from_vec(fs::read(self.tasks.join(PROGRAM))?).into())
    }

    pub(super) fn write_network(&self, network: &ClusterNetwork) -> Result<(), NetError> {
        write(&self.networks, &network.id, network)
    }

    pub(super) fn write_task(&self, id: &str, task: &TaskResolver) -> Result<(), NetError> {
        write(&self.tasks, id, task)
    }
}

/// The id in a file's name; `None` for files of another kind.
pub(super) fn id(name: &OsStr) -> Option<&str> {
    let path = Path::new(name);
    path.extension().filter(|extension| *extension == EXTENSION)?;
    path.file_stem()?.to_str()
}

/// Ids of the files in `dir`.
pub(super) fn ids(dir: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name()));
    let names = names.collect::<io::Result<Vec<_>>>()?;
    Ok(names.iter().filter_map(|name| id(name)).map(str::to_owned).collect())
}

/// Reads a file; `None` if it does not exist.
pub(super) fn read<T: DeserializeOwned>(dir: &Path, id: &str) -> Result<Option<T>, NetError> {
    let path = path(dir, id)?;
    match fs::read(&path) {
        Ok(text) => serde_json::from_slice(&text)
            .map(Some)
            .map_err(|error| NetError::file("understand", path, error.into())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(NetError::file("read", path, error)),
    }
}

fn write(dir: &Path, id: &str, value: &impl Serialize) -> Result<(), NetError> {
    let path = path(dir, id)?;
    let text =
        serde_json::to_vec(value).map_err(|error| NetError::file("write", &path, error.into()))?;
    private::write(&path, &text)
}

/// Removes a file if it exists.
pub(super) fn remove(dir: &Path, id: &str) -> Result<(), NetError> {
    let path = path(dir, id)?;
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(NetError::file("remove", path, error))
        }
        _ => Ok(()),
    }
}

fn path(dir: &Path, id: &str) -> Result<PathBuf, NetError> {
    Ok(dir.join(format!("{}.{EXTENSION}", names::checked(id)?)))
}
