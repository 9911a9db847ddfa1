//! Lists: environments and capabilities.

use std::collections::BTreeSet;

use super::InvalidValue;

/// Completes `KEY` to `KEY=VALUE` with `lookup`. A variable that is not set stays `KEY`.
pub fn from_environment(variable: String, lookup: impl Fn(&str) -> Option<String>) -> String {
    match lookup(&variable) {
        Some(value) if !variable.contains('=') => format!("{variable}={value}"),
        _ => variable,
    }
}

/// Reads the variables of an environment file, as `KEY=VALUE`.
///
/// Quotes and dollars are part of a value. `KEY` alone takes its value from `lookup`, and is left
/// out when it is not set there.
///
/// # Errors
///
/// Names the line whose variable has no name, or a name with blanks.
pub fn env_file(
    text: &[u8],
    lookup: impl Fn(&str) -> Option<String>,
) -> Result<Vec<String>, InvalidValue> {
    let text = std::str::from_utf8(text).map_err(|_| "not UTF-8")?;
    let mut variables = Vec::new();
    for (number, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let at = number + 1;
        let (name, value) = line.split_once('=').map_or((line, None), |(a, b)| (a, Some(b)));
        if name.is_empty() {
            return Err(format!("line {at}: a variable needs a name").into());
        }
        if name.contains(char::is_whitespace) {
            return Err(format!("line {at}: the name of a variable contains whitespace").into());
        }
        if value.is_some() {
            variables.push(line.to_owned());
        } else if let Some(value) = lookup(name) {
            variables.push(format!("{name}={value}"));
        }
    }
    Ok(variables)
}

/// Upper case with the prefix `CAP_`; `ALL` and `RESET` stay words of their own.
pub fn caps<'a>(names: impl IntoIterator<Item = &'a String>) -> BTreeSet<String> {
    let names = names.into_iter().map(|name| {
        let name = name.trim().to_uppercase();
        match name.as_str() {
            "ALL" | "CAP_ALL" => "ALL".to_owned(),
            "RESET" => name,
            _ if name.starts_with("CAP_") => name,
            _ => format!("CAP_{name}"),
        }
    });
    names.collect()
}
