//! The parameters of `POST /build`.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use base64::Engine;
use base64::engine::general_purpose::{URL_SAFE, URL_SAFE_NO_PAD};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_proto::v1;
use swarm_types::Sensitive;

use super::super::registry::host;
use crate::http::ApiError;
use crate::http::query::Query;

/// Parameters that are refused unless they are empty, and what to do instead.
const REFUSED: [(&str, &str); 12] = [
    ("squash", "copy the files to a last stage instead"),
    ("cgroupparent", NO_LIMITS),
    ("memory", NO_LIMITS),
    ("memswap", NO_LIMITS),
    ("cpushares", NO_LIMITS),
    ("cpusetcpus", NO_LIMITS),
    ("cpusetmems", NO_LIMITS),
    ("cpuperiod", NO_LIMITS),
    ("cpuquota", NO_LIMITS),
    ("securityopt", "builds have the default profiles"),
    ("isolation", "it is for Windows"),
    ("outputs", USE_BUILDX),
];
const NO_LIMITS: &str = "all steps run in the cgroup of the builder";
const USE_BUILDX: &str = "use `docker buildx build`";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Ulimit {
    name: String,
    soft: i64,
    hard: i64,
}

pub(super) fn read(query: &Query, headers: &HeaderMap) -> Result<v1::BuildOptions, ApiError> {
    refuse_unsupported(query)?;
    let all = |name| query.all(name).filter(|it| !it.is_empty()).map(str::to_owned).collect();
    let args: BTreeMap<String, Option<String>> = json(query, "buildargs")?;
    let ulimits: Vec<Ulimit> = json(query, "ulimits")?;
    Ok(v1::BuildOptions {
        tags: all("t"),
        dockerfile: query.text("dockerfile").to_owned(),
        context_url: query.text("remote").to_owned(),
        // An argument without a value keeps its default.
        args: args.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
        labels: json(query, "labels")?,
        target: query.text("target").to_owned(),
        no_cache: query.flag("nocache"),
        pull: query.flag("pull"),
        network: query.text("networkmode").to_owned(),
        extra_hosts: all("extrahosts"),
        platform: query.text("platform").to_owned(),
        shm_size_bytes: query.number("shmsize")?.unwrap_or_default(),
        ulimits: ulimits.iter().map(|it| format!("{}={}:{}", it.name, it.soft, it.hard)).collect(),
        cache_from: json(query, "cachefrom")?,
        logins: logins(headers),
        attached_session: query.text("session").to_owned(),
        ..v1::BuildOptions::default()
    })
}

fn refuse_unsupported(query: &Query) -> Result<(), ApiError> {
    let is_set = |name: &str| match query.text(name) {
        "[]" | "null" | "default" => false,
        // In a cpuset, 0 names CPU 0. Elsewhere it means no limit.
        "0" => name.starts_with("cpuset"),
        _ => query.flag(name),
    };
    let refused = REFUSED.into_iter().find(|(name, _)| is_set(name));
    let version =
        (!matches!(query.text("version"), "" | "1" | "2")).then_some(("version", "use 1 or 2"));
    match refused.or(version) {
        Some((name, advice)) => {
            Err(ApiError::not_supported(format!("not supported yet: {name} in a build ({advice})")))
        }
        None => Ok(()),
    }
}

/// The error does not quote the value, because build arguments may be secret.
fn json<T: DeserializeOwned + Default>(query: &Query, name: &str) -> Result<T, ApiError> {
    match query.text(name) {
        "" | "null" => Ok(T::default()),
        text => serde_json::from_str(text)
            .map_err(|_| ApiError::invalid(format!("invalid JSON in the parameter {name}"))),
    }
}

/// Reads X-Registry-Config. As in Docker, a header that cannot be read counts as none.
fn logins(headers: &HeaderMap) -> BTreeMap<String, v1::Sensitive> {
    let text = headers.get("x-registry-config").and_then(|it| it.to_str().ok()).unwrap_or_default();
    let text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
    let document = Sensitive::new(URL_SAFE_NO_PAD.decode(text).unwrap_or_default());
    let all: BTreeMap<String, Value> =
        serde_json::from_slice(document.expose()).unwrap_or_default();
    let login = |(address, login): (String, Value)| {
        let value = URL_SAFE.encode(login.to_string()).into_bytes();
        (host(&address).to_owned(), v1::Sensitive { value })
    };
    all.into_iter().filter(|(_, login)| login.is_object()).map(login).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_of_the_docker_command_ask_for_nothing() {
        let query = "buildargs={}&cachefrom=[]&cgroupparent=&cpuperiod=0&cpusetcpus=&labels={}&memory=0\
                     &rm=1&shmsize=0&target=&ulimits=null&version=1&squash=False";

        let options = read(&Query::parse(query), &HeaderMap::new());

        assert_eq!(options, Ok(v1::BuildOptions::default()));
    }

    #[test]
    fn unsupported_parameters_are_refused_by_name() {
        for name in REFUSED.map(|it| it.0).into_iter().chain(["version"]) {
            let refusal = read(&Query::parse(&format!("{name}=3")), &HeaderMap::new()).unwrap_err();

            assert!(refusal.message.contains(name), "{}", refusal.message);
        }
    }

    #[test]
    fn logins_are_found_by_the_registry_of_an_image() {
        let config = r#"{"https://index.docker.io/v1/":{"username":"a"},"r.io:5000":{"auth":"b"}}"#;
        let mut headers = HeaderMap::new();
        headers.insert("x-registry-config", URL_SAFE.encode(config).parse().unwrap());

        assert_eq!(logins(&headers).into_keys().collect::<Vec<_>>(), ["docker.io", "r.io:5000"]);
    }
}
