//! `Images/Build`, `Images/ConnectBuilder` and `Images/BuildCache`.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt};
use hyper::HeaderMap;
use hyper::header::HeaderName;
use swarm_access::Caller;
use swarm_proto::v1::build_request::Part;
use swarm_proto::v1::build_response::What;
use swarm_proto::{RefusalCode, v1};
use swarm_runtime::{Exec, ExecConfig, ExecEvent, Permit};
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;
use tonic::{Request, Response, Status, Streaming};

use super::cache::{Cache, private_dir};
use super::grpc::{Scope, Tunnel};
use super::proxy::Proxy;
use super::session::{self, Inputs, Source};
use super::{Builders, buildctl, config, failed};
use crate::images::{PIECE_DEADLINE, login, refused};

/// Lines that wait for a slow reader. The build waits when there are more.
const BACKLOG: usize = 256;
/// A longer line of output is split.
const MAX_LINE_BYTES: usize = 16 << 10;
/// An error travels in a header of the answer.
const MAX_ERROR_CHARS: usize = 1000;
/// How long the build of a deployer waits for the end of other builds.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(1800);

pub(crate) type Answers<T> = BoxStream<'static, Result<T, Status>>;
type Lines = mpsc::Sender<Result<What, Status>>;
type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// Receives a tar if there is one, and starts the build.
pub(crate) async fn build(
    builders: &Builders,
    request: Request<Streaming<v1::BuildRequest>>,
) -> Result<Response<Answers<v1::BuildResponse>>, Status> {
    let is_admin = request.extensions().get::<Arc<Caller>>().is_some_and(|it| it.is_admin());
    let owner = crate::tasks::permits::owner(&request);
    let mut parts = request.into_inner();
    let Some(Part::Options(mut options)) = first(&mut parts).await?.part else {
        return Err(Status::invalid_argument("a build must begin with its options"));
    };
    buildctl::check(&options).map_err(Status::invalid_argument)?;
    let permit = if is_admin {
        // A deployer can write to the cache of its stack, so an admin's image never comes from there.
        options.stack.clear();
        None
    } else {
        let permit = timeout(QUEUE_TIMEOUT, builders.deployer_builds().acquire(&owner)).await;
        Some(permit.map_err(failed("wait for the end of other builds"))?)
    };
    builders.ensure_space().await?;
    let build = Build::new(builders, options, permit);
    let mut chunks = parts.map(chunk).boxed();
    build.receive(&mut chunks).await?;
    Ok(Response::new(build.start(chunks)))
}

/// Connects a client of Docker's API with the builder of the admins.
pub(crate) async fn connect(
    builders: &Builders,
    mut parts: Streaming<v1::BuilderBytes>,
) -> Result<Response<Answers<v1::BuilderBytes>>, Status> {
    let header = |text: &String| {
        let (name, value) = text.split_once(':')?;
        Some((name.parse::<HeaderName>().ok()?, value.parse().ok()?))
    };
    let headers: HeaderMap =
        first(&mut parts).await?.session_headers.iter().filter_map(header).collect();
    let caller = swarm_manager::local_caller().into();
    let proxy = Proxy::new(builders.clone(), builders.acquire("").await?, caller, None);
    let has_failed = Arc::clone(&proxy.has_failed);
    let (tunnel, written) = Tunnel::open();
    let client = tunnel.join(parts.map_ok(|it| it.data).map_err(io::Error::other));
    let served = if headers.is_empty() {
        proxy.serve(client).boxed()
    } else {
        session::serve(proxy, headers, client).boxed()
    };
    let (scope, tasks) = builders.host().scope();
    scope.spawn(Box::pin(
        served.map(|result| tracing::debug!(?result, "a client left the builder")),
    ));
    let answers = written.map(move |data| {
        // The answer owns the tasks, so they end when the caller leaves.
        let _ = &tasks;
        Ok::<_, Status>(v1::BuilderBytes { data, session_headers: Vec::new() })
    });
    // The call's status becomes its outcome in the audit log.
    let failure = futures::stream::once(async move {
        has_failed.load(Ordering::Relaxed).then(|| Err(Status::aborted("a build has failed")))
    });
    Ok(Response::new(answers.chain(failure.filter_map(std::future::ready)).boxed()))
}

pub(crate) async fn cache(
    builders: &Builders,
    request: v1::BuildCacheRequest,
) -> Result<Response<v1::BuildCacheResponse>, Status> {
    let mut answer = v1::BuildCacheResponse::default();
    if request.prune {
        answer.freed_bytes = builders.prune(|_| true).await?;
    }
    answer.size_bytes = builders.sizes().await?;
    Ok(Response::new(answer))
}

async fn first<T: Default>(parts: &mut Streaming<T>) -> Result<T, Status> {
    let first = timeout(PIECE_DEADLINE, parts.message()).await;
    Ok(first
        .map_err(|_| Status::deadline_exceeded("the request has no message"))??
        .unwrap_or_default())
}

fn chunk(request: Result<v1::BuildRequest, Status>) -> io::Result<Bytes> {
    match request.map_err(io::Error::other)?.part {
        Some(Part::Chunk(bytes)) => Ok(bytes.into()),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "options came twice")),
    }
}

/// A build by `buildctl`. Dropping it removes its folder.
struct Build {
    builders: Builders,
    options: v1::BuildOptions,
    caller: Arc<str>,
    /// Names its folder and its socket.
    id: String,
    dir: PathBuf,
    _permit: Option<Permit>,
}

impl Build {
    fn new(builders: &Builders, options: v1::BuildOptions, permit: Option<Permit>) -> Self {
        let id = format!("{:012x}", rand::random::<u64>() >> 16);
        let dir = Cache::new(&builders.host().state_dir, &options.stack).contexts.join(&id);
        let caller = swarm_manager::local_caller().into();
        Self { builders: builders.clone(), options, caller, id, dir, _permit: permit }
    }

    /// The node makes the top folder of the context, so it cannot be a link.
    async fn receive(&self, chunks: &mut Chunks) -> Result<(), Status> {
        let runtime = &self.builders.host().runtime;
        let options = &self.options;
        let own = self.dir.join(buildctl::DOCKERFILE);
        let unwritten = failed("store the build context");
        private_dir(&own).map_err(&unwritten)?;
        let context = self.dir.join(buildctl::CONTEXT);
        if self.has_session() {
            // `buildctl` needs the folder, although the builder never asks for it.
            private_dir(&context).map_err(&unwritten)?;
        } else {
            let mut tar = StreamReader::new(chunks);
            runtime.unpack_context(&mut tar, context.clone()).await.map_err(|it| refused(&it))?;
        }
        if let Some(text) = &options.dockerfile_text {
            fs::write(own.join("Dockerfile"), text).map_err(&unwritten)?;
            // It replaces the `.dockerignore` of the context, which may not be the list that the caller has used.
            return fs::write(own.join("Dockerfile.dockerignore"), "#\n").map_err(&unwritten);
        }
        let name = if options.dockerfile.is_empty() { "Dockerfile" } else { &options.dockerfile };
        let exists = |it: &str| context.join(it.trim_start_matches('/')).symlink_metadata().is_ok();
        // The check follows links, so it would tell a deployer which files the host has.
        let is_checked = options.stack.is_empty() && options.context_url.is_empty();
        if is_checked && !exists(name) && !exists(&name.replace("Dockerfile", "dockerfile")) {
            // Clients know these words from Docker.
            return Err(Status::invalid_argument(format!(
                "Cannot locate specified Dockerfile: {name}"
            )));
        }
        Ok(())
    }

    fn start(self, chunks: Chunks) -> Answers<v1::BuildResponse> {
        let (lines, answers) = mpsc::channel(BACKLOG);
        let host = self.builders.host().clone();
        let run = async move {
            let built = tokio::select! {
                built = self.run(chunks, &lines) => built,
                () = lines.closed() => return,
            };
            drop(self);
            let _ = lines.send(built.map(What::Digest)).await;
        };
        host.tracker.spawn(host.stopping.clone().run_until_cancelled_owned(run));
        Box::pin(ReceiverStream::new(answers).map_ok(|what| v1::BuildResponse { what: Some(what) }))
    }

    fn has_session(&self) -> bool {
        !self.options.session_key.is_empty()
    }

    /// Becomes the client of the connection that the messages of this call carry.
    async fn open_session(
        &self,
        chunks: Chunks,
        lines: &Lines,
        scope: &Scope,
    ) -> Result<Source, Status> {
        let (tunnel, mut written) = Tunnel::open();
        let lines = lines.clone();
        scope.spawn(Box::pin(async move {
            while let Some(bytes) = written.next().await {
                let _ = lines.send(Ok(What::Session(bytes.into()))).await;
            }
        }));
        let (caller, driver) = scope.connect(tunnel.join(chunks)).await?;
        scope.spawn(driver);
        Ok(Source::Session { caller, key: self.options.session_key.clone() })
    }

    /// Returns the digest of the image. A step may take any time, so the build has no deadline.
    async fn run(&self, chunks: Chunks, lines: &Lines) -> Result<String, Status> {
        let host = self.builders.host();
        let options = &self.options;
        let logins =
            options.logins.iter().map(|(host, auth)| Ok((host.clone(), login(Some(auth))?)));
        let logins = logins.collect::<Result<_, Status>>()?;
        // A slow reader misses lines of progress.
        let show = |line: String| drop(lines.try_send(Ok(What::Output(line))));
        self.builders.image().digest(show).await?;
        let builder = self.builders.acquire(&options.stack).await?;
        for warning in &builder.config.registries.warnings {
            print(lines, &format!("WARNING: {warning}\n")).await;
        }
        let (scope, _tasks) = host.scope();
        let source = match options.attached_session.as_str() {
            _ if self.has_session() => self.open_session(chunks, lines, &scope).await?,
            "" => Source::Tar { attached: None },
            id => Source::Tar { attached: Some(builder.sessions.get(id).await?) },
        };
        let inputs = Inputs {
            secrets: options.secrets.clone(),
            logins,
            has_remote_context: !options.context_url.is_empty(),
            pinned_images: options.pinned_images.clone(),
            source,
        };
        let socket = builder.run_dir.join(&self.id);
        let listener = UnixListener::bind(&socket).map_err(failed("connect the build"))?;
        let _socket = tempfile::TempPath::try_from_path(socket)?;
        let command = ExecConfig {
            args: buildctl::command(
                options,
                &format!("{}/{}", config::RUN, self.id),
                builder.config.gateway,
            ),
            dir: format!("{}/{}", config::CONTEXTS, self.id),
            ..ExecConfig::default()
        };
        let exec =
            host.runtime.exec(&builder.id, &command).await.map_err(failed("run buildctl"))?;
        let proxy = Proxy::new(self.builders.clone(), builder, self.caller.clone(), Some(inputs));
        let serve = async {
            loop {
                proxy.clone().serve(Box::new(listener.accept().await?.0)).await?;
            }
        };
        let ended = tokio::select! {
            biased;
            () = proxy.builder.stopping.cancelled() => Err(proxy.builder.end()),
            ended = relay(exec, lines) => ended,
            broken = serve => broken,
        };
        match ended {
            Ok(Ok(())) => {
                proxy.image.get().cloned().ok_or_else(|| Status::aborted("the build has no image"))
            }
            Ok(Err(message)) => Err(refusal(message)),
            Err(broken) => {
                let failure = proxy.builder.explain(broken).await;
                Err(proxy.builder.out_of_memory(&failure).unwrap_or(failure))
            }
        }
    }
}

impl Drop for Build {
    fn drop(&mut self) {
        let builders = self.builders.clone();
        let discarded = self.builders.discard(&self.dir);
        self.builders.host().tracker.spawn(async move {
            if let Err(error) = discarded.and(builders.empty_trash().await) {
                tracing::warn!(error = error.message(), "cannot remove a build context");
            }
        });
    }
}

/// Converts the error message of `buildctl`.
fn refusal(message: String) -> Status {
    let is_denied = buildctl::is_registry_denial(&message);
    let status = Status::failed_precondition(message);
    if is_denied { RefusalCode::RegistryDenied.on(status) } else { status }
}

/// Passes the output of `buildctl` on. The inner error is its own message.
async fn relay(mut exec: Exec, lines: &Lines) -> Result<Result<(), String>, Status> {
    let mut line = Vec::new();
    let mut error = None::<String>;
    loop {
        let bytes = match exec.next().await.map_err(failed("read the output of buildctl"))? {
            ExecEvent::Stdout(bytes) | ExecEvent::Stderr(bytes) => bytes,
            ExecEvent::Exit(0) => return Ok(Ok(())),
            ExecEvent::Exit(code) => {
                let killed = || Status::aborted(format!("buildctl has exited with code {code}"));
                return error.map(Err).ok_or_else(killed);
            }
        };
        for part in bytes.split_inclusive(|it| *it == b'\n') {
            line.extend(part);
            if !line.ends_with(b"\n") && line.len() < MAX_LINE_BYTES {
                continue;
            }
            let text = String::from_utf8_lossy(&std::mem::take(&mut line)).into_owned();
            match text.strip_prefix("error: ") {
                Some(it) => error = Some(it.trim_end().chars().take(MAX_ERROR_CHARS).collect()),
                None => print(lines, &text).await,
            }
        }
    }
}

/// The task of the build notices a caller that has left.
async fn print(lines: &Lines, text: &str) {
    let _ = lines.send(Ok(What::Output(text.to_owned()))).await;
}
