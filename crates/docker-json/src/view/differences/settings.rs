//! The named settings of a spec. A value that isn't set, such as an empty text or a zero, has no entry.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use swarm_access::HIDDEN;
use swarm_types::provenance::COMMIT_LABEL;
use swarm_types::spec::stack::IMAGE_LABEL;
use swarm_types::spec::{Annotations, Driver};
use swarm_types::text::{binary_size, format_duration, parse_bytes};

use super::Topic;

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Value {
    Text(String),
    /// A list whose order doesn't matter.
    Set(BTreeSet<String>),
    /// It is compared, but never shown.
    Opaque(Vec<u8>),
    /// A counter whose change forces an action. Its value means nothing.
    Trigger(u64),
}

#[derive(Debug)]
pub(super) struct Setting {
    pub(super) value: Value,
    pub(super) topic: Option<Topic>,
    /// Name of the setting whose addition or removal includes this one.
    pub(super) part_of: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Settings(BTreeMap<String, Setting>);

impl Settings {
    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    pub(super) fn get(&self, name: &str) -> Option<&Setting> {
        self.0.get(name)
    }

    /// Whether `visible`, which has the settings that a viewer sees of the same spec, lacks this one's value.
    pub(super) fn is_hidden_in(&self, visible: &Self, name: &str) -> bool {
        let Some(setting) = self.get(name) else { return false };
        // The managers have already masked a viewer's own specs.
        let is_masked = matches!(&setting.value, Value::Text(text) if text.contains(HIDDEN));
        is_masked || visible.get(name).is_none_or(|it| it.value != setting.value)
    }

    fn insert(&mut self, name: &str, value: Value) {
        let setting = Setting { value, topic: None, part_of: None };
        self.0.insert(name.to_owned(), setting);
    }

    /// Sets how a summary names a setting that was added before.
    pub(super) fn summarize(&mut self, name: &str, topic: Topic) {
        if let Some(setting) = self.0.get_mut(name) {
            setting.topic = Some(topic);
        }
    }

    /// Adds the settings of `parts` as `NAME of WHOLE`.
    pub(super) fn parts(&mut self, whole: &str, parts: Self) {
        for (name, setting) in parts.0 {
            let setting = Setting { part_of: Some(whole.to_owned()), ..setting };
            self.0.insert(format!("{name} of {whole}"), setting);
        }
    }

    /// A value that counts even if it is empty or zero.
    pub(super) fn value(&mut self, name: &str, value: impl Display) {
        self.insert(name, Value::Text(value.to_string()));
    }

    pub(super) fn opaque(&mut self, name: &str, bytes: impl AsRef<[u8]>) {
        if !bytes.as_ref().is_empty() {
            self.insert(name, Value::Opaque(bytes.as_ref().to_vec()));
        }
    }

    pub(super) fn trigger(&mut self, name: &str, counter: u64) {
        self.insert(name, Value::Trigger(counter));
    }

    pub(super) fn optional(&mut self, name: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.value(name, value);
        }
    }

    pub(super) fn text(&mut self, name: &str, text: &str) {
        self.optional(name, Some(text).filter(|it| !it.is_empty()));
    }

    pub(super) fn number<T: Display + Default + PartialEq>(&mut self, name: &str, number: T) {
        self.optional(name, Some(number).filter(|it| *it != T::default()));
    }

    pub(super) fn flag(&mut self, name: &str, is_set: bool) {
        self.value(name, is_set);
    }

    pub(super) fn duration(&mut self, name: &str, time: Duration) {
        self.optional(name, (!time.is_zero()).then(|| format_duration(time)));
    }

    /// A size that rounding would change is shown in bytes.
    pub(super) fn size(&mut self, name: &str, bytes: i64) {
        let rounded = u64::try_from(bytes).ok().filter(|it| *it > 0).map(binary_size);
        match rounded.filter(|it| parse_bytes(it).is_ok_and(|it| it == bytes)) {
            Some(exact) => self.value(name, exact),
            None => self.number(name, bytes),
        }
    }

    /// A list whose order matters, such as a command.
    pub(super) fn list(&mut self, name: &str, items: &[String]) {
        self.optional(name, (!items.is_empty()).then(|| format!("{items:?}")));
    }

    /// Adds entries to a list whose order doesn't matter.
    pub(super) fn set(&mut self, name: &str, entries: impl IntoIterator<Item = impl Display>) {
        let mut all: BTreeSet<String> = entries.into_iter().map(|it| it.to_string()).collect();
        if let Some(Setting { value: Value::Set(known), .. }) = self.0.get_mut(name) {
            known.append(&mut all);
        } else if !all.is_empty() {
            self.insert(name, Value::Set(all));
        }
    }

    /// A setting `NOUN KEY` for each entry.
    pub(super) fn map(&mut self, noun: &str, entries: &BTreeMap<String, String>) {
        for (key, value) in entries {
            self.value(&format!("{noun} {key}"), value);
        }
    }

    pub(super) fn driver(&mut self, noun: &str, driver: Option<&Driver>) {
        let Some(Driver { name, options }) = driver else { return };
        self.text(noun, name);
        self.map(&format!("{noun} option"), options);
    }

    pub(super) fn annotations(&mut self, annotations: &Annotations) {
        // Managers derive the fields from the labels.
        let Annotations { name, labels, fields: _ } = annotations;
        self.text("name", name);
        for (key, value) in labels {
            let name = format!("label {key}");
            match key.as_str() {
                // It repeats the image.
                IMAGE_LABEL => {}
                COMMIT_LABEL => self.value("commit", value),
                _ => self.value(&name, value),
            }
        }
    }
}
