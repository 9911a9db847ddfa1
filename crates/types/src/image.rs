//! Image references as Docker reads them: `web` means `docker.io/library/web:latest`.
//!
//! The grammar is that of the distribution project, written out by hand. Specs keep the text
//! the user typed; code that calls a registry or a content store uses [`ImageRef::canonical`].
//! Whether the image exists is not known here.

use std::fmt;
use std::str::FromStr;

use crate::text::short_id;

/// The repository in which a node stores images without a name. They are only found by their digest.
pub const NAMELESS: &str = "localhost/commit";
/// The SHA-256 of these bytes and a layer proves that a client has the layer, not only its digest.
pub const PROOF_PREFIX: &[u8] = b"swarm-proof";

const DEFAULT_DOMAIN: &str = "docker.io";
const LEGACY_DOMAIN: &str = "index.docker.io";
const OFFICIAL: &str = "library/";
const PATH_MAX: usize = 255;
const TAG_MAX: usize = 128;

/// A parsed image reference. `Display` is the short form users see.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ImageRef {
    domain: String,
    path: String,
    tag: Option<String>,
    digest: Option<String>,
}

/// Why a text is not an image reference.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidImage {
    /// The reference is empty.
    #[error("an image is required")]
    Empty,
    /// 64 hexadecimal digits would be read as an image id.
    #[error("64 hexadecimal digits are an image id, not a name")]
    LooksLikeId,
    /// The registry's host or port.
    #[error("invalid reference format: the registry is not a host name with an optional port")]
    Domain,
    /// The name has upper-case letters.
    #[error("invalid reference format: repository name ({0}) must be lowercase")]
    UpperCase(String),
    /// The name is otherwise wrong.
    #[error(
        "invalid reference format: a repository name may contain only a-z, 0-9 and single \
         separators"
    )]
    Path,
    /// The name is too long.
    #[error("a repository name must have at most {PATH_MAX} characters")]
    TooLong,
    /// The tag is wrong.
    #[error(
        "invalid reference format: a tag must have at most {TAG_MAX} characters of A-Z a-z 0-9 _ \
         . -"
    )]
    Tag,
    /// The digest is wrong.
    #[error(
        "invalid digest: expected sha256, sha384 or sha512 with the full hash in lower-case \
         hexadecimal"
    )]
    Digest,
}

impl ImageRef {
    /// The registry, such as `docker.io`.
    #[must_use]
    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// The repository within the registry, such as `library/web`.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The tag; `latest` when neither tag nor digest was given.
    #[must_use]
    pub fn tag(&self) -> Option<&str> {
        self.tag.as_deref()
    }

    /// The digest, such as `sha256:...`.
    #[must_use]
    pub fn digest(&self) -> Option<&str> {
        self.digest.as_deref()
    }

    /// The full form, such as `docker.io/library/web:latest`.
    #[must_use]
    pub fn canonical(&self) -> String {
        format!("{}/{}{}", self.domain, self.path, self.suffix())
    }

    /// The names that a node may store the image under: `REPOSITORY:TAG` and `REPOSITORY@DIGEST`, as
    /// far as they are known.
    pub fn local_names(&self) -> impl Iterator<Item = String> + use<> {
        self.tagged_name().into_iter().chain(self.pinned_name())
    }

    /// The name by which a node finds the image: `REPOSITORY@DIGEST`, or without a digest the full form.
    #[must_use]
    pub fn lookup_name(&self) -> String {
        self.pinned_name().unwrap_or_else(|| self.canonical())
    }

    /// Whether it has neither a registry nor an owner, as `web:1`. Builds usually have such names.
    #[must_use]
    pub fn is_bare(&self) -> bool {
        self.repository().strip_prefix("docker.io/library/").is_some_and(|it| !it.contains('/'))
    }

    /// `REPOSITORY:TAG` in the full form; `None` without a tag.
    #[must_use]
    pub fn tagged_name(&self) -> Option<String> {
        self.tag.as_ref().map(|tag| format!("{}:{tag}", self.repository()))
    }

    /// `REPOSITORY@DIGEST` in the full form; `None` without a digest.
    #[must_use]
    pub fn pinned_name(&self) -> Option<String> {
        self.digest.as_ref().map(|digest| format!("{}@{digest}", self.repository()))
    }

    /// Registry and path, such as `docker.io/library/web`.
    #[must_use]
    pub fn repository(&self) -> String {
        format!("{}/{}", self.domain, self.path)
    }

    fn suffix(&self) -> String {
        let tag = self.tag.as_ref().map(|tag| format!(":{tag}")).unwrap_or_default();
        let digest = self.digest.as_ref().map(|digest| format!("@{digest}")).unwrap_or_default();
        tag + &digest
    }
}

/// The last part of an image's repository, such as `postgres`. A mirror changes only the parts before it.
/// `None` for an invalid image.
#[must_use]
pub fn program_name(image: &str) -> Option<String> {
    let image: ImageRef = image.parse().ok()?;
    image.path().rsplit('/').next().map(str::to_owned)
}

/// Whether an image is named after a service, as builds are.
#[must_use]
pub fn is_build_of(image: &str, service: &str) -> bool {
    let service = service.to_ascii_lowercase().replace('_', "-");
    program_name(image).is_some_and(|it| it.replace('_', "-").ends_with(&service))
}

impl fmt::Display for ImageRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.domain != DEFAULT_DOMAIN {
            return f.write_str(&self.canonical());
        }
        // `docker.io/library/a/b` is not official: cutting `library/` would change its meaning.
        let short = self.path.strip_prefix(OFFICIAL).filter(|rest| !rest.contains('/'));
        write!(f, "{}{}", short.unwrap_or(&self.path), self.suffix())
    }
}

impl FromStr for ImageRef {
    type Err = InvalidImage;

    fn from_str(text: &str) -> Result<Self, InvalidImage> {
        if text.is_empty() {
            return Err(InvalidImage::Empty);
        }
        if text.len() == 64 && text.bytes().all(is_lower_hex) {
            return Err(InvalidImage::LooksLikeId);
        }
        let (domain, rest) = split_domain(text);
        let (rest, digest) = match rest.split_once('@') {
            Some((rest, digest)) => (rest, Some(parse_digest(digest)?)),
            None => (rest, None),
        };
        let (path, tag) = match rest.split_once(':') {
            Some((path, tag)) => (path, Some(parse_tag(tag)?)),
            None => (rest, None),
        };
        if !is_domain(domain) {
            return Err(InvalidImage::Domain);
        }
        let path = match domain {
            DEFAULT_DOMAIN if !path.contains('/') => format!("{OFFICIAL}{path}"),
            _ => path.to_owned(),
        };
        check_path(&path)?;
        let tag = tag.or_else(|| digest.is_none().then(|| "latest".to_owned()));
        Ok(Self { domain: domain.to_owned(), path, tag, digest })
    }
}

/// The first part is a registry only when it cannot be a repository's first component.
fn split_domain(text: &str) -> (&str, &str) {
    match text.split_once('/') {
        Some((LEGACY_DOMAIN, rest)) => (DEFAULT_DOMAIN, rest),
        Some((first, rest)) if is_registry(first) => (first, rest),
        _ => (DEFAULT_DOMAIN, text),
    }
}

fn is_registry(first: &str) -> bool {
    first == "localhost"
        || first.contains(['.', ':'])
        || first.bytes().any(|byte| byte.is_ascii_uppercase())
}

fn is_domain(domain: &str) -> bool {
    let (host, port) = match domain.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((v6, "")) => return is_v6(v6),
        Some((v6, rest)) => match rest.strip_prefix(':') {
            Some(port) => return is_v6(v6) && is_port(port),
            None => return false,
        },
        None => match domain.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (domain, None),
        },
    };
    host.split('.').all(is_host_label) && port.is_none_or(is_port)
}

fn is_v6(text: &str) -> bool {
    text.parse::<std::net::Ipv6Addr>().is_ok()
}

fn is_port(text: &str) -> bool {
    !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_digit())
        && text.parse::<u16>().is_ok()
}

fn is_host_label(label: &str) -> bool {
    !label.is_empty()
        && !label.starts_with('-')
        && !label.ends_with('-')
        && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

fn check_path(path: &str) -> Result<(), InvalidImage> {
    if path.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Err(InvalidImage::UpperCase(path.to_owned()));
    }
    if path.len() > PATH_MAX {
        return Err(InvalidImage::TooLong);
    }
    if path.split('/').all(is_path_component) { Ok(()) } else { Err(InvalidImage::Path) }
}

/// Runs of `[a-z0-9]` joined by one of `.`, `_`, `__` or any number of `-`.
fn is_path_component(component: &str) -> bool {
    let is_word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let joints = component.split(is_word).filter(|joint| !joint.is_empty());
    let joined =
        |joint: &str| matches!(joint, "." | "_" | "__") || joint.bytes().all(|b| b == b'-');
    component.starts_with(is_word) && component.ends_with(is_word) && joints.into_iter().all(joined)
}

fn parse_tag(tag: &str) -> Result<String, InvalidImage> {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let good = (1..=TAG_MAX).contains(&tag.len())
        && tag.bytes().next().is_some_and(is_word)
        && tag.bytes().all(|byte| is_word(byte) || byte == b'.' || byte == b'-');
    if good { Ok(tag.to_owned()) } else { Err(InvalidImage::Tag) }
}

fn parse_digest(digest: &str) -> Result<String, InvalidImage> {
    let (algorithm, hex) = digest.split_once(':').ok_or(InvalidImage::Digest)?;
    let wanted = match algorithm {
        "sha256" => 64,
        "sha384" => 96,
        "sha512" => 128,
        _ => return Err(InvalidImage::Digest),
    };
    let good = hex.len() == wanted && hex.bytes().all(is_lower_hex);
    if good { Ok(digest.to_owned()) } else { Err(InvalidImage::Digest) }
}

fn is_lower_hex(byte: u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'a'..=b'f')
}

/// Returns the image's short name without its digest, as Docker's tables show it.
#[must_use]
pub fn familiar(image: &str) -> String {
    let bare = image.split_once('@').map_or(image, |(name, _)| name);
    bare.parse::<ImageRef>().map_or_else(|_| bare.to_owned(), |parsed| parsed.to_string())
}

/// As [`familiar`], for a message about one of two images. Each build of a service has the tag `latest`, so
/// that tag keeps the start of its digest.
#[must_use]
pub fn distinctive(image: &str) -> String {
    let name = familiar(image);
    if name.ends_with(":latest")
        && let Some((_, digest)) = image.split_once('@')
    {
        return format!("{name}@{}", short_id(digest));
    }
    name
}

/// Whether this id prefix may select the image stored as `name`. A short prefix such as `db` can also be a
/// name, and a deployer can craft an id that begins with it. A deployer's images have no tag.
#[must_use]
pub fn id_prefix_may_select(prefix: &str, name: &str) -> bool {
    const SHORT_ID_LEN: usize = 12;
    !name.contains('@') || prefix.starts_with("sha256:") || prefix.len() >= SHORT_ID_LEN
}

/// Whether an entry of `cache_from` or `cache_to` names a cache in a registry. Nodes build with no other
/// type. `buildctl` reads the text as CSV, with keys in any case.
#[must_use]
pub fn is_registry_cache(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let mut types = text.split(',').filter_map(|it| it.strip_prefix("type="));
    text.bytes().all(|it| it.is_ascii_graphic() && it != b'"')
        && types.all(|it| matches!(it, "registry" | "inline"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DIGEST: &str = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

    #[test]
    fn only_names_without_registry_and_owner_are_bare() {
        for (name, is_bare) in [("web:1", true), ("ann/web", false), ("r.io/library/web", false)] {
            assert_eq!(name.parse::<ImageRef>().unwrap().is_bare(), is_bare, "{name}");
        }
    }

    #[test]
    fn names_parse_as_in_docker() {
        let pinned = format!("web@{DIGEST}");
        for (typed, canonical, formatted) in [
            ("web", "docker.io/library/web:latest", "web:latest"),
            ("web:1.2", "docker.io/library/web:1.2", "web:1.2"),
            ("me/web", "docker.io/me/web:latest", "me/web:latest"),
            ("index.docker.io/web", "docker.io/library/web:latest", "web:latest"),
            ("docker.io/library/a/b", "docker.io/library/a/b:latest", "library/a/b:latest"),
            ("localhost/web", "localhost/web:latest", "localhost/web:latest"),
            ("Host/web", "Host/web:latest", "Host/web:latest"),
            ("r.io:5000/a/b__c--d:x", "r.io:5000/a/b__c--d:x", "r.io:5000/a/b__c--d:x"),
            ("[::1]:5000/web", "[::1]:5000/web:latest", "[::1]:5000/web:latest"),
            (&pinned, &format!("docker.io/library/{pinned}"), &pinned),
        ] {
            let image: ImageRef = typed.parse().unwrap();
            assert_eq!(
                (image.canonical().as_str(), image.to_string().as_str()),
                (canonical, formatted)
            );
        }
    }

    #[test]
    fn every_refusal_bites() {
        for (typed, why) in [
            ("", InvalidImage::Empty),
            (&DIGEST[7..], InvalidImage::LooksLikeId),
            ("-r.io/web", InvalidImage::Domain),
            ("r.io:port/web", InvalidImage::Domain),
            ("[::1]5000/web", InvalidImage::Domain),
            ("Web", InvalidImage::UpperCase("library/Web".into())),
            ("me/Web", InvalidImage::UpperCase("me/Web".into())),
            ("we b", InvalidImage::Path),
            ("a//b", InvalidImage::Path),
            ("a..b", InvalidImage::Path),
            ("a___b", InvalidImage::Path),
            ("web-", InvalidImage::Path),
            (&"a".repeat(256), InvalidImage::TooLong),
            ("web:", InvalidImage::Tag),
            ("web:-x", InvalidImage::Tag),
            (&format!("web:{}", "a".repeat(129)), InvalidImage::Tag),
            ("web@sha256:12", InvalidImage::Digest),
            (&format!("web@md5:{}", &DIGEST[7..]), InvalidImage::Digest),
            (&format!("web@{}", DIGEST.to_uppercase()), InvalidImage::Digest),
        ] {
            assert_eq!(typed.parse::<ImageRef>(), Err(why), "{typed}");
        }
    }

    proptest! {
        /// Both text forms of a reference mean the same reference again.
        #[test]
        fn both_forms_parse_back(
            domain in prop::option::of("[a-z][a-z0-9]{0,5}\\.(io|com)(:[1-9][0-9]{3})?"),
            path in "[a-z0-9]{1,5}([._-][a-z0-9]{1,5})?(/[a-z0-9]{1,5}){0,2}",
            tag in prop::option::of("[A-Za-z0-9_][A-Za-z0-9_.-]{0,9}"),
            pinned: bool,
        ) {
            let mut text = domain.map(|domain| domain + "/").unwrap_or_default() + &path;
            text += &tag.map(|tag| format!(":{tag}")).unwrap_or_default();
            if pinned { text = format!("{text}@{DIGEST}"); }
            let image: ImageRef = text.parse().unwrap();
            prop_assert_eq!(&image.canonical().parse::<ImageRef>().unwrap(), &image);
            prop_assert_eq!(&image.to_string().parse::<ImageRef>().unwrap(), &image);
        }

        /// No text makes the parser panic.
        #[test]
        fn any_text_is_answered(text: String) {
            if let Ok(image) = text.parse::<ImageRef>() {
                prop_assert_eq!(image.canonical().parse::<ImageRef>(), Ok(image));
            }
        }
    }

    #[test]
    fn images_lose_their_digest_and_their_default_registry() {
        let digest = format!("@sha256:{}", "a".repeat(64));
        for (image, expected) in [
            ("web:1", "web:1"),
            ("docker.io/library/web:1", "web:1"),
            (&format!("web:1{digest}"), "web:1"),
            (&format!("docker.io/me/web:1{digest}"), "me/web:1"),
            ("registry.local:5000/web:1", "registry.local:5000/web:1"),
        ] {
            assert_eq!(familiar(image), expected);
        }
    }
}
