//! The script that makes the imported objects here: labels of nodes, what belongs to no stack, and then
//! each stack.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt::Write;
use std::path::PathBuf;

use swarm_compose::{CONFIGS, file_name};
use swarm_types::spec::network::NetworkSpec;
use swarm_types::spec::secret::ConfigSpec;

use crate::read::{Import, StackFile};

/// Variable with the path of the program; by default `swarm` of PATH.
pub(super) const PROGRAM: &str = "SWARM_PROGRAM";

/// The error for a volume that no node has; it follows the volume's name. The script prints it in
/// double quotes, so it must not contain `"`, `$`, a backslash or a backtick.
pub const MISSING_VOLUME: &str = "is on no node here: copy it with 'swarm import --volumes' while \
    its service runs there, or see docs/reference/import.md to copy it by hand or to start empty";

/// Variables with which a script uses this program and the same daemon.
pub type Environment = [(&'static str, OsString); 2];

/// The variables for the daemon at `socket`.
///
/// # Errors
///
/// The path of this program is unknown.
pub fn environment(socket: PathBuf) -> std::io::Result<Environment> {
    Ok([(PROGRAM, std::env::current_exe()?.into()), ("SWARM_SOCKET", socket.into())])
}

/// Returns the script. It can run repeatedly, because it keeps existing objects. At its end it lists
/// the steps that failed. It skips a stack if a volume of that stack is missing from the cluster.
pub fn script(import: &Import, files: &[StackFile]) -> String {
    let mut text = format!(
        "#!/bin/sh
# Makes what `swarm import` found: run it on a manager. It may run again.
cd \"$(dirname \"$0\")\" || exit 1
swarm() {{ command \"${{{PROGRAM}:-swarm}}\" \"$@\"; }}
has() {{ swarm \"$1\" inspect \"$2\" >/dev/null 2>&1; }}
# Keeps services from starting on an empty volume.
has_volumes() {{
    all=$(for node in $(swarm node ls --quiet); do swarm volume ls --quiet --node \"$node\"; done)
    missing=
    for name; do
        printf '%s\\n' \"$all\" | grep -qxF -e \"$name\" && continue
        missing=1
        echo \"volume $name {MISSING_VOLUME}\" >&2
    done
    [ -z \"$missing\" ]
}}
failed=
"
    );
    let mut step = |before: &str, words: &[String], name: &str| {
        let words: Vec<String> = words.iter().map(|word| quoted(word)).collect();
        let name = quoted(&format!(" {name}"));
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "{before}swarm {} || failed=$failed{name}", words.join(" "));
    };
    for node in import.nodes.iter().filter(|node| !node.labels.is_empty()) {
        let labels = node.labels.iter().flat_map(|(key, value)| flag("--label-add", key, value));
        let mut words = vec!["node".to_owned(), "update".to_owned()];
        words.extend(labels);
        words.push(node.hostname.clone());
        step("", &words, &node.hostname);
    }
    for network in shared_networks(import) {
        let name = &network.annotations.name;
        step(&format!("has network {} || ", quoted(name)), &create_network(network), name);
    }
    let configs = import.objects.configs.iter();
    for config in configs.filter(|it| it.annotations.stack().is_empty()) {
        let name = &config.annotations.name;
        step(&format!("has config {} || ", quoted(name)), &create_config(config), name);
    }
    for file in files {
        let words =
            ["stack", "deploy", "--with-registry-auth", "-c", &file.file_name(), &file.stack];
        let volumes: Vec<String> =
            import.volume_names(&file.stack).iter().map(|name| quoted(name)).collect();
        let before = if volumes.is_empty() {
            String::new()
        } else {
            format!("has_volumes {} && ", volumes.join(" "))
        };
        step(&before, &words.map(str::to_owned), &file.stack);
    }
    text + "[ -z \"$failed\" ] || { echo \"failed:$failed\" >&2; exit 1; }\n"
}

/// Returns true if `script` sets each data label on exactly the nodes that have the data. A script
/// from an earlier import can be wrong, because tasks may have moved since.
#[must_use]
pub fn labels_data_nodes(import: &Import, script: &str) -> bool {
    import.data_labels().into_iter().all(|key| {
        let label = format!(" {key}=true ");
        let lines: Vec<&str> = commands(script).filter(|line| line.contains(&label)).collect();
        let holders = import.nodes.iter().filter(|node| node.labels.contains_key(key));
        let hosts: Vec<String> =
            holders.map(|it| format!(" {} || ", quoted(&it.hostname))).collect();
        hosts.iter().all(|host| lines.iter().any(|line| line.contains(host)))
            && lines.iter().all(|line| hosts.iter().any(|host| line.contains(host)))
    })
}

/// Whether a script deploys a file. The user may have left the stack out, or the script is older.
#[must_use]
pub fn deploys(script: &str, file: &StackFile) -> bool {
    let name = format!(" {} ", quoted(&file.file_name()));
    commands(script).any(|line| line.contains("stack deploy") && line.contains(&name))
}

/// The lines of a script that are not comments.
fn commands(script: &str) -> impl Iterator<Item = &str> {
    script.lines().filter(|line| !line.trim_start().starts_with('#'))
}

/// Networks that services use and no stack creates.
fn shared_networks(import: &Import) -> impl Iterator<Item = &NetworkSpec> {
    let services = import.objects.services.iter();
    let used = services.flat_map(|service| &service.task.networks);
    let used: BTreeSet<_> = used.map(|network| network.target).collect();
    let networks = import.objects.networks.iter().filter(move |(id, network)| {
        let target = swarm_types::spec::task::NetworkTarget::Network(**id);
        network.annotations.stack().is_empty() && used.contains(&target)
    });
    networks.map(|(_, network)| network)
}

fn create_network(network: &NetworkSpec) -> Vec<String> {
    let mut words = vec!["network".to_owned(), "create".to_owned()];
    let flags = [
        (network.attachable, "--attachable"),
        (network.internal, "--internal"),
        (network.ipv6, "--ipv6"),
    ];
    words.extend(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| (*flag).to_owned()));
    words.extend(network.driver.options.iter().flat_map(|(key, value)| flag("--opt", key, value)));
    words.extend(labels(&network.annotations));
    for config in network.ipam.iter().flat_map(|ipam| &ipam.configs) {
        words.extend(["--subnet".to_owned(), config.subnet.to_string()]);
        words.extend(config.gateway.iter().flat_map(|it| ["--gateway".to_owned(), it.to_string()]));
        words.extend(config.range.iter().flat_map(|it| ["--ip-range".to_owned(), it.to_string()]));
    }
    words.push(network.annotations.name.clone());
    words
}

fn create_config(config: &ConfigSpec) -> Vec<String> {
    let name = &config.annotations.name;
    let mut words = vec!["config".to_owned(), "create".to_owned()];
    words.extend(labels(&config.annotations));
    if let Some(driver) = &config.templating {
        words.extend(["--template-driver".to_owned(), driver.name.clone()]);
    }
    words.extend([name.clone(), format!("{CONFIGS}/{}", file_name(name))]);
    words
}

fn labels(annotations: &swarm_types::spec::Annotations) -> impl Iterator<Item = String> {
    annotations.labels.iter().flat_map(|(key, value)| flag("--label", key, value))
}

fn flag(flag: &str, key: &str, value: &str) -> [String; 2] {
    [flag.to_owned(), format!("{key}={value}")]
}

/// A word as a shell reads it.
pub(super) fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./=:,@%+".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use serde_json::{Value, json};

    use super::*;
    use crate::read::Answers;

    fn import() -> Import {
        let spec =
            |name: &str, labels: Value| json!({ "Name": name, "Labels": labels, "Data": "" });
        let network = "7rdd7xzqm1afp5ilhuenavhn7";
        Import::read(&Answers {
            nodes: json!([{
                "ID": "1", "Description": { "Hostname": "vm1" },
                "Spec": { "Labels": { "disk": "ssd", "it's": "a b" } }
            }]),
            networks: json!([{
                "Name": "proxy", "Id": network, "Scope": "swarm", "Attachable": true,
                "Options": { "encrypted": "" },
                "IPAM": { "Config": [{ "Subnet": "10.5.0.0/24", "Gateway": "10.5.0.1" }] }
            }]),
            configs: json!([{ "Spec": spec("site", json!({ "a": "b" })) }]),
            services: json!([{ "Spec": {
                "Name": "web",
                "TaskTemplate": {
                    "ContainerSpec": { "Image": "web:1" }, "Networks": [{ "Target": network }]
                }
            } }]),
            ..Answers::default()
        })
    }

    #[test]
    fn script_creates_missing_objects_and_reports_failures() {
        let import = import();
        let dir = tempfile::tempdir().unwrap();
        let [script_file, program] = ["apply.sh", "program"].map(|name| dir.path().join(name));
        std::fs::write(&script_file, script(&import, &import.files())).unwrap();
        // Prints each word on its own, and knows only the config.
        let fake = "#!/bin/sh\n[ \"$2\" != inspect ] || exec test \"$1\" = config\n\
                    printf '[%s]' \"$@\"; echo; [ \"$1\" != stack ]\n";
        std::fs::write(&program, fake).unwrap();
        let fake = ["sh", program.to_str().unwrap()];

        // `sh PROGRAM` instead of PROGRAM, which may still be open for writing in another thread's fork.
        let text = std::fs::read_to_string(&script_file).unwrap();
        let text = text.replace(&format!("command \"${{{PROGRAM}:-swarm}}\""), &fake.join(" "));
        let ran = Command::new("sh").args(["-c", &text]).output().unwrap();

        let expected = "[node][update][--label-add][disk=ssd][--label-add][it's=a b][vm1]\n\
            [network][create][--attachable][--opt][encrypted=][--subnet][10.5.0.0/24][proxy]\n\
            [stack][deploy][--with-registry-auth][-c][standalone.yml][standalone]\n";
        assert_eq!(String::from_utf8_lossy(&ran.stdout), expected, "{text}");
        assert_eq!(String::from_utf8_lossy(&ran.stderr), "failed: standalone\n");
        assert_eq!(ran.status.code(), Some(1));
    }

    #[test]
    fn stack_in_a_comment_is_not_deployed() {
        let import = import();
        let files = import.files();
        let text = script(&import, &files);

        assert!(deploys(&text, &files[0]));
        assert!(!deploys(&text.replace("swarm stack", "# swarm stack"), &files[0]));
    }

    #[test]
    fn script_deploys_no_stack_whose_volume_is_on_no_node() {
        let service = |stack: &str| {
            let mounts = json!([{ "Type": "volume", "Source": stack, "Target": "/data" }]);
            let template = json!({ "ContainerSpec": { "Image": "pg:1", "Mounts": mounts } });
            let labels = json!({ "com.docker.stack.namespace": stack });
            let name = format!("{stack}_db");
            json!({ "Spec": { "Name": name, "Labels": labels, "TaskTemplate": template } })
        };
        let services = json!([service("blog"), service("shop")]);
        let import = Import::read(&Answers { services, ..Answers::default() });
        // Node w1 has only a partial copy of `blog`.
        let fake = "case \"$*\" in node*) echo w1 w2;; *w1) echo blog.importing;; \
                    *w2) echo shop;; *) echo \"$6\";; esac";
        let program = format!("command \"${{{PROGRAM}:-swarm}}\" \"$@\"");
        let text = script(&import, &import.files()).replace(&program, fake);

        let ran = Command::new("sh").args(["-c", &text]).output().unwrap();

        assert_eq!(String::from_utf8_lossy(&ran.stdout), "shop\n", "{text}");
        let expected = format!("volume blog {MISSING_VOLUME}\nfailed: blog\n");
        assert_eq!(String::from_utf8_lossy(&ran.stderr), expected);
    }
}
