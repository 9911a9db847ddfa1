//! Two style rules that clippy has no lint for. They read tokens, so they also see into macros.

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};

use crate::all_rust_files;

/// Returns the advice if the tokens begin with a violation.
fn violation(tokens: &[TokenTree]) -> Option<&'static str> {
    if pairs_values(tokens) {
        Some("write one binding or assignment per statement")
    } else if has_tuple_parameter(tokens) {
        Some("pass plain arguments, or a struct, instead of a tuple")
    } else {
        None
    }
}

/// Recognizes `(a, b) = (x, y)` and `[a, b] = [x, y]`, with or without a type. A swap is fine.
fn pairs_values(tokens: &[TokenTree]) -> bool {
    let [TokenTree::Group(names), rest @ ..] = tokens else { return false };
    let rest = match rest {
        [colon, TokenTree::Group(_), after_type @ ..] if is_punct(colon, ':') => after_type,
        _ => rest,
    };
    let [equals, TokenTree::Group(values), after @ ..] = rest else { return false };
    let ends_statement = after.first().is_none_or(|it| is_punct(it, ';') || is_punct(it, ','));
    is_punct(equals, '=')
        && ends_statement
        && is_list(names)
        && is_list(values)
        && sorted_elements(names) != sorted_elements(values)
}

/// Recognizes `fn name((a, b): (A, B))`.
fn has_tuple_parameter(tokens: &[TokenTree]) -> bool {
    let [TokenTree::Ident(keyword), TokenTree::Ident(_), rest @ ..] = tokens else { return false };
    if keyword != "fn" {
        return false;
    }
    // Generics can have parentheses too, as in `F: Fn(u8)`, so each list before the body counts.
    let groups = rest
        .iter()
        .take_while(|token| !is_punct(token, ';'))
        .filter_map(|token| if let TokenTree::Group(group) = token { Some(group) } else { None });
    let lists = groups.take_while(|group| group.delimiter() != Delimiter::Brace);
    lists.flat_map(elements).any(|parameter| match parameter.as_slice() {
        [TokenTree::Group(pattern), colon, ..] => {
            pattern.delimiter() == Delimiter::Parenthesis
                && is_list(pattern)
                && is_punct(colon, ':')
        }
        _ => false,
    })
}

pub(crate) fn is_punct(token: &TokenTree, expected: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == expected)
}

fn is_list(group: &Group) -> bool {
    group.delimiter() != Delimiter::Brace && elements(group).len() > 1
}

/// The tokens between the commas of a group.
fn elements(group: &Group) -> Vec<Vec<TokenTree>> {
    let tokens: Vec<TokenTree> = group.stream().into_iter().collect();
    let elements = tokens.split(|token| is_punct(token, ','));
    elements.filter(|element| !element.is_empty()).map(<[TokenTree]>::to_vec).collect()
}

fn sorted_elements(group: &Group) -> Vec<String> {
    let mut texts: Vec<String> =
        elements(group).into_iter().map(|it| TokenStream::from_iter(it).to_string()).collect();
    texts.sort();
    texts
}

/// Returns the line and the advice for each violation.
fn violations(code: TokenStream) -> Vec<(usize, &'static str)> {
    let tokens: Vec<TokenTree> = code.into_iter().collect();
    let mut found = Vec::new();
    for (position, token) in tokens.iter().enumerate() {
        let is_type = position > 0 && is_punct(&tokens[position - 1], ':');
        if !is_type && let Some(advice) = violation(&tokens[position..]) {
            found.push((token.span().start().line, advice));
        }
        if let TokenTree::Group(group) = token {
            found.extend(violations(group.stream()));
        }
    }
    found
}

#[test]
fn tuples_do_not_bundle_unrelated_values() {
    let mut report = String::new();

    for file in all_rust_files() {
        let code = std::fs::read_to_string(&file).unwrap();
        for (line, advice) in violations(code.parse().unwrap()) {
            report += &format!("{}:{line}: {advice}\n", file.display());
        }
    }

    assert!(report.is_empty(), "\n{report}");
}

#[test]
fn rules_tell_bundles_from_real_tuples() {
    let count = |code: &str| violations(code.parse().unwrap()).len();

    for bad in [
        "let (a, mut b) = (x, y.z(1, 2));",
        "let (a, b): (u8, u8) = (1, 2);",
        "let [a, b] = [x, y];",
        "select! { _ = tick() => (self.a, self.b) = (1, 2), }",
        "fn f<F: Fn(u8)>(x: F, (a, b): (A, B)) {}",
    ] {
        assert_eq!(count(bad), 1, "{bad}");
    }
    for good in [
        "(a, b) = (b, a);",
        "const VERSION: (u32, u32) = (5, 12);",
        "let (a, b) = split(x, y);",
        "let (Some(a), Some(b)) = (x, y) else { return };",
        "fn f(Path((a, b)): Path<(A, B)>) { g(|(a, b): (A, B)| a) }",
    ] {
        assert_eq!(count(good), 0, "{good}");
    }
}
