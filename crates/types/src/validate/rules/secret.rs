//! Rules about secrets and configs. Their contents are never shown.

use super::Rule;
use super::form::{bad_file_name, bad_label, quote_value};
use crate::spec::Driver;
use crate::spec::secret::{ConfigSpec, SecretSpec};
use crate::{Sensitive, archive};

/// A secret has fewer bytes than this.
const MAX_SECRET_SIZE: usize = 512_000;
/// A config has fewer bytes than this.
pub const MAX_CONFIG_SIZE: usize = 1_024_000;

pub(super) const SECRET_RULES: &[Rule<SecretSpec>] = &[
    Rule {
        id: "secret-name",
        field: "Name",
        says: "invalid name: use letters, digits, - _ . with a letter or digit at both ends, at \
               most 64 characters",
        found: |spec| bad_file_name(&spec.annotations),
        breaks: |spec| spec.annotations.name = "key.".to_owned(),
    },
    Rule {
        id: "secret-label",
        field: "Labels",
        says: "a label needs a key without leading or trailing whitespace",
        found: |spec| bad_label(&spec.annotations.labels),
        breaks: |spec| drop(spec.annotations.labels.insert(String::new(), String::new())),
    },
    Rule {
        id: "secret-size",
        field: "Data",
        says: "secret data must be larger than 0 and less than 512000 bytes",
        found: |spec| {
            let len = spec.data.expose().len();
            let good =
                spec.driver.is_some() || spec.is_archive() || (1..MAX_SECRET_SIZE).contains(&len);
            (!good).then(|| format!("{len} bytes"))
        },
        breaks: |spec| spec.data = Sensitive::new(vec![0; MAX_SECRET_SIZE]),
    },
    Rule {
        id: "secret-archive",
        field: "Data",
        says: "invalid archive: this secret holds files from a project; edit those files, and run \
               `swarm up`",
        found: |spec| {
            let data = spec.is_archive().then_some(spec.data.expose())?;
            archive::decode(data).err().map(|error| format!("that {error}"))
        },
        breaks: |spec| spec.templating = Some(driver(archive::DRIVER)),
    },
    Rule {
        id: "secret-driver",
        field: "Driver",
        says: "a secret driver needs a name and provides the data itself",
        found: |spec| {
            let driver = spec.driver.as_ref()?;
            let good = !driver.name.is_empty() && spec.data.expose().is_empty();
            (!good).then(|| quote_value(&driver.name))
        },
        breaks: |spec| spec.driver = Some(driver("vault")),
    },
    Rule {
        id: "secret-templating",
        field: "Templating",
        says: "the only template engine is golang",
        found: |spec| {
            if spec.is_archive() {
                return None;
            }
            bad_engine(spec.templating.as_ref())
        },
        breaks: |spec| spec.templating = Some(driver("jinja")),
    },
];

pub(super) const CONFIG_RULES: &[Rule<ConfigSpec>] = &[
    Rule {
        id: "config-name",
        field: "Name",
        says: "invalid name: use letters, digits, - _ . with a letter or digit at both ends, at \
               most 64 characters",
        found: |spec| bad_file_name(&spec.annotations),
        breaks: |spec| spec.annotations.name = "a".repeat(65),
    },
    Rule {
        id: "config-label",
        field: "Labels",
        says: "a label needs a key without leading or trailing whitespace",
        found: |spec| bad_label(&spec.annotations.labels),
        breaks: |spec| drop(spec.annotations.labels.insert(String::new(), String::new())),
    },
    Rule {
        id: "config-size",
        field: "Data",
        says: "config data must be larger than 0 and less than 1024000 bytes",
        found: |spec| {
            let len = spec.data.len();
            (!(1..MAX_CONFIG_SIZE).contains(&len)).then(|| format!("{len} bytes"))
        },
        breaks: |spec| spec.data = Vec::new(),
    },
    Rule {
        id: "config-templating",
        field: "Templating",
        says: "the only template engine is golang",
        found: |spec| bad_engine(spec.templating.as_ref()),
        breaks: |spec| spec.templating = Some(driver("jinja")),
    },
];

fn bad_engine(engine: Option<&Driver>) -> Option<String> {
    let name = &engine?.name;
    (!name.is_empty() && name != "golang").then(|| quote_value(name))
}

fn driver(name: &str) -> Driver {
    Driver { name: name.to_owned(), ..Driver::default() }
}
