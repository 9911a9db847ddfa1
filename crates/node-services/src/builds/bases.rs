//! Decides which images of the node `FROM` finds, and writes that as a source policy of BuildKit.
//!
//! Each rule turns a name into one of the node's [`registry`](super::registry). The builder asks the real registry
//! for every other name.
//!
//! The frontend applies these rules when it resolves a name. BuildKit would apply a rule that leads to
//! `oci-layout://` to the finished steps instead, and before version 0.18.1 that drops `--no-cache` in silence.

use swarm_runtime::{BaseImage, Platform, full_name};
use swarm_types::image::ImageRef;

use super::messages::{Policy, Rule, Selector, Update};
use super::registry::HOST;

/// Whether stacks may build on this image. They get public images, and images that an admin has tagged outside a project.
pub(super) fn is_shared(image: &BaseImage) -> bool {
    let is_of_admin = !image.name.contains('@') && !image.content.is_of_project;
    image.content.is_public || is_of_admin && !image.needs_login
}

/// The image with this digest under another name.
pub(super) fn pin(all: &[BaseImage], name: &str, digest: &str) -> Option<BaseImage> {
    let image = all.iter().find(|it| it.content.digest == digest)?;
    Some(BaseImage { name: full_name(name).ok()?, origin: None, ..image.clone() })
}

/// With `pulls`, `images` match only by digest. `pinned` always match by tag.
pub(super) fn policy(
    pinned: &[BaseImage],
    images: &[BaseImage],
    platforms: &[Platform],
    pulls: bool,
) -> Policy {
    // The registry may have the other platforms of a pulled image.
    let fits = |image: &&BaseImage| {
        let is_own =
            |it: &Platform| it.clone().for_spec().architecture == image.content.architecture;
        image.origin.is_none() || platforms.iter().all(is_own)
    };
    let others = images.iter().filter(fits).filter_map(|it| rule(it, pulls));
    Policy { rules: pinned.iter().filter_map(|it| rule(it, false)).chain(others).collect() }
}

fn rule(image: &BaseImage, pulls: bool) -> Option<Rule> {
    let name = image.name.parse::<ImageRef>().ok().filter(|it| it.domain() != HOST)?;
    let content = &image.content;
    let repository = name.repository();
    let index = &content.index_digest;
    let digests = [Some(index.as_str()), Some(&content.digest), image.origin.as_deref()];
    let digests = Vec::from_iter(digests.into_iter().flatten()).join("|");
    let tag = match name.tag() {
        Some(tag) if !pulls => format!(":{}|", regex::escape(tag)),
        _ => String::new(),
    };
    let quoted = regex::escape(&repository);
    let path = name.tag().map_or(name.path().to_owned(), |tag| format!("{}:{tag}", name.path()));
    Some(Rule {
        action: Rule::CONVERT,
        selector: Selector {
            identifier: format!("^docker-image://{quoted}({tag}(:[^@/]+)?@({digests}))$"),
            match_type: Selector::REGEX,
        },
        update: Update { identifier: format!("docker-image://{HOST}/{path}@{index}") },
    })
}

#[cfg(test)]
mod tests {
    use swarm_runtime::BaseContent;

    use super::*;

    fn image(name: &str, edit: impl FnOnce(&mut BaseContent)) -> BaseImage {
        let mut content = BaseContent { architecture: "amd64".into(), ..BaseContent::default() };
        edit(&mut content);
        BaseImage { name: name.into(), content: content.into(), ..BaseImage::default() }
    }

    #[test]
    fn stack_gets_no_private_image_and_no_build_of_another_stack() {
        let all = [
            image("loaded:1", |_| {}),
            image("public@sha256:1", |it| it.is_public = true),
            BaseImage { needs_login: true, ..image("private:1", |_| {}) },
            image("bank-web:latest", |it| it.is_of_project = true),
            image("blog-web@sha256:2", |_| {}),
        ];

        let names = Vec::from_iter(all.iter().filter(|it| is_shared(it)).map(|it| &it.name));

        assert_eq!(names, ["loaded:1", "public@sha256:1"]);
    }

    #[test]
    fn rule_matches_only_the_tag_and_the_digests_of_its_image() {
        let images = [BaseImage { origin: Some("sha256:1".into()), ..image("r.io/a:1.0", |_| {}) }];
        for (name, platform, pulls, expected) in [
            ("r.io/a:1.0", "amd64", false, true),
            ("r.io/a:1.0", "amd64", true, false),
            ("r.io/a:1.0", "arm64", false, false),
            ("r.io/a:110", "amd64", false, false),
            ("r.io/a:1.0-slim", "amd64", false, false),
            ("r.io/a:1.0@sha256:2", "amd64", false, false),
            ("r.io/a:2@sha256:1", "amd64", true, true),
            ("r.io/a@sha256:1", "amd64", false, true),
            ("r.io/ab@sha256:1", "amd64", false, false),
        ] {
            let rules = policy(&[], &images, &[platform.parse().unwrap()], pulls).rules;

            let mut patterns = rules.iter().map(|it| regex::Regex::new(&it.selector.identifier));
            let is_found =
                patterns.any(|it| it.unwrap().is_match(&format!("docker-image://{name}")));
            assert_eq!(is_found, expected, "{name} {platform} {pulls}");
        }
    }
}
