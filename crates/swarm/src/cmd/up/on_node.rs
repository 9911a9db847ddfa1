//! Builds images on the node, so that this machine needs no other program.

use std::path::Path;

use anyhow::Context;
use futures::future::BoxFuture;
use sha2::{Digest, Sha256};
use swarm_buildkit::{Agent, Session};
use swarm_client::{BuildStep, Client, RunningBuild};
use swarm_compose::ClientHost;
use swarm_proto::v1;
use swarm_types::image::ImageRef;

use super::build::{Digests, Inputs};
use super::targets::Target;
use crate::credentials;
use crate::output::Printer;

/// Builds the targets in their order.
pub(super) async fn build(
    stack: &str,
    targets: &[Target],
    inputs: &Inputs<'_>,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Digests> {
    let failed = |target: &Target| format!("build service {}", target.service);
    // A missing secret of the last build stops the command before the first one.
    let mut requests = Vec::new();
    for target in targets {
        let mut options = options(stack, target, inputs).await.with_context(|| failed(target))?;
        let session = session(target, &options, inputs).await.with_context(|| failed(target))?;
        options.session_key = session_key(target, &session);
        requests.push((options, session));
    }
    let mut built = Vec::<(&Target, String)>::new();
    let mut digests = Digests::new();
    for (target, (mut options, session)) in targets.iter().zip(requests) {
        for base in target.bases.values() {
            let earlier = built.iter().find(|it| it.0.yields(base));
            options.pinned_images.extend(earlier.map(|it| (base.to_string(), it.1.clone())));
        }
        out.note(format_args!("Building {}", target.service));
        let digest = run(options, session, client, out).await.with_context(|| failed(target));
        let digest = digest.map_err(credentials::explain)?;
        digests.extend(target.images.iter().map(|image| (image.clone(), digest.clone())));
        built.push((target, digest));
    }
    Ok(digests)
}

async fn options(
    stack: &str,
    target: &Target,
    inputs: &Inputs<'_>,
) -> anyhow::Result<v1::BuildOptions> {
    let mut options = v1::BuildOptions {
        stack: stack.to_owned(),
        tags: target.tags().cloned().collect(),
        dockerfile_text: target.dockerfile.clone(),
        ..target.definition.options(inputs)?
    };
    for (name, source) in target.contexts.clone() {
        if Path::new(&source).is_absolute() {
            options.local_contexts.push(name);
        } else {
            options.remote_contexts.insert(name, source);
        }
    }
    if target.folder.is_none() {
        options.context_url.clone_from(&target.definition.context);
        options.dockerfile = target.definition.dockerfile.clone().unwrap_or_default();
    }
    let caches = options.cache_from.iter().chain(&options.cache_to).flat_map(|it| it.split(','));
    let caches = caches.flat_map(|it| it.trim_start_matches("ref=").parse::<ImageRef>());
    for image in Vec::from_iter(target.bases.values().cloned().chain(caches)) {
        if !options.logins.contains_key(image.domain()) {
            let login = credentials::of_image(&image.to_string()).await?;
            options.logins.insert(image.domain().to_owned(), (&login).into());
        }
    }
    Ok(options)
}

/// The builder removes the files that a build does not use from its copy, so each image gets its own copy.
/// An edit that the builder could miss gives it a new one.
fn session_key(target: &Target, session: &Session) -> String {
    let mut hash = Sha256::new();
    hash.update(format!("{:?}", (&target.images, &target.folder, &target.contexts)));
    for context in session.contexts.values() {
        context.backdated_files(&mut |path, changed| hash.update(format!("{path:?} {changed}")));
    }
    hash.finalize().into_iter().fold(String::new(), |key, byte| format!("{key}{byte:02x}"))
}

/// The folders and agents that the service's `build` names.
async fn session(
    target: &Target,
    options: &v1::BuildOptions,
    inputs: &Inputs<'_>,
) -> anyhow::Result<Session> {
    let mut session = Session::default();
    if let Some(folder) = &target.folder {
        let context = swarm_buildkit::Context::new(folder, target.dockerfile_path.as_deref())?;
        session.contexts.insert("context".to_owned(), context);
    } else {
        // The Dockerfile of a Git context is unknown here, and so are the registries of its base images.
        session.logins = Some(login_on_request);
    }
    for (at, name) in options.local_contexts.iter().enumerate() {
        let context = swarm_buildkit::Context::new(Path::new(&target.contexts[name]), None)?;
        session.contexts.insert(at.to_string(), context);
    }
    for (id, path) in target.definition.ssh() {
        let socket = || inputs.host.variable("SSH_AUTH_SOCK").filter(|it| !it.is_empty());
        let path = path.map(str::to_owned).or_else(socket).with_context(|| {
            format!(
                "build.ssh {id} needs an SSH agent, but SSH_AUTH_SOCK is not set: \
                 run `eval $(ssh-agent)` and `ssh-add`"
            )
        })?;
        let agent = Agent::new(Path::new(&path)).await;
        session.agents.insert(id.to_owned(), agent.with_context(|| format!("build.ssh {id}"))?);
    }
    Ok(session)
}

fn login_on_request(registry: String) -> BoxFuture<'static, Result<Vec<u8>, String>> {
    Box::pin(async move {
        let login = credentials::of_registry(&registry).await.map_err(|why| format!("{why:#}"))?;
        let header = login.expose().to_vec();
        if !header.is_empty() {
            Printer::new().note(format_args!("The build uses your login for {registry}"));
        }
        Ok(header)
    })
}

/// Returns the digest of the image.
async fn run(
    options: v1::BuildOptions,
    session: Session,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<String> {
    let (running, connection) = client.build_with_session(options).await?;
    let mut printed = std::pin::pin!(print(running, out));
    tokio::select! {
        digest = &mut printed => digest,
        // The builder reports whether it still needed the session.
        () = session.serve(Box::new(connection)) => printed.await,
    }
}

async fn print(mut running: RunningBuild, out: &mut Printer) -> anyhow::Result<String> {
    loop {
        match running.step().await? {
            BuildStep::Digest(digest) => return Ok(digest),
            BuildStep::Output(_) if out.quiet() => {}
            // The steps of a build print colors. A closed stderr must not fail the build.
            BuildStep::Output(line) => {
                let _ = out.error_bytes(format!("{}\n", line.trim_end()).as_bytes());
            }
        }
    }
}
