//! Guesses from their specs whether two services run the same program.
//!
//! Managers can't know that, and a wrong guess refuses a file that is fine. So each refusal that follows from
//! a guess names the label that overrides it.

use std::collections::BTreeSet;

use swarm_state::Snapshot;
use swarm_types::Service;
use swarm_types::database::Server;
use swarm_types::image::{ImageRef, is_build_of, program_name};
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::spec::container::ContainerSpec;

use crate::facts::known_image::known_image;

/// What a service runs, as a key for an index. Services of two stacks run the same program if they have one
/// of these in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Program {
    Image(String),
    /// The build of the service with this name in its compose file. Each stack has its own repository for it.
    Build(String),
}

impl Program {
    /// The name of the service's image, and for a build also the service's name in its compose file.
    pub(crate) fn of(service: &Service) -> Vec<Self> {
        let annotations = &service.spec.annotations;
        let key = annotations.name.strip_prefix(&format!("{}_", annotations.stack()));
        let mut all = Vec::from_iter(image_name(service).map(Self::Image));
        if is_build(service) {
            all.extend(key.map(|key| Self::Build(key.to_owned())));
        }
        all
    }
}

/// Why two services probably run the same program.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Likeness {
    /// The images have the same repository.
    Image,
    /// The repositories end with the same name. A mirror changes only the parts before it.
    ImageName,
    /// Both are builds: of one service in two stacks, or in one stack, as after a rename.
    Build,
}

impl Likeness {
    /// `None` if they probably run different programs.
    pub(crate) fn of(one: &Service, other: &Service) -> Option<Self> {
        if repository(one.spec.image()) == repository(other.spec.image()) {
            return Some(Self::Image);
        }
        if image_name(one) == image_name(other) {
            return Some(Self::ImageName);
        }
        let is_same_build = if one.spec.annotations.stack() == other.spec.annotations.stack() {
            is_build(one) && is_build(other)
        } else {
            Program::of(one).iter().any(|it| Program::of(other).contains(it))
        };
        is_same_build.then_some(Self::Build)
    }

    /// Completes "both run".
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Image => "the same image",
            Self::ImageName => "an image of the same name",
            Self::Build => "a build of the same service",
        }
    }
}

/// Whether two services run the same server, as a copy by `extends` does. `image` is that of either one.
pub(crate) fn is_same_server(
    view: &Snapshot,
    one: &Service,
    other: &Service,
    image: &ImageMetadata,
) -> bool {
    let is_same_command = command_line(one) == command_line(other);
    if !image.is_database() {
        // A tag or a variable often chooses an application's role, as in Mautic, Weblate and LibreNMS.
        return is_same_command
            && one.spec.image() == other.spec.image()
            && environment(one) == environment(other);
    }
    // A database's image also has tools, such as `pg_basebackup`, which may run beside the server.
    let is_server =
        |it: &Service| it.spec.task.container().and_then(|it| Server::of_spec(image, it)).is_some();
    let are_servers = is_server(one) && is_server(other);
    if !is_same_command && !are_servers {
        return false;
    }
    // A database stays a server, whatever version, options or `POSTGRES_DB` its copy has.
    let metadata = |it: &Service| known_image(view, it.id, &it.spec.task).cloned();
    match Likeness::of(one, other) {
        Some(Likeness::Image | Likeness::ImageName) => true,
        // The builds of one file often have different Dockerfiles.
        Some(Likeness::Build) => metadata(one) == metadata(other),
        None => false,
    }
}

/// Whether `job` was created by `swarm run --like`, and has the command of `server`. The node also compares
/// the command of the image.
pub(crate) fn repeats(job: &Service, server: &Service) -> bool {
    job.is_attached()
        && !server.is_attached()
        && job.spec.image() == server.spec.image()
        && command_line(job) == command_line(server)
}

/// Such as `docker.io/library/postgres`; `None` for an invalid image.
pub(crate) fn repository(image: &str) -> Option<String> {
    image.parse().ok().map(|it: ImageRef| it.repository())
}

fn image_name(service: &Service) -> Option<String> {
    program_name(service.spec.image())
}

/// Whether the service's image was built for it from its compose file.
fn is_build(service: &Service) -> bool {
    let annotations = &service.spec.annotations;
    // With `--images-from`, only the name in the files is the service's own.
    let image = annotations.fields.file_image.as_deref().unwrap_or(service.spec.image());
    is_build_of(image, &annotations.name)
}

fn command_line(service: &Service) -> Option<Vec<String>> {
    let line = |it: &ContainerSpec| [&it.command[..], &it.args[..]].concat();
    service.spec.task.container().map(line)
}

fn environment(service: &Service) -> BTreeSet<&String> {
    service.spec.task.container().into_iter().flat_map(|it| &it.env).collect()
}
