//! Networks with the driver `macvlan`: each container has an address of its own on a link of its host.

use super::network::NetworkSpec;

/// Name of the driver.
pub const DRIVER: &str = "macvlan";
/// Option that names the link of the host. `eth0.10` means VLAN 10 on `eth0`.
pub const PARENT: &str = "parent";
/// The label in which `swarm up` lists the parents of a service's networks.
pub const PARENTS_LABEL: &str = "swarm.macvlan-parents";
/// Option that says how containers on one host reach each other.
pub const MODE: &str = "macvlan_mode";
/// `passthru` is missing: it gives the host's link, with its hardware address, to one container.
const MODES: [&str; 3] = ["bridge", "private", "vepa"];
/// Longest name of a link in Linux, in bytes.
const MAX_LINK_NAME: usize = 15;

impl NetworkSpec {
    /// Whether its driver is [`DRIVER`].
    #[must_use]
    pub fn is_macvlan(&self) -> bool {
        self.driver.name == DRIVER
    }
}

/// Checks the spec of a macvlan network.
///
/// # Errors
///
/// A sentence that names the first setting that is missing, invalid or not supported.
pub fn check(spec: &NetworkSpec) -> Result<(), String> {
    let options = &spec.driver.options;
    let parent = options.get(PARENT).map_or("", String::as_str);
    let is_odd = |letter: char| letter.is_whitespace() || "/:".contains(letter);
    if parent.is_empty() || parent.len() > MAX_LINK_NAME || parent.contains(is_odd) {
        return Err(
            "a macvlan network needs the name of a host interface: set the option parent, as in \
             parent=eth0"
                .to_owned(),
        );
    }
    if !spec.subnets().iter().any(|it| it.subnet.is_ipv4()) {
        return Err(format!(
            "a macvlan network needs the subnet of {parent}: set it with --subnet"
        ));
    }
    let is_served =
        |key: &str, value: &str| key == PARENT || (key == MODE && MODES.contains(&value));
    if let Some((key, value)) = options.iter().find(|(key, value)| !is_served(key, value)) {
        // The options of other drivers may hold passwords.
        let option = if key == MODE { format!("{key}={value}") } else { key.clone() };
        return Err(format!("not supported yet: the option {option} of a macvlan network"));
    }
    match [("EnableIPv6", spec.ipv6), ("Ingress", spec.ingress)].into_iter().find(|it| it.1) {
        Some((field, _)) => Err(format!("not supported yet: {field} on a macvlan network")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::network::{IpamConfig, IpamSpec};

    #[test]
    fn missing_and_unsupported_settings_are_named() {
        let subnet = "192.0.2.0/24".parse().unwrap();
        let config = IpamConfig { subnet, range: None, gateway: None, reserved: [].into() };
        let ipam = Some(IpamSpec { configs: vec![config], ..IpamSpec::default() });
        let with = |key: &str, value: &str| {
            let mut spec = NetworkSpec { ipam: ipam.clone(), ..NetworkSpec::default() };
            spec.driver.options.insert(PARENT.to_owned(), "eth0.10".to_owned());
            spec.driver.options.insert(key.to_owned(), value.to_owned());
            spec
        };

        assert_eq!(check(&with(MODE, "vepa")), Ok(()));
        for (spec, name) in [
            (with(PARENT, ""), "parent=eth0"),
            (with(MODE, "passthru"), "passthru"),
            (with("encrypted", ""), "encrypted"),
            (NetworkSpec { ipam: None, ..with(MODE, "bridge") }, "--subnet"),
            (NetworkSpec { ipv6: true, ..with(MODE, "bridge") }, "EnableIPv6"),
        ] {
            assert!(check(&spec).unwrap_err().contains(name), "{name}");
        }
    }
}
