//! Checks the options of a build, and makes the command line of `buildctl` for them.
//!
//! `buildctl` runs as root in the builder. So no value of the caller may name a path there.

use std::net::Ipv4Addr;

use swarm_proto::v1::BuildOptions;
use swarm_runtime::Platform;
use swarm_types::image::{ImageRef, is_registry_cache};

/// Folders within that of a build. They are also the names of these contexts in a session.
pub(super) const CONTEXT: &str = "context";
pub(super) const DOCKERFILE: &str = "dockerfile";
const MAX_CONTEXTS: usize = 64;
const MAX_STACK_BYTES: usize = 255;
const URL_PREFIXES: [&str; 3] = ["http://", "https://", "git://"];

/// Returns the reason for a refusal.
pub(super) fn check(options: &BuildOptions) -> Result<(), String> {
    let unsupported = |what: String| Err(format!("not supported yet: {what}"));
    for tag in &options.tags {
        let name = tag.parse::<ImageRef>().map_err(|why| format!("invalid tag {tag:?}: {why}"))?;
        if name.digest().is_some() {
            return Err(format!("build tag cannot contain a digest: {tag}"));
        }
    }
    if !matches!(options.network.as_str(), "" | "default" | "bridge" | "host" | "none") {
        return unsupported(format!(
            "network {} in a build; use bridge, host or none",
            options.network
        ));
    }
    if options.stack.len() > MAX_STACK_BYTES {
        return Err(format!("the name of the stack has more than {MAX_STACK_BYTES} bytes"));
    }
    if options.local_contexts.len() + options.pinned_images.len() > MAX_CONTEXTS {
        return Err(format!("too many contexts: a build can have {MAX_CONTEXTS}"));
    }
    if options.session_key.is_empty() && !options.local_contexts.is_empty() {
        return Err("additional contexts need a session".into());
    }
    let is_url = |text: &str| URL_PREFIXES.iter().any(|it| text.starts_with(it));
    if !options.context_url.is_empty() && !is_url(&options.context_url) {
        return unsupported("this URL as the context of a build; use http, https or git".into());
    }
    for name in options.local_contexts.iter().chain(options.remote_contexts.keys()) {
        let source = options.remote_contexts.get(name);
        if name.contains('=')
            || source.is_some_and(|it| !is_url(it) && !it.starts_with("docker-image://"))
        {
            return unsupported(format!(
                "the context {name}; use a folder, docker-image:// or https://"
            ));
        }
    }
    if !options.cache_from.iter().chain(&options.cache_to).all(|it| is_registry_cache(it)) {
        return unsupported("this type of cache_from or cache_to; use registry or inline".into());
    }
    options.platform.parse::<Platform>().map(drop)
}

/// A cache without a type is an image.
fn cache(text: &str) -> String {
    if text.contains('=') { text.to_owned() } else { format!("type=registry,ref={text}") }
}

/// The command for checked options. It runs in the folder of the build.
pub(super) fn command(options: &BuildOptions, socket: &str, gateway: Ipv4Addr) -> Vec<String> {
    let dockerfile = if options.dockerfile_text.is_some() { DOCKERFILE } else { CONTEXT };
    let mut all = vec![
        "buildctl".into(),
        format!("--addr=unix://{socket}"),
        "build".into(),
        "--frontend=dockerfile.v0".into(),
        "--progress=plain".into(),
        format!("--local=context={CONTEXT}"),
        format!("--local=dockerfile={dockerfile}"),
        format!("--output=type=moby,\"name={}\"", options.tags.join(",")),
    ];
    all.extend(options.cache_from.iter().map(|it| format!("--import-cache={}", cache(it))));
    all.extend(options.cache_to.iter().map(|it| format!("--export-cache={}", cache(it))));
    all.extend((options.network == "host").then(|| "--allow=network.host".into()));
    for option in frontend_options(options, gateway) {
        // Newer versions of `buildctl` trim the word with a flag, but not a value that follows it.
        all.extend(["--opt".to_owned(), option]);
    }
    all
}

/// Source: `frontend/dockerui/config.go` of BuildKit.
fn frontend_options(options: &BuildOptions, gateway: Ipv4Addr) -> Vec<String> {
    let host = |text: &String| match text.split_once(['=', ':']) {
        Some((name, "host-gateway")) => format!("{name}={gateway}"),
        Some((name, address)) => format!("{name}={}", address.trim_matches(['[', ']'])),
        None => text.clone(),
    };
    let when =
        |condition: bool, value: &str| if condition { value.to_owned() } else { String::new() };
    let has_text = options.dockerfile_text.is_some();
    let single = [
        ("filename", when(!has_text, options.dockerfile.trim_start_matches('/'))),
        ("dockerfilekey", when(has_text, DOCKERFILE)),
        ("context", options.context_url.clone()),
        ("target", options.target.clone()),
        ("platform", options.platform.clone()),
        ("image-resolve-mode", when(options.pull, "pull")),
        (
            "force-network-mode",
            when(matches!(&*options.network, "host" | "none"), &options.network),
        ),
        ("add-hosts", Vec::from_iter(options.extra_hosts.iter().map(host)).join(",")),
        ("ulimit", options.ulimits.join(",")),
        ("shm-size", when(options.shm_size_bytes > 0, &options.shm_size_bytes.to_string())),
        ("no-cache", when(!options.no_cache, &options.no_cache_stages.join(","))),
    ];
    let single = single.into_iter().filter(|it| !it.1.is_empty());
    let mut all = Vec::from_iter(single.map(|(key, value)| format!("{key}={value}")));
    all.extend(options.no_cache.then(|| "no-cache=".into()));
    for (prefix, values) in [
        ("build-arg", &options.args),
        ("label", &options.labels),
        ("context", &options.remote_contexts),
    ] {
        all.extend(values.iter().map(|(name, value)| format!("{prefix}:{name}={value}")));
    }
    let local = options.local_contexts.iter().enumerate();
    all.extend(local.map(|(at, name)| format!("context:{name}=local:{at}")));
    all
}

/// Whether the error of `buildctl` says that a registry has denied a base image. The error of a step quotes its
/// command or the answer of another server, which can have the same words.
pub(super) fn is_registry_denial(error: &str) -> bool {
    let denials = ["pull access denied", "401 Unauthorized", "403 Forbidden"];
    let is_of_command = error.starts_with("failed to solve: process ");
    let lookup = error.split_once("failed to resolve source metadata for ");
    !is_of_command && lookup.is_some_and(|(_, cause)| denials.iter().any(|it| cause.contains(it)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_lookup_of_an_image_counts_as_denied_by_a_registry() {
        let lookup = "r.io/base:1: failed to resolve source metadata for r.io/base:1";
        for (error, expected) in [
            (format!("{lookup}: pull access denied, repository does not exist"), true),
            (format!("{lookup}: unexpected status from HEAD request to r.io: 403 Forbidden"), true),
            (format!("{lookup}: r.io/base:1: not found"), false),
            (
                format!("process \"/bin/sh -c echo {lookup}: 403 Forbidden\" did not complete"),
                false,
            ),
            ("failed to load cache key: Get \"https://a.io/f\": 403 Forbidden".to_owned(), false),
        ] {
            assert_eq!(
                is_registry_denial(&format!("failed to solve: {error}")),
                expected,
                "{error}"
            );
        }
    }

    #[test]
    fn options_that_could_name_a_path_of_the_builder_are_refused() {
        let none = BuildOptions::default;
        let cache = |text: &str| BuildOptions { cache_to: vec![text.into()], ..none() };
        let context = |name: &str, source: &str| BuildOptions {
            remote_contexts: [(name.into(), source.into())].into(),
            ..none()
        };
        for (options, name) in [
            (cache("type=local,dest=/"), "cache_to"),
            (cache("type=registry,TYPE=local,dest=/"), "cache_to"),
            (cache("type=registry,\"type=local\",dest=/"), "cache_to"),
            (context("a", "oci-layout://node@sha256:1"), "context a"),
            (context("a=local:", "https://x"), "context a"),
            (BuildOptions { context_url: "file:///".into(), ..none() }, "URL"),
            (BuildOptions { tags: vec!["a\",type=local,\"dest=/".into()], ..none() }, "tag"),
            (BuildOptions { network: "backend".into(), ..none() }, "network backend"),
        ] {
            let refusal = check(&options).unwrap_err();

            assert!(refusal.contains(name), "{refusal}");
        }
        assert_eq!(check(&cache("r.io/cache:1")), Ok(()));
    }
}
