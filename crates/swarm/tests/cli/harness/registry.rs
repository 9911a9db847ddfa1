//! Images, and the registry that all nodes pull from.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use sha2::{Digest, Sha256};
use swarm_manager::ImageReader;
use swarm_types::Sensitive;
use swarm_types::image::familiar;
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::spec::container::HealthConfig;

/// What an image declares, and what its containers do. By default it declares nothing, and its
/// containers run until they are stopped.
#[derive(Clone, Debug, Default)]
pub(crate) struct Image {
    pub(super) ports: Vec<u16>,
    pub(super) volumes: Vec<String>,
    pub(super) health_check: Option<HealthConfig>,
    /// The output of a failing probe; `None` if probes pass.
    pub(super) probe_failure: Option<String>,
    pub(super) written_paths: Vec<String>,
    pub(super) log: Vec<String>,
    pub(super) exit_code: Option<i32>,
    /// How long it keeps running after the stop signal.
    pub(super) drain: Duration,
    is_unreadable: bool,
    fails_first_read: bool,
}

impl Image {
    /// Declares `EXPOSE port`, and listens there.
    pub(crate) fn exposes(mut self, port: u16) -> Self {
        self.ports.push(port);
        self
    }

    /// Declares `VOLUME path`.
    pub(crate) fn volume(mut self, path: &str) -> Self {
        self.volumes.push(path.to_owned());
        self
    }

    /// Declares a `HEALTHCHECK` that passes.
    pub(crate) fn healthy(self) -> Self {
        let check = HealthConfig {
            test: vec!["CMD".to_owned(), "check".to_owned()],
            interval: Duration::from_millis(50),
            ..HealthConfig::default()
        };
        Self { health_check: Some(check), ..self }
    }

    /// Declares a `HEALTHCHECK` that fails with this output.
    pub(crate) fn unhealthy(self, output: &str) -> Self {
        Self { probe_failure: Some(output.to_owned()), ..self.healthy() }
    }

    /// At each start, changes the volume that is mounted at `path`.
    pub(crate) fn writes(mut self, path: &str) -> Self {
        self.written_paths.push(path.to_owned());
        self
    }

    /// Logs a line at each start.
    pub(crate) fn prints(mut self, line: &str) -> Self {
        self.log.push(line.to_owned());
        self
    }

    /// Keeps running for that long after the stop signal.
    pub(crate) fn drains(self, drain: Duration) -> Self {
        Self { drain, ..self }
    }

    /// The registry fails when the manager reads the image. Nodes can still pull it.
    pub(crate) fn unreadable(self) -> Self {
        Self { is_unreadable: true, ..self }
    }

    /// The registry fails only when the manager reads the image for the first time.
    pub(crate) fn unreadable_once(self) -> Self {
        Self { fails_first_read: true, ..self }
    }

    pub(super) fn metadata(&self) -> ImageMetadata {
        let ports = Vec::from_iter(self.ports.iter().map(u16::to_string));
        ImageMetadata::new(&self.volumes, &ports, self.health_check.is_some())
    }

    /// Exits right after the start.
    pub(crate) fn exits(self, code: i32) -> Self {
        Self { exit_code: Some(code), ..self }
    }
}

/// Describes the image for the reader of a transcript.
impl fmt::Display for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut facts = Vec::new();
        facts.extend(self.is_unreadable.then(|| "cannot be read by the manager".to_owned()));
        facts.extend(self.fails_first_read.then(|| "cannot be read at first".to_owned()));
        facts.extend(self.ports.iter().map(|port| format!("exposes port {port}")));
        facts.extend(self.volumes.iter().map(|path| format!("declares VOLUME {path}")));
        if self.probe_failure.is_some() {
            facts.push("fails its health check".to_owned());
        } else if self.health_check.is_some() {
            facts.push("passes its health check".to_owned());
        }
        facts.extend(self.written_paths.iter().map(|path| format!("writes to {path}")));
        if !self.drain.is_zero() {
            facts.push(format!("takes {:?} to stop", self.drain));
        }
        facts.push(match self.exit_code {
            Some(code) => format!("exits with {code}"),
            None => "keeps running".to_owned(),
        });
        f.write_str(&facts.join(", "))
    }
}

/// Images by name and tag. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Registry(Arc<Mutex<BTreeMap<String, Image>>>);

impl Registry {
    pub(super) fn push(&self, name: &str, image: Image) {
        let replaced = self.0.lock().unwrap().insert(familiar(name), image);
        assert!(replaced.is_none(), "tags cannot move in this registry: {name}");
    }

    /// Finds an image by its tag, and ignores a digest in the reference.
    pub(super) fn pull(&self, reference: &str) -> Option<Image> {
        self.0.lock().unwrap().get(&familiar(reference)).cloned()
    }
}

impl ImageReader for Registry {
    fn read<'a>(
        &'a self,
        reference: &'a str,
        _: &'a Sensitive,
    ) -> BoxFuture<'a, Result<ImageMetadata, String>> {
        Box::pin(async move {
            let mut images = self.0.lock().unwrap();
            let image = images.get_mut(&familiar(reference)).ok_or("not found")?;
            if image.is_unreadable || std::mem::take(&mut image.fails_first_read) {
                return Err("the registry does not answer".to_owned());
            }
            Ok(image.metadata())
        })
    }

    fn check_registry<'a>(
        &'a self,
        reference: &'a str,
        _: &'a Sensitive,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(
            async move { self.pull(reference).map(drop).ok_or_else(|| "not found".to_owned()) },
        )
    }
}

/// A stable digest for the tag of an image.
pub(super) fn digest(reference: &str) -> String {
    let hash = Sha256::digest(familiar(reference));
    format!("sha256:{}", String::from_iter(hash.iter().map(|byte| format!("{byte:02x}"))))
}
