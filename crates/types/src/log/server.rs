//! Log servers that get the output of tasks: the drivers `syslog`, `journald` and `gelf`.

use crate::spec::Driver;

/// A log server, by the protocol that it speaks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogServer {
    /// A syslog daemon.
    Syslog {
        /// Where it listens.
        address: LogAddress,
        /// Number of the facility, 0 to 23.
        facility: u8,
        /// Form of the messages.
        format: SyslogFormat,
    },
    /// The journal of the task's node.
    Journald,
    /// Graylog, Logstash or another server for GELF.
    Gelf {
        /// Where it listens.
        address: LogAddress,
        /// Compression of datagrams.
        compression: Compression,
    },
}

/// Where a log server listens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogAddress {
    /// `HOST:PORT`
    Udp(String),
    /// `HOST:PORT`
    Tcp(String),
    /// Path of a socket on the task's node.
    Unix(String),
}

/// Form of a syslog message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyslogFormat {
    /// As programs write to the syslog daemon of their host: without a host name.
    Local,
    /// RFC 3164.
    Rfc3164,
    /// RFC 5424.
    Rfc5424,
    /// RFC 5424 with microseconds.
    Rfc5424Micro,
}

/// Compression of GELF datagrams.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Compression {
    /// RFC 1952, the default.
    Gzip,
    /// RFC 1950.
    Zlib,
    /// None.
    None,
}

/// The usual socket of a host's syslog daemon.
const LOCAL_SYSLOG: &str = "/dev/log";
/// Facilities of syslog by number. Four numbers have no name.
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv",
    "ftp", "", "", "", "", "local0", "local1", "local2", "local3", "local4", "local5", "local6",
    "local7",
];
/// Facility of messages that name none, as in Docker.
const DAEMON: u8 = 3;
const TAG: &str = "tag";
/// Docker's default for [`TAG`].
const DEFAULT_TAG: &str = "{{.ID}}";
/// Names that a tag may contain, as `{{.Name}}`.
const TAG_NAMES: [&str; 7] =
    ["ID", "FullID", "Name", "ImageID", "ImageFullID", "ImageName", "DaemonName"];

/// The log server that a driver names; `None` for other drivers.
///
/// # Errors
///
/// Names the option that is malformed, and the expected value.
pub fn of(driver: &Driver) -> Result<Option<LogServer>, String> {
    let server = match driver.name.as_str() {
        "syslog" => LogServer::Syslog {
            address: match driver.options.get("syslog-address") {
                Some(text) => address("syslog-address", text, 514)?,
                None => LogAddress::Unix(LOCAL_SYSLOG.to_owned()),
            },
            facility: driver
                .options
                .get("syslog-facility")
                .map_or(Ok(DAEMON), |it| facility(it))?,
            format: option(
                driver,
                "syslog-format",
                &[
                    ("", SyslogFormat::Local),
                    ("rfc3164", SyslogFormat::Rfc3164),
                    ("rfc5424", SyslogFormat::Rfc5424),
                    ("rfc5424micro", SyslogFormat::Rfc5424Micro),
                ],
            )?,
        },
        "journald" => LogServer::Journald,
        "gelf" => {
            let text = driver.options.get("gelf-address").map_or("", String::as_str);
            let address = address("gelf-address", text, 12201)?;
            if let LogAddress::Unix(_) = address {
                return Err("gelf-address: must begin with udp:// or tcp://".to_owned());
            }
            let compressions = [
                ("", Compression::Gzip),
                ("gzip", Compression::Gzip),
                ("zlib", Compression::Zlib),
                ("none", Compression::None),
            ];
            let compression = option(driver, "gelf-compression-type", &compressions)?;
            LogServer::Gelf { address, compression }
        }
        _ => return Ok(None),
    };
    tag(driver, |_| String::new())?;
    Ok(Some(server))
}

/// The tag of a container's messages. `value` gives the value for each name in it, such as `ImageName`.
///
/// # Errors
///
/// Names the unknown part of the option `tag`.
pub fn tag(driver: &Driver, value: impl Fn(&str) -> String) -> Result<String, String> {
    let mut rest = driver.options.get(TAG).map_or(DEFAULT_TAG, String::as_str);
    let mut tag = String::new();
    while let Some((before, after)) = rest.split_once("{{") {
        let (inside, after) = after.split_once("}}").unwrap_or((after, ""));
        let name = inside.trim().strip_prefix('.').filter(|name| TAG_NAMES.contains(name));
        let name = name
            .ok_or_else(|| format!("tag={{{{{inside}}}}}: there are .{}", TAG_NAMES.join(", .")))?;
        tag.push_str(before);
        tag.push_str(&value(name));
        rest = after;
    }
    Ok(tag + rest)
}

/// `udp://HOST[:PORT]`, `tcp://HOST[:PORT]` or `unix:///PATH`.
fn address(option: &str, text: &str, port: u16) -> Result<LogAddress, String> {
    let (scheme, rest) = text.split_once("://").unwrap_or_default();
    let with_port = || {
        // The colons of an IPv6 address are in brackets.
        let name = rest.rsplit(']').next().unwrap_or_default();
        if name.contains(':') { rest.to_owned() } else { format!("{rest}:{port}") }
    };
    match scheme {
        _ if rest.is_empty() => {}
        "udp" => return Ok(LogAddress::Udp(with_port())),
        "tcp" => return Ok(LogAddress::Tcp(with_port())),
        "unix" | "unixgram" if rest.starts_with('/') => {
            return Ok(LogAddress::Unix(rest.to_owned()));
        }
        "tcp+tls" => {
            return Err(format!("{option}: TLS is not supported: use a relay on the node"));
        }
        _ => {}
    }
    Err(format!("{option}: expected udp://HOST:PORT, tcp://HOST:PORT or unix:///PATH"))
}

fn facility(text: &str) -> Result<u8, String> {
    let named = FACILITIES.iter().position(|name| !name.is_empty() && *name == text);
    let number = named.or_else(|| text.parse().ok()).and_then(|number| u8::try_from(number).ok());
    number
        .filter(|number| usize::from(*number) < FACILITIES.len())
        .ok_or_else(|| "syslog-facility: expected a name such as local0, or 0 to 23".to_owned())
}

fn option<T: Copy>(driver: &Driver, key: &str, values: &[(&str, T)]) -> Result<T, String> {
    let text = driver.options.get(key).map_or("", String::as_str);
    let found = values.iter().find(|(name, _)| *name == text);
    found.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<&str> =
            values.iter().map(|(name, _)| *name).filter(|name| !name.is_empty()).collect();
        format!("{key}: expected {}", names.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn driver(name: &str, options: &[(&str, &str)]) -> Driver {
        let pair = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Driver { name: name.to_owned(), options: options.iter().map(pair).collect() }
    }

    #[test]
    fn servers_are_those_that_the_options_name() {
        let syslog = |address, facility, format| LogServer::Syslog { address, facility, format };
        let udp = |text: &str| LogAddress::Udp(text.to_owned());
        for (options, expected) in [
            (vec![], syslog(LogAddress::Unix("/dev/log".to_owned()), 3, SyslogFormat::Local)),
            (
                vec![
                    ("syslog-address", "udp://[::1]"),
                    ("syslog-facility", "local7"),
                    ("syslog-format", "rfc5424"),
                ],
                syslog(udp("[::1]:514"), 23, SyslogFormat::Rfc5424),
            ),
            (
                vec![("syslog-address", "tcp://logs:601"), ("syslog-facility", "12")],
                syslog(LogAddress::Tcp("logs:601".to_owned()), 12, SyslogFormat::Local),
            ),
        ] {
            assert_eq!(of(&driver("syslog", &options)), Ok(Some(expected)), "{options:?}");
        }
        let gelf =
            driver("gelf", &[("gelf-address", "udp://logs"), ("gelf-compression-type", "zlib")]);
        let expected =
            LogServer::Gelf { address: udp("logs:12201"), compression: Compression::Zlib };
        assert_eq!(of(&gelf), Ok(Some(expected)));
        assert_eq!(of(&driver("journald", &[])), Ok(Some(LogServer::Journald)));
        assert_eq!(of(&driver("json-file", &[])), Ok(None));
    }

    #[test]
    fn malformed_options_are_named() {
        for (name, key, value) in [
            ("syslog", "syslog-address", "logs:514"),
            ("syslog", "syslog-address", "tcp+tls://logs"),
            ("syslog", "syslog-address", "unix://"),
            ("syslog", "syslog-facility", "24"),
            ("syslog", "syslog-format", "json"),
            ("gelf", "gelf-address", "unix:///dev/log"),
            ("journald", "tag", "{{.Nme}}"),
        ] {
            let why = of(&driver(name, &[(key, value)])).unwrap_err();
            assert!(why.starts_with(key), "{why}");
            assert!(key == TAG || !why.contains(&format!("={value}")), "{why}");
        }
        assert!(of(&driver("gelf", &[])).unwrap_err().starts_with("gelf-address"));
    }

    #[test]
    fn a_tag_is_filled_in() {
        let value = |name: &str| name.to_lowercase();
        let tagged = driver("syslog", &[("tag", "{{.ImageName}}|{{ .Name }}/x")]);
        assert_eq!(tag(&tagged, value), Ok("imagename|name/x".to_owned()));
        assert_eq!(tag(&driver("syslog", &[]), value), Ok("id".to_owned()));
    }
}
