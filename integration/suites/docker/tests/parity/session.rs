//! Plays the steps of one block on one daemon. `README.md` lists the kinds of steps.

use std::fs;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use regex::{Captures, Regex};
use serde_json::{Value, json};
use testkit::Wait;

use crate::case::Case;
use crate::daemon::Daemon;
use crate::diff;
use crate::http::{Request, TIMEOUT};
use crate::mask::Mask;

/// Only ends a shell that hangs. A script that starts the builder and builds twice takes over a
/// minute on a busy machine.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(300);

static VARIABLE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"@\{([A-Za-z0-9.]+)(?::([0-9]+))?\}").unwrap());
/// The name of an object in a path.
static OBJECT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^(/(?:images|distribution))/.+(/(?:json|get|history|tag|push))$|^(/images)/.+$|^(/[a-z]+)/[^/]+(/.+)?$")
        .unwrap()
});
/// Last parts of paths that are no names.
const VERBS: &str = "create df get init join json leave load prune search unlock unlockkey update";

/// In place of fields: all of them, with 0 for each number. For measurements.
const SHAPE: &str = "shape";
/// These lists have no fixed shape: they have entries only if the page cache lacked a file of the container.
const BLOCK_LISTS: [&str; 2] = ["io_service_bytes_recursive", "io_serviced_recursive"];

/// The masked result of a call.
#[derive(Debug)]
pub(crate) struct Answer {
    /// Such as `GET /containers/ID/json`, or `shell` and the name of the case.
    pub(crate) call: String,
    /// Of HTTP, 0 if there was no answer. Of `shell` and `until`, the exit code.
    pub(crate) status: i32,
    pub(crate) headers: Value,
    pub(crate) body: Value,
}

pub(crate) struct Session<'a> {
    daemon: &'a Daemon,
    mask: Mask,
    /// The bodies of all answers so far, unmasked.
    bodies: Vec<Value>,
    /// When the block began, or the latest step `mark`.
    mark: String,
}

fn now() -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    format!("{}.{:09}", now.as_secs(), now.subsec_nanos())
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(' ').unwrap_or((text, ""))
}

/// The value at a path such as `State.Status`. In a list of objects, that of each.
fn field(value: &Value, path: &str) -> Option<Value> {
    let (key, rest) = path.split_once('.').unwrap_or((path, ""));
    match (value, key.parse::<usize>()) {
        _ if path.is_empty() => Some(value.clone()),
        (Value::Array(items), Ok(index)) => field(items.get(index)?, rest),
        (Value::Array(items), Err(_)) => items.iter().map(|it| field(it, path)).collect(),
        _ => field(value.get(key)?, rest),
    }
}

/// Only these fields of an object, or of each object of a list.
fn pick(value: &Value, paths: &str) -> Value {
    match value {
        Value::Number(_) if paths == SHAPE => 0.into(),
        Value::Object(fields) if paths == SHAPE => {
            let fields = fields.iter().filter(|(key, _)| !BLOCK_LISTS.contains(&key.as_str()));
            fields.map(|(key, value)| (key, pick(value, paths))).collect()
        }
        Value::Array(items) => items.iter().map(|item| pick(item, paths)).collect(),
        _ if paths == SHAPE => value.clone(),
        _ => paths.split(' ').filter_map(|path| Some((path, field(value, path)?))).collect(),
    }
}

fn route(method: &str, target: &str) -> String {
    let path = target.split('?').next().unwrap_or_default();
    // An older version in the path does not make another call.
    let version = path.strip_prefix("/v1.").and_then(|rest| rest.find('/'));
    let path = version.map_or(path, |length| &path["/v1.".len() + length..]);
    let last = path.splitn(3, '/').nth(2).unwrap_or_default();
    if VERBS.split(' ').any(|verb| verb == last) {
        return format!("{method} {path}");
    }
    format!("{method} {}", OBJECT.replace(path, "${1}${3}${4}/ID${2}${5}"))
}

impl<'a> Session<'a> {
    pub(crate) fn new(daemon: &'a Daemon) -> Self {
        Self { daemon, mask: Mask::new(daemon), bodies: Vec::new(), mark: now() }
    }

    pub(crate) fn play(&mut self, case: &Case) -> Vec<Answer> {
        let answers: Vec<_> = case.steps.iter().flat_map(|it| self.step(&case.name, it)).collect();
        if crate::is_set("SWARM_PARITY_VERBOSE") {
            let place = self.daemon.socket();
            let engine = if place.ends_with("run/docker.sock") { "swarm" } else { "docker" };
            for Answer { call, status, body, .. } in &answers {
                println!("{engine} {}: {call} {status} {body}", case.name);
            }
        }
        answers
    }

    fn step(&mut self, case: &str, step: &str) -> Vec<Answer> {
        let step = self.expand(step);
        match first_word(&step) {
            ("$", script) => vec![self.shell(case, script)],
            ("mark", "") => {
                self.mark = now();
                Vec::new()
            }
            ("create", rest) => vec![self.create(rest)],
            ("run", rest) => {
                let start = format!("POST /containers/{}/start", first_word(rest).0);
                vec![self.create(rest), self.http(&start)]
            }
            ("exec", rest) => {
                let (name, body) = first_word(rest);
                let created = self.http(&format!("POST /containers/{name}/exec {body}"));
                let tty = body.contains(r#""Tty":true"#);
                let start =
                    self.expand(&format!(r#"POST /exec/@{{Id}}/start {{"Tty":{tty}}} <<< "#));
                vec![created, self.http(&start)]
            }
            ("roundtrip", body) => self.round_trip(body),
            ("until", rest) => vec![self.until(rest)],
            ("GET" | "HEAD" | "POST" | "PUT" | "DELETE", _) => vec![self.http(&step)],
            _ => panic!("{case}: unknown step: {step}"),
        }
    }

    fn expand(&self, step: &str) -> String {
        let replace = |found: &Captures<'_>| {
            let value = match &found[1] {
                "dir" => self.daemon.scratch().display().to_string(),
                "registry" => self.daemon.registry.host(),
                "clients" => crate::file("clients").display().to_string(),
                "builds" => {
                    let plugins = docker_test::plugins();
                    let script = crate::file("builds");
                    format!("PLUGINS='{}' '{}'", plugins.display(), script.display())
                }
                "mark" => self.mark.clone(),
                "now" => now(),
                path => {
                    let values = self.bodies.iter().rev().filter_map(|body| field(body, path));
                    match values.into_iter().find(|value| !value.is_array()) {
                        Some(Value::String(text)) => text,
                        other => other.unwrap_or_default().to_string(),
                    }
                }
            };
            let length = found.get(2).map_or(usize::MAX, |it| it.as_str().parse().unwrap());
            value.chars().take(length).collect::<String>()
        };
        VARIABLE.replace_all(step, replace).into_owned()
    }

    /// `METHOD TARGET [HEADER:VALUE...] [BODY | @FILE] [<<< INPUT] [-> FIELD...]`
    fn http(&mut self, step: &str) -> Answer {
        let (step, fields) = step.split_once(" -> ").unwrap_or((step, ""));
        let (step, input) = step.split_once(" <<< ").map_or((step, None), |(a, b)| (a, Some(b)));
        let (method, rest) = first_word(step);
        let (target, mut rest) = first_word(rest);
        let has_version = target.starts_with("/v1.");
        let version = if has_version { String::new() } else { format!("/v{}", self.daemon.api) };
        let mut request = Request::new(method, &format!("{version}{target}"));
        while rest.starts_with("X-") {
            let (header, after) = first_word(rest);
            request.headers.push(header.to_owned());
            rest = after;
        }
        let file = |name| fs::read(self.daemon.scratch().join(name)).unwrap_or_default();
        request.body = rest.strip_prefix('@').map_or_else(|| rest.into(), file);
        request.input = input.map(|input| input.replace("\\n", "\n").into_bytes());
        let (status, headers, body) = match request.send(&self.daemon.socket()) {
            Ok(response) => (response.status.into(), response.headers(target), response.content()),
            Err(why) => (0, Value::Null, why.to_string().into()),
        };
        if method == "POST" && status < 300 {
            self.mask.name_created(&request, &body);
        }
        self.bodies.push(body.clone());
        let call = route(method, target);
        let body = match body {
            // A stream is a list, also with one message or none.
            Value::String(text) if call == "GET /events" && text.is_empty() => json!([]),
            Value::Object(_) if call == "GET /events" && status == 200 => json!([body]),
            other => other,
        };
        let mut body = self.mask.value("", &body);
        diff::sort_sets(&call, &mut body);
        let body = if fields.is_empty() || status >= 300 { body } else { pick(&body, fields) };
        Answer { call, status, headers: self.mask.value("", &headers), body }
    }

    /// `NAME [BODY]`; the image is `busybox:test` with a command that goes on, unless the body names others.
    fn create(&mut self, step: &str) -> Answer {
        let (name, body) = first_word(step);
        let body = serde_json::from_str(if body.is_empty() { "{}" } else { body });
        let mut body: Value = body.unwrap_or_else(|why| panic!("{step}: {why}"));
        if body.get("Image").is_none() {
            body["Image"] = "busybox:test".into();
            body.as_object_mut().unwrap().entry("Cmd").or_insert(json!(["sleep", "1000"]));
        }
        self.http(&format!("POST /containers/create?name={name} {body}"))
    }

    /// Replaces a container by one that is made from its `inspect`, as Watchtower and Portainer do.
    fn round_trip(&mut self, body: &str) -> Vec<Answer> {
        let created = self.create(&format!("trip {body}"));
        let first = self.http("GET /containers/trip/json");
        let inspected = self.bodies.last().unwrap();
        let mut body = inspected.get("Config").cloned().unwrap_or_else(|| json!({}));
        body["HostConfig"] = inspected["HostConfig"].clone();
        body["NetworkingConfig"]["EndpointsConfig"] =
            inspected["NetworkSettings"]["Networks"].clone();
        self.http("DELETE /containers/trip");
        let mut again = self.create(&format!("trip {body}"));
        again.call = "round trip, create".to_owned();
        if again.status >= 300 {
            return vec![created, first, again];
        }
        let second = self.http("GET /containers/trip/json");
        self.http("DELETE /containers/trip?v=1");
        let changed = diff::of_values("", Some(&first.body), Some(&second.body)).into_iter();
        let body = changed.map(|(path, before, after)| (path, json!([before, after]))).collect();
        let changes = Answer { call: "round trip, changes".to_owned(), body, ..second };
        vec![created, first, again, changes]
    }

    /// `TARGET TEXT`: repeats the call until the answer has that text.
    fn until(&mut self, step: &str) -> Answer {
        let (target, text) = first_word(step);
        let has_text = || self.http(&format!("GET {target}")).body.to_string().contains(text);
        let found =
            Wait::at_most(TIMEOUT).every(Duration::from_millis(50)).try_until(text, has_text);
        let call = format!("until {text}");
        let status = i32::from(found.is_err());
        Answer { call, status, headers: Value::Null, body: Value::Null }
    }

    fn shell(&self, case: &str, script: &str) -> Answer {
        let mut command = Command::new("timeout");
        command.args([
            "--kill-after=2",
            &SCRIPT_TIMEOUT.as_secs().to_string(),
            "bash",
            "-c",
            script,
        ]);
        command.env("DOCKER_HOST", format!("unix://{}", self.daemon.socket().display()));
        command.env("DOCKER_API_VERSION", self.daemon.api).env_remove("DOCKER_CONTEXT");
        command.env("DOCKER_CONFIG", self.daemon.scratch().join(".docker"));
        command.current_dir(self.daemon.scratch()).stdin(Stdio::null());
        let output = self.daemon.netns().run(|| command.output()).unwrap();
        let text = |bytes| self.mask.text(&String::from_utf8_lossy(bytes));
        let body = json!({ "stdout": text(&output.stdout), "stderr": text(&output.stderr) });
        let status = output.status.code().unwrap_or(-1);
        Answer { call: format!("shell {case}"), status, headers: Value::Null, body }
    }
}
