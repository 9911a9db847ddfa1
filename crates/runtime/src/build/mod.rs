//! Builds images with the program `buildah`.
//!
//! [`Runtime::prepare_build`] receives the context. [`Build::run`] copies the base images from containerd to
//! buildah's store, runs buildah, and copies the new layers back. buildah never calls a registry.
//!
//! - `options`: checks what the caller asks for, and makes buildah's arguments.
//! - `context`: unpacks the context and finds the Dockerfile.
//! - `buildah`: starts the program so that it ends with its caller.
//! - `probes`: spares buildah its probes of the kernel after the first build.
//! - `result`: reads the built image from the store.
//! - `cache`: buildah's store, which is only a cache, and what builds leave behind.

mod buildah;
mod cache;
mod context;
mod options;
mod probes;
mod result;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_types::dockerfile::{BaseImage, Dockerfile};
use tempfile::TempDir;
use tokio::io::AsyncRead;
use tokio::sync::{OwnedRwLockReadGuard, mpsc};

use crate::free_space::FreeSpace;
use crate::{Auth, Error, Image, Platform, Runtime, archive, reference};
use buildah::Buildah;
pub use options::BuildOptions;
pub(crate) use probes::Probes;

/// How often a build checks the free space of the disk.
const SPACE_INTERVAL: Duration = Duration::from_millis(500);

/// Why there is no image.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The request is wrong, and nothing was built.
    #[error("{0}")]
    Invalid(String),
    /// The node lacks a program.
    #[error(
        "cannot build images: {program} is not installed on the node; run `apt-get install {package}` there"
    )]
    NotInstalled {
        /// The program.
        program: &'static str,
        /// Its package in Debian.
        package: &'static str,
    },
    /// A step failed. The text is buildah's, and may contain build arguments.
    #[error("{0}")]
    Failed(String),
    /// A base image could not be pulled.
    #[error("pull {name}")]
    Pull {
        /// The name in the Dockerfile.
        name: String,
        /// The cause.
        source: Box<Error>,
    },
    /// containerd or this host failed.
    #[error(transparent)]
    Runtime(#[from] Error),
}

/// A build whose context has arrived. Call [`Build::finish`] whether it ran or not.
#[derive(Debug)]
pub struct Build {
    runtime: Runtime,
    options: BuildOptions,
    dockerfile: Dockerfile,
    bases: BTreeSet<BaseImage>,
    /// Has the context and all other files of this build.
    dir: TempDir,
    /// Keeps the cache from being removed.
    running: OwnedRwLockReadGuard<()>,
}

impl Runtime {
    /// Checks the options, and unpacks the context: a tar that may be compressed as for [`Self::load`].
    ///
    /// # Errors
    ///
    /// [`BuildError::Invalid`], [`BuildError::NotInstalled`], or [`Error::DiskFull`]. Nothing is kept then.
    pub fn prepare_build<'a>(
        &'a self,
        options: BuildOptions,
        context: impl AsyncRead + Send + Unpin + 'a,
    ) -> BoxFuture<'a, Result<Build, BuildError>> {
        Box::pin(async move {
            options.check()?;
            buildah::check_installed()?;
            let space = FreeSpace::of(&self.options.spool_dir, self.options.disk_reserve);
            let dir = context::receive(context, space).await?;
            let text = match &options.dockerfile_text {
                Some(text) => text.clone(),
                None => context::dockerfile(&dir.path().join(context::DIR), &options.dockerfile)?,
            };
            let dockerfile = Dockerfile::parse(&text, &options.args, &Platform::here().to_string());
            let bases = dockerfile.images(&options.target).ok_or_else(|| {
                BuildError::Invalid(match options.target.as_str() {
                    "" => "the Dockerfile has no FROM instruction".to_owned(),
                    target => format!("target stage {target:?} could not be found"),
                })
            })?;
            bases.iter().try_for_each(|base| options::check_platform(&base.platform))?;
            let running = self.enter_build_cache().await?;
            Ok(Build { runtime: self.clone(), options, dockerfile, bases, dir, running })
        })
    }
}

impl Build {
    /// Builds the image, gives it its tags, and returns its digest. `output` receives lines for the user. A build
    /// has no deadline: dropping the future kills its processes.
    ///
    /// Its steps run in the network namespace at `netns`; without one, in that of the host.
    ///
    /// # Errors
    ///
    /// [`BuildError::Failed`], [`BuildError::Pull`], or [`Error::DiskFull`].
    pub fn run<'a>(
        &'a self,
        netns: Option<&'a Path>,
        output: &'a mpsc::Sender<String>,
    ) -> BoxFuture<'a, Result<String, BuildError>> {
        Box::pin(async move {
            tokio::select! {
                built = self.steps(netns, output) => built,
                full = self.disk_full() => Err(full.into()),
            }
        })
    }

    /// Removes the files of this build, and keeps the cache within its limit.
    pub async fn finish(self) {
        let Self { runtime, dir, running, .. } = self;
        // The next start of the daemon removes what stays.
        let _ = tokio::task::spawn_blocking(move || context::remove(dir)).await;
        drop(running);
        runtime.tidy_builds().await;
    }

    async fn steps(
        &self,
        netns: Option<&Path>,
        output: &mpsc::Sender<String>,
    ) -> Result<String, BuildError> {
        let store = self.runtime.build_store();
        let buildah = Buildah::new(&store, self.dir.path())?;
        let probes = &self.runtime.build_probes;
        probes.restore(self.dir.path()).map_err(Error::io("make a directory for the build"))?;
        let (mut ids, mut bases) = (BTreeMap::new(), Vec::new());
        let mut skips_cache = self.dockerfile.has_untracked_input();
        for BaseImage { name, .. } in &self.bases {
            let image = self.base(name, output).await?;
            ids.insert(name.clone(), self.provide(&image, &buildah).await?);
            let config = self.runtime.image_document(&image.digest).await?;
            skips_cache |= triggers(&config).has_untracked_input();
            bases.push(image.digest);
        }
        let written = tokio::fs::write(self.path("Dockerfile"), self.dockerfile.with_ids(&ids));
        written.await.map_err(Error::io("write the Dockerfile"))?;
        let ignored = match self.options.dockerfile_text {
            Some(_) => String::new(),
            None => context::ignored(&self.path(context::DIR))?,
        };
        let written = tokio::fs::write(self.path("ignore"), ignored);
        written.await.map_err(Error::io("write the list of ignored files"))?;
        let with_names =
            |line: String| ids.iter().fold(line, |line, (name, id)| line.replace(id, name));
        let mut options = self.options.clone();
        if skips_cache {
            options.no_cache = true;
            let note = "Building without the cache: a step has a bind mount or a here-document\n";
            let _ = output.send(note.to_owned()).await;
        }
        buildah.run(self.command(&buildah, &options, netns), with_names, output).await?;
        probes.save(self.dir.path());
        let id = tokio::fs::read_to_string(self.path("id")).await;
        let id = id.map_err(Error::io("read the id of the built image"))?;
        let config = result::config(&store, id.trim());
        let config = config.map_err(Error::io("read the built image from the store of buildah"))?;
        let layer = |digest: &str| result::layer(&store, digest);
        Ok(self.runtime.store_built(&config, &bases, layer, &self.options.tags).await?)
    }

    fn command(
        &self,
        buildah: &Buildah,
        options: &BuildOptions,
        netns: Option<&Path>,
    ) -> tokio::process::Command {
        let context = self.path(context::DIR);
        let name = self.dir.path().file_name().unwrap_or_default().to_string_lossy();
        let mut command = buildah.command();
        command.arg("build").args(options.arguments());
        // buildah's own bridge would change the firewall of the host.
        command.arg("--network").arg(netns.unwrap_or(Path::new("host")));
        command.arg(format!("--cgroup-parent={}/{name}", self.runtime.options.cgroup_parent));
        command.arg(format!("--runtime-flag=root={}", self.path("runc").display()));
        command.arg("--ignorefile").arg(self.path("ignore"));
        command.arg("--iidfile").arg(self.path("id"));
        command.arg("--file").arg(self.path("Dockerfile")).arg(context);
        command
    }

    /// The node's image of that name. It is pulled if it is missing, or if the caller asks for that.
    async fn base(&self, name: &str, output: &mpsc::Sender<String>) -> Result<Image, BuildError> {
        if !self.options.pull
            && let Some(image) = self.runtime.find_image(name).await?
        {
            return Ok(image);
        }
        let anonymous = Auth::default();
        let auth = self.options.logins.get(reference::parse(name)?.domain()).unwrap_or(&anonymous);
        // The owner of the build notices a caller that has left.
        let _ = output.send(format!("Pulling {name}\n")).await;
        let pulled = self.runtime.pull(name, auth, |_| {}).await;
        pulled.map_err(|error| BuildError::Pull { name: name.to_owned(), source: Box::new(error) })
    }

    /// Copies an image to buildah's store, unless it is there. Returns its id in the store.
    async fn provide(&self, image: &Image, buildah: &Buildah) -> Result<String, BuildError> {
        let config = self.runtime.image_document(&image.digest).await?;
        let config = with_history(&config, image.layers.len()).unwrap_or(config);
        let digest = archive::digest(&config);
        let id = digest.trim_start_matches("sha256:");
        if cache::has_image(&self.runtime.build_store(), id) {
            return Ok(id.to_owned());
        }
        let path = self.path("base.tar");
        let file = tokio::fs::File::create(&path).await.map_err(Error::io("copy a base image"))?;
        let archive = self.runtime.archive_of(std::slice::from_ref(&image.digest)).await?;
        archive.write_with_config(&config, file).await?;
        let id = buildah.output(&["pull", "--quiet", "docker-archive:base.tar"]).await?;
        tokio::fs::remove_file(&path).await.map_err(Error::io("copy a base image"))?;
        Ok(id)
    }

    /// Resolves when the build has begun to use the reserve of the disk.
    async fn disk_full(&self) -> Error {
        let space = self.runtime.build_space();
        loop {
            if let Err(full) = space.check("the build") {
                return full.into();
            }
            tokio::time::sleep(SPACE_INTERVAL).await;
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

/// The `ONBUILD` steps in the configuration of a base image.
fn triggers(config: &[u8]) -> Dockerfile {
    let config: serde_json::Value = serde_json::from_slice(config).unwrap_or_default();
    let steps = config["config"]["OnBuild"].as_array().into_iter().flatten();
    let steps: Vec<&str> = steps.filter_map(serde_json::Value::as_str).collect();
    Dockerfile::parse(&steps.join("\n"), &BTreeMap::new(), "")
}

/// The history of an image is optional, but buildah needs one entry for each layer. Returns the configuration
/// with such a history; `None` if it has one.
fn with_history(config: &[u8], layers: usize) -> Option<Vec<u8>> {
    let mut config: serde_json::Map<String, serde_json::Value> =
        serde_json::from_slice(config).ok()?;
    let history = config.get("history").and_then(serde_json::Value::as_array);
    let listed = history.into_iter().flatten().filter(|it| it["empty_layer"] != true).count();
    if listed == layers {
        return None;
    }
    let entry = serde_json::json!({ "created": "1970-01-01T00:00:00Z" });
    config.insert("history".to_owned(), vec![entry; layers].into());
    serde_json::to_vec(&config).ok()
}
