//! The list of keys against the specification, the conversion, and the documentation.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path as FilePath;

use super::*;
use crate::Dialect;
use crate::tests::{client, read_as};

const HEADING: &str = "\n## Keys of compose files\n";

/// Paths of the honoured keys.
pub(super) fn honoured() -> impl Iterator<Item = String> {
    all().filter(|(_, support)| *support == Honoured).map(|(path, _)| path)
}

/// `fixtures/specification` has the paths of all keys in the JSON schema of the specification.
#[test]
fn the_list_has_every_key_of_the_specification() {
    let known: BTreeSet<String> = all().map(|(path, _)| path).collect();
    assert_eq!(known.len(), all().count(), "a key is listed twice");
    let mut not_read: Vec<String> = not_honoured().map(|(path, _)| path + ".").collect();
    not_read.push("services.*.build.".to_owned());

    let specified = include_str!("../../fixtures/specification").lines();
    let is_read = |path: &&str| !not_read.iter().any(|above| path.starts_with(above));
    let specified: BTreeSet<String> = specified.filter(is_read).map(str::to_owned).collect();

    assert_eq!(known, specified);
}

#[test]
fn keys_without_support_are_named() {
    let text = "services:
  a: {image: a, attach: false, mac_address: x, networks: {default: {priority: 1}}}
  gpu: {image: a, models: [a], profiles: [gpu]}";
    let mut project = read_as(text, Dialect::Compose).unwrap();
    let refusal = project.stack("s", &client()).unwrap_err().to_string();
    let expected = "compose.yaml:3:19: services.gpu.models: not supported yet: run the model";
    assert!(refusal.contains(expected), "{refusal}");

    project.choose_profiles(&[]);
    assert!(project.stack("s", &client()).is_ok(), "the service is not deployed");
    let ignored = [
        "services.a.mac_address is ignored: addresses are chosen",
        "services.a.networks.default.priority is ignored: networks are joined in the order of their \
         names",
    ];
    assert_eq!(project.warnings, ignored);
}

#[test]
fn key_is_named_unless_its_value_describes_what_swarm_does() {
    for (key, value, is_named) in [
        ("networks.n.enable_ipv4", "false", true),
        ("networks.n.enable_ipv4", "'${IPV4:-false}'", true),
        ("networks.n.enable_ipv4", "true", false),
        ("networks.n.enable_ipv4", "'${YES}'", false),
        ("networks.n.enable_ipv4", "null", false),
        ("networks.n.ipam.options", "{}", false),
        ("services.a.attach", "true", true),
        ("services.a.oom_kill_disable", "true", true),
        ("services.a.oom_kill_disable", "'false'", false),
        ("services.a.use_api_socket", "true", true),
        ("services.a.use_api_socket", "'${API:-false}'", false),
        ("services.a.mem_swappiness", "0", true),
        ("services.a.cpuset", "0", true),
        ("services.a.domainname", "no", true),
        ("services.a.domainname", "''", false),
        ("services.a.post_start", "[]", false),
    ] {
        let text = key.rsplit('.').fold(value.to_owned(), |it, key| format!("{{{key}: {it}}}"));

        let mut project = read_as(&text, Dialect::Compose).unwrap();
        project.ignore_unsupported();

        let warnings = project.warnings;
        assert_eq!(warnings.iter().any(|it| it.starts_with(key)), is_named, "{text}: {warnings:?}");
    }
}

#[test]
fn the_documentation_has_every_key() {
    let mut expected = "
`swarm up` knows all keys of the Compose Specification; `stack deploy` knows those of Docker's stacks. This
list is made from the code: `SWARM_WRITE_DOCS=1 cargo test -p swarm-compose documentation`.

| honoured in | keys |
|---|---|
"
    .to_owned();
    for (mapping, keys) in KEYS {
        let mapping = if mapping.is_empty() { "the file" } else { &format!("`{mapping}`") };
        let honoured = keys.iter().filter(|(support, _)| *support == Honoured);
        let names = honoured.flat_map(|(_, names)| names.split_whitespace());
        let names: Vec<String> = names.map(|name| format!("`{name}`")).collect();
        writeln!(expected, "| {mapping} | {} |", names.join(", ")).unwrap();
    }
    let mut ignored = Vec::new();
    let mut unsupported = Vec::new();
    for (path, support) in not_honoured() {
        match support {
            Honoured => {}
            Ignored(note) => ignored.push(format!("| `{path}` | {note} |\n")),
            Unsupported(note) => unsupported.push(format!("| `{path}` | {note} |\n")),
        }
    }
    for (title, mut rows) in
        [("ignored with a warning", ignored), ("not supported yet", unsupported)]
    {
        rows.sort();
        write!(expected, "\n| {title} | |\n|---|---|\n{}", rows.concat()).unwrap();
    }
    let path = FilePath::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/compose.md");
    let text = std::fs::read_to_string(&path).unwrap();
    let (before, written) = text.split_once(HEADING).expect("the heading of the last section");
    if std::env::var_os("SWARM_WRITE_DOCS").is_some() {
        std::fs::write(&path, format!("{before}{HEADING}{expected}")).unwrap();
        return;
    }

    assert_eq!(written, expected, "run this test with SWARM_WRITE_DOCS=1");
}
