//! Answers `GET /events`.

use axum::extract::State;
use axum::http::StatusCode;
use serde_json::Value;
use swarm_types::Timestamp;
use tokio::sync::broadcast::{self, error::RecvError};

use super::{Event, Events};
use crate::api::{Api, Shared};
use crate::http::ApiError;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::http::stream::{self, Sender};
use crate::view::filter::Filters;

/// Keys of the filters.
const KEYS: &[&str] = &[
    "config",
    "container",
    "daemon",
    "event",
    "image",
    "label",
    "network",
    "node",
    "plugin",
    "scope",
    "secret",
    "service",
    "type",
    "volume",
];

pub(crate) async fn events(State(api): Shared, query: Query, version: Version) -> Outcome {
    // Docker ignores unknown keys here.
    let known = query.filter_pairs()?.into_iter().filter(|(key, _)| KEYS.contains(&key.as_str()));
    let filters = Filters::new(known, KEYS)?;
    // Elsewhere 0 means that there is no such limit; here it asks for all that is kept.
    let since = match query.text("since") {
        "0" => Some(Timestamp(0)),
        _ => query.moment("since")?,
    };
    let until = query.moment("until")?;
    if since.zip(until).is_some_and(|(since, until)| since > until) {
        let (since, until) = (query.text("since"), query.text("until"));
        let text = format!("`since` time ({since}) cannot be after `until` time ({until})");
        return Err(ApiError::invalid(text));
    }
    let shared = api.is_admin().then(|| api.events.subscribe(since));
    if shared.is_none() && until.is_some_and(|it| it <= Timestamp::now()) {
        let text = "permission denied: past events are for admins; use `swarm events --since`";
        return Err(ApiError::new(StatusCode::FORBIDDEN, text));
    }
    if shared.is_none() {
        // Fails for a user who was removed.
        api.client.info().await?;
    }
    let kind = if version.0 < 52 { "application/json" } else { "application/jsonl" };
    Ok(stream::answer(kind, |sender| async move {
        let view = |event: &Event| {
            let is_meant = event.matches(&filters) && until.is_none_or(|it| event.at <= it);
            is_meant.then(|| event.to_json(version))
        };
        let (past, live) = shared.unzip();
        for event in past.iter().flatten().filter_map(view) {
            if !sender.send_json(&event).await {
                return;
            }
        }
        let forwarding = async {
            match live {
                Some(live) => forward(live, view, || api.is_admin(), &sender).await,
                None => forward_visible(&api, view, &sender).await,
            }
        };
        match until {
            Some(until) => {
                // The answer ends at that time even without a further event.
                let _ = tokio::time::timeout(until.since(Timestamp::now()), forwarding).await;
            }
            None => forwarding.await,
        }
    }))
}

/// Sends the events that the caller's own client gets.
async fn forward_visible(api: &Api, view: impl Fn(&Event) -> Option<Value>, sender: &Sender) {
    let own = Events::default();
    let (_, live) = own.subscribe(None);
    tokio::select! {
        () = own.follow(&api.client) => {}
        () = forward(live, view, || true, sender) => {}
    }
}

/// Sends the events that `view` selects, until the caller is gone or has lost its right.
async fn forward(
    mut live: broadcast::Receiver<Event>,
    view: impl Fn(&Event) -> Option<Value>,
    is_allowed: impl Fn() -> bool,
    sender: &Sender,
) {
    loop {
        match live.recv().await.map(|event| view(&event)) {
            Ok(Some(event)) => {
                if !is_allowed() || !sender.send_json(&event).await {
                    return;
                }
            }
            Ok(None) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}
