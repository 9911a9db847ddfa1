//! Files in `fixtures` with what the docker CLI makes of them (`fixtures/record`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::{ClientHost, ComposeError, Dialect, Project, Source, load};

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures")
}

/// The environment of `fixtures/record`, with the fixtures as `/project`.
pub(crate) struct Client {
    variables: BTreeMap<&'static str, &'static str>,
}

pub(crate) fn client() -> Client {
    let variables = [
        ("HOME", "/home/me"),
        ("WORD", "word"),
        ("EMPTY", ""),
        ("YES", "yes"),
        ("PORT", "80"),
        ("COUNT", "3"),
        ("RATIO", "0.5"),
    ];
    Client { variables: variables.into() }
}

impl ClientHost for Client {
    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).map(|value| (*value).to_owned())
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let inside = path.strip_prefix("/project").map_err(io::Error::other)?;
        std::fs::read(fixtures().join(inside))
    }
}

fn source(name: &str) -> Source {
    let text = std::fs::read(fixtures().join(name)).unwrap();
    Source { name: name.to_owned(), text }
}

pub(crate) fn read(text: &str) -> Result<Project, ComposeError> {
    read_as(text, Dialect::Stack)
}

pub(crate) fn read_as(text: &str, dialect: Dialect) -> Result<Project, ComposeError> {
    let source = Source { name: "compose.yaml".to_owned(), text: text.as_bytes().to_vec() };
    load(vec![source], Path::new("/project"), &client(), dialect, true)
}

/// Docker drops the extensions of networks and volumes.
fn without_notes(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let entries = map.iter().filter(|(key, _)| *key != "x-note");
            entries.map(|(key, value)| (key.clone(), without_notes(value))).collect()
        }
        other => other.clone(),
    }
}

#[test]
fn conversion_matches_docker() {
    let mut compared = 0;
    let mut different = Vec::new();
    for entry in std::fs::read_dir(fixtures().join("recorded")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        let over = format!("{name}.override.yaml");
        let mut sources = vec![source(&format!("{name}.yaml"))];
        if fixtures().join(&over).exists() {
            sources.push(source(&over));
        }

        let project = load(sources, Path::new("/project"), &client(), Dialect::Stack, true);
        let ours = project.unwrap_or_else(|error| panic!("{error}")).to_yaml().unwrap();

        let ours: Value = serde_yaml::from_str(&ours).unwrap();
        let dockers: Value = serde_yaml::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        let keys = ours.as_object().unwrap().keys().chain(dockers.as_object().unwrap().keys());
        for key in keys.collect::<BTreeSet<_>>() {
            if without_notes(&ours[key]) != without_notes(&dockers[key]) {
                different.push(format!("{name}: {key}: {}\n  docker: {}", ours[key], dockers[key]));
            }
        }
        compared += 1;
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
    assert!(compared >= 18, "{compared}");
}

/// The long form is itself a compose file that means the same.
#[test]
fn the_long_form_reads_back() {
    let first = load(
        vec![source("every-key.yaml")],
        Path::new("/project"),
        &client(),
        Dialect::Stack,
        true,
    );
    let yaml = first.unwrap().to_yaml().unwrap();
    let again = read(&yaml).unwrap_or_else(|error| panic!("{error}")).to_yaml().unwrap();
    assert_eq!(yaml, again);
}

#[test]
fn errors_name_file_line_and_path() {
    for (text, expected) in [
        ("", "compose.yaml: the file is empty"),
        ("- a", "compose.yaml: the top level must be a mapping"),
        (
            "services:\n  web:\n    imge: x",
            "compose.yaml:3:5: services.web.imge: unknown key; did you mean image?",
        ),
        (
            "services:\n  web:\n    ports: [80,\n      x]",
            "compose.yaml:4:7: services.web.ports.1: x: invalid containerPort",
        ),
        (
            "services:\n  web: {image: '${A'}",
            "compose.yaml:2:9: services.web.image: invalid interpolation",
        ),
        (
            "services:\n  web:\n    mem_limit: 5m",
            "compose.yaml:3:5: services.web.mem_limit: not supported: set resource",
        ),
        ("version: '2.1'", "compose.yaml:1:1: version: unsupported Compose file version: 2.1"),
        ("a: 1\na: 2", "compose.yaml:"),
        ("services:\n  web:\n   image: x\n  api: [", "compose.yaml:"),
        (
            "volumes: {a: {external: true, driver: x}}",
            "compose.yaml:1:11: volumes.a: driver must not",
        ),
        (
            "services: {a: {deploy: {replicas: -1}}}",
            "services.a.deploy.replicas: must be a whole number",
        ),
    ] {
        let error = read(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text:?}: {error}");
    }
}

#[test]
fn floods_are_refused() {
    let mut bomb = "a: &a [x,x,x,x,x,x,x,x,x]\n".to_owned();
    for (name, of) in "bcdefghijkl".chars().zip("abcdefghijk".chars()) {
        bomb += &format!("{name}: &{name} [*{of},*{of},*{of},*{of},*{of},*{of},*{of},*{of}]\n");
    }
    let text = format!("a: &a '{}'\nb: [{}]", "x".repeat(100_000), "*a,".repeat(10_000));
    let floods = [
        ("lists of aliases", bomb),
        ("aliases of a long text", text),
        ("nesting", "[".repeat(100_000)),
        ("a large file", "x".repeat(10 << 20)),
        ("many values", format!("x-a: [{}]\nb: 1", "[],".repeat(170_000))),
        ("deep blocks", "- ".repeat(200_000)),
    ];
    for (name, flood) in floods {
        let before = testkit::clock::thread_time();
        assert!(read(&flood).is_err(), "{name}");
        let took = testkit::clock::thread_time() - before;
        // Ten times as slow as an optimized program.
        assert!(took.as_secs() < 10, "{name}: {took:?}");
    }
}

/// Files of the Compose Specification that name others.
#[test]
fn services_extend_and_files_include_others() {
    let text = "
include: [more/compose.yaml]
x-own: kept
services:
  web: {extends: {file: more/base.yaml, service: base}, image: web, environment: [B=2]}
  small: {extends: web, deploy: {replicas: 1}}
";
    let project = read(text).unwrap_or_else(|error| panic!("{error}"));
    let long: Value = serde_yaml::from_str(&project.to_yaml().unwrap()).unwrap();

    let small = &long["services"]["small"];
    assert_eq!(small["environment"], serde_json::json!({"A": "1", "B": "2"}));
    assert_eq!(small["volumes"][0]["source"], "/project/more/data");
    assert_eq!(long["services"]["included"]["env_file"][0], "own.env");
    assert_eq!(long["x-own"], "kept");
    let endless = read("services: {a: {extends: b}, b: {extends: a}}").unwrap_err().to_string();
    assert!(
        endless.contains("services.a.extends: the chain") || endless.contains("too long"),
        "{endless}"
    );
}

#[test]
fn files_that_include_each_other_are_refused_by_name() {
    let refusal = read("include: [more/circle.yaml]").unwrap_err().to_string();
    let circle = "/project/more/circle.yaml";
    let expected = format!("files include each other: {circle} includes {circle}");
    assert!(refusal.contains(&expected), "{refusal}");
}

#[test]
fn services_of_other_profiles_are_left_out_but_known() {
    let mut project = read("services: {a: {image: a, profiles: [x]}, b: {image: b}}").unwrap();
    project.choose_profiles(&[]);
    let stack = project.stack("s", &client()).unwrap();
    assert_eq!(stack.services.len(), 1);
    assert_eq!(Vec::from_iter(stack.disabled), ["s_a"]);
}

#[test]
fn empty_profile_is_enabled_unless_another_is_chosen() {
    for (chosen, services) in [(vec![], 1), (vec!["x".to_owned()], 0)] {
        let mut project = read("services: {a: {image: a, profiles: ['']}}").unwrap();

        project.choose_profiles(&chosen);

        assert_eq!(project.config.services.len(), services, "{chosen:?}");
    }
}

#[test]
fn an_optional_dependency_may_be_left_out() {
    let stack = |required: bool| {
        let text = format!(
            "services: {{db: {{image: a, profiles: [x]}}, api: {{image: b, depends_on: {{db:
             {{condition: service_healthy, required: {required}}}}}}}}}"
        );
        let mut project = read(&text).unwrap();
        project.choose_profiles(&[]);
        project.stack("s", &client())
    };
    assert!(stack(false).unwrap().services[0].spec.depends_on.is_empty());
    assert!(stack(true).unwrap_err().to_string().contains("its profile is not enabled"));
}

#[test]
fn images_that_are_built_get_names() {
    let text =
        b"services: {web: {build: .}, db: {image: 'db:1', build: {context: db}}, c: {image: c}}";
    let source = Source { name: "compose.yaml".to_owned(), text: text.to_vec() };
    let mut project =
        load(vec![source], Path::new("/project"), &client(), Dialect::Compose, true).unwrap();

    let builds = project.name_builds("shop");

    let summaries = builds.iter().map(|it| (it.service.as_str(), it.image.as_str(), it.is_named));
    assert_eq!(summaries.collect::<Vec<_>>(), [("db", "db:1", true), ("web", "shop-web", false)]);
    let stack = project.stack("shop", &client()).unwrap();
    assert_eq!((stack.services.len(), stack.warnings.len()), (3, 0));
}

#[test]
fn notice_that_applies_to_many_services_takes_one_line() {
    let text = "
x-common: &common
  image: a${IMAGE}${TAG}
  pull_policy: daily
  mac_address: 02:42:ac:11:00:02
services:
  a: *common
  b: *common
  c: *common
  d: {image: a, pull_policy: build}
";

    let project = read_as(text, Dialect::Compose).unwrap();
    let stack = project.stack("s", &client()).unwrap();

    let of_files = [
        "variable IMAGE is not set, and becomes an empty string (same for TAG)",
        "services.a.mac_address is ignored: addresses are chosen (same for b, c)",
    ];
    assert_eq!(project.warnings, of_files);
    let of_stack = [
        "services.a.pull_policy: `daily` works like `missing`; `swarm up --pull` takes a newer \
         image (same for b, c)",
        "services.d.pull_policy: `build` works like `missing`; `swarm up --build` builds the image again",
    ];
    assert_eq!(stack.warnings, of_stack);
}
