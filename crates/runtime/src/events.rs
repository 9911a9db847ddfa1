//! The events of a node: changes of its containers, images, volumes and local networks.
//!
//! The code that makes a change publishes its event, before the call that asked for it returns.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use swarm_types::Timestamp;
use tokio::sync::broadcast;

use crate::reference::{self, repository};

/// Past events that are kept, as in Docker.
const MAX_HISTORY: usize = 256;
/// Events that a subscriber may lag behind.
const IN_FLIGHT: usize = 1024;

/// A change, in the words of Docker's events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// Such as `image`.
    pub kind: &'static str,
    /// Such as `pull`.
    pub action: String,
    /// Id or name of the object.
    pub id: String,
    /// Further facts, such as `name`.
    pub attributes: BTreeMap<String, String>,
    /// Readers of this stack may see the event. Only admins see an event without one.
    pub stack: Option<String>,
    /// When it happened.
    pub at: Timestamp,
}

impl Event {
    /// An event of this moment, for admins.
    #[must_use]
    pub fn new(kind: &'static str, action: &str, id: String) -> Self {
        let action = action.to_owned();
        let attributes = BTreeMap::new();
        Self { kind, action, id, attributes, stack: None, at: Timestamp::now() }
    }

    /// Adds an attribute.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl fmt::Display) -> Self {
        self.attributes.insert(key.to_owned(), value.to_string());
        self
    }
}

/// The recent events, and a channel for subscribers. Clones share the same stream.
#[derive(Clone)]
pub struct Events {
    history: Arc<Mutex<VecDeque<Event>>>,
    sender: broadcast::Sender<Event>,
}

impl Default for Events {
    fn default() -> Self {
        Self { history: Arc::default(), sender: broadcast::Sender::new(IN_FLIGHT) }
    }
}

impl Events {
    /// Never waits for a subscriber.
    pub fn publish(&self, event: Event) {
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        if history.len() >= MAX_HISTORY {
            history.pop_front();
        }
        history.push_back(event.clone());
        // An error means that there is no subscriber.
        let _ = self.sender.send(event);
    }

    /// The past events from `since` on, and those that follow them without a gap.
    #[must_use]
    pub fn subscribe(&self, since: Option<Timestamp>) -> (Vec<Event>, broadcast::Receiver<Event>) {
        let history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let past = history.iter().filter(|event| since.is_some_and(|since| event.at >= since));
        (past.cloned().collect(), self.sender.subscribe())
    }

    pub(crate) fn volume(&self, action: &str, name: &str) {
        self.publish(Event::new("volume", action, name.to_owned()).with("driver", "local"));
    }

    /// A pull or push of the image with this full name.
    pub(crate) fn transfer(&self, action: &str, name: &str, labels: &BTreeMap<String, String>) {
        let id = short(name);
        let event = Event { attributes: labels.clone(), ..Event::new("image", action, id.clone()) };
        self.publish(event.with("name", repository(&id)));
    }

    /// `name` is the full name that the image has got, if any.
    pub(crate) fn image(
        &self,
        action: &str,
        digest: &str,
        name: Option<&str>,
        labels: &BTreeMap<String, String>,
    ) {
        let event = Event::new("image", action, digest.to_owned());
        let event = Event { attributes: labels.clone(), ..event };
        self.publish(event.with("name", name.map_or_else(|| digest.to_owned(), short)));
    }
}

fn short(name: &str) -> String {
    reference::parse(name).map_or_else(|_| name.to_owned(), |parsed| parsed.to_string())
}

impl fmt::Debug for Events {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Events").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_retains_latest_events() {
        let events = Events::default();

        for at in 0..300 {
            let event = Event::new("volume", "create", at.to_string());
            events.publish(Event { at: Timestamp(at), ..event });
        }

        let past = |since| events.subscribe(Some(Timestamp(since))).0.len();
        assert_eq!([past(0), past(298), past(500)], [256, 2, 0]);
        assert_eq!(events.subscribe(None).0, []);
    }
}
