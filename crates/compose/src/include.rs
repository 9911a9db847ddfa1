//! `include`: other files with objects of their own.

use std::mem::take;
use std::path::{Path, PathBuf};

use crate::decode::{self, Context};
use crate::error::Fault;
use crate::fields::{Fields, Item, Read};
use crate::model::Config;
use crate::{ComposeError, Source, locate, merge};

/// Deepest nesting of includes.
const MAX_DEPTH: usize = 8;

/// Reads a file with all that it includes.
pub(crate) fn file(source: &Source, context: &mut Context<'_>) -> Result<Config, ComposeError> {
    let top = context.parse(source, None)?;
    config(top, context, MAX_DEPTH).map_err(|fault| locate(source, fault))
}

fn config(mut top: Fields, context: &mut Context<'_>, depth: usize) -> Read<Config> {
    let included: Vec<Include> =
        top.read("include", |item| item.items()?.into_iter().map(include).collect())?;
    let mut config = decode::config(top, context)?;
    for include in included {
        let Some(depth) = depth.checked_sub(1) else {
            return Err(include.at.path.fault("files include each other too deeply"));
        };
        let more = read(&include, context, depth)?;
        let clash = config.services.keys().find(|key| more.services.contains_key(*key));
        if let Some(name) = clash {
            let reason = format!("service {name} is defined here and in the included file");
            return Err(include.at.path.fault(reason));
        }
        let mut own = std::mem::replace(&mut config, more);
        // Only objects are taken from an included file.
        let top = (take(&mut own.name), take(&mut own.version), take(&mut own.extras));
        merge::merge(&mut config, own, context.dialect)?;
        (config.name, config.version, config.extras) = top;
    }
    Ok(config)
}

struct Include {
    at: Item,
    files: Vec<String>,
    folder: String,
}

/// A path, or a mapping with `path` and `project_directory`.
fn include(at: Item) -> Read<Include> {
    if !at.value.is_object() {
        return Ok(Include { files: vec![at.clone().text()?], folder: String::new(), at });
    }
    let mut fields = at.clone().fields()?;
    let files = fields.read("path", Item::one_or_many)?;
    let folder = fields.text("project_directory")?;
    fields.finish()?;
    Ok(Include { at, files, folder })
}

/// Relative paths start from the folder of the first included file, unless another is named.
fn read(include: &Include, context: &mut Context<'_>, depth: usize) -> Read<Config> {
    let path = &include.at.path;
    let files: Vec<PathBuf> =
        include.files.iter().map(|file| context.absolute(file).into()).collect();
    let first = files.first().ok_or_else(|| path.fault("needs a path"))?;
    let folder = match include.folder.as_str() {
        "" => first.parent().map(Path::to_owned).unwrap_or_default(),
        folder => context.absolute(folder).into(),
    };
    let outer = (std::mem::replace(&mut context.dir, folder), take(&mut context.cleared));
    let read = merged(&files, context, depth, path);
    (context.dir, context.cleared) = outer;
    read
}

fn merged(
    files: &[PathBuf],
    context: &mut Context<'_>,
    depth: usize,
    path: &crate::error::Path,
) -> Read<Config> {
    let mut merged: Option<Config> = None;
    for file in files {
        if context.including.contains(file) {
            let chain = context.including.iter().chain([file]).map(|it| it.display().to_string());
            let chain = chain.collect::<Vec<_>>().join(" includes ");
            return Err(path.fault(format!("files include each other: {chain}")));
        }
        context.cleared.clear();
        let top = context.tree(file, None).map_err(|error| path.fault(error.to_string()))?;
        let inside = |fault: Fault| {
            path.fault(format!("{}: {}: {}", file.display(), fault.path, fault.reason))
        };
        context.including.push(file.clone());
        let more = config(top, context, depth).map_err(inside);
        context.including.pop();
        let more = more?;
        match &mut merged {
            None => merged = Some(more),
            Some(base) => {
                merge::over(base, more, &context.cleared, context.dialect).map_err(inside)?
            }
        }
    }
    Ok(merged.unwrap_or_default())
}
