//! Code must not branch on the text of our own messages: it breaks silently when a sentence changes.
//!
//! The rule reads tokens, so it recognizes a message by two signs: a pattern that is prose, or a receiver with
//! the name of a message. Use a fault, a `RefusalCode` or a field instead.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use crate::style::is_punct;
use crate::{root, rust_files};

/// The files below `crates/` that may match text, each with the program or the format that it reads.
const ADAPTERS: &[(&str, &str)] = &[
    ("access/src/visible.rs", "the output of health checks, to remove it"),
    ("agent/src/network/proxy/counters.rs", "Traefik's metrics"),
    ("agent/src/network/proxy/scraper.rs", "Traefik's HTTP status line"),
    ("agent/src/volumes/jobs/redis.rs", "redis-cli"),
    ("client/src/error.rs", "rustls's errors"),
    ("client/src/recovery_file.rs", "the format of recovery files"),
    ("compose/src/dotenv.rs", ".env files"),
    ("crypto/src/ca/sealed.rs", "PEM"),
    ("crypto/src/key_file.rs", "the format of key files"),
    ("docker-json/src/schema/decode.rs", "serde's errors"),
    ("docker/src/api/events/mod.rs", "the actions of Docker's events"),
    ("import/src/script.rs", "shell scripts"),
    ("net/src/firewall.rs", "the names of firewalld's chains"),
    ("net/src/firewall/legacy.rs", "iptables-save"),
    ("net/src/macvlan.rs", "the kernel's link aliases"),
    ("node-services/src/builds/buildctl.rs", "buildctl"),
    ("node-services/src/builds/service.rs", "buildctl"),
    ("node/src/host/check.rs", "runc --version"),
    ("runtime/src/container/run.rs", "containerd's shim"),
    ("runtime/src/error.rs", "runc"),
    ("runtime/src/exec/stream.rs", "containerd"),
    ("runtime/src/logs/search.rs", "the regex crate's errors"),
    ("runtime/src/memory/policy.rs", "/proc/pressure"),
    ("runtime/src/rpc.rs", "containerd"),
    ("runtime/src/stats/host.rs", "/proc/stat"),
    ("sled/src/lib.rs", "sled's errors"),
    ("supervisor/src/injection.rs", "the orders of tests"),
    ("swarm/src/cmd/daemon/notify.rs", "/proc/PID/status"),
    ("swarm/src/cmd/node/add/release.rs", "PEM"),
    ("swarm/src/cmd/node/add/ssh.rs", "sudo"),
    ("swarm/src/credentials.rs", "Docker's credential helpers"),
    ("swarm/src/credentials/save.rs", "Docker's credential helpers"),
    ("swarm/src/usage.rs", "clap's errors"),
    ("swarm/src/usage/compose.rs", "the user's command line"),
    ("storage/src/transfer/archive.rs", "GNU tar"),
    ("storage/src/transfer/cgroup.rs", "/proc/self/mountinfo"),
    ("storage/src/transfer/restic/environment.rs", "environment files"),
    ("storage/src/transfer/restic/messages.rs", "restic"),
    ("storage/src/transfer/restic/run.rs", "/proc/PID/io"),
    ("storage/src/transfer/rsync.rs", "rsync"),
    ("types/src/apparmor.rs", "AppArmor's labels"),
    ("types/src/host.rs", "/proc/meminfo"),
    ("types/src/start_failure.rs", "runc"),
    ("types/src/validate/rules/cluster.rs", "PEM"),
];

/// Methods that test a string.
const TESTS: [&str; 11] = [
    "contains",
    "starts_with",
    "ends_with",
    "strip_prefix",
    "strip_suffix",
    "strip_circumfix",
    "split_once",
    "rsplit_once",
    "find",
    "rfind",
    "eq",
];
/// Methods that also serve to escape or to shorten a message. Only a prose pattern makes them suspect.
const EDITS: [&str; 11] = [
    "replace",
    "replacen",
    "split",
    "rsplit",
    "splitn",
    "rsplitn",
    "matches",
    "trim_start_matches",
    "trim_end_matches",
    "trim_prefix",
    "trim_suffix",
];
/// Variables, fields and methods that hold a message.
const MESSAGES: [&str; 9] =
    ["advice", "err", "error", "in_full", "message", "reason", "warning", "why", "with_advice"];
/// The same, but only after a dot. A variable named `text` is usually a user's input.
const MESSAGE_MEMBERS: [&str; 3] = ["output", "text", "to_string"];
/// Methods whose result is still the same message.
const VIEWS: [&str; 6] =
    ["as_str", "clone", "to_ascii_lowercase", "to_lowercase", "trim", "trim_end"];

/// Whether each constant has prose, by name.
type Constants = BTreeMap<String, bool>;

pub(crate) fn name(token: &TokenTree) -> String {
    if let TokenTree::Ident(ident) = token { ident.to_string() } else { String::new() }
}

pub(crate) fn inner(token: &TokenTree) -> Vec<TokenTree> {
    if let TokenTree::Group(group) = token {
        group.stream().into_iter().collect()
    } else {
        Vec::new()
    }
}

fn is_delimited(token: &TokenTree, delimiter: Delimiter) -> bool {
    matches!(token, TokenTree::Group(group) if group.delimiter() == delimiter)
}

/// The text between the quotes of a string literal.
fn string(token: &TokenTree) -> Option<String> {
    let TokenTree::Literal(literal) = token else { return None };
    let literal = literal.to_string();
    Some(literal.trim_start_matches(['r', '#']).strip_prefix('"')?.rsplit_once('"')?.0.to_owned())
}

/// Prose has a space, as in `"last try"` or `": "`. Names, paths and flags have none.
fn has_prose(token: &TokenTree, constants: &Constants) -> bool {
    string(token).is_some_and(|text| text.contains(' ') && !text.trim().is_empty())
        || constants.get(&name(token)) == Some(&true)
        || inner(token).iter().any(|token| has_prose(token, constants))
}

/// The tokens of a file without its `#[cfg(test)]` items, and the names of such modules.
pub(crate) fn without_tests(code: &str) -> (Vec<TokenTree>, Vec<String>) {
    let tokens: Vec<TokenTree> = code.parse::<TokenStream>().unwrap().into_iter().collect();
    let ends_item = |it: &TokenTree| is_punct(it, ';') || is_delimited(it, Delimiter::Brace);
    let mut kept = Vec::new();
    let mut modules = Vec::new();
    for item in tokens.split_inclusive(ends_item) {
        let mut attributes = item.iter().filter(|it| is_delimited(it, Delimiter::Bracket));
        if !attributes.any(|it| it.to_string().replace(' ', "") == "[cfg(test)]") {
            kept.extend_from_slice(item);
        } else if let [.., keyword, module, _] = item
            && name(keyword) == "mod"
        {
            modules.push(name(module));
        }
    }
    (kept, modules)
}

/// The constants that the tokens define, also inside functions.
fn constants(tokens: &[TokenTree]) -> Constants {
    let mut found = Constants::new();
    for (position, token) in tokens.iter().enumerate() {
        if let [keyword, constant, colon, rest @ ..] = &tokens[position..]
            && matches!(name(keyword).as_str(), "const" | "static")
            && is_punct(colon, ':')
        {
            let mut value = rest.iter().take_while(|it| !is_punct(it, ';'));
            found.insert(name(constant), value.any(|it| has_prose(it, &Constants::new())));
        }
        found.extend(constants(&inner(token)));
    }
    found
}

/// Whether the tokens end with a message, as in `it.message` or `error.to_string().trim()`.
fn ends_with_message(tokens: &[TokenTree]) -> bool {
    let tokens = match tokens {
        [before @ .., call]
            if is_delimited(call, Delimiter::Parenthesis) && inner(call).is_empty() =>
        {
            before
        }
        _ => tokens,
    };
    match tokens {
        [before @ .., dot, view] if is_punct(dot, '.') && VIEWS.contains(&name(view).as_str()) => {
            ends_with_message(before)
        }
        [.., dot, member]
            if is_punct(dot, '.') && MESSAGE_MEMBERS.contains(&name(member).as_str()) =>
        {
            true
        }
        [.., last] => MESSAGES.contains(&name(last).as_str()),
        [] => false,
    }
}

/// Whether the tokens end with `Type::`. An associated constant, such as `StatusCode::NOT_FOUND`, only
/// shares its name with one of ours.
fn ends_with_type(tokens: &[TokenTree]) -> bool {
    matches!(tokens, [.., owner, _, colon] if is_punct(colon, ':') && name(owner).starts_with(char::is_uppercase))
}

/// Whether the argument is a closure or a path such as `char::is_control`, which cannot spell a word.
fn is_predicate(argument: &[TokenTree]) -> bool {
    argument.first().is_some_and(|it| is_punct(it, '|') || name(it) == "char")
}

/// Whether the code matches a message between `before` and `rest`.
fn is_violation(before: &[TokenTree], rest: &[TokenTree], constants: &Constants) -> bool {
    let is_prose = |token: &TokenTree| inner(token).is_empty() && has_prose(token, constants);
    match rest {
        [dot, method, call, ..] if is_punct(dot, '.') => {
            let method = name(method);
            let arguments = inner(call);
            let is_test = TESTS.contains(&method.as_str());
            // The second argument of `replace` is not a pattern, and the first one of `splitn` is a number.
            let position = usize::from(method.ends_with("splitn"));
            let pattern = if method == "strip_circumfix" {
                &arguments[..]
            } else {
                arguments.split(|it| is_punct(it, ',')).nth(position).unwrap_or_default()
            };
            let pattern_is_prose = pattern.iter().any(|it| has_prose(it, constants));
            !is_predicate(pattern)
                && (is_test && ends_with_message(before)
                    || (is_test || EDITS.contains(&method.as_str())) && pattern_is_prose)
        }
        [first, second, right, ..]
            if (is_punct(first, '=') || is_punct(first, '!')) && is_punct(second, '=') =>
        {
            let is_fixed = string(right).is_some() || constants.contains_key(&name(right));
            is_prose(right)
                || before.last().is_some_and(is_prose)
                || is_fixed && ends_with_message(before)
        }
        // An arm of a `match`.
        [pattern, equals, arrow, ..] if is_punct(equals, '=') && is_punct(arrow, '>') => {
            is_prose(pattern) && !ends_with_type(before)
        }
        _ => false,
    }
}

/// The lines that match a message.
fn violations(tokens: &[TokenTree], constants: &Constants) -> BTreeSet<usize> {
    let mut lines = BTreeSet::new();
    for (position, token) in tokens.iter().enumerate() {
        let (before, rest) = tokens.split_at(position);
        if is_violation(before, rest, constants) {
            lines.insert(token.span().start().line);
        }
        lines.extend(violations(&inner(token), constants));
    }
    lines
}

/// The product's code without its tests, by the path below `crates/`.
pub(crate) fn product_code() -> BTreeMap<PathBuf, Vec<TokenTree>> {
    let crates = root().join("crates");
    let mut files = Vec::new();
    rust_files(&crates, &mut files);
    let mut code = BTreeMap::new();
    let mut test_modules = Vec::new();
    for file in files {
        let path = file.strip_prefix(&crates).unwrap().to_owned();
        let (tokens, modules) = without_tests(&std::fs::read_to_string(&file).unwrap());
        let is_root = path.ends_with("mod.rs") || path.ends_with("lib.rs");
        let folder =
            if is_root { path.parent().unwrap().to_owned() } else { path.with_extension("") };
        test_modules.extend(modules.iter().map(|module| folder.join(module)));
        code.insert(path, tokens);
    }
    code.retain(|path, _| {
        let module = path.with_extension("");
        path.iter().nth(1).is_some_and(|folder| folder == "src")
            && !module.to_string_lossy().ends_with("tests")
            && !test_modules.iter().any(|tests| module.starts_with(tests))
    });
    code
}

#[test]
fn only_adapters_match_the_text_of_messages() {
    let code = product_code();
    let all = code.values().flat_map(|tokens| constants(tokens));
    let shared: Constants = all.filter(|(_, has_prose)| *has_prose).collect();
    let mut report = String::new();

    for (path, tokens) in &code {
        let visible = shared.clone().into_iter().chain(constants(tokens)).collect();
        let lines = violations(tokens, &visible);
        if !ADAPTERS.iter().any(|(adapter, _)| path == Path::new(adapter)) {
            for line in lines {
                report += &format!("crates/{}:{line}: matches a message's text\n", path.display());
            }
        } else if lines.is_empty() {
            report +=
                &format!("crates/{}: matches no text; remove it from ADAPTERS\n", path.display());
        }
    }

    assert!(report.is_empty(), "\n{report}");
    for (adapter, _) in ADAPTERS {
        assert!(code.contains_key(Path::new(adapter)), "there is no adapter {adapter}");
    }
}

#[test]
fn rule_tells_messages_from_other_strings() {
    let count = |code: &str| {
        let (tokens, _) = without_tests(code);
        violations(&tokens, &constants(&tokens)).len()
    };

    for bad in [
        r#"it.error.ends_with("`swarm update --take-over`")"#,
        r#"const SICK: &str = "unhealthy container"; fn f() { text.find(SICK) }"#,
        r#"const ALL: [&str; 1] = ["no space"]; fn f() { line.contains(ALL[0]) }"#,
        r#"const STOPPED: &str = "cancelled"; fn f() { it.error != STOPPED }"#,
        r#"user.starts_with("task ")"#,
        r#"status.split_once(": ")"#,
        r#"line.splitn(2, "; ")"#,
        r#"line.strip_prefix(&format!("node {}: ", name))"#,
        r#"line.replace(&format!(": {advice}"), "")"#,
        r#"line.trim_start_matches("task: ")"#,
        r#"line.trim_prefix("task: ")"#,
        r#"line.trim_suffix(" is down")"#,
        r#"line.strip_circumfix("(", " is down)")"#,
        r#"html! { @if it == "update paused" { b {} } }"#,
        r#"match it { "no suitable node" => 1, _ => 2 }"#,
        r#"why.contains("clock")"#,
        "problem.text.find(':')",
        "status.message().contains(word)",
        "refusal.to_string().to_lowercase().starts_with(word)",
        "it.reason.as_str().ends_with(kind.as_str())",
    ] {
        assert_eq!(count(bad), 1, "{bad}");
    }
    for good in [
        r#"text.strip_prefix("unix://")"#,
        r#"const LABEL: &str = "swarm.https"; fn f() { key.starts_with(LABEL) }"#,
        r#"message.replace('\n', ", ")"#,
        r#"names.join(", ")"#,
        r#"match it { Kind::Node => "a node", _ => "a task" }"#,
        r#"const NOT_FOUND: &str = "not found"; fn f() { match it { Code::NOT_FOUND => 1 } }"#,
        r#"query.text("fromSrc") != "-""#,
        "why.contains(char::is_control)",
        "tasks.find(|it| it.id == id)",
        "old.message == new.message",
        r#"#[cfg(test)] mod tests { fn f() { error.contains("no suitable node") } }"#,
    ] {
        assert_eq!(count(good), 0, "{good}");
    }
}
