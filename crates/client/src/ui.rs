//! Logins to the web page.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_proto::{field, v1};
use swarm_types::Sensitive;

use crate::remote::host_of;
use crate::{Client, ClientError};

/// How long the manager may take to store a change of the sessions.
const DEADLINE: Duration = Duration::from_secs(25);

/// The parts of a link that logs a browser in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PageLink {
    /// Host names and IP addresses under which a browser may reach the page, the best one first.
    pub hosts: Vec<String>,
    /// The port of the page.
    pub port: u16,
    /// Works once, within five minutes.
    pub token: Sensitive,
}

impl Client {
    /// Asks for a link that logs a browser in as the caller.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node serves no page, if the caller is a container or a CI job, and
    /// without a leader.
    pub fn open_page(&self) -> BoxFuture<'_, Result<PageLink, ClientError>> {
        Box::pin(async move {
            // Not called again when the answer is lost: each call makes another link.
            let request = v1::OpenPageRequest {};
            let answer = self.call_once(self.local().open_page(request), DEADLINE).await?;
            let token = field::part(answer.token, "token").map_err(|it| self.unreadable(it))?;
            let mut hosts = answer.hosts;
            // Behind NAT, only the host that this client dials may be reachable.
            let dialed = self.dialed().map(|it| host_of(&it).to_owned());
            hosts.extend(dialed.or_else(|| self.remote_host.clone()));
            Ok(PageLink { hosts, port: u16::try_from(answer.port).unwrap_or_default(), token })
        })
    }

    /// Logs all browsers of the caller out. Returns the number of the sessions.
    ///
    /// # Errors
    ///
    /// [`ClientError::Refused`] if the node has no manager, and without a leader.
    pub fn end_page_sessions(&self) -> BoxFuture<'_, Result<u64, ClientError>> {
        Box::pin(async move {
            let request = v1::EndPageSessionsRequest {};
            Ok(self.call_once(self.local().end_page_sessions(request), DEADLINE).await?.ended)
        })
    }
}
