//! Fails when the repository no longer has the shape `docs/concepts/architecture.md` describes.

#![cfg(test)]

mod cycles;
mod messages;
mod style;
mod tasks;
mod terms;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use layout::floor;
use serde_json::Value;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").canonicalize().unwrap()
}

/// Runs cargo in the repository, and returns its standard output.
fn cargo(arguments: &[&str]) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    let output = cargo.arg("--offline").args(arguments).current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn metadata() -> Value {
    serde_json::from_str(&cargo(&["metadata", "--no-deps", "--format-version", "1"])).unwrap()
}

fn packages(metadata: &Value) -> Vec<&Value> {
    metadata["packages"].as_array().unwrap().iter().collect()
}

fn name(package: &Value) -> &str {
    package["name"].as_str().unwrap()
}

#[test]
fn every_arrow_points_down() {
    let metadata = metadata();

    for package in packages(&metadata) {
        let Some(upper) = floor(name(package)) else { continue };
        for dependency in package["dependencies"].as_array().unwrap() {
            if dependency["kind"] == "dev" {
                continue;
            }
            let Some(lower) = floor(name(dependency)) else { continue };
            assert!(
                lower < upper,
                "{} (floor {upper}) must not see {} (floor {lower})",
                name(package),
                name(dependency)
            );
        }
    }
}

#[test]
fn every_crate_of_the_product_has_a_floor_and_no_other_package_does() {
    let metadata = metadata();

    for package in packages(&metadata) {
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        let inside = manifest.strip_prefix(root()).unwrap();
        let product = inside.starts_with("crates") || inside.starts_with("cni");
        assert_eq!(floor(name(package)).is_some(), product, "{}", inside.display());
    }
}

#[test]
fn architecture_page_has_every_crate_and_only_real_arrows() {
    let page = std::fs::read_to_string(root().join("docs/concepts/architecture.md")).unwrap();
    // The lines of the first picture, as the ids of their boxes.
    let id = |text: &str| text.split('[').next().unwrap().trim().replace('_', "-");
    let picture = page.split("```").nth(1).unwrap();
    let lines: Vec<Vec<String>> =
        picture.lines().map(|line| line.split(" --> ").map(id).collect()).collect();
    let metadata = metadata();

    for package in packages(&metadata) {
        let Some(layer) = floor(name(package)) else { continue };
        let short = name(package).trim_start_matches("swarm-");
        let rows = [format!("| {layer} | `{short}` |"), format!("| {layer} | [`/{short}`]")];
        assert!(rows.iter().any(|row| page.contains(row.as_str())), "no row {}", rows[0]);
        assert!(lines.iter().flatten().any(|it| it == short), "the picture lacks {short}");

        let dependencies = package["dependencies"].as_array().unwrap();
        for arrow in lines.iter().filter(|line| line.len() == 2 && line[0] == short) {
            let lower = format!("swarm-{}", arrow[1]);
            assert!(dependencies.iter().any(|it| name(it) == lower), "{short} lacks {lower}");
        }
    }
}

/// Each path behind `crate::` in the code of a crate, with the module of its file.
fn imports(name: &str) -> Vec<(String, String)> {
    let source = root().join("crates").join(name).join("src");
    let mut files = Vec::new();
    rust_files(&source, &mut files);
    files.retain(|it| !it.ends_with("tests.rs"));
    let mut found = Vec::new();
    for file in files {
        let module = file.strip_prefix(&source).unwrap().with_extension("");
        let module = module.to_str().unwrap().replace('/', "::");
        let text = std::fs::read_to_string(&file).unwrap();
        let code: String = text.lines().filter(|it| !it.trim_start().starts_with("//")).collect();
        for rest in code.split("crate::").skip(1) {
            let end = rest.find(|it: char| !it.is_alphanumeric() && !"_:".contains(it)).unwrap();
            let (path, rest) = rest.split_at(end);
            let list = rest.strip_prefix('{').map_or("", |it| it.split_once('}').unwrap().0);
            let items = list.trim_end_matches([',', ' ']).split(',');
            found.extend(items.map(|it| (module.clone(), format!("{path}{}", it.trim()))));
        }
    }
    assert!(!found.is_empty(), "{name} has no imports");
    found
}

fn is_within(path: &str, modules: &[&str]) -> bool {
    modules.iter().any(|it| path == *it || path.starts_with(&format!("{it}::")))
}

#[test]
fn lower_parts_of_the_agent_do_not_import_their_drivers() {
    let importers: [(&[&str], &[&str]); 4] = [
        (&["containers", "Containers"], &["lib", "containers"]),
        (&["session"], &["lib", "session"]),
        (&["worker"], &["lib", "session", "worker"]),
        (&["executor::containerd"], &["lib", "containers", "executor"]),
    ];

    for (module, path) in imports("agent") {
        for (upper, allowed) in importers {
            assert!(
                !is_within(&path, upper) || is_within(&module, allowed),
                "{module} uses {path}"
            );
        }
    }
}

#[test]
fn heavy_dependencies_stay_in_their_crates() {
    let owners = [
        ("openraft", ["swarm-raft"].as_slice()),
        ("sled", &["swarm-sled", "swarm-raft", "swarm-agent"]),
        ("containerd-client", &["swarm-runtime"]),
        ("chacha20poly1305", &["swarm-crypto"]),
        ("argon2", &["swarm-crypto"]),
        ("rcgen", &["swarm-crypto"]),
        ("rtnetlink", &["swarm-net", "swarm-dev"]),
        ("clap", &["swarm", "mkimage"]),
        ("anyhow", &["swarm", "swarm-import", "mkimage"]),
    ];
    let metadata = metadata();

    for package in packages(&metadata).into_iter().filter(|it| name(it) != "workspace-hack") {
        for dependency in package["dependencies"].as_array().unwrap() {
            if dependency["kind"] == "dev" {
                continue;
            }
            let owner = owners.iter().find(|(heavy, _)| *heavy == name(dependency));
            if let Some((heavy, allowed)) = owner {
                assert!(allowed.contains(&name(package)), "{} uses {heavy}", name(package));
            }
        }
    }
}

/// All dependencies of a package without its default features.
fn linked_crates(package: &str) -> BTreeSet<String> {
    let tree =
        cargo(&["tree", "-p", package, "--no-default-features", "-e=normal", "--prefix=none"]);
    tree.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

/// Each container pays for what this program links.
#[test]
fn log_writer_depends_on_no_heavy_crate() {
    let used = linked_crates("swarm-log-writer");

    for heavy in ["tokio", "mimalloc", "tracing", "regex", "rustls", "prost"] {
        assert!(!used.contains(heavy), "the log writer uses {heavy}");
    }
}

/// `scripts/release` builds the client for macOS, but is no part of the default run.
#[test]
fn client_depends_on_no_crate_that_needs_linux() {
    let portable = [
        "access",
        "buildkit",
        "client",
        "compose",
        "crypto",
        "disk",
        "docker-json",
        "proto",
        "state",
        "template",
        "types",
    ];
    let used = linked_crates("swarm");

    let own: Vec<&str> = used.iter().filter_map(|it| it.strip_prefix("swarm-")).collect();
    assert_eq!(own, portable);
    let needs_linux =
        |it: &&String| it.contains("netlink") || ["nix", "procfs"].contains(&it.as_str());
    assert_eq!(used.iter().find(needs_linux), None);
}

/// Each package that these arguments select or depend on, as `NAME VERSION [FEATURES]`.
fn resolved_features(selection: &[&str]) -> BTreeSet<String> {
    // Without a target, the tree mixes up the dependencies of build scripts with the others.
    let target = format!("--target={}-unknown-linux-gnu", std::env::consts::ARCH);
    let tree =
        cargo(&[&["tree", &target, "--prefix=none", "--format={p} [{f}]"], selection].concat());
    tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// Otherwise `cargo test -p CRATE` compiles that dependency, and all that uses it, a second time.
#[test]
fn testing_one_crate_reuses_the_workspace_build() {
    let workspace = resolved_features(&["--workspace"]);

    for package in packages(&metadata()).into_iter().filter(|it| floor(name(it)).is_some()) {
        let alone = resolved_features(&["--package", name(package)]);
        if let Some(different) = alone.difference(&workspace).next() {
            let prefix = different.split_once('[').unwrap().0;
            let wanted: Vec<_> = workspace.iter().filter(|it| it.starts_with(prefix)).collect();
            panic!(
                "{} alone gets {different}, but the workspace {wanted:?}. Add the missing features \
                 to integration/tools/workspace-hack/Cargo.toml",
                name(package)
            );
        }
    }
}

#[test]
fn the_top_level_holds_nothing_unexpected() {
    let expected: BTreeSet<&str> = [
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "Cargo.lock",
        "Cargo.toml",
        "LICENSE",
        "README.md",
        "clippy.toml",
        "cni",
        "crates",
        "deny.toml",
        "docs",
        "integration",
        "proto",
        "rust-toolchain.toml",
        "rustfmt.toml",
        "scripts",
        "target",
    ]
    .into();

    for entry in std::fs::read_dir(root()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        assert!(name.starts_with('.') || expected.contains(name.as_str()), "{name}");
    }
}

/// A crate-local `clippy.toml` replaces the root's, so it has to repeat what stands there.
#[test]
fn local_clippy_settings_repeat_the_root() {
    let read =
        |path: &Path| -> toml::Table { std::fs::read_to_string(path).unwrap().parse().unwrap() };
    let entries = |table: &toml::Table, key: &str| -> BTreeSet<String> {
        let list = table.get(key).and_then(toml::Value::as_array).cloned().unwrap_or_default();
        list.iter().map(ToString::to_string).collect()
    };
    let shared = read(&root().join("clippy.toml"));

    for package in packages(&metadata()) {
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        let local = manifest.with_file_name("clippy.toml");
        if !local.exists() {
            continue;
        }
        let local_settings = read(&local);
        for (key, value) in &shared {
            if value.is_array() {
                let missing: Vec<_> = entries(&shared, key)
                    .difference(&entries(&local_settings, key))
                    .cloned()
                    .collect();
                assert!(missing.is_empty(), "{} lacks {missing:?} in {key}", local.display());
            } else {
                assert_eq!(Some(value), local_settings.get(key), "{} {key}", local.display());
            }
        }
    }
}

#[test]
fn every_crate_inherits_the_lints() {
    // workspace-hack has no code, and must allow its unused dependencies.
    for package in packages(&metadata()).into_iter().filter(|it| name(it) != "workspace-hack") {
        let manifest = package["manifest_path"].as_str().unwrap();
        let table: toml::Table = std::fs::read_to_string(manifest).unwrap().parse().unwrap();
        let inherits = table.get("lints").and_then(|lints| lints.get("workspace"));
        assert_eq!(inherits, Some(&toml::Value::Boolean(true)), "{manifest}");
    }
}

#[test]
fn minimum_rust_version_is_the_tested_one() {
    let workflow = std::fs::read_to_string(root().join(".github/workflows/ci.yml")).unwrap();
    let tested = format!("RUSTUP_TOOLCHAIN: {}.", env!("CARGO_PKG_RUST_VERSION"));

    assert!(workflow.contains(&tested), "ci.yml and `rust-version` in Cargo.toml differ");
}

/// Looking for examples costs rustdoc seconds per crate, so libraries without any set
/// `doctest = false`. An example that is added to one of them would silently not run.
#[test]
fn doctests_are_enabled_exactly_for_crates_with_examples() {
    for package in packages(&metadata()) {
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        let mut files = Vec::new();
        rust_files(manifest.parent().unwrap(), &mut files);
        let example = files.iter().find(|file| has_doc_example(file));
        let targets = package["targets"].as_array().unwrap();
        let runs_doctests = targets.iter().any(|target| target["doctest"] == true);

        match example {
            Some(file) => assert!(
                runs_doctests,
                "{}: the example does not run: enable `doctest` under [lib], or mark it as `text`",
                file.display()
            ),
            None => assert!(
                !runs_doctests,
                "{}: the crate has no examples: set `doctest = false` under [lib]",
                manifest.display()
            ),
        }
    }
}

/// Whether a doc comment has a code block that is not marked as `text`.
fn has_doc_example(file: &Path) -> bool {
    let text = std::fs::read_to_string(file).unwrap();
    let docs = text.lines().map(str::trim_start);
    let docs = docs.filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let fences = docs.filter_map(|line| line.trim_start().strip_prefix("```"));
    // Every second fence ends a block.
    fences.step_by(2).any(|language| language != "text")
}

fn all_rust_files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    for folder in ["cni", "crates", "integration"] {
        rust_files(&root().join(folder), &mut files);
    }
    files
}

fn rust_files(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            rust_files(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}
