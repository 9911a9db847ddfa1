//! Reads the URL and the headers of a host in `hosts.toml`, by containerd's rules.

use std::collections::BTreeMap;

use reqwest::Url;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use serde::Deserialize;

use super::Auth;
use super::hosts::{Endpoint, Tls};

/// The table `header`.
pub(super) type Headers = BTreeMap<String, Values>;

#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum Values {
    One(String),
    Many(Vec<String>),
}

/// Where the API is below the path of a URL.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(from = "bool")]
pub(super) enum ApiPath {
    /// In `/v2`, unless the path ends with that.
    #[default]
    Appended,
    /// At the path itself: `override_path = true`.
    AsWritten,
}

impl From<bool> for ApiPath {
    fn from(override_path: bool) -> Self {
        if override_path { Self::AsWritten } else { Self::Appended }
    }
}

/// A registry at `text`, which may have a login and a path. No error contains a password.
pub(super) fn endpoint(text: &str, api: ApiPath, headers: &Headers) -> Result<Endpoint, String> {
    let bad = |why: &str| format!("host {:?}: {why}", without_login(text));
    let url = Url::parse(text).map_err(|why| bad(&why.to_string()))?;
    if !matches!(url.scheme(), "http" | "https") || url.host_str().is_none() {
        return Err(bad("not an http or https URL"));
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err(bad("a query or fragment is not supported"));
    }
    let path = url.path().trim_end_matches('/');
    let api_path = match api {
        ApiPath::Appended if !path.ends_with("/v2") => format!("{path}/v2"),
        _ => path.to_owned(),
    };
    let mut all = HeaderMap::new();
    let mut add = |name: &str, value: &str| {
        let invalid = || bad(&format!("the header {name:?} has an invalid name or value"));
        let mut value = HeaderValue::from_str(value).map_err(|_| invalid())?;
        value.set_sensitive(true);
        all.append(HeaderName::try_from(name).map_err(|_| invalid())?, value);
        Ok::<(), String>(())
    };
    for (name, values) in headers {
        match values {
            Values::One(value) => add(name, value)?,
            Values::Many(values) => values.iter().try_for_each(|value| add(name, value))?,
        }
    }
    if !url.username().is_empty() {
        let password = decoded(&url, url.password().unwrap_or_default());
        let basic = Auth::password(&decoded(&url, url.username()), &password).basic();
        basic.iter().try_for_each(|basic| add("authorization", basic))?;
    }
    if all.get_all(AUTHORIZATION).iter().count() > 1 {
        return Err(bad("it has two logins"));
    }
    Ok(Endpoint {
        url: url.origin().ascii_serialization(),
        api_path,
        headers: all,
        resolves: true,
        is_mirror: false,
        tls: Tls::default(),
    })
}

/// A URL for messages.
pub(super) fn without_login(url: &str) -> &str {
    url.rsplit('@').next().unwrap_or(url)
}

/// Undoes the percent-encoding of a part of `url`. Only the decoder for queries is public.
fn decoded(url: &Url, part: &str) -> String {
    let mut url = url.clone();
    url.set_query(Some(&format!("part={}", part.replace('+', "%2B").replace('&', "%26"))));
    url.query_pairs().map(|(_, value)| value.into_owned()).collect()
}
