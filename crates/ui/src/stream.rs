//! Server-sent events: the changes of the page.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swarm_http::stream::Sender;
use tokio::time::sleep;

use crate::follow::{Rendered, Updates};

/// Interval of keep-alive events to the browser.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// An event. Markup has no newlines, so it is one line.
pub(crate) fn event(kind: Option<&str>, data: &str) -> Bytes {
    let kind = kind.map(|kind| format!("event: {kind}\n")).unwrap_or_default();
    Bytes::from(format!("{kind}data: {data}\n\n"))
}

/// Sends what changed since the version that the browser has, until the browser is gone.
pub(crate) async fn changes(
    mut version: u64,
    first: Arc<Rendered>,
    mut updates: Updates,
    sender: &Sender,
) {
    let mut rendered = first;
    loop {
        if rendered.page.version != version {
            let html = rendered.page.since(version);
            version = rendered.page.version;
            let event = format!("id: {version}\ndata: {}\n\n", html.as_str());
            if !sender.send(Bytes::from(event)).await {
                return;
            }
        }
        let newer = updates.wait_for(|it| it.as_ref().is_some_and(|it| it.page.version != version));
        match newer.await.as_deref() {
            Ok(Some(newer)) => rendered = newer.clone(),
            _ => return,
        }
    }
}

/// Sends keep-alive events to the browser. Returns when the session has ended.
pub(crate) async fn ticks(sender: &Sender, lasts: impl Fn() -> bool) {
    while lasts() && sender.send(event(Some("tick"), "")).await {
        sleep(KEEP_ALIVE_INTERVAL).await;
    }
}
