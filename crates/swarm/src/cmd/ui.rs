//! `swarm ui [--listen IP:PORT] [--no-browser]`
//!
//! Prints an address of the manager's web page, which works once, and opens it in the browser of a
//! desktop. Over SSH, it prints the command that makes the page reachable from the user's machine.
//! With a remote node, this process serves the page, with the rights of its user and until these end.

use std::env;
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use swarm_client::{Client, OpenPage};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::output::Printer;

/// How long the page may take to accept a connection of this host.
const CONNECT: Duration = Duration::from_secs(2);
const IS_MACOS: bool = cfg!(target_os = "macos");

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  swarm ui\n  swarm ui --listen 10.0.0.1:2378")]
pub(crate) struct Ui {
    /// Address of this host that serves the page, without encryption [default: 127.0.0.1:2378,
    /// which only users of this host reach]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// Print the address only
    #[arg(long)]
    no_browser: bool,
}

pub(crate) async fn run(args: Ui, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    if !client.is_remote() {
        let page = client.open_page(args.listen).await?;
        return announce(&args, &page, client, out).await;
    }
    let ui = swarm_ui::Ui::new(client.clone(), TaskTracker::new(), CancellationToken::new());
    let (listen, url) = ui.open(args.listen).await?;
    announce(&args, &OpenPage { listen: listen.to_string(), url }, client, out).await?;
    out.note("This command serves the page: end it with Ctrl-C.");
    tokio::select! {
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
        refusal = client.access_ended() => Err(refusal).context("stopped serving the page"),
    }
}

async fn announce(
    args: &Ui,
    page: &OpenPage,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let url = String::from_utf8_lossy(page.url.expose()).into_owned();
    out.line(&url)?;
    let listen: SocketAddr = page.listen.parse()?;
    let session = env::var("SSH_CONNECTION").ok();
    if !matches!(timeout(CONNECT, TcpStream::connect(listen)).await, Ok(Ok(_))) {
        let host = client.info().await?.host();
        out.warn(format_args!(
            "{listen} is not reachable from here, because the daemon has a network of its own: try \
             `swarm ui --listen {host}:{}`",
            listen.port()
        ));
    } else if let Some(forward) = session.as_deref().and_then(|it| forward(it, listen)) {
        out.note(format_args!("Run this on your own machine, and open the address there:"));
        out.note(format_args!("  {forward}"));
    } else if !args.no_browser && session.is_none() && has_desktop() {
        browse(&url);
    }
    if !listen.ip().is_loopback() {
        out.warn("the page is not encrypted: use this address only in a network that you trust");
    }
    Ok(())
}

/// The `ssh` command that forwards `listen` to the user's machine. `session` is the value of
/// `SSH_CONNECTION`: addresses and ports of client and server. `None` if the port needs no forwarding.
fn forward(session: &str, listen: SocketAddr) -> Option<String> {
    let server = session.split(' ').nth(2).filter(|_| listen.ip().is_loopback())?;
    Some(format!("ssh -N -L {}:{listen} {server}", listen.port()))
}

/// Browsers refuse to run as root.
fn has_desktop() -> bool {
    let has_display = ["WAYLAND_DISPLAY", "DISPLAY"].iter().any(|name| env::var_os(name).is_some());
    (IS_MACOS || has_display)
        && std::io::stdout().is_terminal()
        && !rustix::process::geteuid().is_root()
}

/// Without a browser, the printed address is enough.
fn browse(url: &str) {
    let mut command = Command::new(if IS_MACOS { "open" } else { "xdg-open" });
    command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let _ = command.spawn();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_over_ssh_gets_a_forward() {
        let session = "192.0.2.9 50000 192.0.2.1 22";
        let forward = |listen: &str| forward(session, listen.parse().unwrap());

        let expected = "ssh -N -L 2378:127.0.0.1:2378 192.0.2.1";
        assert_eq!(forward("127.0.0.1:2378").as_deref(), Some(expected));
        assert_eq!(forward("192.0.2.1:2378"), None);
    }
}
