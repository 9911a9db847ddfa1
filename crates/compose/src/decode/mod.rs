//! Converts a parsed file, with all short forms, to the long form of [`crate::model`].

mod build;
mod compose;
mod deploy;
mod empty;
mod extends;
mod mounts;
mod objects;
mod process;
mod service;

use std::path::{Component, Path, PathBuf};

use swarm_types::notice::{Notice, Notices};

use crate::error::{self, ComposeError, Fault};
use crate::fields::{Fields, Item, Read};
use crate::interpolate::{Variables, interpolate};
use crate::model::Config;
use crate::{ClientHost, Dialect, Source, keys, tags, tree};

/// Docker's name for a file without a version.
const LATEST: &str = "3.13";

/// Settings and warnings that all decoders share.
pub(crate) struct Context<'a> {
    /// Folder that relative paths start from.
    pub(crate) dir: PathBuf,
    pub(crate) host: &'a dyn ClientHost,
    pub(crate) dialect: Dialect,
    /// Included files that are being read, the outermost first.
    pub(crate) including: Vec<PathBuf>,
    /// Included files that were read, to locate later errors.
    pub(crate) included: Vec<Source>,
    /// Whether to substitute variables.
    pub(crate) interpolate: bool,
    /// Warnings for the user.
    pub(crate) warnings: Notices,
    /// Keys that are not supported. They matter once their service is deployed.
    pub(crate) refused: Vec<Fault>,
    /// Paths at which the current file clears the values of earlier files.
    pub(crate) cleared: Vec<error::Path>,
}

impl Context<'_> {
    /// Reads another file and substitutes its variables.
    /// With `base`, the rest of the file is dropped: only that service and those that it extends stay.
    pub(crate) fn tree(&mut self, path: &Path, base: Option<&str>) -> Result<Fields, ComposeError> {
        let name = path.display().to_string();
        let text = self.host.read(path).map_err(|error| ComposeError {
            file: name.clone(),
            position: None,
            path: String::new(),
            reason: format!("cannot read the file: {error}"),
        })?;
        let source = Source { name, text };
        let top = self.parse(&source, base)?;
        self.included.extend(base.is_none().then_some(source));
        Ok(top)
    }

    /// Parses a file and substitutes its variables. `base` is that of [`Self::tree`].
    pub(crate) fn parse(
        &mut self,
        source: &Source,
        base: Option<&str>,
    ) -> Result<Fields, ComposeError> {
        let tree = tree::read(&source.name, &source.text)?;
        let mut top = Item { path: error::Path::default(), value: tree.into() };
        if let Some(base) = base {
            extends::keep_chain(&mut top.value, base);
        }
        if self.interpolate {
            let lookup = |name: &str| self.host.variable(name);
            let mut variables = Variables::new(&lookup, self.dialect);
            let filled = interpolate(&mut top.value, &top.path, &mut variables);
            filled.map_err(|fault| crate::locate(source, fault))?;
            for name in variables.unset {
                self.warnings.push(Notice::about(&name, |name| {
                    format!("variable {name} is not set, and becomes an empty string")
                }));
            }
        }
        self.cleared.extend(tags::take(&mut top.value));
        if self.dialect == Dialect::Compose {
            let screened = keys::screen(&mut top.value);
            self.warnings.extend(screened.warnings);
            self.refused.extend(screened.refused);
        }
        top.fields().map_err(|fault| crate::locate(source, fault))
    }

    /// An absolute path without `..`; `~` is the user's home. As in Docker, a path that is absolute
    /// keeps its last slash.
    pub(crate) fn absolute(&self, path: &str) -> String {
        let home = || self.host.variable("HOME").filter(|home| !home.is_empty());
        let path = match path.strip_prefix('~') {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => {
                home().map_or_else(|| path.to_owned(), |home| home + rest)
            }
            _ => path.to_owned(),
        };
        let has_parent = Path::new(&path).components().any(|part| part == Component::ParentDir);
        if path.starts_with('/') && !has_parent {
            return path;
        }
        let mut clean = PathBuf::new();
        for part in self.dir.join(path).components() {
            match part {
                Component::ParentDir => {
                    clean.pop();
                }
                Component::CurDir => {}
                other => clean.push(other),
            }
        }
        clean.to_string_lossy().into_owned()
    }
}

/// Reads one file.
pub(crate) fn config(mut top: Fields, context: &mut Context<'_>) -> Read<Config> {
    let version = match (context.dialect, top.take("version")) {
        // Compose ignores it: all keys have one meaning.
        (Dialect::Compose, _) => String::new(),
        (Dialect::Stack, Some(item)) => version(item)?,
        (Dialect::Stack, None) => LATEST.to_owned(),
    };
    if context.dialect == Dialect::Compose {
        context.cleared.extend(empty::places_of_objects(&top));
    }
    let services = top.read("services", |item| extends::services(item, context))?;
    let networks = top.read("networks", |item| objects::each(item, objects::network))?;
    let volumes = top.read("volumes", |item| objects::each(item, objects::volume))?;
    let secrets =
        top.read("secrets", |item| objects::each(item, |it| objects::file(it, context)))?;
    let configs =
        top.read("configs", |item| objects::each(item, |it| objects::file(it, context)))?;
    let name = top.text("name")?;
    let extras = top.finish()?;
    Ok(Config { version, name, services, networks, volumes, secrets, configs, extras })
}

fn version(item: Item) -> Read<String> {
    let path = item.path.clone();
    let text = item.text()?;
    let minor = text.strip_prefix("3.").and_then(|minor| minor.parse::<u8>().ok());
    match text.as_str() {
        "" | "3" => Ok(LATEST.to_owned()),
        _ if minor.is_some_and(|minor| minor <= 13) => Ok(text),
        _ => Err(path.fault(format!(
            "unsupported Compose file version: {text}; use 3.0 to 3.13, or leave the version out"
        ))),
    }
}
