//! `extends`: a service on top of another one, in the same file or in another.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::{Context, empty, service};
use crate::error::{Fault, Path};
use crate::fields::{Item, Read};
use crate::merge;
use crate::model::Service;
use crate::{Dialect, tags};

/// Longest chain of services that extend each other.
const MAX_DEPTH: usize = 16;

pub(super) fn services(item: Item, context: &mut Context<'_>) -> Read<BTreeMap<String, Service>> {
    let all = item.fields()?;
    let mut services = BTreeMap::new();
    let mut cleared = Vec::new();
    for name in all.map.keys() {
        let mut empty = Vec::new();
        let service = resolved(name, &all.map, &all.path, context, MAX_DEPTH, &mut empty)?;
        services.insert(name.clone(), service);
        // An inherited `false` replaces the value of an earlier file, like the service's own `false`.
        let own = |place: &Path| {
            place.keys().into_iter().skip(2).fold(all.path.child(name), |at, key| at.child(key))
        };
        cleared.extend(empty.iter().map(own));
    }
    // These places count only for earlier files. Within this file, a nearer base may set them again.
    context.cleared.extend(cleared);
    Ok(services)
}

/// `empty` gets the places of the empty values of the service and of all its bases.
fn resolved(
    name: &str,
    all: &Map<String, Value>,
    path: &Path,
    context: &mut Context<'_>,
    depth: usize,
    empty: &mut Vec<Path>,
) -> Read<Service> {
    let path_here = path.child(name);
    let value = all.get(name).cloned().unwrap_or_default();
    let mut fields = Item { path: path_here.clone(), value }.fields()?;
    let base = fields.maybe("extends", |item| {
        if !item.value.is_object() {
            return item.text().map(|service| (None, service));
        }
        let mut fields = item.fields()?;
        let base = (fields.maybe("file", Item::text)?, fields.text("service")?);
        fields.finish()?;
        Ok(base)
    })?;
    if context.dialect == Dialect::Compose {
        let places = empty::places(&fields);
        context.cleared.extend(places.iter().cloned());
        empty.extend(places);
    }
    let own = service::service(fields, context)?;
    let Some((file, base)) = base else { return Ok(own) };
    let here = path_here.child("extends");
    let depth =
        depth.checked_sub(1).ok_or_else(|| here.fault("the chain of extends is too long"))?;
    let mut base = match file {
        Some(file) => from_file(&file, &base, context, &here, depth, empty)?,
        None if all.contains_key(&base) => {
            let found = resolved(&base, all, path, context, depth, empty)?;
            // The profiles may leave the base out, and then its refusals do not count.
            let inherited = refusals_of(&base, &context.refused);
            context.refused.extend(inherited.into_iter().map(|reason| here.fault(reason)));
            found
        }
        None => return Err(here.fault(format!("there is no service {base:?} in this file"))),
    };
    tags::clear(&mut base, &["services", name], &context.cleared)
        .and_then(|()| merge::service(base, own, context.dialect))
        .map_err(|error| here.fault(error.to_string()))
}

/// Relative paths of that file start from its own folder.
fn from_file(
    file: &str,
    service: &str,
    context: &mut Context<'_>,
    here: &Path,
    depth: usize,
    empty: &mut Vec<Path>,
) -> Read<Service> {
    let path = context.absolute(file);
    let fail = |reason: String| here.fault(format!("{path}: {reason}"));
    let cleared = std::mem::take(&mut context.cleared);
    let refused = std::mem::take(&mut context.refused);
    let top = context.tree(path.as_ref(), Some(service));
    let mut top = top.map_err(|error| here.fault(error.to_string()))?;
    let services = top.take("services").map(Item::fields).transpose();
    let services = services.map_err(|fault| fail(fault.reason))?;
    let all = services.map(|services| services.map).unwrap_or_default();
    if !all.contains_key(service) {
        return Err(fail(format!("there is no service {service:?}")));
    }
    let folder = std::path::Path::new(&path).parent().map(Into::into).unwrap_or_default();
    let outer = std::mem::replace(&mut context.dir, folder);
    let found = resolved(service, &all, &Path::of(&["services"]), context, depth, empty);
    context.dir = outer;
    context.cleared = cleared;
    let inner = std::mem::replace(&mut context.refused, refused);
    let inherited = refusals_of(service, &inner);
    context.refused.extend(inherited.into_iter().map(fail));
    found.map_err(|fault| fail(format!("{}: {}", fault.path, fault.reason)))
}

/// The unsupported keys of a service, each with its path.
fn refusals_of(service: &str, all: &[Fault]) -> BTreeSet<String> {
    let own = all.iter().filter(|it| it.path.keys().starts_with(&["services", service]));
    own.map(|it| format!("{}: {}", it.path, it.reason)).collect()
}

/// Drops all of a file but one service and those that it extends there. The rest is never deployed, so
/// its keys and variables must not fail the project.
pub(super) fn keep_chain(file: &mut Value, service: &str) {
    let Some(top) = file.as_object_mut() else { return };
    top.retain(|key, _| key == "services");
    let Some(all) = top.get_mut("services").and_then(Value::as_object_mut) else { return };
    let mut chain = BTreeSet::new();
    let mut next = Some(service);
    while let Some(name) = next.filter(|name| chain.insert((*name).to_owned())) {
        let base = all.get(name).and_then(|it| it.get("extends"));
        next = base.and_then(|it| it.get("service").unwrap_or(it).as_str());
    }
    // A name with a variable can stand for any service.
    if chain.iter().all(|name| !name.contains('$')) {
        all.retain(|name, _| chain.contains(name));
    }
}
