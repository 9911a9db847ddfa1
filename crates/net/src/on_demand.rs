//! Opens the network of a host when something needs it.

use std::sync::Arc;

use ipnetwork::Ipv4Network;
use tokio::sync::Mutex;

use crate::{Net, NetError, Options};

/// The network of this host, opened by its first use. Clones are the same one.
#[derive(Clone, Debug)]
pub struct NetOnDemand(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    options: Options,
    opened: Option<Net>,
}

impl NetOnDemand {
    /// Opens nothing yet.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self(Arc::new(Mutex::new(State { options, opened: None })))
    }

    /// Opens the network if necessary.
    ///
    /// # Errors
    ///
    /// Those of [`Net::open`].
    pub async fn get(&self) -> Result<Net, NetError> {
        let mut state = self.0.lock().await;
        if let Some(net) = &state.opened {
            return Ok(net.clone());
        }
        let net = Net::open(state.options.clone()).await?;
        Ok(state.opened.insert(net).clone())
    }

    /// The name of the gateway bridge, and the host's address on it if the network is open.
    pub async fn bridge(&self) -> (String, Option<Ipv4Network>) {
        let state = self.0.lock().await;
        let gateway = |net: &Net| Ipv4Network::new(net.gateway(), net.subnet().prefix()).ok();
        (state.options.bridge.clone(), state.opened.as_ref().and_then(gateway))
    }

    /// Returns [`Options::is_isolated`].
    pub async fn is_isolated(&self) -> bool {
        self.0.lock().await.options.is_isolated
    }

    /// Sets [`Options::is_isolated`]. It applies to running containers too.
    ///
    /// # Errors
    ///
    /// An error of the kernel; call again.
    pub async fn set_isolated(&self, is_isolated: bool) -> Result<(), NetError> {
        let mut state = self.0.lock().await;
        state.options.is_isolated = is_isolated;
        match state.opened.clone() {
            Some(net) => net.set_isolated(is_isolated).await,
            None => Ok(()),
        }
    }

    /// Sets the port as [`Net::set_manager_port`] does. If the network of the host is not open yet, it is
    /// opened with this port later.
    ///
    /// # Errors
    ///
    /// Those of [`Net::set_manager_port`].
    pub async fn set_manager_port(&self, port: u16) -> Result<(), NetError> {
        let mut state = self.0.lock().await;
        state.options.manager_port = port;
        match state.opened.clone() {
            Some(net) => net.set_manager_port(port).await,
            None => Ok(()),
        }
    }
}
