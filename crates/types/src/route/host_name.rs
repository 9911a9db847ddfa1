//! DNS names under which the cluster serves HTTPS.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// Longest name and longest part of a name, in bytes (RFC 1035, 2.3.4).
const MAX_NAME: usize = 253;
const MAX_PART: usize = 63;

/// A DNS name in lower case: letters, digits, hyphens and dots. A wildcard begins with `*.`, which stands
/// for one part. The name is safe in the rules of the proxy.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct HostName(String);

/// A text that is not a [`HostName`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid host name {name:?}: {advice}")]
pub struct InvalidHostName {
    name: String,
    advice: &'static str,
}

impl HostName {
    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// True for names under `.internal` and `.localhost`. No public authority certifies them.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        matches!(self.0.rsplit('.').next(), Some("internal" | "localhost"))
    }

    /// True for `*.DOMAIN`.
    #[must_use]
    pub fn is_wildcard(&self) -> bool {
        self.0.starts_with('*')
    }

    /// The wildcard that includes this name; `None` for a wildcard.
    #[must_use]
    pub fn wildcard(&self) -> Option<Self> {
        if self.is_wildcard() {
            return None;
        }
        let (_, domain) = self.0.split_once('.')?;
        Some(Self(format!("*.{domain}")))
    }

    /// Whether `pattern` is this name, or is `*.DOMAIN` for a domain above this name at any depth.
    #[must_use]
    pub fn matches(&self, pattern: &str) -> bool {
        match pattern.strip_prefix('*') {
            Some(domain) => domain.starts_with('.') && self.0.ends_with(domain),
            None => self.0 == pattern,
        }
    }
}

impl FromStr for HostName {
    type Err = InvalidHostName;

    fn from_str(text: &str) -> Result<Self, InvalidHostName> {
        let is_part = |part: &str| {
            (1..=MAX_PART).contains(&part.len())
                && part.trim_matches('-') == part
                && part.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
        };
        let ends_in_number =
            text.rsplit('.').next().is_some_and(|last| last.parse::<u64>().is_ok());
        let exact = text.strip_prefix("*.").filter(|domain| domain.contains('.')).unwrap_or(text);
        let advice = match () {
            () if exact.contains('*') => "wildcards have the form *.example.com",
            () if ends_in_number || text.parse::<IpAddr>().is_ok() => {
                "an IP address gets no certificate; use a DNS name, such as shop.internal"
            }
            () if text.contains(':') => "write only the name, without https:// and without a port",
            () if !text.is_ascii() => "write an international name in Punycode (xn--...)",
            () if text.len() > MAX_NAME || !exact.split('.').all(is_part) => {
                "use letters, digits and hyphens, in parts of 1 to 63 characters between dots"
            }
            () if !text.contains('.') && !text.eq_ignore_ascii_case("localhost") => {
                "write the full name, such as shop.example.com or shop.internal"
            }
            () => return Ok(Self(text.to_ascii_lowercase())),
        };
        Err(InvalidHostName { name: text.to_owned(), advice })
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_stored_in_lower_case_and_know_their_authority() {
        for (text, is_internal) in [
            ("Shop.Example.com", false),
            ("xn--bcher-kva.example", false),
            ("internal.example.com", false),
            ("shop.notinternal", false),
            ("a.b.INTERNAL", true),
            ("shop.localhost", true),
            ("localhost", true),
            ("*.Example.com", false),
        ] {
            let name: HostName = text.parse().unwrap();
            assert_eq!((name.as_str(), name.is_internal()), (&*text.to_lowercase(), is_internal));
        }
    }

    #[test]
    fn invalid_name_gets_advice() {
        for (text, advice) in [
            ("*.com", "wildcards"),
            ("*.*.example.com", "wildcards"),
            ("a*.example.com", "wildcards"),
            ("192.0.2.1", "IP address"),
            ("2001:db8::1", "IP address"),
            ("example.com:8443", "without a port"),
            ("bücher.example", "xn--"),
            ("", "letters"),
            ("a..example", "letters"),
            ("example.com.", "letters"),
            ("-a.example", "letters"),
            ("a_b.example", "letters"),
            ("a`)||Host(`b.example", "letters"),
            (&format!("{}.example", "a".repeat(64)), "letters"),
            ("shop", "full name"),
        ] {
            let error = text.parse::<HostName>().unwrap_err().to_string();
            assert!(error.contains(advice), "{text}: {error}");
        }
    }

    #[test]
    fn pattern_matches_the_name_or_the_names_below_a_domain() {
        let name: HostName = "a.shop.example.com".parse().unwrap();
        for (pattern, expected) in [
            ("a.shop.example.com", true),
            ("*.shop.example.com", true),
            ("*.example.com", true),
            ("shop.example.com", false),
            ("*.a.shop.example.com", false),
            ("*.hop.example.com", false),
            ("*hop.example.com", false),
            ("*", false),
        ] {
            assert_eq!(name.matches(pattern), expected, "{pattern}");
        }
    }
}
