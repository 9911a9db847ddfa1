//! Log drivers and log rotation: where a task's output goes, and how much of it is kept.

pub mod server;

use self::server::LogServer;
use crate::spec::Driver;
use crate::text::parse_bytes;

/// Where the output of a task goes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogDriver {
    /// Into files of the node; Docker's `json-file` and `local`.
    Files(LogFiles),
    /// To a log server, and into files of [`LogFiles::DEFAULT`]; Docker's `syslog`, `journald` and
    /// `gelf`.
    Server(LogServer),
    /// Nowhere; Docker's `none`.
    None,
}

/// Log rotation: how much output is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogFiles {
    /// Bytes after which a new file is begun.
    pub max_bytes: u64,
    /// Files kept; 1 and up.
    pub max_files: u32,
}

impl LogFiles {
    /// Five files of 20 MB, as Docker's `local` keeps by default. Docker's `json-file` keeps everything:
    /// one container that writes without end would fill the disk of its node.
    pub const DEFAULT: Self = Self { max_bytes: 20_000_000, max_files: 5 };
}

/// The driver that an empty name means.
pub const DEFAULT_DRIVER: &str = "json-file";

const MAX_SIZE: &str = "max-size";
const MAX_FILE: &str = "max-file";
/// Options of every driver. They have no effect: a task never waits for its log, and the
/// files of the node are always written.
const GENERAL: &str =
    "mode max-buffer-size cache-disabled cache-max-size cache-max-file cache-compress";

/// Options of each driver: those with an effect, and those that Docker knows and that have none here.
const OPTIONS: &[(&str, &str, &str)] = &[
    ("json-file", "max-size max-file", "compress tag labels labels-regex env env-regex"),
    ("local", "max-size max-file", "compress tag labels labels-regex env env-regex"),
    (
        "syslog",
        "syslog-address syslog-facility syslog-format tag",
        "labels labels-regex env env-regex",
    ),
    ("journald", "tag labels env", "labels-regex env-regex"),
    (
        "gelf",
        "gelf-address gelf-compression-type tag labels env",
        "labels-regex env-regex gelf-compression-level gelf-tcp-max-reconnect \
         gelf-tcp-reconnect-delay",
    ),
];

/// The names of the supported drivers without `none`, sorted.
#[must_use]
pub fn drivers() -> Vec<&'static str> {
    let mut names = Vec::from_iter(OPTIONS.iter().map(|(name, ..)| *name));
    names.sort_unstable();
    names
}

/// Whether the driver writes at most the container's own log files.
pub(crate) fn needs_no_server(name: &str) -> bool {
    matches!(name, "" | "json-file" | "local" | "none")
}

/// Whether Docker has this driver built in. Any other name is that of a plugin.
#[must_use]
pub fn is_built_into_docker(name: &str) -> bool {
    matches!(name, "" | "none" | "fluentd" | "awslogs" | "splunk" | "gcplogs")
        || OPTIONS.iter().any(|(served, ..)| *served == name)
}

/// Translates a log driver and its options; `None` for an unsupported driver or an invalid option.
/// An empty name means `json-file`.
#[must_use]
pub fn driver(driver: &Driver) -> Option<LogDriver> {
    match driver.name.as_str() {
        "none" => Some(LogDriver::None),
        name if needs_no_server(name) => files(driver).ok().map(LogDriver::Files),
        _ => server::of(driver).ok().flatten().map(LogDriver::Server),
    }
}

/// The option that is malformed, and why; `None` when all are good.
#[must_use]
pub fn malformed(driver: &Driver) -> Option<String> {
    files(driver).err().or_else(|| server::of(driver).err())
}

/// Whether the driver has options that it does not know. An unsupported driver and `none` take any.
#[must_use]
pub fn has_unknown_options(driver: &Driver) -> bool {
    driver.options.keys().any(|key| is_unknown(&driver.name, key))
}

/// Removes the options that [`has_unknown_options`] finds.
pub fn drop_unknown_options(driver: &mut Driver) {
    let Driver { name, options } = driver;
    options.retain(|key, _| !is_unknown(name, key));
}

/// Names of the driver's options that have no effect here.
pub fn idle_options(driver: &Driver) -> impl Iterator<Item = &str> {
    let idle = options(&driver.name).map_or("", |options| options.2);
    let is_idle =
        move |key: &&str| idle.split(' ').chain(GENERAL.split(' ')).any(|known| known == *key);
    driver.options.keys().map(String::as_str).filter(is_idle)
}

fn is_unknown(driver: &str, key: &str) -> bool {
    let Some((_, used, idle)) = options(driver) else { return false };
    ![*used, *idle, GENERAL].iter().any(|keys| keys.split(' ').any(|known| known == key))
}

fn options(driver: &str) -> Option<&'static (&'static str, &'static str, &'static str)> {
    let driver = if driver.is_empty() { DEFAULT_DRIVER } else { driver };
    OPTIONS.iter().find(|(name, ..)| *name == driver)
}

fn files(driver: &Driver) -> Result<LogFiles, String> {
    let mut files = LogFiles::DEFAULT;
    let options = &driver.options;
    let is_local = driver.name == "local";
    if !is_local && options.contains_key(MAX_FILE) && !options.contains_key(MAX_SIZE) {
        return Err(format!("{MAX_FILE} needs {MAX_SIZE}"));
    }
    if let Some(text) = options.get(MAX_SIZE) {
        let bytes = parse_bytes(text).map_err(|why| format!("{MAX_SIZE}={text}: {why}"))?;
        files.max_bytes = u64::try_from(bytes)
            .ok()
            .filter(|bytes| *bytes > 0)
            .ok_or_else(|| format!("{MAX_SIZE}={text}: must be positive, such as 10m"))?;
        // Docker's `json-file` keeps one file of that size.
        if !is_local {
            files.max_files = 1;
        }
    }
    if let Some(text) = options.get(MAX_FILE) {
        files.max_files = text
            .parse()
            .ok()
            .filter(|files| *files > 0)
            .ok_or_else(|| format!("{MAX_FILE}={text}: must be a positive number"))?;
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(name: &str, options: &[(&str, &str)]) -> Driver {
        let pair = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Driver { name: name.to_owned(), options: options.iter().map(pair).collect() }
    }

    #[test]
    fn drivers_behave_as_in_docker() {
        let sized = of("json-file", &[("max-size", "10m"), ("max-file", "3")]);
        let files = |max_files| Some(LogDriver::Files(LogFiles { max_bytes: 10 << 20, max_files }));

        assert_eq!(driver(&sized), files(3));
        assert_eq!(driver(&of("", &[("max-size", "10m")])), files(1));
        assert_eq!(driver(&of("local", &[("max-size", "10m")])), files(5));
        assert_eq!(driver(&of("none", &[])), Some(LogDriver::None));
        assert!(matches!(driver(&of("syslog", &[])), Some(LogDriver::Server(_))));
        assert_eq!(driver(&of("fluentd", &[])), None);
    }

    #[test]
    fn output_has_a_limit_unless_the_user_sets_another() {
        for name in ["", "json-file", "local"] {
            assert_eq!(driver(&of(name, &[])), Some(LogDriver::Files(LogFiles::DEFAULT)), "{name}");
        }
    }

    #[test]
    fn malformed_options_are_named() {
        for (key, value) in [
            ("max-size", "much"),
            ("max-size", "0"),
            ("max-size", "-1"),
            ("max-file", "0"),
            ("max-file", "two"),
            ("max-file", "2"),
        ] {
            let found = malformed(&of("json-file", &[(key, value)]));
            assert!(found.is_some_and(|text| text.starts_with(key)), "{key}={value}");
        }
        assert_eq!(malformed(&of("local", &[("max-file", "3")])), None);
    }

    #[test]
    fn ignored_options_are_distinguished_from_unknown_ones() {
        let options = [("max-size", "1m"), ("compress", "true"), ("mode", "blocking")];
        let mut files = of("json-file", &options);
        assert_eq!(idle_options(&files).collect::<Vec<_>>(), ["compress", "mode"]);
        assert!(!has_unknown_options(&files));

        files.options.insert("colour".to_owned(), "red".to_owned());
        assert!(has_unknown_options(&files));
        drop_unknown_options(&mut files);
        assert_eq!(files, of("json-file", &options));
        assert!(!has_unknown_options(&of("fluentd", &[("fluentd-address", "a")])));
    }
}
