//! The compose file of the stack, and its edits.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use swarm_compose::ClientHost;

use crate::fleet::guarantees::{Release, Requested};

pub(super) const STACK: &str = "shop";

/// The settings of a service, by the names that edits use.
type Settings = BTreeMap<String, String>;

#[derive(Default)]
pub(super) struct ComposeFile {
    services: BTreeMap<String, Settings>,
    /// The content of the secret's file.
    secret: u64,
    builds: u64,
}

impl ComposeFile {
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.services.keys().map(String::as_str)
    }

    /// A new image, whose name sorts after all earlier ones. Its end tells agents how it behaves.
    pub(super) fn build(&mut self, behaviour: &str) -> String {
        self.builds += 1;
        format!("app:{:06}-{behaviour}", self.builds)
    }

    /// `None` if the edit does not fit the file.
    pub(super) fn edit(&mut self, words: &[&str]) -> Option<()> {
        match *words {
            ["secret"] => self.secret += 1,
            [key, "add"] => {
                self.services.entry(key.to_owned()).or_default();
                self.edit(&[key, "image", "good"])?;
            }
            [key, "remove"] if self.services.len() > 1 => _ = self.services.remove(key)?,
            [key, "rename", new] => {
                let settings = self.services.remove(key)?;
                self.services.insert(new.to_owned(), settings);
            }
            [key, name, "none"] if name != "condition" => {
                self.services.get_mut(key)?.remove(name);
            }
            [key, name, value] => {
                let value = if name == "image" { self.build(value) } else { value.to_owned() };
                self.services.get_mut(key)?.insert(name.to_owned(), value);
            }
            _ => return None,
        }
        Some(())
    }

    pub(super) fn yaml(&self) -> String {
        let services = self.services.iter().map(|(key, it)| format!("  {key}:{}", service(it)));
        let single = "{labels: {swarm.volume.scope: single}}";
        format!(
            "services:\n{}volumes: {{data: {single}, files: {single}}}\n\
             networks: {{back: {{}}}}\nsecrets: {{key: {{file: ./key}}}}\n",
            String::from_iter(services)
        )
    }

    /// What the file asks for, without the product's reading of it.
    pub(super) fn release(&self) -> Release {
        let requested = |it: &Settings| Requested {
            image: it["image"].clone(),
            env: it.get("variable").map(|value| format!("V={value}")).into_iter().collect(),
            secret: it.get("secret").map(|_| self.secret.to_string().into()),
            volume: it.get("volume").map(|name| format!("{STACK}_{name}")),
            replicas: it.get("replicas").map(|count| count.parse().unwrap()),
        };
        self.services.iter().map(|(key, it)| (format!("{STACK}_{key}"), requested(it))).collect()
    }
}

impl ClientHost for ComposeFile {
    fn variable(&self, _: &str) -> Option<String> {
        None
    }

    fn read(&self, _: &Path) -> io::Result<Vec<u8>> {
        Ok(self.secret.to_string().into())
    }
}

/// A service with a host folder has a constraint, as `swarm up` demands on a laptop.
fn service(settings: &Settings) -> String {
    let with = |name: &str, form: &str| {
        settings.get(name).map(|value| form.replace('%', value)).unwrap_or_default()
    };
    let fields = |names: &[&str]| -> String {
        names.iter().map(|name| with(name, &format!("{name}: %, "))).collect()
    };
    let port = settings.get("port").and_then(|it| it.split_once(':'));
    let port = port.map(|(port, mode)| format!("{{target: 80, published: {port}, mode: {mode}}}"));
    let lines = [
        with("image", "image: %"),
        with("variable", "environment: [V=%]"),
        with("network", "networks: [%]"),
        with("secret", "secrets: [%]"),
        format!("ports: [{}]", port.unwrap_or_default()),
        format!("volumes: [{}{}]", with("volume", "'%:/data', "), with("folder", "'/srv/%:/%'")),
        "deploy:".to_owned(),
        with("replicas", "  replicas: %"),
        with("folder", "  placement: {constraints: [node.labels.zone==a]}"),
        format!("  restart_policy: {{{}delay: 5s}}", fields(&["condition", "max_attempts"])),
        format!("  update_config: {{{}}}", fields(&["order", "delay", "failure_action"])),
    ];
    format!("\n    {}\n", lines.join("\n    "))
}
