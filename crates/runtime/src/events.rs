//! Changes of the node's images, volumes and local networks, whichever caller made them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use crate::reference::{self, repository};

/// A change, in the words of Docker's events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// Such as `image`.
    pub kind: &'static str,
    /// Such as `pull`.
    pub action: &'static str,
    /// Id or name of the object.
    pub id: String,
    /// Further facts, such as `name`.
    pub attributes: BTreeMap<String, String>,
}

type Listener = Box<dyn Fn(Event) + Send + Sync>;

/// Passes events to one listener, before the call that caused them returns. Cheap to clone.
#[derive(Clone, Default)]
pub struct Events(Arc<OnceLock<Listener>>);

impl Events {
    /// Sets the listener, which must not block. Only the first call has an effect.
    pub fn listen(&self, listener: impl Fn(Event) + Send + Sync + 'static) {
        self.0.get_or_init(|| Box::new(listener));
    }

    /// Without a listener, the event is dropped.
    pub fn publish(&self, event: Event) {
        if let Some(listener) = self.0.get() {
            listener(event);
        }
    }

    pub(crate) fn volume(&self, action: &'static str, name: &str) {
        let attributes = [("driver".to_owned(), "local".to_owned())].into();
        self.publish(Event { kind: "volume", action, id: name.to_owned(), attributes });
    }

    /// A pull or push of the image with this full name.
    pub(crate) fn transfer(
        &self,
        action: &'static str,
        name: &str,
        labels: &BTreeMap<String, String>,
    ) {
        let (id, mut attributes) = (short(name), labels.clone());
        attributes.insert("name".to_owned(), repository(&id).to_owned());
        self.publish(Event { kind: "image", action, id, attributes });
    }

    /// `name` is the full name that the image has got, if any.
    pub(crate) fn image(
        &self,
        action: &'static str,
        digest: &str,
        name: Option<&str>,
        labels: &BTreeMap<String, String>,
    ) {
        let mut attributes = labels.clone();
        attributes.insert("name".to_owned(), name.map_or_else(|| digest.to_owned(), short));
        self.publish(Event { kind: "image", action, id: digest.to_owned(), attributes });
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
