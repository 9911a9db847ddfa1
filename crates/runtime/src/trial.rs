//! Runs a container and asks a registry, to prove that both work on this host.

use std::path::Path;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::registry::Remote;
use crate::registry::error::no_answer;
use crate::{
    Auth, BindOptions, ContainerConfig, Error, Import, Log, LogQuery, Mount, Options, Platform,
    RegistryError, Resources, Runtime, reference,
};

const IMAGE: &str = "swarm-check:latest";
/// The content of the image's only file.
const WORD: &str = "works";
/// Reads a file of the image, writes one to the container's own layer, and prints its content.
const SCRIPT: &str = r#"read -r a </word; echo "$a" >/copy; read -r b </copy; echo "$b""#;
/// The shell and its libraries come from the host, so no registry is needed.
const SYSTEM: [&str; 4] = ["/usr", "/bin", "/lib", "/lib64"];
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the container of a trial did not do its work.
#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    /// A step of the runtime failed.
    #[error(transparent)]
    Runtime(#[from] Error),
    /// The container ran with a wrong result.
    #[error("it exited with {code} and printed {output:?}, instead of {WORD:?}")]
    WrongResult {
        /// Its exit code.
        code: u32,
        /// The start of its log.
        output: String,
    },
}

/// The first process of a trial's container.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FirstProcess {
    /// The command itself.
    Command,
    /// [`Options::init`].
    Init,
}

impl Options {
    /// The options for a trial beside a runtime with these options. The trial has a containerd namespace of
    /// its own, and its files in the existing folder `dir`. [`Runtime::purge`] removes the rest.
    #[must_use]
    pub fn for_trial(&self, dir: &Path) -> Self {
        // Beside the parent of the tasks' cgroups: runc would create that, and never remove it.
        let cgroup_parent = Path::new(&self.cgroup_parent).parent().unwrap_or(Path::new("/"));
        Self {
            namespace: format!("{}-check", self.namespace),
            cgroup_parent: cgroup_parent.display().to_string(),
            log_dir: dir.join("logs"),
            exec_dir: dir.join("exec"),
            volume_dir: dir.join("volumes"),
            pool_dir: None,
            spool_dir: dir.to_owned(),
            // The image has a few bytes, and `doctor` reports a full disk.
            disk_reserve: 0,
            ..self.clone()
        }
    }

    /// Asks the registry of an image, or its mirror, for that image without a login. Docker Hub doesn't
    /// count this request as a pull.
    ///
    /// # Errors
    ///
    /// [`Error::Registry`] if the registry cannot be used, or is silent for 10 s. A registry that lacks or denies
    /// the image passes.
    pub fn try_registry<'a>(&'a self, image: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let image = reference::parse(image)?;
            let remote = Remote::open(&image, &Auth::default(), self.registries())?;
            let which = image.digest().or(image.tag()).unwrap_or("latest");
            match tokio::time::timeout(REGISTRY_TIMEOUT, remote.head(which)).await {
                Ok(Ok(_) | Err(RegistryError::NotFound { .. } | RegistryError::Denied { .. })) => {
                    Ok(())
                }
                Ok(Err(error)) => Err(error.into()),
                Err(_) => Err(no_answer(image.domain(), REGISTRY_TIMEOUT).into()),
            }
        })
    }
}

impl Runtime {
    /// Imports an image, and runs a container of it with resource limits, the default confinement and a
    /// log. Call it with [`Options::for_trial`], set a deadline, and purge afterwards.
    ///
    /// # Errors
    ///
    /// The first step that failed.
    pub fn try_container(&self, first: FirstProcess) -> BoxFuture<'_, Result<(), TrialError>> {
        Box::pin(async move {
            let import = Import {
                name: Some(IMAGE.to_owned()),
                config: serde_json::json!({}),
                comment: String::new(),
                platform: Platform::here(),
            };
            let layer = layer().map_err(Error::io("create an image"))?;
            self.import(layer.as_slice(), import).await?;
            let config = container(first);
            self.create(&config).await?;
            self.start(&config.id).await?;
            let code = self.wait(&config.id).await?.code;
            let query = LogQuery::default();
            let lines = self.logs(&config.id, &query).await?.next().await?.unwrap_or_default();
            let lines = lines.iter().map(|line| String::from_utf8_lossy(&line.data));
            let output = lines.collect::<Vec<_>>().join("; ");
            if code == 0 && output == WORD {
                return Ok(());
            }
            Err(TrialError::WrongResult { code, output })
        })
    }
}

fn layer() -> std::io::Result<Vec<u8>> {
    let mut header = tar::Header::new_gnu();
    header.set_size(WORD.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_data(&mut header, "word", WORD.as_bytes())?;
    builder.into_inner()
}

fn container(first: FirstProcess) -> ContainerConfig {
    let bind = |path: &str| Mount::Bind {
        source: path.into(),
        target: path.to_owned(),
        read_only: true,
        options: BindOptions::default(),
    };
    // Random, because the nodes of one machine share their cgroups and the state of runc.
    let id = format!("swarm-check-{:016x}", rand::random::<u64>());
    ContainerConfig {
        name: id.clone(),
        id,
        image: IMAGE.to_owned(),
        command: ["/bin/sh", "-c", SCRIPT].map(String::from).into(),
        init: first == FirstProcess::Init,
        mounts: SYSTEM.into_iter().filter(|path| Path::new(path).exists()).map(bind).collect(),
        resources: Resources {
            nano_cpus: 1_000_000_000,
            memory_bytes: 64 << 20,
            pids: 64,
            ..Resources::default()
        },
        log: Log::Files { max_bytes: 64 << 10, max_files: 1 },
        ..ContainerConfig::default()
    }
}
