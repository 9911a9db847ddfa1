//! Profiles of `AppArmor` and labels of `SELinux`.

use swarm_types::apparmor::{DEFAULT, UNCONFINED, is_listed};

use super::{HostFeatures, bad};
use crate::Error;
use crate::container::{ContainerConfig, SeLinuxContext};

/// The profile to run under; `None` means none.
pub(super) fn apparmor(
    config: &ContainerConfig,
    host: &HostFeatures,
) -> Result<Option<String>, Error> {
    let profile = match (config.apparmor_profile.as_str(), &host.apparmor_profiles) {
        ("" | UNCONFINED, None) => None,
        (_, None) => return Err(bad("apparmor", "this host does not use AppArmor")),
        ("", Some(_)) if config.privileged => Some(UNCONFINED),
        ("", Some(loaded)) => is_listed(loaded, DEFAULT).then_some(DEFAULT),
        (name, Some(loaded)) if name == UNCONFINED || is_listed(loaded, name) => Some(name),
        (name, Some(_)) => {
            let why = format!(
                "the profile {name} is not loaded on this host; load it with apparmor_parser"
            );
            return Err(bad("apparmor", why));
        }
    };
    Ok(profile.map(str::to_owned))
}

/// The label of its processes; `None` means none of its own.
pub(super) fn process_label(
    config: &ContainerConfig,
    host: &HostFeatures,
) -> Result<Option<String>, Error> {
    let label = wanted(config, host)?.map(|label| {
        let kind = part(&label.kind, "container_t");
        format!("{}:{}:{kind}:{}", user(label), part(&label.role, "system_r"), level(label))
    });
    Ok(label)
}

/// The label of its files.
pub(super) fn mount_label(
    config: &ContainerConfig,
    host: &HostFeatures,
) -> Result<Option<String>, Error> {
    let label = wanted(config, host)?;
    Ok(label.map(|label| format!("{}:object_r:container_file_t:{}", user(label), level(label))))
}

fn wanted<'a>(
    config: &'a ContainerConfig,
    host: &HostFeatures,
) -> Result<Option<&'a SeLinuxContext>, Error> {
    match &config.selinux {
        None => Ok(None),
        Some(label) if label.disable => Ok(None),
        Some(_) if !host.selinux => Err(bad("selinux", "this host does not use SELinux")),
        Some(label) => Ok(Some(label)),
    }
}

fn user(label: &SeLinuxContext) -> &str {
    part(&label.user, "system_u")
}

fn level(label: &SeLinuxContext) -> &str {
    part(&label.level, "s0")
}

fn part<'a>(given: &'a str, default: &'a str) -> &'a str {
    if given.is_empty() { default } else { given }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profile_follows_request_privileges_and_host() {
        let off = None;
        let bare = Some("");
        let full = Some("swarm-default (enforce)\nmine (enforce)\n");
        for (wanted, privileged, loaded, expected) in [
            ("", false, off, Some("")),
            ("", false, bare, Some("")),
            ("", false, full, Some(DEFAULT)),
            ("", true, off, Some("")),
            ("", true, full, Some(UNCONFINED)),
            (UNCONFINED, false, off, Some("")),
            (UNCONFINED, false, full, Some(UNCONFINED)),
            ("mine", true, full, Some("mine")),
            ("other", false, full, None),
            (DEFAULT, false, bare, None),
            (DEFAULT, false, off, None),
        ] {
            let apparmor_profile = wanted.to_owned();
            let config = ContainerConfig { apparmor_profile, privileged, ..Default::default() };
            let apparmor_profiles = loaded.map(str::to_owned);
            let host = HostFeatures { apparmor_profiles, ..HostFeatures::default() };

            let found = apparmor(&config, &host).ok().map(Option::unwrap_or_default);

            assert_eq!(found.as_deref(), expected, "{wanted:?} {privileged} {loaded:?}");
        }
    }

    #[test]
    fn labels_are_completed() {
        let label = SeLinuxContext { level: "s0:c1,c2".into(), ..SeLinuxContext::default() };
        let config = ContainerConfig { selinux: Some(label), ..ContainerConfig::default() };
        let host = HostFeatures { selinux: true, ..HostFeatures::default() };

        let process = process_label(&config, &host).unwrap().unwrap();
        let files = mount_label(&config, &host).unwrap().unwrap();

        assert_eq!(process, "system_u:system_r:container_t:s0:c1,c2");
        assert_eq!(files, "system_u:object_r:container_file_t:s0:c1,c2");
        assert!(process_label(&config, &HostFeatures::default()).is_err());
    }
}
