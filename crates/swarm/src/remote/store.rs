//! The contexts of this machine's user: one file each in `~/.config/swarm/contexts`.

use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use swarm_client::{SshHost, UserContext};
use swarm_types::{NodeId, Sensitive};
use zeroize::Zeroizing;

/// The name that stands for the socket of this host.
pub(crate) const DEFAULT: &str = "default";
/// Start of an exported context.
const EXPORTED: &str = "SWMCTX-1-";
/// Longest name of a context. Exported contexts are much longer.
const MAX_NAME: usize = 64;

/// How to connect to a cluster.
#[derive(Clone, Debug)]
pub(crate) enum Context {
    Ssh(Logins),
    User(UserContext),
}

/// The hosts of a cluster that ssh reaches.
#[derive(Clone, Debug)]
pub(crate) struct Logins {
    /// In the order in which they are tried. There is at least one.
    pub(crate) hosts: Vec<SshHost>,
    /// With several hosts, the id of their cluster. A host may since have moved to another one.
    pub(crate) cluster: Option<String>,
}

impl From<SshHost> for Logins {
    fn from(host: SshHost) -> Self {
        Self { hosts: vec![host], cluster: None }
    }
}

/// The stored form of a [`Context`].
#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Stored {
    Ssh {
        #[serde(default)]
        hosts: Vec<String>,
        /// The only host, before 0.9.0.
        #[serde(skip_serializing)]
        host: Option<String>,
        cluster: Option<String>,
    },
    User {
        user: String,
        address: String,
        managers: Vec<String>,
        root: String,
        chain: String,
        key: Zeroizing<String>,
        renewable: bool,
    },
}

impl Context {
    fn encode(&self) -> anyhow::Result<Zeroizing<Vec<u8>>> {
        let stored = match self.clone() {
            Self::Ssh(Logins { hosts, cluster }) => Stored::Ssh {
                hosts: hosts.iter().map(SshHost::to_string).collect(),
                host: None,
                cluster,
            },
            Self::User(UserContext { user, address, managers, root, chain, key, is_renewable }) => {
                let key = Zeroizing::new(String::from_utf8_lossy(key.expose()).into_owned());
                Stored::User { user, address, managers, root, chain, key, renewable: is_renewable }
            }
        };
        Ok(Zeroizing::new(serde_json::to_vec(&stored)?))
    }

    /// Drops the parser's error, which may quote the key.
    fn decode(bytes: &[u8]) -> Option<Self> {
        Some(match serde_json::from_slice(bytes).ok()? {
            Stored::Ssh { hosts, host: None, .. } if hosts.is_empty() => return None,
            Stored::Ssh { hosts, host, cluster } => {
                let hosts =
                    hosts.iter().chain(&host).map(|it| it.parse().ok()).collect::<Option<_>>()?;
                Self::Ssh(Logins { hosts, cluster })
            }
            Stored::User { user, address, managers, root, chain, key, renewable } => {
                let key = Sensitive::new(key.as_bytes().to_vec());
                let is_renewable = renewable;
                Self::User(UserContext { user, address, managers, root, chain, key, is_renewable })
            }
        })
    }

    /// The context as one word, with its key.
    pub(crate) fn export(&self) -> anyhow::Result<Zeroizing<String>> {
        let mut text = Zeroizing::new(EXPORTED.to_owned());
        BASE64_URL_SAFE_NO_PAD.encode_string(self.encode()?, &mut text);
        Ok(text)
    }

    /// Reads the output of [`Self::export`]; `None` for any other text, such as a name.
    pub(crate) fn import(text: &str) -> Option<anyhow::Result<Self>> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.trim().strip_prefix(EXPORTED)?);
        let context = bytes.ok().and_then(|bytes| Self::decode(&Zeroizing::new(bytes)));
        Some(context.context("the exported context is damaged: run `swarm context export` again"))
    }
}

/// The folder with the contexts.
#[derive(Clone, Debug)]
pub(crate) struct Store(PathBuf);

impl Store {
    /// The folder of the environment; `None` without a home folder.
    pub(crate) fn find() -> Option<Self> {
        let path = |name| std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
        let config = path("XDG_CONFIG_HOME").or_else(|| Some(path("HOME")?.join(".config")));
        path("SWARM_CONFIG").or_else(|| Some(config?.join("swarm"))).map(Self)
    }

    pub(crate) fn open() -> anyhow::Result<Self> {
        Self::find().context("no folder for contexts: set HOME or SWARM_CONFIG")
    }

    /// The error does not repeat an invalid name, which may be a damaged secret.
    fn file(&self, name: &str) -> anyhow::Result<PathBuf> {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
        let has_start = name.starts_with(|it: char| it.is_ascii_alphanumeric());
        ensure!(
            has_start && name.len() <= MAX_NAME && name.chars().all(is_allowed),
            "invalid context name: use up to {MAX_NAME} letters, digits and . _ -"
        );
        ensure!(name != DEFAULT, "the context {DEFAULT} is this host's socket: use another name");
        Ok(self.0.join("contexts").join(format!("{name}.json")))
    }

    /// The folder with the files of a context for the `docker` command.
    pub(crate) fn docker_folder(&self, name: &str) -> PathBuf {
        self.0.join("docker").join(name)
    }

    /// The names of all contexts, sorted.
    pub(crate) fn names(&self) -> Vec<String> {
        let files = fs::read_dir(self.0.join("contexts")).into_iter().flatten().flatten();
        let name =
            |it: fs::DirEntry| Some(it.file_name().to_str()?.strip_suffix(".json")?.to_owned());
        let mut names: Vec<String> = files.filter_map(name).collect();
        names.sort();
        names
    }

    pub(crate) fn load(&self, name: &str) -> anyhow::Result<Context> {
        let file = self.file(name)?;
        let bytes = fs::read(&file).map_err(|error| unreadable(name, &file, &error))?;
        Context::decode(&Zeroizing::new(bytes))
            .with_context(|| format!("context {name} is damaged: run `swarm context rm {name}`"))
    }

    /// Fails if the name is in use or the folder cannot be written, before a token is used up.
    pub(crate) fn check_free(&self, name: &str) -> anyhow::Result<()> {
        let file = self.file(name)?;
        ensure!(!file.exists(), "context {name} exists: run `swarm context rm {name}` first");
        draft(&file).map(drop).with_context(|| format!("write {}", file.display()))
    }

    pub(crate) fn save(&self, name: &str, context: &Context) -> anyhow::Result<()> {
        write_private(&self.file(name)?, &context.encode()?)
    }

    /// Saves a renewed context, unless another command has removed or replaced it.
    pub(crate) fn update(&self, name: &str, renewed: &UserContext) -> anyhow::Result<()> {
        match self.load(name)? {
            Context::User(old) if old.key == renewed.key => {
                self.save(name, &Context::User(renewed.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Removes a context with all copies of its key. It stays the current one, so that the next
    /// command fails and does not change another cluster.
    pub(crate) fn remove(&self, name: &str) -> anyhow::Result<()> {
        let file = self.file(name)?;
        let docker = self.docker_folder(name);
        if docker.exists() {
            fs::remove_dir_all(&docker).with_context(|| format!("remove {}", docker.display()))?;
        }
        fs::remove_file(&file).map_err(|error| unreadable(name, &file, &error))
    }

    /// The ssh login that this machine last used for a node. Names of hosts and users differ between machines,
    /// so the cluster does not store it.
    pub(crate) fn login(&self, node: NodeId) -> Option<SshHost> {
        fs::read_to_string(self.login_file(node)).ok()?.trim().parse().ok()
    }

    pub(crate) fn save_login(&self, node: NodeId, host: &SshHost) -> anyhow::Result<()> {
        write_private(&self.login_file(node), host.to_string().as_bytes())
    }

    fn login_file(&self, node: NodeId) -> PathBuf {
        self.0.join("logins").join(node.to_string())
    }

    /// The context of `swarm context use`.
    pub(crate) fn current(&self) -> String {
        let name = fs::read_to_string(self.0.join("current-context"));
        name.map_or_else(|_| DEFAULT.to_owned(), |name| name.trim().to_owned())
    }

    pub(crate) fn set_current(&self, name: &str) -> anyhow::Result<()> {
        write_private(&self.0.join("current-context"), name.as_bytes())
    }
}

fn unreadable(name: &str, file: &Path, error: &io::Error) -> anyhow::Error {
    match error.kind() {
        io::ErrorKind::NotFound => anyhow!(
            "no such context: {name}; see `swarm context ls`, and choose one with `swarm context use`"
        ),
        _ => anyhow!("cannot use {}: {error}", file.display()),
    }
}

/// A temporary file with mode 0600 beside `file`.
fn draft(file: &Path) -> io::Result<tempfile::NamedTempFile> {
    let folder = file.parent().unwrap_or(Path::new("."));
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    tempfile::NamedTempFile::new_in(folder)
}

/// Replaces a file in one step. Only its owner can read it.
pub(crate) fn write_private(file: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let written = draft(file).and_then(|mut draft| {
        draft.write_all(bytes)?;
        draft.as_file().sync_all()?;
        draft.persist(file).map(drop).map_err(io::Error::from)
    });
    written.with_context(|| format!("write {}", file.display()))
}
