//! `Exec` with a port: connects the call to a TCP port on the loopback of a task.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use swarm_proto::v1;
use swarm_runtime::Runtime;
use swarm_types::TaskId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::watch;
use tonic::{Status, Streaming};
use v1::exec_request::Part as RequestPart;
use v1::exec_response::Part as ResponsePart;

use super::exec::{grown, send};
use super::{Callers, Sender, refused};

/// How long the task may take to accept the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes in one answer.
const PIECE: usize = 32 << 10;

/// Passes bytes in both directions until the task closes the connection or the caller goes away.
pub(super) async fn run(
    runtime: &Runtime,
    task: TaskId,
    port: u32,
    requests: Streaming<v1::ExecRequest>,
    sender: Sender<v1::ExecResponse>,
    callers: Callers,
) -> Result<(), Status> {
    let port = u16::try_from(port)
        .map_err(|_| Status::invalid_argument("the port is too high: the maximum is 65535"))?;
    let network = network_of(runtime, task).await?;
    let stream = connect(network, port).await.map_err(|error| {
        Status::failed_precondition(format!(
            "cannot connect to port {port} of the task: {error}; the task must listen on localhost \
             or on all addresses"
        ))
    })?;
    let (reader, writer) = stream.into_split();
    let (done, count) = watch::channel(0);
    tokio::select! {
        () = download(reader, (callers == Callers::Managers).then_some(count), &sender) => Ok(()),
        broken = upload(requests, writer, done) => broken,
    }
}

/// The network namespace of the task's first process.
async fn network_of(runtime: &Runtime, task: TaskId) -> Result<File, Status> {
    let pid = async || match runtime.status(task.as_str()).await.map_err(|it| refused(&it))? {
        swarm_runtime::Status::Running { pid, .. } => Ok(pid),
        _ => Err(Status::failed_precondition(format!("task {task} is not running"))),
    };
    let first = pid().await?;
    let network = File::open(format!("/proc/{first}/ns/net"));
    // A host process could have reused the pid before the file was opened.
    match (network, pid().await?) {
        (Ok(network), second) if second == first => Ok(network),
        _ => Err(Status::failed_precondition(format!("task {task} has stopped"))),
    }
}

/// Connects from a thread that ends afterwards, so that no other work runs in the namespace.
async fn connect(network: File, port: u16) -> io::Result<TcpStream> {
    let (sender, connected) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || {
        let to =
            |address: SocketAddr| std::net::TcpStream::connect_timeout(&address, CONNECT_TIMEOUT);
        let stream = swarm_net::netns::enter(&network).and_then(|()| {
            to((Ipv4Addr::LOCALHOST, port).into())
                .or_else(|error| to((Ipv6Addr::LOCALHOST, port).into()).map_err(|_| error))
        });
        let _ = sender.send(stream);
    })?;
    let stream = connected.await.map_err(io::Error::other)??;
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    TcpStream::from_std(stream)
}

/// Sends the task's bytes, and to a manager the number of requests that were carried out.
async fn download(
    mut reader: OwnedReadHalf,
    mut done: Option<watch::Receiver<u64>>,
    sender: &Sender<v1::ExecResponse>,
) {
    let mut piece = vec![0; PIECE];
    loop {
        let part = tokio::select! {
            read = reader.read(&mut piece) => match read {
                Ok(len @ 1..) => ResponsePart::Stdout(piece[..len].to_vec()),
                _ => return,
            },
            Some(done) = grown(&mut done) => ResponsePart::Done(done),
        };
        send(sender, part).await;
    }
}

/// Writes the caller's bytes. Resolves only with an error.
async fn upload(
    mut requests: Streaming<v1::ExecRequest>,
    mut writer: OwnedWriteHalf,
    done: watch::Sender<u64>,
) -> Result<(), Status> {
    while let Some(request) = requests.message().await? {
        let Some(RequestPart::Input(bytes)) = request.part else {
            return Err(Status::invalid_argument("a connection to a port takes only input"));
        };
        // After a failed write, the reading side reports the end of the connection.
        let _ = writer.write_all(&bytes).await;
        done.send_modify(|done| *done += 1);
    }
    drop(writer);
    std::future::pending().await
}
