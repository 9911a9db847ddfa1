//! `swarm port-forward [--address IP] SERVICE|TASK [[LOCAL:]PORT]`
//!
//! Listens on this machine, and passes each connection to a port of a task. Runs until it is
//! interrupted, or the user's access ends. The task is looked up for each connection, so the command
//! outlasts an update.

use std::net::IpAddr;
use std::pin::pin;

use anyhow::Context;
use swarm_client::{Client, ClientError, ExecInput, ExecOutput};
use swarm_types::Task;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::{folder, task};
use crate::output::Printer;

/// Maximum number of open connections. Each counts as a command on the task's node.
const MAX_CONNECTIONS: usize = 32;
/// Bytes that are sent at a time.
const PIECE: usize = 32 << 10;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  swarm port-forward shop_db 5432\n  swarm port-forward shop_web.2 8080:80"
)]
pub(crate) struct PortForward {
    /// Address of this machine to listen on
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    address: IpAddr,
    /// Service, or task by id or SERVICE.SLOT
    #[arg(value_name = "SERVICE|TASK")]
    target: String,
    /// TCP port of the task, and the local port if it differs; 0 takes a free one [default: the only
    /// port that the image exposes]
    #[arg(value_name = "[LOCAL:]PORT", value_parser = ports)]
    ports: Option<(u16, u16)>,
}

pub(crate) async fn run(
    args: PortForward,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let target = folder::full_name(&args.target, client).await?;
    let task = running(&target, client).await?;
    let exposed = task.image_metadata().map(|image| image.ports.as_slice());
    let (local, port) = match (args.ports, exposed) {
        (Some(ports), _) => ports,
        (None, Some(&[port])) => (port, port),
        (None, _) => anyhow::bail!(
            "cannot choose a port: the image of {target} does not expose exactly one; name the port"
        ),
    };
    let listener = TcpListener::bind((args.address, local)).await;
    let listener = listener
        .with_context(|| format!("cannot listen on port {local}; name another, as in 0:{port}"))?;
    out.line(format_args!("Forwarding {} to {target}:{port}", listener.local_addr()?))?;
    let mut connections = JoinSet::new();
    let mut access_ended = pin!(client.access_ended());
    loop {
        tokio::select! {
            refusal = &mut access_ended => return Err(refusal).context("stopped forwarding"),
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => {
                let (stream, _) = accepted.context("accept a connection")?;
                let target = target.clone();
                let client = client.clone();
                connections.spawn(async move { forward(stream, &target, port, &client).await });
            }
            Some(ended) = connections.join_next() => if let Err(error) = ended? {
                if error.downcast_ref().is_some_and(ClientError::is_denied) {
                    return Err(error);
                }
                out.warn(format_args!("{error:#}"));
            }
        }
    }
}

async fn running(target: &str, client: &Client) -> anyhow::Result<Task> {
    let task = task::first_running(target, client).await?;
    super::exec::can_take(&task).map(|()| task)
}

async fn forward(
    stream: TcpStream,
    target: &str,
    port: u16,
    client: &Client,
) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let (mut output, sender) =
        client.connect_to_port(running(target, client).await?.id, port).await?;
    let (mut reader, mut writer) = stream.into_split();
    let upload = async move {
        let mut piece = vec![0; PIECE];
        while let Ok(len @ 1..) = reader.read(&mut piece).await
            && sender.send(ExecInput::Data(piece[..len].to_vec())).await
        {}
        // Closes one direction. The task may still answer.
        drop(sender);
        std::future::pending().await
    };
    let download = async {
        while let Some(part) = output.next().await? {
            if let ExecOutput::Stdout(bytes) = part
                && writer.write_all(&bytes).await.is_err()
            {
                break;
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = download => ended,
        ended = upload => ended,
    }
}

fn ports(text: &str) -> Result<(u16, u16), &'static str> {
    let (local, port) = text.split_once(':').unwrap_or((text, text));
    let both = local.parse().ok().zip(port.parse().ok().filter(|port| *port != 0));
    both.ok_or("expected PORT or LOCAL:PORT, such as 8080:80")
}
