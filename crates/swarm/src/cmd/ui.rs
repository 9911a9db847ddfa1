//! `swarm ui [--print | --logout]`
//!
//! Prints a link that logs a browser in to the web page as the caller, and opens it on a desktop.

use std::env;
use std::io::IsTerminal;
use std::process::{Command, Stdio};
use std::time::Duration;

use swarm_client::{Client, PageLink};
use swarm_types::route::HostName;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::output::Printer;

/// How long one address of the page may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const IS_MACOS: bool = cfg!(target_os = "macos");

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  swarm ui\n  swarm ui --print\n  swarm -H ssh://manager1 ui")]
pub(crate) struct Ui {
    /// Print the link and open no browser, such as for a phone
    #[arg(long)]
    print: bool,
    /// Log out all of your browsers. On a manager's socket: all that logged in through a socket
    #[arg(long, conflicts_with = "print")]
    logout: bool,
}

pub(crate) async fn run(args: Ui, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    if args.logout {
        let ended = client.end_page_sessions().await?;
        out.line(format_args!("Sessions ended: {ended}"))?;
        return Ok(());
    }
    let link = client.open_page().await?;
    let reachable = first_reachable(&link).await;
    let host = reachable.or(link.hosts.first()).map_or("localhost", String::as_str);
    let page = origin(host, link.port);
    let token = String::from_utf8_lossy(link.token.expose());
    out.line(format_args!("{page}/login#{token}"))?;
    out.note(
        "The link works once, within 5 minutes. The browser then stays logged in for 30 days.",
    );
    if host.parse::<HostName>().ok().is_none_or(|name| name.is_internal()) {
        out.note(
            "Browsers warn until they trust `swarm ca --https`, or the page has a public name: \
             `swarm update --ui-host NAME`.",
        );
    }
    if reachable.is_none() {
        let port = link.port;
        out.warn(format_args!(
            "{page} is not reachable from here: open {port}/tcp in the manager's firewall, or run `ssh \
             -N -L {port}:localhost:{port} MANAGER` and replace the host in the link with localhost"
        ));
    } else if !args.print && has_desktop() {
        // With `now`, the page logs in without a click.
        browse(&format!("{page}/login?now#{token}"));
    }
    Ok(())
}

async fn first_reachable(link: &PageLink) -> Option<&String> {
    for host in &link.hosts {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect((host.as_str(), link.port)));
        if matches!(connected.await, Ok(Ok(_))) {
            return Some(host);
        }
    }
    None
}

fn origin(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("https://[{host}]:{port}")
    } else {
        format!("https://{host}:{port}")
    }
}

/// Browsers refuse to run as root.
fn has_desktop() -> bool {
    let has_display = ["WAYLAND_DISPLAY", "DISPLAY"].iter().any(|name| env::var_os(name).is_some());
    (IS_MACOS || has_display)
        && env::var_os("SSH_CONNECTION").is_none()
        && std::io::stdout().is_terminal()
        && !rustix::process::geteuid().is_root()
}

/// Without a browser, the printed link is enough.
fn browse(url: &str) {
    let mut command = Command::new(if IS_MACOS { "open" } else { "xdg-open" });
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let _ = command.spawn();
}
