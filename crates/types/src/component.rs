//! The programs that Swarm runs from other projects' images, and the oldest versions that this release accepts.
//!
//! Raising a minimum here is all it takes to ship a security fix: the default image has that version as its tag.
//!
//! Only a project's newest tags get fixes, also for their base image, so each release must raise both versions.

use std::fmt;

/// A program that Swarm runs from an image.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Component {
    /// The program's name in messages.
    pub name: &'static str,
    /// The official image, without a tag.
    pub repository: &'static str,
    /// `swarm doctor` warns of older versions.
    pub minimum: Version,
}

/// The proxy.
pub const TRAEFIK: Component =
    Component { name: "Traefik", repository: "traefik", minimum: Version::new(3, 7, 23) };

/// The builder. It is privileged, so a hole in it gives away the node.
pub const BUILDKIT: Component =
    Component { name: "BuildKit", repository: "moby/buildkit", minimum: Version::new(0, 35, 2) };

impl Component {
    /// The official image of a version.
    #[must_use]
    pub fn image(&self, version: Version) -> String {
        format!("{}:v{version}", self.repository)
    }

    /// The image that runs unless an admin has chosen another.
    #[must_use]
    pub fn default_image(&self) -> String {
        self.image(self.minimum)
    }
}

/// A semantic version, in the order of precedence. All pre-releases of one version are equal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Version {
    numbers: [u32; 3],
    is_release: bool,
}

impl Version {
    /// A release.
    #[must_use]
    pub const fn new(major: u32, minor: u32, patch: u32) -> Self {
        Self { numbers: [major, minor, patch], is_release: true }
    }

    /// Reads `3.7.13`, `v0.32.2-rc1` or `v0.32.2+build`. Returns `None` for anything else, including the
    /// `dev` and `v0.0.0+unknown` of programs that were compiled without a version.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix('v').unwrap_or(text).split('+').next()?;
        let release = text.split('-').next()?;
        let numbers: Option<Vec<u32>> = release.split('.').map(|it| it.parse().ok()).collect();
        let numbers = <[u32; 3]>::try_from(numbers?).ok().filter(|it| *it != [0; 3])?;
        Some(Self { numbers, is_release: release == text })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.numbers;
        let suffix = if self.is_release { "" } else { "-pre" };
        write!(f, "{major}.{minor}.{patch}{suffix}")
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn versions_compare_by_number_and_a_release_follows_its_candidates() {
        let texts = ["v2.11.40", "3.7.2", "3.7.13-rc1", "v3.7.13+build-1", "3.10.0"];
        let versions = texts.map(|it| Version::parse(it).unwrap());

        assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
        assert_eq!(versions[3], Version::new(3, 7, 13));
    }

    #[test]
    fn text_without_a_real_version_is_unknown() {
        for text in ["", "dev", "v0.0.0+unknown", "3.7", "3.7.13.1", "3.7.x", "a1b2c3d"] {
            assert_eq!(Version::parse(text), None, "{text}");
        }
    }

    #[test]
    fn files_that_repeat_a_default_image_have_the_current_one() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for (component, file) in [
            (TRAEFIK, "docs/guides/https.md"),
            (TRAEFIK, "docs/reference/routes.md"),
            (TRAEFIK, "scripts/lib.sh"),
            (BUILDKIT, "crates/swarm/packaging/daemon.toml"),
            (BUILDKIT, "docs/guides/images.md"),
            (BUILDKIT, "docs/reference/cli/daemon.md"),
            (BUILDKIT, "docs/reference/settings.md"),
            (BUILDKIT, "scripts/buildkit"),
        ] {
            let text = std::fs::read_to_string(root.join(file)).unwrap();

            let all = text.matches(&format!("{}:v", component.repository)).count();
            let current = text.matches(&component.default_image()).count();

            assert!(current > 0 && current == all, "{file} needs {}", component.default_image());
        }
    }
}
