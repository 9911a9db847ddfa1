//! The docs use one word for each thing. They include the help texts, in `docs/reference/cli`.

use std::path::{Path, PathBuf};

use crate::root;

/// Each phrase to avoid, and what to write instead.
const PHRASES: &[(&str, &str)] = &[
    ("the swarm", "the cluster"),
    ("the swarm's", "the cluster's"),
    ("this swarm", "this cluster"),
    ("the present", "the current"),
    ("a user's order", "a request"),
    ("travel with", "are bundled with"),
    ("travels with", "is bundled with"),
    ("goes on", "continues"),
    ("back by itself", "back automatically"),
    ("a further", "another"),
    ("for good", "permanently"),
];

fn pages(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            pages(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
}

/// The words of a text, each between two spaces. A word keeps its backticks, so a command does not
/// match. `Swarm` keeps its capital, because it is the product.
fn words(text: &str) -> String {
    let words: Vec<String> = text
        .split_whitespace()
        .map(|word| word.trim_matches(['.', ',', ':', ';', '*', '"', '(', ')', '[', ']']))
        .map(|word| if word.starts_with("Swarm") { word.to_owned() } else { word.to_lowercase() })
        .collect();
    format!(" {} ", words.join(" "))
}

#[test]
fn docs_and_help_use_the_usual_terms() {
    let mut files = vec![root().join("README.md"), root().join("CHANGELOG.md")];
    pages(&root().join("docs"), &mut files);
    let mut report = Vec::new();

    for file in files {
        let text = words(&std::fs::read_to_string(&file).unwrap());
        for (phrase, better) in PHRASES {
            if text.contains(&words(phrase)) {
                report.push(format!("{}: write {better:?}, not {phrase:?}", file.display()));
            }
        }
    }

    assert!(report.is_empty(), "\n{}", report.join("\n"));
}

#[test]
fn phrases_match_across_lines_but_not_commands_or_the_product() {
    let matches = |text: &str| words(text).contains(&words("the swarm"));

    assert!(matches("**The\nswarm.**"));
    assert!(!matches("the `swarm` program, the swarm-proxy service, the Swarm project"));
}
