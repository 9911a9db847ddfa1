//! Server-sent events.

use std::time::Duration;

use bytes::Bytes;
use swarm_http::stream::Sender;
use tokio::time::sleep;

/// Interval of keep-alive events to the browser.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// An event. Each line of `data` gets its prefix, so no text can begin another field.
pub(crate) fn event(kind: Option<&str>, data: &str) -> Bytes {
    let kind = kind.map(|kind| format!("event: {kind}\n")).unwrap_or_default();
    let data = data.replace('\r', "").replace('\n', "\ndata: ");
    Bytes::from(format!("{kind}data: {data}\n\n"))
}

/// Sends keep-alive events until the browser is gone.
pub(crate) async fn ticks(sender: &Sender) {
    while sender.send(event(Some("tick"), "")).await {
        sleep(KEEP_ALIVE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_cannot_begin_another_event() {
        assert_eq!(event(None, "a\r\n\nevent: b"), "data: a\ndata: \ndata: event: b\n\n");
    }
}
