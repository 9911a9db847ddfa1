//! The key `build` of a service.

use serde_json::{Value, json};

use super::{Context, mounts, process};
use crate::Dialect;
use crate::fields::{Item, Read};

/// Brings `build` into its long form, so that later files merge into it key by key. A string is the context.
/// Keys that are not read here stay as they are: `swarm up` decides which builder can serve them.
pub(super) fn build(item: Item, context: &Context<'_>) -> Read<Value> {
    if !item.value.is_object() {
        let path = item.path.clone();
        let value = json!({ "context": item.text()? });
        return build(Item { path, value }, context);
    }
    if context.dialect != Dialect::Compose {
        return Ok(item.value);
    }
    let mut keys = serde_json::Map::new();
    if !context.including.is_empty() {
        keys.insert("context".to_owned(), json!(context.absolute(".")));
    }
    for (key, item) in item.entries()?.into_iter().filter(|(_, item)| !item.value.is_null()) {
        let value = match key.as_str() {
            "context" => json!(folder(item.text()?, context)),
            "dockerfile" | "dockerfile_inline" | "target" | "network" | "shm_size" => {
                json!(item.text()?)
            }
            "args" => json!(item.pairs()?),
            "labels" => json!(item.labels()?),
            "extra_hosts" => json!(process::extra_hosts(item)?),
            "tags" | "platforms" | "entitlements" | "cache_from" | "cache_to" => {
                json!(item.texts()?)
            }
            "no_cache_filter" => json!(item.one_or_many()?),
            "additional_contexts" => {
                let all = item.labels()?.into_iter();
                all.map(|(name, source)| (name, folder(source, context))).collect()
            }
            "secrets" => {
                let all = item.items()?.into_iter().map(mounts::reference);
                json!(all.collect::<Read<Vec<_>>>()?)
            }
            "ssh" => item.pairs()?.into_iter().map(|(id, path)| ssh(id, path, context)).collect(),
            "ulimits" => json!(process::ulimits(item)?),
            "no_cache" | "pull" | "privileged" => json!(item.truth()?),
            _ => item.value,
        };
        keys.insert(key, value);
    }
    Ok(Value::Object(keys))
}

/// `ID` for the user's agent, or `ID=PATH` with the absolute path of a socket or a key.
fn ssh(id: String, path: Option<String>, context: &Context<'_>) -> String {
    match path.filter(|it| !it.is_empty()) {
        Some(path) => format!("{id}={}", context.absolute(&path)),
        None => id,
    }
}

/// An absolute path; a URL and `service:NAME` stay.
fn folder(text: String, context: &Context<'_>) -> String {
    let is_remote =
        text.contains("://") || text.starts_with("git@") || text.starts_with("service:");
    if is_remote { text } else { context.absolute(&text) }
}
