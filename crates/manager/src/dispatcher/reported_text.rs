//! Limits the length of texts that nodes report, and escapes control characters in them.
//!
//! A node may be hostile. Its texts are replicated, and shown on the terminals of operators.

use swarm_types::TaskStatus;
use swarm_types::cdi::CdiDevice;
use swarm_types::fault::{Fault, HostFault};
use swarm_types::image_metadata::ImageMetadata;
use swarm_types::object::node::{NodeDescription, TlsInfo};
use swarm_types::spec::task::GenericResource;

/// Maximum number of characters in the status of a task, and in a warning.
const MAX_TEXT_CHARS: usize = 1024;
/// Maximum number of characters in a name, and in the key or value of a label.
const MAX_NAME_CHARS: usize = 256;
/// Maximum number of labels, plug-ins and resources of a node, and of ports of a task.
const MAX_ITEMS: usize = 256;
/// Maximum number of warnings of a node or of a volume operation.
const MAX_FAULTS: usize = 64;
/// Maximum number of warnings of a task.
const MAX_TASK_WARNINGS: usize = 4;
/// Maximum number of names of CDI devices and of their units, together.
const MAX_DEVICE_NAMES: usize = 1024;
/// Maximum size of the root certificate in PEM, and of its subject and key, in bytes.
const MAX_CERTIFICATE_BYTES: usize = 8 * 1024;

/// Cleans a sentence for people.
pub(crate) fn clean_text(text: &mut String) {
    clean(text, MAX_TEXT_CHARS);
}

/// Cleans a name or an id.
pub(super) fn clean_name(name: &mut String) {
    clean(name, MAX_NAME_CHARS);
}

/// Bounds and cleans a fault with its causes, also one whose code this version doesn't know.
pub(crate) fn clean_fault<T: From<Fault>>(fault: impl Into<Fault>) -> T {
    fault.into().limited(clean_text).into()
}

/// Bounds and cleans a list of faults.
pub(super) fn clean_faults<T: From<Fault>>(faults: &mut Vec<T>)
where
    for<'a> &'a T: Into<Fault>,
{
    *faults = faults.iter().take(MAX_FAULTS).map(clean_fault).collect();
}

/// Cleans the texts in the status of a task.
pub(super) fn clean_status(status: &mut TaskStatus) {
    clean(&mut status.message, MAX_TEXT_CHARS);
    status.fault = status.fault.as_ref().map(clean_fault);
    status.warnings = status.warnings.iter().take(MAX_TASK_WARNINGS).map(clean_fault).collect();
    shorten(&mut status.ports);
    if let Some(container) = &mut status.container {
        clean(&mut container.id, MAX_NAME_CHARS);
        clean(&mut container.image_id, MAX_NAME_CHARS);
        container.image = container.image.take().map(ImageMetadata::normalized);
    }
}

/// Cleans the texts in the description of a node.
pub(super) fn clean_description(description: &mut NodeDescription) {
    let NodeDescription { hostname, platform, engine_version, engine_labels, .. } = description;
    for name in [hostname, &mut platform.os, &mut platform.architecture, engine_version] {
        clean(name, MAX_NAME_CHARS);
    }
    let labels = std::mem::take(engine_labels).into_iter().take(MAX_ITEMS);
    *engine_labels = labels
        .map(|(mut key, mut value)| {
            clean(&mut key, MAX_NAME_CHARS);
            clean(&mut value, MAX_NAME_CHARS);
            (key, value)
        })
        .collect();
    shorten(&mut description.plugins);
    for plugin in &mut description.plugins {
        clean(&mut plugin.kind, MAX_NAME_CHARS);
        clean(&mut plugin.name, MAX_NAME_CHARS);
    }
    shorten(&mut description.generic);
    for resource in &mut description.generic {
        match resource {
            GenericResource::Named { kind, value } => {
                clean(kind, MAX_NAME_CHARS);
                clean(value, MAX_NAME_CHARS);
            }
            GenericResource::Discrete { kind, .. } => clean(kind, MAX_NAME_CHARS),
        }
    }
    clean_devices(&mut description.devices);
    clean_faults::<HostFault>(&mut description.warnings);
    clean_certificate(&mut description.tls);
    description.host.limit();
    description.host.nearly_full_disks.iter_mut().for_each(|disk| clean_name(&mut disk.dir));
    description.host.crashing_containers.iter_mut().for_each(|it| clean_name(&mut it.name));
}

/// Drops a device that does not fit as a whole: with fewer units, it could be shared while reserved.
fn clean_devices(devices: &mut Vec<CdiDevice>) {
    let mut names = 0;
    devices.retain(|it| {
        names += 1 + it.units.len();
        names <= MAX_DEVICE_NAMES
    });
    devices.shrink_to_fit();
    for CdiDevice { kind, name, units } in devices {
        [kind, name].into_iter().chain(units).for_each(clean_name);
    }
}

/// Removes surplus entries and frees their memory. The remaining ones stay in memory until they are
/// committed.
fn shorten<T>(parts: &mut Vec<T>) {
    if parts.len() > MAX_ITEMS {
        parts.truncate(MAX_ITEMS);
        parts.shrink_to_fit();
    }
}

/// A truncated certificate is useless, so a certificate that is too long or invalid is removed.
fn clean_certificate(tls: &mut TlsInfo) {
    tls.trust_root.retain(|letter| letter != '\r');
    let is_pem = |letter: char| matches!(letter, ' '..='~' | '\n');
    if tls.trust_root.len() > MAX_CERTIFICATE_BYTES || !tls.trust_root.chars().all(is_pem) {
        tls.trust_root.clear();
    }
    for bytes in [&mut tls.issuer_subject, &mut tls.issuer_public_key] {
        if bytes.len() > MAX_CERTIFICATE_BYTES {
            bytes.clear();
        }
    }
}

/// Truncates a text, replaces line breaks and tabs by spaces, and escapes other control characters.
fn clean(text: &mut String, most: usize) {
    if text.len() <= most && !text.chars().any(is_obeyed) {
        return;
    }
    let mut cleaned = String::new();
    for letter in text.chars().take(most) {
        match letter {
            '\n' | '\r' | '\t' => cleaned.push(' '),
            letter if is_obeyed(letter) => cleaned.extend(letter.escape_unicode()),
            letter => cleaned.push(letter),
        }
    }
    *text = cleaned;
}

/// Control characters, and characters that change the direction of the text.
fn is_obeyed(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use swarm_types::fault::{Output, TaskFault};

    use super::*;

    #[test]
    fn a_node_cannot_steer_the_terminal_of_an_operator() {
        for (reported, expected) in [
            ("exit 1: no such file", "exit 1: no such file"),
            ("two\nlines\tand a tab", "two lines and a tab"),
            ("\u{1b}]0;owned\u{7}", "\\u{1b}]0;owned\\u{7}"),
            ("a\u{202e}b", "a\\u{202e}b"),
            ("größe", "größe"),
        ] {
            let text = || reported.to_owned();
            let known = TaskFault::ImageMissing { image: text(), output: Output(text()) };
            let unknown =
                Fault { code: text(), text: text(), advice: text().into(), ..Fault::default() };

            assert_eq!(cleaned(known).message(), format!("no such image: {expected}: {expected}"));
            let unknown = cleaned(unknown.into()).to_fault();
            assert_eq!([unknown.code, unknown.text, unknown.advice.to_string()], [expected; 3]);
        }
    }

    fn cleaned(fault: TaskFault) -> TaskFault {
        let mut status = TaskStatus { fault: Some(fault), ..TaskStatus::default() };
        clean_status(&mut status);
        status.fault.unwrap_or(TaskFault::ContainerGone)
    }

    #[test]
    fn reported_fault_is_bounded_in_depth_and_size() {
        let long = || "\u{fc}".repeat(2000);
        let link = |cause: Option<Fault>, _| {
            let details = (0..50).map(|n| (format!("{n}{}", long()), long())).collect();
            let cause = cause.map(Box::new);
            Some(Fault {
                code: long(),
                details,
                text: long(),
                advice: long().into(),
                output: long(),
                cause,
            })
        };
        let unknown = TaskFault::from((0..90).fold(None, link).unwrap());
        let listeners = vec![long(); 1000];
        let wide = TaskFault::PortClosed { port: 80, listeners, on_other_address: false };
        let deep = (0..90)
            .fold(wide.clone(), |it, _| TaskFault::PortNotProbed { port: 80, cause: Box::new(it) });

        for hostile in [unknown, wide, deep] {
            let fault = cleaned(hostile).to_fault();

            assert!(fault.chain().count() <= 4);
            assert!(format!("{fault:?}").len() < 10_000, "{fault:?}");
        }
    }

    #[test]
    fn warnings_of_a_host_are_bounded_and_keep_their_type() {
        let full = |dir: &str| HostFault::DiskFull { dir: dir.into(), reserve: "1 GiB".into() };
        let warnings = vec![full("/\u{1b}[2J"); 1000];
        let mut description = NodeDescription { warnings, ..NodeDescription::default() };

        clean_description(&mut description);

        assert_eq!(description.warnings, vec![full("/\\u{1b}[2J"); MAX_FAULTS]);
    }

    #[test]
    fn a_root_certificate_is_pem_or_nothing() {
        let pem = "-----BEGIN CERTIFICATE-----\nMIIB+/=\n-----END CERTIFICATE-----\n";
        let long = "a".repeat(MAX_CERTIFICATE_BYTES + 1);
        for (reported, expected) in [
            (pem, pem),
            (&*pem.replace('\n', "\r\n"), pem),
            (&*format!("{pem}\u{1b}]0;owned\u{7}"), ""),
            (&*long, ""),
        ] {
            let mut description = NodeDescription::default();
            reported.clone_into(&mut description.tls.trust_root);
            description.tls.issuer_subject = reported.into();
            clean_description(&mut description);

            assert_eq!(description.tls.trust_root, expected);
            assert!(description.tls.issuer_subject.len() <= MAX_CERTIFICATE_BYTES);
        }
    }

    #[test]
    fn reported_text_is_bounded() {
        let long = "\u{fc}".repeat(10_000);
        let mut status = TaskStatus { message: long.clone(), ..TaskStatus::default() };
        let labels = (0..1000).map(|n| (format!("{n} {long}"), String::new()));
        let mut description = NodeDescription {
            hostname: long.clone(),
            engine_labels: labels.take(300).collect(),
            ..NodeDescription::default()
        };

        clean_status(&mut status);
        clean_description(&mut description);

        assert_eq!(status.message.chars().count(), MAX_TEXT_CHARS);
        assert_eq!(description.hostname.chars().count(), MAX_NAME_CHARS);
        assert_eq!(description.engine_labels.len(), MAX_ITEMS);
        assert!(description.engine_labels.keys().all(|key| key.len() < 2 * MAX_NAME_CHARS + 2));
    }
}
