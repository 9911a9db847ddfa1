//! The top-level modules of the planner must not import each other in a cycle.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use crate::{all_rust_files, root};

/// The modules that each top-level module imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// The tokens of a file before its unit tests, without `::`.
fn tokens(source: &str) -> Vec<TokenTree> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or(source);
    without_colons(code.parse().expect("it is Rust"))
}

fn without_colons(stream: TokenStream) -> Vec<TokenTree> {
    stream.into_iter().filter(|token| !is(token, ":")).collect()
}

fn is(token: &TokenTree, text: &str) -> bool {
    !matches!(token, TokenTree::Group(_)) && token.to_string() == text
}

/// The first segment of each path in `a` or `{a::b, c}`.
fn first_segments(token: &TokenTree) -> Vec<String> {
    match token {
        TokenTree::Ident(name) => vec![name.to_string()],
        TokenTree::Group(list) if list.delimiter() == Delimiter::Brace => {
            let tokens = without_colons(list.stream());
            let paths = tokens.split(|token| is(token, ","));
            paths.filter_map(<[_]>::first).flat_map(first_segments).collect()
        }
        _ => Vec::new(),
    }
}

/// The names at the crate's root that the tokens refer to, from a module `depth` levels below it.
fn root_names(tokens: &[TokenTree], depth: usize) -> Vec<String> {
    let mut names = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        let before = &tokens[..index];
        let supers = before.iter().rev().take_while(|it| is(it, "super")).count();
        if supers == depth || before.last().is_some_and(|it| is(it, "crate")) {
            names.extend(first_segments(token));
        }
        if let TokenTree::Group(group) = token {
            names.extend(root_names(&without_colons(group.stream()), depth));
        }
    }
    names
}

/// The module from which `lib.rs` re-exports each name.
fn re_exports(lib: &str) -> BTreeMap<String, String> {
    let mut origins = BTreeMap::new();
    for item in tokens(lib).split(|token| is(token, ";")) {
        let Some(start) = item.iter().position(|token| is(token, "use")) else { continue };
        if let [_, module, .., names] = &item[start..] {
            origins.extend(first_segments(names).into_iter().map(|it| (it, module.to_string())));
        }
    }
    origins
}

/// `files` are the paths below `src`, with their text.
fn imports(lib: &str, files: &[(&str, &str)]) -> Graph {
    let origins = re_exports(lib);
    let parts = |path: &str| -> Vec<String> {
        let path = path.trim_end_matches(".rs").trim_end_matches("/mod");
        path.split('/').map(str::to_owned).collect()
    };
    let modules = BTreeSet::from_iter(files.iter().map(|(path, _)| parts(path).remove(0)));
    let mut graph = Graph::new();
    for (path, source) in files {
        let parts = parts(path);
        let names = root_names(&tokens(source), parts.len());
        let used = names.iter().filter_map(|name| modules.get(name).or(origins.get(name)));
        graph
            .entry(parts[0].clone())
            .or_default()
            .extend(used.filter(|it| **it != parts[0]).cloned());
    }
    graph
}

/// The modules that are part of a cycle, with their imports. Empty if there is none.
fn cycles(mut graph: Graph) -> Graph {
    loop {
        let before = graph.clone();
        let is_imported = |name: &String| before.values().any(|used| used.contains(name));
        graph.retain(|name, used| {
            used.retain(|it| before.contains_key(it));
            !used.is_empty() && is_imported(name)
        });
        if graph == before {
            return graph;
        }
    }
}

#[test]
fn modules_of_the_planner_form_no_cycle() {
    let src = root().join("crates/planner/src");
    let mut sources = BTreeMap::new();
    for file in all_rust_files() {
        if let Ok(path) = file.strip_prefix(&src) {
            sources.insert(path.display().to_string(), std::fs::read_to_string(&file).unwrap());
        }
    }
    let lib = sources.remove("lib.rs").unwrap();
    let files = Vec::from_iter(sources.iter().map(|(path, text)| (path.as_str(), text.as_str())));

    let graph = imports(&lib, &files);

    assert!(graph["schedule"].contains("data"), "imports are not recognized: {graph:?}");
    assert_eq!(cycles(graph), Graph::new(), "move what both need into a lower module");
}

#[test]
fn cycle_is_found_however_the_import_is_written() {
    let lib = "mod high; mod low; mod top; pub use high::inner::{Other, Thing};";
    for (path, source, is_cycle) in [
        ("low.rs", "use crate::high::Thing;", true),
        ("low.rs", "use crate::{low::x, high::{a, b}};", true),
        ("low.rs", "fn f() { g(crate::high::h()) }", true),
        ("low.rs", "use crate::Thing;", true),
        ("low/mod.rs", "use super::high;", true),
        ("low/part.rs", "use super::super::high;", true),
        ("low/part.rs", "use super::high;", false),
        ("low.rs", "/// See [`crate::high`].\npub(crate) fn high() {}", false),
        ("low.rs", "#[cfg(test)]\nmod tests { use crate::high; }", false),
    ] {
        let files =
            [(path, source), ("high/mod.rs", "use crate::low;"), ("top.rs", "use crate::high;")];

        let found = Vec::from_iter(cycles(imports(lib, &files)).into_keys());

        assert_eq!(found, if is_cycle { vec!["high", "low"] } else { vec![] }, "{source}");
    }
}
