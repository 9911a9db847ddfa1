//! The kind of machine that an image is for.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use swarm_types::host::go_architecture;

/// An operating system and a processor, such as `linux/arm/v7`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    #[serde(default)]
    pub(crate) os: String,
    #[serde(default)]
    pub(crate) architecture: String,
    #[serde(default)]
    pub(crate) variant: String,
}

impl Platform {
    /// The platform of this machine.
    #[must_use]
    pub fn here() -> Self {
        Self::linux(std::env::consts::ARCH, "")
    }

    /// The platform as specs name it, without the variant.
    #[must_use]
    pub fn for_spec(self) -> swarm_types::spec::task::Platform {
        swarm_types::spec::task::Platform { architecture: self.architecture, os: self.os }
    }

    fn linux(architecture: &str, variant: &str) -> Self {
        let architecture = go_architecture(architecture).to_owned();
        Self { os: "linux".to_owned(), architecture, variant: variant.to_owned() }
    }

    /// Ranks how well an image for `offered` fits this platform. Lower is better; `None` means that
    /// it does not run there.
    ///
    /// The basic variant of an architecture runs on all its machines. An image without a platform may
    /// run anywhere.
    pub(crate) fn rank(&self, offered: Option<&Self>) -> Option<usize> {
        let Some(offered) = offered else { return Some(usize::MAX) };
        if (&offered.os, &offered.architecture) != (&self.os, &self.architecture) {
            return None;
        }
        let basic: &[&str] = match (self.architecture.as_str(), self.variant.as_str()) {
            ("amd64", _) => &["", "v1"],
            ("arm64", _) => &["v8", ""],
            ("arm", "v5" | "v6") => &["v5", ""],
            ("arm", _) => &["v7", "v6", "v5", ""],
            _ => &[""],
        };
        let own = Some(self.variant.as_str()).filter(|variant| !variant.is_empty());
        own.iter().chain(basic).position(|variant| *variant == offered.variant)
    }
}

impl FromStr for Platform {
    type Err = String;

    /// Reads `linux/arm/v7`, `linux/arm64` or `arm64`. An empty text and `linux` mean this machine.
    fn from_str(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().split('/').collect::<Vec<_>>()[..] {
            ["" | "linux"] => Ok(Self::here()),
            [architecture] | ["linux", architecture] => Ok(Self::linux(architecture, "")),
            ["linux", architecture, variant] => Ok(Self::linux(architecture, variant)),
            _ => Err(format!("invalid platform {text:?}: use linux/ARCHITECTURE[/VARIANT]")),
        }
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.variant.is_empty() { "" } else { "/" };
        write!(out, "{}/{}{slash}{}", self.os, self.architecture, self.variant)
    }
}
