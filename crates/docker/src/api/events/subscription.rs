//! Answers `GET /events`.

use axum::extract::Extension;
use swarm_client::LocalEvents;
use swarm_types::Timestamp;
use tokio::sync::broadcast::{self, error::RecvError};

use super::{Event, Events};
use crate::api::{Api, Shared};
use crate::http::ApiError;
use crate::http::path::Version;
use crate::http::query::Query;
use crate::http::reply::Outcome;
use crate::http::stream::{self, Sender};
use crate::schema::event::Message;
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

pub(crate) async fn events(Extension(api): Shared, query: Query, version: Version) -> Outcome {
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
        let since = query.text("since");
        let until = query.text("until");
        let text = format!("`since` time ({since}) cannot be after `until` time ({until})");
        return Err(ApiError::invalid(text));
    }
    let shared = api.is_admin().then(|| api.events.subscribe(since));
    let (past, local) = api.client.local_events(since, until).await?;
    let (mut all, cluster) = shared.map_or((Vec::new(), None), |(past, live)| (past, Some(live)));
    all.extend(past.into_iter().map(Event::from));
    all.sort_by_key(|event| event.at);
    let kind = if version.0 < 52 { "application/json" } else { "application/jsonl" };
    Ok(stream::answer(kind, |sender| async move {
        let view = |event: Event| {
            let is_meant = event.matches(&filters) && until.is_none_or(|it| event.at <= it);
            is_meant.then(|| event.into_message(version))
        };
        for event in all {
            if !send(view(event), &sender).await {
                return;
            }
        }
        let forwarding = async {
            match cluster {
                Some(cluster) => forward(local, cluster, view, || api.is_admin(), &sender).await,
                None => forward_visible(&api, local, view, &sender).await,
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

/// Also follows the cluster with the caller's own client.
async fn forward_visible(
    api: &Api,
    local: LocalEvents,
    view: impl Fn(Event) -> Option<Message>,
    sender: &Sender,
) {
    let own = Events::default();
    let (_, cluster) = own.subscribe(None);
    let following = async {
        own.follow(&api.client).await;
        // The events of the node go on without those of the cluster.
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = following => {}
        () = forward(local, cluster, view, || true, sender) => {}
    }
}

/// Sends the events that `view` selects, until the caller is gone or has lost its right.
async fn forward(
    mut local: LocalEvents,
    mut cluster: broadcast::Receiver<Event>,
    view: impl Fn(Event) -> Option<Message>,
    is_allowed: impl Fn() -> bool,
    sender: &Sender,
) {
    loop {
        let events: Vec<Event> = tokio::select! {
            // The removals of a prune come before its own event.
            biased;
            events = local.next() => match events {
                Ok(Some(events)) => events.into_iter().map(Event::from).collect(),
                Ok(None) | Err(_) => return,
            },
            event = cluster.recv() => match event {
                Ok(event) => vec![event],
                Err(RecvError::Lagged(_)) => continue,
                Err(RecvError::Closed) => return,
            },
        };
        for event in events {
            if !is_allowed() || !send(view(event), sender).await {
                return;
            }
        }
    }
}

/// Returns false if the caller is gone.
async fn send(message: Option<Message>, sender: &Sender) -> bool {
    match message {
        Some(message) => sender.send_json(&message).await,
        None => true,
    }
}
