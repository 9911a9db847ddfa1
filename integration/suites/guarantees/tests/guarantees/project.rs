//! The folder of one stack: its compose file, secrets and source code.

use std::collections::BTreeMap;
use std::time::Duration;

use guarantees::{Mode, PORT, Release};
use serde_json::{Value, json};

use crate::images;

/// The keys of `set`, with their defaults.
const DEFAULTS: [(&str, &str); 27] = [
    ("image", "witness:1"),
    ("mode", "serve"),
    ("value", "1"),
    ("secret", "1"),
    ("source", "1"),
    ("replicas", "1"),
    ("restart", "any"),
    ("order", "stop-first"),
    ("network", "default"),
    ("build", ""),
    ("bind", ""),
    ("mount", ""),
    ("volume", ""),
    ("shared", ""),
    ("history", ""),
    ("log", ""),
    ("port", ""),
    ("attempts", ""),
    ("check", ""),
    ("readiness", ""),
    ("constraint", ""),
    ("label", ""),
    ("excess", ""),
    ("route", ""),
    ("drain", ""),
    ("needs", ""),
    ("registry", ""),
];

/// The name under which nodes find the model of Docker Hub.
pub(crate) const REGISTRY: &str = "registry.test";

/// The period of a volume's history. Nodes then take a snapshot every 5 s.
pub(crate) const HISTORY: Duration = Duration::from_secs(300);

/// All other services wait until the service of this name has completed.
pub(crate) const MIGRATION: &str = "migrate";

/// Ends the name of the second project on a folder's files.
pub(crate) const STAGING: &str = "-staging";
/// Precedes the published ports of the second project, so that no port conflict hides a data conflict.
const STAGING_PORT_PREFIX: &str = "1";

#[derive(Clone, Debug)]
pub(crate) enum Edit {
    /// Adds the service if the file lacks it.
    Set(String, Vec<(String, String)>),
    Rename(String, String),
    Remove(String),
}

/// The settings of a service, with each key of [`DEFAULTS`].
pub(crate) type Service = BTreeMap<String, String>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Project {
    pub(crate) name: String,
    pub(crate) services: BTreeMap<String, Service>,
}

/// The number in the tag of a witness's image.
pub(crate) fn image_number(name: &str) -> u32 {
    images::number(name).unwrap()
}

pub(crate) fn replicas(service: &Service) -> usize {
    service["replicas"].parse().unwrap()
}

pub(crate) fn is_folder(store: &str) -> bool {
    store.starts_with("./")
}

/// The folder with the files of a stack.
pub(crate) fn folder_of(stack: &str) -> &str {
    stack.strip_suffix(STAGING).unwrap_or(stack)
}

/// The shell line that sets the compose file's variables for a stack.
pub(crate) fn exports(stack: &str) -> String {
    if stack.ends_with(STAGING) {
        format!("export PROJECT={stack} PORT_PREFIX={STAGING_PORT_PREFIX}")
    } else {
        String::new()
    }
}

impl Project {
    pub(crate) fn folder(&self) -> &str {
        folder_of(&self.name)
    }

    pub(crate) fn is_staging(&self) -> bool {
        self.name.ends_with(STAGING)
    }

    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.into(), services: BTreeMap::new() }
    }

    pub(crate) fn has_key(key: &str) -> bool {
        DEFAULTS.iter().any(|it| it.0 == key)
    }

    /// A rename or removal of a missing service changes nothing, so any part of a script can run.
    pub(crate) fn edit(&mut self, edit: &Edit) {
        match edit {
            Edit::Set(name, settings) => {
                let new = || DEFAULTS.map(|(key, value)| (key.into(), value.into())).into();
                self.services.entry(name.clone()).or_insert_with(new).extend(settings.clone());
            }
            Edit::Rename(old, new) => {
                let service = self.services.remove(old);
                self.services.extend(service.map(|it| (new.clone(), it)));
            }
            Edit::Remove(name) => drop(self.services.remove(name)),
        }
    }

    /// What the witnesses of a service must report after a build and a deploy.
    pub(crate) fn release(&self, name: &str) -> Release {
        let folder = self.folder();
        let service = &self.services[name];
        Release {
            stack: self.name.clone(),
            service: name.into(),
            image: image_number(&service["image"]),
            source: match &*service["build"] {
                "" => String::new(),
                _ => format!("{folder}-{name}-{}", service["source"]),
            },
            value: service["value"].clone(),
            secret: format!("{folder}-{}", service["secret"]),
            store: self.store(&service["mount"], &self.name),
            mode: Mode::parse(&service["mode"]).expect("a mode of the witness"),
        }
    }

    /// The name of a service's image in the registry; `None` if it is loaded or built, or without the service.
    pub(crate) fn pulled_image(&self, name: &str) -> Option<String> {
        let service = self.services.get(name).filter(|it| it["build"].is_empty())?;
        let prefix = match &*service["registry"] {
            "" => return None,
            "private" => "",
            "public" => "public-",
            other => panic!("unknown kind of repository: {other}"),
        };
        Some(format!("{REGISTRY}/{prefix}{}/{}", self.folder(), service["image"]))
    }

    /// The folder or volume behind a value of `mount`, in the project with this name.
    fn store(&self, mount: &str, project: &str) -> String {
        if mount.is_empty() || is_folder(mount) {
            return mount.into();
        }
        let has_fixed_name = self.mounting(mount).any(|it| !it["volume"].is_empty());
        let prefix = if has_fixed_name { self.folder() } else { project };
        format!("{prefix}_{mount}")
    }

    fn mounting(&self, mount: &str) -> impl Iterator<Item = &Service> {
        self.services.values().filter(move |it| it["mount"] == mount)
    }

    /// The services that mount a store.
    pub(crate) fn writers(&self, store: &str) -> impl Iterator<Item = &Service> {
        self.services.values().filter(move |it| self.store(&it["mount"], &self.name) == store)
    }

    /// Whether a service has several replicas on a store.
    pub(crate) fn replicates(&self, store: &str) -> bool {
        self.writers(store).any(|it| replicas(it) > 1)
    }

    pub(crate) fn is_external(&self, store: &str) -> bool {
        !is_folder(store) && self.writers(store).any(|it| it["volume"] == "external")
    }

    /// Whether the files declare a store shared. They cannot label an external volume.
    pub(crate) fn shares(&self, store: &str) -> bool {
        !self.is_external(store) && self.writers(store).any(|it| it["shared"] == "true")
    }

    /// The folder that the files keep outside the pool, in each of their volumes.
    pub(crate) fn log(&self) -> Option<&'static str> {
        let mut services = self.services.values();
        let service = services.find(|it| it["log"] == "true" && it["history"] == "true")?;
        Some(if service["image"].starts_with("postgres:") { "pg/pg_wal" } else { "log" })
    }

    pub(crate) fn port(&self, service: &str) -> Option<u16> {
        let port: u16 = self.services[service]["port"].parse().ok()?;
        let prefix = if self.is_staging() { STAGING_PORT_PREFIX } else { "" };
        format!("{prefix}{port}").parse().ok()
    }

    /// The content of each file, by its path in the folder. Both projects have the same files.
    pub(crate) fn files(&self) -> BTreeMap<String, String> {
        let mut compose = json!({"services": {}});
        let mut files =
            BTreeMap::from([("external.secret".into(), format!("{}-external", self.folder()))]);
        for (name, service) in &self.services {
            let release = self.release(name);
            compose["services"][name] = self.service_json(service, &release);
            compose["networks"][&service["network"]] = json!({});
            compose["secrets"][name] = match &*service["secret"] {
                "external" => {
                    json!({"external": true, "name": format!("{}_external", self.folder())})
                }
                _ => json!({"file": format!("{name}.secret")}),
            };
            if !release.store.is_empty() && !is_folder(&release.store) {
                compose["volumes"][&service["mount"]] = self.volume_json(&service["mount"]);
            }
            files.insert(format!("{name}.keys/key"), release.secret.clone());
            files.insert(format!("{name}.secret"), release.secret);
            let instruction = match &*service["build"] {
                "" => continue,
                "copy" => "COPY source /source",
                "bind" => "RUN --mount=type=bind,target=/src cp /src/source /source",
                other => panic!("unknown kind of build: {other}"),
            };
            let dockerfile = format!("FROM {}\n{instruction}\n", service["image"]);
            files.insert(format!("{name}/Dockerfile"), dockerfile);
            files.insert(format!("{name}/source"), release.source);
        }
        files.insert("compose.yaml".into(), format!("{compose:#}\n"));
        files
    }

    fn volume_json(&self, mount: &str) -> Value {
        let store = self.store(mount, &self.name);
        if self.is_external(&store) {
            return json!({"external": true, "name": store});
        }
        // On a busy machine, the default limit would fail copies without any fault.
        let mut json = json!({"labels": {"swarm.volume.max-pause": "30s"}});
        if self.services.values().any(|it| it["history"] == "true") {
            json["labels"]["swarm.volume.history"] = json!(format!("{}s", HISTORY.as_secs()));
        }
        if let Some(log) = self.log() {
            json["labels"]["swarm.volume.log"] = json!(log);
        }
        if self.shares(&store) {
            json["labels"]["swarm.volume.shared"] = json!("true");
        }
        if self.mounting(mount).any(|it| it["volume"] == "fixed") {
            json["name"] = json!(store);
        }
        json
    }

    fn service_json(&self, service: &Service, release: &Release) -> Value {
        let name = &release.service;
        let project = format!("${{PROJECT:-{}}}", self.folder());
        let number = |key: &str| service[key].parse::<u32>().unwrap();
        // On a busy machine, a witness can take seconds to reach its crash. The crash ends the watch.
        let monitor = if release.mode.fails_at_once() { "30s" } else { "2s" };
        let update = json!({"order": service["order"], "monitor": monitor});
        let rollback = json!({"order": service["order"], "monitor": "2s"});
        let mut json = json!({
            "environment": {
                "PROJECT": project, "SERVICE": name, "VALUE": release.value,
                "STORE": self.store(&service["mount"], &project), "MODE": release.mode,
            },
            "secrets": [{"source": name, "target": "key"}],
            "networks": [service["network"]],
            "deploy": {
                "replicas": number("replicas"),
                "restart_policy": {"condition": service["restart"], "delay": "1s"},
                "update_config": update,
                "rollback_config": rollback,
            },
        });
        for (key, value) in service.iter().filter(|(_, value)| !value.is_empty()) {
            match key.as_str() {
                "image" if service["build"].is_empty() => {
                    json["image"] = json!(self.pulled_image(name).as_ref().unwrap_or(value));
                }
                "build" => json["build"] = json!(name),
                "mount" => json["volumes"] = json!([format!("{value}:/data")]),
                "port" => json["ports"] = json!([format!("${{PORT_PREFIX:-}}{value}:{PORT}")]),
                "attempts" => json["deploy"]["restart_policy"]["max_attempts"] = json!(number(key)),
                "constraint" => json["deploy"]["placement"]["constraints"] = json!([value]),
                "label" => json["deploy"]["labels"] = json!([value]),
                "route" => {
                    let address = format!("swarm.https={project}.internal");
                    json["deploy"]["labels"] = json!([address, hostile_route_label(value)]);
                }
                "drain" => {
                    json["environment"]["DRAIN"] = json!(value);
                    json["stop_grace_period"] = json!(format!("{}s", 3 * number(key)));
                }
                "needs" if self.services.contains_key(value) => {
                    json["environment"]["NEEDS"] = json!(value);
                    json["depends_on"][value] = json!({"condition": "service_started"});
                }
                "excess" => add_excess(&mut json, value),
                "check" => {
                    json["healthcheck"] = json!({
                        "test": format!("wget -qO /dev/null 127.0.0.1:{PORT}"), "retries": 1,
                        "interval": "10s", "start_interval": "1s", "start_period": value,
                    });
                }
                _ => {}
            }
        }
        if service["restart"].is_empty() {
            json["deploy"].as_object_mut().unwrap().remove("restart_policy");
        }
        if is_folder(&release.store) && self.shares(&release.store) {
            add_label(&mut json, "swarm.shared-folders=/data");
        }
        add_readiness(&mut json, &service["readiness"]);
        bind_secret(&mut json, name, &service["bind"]);
        if name != MIGRATION && self.services.contains_key(MIGRATION) {
            json["depends_on"][MIGRATION] = json!({"condition": "service_completed_successfully"});
        }
        json
    }
}

/// Adds a readiness check that passes while the witness answers, unless `interval` is empty.
fn add_readiness(service: &mut Value, interval: &str) {
    if interval.is_empty() {
        return;
    }
    add_label(service, &format!("swarm.readiness.command=wget -qO /dev/null 127.0.0.1:{PORT}"));
    add_label(service, &format!("swarm.readiness.interval={interval}"));
}

fn add_label(service: &mut Value, label: &str) {
    let mut labels = service["deploy"]["labels"].as_array().cloned().unwrap_or_default();
    labels.push(json!(label));
    service["deploy"]["labels"] = labels.into();
}

/// Replaces the secret of a service by a read-only bind mount with the same content.
fn bind_secret(service: &mut Value, name: &str, kind: &str) {
    let bind = match kind {
        "" => return,
        "file" => format!("./{name}.keys/key:/run/secrets/key:ro"),
        "folder" => format!("./{name}.keys:/run/secrets:ro"),
        _ => panic!("unknown kind of bind: {kind}"),
    };
    let others = service["volumes"].as_array().cloned().unwrap_or_default();
    service["volumes"] = others.into_iter().chain([json!(bind)]).collect();
    service["secrets"] = json!([]);
}

/// A label of a route whose value attacks the proxy that all stacks share. No deploy may accept it.
fn hostile_route_label(option: &str) -> String {
    let value = match option {
        "allow" | "hsts" | "compress" | "sticky" => "{{ env `PATH` }}",
        "basic-auth" => "/etc/swarm-proxy/routes.yml",
        "forward-auth" => "http://127.0.0.1:8402/",
        "headers" => "X-A: b\r\nContent-Length: 0",
        "redirect" => "a.internal`)||HostRegexp(`.+",
        _ => panic!("unknown option of a route: {option}"),
    };
    format!("swarm.https.{option}={value}")
}

/// Makes a service far larger, or far more expensive to expand, than any application needs.
fn add_excess(service: &mut serde_json::Value, kind: &str) {
    match kind {
        "hostname" => service["hostname"] = json!("h".repeat(1 << 20)),
        "variables" => {
            (0..100).for_each(|n| service["environment"][format!("V{n}")] = json!("v".repeat(2000)))
        }
        "templates" => {
            service["deploy"]["labels"] = (0..990).map(|n| format!("label{n}=x")).collect();
            service["hostname"] = json!("{{range .Service.Labels}}{{end}}".repeat(120));
        }
        _ => panic!("unknown excess {kind}"),
    }
}
