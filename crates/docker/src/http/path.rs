//! Paths: `/v1.41/...` and without a version; names of images that contain slashes.

use axum::extract::FromRequestParts;
use axum::http::Uri;
use axum::http::request::Parts;
use axum::http::uri::PathAndQuery;

use super::ApiError;

/// Version of Docker's API: the second number, as the first is always 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Version(pub(crate) u16);

/// The newest version that is served.
pub(crate) const MAX_API_VERSION: Version = Version(52);
/// The release of the Docker Engine that introduced [`MAX_API_VERSION`]. Tools choose features by
/// this number.
pub(crate) const ENGINE: &str = "29.0.0";
/// The version of paths without one. Old clients send them, and read fields that 1.52 has dropped.
const UNVERSIONED: Version = Version(51);
/// The oldest version that is served.
pub(crate) const MIN_API_VERSION: Version = Version(24);

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "1.{}", self.0)
    }
}

impl<S: Sync> FromRequestParts<S> for Version {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Ok(parts.extensions.get().copied().unwrap_or(UNVERSIONED))
    }
}

/// The version a path names, and the URI as the routes know it.
pub(crate) fn split(uri: &Uri) -> Result<(Version, Uri), ApiError> {
    let path = uri.path();
    let (version, rest) = match versioned(path) {
        Some((text, rest)) => (parse(text)?, rest),
        None => (UNVERSIONED, path),
    };
    let mut target = one_segment(rest);
    if let Some(query) = uri.query() {
        target = format!("{target}?{query}");
    }
    let target = PathAndQuery::try_from(target).map_err(|_| ApiError::invalid("invalid path"))?;
    Ok((version, Uri::from(target)))
}

/// `/v1.41/info` as `1.41` and `/info`.
fn versioned(path: &str) -> Option<(&str, &str)> {
    let path = path.strip_prefix("/v")?;
    let end = path.find('/')?;
    let (version, rest) = path.split_at(end);
    let digits = version.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    (digits && version.contains('.')).then_some((version, rest))
}

fn parse(text: &str) -> Result<Version, ApiError> {
    let number = text.strip_prefix("1.").and_then(|minor| minor.parse().ok()).map(Version);
    match number {
        Some(version) if (MIN_API_VERSION..=MAX_API_VERSION).contains(&version) => Ok(version),
        Some(version) if version < MIN_API_VERSION => Err(ApiError::invalid(format!(
            "client version {text} is too old. Minimum supported API version is \
             {MIN_API_VERSION}, please upgrade your client to a newer version"
        ))),
        _ => Err(ApiError::invalid(format!(
            "client version {text} is too new. Maximum supported API version is {MAX_API_VERSION}"
        ))),
    }
}

/// Names of images and plugins contain slashes, and a route's name is one segment: encodes those within.
fn one_segment(path: &str) -> String {
    const ACTIONS: [&str; 6] = ["json", "history", "get", "push", "tag", "attestations"];
    for prefix in ["/images/", "/distribution/", "/plugins/"] {
        let Some(rest) = path.strip_prefix(prefix) else { continue };
        let (name, action) = match rest.rsplit_once('/') {
            Some((name, action)) if ACTIONS.contains(&action) => (name, format!("/{action}")),
            _ => (rest, String::new()),
        };
        return format!("{prefix}{}{action}", name.replace('/', "%2F"));
    }
    path.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routed(uri: &str) -> Result<(u16, String), u16> {
        let split = split(&uri.parse().unwrap());
        split.map(|(version, uri)| (version.0, uri.to_string())).map_err(|it| it.status.as_u16())
    }

    #[test]
    fn a_version_is_taken_off_the_path() {
        assert_eq!(routed("/v1.41/services?status=true"), Ok((41, "/services?status=true".into())));
        assert_eq!(routed("/info"), Ok((51, "/info".into())));
        assert_eq!(routed("/volumes/v1.2"), Ok((51, "/volumes/v1.2".into())));
        assert_eq!(routed("/v1.52/info"), Ok((52, "/info".into())));
        assert_eq!(routed("/v1.53/info"), Err(400));
        for refused in ["/v1.23/info", "/v2.0/info", "/v1.x.y/"] {
            assert!(matches!(routed(refused), Err(400) | Ok((51, _))), "{refused}");
        }
    }

    #[test]
    fn a_name_with_slashes_is_one_segment() {
        for (path, expected) in [
            ("/images/json", "/images/json"),
            ("/images/web/json", "/images/web/json"),
            ("/images/r.io:5000/a/web:1/json", "/images/r.io:5000%2Fa%2Fweb:1/json"),
            ("/images/a/web", "/images/a%2Fweb"),
            ("/distribution/a/web/json", "/distribution/a%2Fweb/json"),
        ] {
            assert_eq!(one_segment(path), expected);
        }
    }
}
