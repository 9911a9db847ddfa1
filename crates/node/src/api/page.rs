//! Serves the web page while the node runs a manager. A port that is taken does not stop the manager.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use swarm_manager::ManagerHandle;
use tokio::net::TcpListener;
use tokio::time::sleep;

use super::Api;
use crate::Options;
use crate::node_config::NodeConfig;
use crate::options::{PAGE_PORT, PageAddr};

/// Pause before a port that was taken is tried again.
const RETRY: Duration = Duration::from_secs(5);
/// What to do about a port that cannot be opened.
pub(crate) const FIX: &str =
    "free the port, or set `page_addr` in daemon.toml to another IP:PORT or to \"none\"";

/// Follows the node's role until the daemon stops.
pub(super) fn serve(api: Api) {
    api.daemon.clone().keep("web page", move || follow(api.clone()));
}

/// The address of the page's port; `None` if the page is off.
pub(super) fn address(options: &Options, config: &NodeConfig) -> Option<SocketAddr> {
    match options.page_addr {
        PageAddr::Default => Some(SocketAddr::new(config.listened(options).ip(), PAGE_PORT)),
        PageAddr::At(address) => Some(address),
        PageAddr::Off => None,
    }
}

/// The hosts under which a browser may reach the page, the best one first.
pub(super) fn hosts(manager: &ManagerHandle, config: &NodeConfig, own: IpAddr) -> Vec<String> {
    let name = manager.raft().snapshot().cluster().and_then(|it| it.spec.https.ui_host());
    let addresses = [manager.public_addr(), advertised(config), Some(own)].into_iter().flatten();
    let addresses = addresses.filter(|it| !it.is_unspecified());
    let name = name.map(|it| it.as_str().to_owned());
    name.into_iter().chain(addresses.map(|it| it.to_string())).collect()
}

fn advertised(config: &NodeConfig) -> Option<IpAddr> {
    config.part.advertise().map(|it| it.ip())
}

async fn follow(api: Api) {
    let mut view = api.view.clone();
    loop {
        let running = view
            .borrow_and_update()
            .as_ref()
            .and_then(|view| Some((view.manager()?.clone(), view.member.as_ref()?.config.clone())));
        if let Some((manager, config)) = running {
            let stopping = manager.stopping();
            stopping.run_until_cancelled(serve_manager(&api, manager, &config)).await;
            api.daemon.page_port_error.send_replace(None);
        }
        if view.changed().await.is_err() {
            return;
        }
    }
}

async fn serve_manager(api: &Api, manager: ManagerHandle, config: &NodeConfig) {
    let Some(address) = address(&api.daemon.options, config) else { return };
    let listener = listen(api, address).await;
    let own = api.clone();
    swarm_ui::serve(swarm_ui::Options {
        listener,
        manager,
        advertised: advertised(config),
        connect: Box::new(move |caller, address| own.client_for(caller, address)),
        tracker: api.daemon.tracker.clone(),
    })
    .await;
}

/// Waits until the port is free. Keeps a failure for `swarm doctor` and `swarm ui`.
async fn listen(api: &Api, address: SocketAddr) -> TcpListener {
    let errors = &api.daemon.page_port_error;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                errors.send_replace(None);
                return listener;
            }
            Err(error) => {
                let problem = format!("cannot open the port of the web page: {address}: {error}");
                if errors.send_replace(Some(problem.clone())).is_none() {
                    tracing::warn!("{problem}; {FIX}");
                }
            }
        }
        sleep(RETRY).await;
    }
}
