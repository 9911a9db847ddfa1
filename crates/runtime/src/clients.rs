//! Counts the clients that are attached to each container.

use std::collections::BTreeMap;

use tokio::sync::watch;

/// The containers with attached clients, and how many clients each has.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clients(pub(crate) watch::Sender<BTreeMap<String, usize>>);

impl Clients {
    pub(crate) fn enter(&self, id: &str) -> Client {
        self.0.send_modify(|all| *all.entry(id.to_owned()).or_default() += 1);
        Client { clients: self.clone(), id: id.to_owned() }
    }
}

/// One attached client.
pub(crate) struct Client {
    clients: Clients,
    id: String,
}

impl Drop for Client {
    fn drop(&mut self) {
        self.clients.0.send_modify(|all| {
            if let Some(count) = all.get_mut(&self.id) {
                *count -= 1;
                if *count == 0 {
                    all.remove(&self.id);
                }
            }
        });
    }
}
