//! `Images/Build` and `Images/BuildCache`.

use std::io;
use std::path::PathBuf;

use futures::stream::BoxStream;
use swarm_agent::BuildNetwork;
use swarm_manager::Audit;
use swarm_net::Mode;
use swarm_proto::v1;
use swarm_proto::v1::build_request::Part;
use swarm_proto::v1::build_response::What;
use swarm_runtime::{Build, BuildError, BuildOptions, Platform};
use swarm_types::drill::Breach;
use swarm_types::text::with_causes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;
use tonic::{Response, Status, Streaming};

use crate::LocalNode;
use crate::images::{PIECE_DEADLINE, login, refused};

/// Lines that wait for a slow reader. The build waits when there are more.
const BACKLOG: usize = 256;

pub(crate) type Answers = BoxStream<'static, Result<v1::BuildResponse, Status>>;

/// Receives the context, and starts the build. The audit log only gets this part, because the error of a step
/// may contain build arguments.
pub(crate) async fn build(
    node: &LocalNode,
    mut parts: Streaming<v1::BuildRequest>,
) -> Result<Response<Answers>, Status> {
    let first = timeout(PIECE_DEADLINE, parts.message()).await;
    let first = first.map_err(|_| Status::deadline_exceeded("no options came"))??;
    let Some(Part::Options(wanted)) = first.and_then(|request| request.part) else {
        return Err(Status::invalid_argument("a build begins with its options"));
    };
    Audit::local("BuildImage", &wanted.tags.join(", "))
        .end(async {
            let context = StreamReader::new(Box::pin(parts.map(chunk)));
            let mode = match wanted.network.as_str() {
                "host" => None,
                "none" => Some(Mode::None),
                _ => Some(Mode::Gateway),
            };
            if mode.is_none() && node.containers.networks().is_isolated().await {
                let breach = Breach::HostAccess("network host".to_owned());
                return Err(Status::invalid_argument(breach.to_string()));
            }
            let build = node.runtime.prepare_build(options(wanted)?, context).await;
            Ok(start(node, build.map_err(|error| failure(&error))?, mode))
        })
        .await
}

pub(crate) async fn cache(
    node: &LocalNode,
    request: v1::BuildCacheRequest,
) -> Result<Response<v1::BuildCacheResponse>, Status> {
    let answer = |freed_bytes| v1::BuildCacheResponse {
        size_bytes: node.runtime.build_cache_size(),
        freed_bytes,
        platform: Platform::here().to_string(),
    };
    if !request.prune {
        return Ok(Response::new(answer(0)));
    }
    let prune = async { node.runtime.prune_builds().await.map(answer).map_err(|it| refused(&it)) };
    Audit::local("PruneBuilds", "").end(prune).await
}

/// The build has a task of its own, which also cleans up after the caller has left. Without a `mode`, its
/// steps use the network of the host.
fn start(node: &LocalNode, build: Build, mode: Option<Mode>) -> Answers {
    let ((lines, output), (end, ended)) = (mpsc::channel(BACKLOG), oneshot::channel());
    let (stopping, stopped) = (node.stopping.clone(), || Status::aborted("the daemon stops"));
    let network = mode.map(|mode| (node.containers.networks().for_build(), mode));
    node.tracker.spawn(async move {
        // Not cancelled: an attachment that goes on in its thread could end after the removal.
        let netns = attach(network.as_ref()).await;
        let run = async {
            let netns = netns?;
            build.run(netns.as_deref(), &lines).await.map_err(|error| failure(&error))
        };
        let built = tokio::select! {
            built = run => built,
            () = lines.closed() => Err(Status::cancelled("the caller has left")),
            () = stopping.cancelled() => Err(stopped()),
        };
        build.finish().await;
        let _ = end.send(built.map(What::Digest));
        drop(lines);
        if let Some((network, _)) = network {
            network.detach().await;
        }
    });
    let last = futures::stream::once(async move { ended.await.unwrap_or_else(|_| Err(stopped())) });
    let all = ReceiverStream::new(output).map(|line| Ok(What::Output(line))).chain(last);
    Box::pin(all.map(|what| what.map(|what| v1::BuildResponse { what: Some(what) })))
}

async fn attach(network: Option<&(BuildNetwork, Mode)>) -> Result<Option<PathBuf>, Status> {
    let Some((network, mode)) = network else { return Ok(None) };
    network.attach(*mode).await.map(Some).map_err(|error| {
        let cause = with_causes(&error);
        Status::failed_precondition(format!(
            "cannot connect the build: {cause}; --network host needs no connection"
        ))
    })
}

fn options(wanted: v1::BuildOptions) -> Result<BuildOptions, Status> {
    let logins = wanted.logins.iter().map(|(host, auth)| Ok((host.clone(), login(Some(auth))?)));
    Ok(BuildOptions {
        logins: logins.collect::<Result<_, Status>>()?,
        tags: wanted.tags,
        dockerfile: wanted.dockerfile,
        dockerfile_text: wanted.dockerfile_text,
        args: wanted.args,
        labels: wanted.labels,
        target: wanted.target,
        no_cache: wanted.no_cache,
        pull: wanted.pull,
        network: wanted.network,
        extra_hosts: wanted.extra_hosts,
        platform: wanted.platform,
        limits: wanted.limits,
    })
}

fn chunk(request: Result<v1::BuildRequest, Status>) -> io::Result<io::Cursor<Vec<u8>>> {
    match request.map_err(io::Error::other)?.part {
        Some(Part::Chunk(bytes)) => Ok(io::Cursor::new(bytes)),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "options came twice")),
    }
}

fn failure(error: &BuildError) -> Status {
    match error {
        BuildError::Runtime(error) => refused(error),
        BuildError::Invalid(why) => Status::invalid_argument(why),
        _ => Status::failed_precondition(with_causes(error)),
    }
}
