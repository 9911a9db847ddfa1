//! Answers `GET /events`.

use axum::extract::State;
use axum::http::StatusCode;
use swarm_types::Timestamp;
use tokio::sync::broadcast::{self, error::RecvError};

use super::{Event, Events};
use crate::api::{Api, Shared};
use crate::http::ApiError;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::http::stream::{self, Sender};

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

pub(crate) async fn events(State(api): Shared, query: Query) -> Outcome {
    let filters = query.filters(KEYS)?;
    // Elsewhere 0 means that there is no such limit; here it asks for all that is kept.
    let since = match query.text("since") {
        "0" => Some(Timestamp(0)),
        _ => query.moment("since")?,
    };
    let until = query.moment("until")?;
    let shared = api.is_admin().then(|| api.events.subscribe(since));
    if shared.is_none() && until.is_some_and(|it| it <= Timestamp::now()) {
        let text = "permission denied: past events are for admins; use `swarm events --since`";
        return Err(ApiError::new(StatusCode::FORBIDDEN, text));
    }
    if shared.is_none() {
        // Fails for a user who was removed.
        api.client.info().await?;
    }
    Ok(stream::answer("application/json", |sender| async move {
        let is_meant =
            |event: &Event| event.matches(&filters) && until.is_none_or(|it| event.at <= it);
        let (past, live) = shared.unzip();
        for event in past.iter().flatten().filter(|event| is_meant(event)) {
            if !sender.send_json(&event.to_json()).await {
                return;
            }
        }
        let forwarding = async {
            match live {
                Some(live) => forward(live, is_meant, || api.is_admin(), &sender).await,
                None => forward_visible(&api, is_meant, &sender).await,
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
async fn forward_visible(api: &Api, is_meant: impl Fn(&Event) -> bool, sender: &Sender) {
    let own = Events::default();
    let (_, live) = own.subscribe(None);
    tokio::select! {
        () = own.follow(&api.client) => {}
        () = forward(live, is_meant, || true, sender) => {}
    }
}

/// Sends events until the caller is gone or has lost its right.
async fn forward(
    mut live: broadcast::Receiver<Event>,
    is_meant: impl Fn(&Event) -> bool,
    is_allowed: impl Fn() -> bool,
    sender: &Sender,
) {
    loop {
        match live.recv().await {
            Ok(event) if is_meant(&event) => {
                if !is_allowed() || !sender.send_json(&event.to_json()).await {
                    return;
                }
            }
            Ok(_) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}
