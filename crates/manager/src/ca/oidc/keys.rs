//! Fetches the public keys of issuers by OpenID Connect Discovery.
//!
//! Callers without a certificate trigger these requests, so results and failures are both cached. A fetch
//! outlives the caller that began it, and delays no login with a known key.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use reqwest::Url;
use serde_json::Value;
use swarm_types::text::with_causes;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;

use crate::http_client;

/// How long keys are used. A key that the issuer has withdrawn works at most this long.
const MAX_AGE: Duration = Duration::from_secs(300);
/// Minimum time between two fetches, after a failure or for an unknown key.
const MIN_AGE: Duration = Duration::from_secs(5);
/// How long one request may take.
const DEADLINE: Duration = Duration::from_secs(5);
/// Largest accepted document in bytes.
const MAX_DOCUMENT: usize = 1 << 20;

/// The keys of the issuers that users have. Only admins add issuers.
#[derive(Debug, Default)]
pub(crate) struct Issuers {
    caches: Mutex<HashMap<String, watch::Sender<Cache>>>,
    fetches: Mutex<JoinSet<()>>,
}

#[derive(Debug, Default)]
struct Cache {
    /// The result of the last fetch that succeeded, and its time.
    keys: Option<(Instant, Vec<Jwk>)>,
    /// When the last fetch began.
    tried_at: Option<Instant>,
    is_fetching: bool,
    /// Why that fetch has no result.
    failure: Option<String>,
}

impl Cache {
    /// The key with that id, unless it is too old. A token may omit the id if the issuer has one key.
    fn find(&self, id: Option<&str>) -> Option<&Jwk> {
        let (_, keys) = self.keys.as_ref().filter(|(at, _)| at.elapsed() < MAX_AGE)?;
        match (keys.as_slice(), id) {
            ([only], None) => Some(only),
            (keys, id) => {
                keys.iter().find(|key| id.is_some() && key.common.key_id.as_deref() == id)
            }
        }
    }
}

impl Issuers {
    /// The issuer's key with that id; `None` if the issuer has none.
    pub(super) async fn key(&self, issuer: &str, id: Option<&str>) -> Result<Option<Jwk>, Status> {
        let cache = {
            let mut all = self.caches.lock().unwrap_or_else(PoisonError::into_inner);
            all.entry(issuer.to_owned()).or_default().clone()
        };
        let begins = cache.send_if_modified(|it| {
            let is_due = !it.is_fetching && it.tried_at.is_none_or(|at| at.elapsed() >= MIN_AGE);
            let begins = is_due && it.find(id).is_none();
            if begins {
                it.tried_at = Some(Instant::now());
                it.is_fetching = true;
            }
            begins
        });
        if begins {
            let mut fetches = self.fetches.lock().unwrap_or_else(PoisonError::into_inner);
            while fetches.try_join_next().is_some() {}
            fetches.spawn(refresh(issuer.to_owned(), cache.clone()));
        }
        let mut changes = cache.subscribe();
        let cache = changes.wait_for(|it| !it.is_fetching || it.find(id).is_some()).await;
        let cache = cache.map_err(|error| Status::internal(error.to_string()))?;
        match (cache.find(id), &cache.failure) {
            (None, Some(why)) => Err(Status::unavailable(format!(
                "cannot fetch the keys of the OIDC issuer: {why}; managers must reach {issuer}"
            ))),
            (key, _) => Ok(key.cloned()),
        }
    }
}

/// At most one such task runs for an issuer, and its deadline ends it.
async fn refresh(issuer: String, cache: watch::Sender<Cache>) {
    let fetched = timeout(3 * DEADLINE, fetch(&issuer)).await;
    let fetched = fetched.unwrap_or_else(|_| Err("no answer in time".to_owned()));
    cache.send_modify(|it| {
        it.failure = fetched.map(|keys| it.keys = Some((Instant::now(), keys))).err();
        it.is_fetching = false;
    });
}

/// Parses a URL with `https`, or with `http` on a loopback address.
pub(super) fn secure_url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).map_err(|error| error.to_string())?;
    match url.scheme() {
        "https" => Ok(url),
        "http" if is_loopback(&url) => Ok(url),
        _ => Err("the URL must begin with https://".to_owned()),
    }
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

async fn fetch(issuer: &str) -> Result<Vec<Jwk>, String> {
    let discovery = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let discovery = secure_url(&discovery)?;
    let client = client(&discovery).await?;
    let settings = document(&client, discovery.clone()).await?;
    if settings["issuer"] != issuer {
        return Err("its discovery document names another issuer".to_owned());
    }
    let url = secure_url(settings["jwks_uri"].as_str().unwrap_or_default())?;
    if url.scheme() != "https" && !is_loopback(&discovery) {
        return Err("its jwks_uri does not begin with https://".to_owned());
    }
    let set = document(&client, url).await?;
    // Keys of unknown types must not hide the others.
    let keys = set["keys"].as_array().into_iter().flatten();
    let keys = keys.filter_map(|key| serde_json::from_value::<Jwk>(key.clone()).ok());
    Ok(keys.filter(|key| key.common.public_key_use != Some(PublicKeyUse::Encryption)).collect())
}

/// A client that trusts the host's authorities and follows no redirect.
async fn client(url: &Url) -> Result<reqwest::Client, String> {
    let client = http_client::builder(http_client::host_roots().await?, DEADLINE)?;
    let client = if is_loopback(url) { client.no_proxy() } else { client };
    client.build().map_err(|error| with_causes(&error))
}

async fn document(client: &reqwest::Client, url: Url) -> Result<Value, String> {
    let failed = |error: reqwest::Error| with_causes(&error);
    let response = client.get(url.clone()).send().await.map_err(failed)?;
    if !response.status().is_success() {
        return Err(format!("{url} answers {}", response.status()));
    }
    let body = http_client::body(response, MAX_DOCUMENT).await?;
    serde_json::from_slice(&body).map_err(|_| format!("{url} sends no JSON"))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use serde_json::json;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

    use super::*;

    #[tokio::test]
    async fn fetch_outlives_its_caller_and_delays_no_known_key() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}", listener.local_addr().unwrap());
        let key = |id| json!({ "kty": "RSA", "kid": id, "n": "AQAB", "e": "AQAB" });
        let keys = Some((Instant::now(), vec![serde_json::from_value(key("known")).unwrap()]));
        let cache = watch::Sender::new(Cache { keys, ..Cache::default() });
        let issuers = Issuers::default();
        issuers.caches.lock().unwrap().insert(issuer.clone(), cache);
        let find = |id| issuers.key(&issuer, Some(id));

        assert!(find("broken").now_or_never().is_none(), "the stranger hangs up");
        assert!(find("known").now_or_never().unwrap().unwrap().is_some());
        for body in
            [json!({ "issuer": issuer, "jwks_uri": issuer }), json!({ "keys": [key("new")] })]
        {
            let (mut stream, _) = timeout(3 * DEADLINE, listener.accept()).await.unwrap().unwrap();
            let mut lines = BufReader::new(&mut stream).lines();
            while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
            let answer = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}");
            stream.write_all(answer.as_bytes()).await.unwrap();
        }

        assert!(find("new").await.unwrap().is_some());
    }

    #[tokio::test]
    async fn fetch_ends_with_its_owner() {
        let issuers = Issuers::default();
        let issuer = "http://127.0.0.1:1";
        assert!(issuers.key(issuer, None).now_or_never().is_none());
        let mut cache = issuers.caches.lock().unwrap()[issuer].subscribe();

        drop(issuers);

        assert!(timeout(DEADLINE, cache.changed()).await.unwrap().is_err(), "it wrote a result");
    }
}
