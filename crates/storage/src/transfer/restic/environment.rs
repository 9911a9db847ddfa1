//! The variables of a backup secret.
//!
//! Only known names pass, because others, such as `LD_PRELOAD`, would let the secret's author run code as root.

use std::collections::BTreeMap;
use std::fmt;

use zeroize::Zeroizing;

use crate::transfer::Error;

const PASSWORD: &str = "RESTIC_PASSWORD";
const REST_USERNAME: &str = "RESTIC_REST_USERNAME";
const REST_PASSWORD: &str = "RESTIC_REST_PASSWORD";
const TUNING: [&str; 3] = ["RESTIC_COMPRESSION", "RESTIC_PACK_SIZE", "RESTIC_READ_CONCURRENCY"];
const PROXIES: [&str; 3] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];
const STORAGE_PREFIXES: [&str; 7] =
    ["AWS_", "RESTIC_AWS_", "B2_", "AZURE_", "GOOGLE_", "OS_", "ST_"];
/// Endings of storage variables that name a file or need a program of the host.
const HOST_SUFFIXES: [&str; 7] =
    ["_FILE", "_PATH", "_PROFILE", "_BUNDLE", "CERT", "_CREDENTIALS", "_CLI_CREDENTIAL"];
/// Parts of the names of variables whose values are redacted.
const SECRET_PARTS: [&str; 5] = ["PASSWORD", "KEY", "SECRET", "TOKEN", "_SAS"];

/// Allowed variables, with a password that is not empty.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Environment(BTreeMap<String, Zeroizing<String>>);

impl Environment {
    pub(super) fn parse(file: &[u8]) -> Result<Self, Error> {
        let text = str::from_utf8(file).ok().filter(|text| !text.contains('\0'));
        let text = text.ok_or_else(|| invalid("it is not text", "write lines KEY=VALUE"))?;
        let mut variables = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, value) = parse_line(number, line)?;
            variables.insert(name.to_owned(), Zeroizing::new(value.to_owned()));
        }
        let environment = Self(variables);
        if environment.password().is_empty() {
            return Err(invalid("the password is missing", &format!("add a line {PASSWORD}=...")));
        }
        Ok(environment)
    }

    pub(super) fn password(&self) -> &str {
        self.get(PASSWORD)
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |value| value.as_str())
    }

    pub(super) fn with_password(&self, password: Zeroizing<String>) -> Self {
        let mut copy = self.clone();
        copy.0.insert(PASSWORD.to_owned(), password);
        copy
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub(super) fn to_file(&self) -> Vec<u8> {
        let parts = self.iter().flat_map(|(name, value)| [name, "='", value, "'\n"]);
        parts.collect::<Vec<_>>().concat().into_bytes()
    }

    /// Puts the login into a `rest:` address, because restic before 0.16.1 reads it only there.
    pub(super) fn add_login(&self, address: &str) -> Zeroizing<String> {
        let user = self.get(REST_USERNAME);
        let password = self.get(REST_PASSWORD);
        Zeroizing::new(match address.split_once("://") {
            Some((scheme, location)) if scheme.starts_with("rest:") && !user.is_empty() => {
                format!("{scheme}://{}:{}@{location}", *escape(user), *escape(password))
            }
            _ => address.to_owned(),
        })
    }

    /// Replaces secret values, and the login in each URL, with `***`.
    pub(super) fn redact(&self, message: &str) -> String {
        let is_secret = |name: &str| SECRET_PARTS.iter().any(|part| name.contains(part));
        let secrets = self.iter().filter(|(name, value)| is_secret(name) && !value.is_empty());
        let mut secrets: Vec<&str> = secrets.map(|(_, value)| value).collect();
        // One secret may contain another.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        let message =
            secrets.iter().fold(message.to_owned(), |text, secret| text.replace(secret, "***"));
        message.split(' ').map(redact_url).collect::<Vec<_>>().join(" ")
    }
}

impl fmt::Debug for Environment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

fn invalid(reason: &str, advice: &str) -> Error {
    Error::invalid("backup secret", reason, advice)
}

fn parse_line(number: usize, line: &str) -> Result<(&str, &str), Error> {
    let refuse = |reason: &str, advice: &str| invalid(&format!("line {number} {reason}"), advice);
    let line = line.strip_prefix("export ").unwrap_or(line);
    let (name, value) =
        line.split_once('=').ok_or_else(|| refuse("has no `=`", "write KEY=VALUE"))?;
    let name = name.trim();
    let value = value.trim();
    if !is_allowed(name) {
        // Other text before a `=` may be a part of a key in base64.
        let is_name = name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
        let name = if is_name { name } else { "a variable" };
        return Err(refuse(
            &format!("sets {name}, which is not allowed"),
            &format!(
                "keep only {PASSWORD} and the keys of the storage, as values and not as files"
            ),
        ));
    }
    let Some(quote) = value.chars().next().filter(|c| ['"', '\''].contains(c)) else {
        return Ok((name, value));
    };
    let value = value[1..].strip_suffix(quote);
    let unclosed = || refuse("does not end with its quote", "put each value on one line, alone");
    Ok((name, value.ok_or_else(unclosed)?))
}

fn is_allowed(name: &str) -> bool {
    let is_storage = STORAGE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        && !HOST_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
        && name.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');
    is_storage
        || [PASSWORD, REST_USERNAME, REST_PASSWORD].contains(&name)
        || TUNING.contains(&name)
        || PROXIES.iter().any(|proxy| proxy.eq_ignore_ascii_case(name))
}

/// Percent-encodes every byte.
fn escape(text: &str) -> Zeroizing<String> {
    Zeroizing::new(text.bytes().map(|byte| format!("%{byte:02X}")).collect())
}

/// Hides the login and the query of a URL. Azure signs requests in the query.
fn redact_url(word: &str) -> String {
    let Some((scheme, location)) = word.split_once("://") else { return word.to_owned() };
    let (login, location) = location.rsplit_once('@').map_or(("", location), |(_, l)| ("***@", l));
    let (location, query) = location.split_once('?').map_or((location, ""), |(l, _)| (l, "?***"));
    format!("{scheme}://{login}{location}{query}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_shell_syntax_gives_plain_values() {
        let file = b"# keys\r\n\nexport RESTIC_PASSWORD='a=b #c'\r\nB2_ACCOUNT_ID = \"7\"\nOS_X=$y";

        let environment = Environment::parse(file).unwrap();

        let expected = [("B2_ACCOUNT_ID", "7"), ("OS_X", "$y"), (PASSWORD, "a=b #c")];
        assert_eq!(environment.iter().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn parse_bad_line_fails_without_its_value() {
        for (line, reason) in [
            ("RESTIC_PASSWORD=", "password is missing"),
            ("RESTIC_PASSWORD=\"hunter2", "quote"),
            ("hunter2", "line 2 has no"),
            ("hunter2==", "a variable"),
            ("LD_PRELOAD=hunter2", "LD_PRELOAD"),
            ("PATH=hunter2", "PATH"),
            ("RESTIC_REPOSITORY=hunter2", "RESTIC_REPOSITORY"),
            ("RESTIC_PASSWORD_COMMAND=hunter2", "RESTIC_PASSWORD_COMMAND"),
            ("AWS_SHARED_CREDENTIALS_FILE=hunter2", "AWS_SHARED_CREDENTIALS_FILE"),
            ("GOOGLE_APPLICATION_CREDENTIALS=hunter2", "GOOGLE_APPLICATION_CREDENTIALS"),
        ] {
            let file = format!("RESTIC_PASSWORD=hunter2\n{line}");
            let error = Environment::parse(file.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn redact_values_and_logins_are_hidden() {
        let file = b"RESTIC_PASSWORD=hunter2\nRESTIC_REST_USERNAME=u\nRESTIC_REST_PASSWORD=/@";
        let environment = Environment::parse(file).unwrap();
        let address = environment.add_login("rest:http://host/a");

        let message = environment.redact(&format!("hunter2 at {}?sig=1 failed", *address));

        assert_eq!(*address, "rest:http://%75:%2F%40@host/a");
        assert_eq!(message, "*** at rest:http://***@host/a?*** failed");
    }
}
