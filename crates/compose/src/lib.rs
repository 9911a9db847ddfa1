//! Converts compose files to specs.
//!
//! [`load`] reads files to a [`Project`]: [`tree`] parses YAML, [`interpolate`] fills in
//! variables, [`decode`] brings every short form into the long form of [`model`], [`merge`] puts
//! later files on top. [`Project::stack`] converts that to specs, with Docker's names and labels.
//! [`Stack::into_spec`] makes the request for the managers. [`Objects`] writes
//! files for services that exist.
//!
//! Pure: files and variables come from a [`ClientHost`], and this crate never calls a cluster.

#![warn(missing_docs)]

mod check;
mod convert;
mod decode;
mod dialect;
mod dotenv;
mod error;
mod fields;
mod include;
mod interpolate;
mod keys;
mod merge;
mod model;
mod review;
mod sharing;
mod tags;
mod tree;
mod write;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

pub use convert::{Attachment, Ids, MissingObject, Object, Stack, StackService};
pub use dialect::Dialect;
pub use dotenv::dotenv;
pub use error::ComposeError;
pub use swarm_types::spec::NAMESPACE_LABEL;
pub use swarm_types::spec::stack::IMAGE_LABEL;
pub use write::{CONFIGS, Objects, file_name};

use swarm_types::Sensitive;
use swarm_types::notice::Notices;

use decode::Context;
use error::Fault;
use fields::Item;
use interpolate::Variables;
use model::Config;

/// Files and variables of the client.
pub trait ClientHost {
    /// An environment variable.
    fn variable(&self, name: &str) -> Option<String>;
    /// A whole file; the path is absolute.
    ///
    /// # Errors
    ///
    /// When it cannot be read.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
}

/// A compose file.
#[derive(Clone, Debug)]
pub struct Source {
    /// Its name, for errors.
    pub name: String,
    /// Its contents.
    pub text: Vec<u8>,
}

/// Files that were read, merged and checked.
#[derive(Clone, Debug)]
pub struct Project {
    config: Config,
    dialect: Dialect,
    /// Services that the chosen profiles leave out.
    disabled: BTreeSet<String>,
    /// Keys that are not supported.
    refused: Vec<Fault>,
    /// Whether unsupported settings are dropped.
    leaves_out: bool,
    /// Keys of the secrets that builds use.
    build_secrets: BTreeSet<String>,
    /// Warnings for the user.
    pub warnings: Vec<String>,
    sources: Vec<Source>,
}

/// A service whose image is built from the files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Build {
    /// The service as the files name it.
    pub service: String,
    /// The image that is built.
    pub image: String,
    /// Whether the files name the image. A registry may have it then.
    pub is_named: bool,
    /// The key `build` in its long form. A `context` on this machine is absolute.
    pub definition: serde_json::Value,
}

impl Build {
    /// The folder of the context; `None` for a context that is not on this machine.
    #[must_use]
    pub fn local_context(&self) -> Option<&Path> {
        self.definition.get("context")?.as_str().map(Path::new).filter(|it| it.is_absolute())
    }
}

fn build_secrets(config: &Config) -> BTreeSet<String> {
    let lists = config.services.values().filter_map(|it| it.build.as_ref()?["secrets"].as_array());
    lists.flatten().filter_map(|it| Some(it["source"].as_str()?.to_owned())).collect()
}

/// Reads compose files. Later ones go on top of earlier ones.
///
/// Relative paths start from `dir`, which is absolute. Without `interpolate`, dollar signs stay
/// as they are.
///
/// # Errors
///
/// Names the file, the place in it, and what is wrong there.
pub fn load(
    sources: Vec<Source>,
    dir: &Path,
    host: &dyn ClientHost,
    dialect: Dialect,
    interpolate: bool,
) -> Result<Project, ComposeError> {
    let dir = dir.to_owned();
    let including = Vec::new();
    let included = Vec::new();
    let warnings = Notices::default();
    let refused = Vec::new();
    let cleared = Vec::new();
    let mut context = Context {
        dir,
        host,
        dialect,
        including,
        included,
        interpolate,
        warnings,
        refused,
        cleared,
    };
    let mut merged: Option<Config> = None;
    for source in &sources {
        context.cleared.clear();
        let config = include::file(source, &mut context)?;
        match &mut merged {
            None => merged = Some(config),
            Some(base) if base.version != config.version => {
                let path = error::Path::of(&["version"]);
                let reason = format!("version mismatch: another file has {}", base.version);
                return Err(locate(source, path.fault(reason)));
            }
            Some(base) => {
                let merged = merge::over(base, config, &context.cleared, dialect);
                merged.map_err(|fault| locate(source, fault))?;
            }
        }
    }
    let config = merged.unwrap_or_default();
    let Context { warnings, refused, included, .. } = context;
    let warnings = warnings.lines();
    let sources = included.into_iter().chain(sources).collect();
    let disabled = BTreeSet::new();
    let leaves_out = false;
    let build_secrets = build_secrets(&config);
    Ok(Project { config, dialect, disabled, refused, leaves_out, build_secrets, warnings, sources })
}

/// The `name` at the top of the last file that has one; may be empty.
///
/// Comes before [`load`], because the other keys may use it as `COMPOSE_PROJECT_NAME`.
///
/// # Errors
///
/// If a file is not YAML, or its name is not valid text.
pub fn project_name(sources: &[Source], host: &dyn ClientHost) -> Result<String, ComposeError> {
    let lookup = |name: &str| host.variable(name);
    let mut variables = Variables::new(&lookup, Dialect::Compose);
    for source in sources.iter().rev() {
        let mut tree = tree::read(&source.name, &source.text)?;
        tree.retain(|key, _| key == "name");
        let mut top = Item { path: error::Path::default(), value: tree.into() };
        tags::take(&mut top.value);
        let name = interpolate::interpolate(&mut top.value, &top.path, &mut variables)
            .and_then(|()| top.fields()?.text("name"))
            .map_err(|fault| locate(source, fault))?;
        if !name.is_empty() {
            return Ok(name);
        }
    }
    Ok(String::new())
}

/// The keys under `services`, without those of included files. Needs no variables.
///
/// # Errors
///
/// If a file is not YAML.
pub fn service_keys(sources: &[Source]) -> Result<BTreeSet<String>, ComposeError> {
    let mut keys = BTreeSet::new();
    for source in sources {
        let tree = tree::read(&source.name, &source.text)?;
        let services = tree.get("services").and_then(|it| it.as_object());
        keys.extend(services.into_iter().flat_map(|it| it.keys().cloned()));
    }
    Ok(keys)
}

impl Project {
    /// The keys of its services, also of included ones.
    pub fn service_keys(&self) -> impl Iterator<Item = &String> {
        self.config.services.keys()
    }

    /// The name that the volume with this key has in the stack `stack`; `None` if the files lack it.
    #[must_use]
    pub fn volume_name(&self, stack: &str, key: &str) -> Option<String> {
        Some(convert::Namespace(stack).name(&self.config.volumes.get(key)?.name, key))
    }

    /// The name of each volume that the files declare for that stack, and whether it is `external`.
    #[must_use]
    pub fn declared_volumes(&self, stack: &str) -> Vec<(String, bool)> {
        let namespace = convert::Namespace(stack);
        let volumes = self.config.volumes.iter();
        volumes.map(|(key, it)| (namespace.name(&it.name, key), it.external)).collect()
    }

    /// The paths of a host to which a service can write, by a bind mount or by the `device` of a volume.
    #[must_use]
    pub fn writable_paths(&self) -> Vec<String> {
        let mounts = self.config.services.values().flat_map(|it| &it.volumes);
        let paths = mounts.filter(|it| !it.read_only).filter_map(|it| match it.r#type.as_str() {
            "bind" => Some(&it.source),
            _ => self.config.volumes.get(&it.source)?.driver_opts.get("device"),
        });
        paths.filter(|it| it.starts_with(['/', '.'])).cloned().collect()
    }

    /// The profiles of these services. As in Compose, a command that names a service chooses them.
    #[must_use]
    pub fn profiles_of(&self, services: &[String]) -> Vec<String> {
        let named = services.iter().filter_map(|name| self.config.services.get(name));
        named.flat_map(|it| it.profiles.iter().cloned()).collect()
    }

    /// Leaves out services whose profiles are all missing in `chosen`, and the optional dependencies
    /// on them.
    pub fn choose_profiles(&mut self, chosen: &[String]) {
        let all = chosen.iter().any(|profile| profile == "*");
        // Without a choice, Compose enables the empty name, which `${PROFILE:-}` often yields.
        let unnamed = [String::new()];
        let chosen = if chosen.is_empty() { &unnamed } else { chosen };
        let disabled = &mut self.disabled;
        self.config.services.retain(|name, service| {
            let mut own = service.profiles.iter();
            let is_chosen =
                all || service.profiles.is_empty() || own.any(|profile| chosen.contains(profile));
            if !is_chosen {
                disabled.insert(name.clone());
            }
            is_chosen
        });
        for service in self.config.services.values_mut() {
            let is_optional = |it: &model::Dependency| it.required == Some(false);
            service.depends_on.retain(|name, it| !(is_optional(it) && disabled.contains(name)));
        }
    }

    /// Returns the services with `build`, and treats them as services with an image from now on. An image without
    /// a name gets `PROJECT-SERVICE`, as with Docker Compose.
    pub fn name_builds(&mut self, project: &str) -> Vec<Build> {
        let services = self.config.services.iter_mut();
        let built = services.filter_map(|(name, service)| {
            let definition = service.build.take()?;
            let is_named = !service.image.is_empty();
            if !is_named {
                service.image = format!("{project}-{name}").to_lowercase();
            }
            Some(Build {
                service: name.clone(),
                image: service.image.clone(),
                is_named,
                definition,
            })
        });
        built.collect()
    }

    /// Reads a secret that the files declare, for a build.
    ///
    /// # Errors
    ///
    /// If the secret is not declared, is external, or cannot be read.
    pub fn build_secret(
        &self,
        key: &str,
        host: &dyn ClientHost,
    ) -> Result<Sensitive, ComposeError> {
        let path = error::Path::of(&["secrets", key]);
        let data = match self.config.secrets.get(key) {
            None => Err(path.fault("a build uses this secret, but it is not declared")),
            Some(secret) if secret.external => {
                Err(path.fault("a build cannot read an external secret; use file or environment"))
            }
            Some(secret) => convert::objects::data(secret, &path, host),
        };
        data.map(Sensitive::new).map_err(|fault| self.fault(fault))
    }

    /// The file of a secret that the files declare, if it has one.
    #[must_use]
    pub fn secret_file(&self, key: &str) -> Option<&str> {
        self.config.secrets.get(key).map(|it| it.file.as_str()).filter(|it| !it.is_empty())
    }

    /// Leaves out what is not supported, with a warning for each part.
    pub fn ignore_unsupported(&mut self) {
        self.leaves_out = true;
        let left_out = self.refused.drain(..);
        let notice =
            |it: Fault| it.path.notice(|path| format!("{path}: {}; it is left out", it.reason));
        self.warnings.extend(Notices::from_iter(left_out.map(notice)).lines());
    }

    /// The merged files in their long form, as `docker stack config` writes them.
    ///
    /// # Errors
    ///
    /// When a value has no YAML form.
    pub fn to_yaml(&self) -> Result<String, ComposeError> {
        let yaml = serde_yaml::to_string(&self.config);
        yaml.map_err(|error| self.fault(error::Path::default().fault(error.to_string())))
    }

    /// The specs of the stack with this name.
    ///
    /// # Errors
    ///
    /// For a service without an image, a reference to something that the files do not declare, a
    /// value that has no meaning, or a file that cannot be read.
    pub fn stack(&self, name: &str, host: &dyn ClientHost) -> Result<Stack, ComposeError> {
        let is_deployed = |fault: &&Fault| match fault.path.keys().as_slice() {
            ["services", service, ..] => !self.disabled.contains(*service),
            _ => true,
        };
        if let Some(refused) = self.refused.iter().find(is_deployed) {
            return Err(self.fault(refused.clone()));
        }
        let mut config = self.config.clone();
        // In the cluster, every deployer of the stack could read the secret of a build.
        let mounted = || config.services.values().flat_map(|it| &it.secrets);
        config.secrets.retain(|key, _| {
            !self.build_secrets.contains(key) || mounted().any(|it| it.source == *key)
        });
        let warnings =
            sharing::resolve(&mut config, name, self.dialect).map_err(|fault| self.fault(fault))?;
        let stack = match self.dialect {
            Dialect::Stack => {
                convert::stack(&config, &self.disabled, name, host).map(|mut it| {
                    // As Docker does: stacks are written for networks with other subnets.
                    let services = it.services.iter_mut().flat_map(|service| &mut service.networks);
                    services.for_each(|network| network.addresses.clear());
                    it
                })
            }
            Dialect::Compose => dialect::stack(config, &self.disabled, name, host),
        };
        let mut stack = stack.map_err(|fault| self.fault(fault))?;
        stack.warnings.extend(warnings.lines());
        if self.leaves_out {
            stack.leave_out_unsupported();
        }
        Ok(stack)
    }

    /// Adds the last file that contains the path of the error.
    fn fault(&self, fault: Fault) -> ComposeError {
        let found = self.sources.iter().rev().find_map(|source| {
            tree::locate(&source.text, &fault.path).map(|_| locate(source, fault.clone()))
        });
        found.unwrap_or_else(|| ComposeError {
            file: String::new(),
            position: None,
            path: fault.path.to_string(),
            reason: fault.reason,
        })
    }
}

fn locate(source: &Source, fault: Fault) -> ComposeError {
    ComposeError {
        file: source.name.clone(),
        position: tree::locate(&source.text, &fault.path),
        path: fault.path.to_string(),
        reason: fault.reason,
    }
}

#[cfg(test)]
mod tests;
