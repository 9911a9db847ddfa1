//! Replaces ids, times, addresses and paths, and nothing else.
//!
//! An id that a call of the block returned becomes `<id=NAME>`, so an answer with the id of the wrong
//! object still differs. Empty values, the zero time and the addresses that cases choose are kept.

use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde_json::{Map, Value};

use crate::daemon::Daemon;
use crate::http::Request;

/// Pattern and replacement, applied in this order.
const PATTERNS: [(&str, &str); 11] = [
    (r"/var/tmp/sn[0-9]+-[^ \n:,\x22']*", "<path>"),
    (r"/(?:var/)?run/(?:docker|containerd|swarm)/[^ \n:,\x22']*", "<path>"),
    (r"SWMTKN-[0-9a-z-]+|SWMKEY-[0-9A-Za-z+/-]+", "<token>"),
    (r"(?s)-----BEGIN CERTIFICATE-----.*-----END CERTIFICATE-----", "<certificate>"),
    (
        r"[0-9a-f]{64}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|(?-u:\b)[0-9a-z]{25}(?-u:\b)",
        "<id>",
    ),
    (r"(?-u:\b)[0-9a-f]{12}(?-u:\b)", "<short-id>"),
    (r"2[0-9]{3}-[0-9]{2}-[0-9]{2}T[0-9:.]{8,}(?:Z|[+-][0-9:]{5})", "<time>"),
    (r"(?-u:\b)(?:[1-9a-f][0-9a-f]|0[0-9b-f])(?::[0-9a-f]{2}){5}(?-u:\b)", "<mac>"),
    (r"Less than a second|About a minute|[0-9]+ (?:seconds?|minutes)", "<duration>"),
    (r"(?-u:\b)(?:10|172|192)(?:\.[0-9]{1,3}){3}(?:/[0-9]+)?", "<address>"),
    (r"(?-u:\b)fe80::[0-9a-f:]+", "<address>"),
];
static RULES: LazyLock<Vec<(Regex, &str)>> =
    LazyLock::new(|| PATTERNS.iter().map(|(from, to)| (Regex::new(from).unwrap(), *to)).collect());
static HEX: LazyLock<Regex> = LazyLock::new(|| Regex::new("[0-9a-z]{12,64}").unwrap());

/// Docker and Swarm choose free ports from here on.
const FIRST_EPHEMERAL_PORT: u64 = 30_000;
/// A larger number of seconds or nanoseconds is a time of this run; the images are from 1970.
const RECENT: u64 = 1_600_000_000;

pub(crate) struct Mask {
    /// Texts that differ between the daemons, and what they stand for.
    places: [(String, &'static str); 2],
    /// Ids, and the names of their objects.
    names: Vec<(String, String)>,
}

impl Mask {
    pub(crate) fn new(daemon: &Daemon) -> Self {
        let scratch = daemon.scratch().display().to_string();
        let images = daemon.images.iter();
        let names = images.map(|(id, name)| (id.replace("sha256:", ""), name.clone())).collect();
        Self { places: [(scratch, "<dir>"), (daemon.registry.host(), "<registry>")], names }
    }

    /// Remembers the id in the answer to a call that made an object with a name.
    pub(crate) fn name_created(&mut self, request: &Request, answer: &Value) {
        let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
        let in_query = request.target.split_once("?name=").map(|(_, rest)| rest);
        let name = in_query.and_then(|rest| rest.split('&').next()).or(body["Name"].as_str());
        if let (Some(id), Some(name)) = (answer["Id"].as_str().or(answer["ID"].as_str()), name) {
            self.names.push((id.to_owned(), name.to_owned()));
        }
    }

    pub(crate) fn text(&self, text: &str) -> String {
        let text =
            self.places.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
        let name = |found: &Captures<'_>| match self
            .names
            .iter()
            .find(|(id, _)| id.starts_with(&found[0]))
        {
            Some((id, name)) if *id == found[0] => format!("<id={name}>"),
            Some((_, name)) => format!("<short-id={name}>"),
            None => found[0].to_owned(),
        };
        let text = HEX.replace_all(&text, name).into_owned();
        RULES.iter().fold(text, |text, (from, to)| from.replace_all(&text, *to).into_owned())
    }

    /// `key` is the name of the field that has the value.
    pub(crate) fn value(&self, key: &str, value: &Value) -> Value {
        let number = value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(0);
        let masked =
            |what: &str| format!("<{what}{}>", if value.is_string() { " as text" } else { "" });
        match (key, value) {
            ("Created" | "time" | "timeNano", _) if number > RECENT => masked("time").into(),
            ("Pid" | "PID" | "Index", _) if number > 0 => masked("id").into(),
            ("HostPort" | "PublicPort" | "PublishedPort", _) if number >= FIRST_EPHEMERAL_PORT => {
                masked("port").into()
            }
            ("CertIssuerSubject" | "CertIssuerPublicKey", Value::String(text))
                if !text.is_empty() =>
            {
                "<certificate>".into()
            }
            (_, Value::String(text)) => self.text(text).into(),
            (_, Value::Array(items)) => items.iter().map(|item| self.value(key, item)).collect(),
            (_, Value::Object(fields)) => {
                let mut object = Map::new();
                for (key, value) in fields {
                    let mut name = self.text(key);
                    while object.contains_key(&name) {
                        name.push('+');
                    }
                    object.insert(name, self.value(key, value));
                }
                object.into()
            }
            _ => value.clone(),
        }
    }
}
