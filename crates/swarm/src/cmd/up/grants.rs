//! The privileges that `docker buildx bake` needs for a build.
//!
//! bake asks before it touches a path outside the project folder, an SSH agent or the host. `swarm up` grants
//! what the compose file names, as `docker compose` does.

use std::path::Path;

use swarm_compose::Project;

use super::targets::Target;

/// The values of `--allow`.
pub(super) fn of(target: &Target, project: &Project) -> Vec<String> {
    let definition = &target.definition;
    let ssh = definition.ssh();
    let contexts = target.contexts.values().map(String::as_str);
    let read = contexts
        .filter(|it| Path::new(it).is_absolute())
        .chain(definition.secret_keys().filter_map(|it| project.secret_file(it)))
        .chain(ssh.values().copied().flatten())
        .chain(attribute(&definition.cache_from, "src="))
        .map(Path::new)
        .chain(target.folder.as_deref())
        .chain(target.dockerfile_path.as_deref());

    let mut all = Vec::from_iter(read.map(|it| format!("fs.read={}", it.display())));
    all.extend(cache_folders(target).map(|it| format!("fs.write={it}")));
    all.extend(definition.entitlements().into_iter().map(str::to_owned));
    // bake forwards the user's agent to a context from Git without being told to.
    let clones_by_ssh = ["git@", "ssh://"].iter().any(|it| definition.context.starts_with(it));
    if clones_by_ssh || ssh.values().any(Option::is_none) {
        all.push("ssh".to_owned());
    }
    all
}

/// The folders to which the build writes its cache, absolute or relative to the project folder.
pub(super) fn cache_folders(target: &Target) -> impl Iterator<Item = &str> {
    attribute(&target.definition.cache_to, "dest=")
}

/// The values of an attribute in caches such as `type=local,dest=../cache`.
fn attribute<'a>(caches: &'a [String], prefix: &'static str) -> impl Iterator<Item = &'a str> {
    caches.iter().flat_map(|it| it.split(',')).filter_map(move |it| it.trim().strip_prefix(prefix))
}
