//! `/build` and `/build/prune`: builds whose context comes as a tar.

pub(crate) mod buildkit;
mod options;

use axum::body::Body;
use axum::extract::Extension;
use axum::http::HeaderMap;
use serde_json::json;
use swarm_client::{BuildStep, RunningBuild};
use swarm_types::image::ImageRef;

use super::Shared;
use crate::http::query::Query;
use crate::http::reply::{self, Outcome};
use crate::http::stream::{self, Sender};
use crate::http::{ApiError, body};
use crate::schema::system::PrunedBuilds;

/// A quiet build shows the end of its output if it fails.
const MAX_QUIET_LINES: usize = 200;

pub(crate) async fn build(
    Extension(api): Shared,
    query: Query,
    headers: HeaderMap,
    body: Body,
) -> Outcome {
    let options = options::read(&query, &headers)?;
    let mut context = body::reader(body);
    let running = api.client.build_image(options, &mut context).await?;
    Ok(stream::answer("application/json", |sender| report(running, query, sender)))
}

/// Clients find the image by `aux`, or by the words of Docker's last lines.
async fn report(mut running: RunningBuild, query: Query, sender: Sender) {
    let is_quiet = query.flag("q");
    let mut held = std::collections::VecDeque::new();
    let id = loop {
        match running.step().await {
            Ok(BuildStep::Digest(id)) => break id,
            Ok(BuildStep::Output(line)) if is_quiet => {
                held.push_back(line);
                held.drain(..held.len().saturating_sub(MAX_QUIET_LINES));
            }
            Ok(BuildStep::Output(line)) => print(&sender, &line).await,
            Err(error) => {
                for line in held {
                    print(&sender, &line).await;
                }
                return sender.send_error(&ApiError::from(error).message).await;
            }
        }
    };
    if query.text("version") == "2" {
        sender.send_json(&json!({ "id": "moby.image.id", "aux": { "ID": id } })).await;
    } else if !is_quiet {
        sender.send_json(&json!({ "aux": { "ID": id } })).await;
    }
    if is_quiet {
        return print(&sender, &format!("{id}\n")).await;
    }
    let short: String = id.trim_start_matches("sha256:").chars().take(12).collect();
    print(&sender, &format!("Successfully built {short}\n")).await;
    let tags: Vec<ImageRef> = query.all("t").filter_map(|tag| tag.parse().ok()).collect();
    for tag in tags {
        let latest = if tag.tag().is_none() { ":latest" } else { "" };
        print(&sender, &format!("Successfully tagged {tag}{latest}\n")).await;
    }
}

async fn print(sender: &Sender, text: &str) {
    sender.send_json(&json!({ "stream": text })).await;
}

/// This call cannot choose parts of a cache. All of it stays if the caller wants to keep some of it, because
/// `docker system prune --filter` also calls this.
pub(crate) async fn prune(Extension(api): Shared, query: Query) -> Outcome {
    let mut reserve = 0;
    for name in ["keep-storage", "reserved-space", "max-used-space"] {
        reserve = reserve.max(query.number::<u64>(name)?.unwrap_or_default());
    }
    if query.number::<u64>("min-free-space")?.is_some_and(|bytes| bytes > 0) {
        return Err(ApiError::not_supported("not supported yet: min-free-space"));
    }
    let mut pruned = PrunedBuilds::default();
    // `docker system prune` of other callers must not fail here.
    if api.is_admin()
        && query.filter_pairs()?.is_empty()
        && (reserve == 0 || api.client.build_caches().await?.values().sum::<u64>() > reserve)
    {
        let freed = api.client.prune_builds().await?;
        pruned.space_reclaimed = freed.values().sum();
        pruned.caches_deleted.extend(freed.keys().map(|stack| cache_id(stack).to_owned()));
    }
    reply::json(&pruned)
}

/// The cache of each builder is shown as one record.
pub(crate) fn cache_id(stack: &str) -> &str {
    if stack.is_empty() { "(admins)" } else { stack }
}
