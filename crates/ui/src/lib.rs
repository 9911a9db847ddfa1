//! The web page, which every manager serves over HTTPS.
//!
//! [`server`] accepts connections, and [`router`] has the table of addresses. A handler gets a
//! [`Visitor`], whose client acts as the logged-in user. So the node authorizes and filters each call, and
//! this crate decides no rights. [`session`] and [`csrf`] authenticate requests.
//!
//! The server renders everything. [`view`] makes the pages, [`live`] sends their changes, [`logs`] has
//! the log viewer, and [`actions`] the changes that users can make.

#![warn(missing_docs)]

mod actions;
mod address;
mod assets;
mod certificate;
mod cluster;
mod csrf;
mod feed;
mod limits;
mod live;
mod login;
mod logs;
mod response;
mod router;
mod server;
mod session;
mod stream;
mod view;

use swarm_access::Caller;
use swarm_client::Client;
use swarm_types::Rights;

pub use server::{Connect, Options, serve};

/// The user of a browser that is logged in.
#[derive(Clone, Debug)]
pub(crate) struct Visitor {
    /// Its calls are those of the user.
    pub(crate) client: Client,
    /// For people.
    pub(crate) name: String,
    /// As they were when the request began.
    pub(crate) rights: Rights,
}

impl Visitor {
    fn new(caller: &Caller, client: Client) -> Self {
        let name = if caller.name.is_empty() { caller.to_string() } else { caller.name.clone() };
        Self { client, name, rights: caller.rights.clone() }
    }

    /// A visitor whose calls fail. Needs a runtime.
    #[cfg(test)]
    pub(crate) fn with(rights: Rights) -> Self {
        Self { client: Client::unix("/nowhere".as_ref()), name: "ann".to_owned(), rights }
    }
}
