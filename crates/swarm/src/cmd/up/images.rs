//! Decides which images `swarm up` builds. The managers fill in the images that a stack keeps.
//!
//! | an image with `build` | comes from |
//! |---|---|
//! | with `--build` | a new build |
//! | with `--images-from` or `--data-from` | the other stack |
//! | that the stack has built or loaded | the stack |
//! | that the stack has pulled | its registry, unless the node has a build of that name; or else the stack |
//! | that the stack lacks | an image that an admin has loaded, its registry, or else a new build |
//!
//! With `pull_policy: never`, a new build takes the place of the registry.

use swarm_client::{Client, ClientError, Image, ResolvedImage};
use swarm_compose::{Build, Stack};
use swarm_types::image::ImageRef;
use swarm_types::notice::{Notice, Notices};
use swarm_types::provenance::{BUILD_LABEL, BUILDER_LABEL, Commit};
use swarm_types::spec::service::ServiceSpec;
use swarm_types::spec::stack::TagLookup;
use swarm_types::spec::task::TaskRuntime;

use super::compose_flags::Pull;
use crate::cmd::stack::{self, provenance};
use crate::credentials;
use crate::output::Printer;

/// Flags that say where the images of services with `build` come from.
#[derive(clap::Args, Debug)]
pub(super) struct BuildArgs {
    /// Build all images that have `build` [default: only those that the stack does not have yet]
    #[arg(long)]
    build: bool,
    /// With --build, run every step again
    #[arg(long, requires = "build")]
    pub(super) no_cache: bool,
    /// Fail instead of building an image that the stack does not have yet
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// Release the images that this other stack runs, and build nothing
    #[arg(long, value_name = "STACK", conflicts_with = "build", value_parser = stack::name)]
    pub(super) images_from: Option<String>,
    /// The deploy has `--data-from`.
    #[arg(skip)]
    pub(super) is_new_fork: bool,
}

impl BuildArgs {
    const fn takes_from_other_stack(&self) -> bool {
        self.images_from.is_some() || self.is_new_fork
    }
}

/// Where an image comes from.
enum Source {
    Build,
    /// The managers fill it in. The node's tag has this digest, which proves that an admin has made it.
    Stack(Option<String>),
    /// The image with this digest, which an admin has loaded.
    Loaded(String),
    Registry,
}

/// Fails if a service with `pull_policy: never` has neither one of the `builds` nor a loaded image. An image
/// that was pulled earlier doesn't count, because another node would pull it again.
pub(super) async fn refuse_pulls(
    stack: &mut Stack,
    builds: &[Build],
    pull: Option<Pull>,
    client: &Client,
) -> anyhow::Result<()> {
    // As in Compose, `--pull` overrides `pull_policy`.
    if pull.is_some() {
        stack.services.iter_mut().for_each(|service| service.never_pulls = false);
    }
    for service in stack.services.iter().filter(|service| service.never_pulls) {
        let image = service.spec.image();
        if builds.iter().any(|build| build.image == image) {
            continue;
        }
        let found = look_up(image, client).await?;
        anyhow::ensure!(
            found.is_some_and(|found| !is_from_registry(&found)),
            "service {} has `pull_policy: never`, but nodes would have to pull image {image}: load \
             it with `swarm image load`, or add --pull missing",
            service.spec.annotations.name
        );
    }
    Ok(())
}

/// Sets the images of `stack` that need no build, and returns the other builds.
pub(super) async fn choose(
    stack: &mut Stack,
    builds: Vec<Build>,
    args: &BuildArgs,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<Vec<Build>> {
    if args.build || builds.is_empty() {
        return Ok(builds);
    }
    let (rows, images) = tokio::try_join!(client.stack_services(&stack.name), client.images())?;
    let mut missing = Vec::new();
    let mut kept = Vec::<Build>::new();
    for build in builds {
        let mut users =
            Vec::from_iter(stack.services.iter_mut().filter(|it| it.spec.image() == build.image));
        // Another build has the same name.
        let Some(user) = users.first() else { continue };
        let stored =
            rows.iter().filter(|it| it.service.removal.is_none()).map(|it| &it.service.spec);
        let stored = Vec::from_iter(stored.filter(|it| it.has_pinned_image_of(&user.spec)));
        match source(&build, &stored, loaded(&images, &build.image), args, client).await? {
            Source::Build => missing.push(build),
            Source::Stack(tag) => {
                for user in &mut users {
                    user.keeps_image = true;
                    tag.iter().for_each(|digest| pin_build(&mut user.spec, digest));
                }
                kept.extend((!args.takes_from_other_stack()).then_some(build));
            }
            Source::Loaded(digest) => {
                out.note(format_args!(
                    "Using the loaded image {}; --build builds it.",
                    build.image
                ));
                users.iter_mut().for_each(|it| pin_build(&mut it.spec, &digest));
            }
            Source::Registry if users.iter().any(|user| user.never_pulls) => missing.push(build),
            Source::Registry => {}
        }
    }
    if args.no_build
        && let Some(build) = missing.first()
    {
        anyhow::bail!(
            "service {}: there is no image {} yet: build it with `swarm up --build`",
            build.service,
            build.image
        );
    }
    if !kept.is_empty() {
        out.note(format_args!(
            "Keeping the images of {}; --build builds them again.",
            Vec::from_iter(kept.iter().map(|it| it.service.as_str())).join(", ")
        ));
    }
    let mut warnings = Notices::default();
    for build in &kept {
        let name = format!("{}_{}", stack.name, build.service);
        let own = rows.iter().map(|it| &it.service.spec).find(|it| it.annotations.name == name);
        let commit = own.and_then(ServiceSpec::build_commit);
        let Some((commit, context)) = commit.zip(build.local_context()) else { continue };
        let head = provenance::commit(context).await;
        warnings.extend(head.and_then(|it| source_warning(&build.service, commit, &it)));
    }
    warnings.lines().iter().for_each(|line| out.warn(line));
    Ok(missing)
}

/// Applies Compose's rule to the images that may come from a registry: a service keeps its digest when the
/// tag moves. As in Compose, `--pull` overrides `pull_policy`, and one service's pull counts for all
/// services with that tag.
pub(super) fn request_tag_lookups(stack: &mut Stack, builds: &[Build], pull: Option<Pull>) {
    let tag = |spec: &ServiceSpec| {
        let image = spec.image().parse::<ImageRef>().ok()?;
        if image.digest().is_some() {
            return None;
        }
        image.tagged_name()
    };
    let pulling =
        stack.services.iter().filter(|it| pull.map_or(it.always_pulls, |it| it == Pull::Always));
    let pulled = Vec::from_iter(pulling.filter_map(|it| tag(&it.spec)));
    for service in stack.services.iter_mut().filter(|it| !it.keeps_image) {
        if builds.iter().all(|it| it.image != service.spec.image())
            && let Some(tag) = tag(&service.spec)
        {
            let pulls = pulled.contains(&tag);
            service.tag_lookup = Some(TagLookup { pulls, earlier: Vec::new() });
        }
    }
}

/// Compares the commit of a service's image with its checkout. Two dirty trees of one commit count as equal.
fn source_warning(service: &str, built: &Commit, head: &Commit) -> Option<Notice> {
    (built != head).then(|| {
        Notice::about(service, |service| format!(
            "the image of {service} is from commit {}, but its source is at {}: changes to its code \
             are not deployed without --build",
            built.short(),
            head.short()
        ))
    })
}

/// `stored` are the stack's services with this image, and `tagged` is the node's image of that name.
async fn source(
    build: &Build,
    stored: &[&ServiceSpec],
    tagged: Option<&Image>,
    args: &BuildArgs,
    client: &Client,
) -> anyhow::Result<Source> {
    let from_stack = || Source::Stack(tagged.map(|it| it.digest.clone()));
    let is_built = stored.iter().any(|it| !build.is_named || it.build_digest().is_some());
    if args.takes_from_other_stack() || is_built {
        return Ok(from_stack());
    }
    if let Some(image) = tagged {
        let (key, value) = BUILDER_LABEL;
        let is_from_up = image.labels.get(key).is_some_and(|it| it == value);
        return Ok(match stored {
            [_, ..] => from_stack(),
            [] if is_from_up => Source::Build,
            [] => Source::Loaded(image.digest.clone()),
        });
    }
    let found = if build.is_named { look_up(&build.image, client).await? } else { None };
    Ok(match found {
        Some(it) if is_from_registry(&it) => Source::Registry,
        _ if !stored.is_empty() => from_stack(),
        _ => Source::Build,
    })
}

const fn is_from_registry(image: &ResolvedImage) -> bool {
    !image.is_loaded && image.worker.is_empty()
}

/// `None` if neither a registry nor a node gives the image.
async fn look_up(image: &str, client: &Client) -> Result<Option<ResolvedImage>, ClientError> {
    // The lookup for the deploy reports an unreadable config file.
    let login = credentials::of_image(image).await.unwrap_or_default();
    match client.resolve_image(image, &login).await {
        Err(ClientError::Refused(_)) => Ok(None),
        other => other.map(Some),
    }
}

/// The image with this name, if it was loaded or built on the node.
fn loaded<'a>(images: &'a [Image], name: &str) -> Option<&'a Image> {
    let name = name.parse::<ImageRef>().ok()?.canonical();
    images.iter().find(|image| image.name == name && image.repo_digests.is_empty())
}

/// Gives the image of a service the digest of a build.
pub(super) fn pin_build(spec: &mut ServiceSpec, digest: &str) {
    let TaskRuntime::Container(container) = &mut spec.task.runtime else { return };
    let name = container.image.parse::<ImageRef>().map(|it| it.to_string());
    container.image = format!("{}@{digest}", name.as_ref().unwrap_or(&container.image));
    container.labels.insert(BUILD_LABEL.to_owned(), digest.to_owned());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_names_both_commits_if_they_differ() {
        for (built, head, differs) in [
            ("aaaaaaa", "bbbbbbb", true),
            ("aaaaaaa", "aaaaaaa+dirty", true),
            ("aaaaaaa", "aaaaaaa", false),
            ("aaaaaaa+dirty", "aaaaaaa+dirty", false),
        ] {
            let warning = source_warning("web", &built.parse().unwrap(), &head.parse().unwrap());

            let expected = format!("from commit {built}, but its source is at {head}:");
            assert_eq!(
                warning.map(|it| it.text().contains(&expected)),
                differs.then_some(true),
                "{expected}"
            );
        }
    }
}
