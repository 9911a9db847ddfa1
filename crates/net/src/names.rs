//! Names of kernel objects and files of Swarm, and functions that recognise them.

use crate::cluster::FIRST_LOCAL;
use crate::error::NetError;

/// The nftables table of family inet.
pub(crate) const TABLE: &str = "swarm";
const PREFIX: &str = "sw-";
/// Id of the ingress namespace, which distributes connections for published ports. Its file has a
/// prefix before the id.
pub(crate) const INGRESS: &str = "ingress";
/// The host's end of its link to that namespace.
pub(crate) const INGRESS_LINK: &str = "sw-ing";
/// Link of an external container to the gateway bridge. Names like `eth1` stay free for the program
/// that runs the container.
pub(crate) const EXTERNAL_GATEWAY: &str = "swarm-gw";
/// Id of the host on the bridge of a local network.
pub(crate) const HOST: &str = "host";
/// Alias of the host's link to a retired namespace, and name of its other links' outer ends.
pub(crate) const RETIRED: &str = "retired";
/// Begins the name of the host's link to each local network.
pub(crate) const LOCAL_LINK: &str = "sw-net";
const OVERLAY: &str = "ov-";
const LINK_DIGITS: usize = 13;

/// FNV-1a hash, which shortens long names. It protects no secret.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    let step = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

/// Name of the host's end of a task's link pair: `sw` and 13 digits. The kernel allows 15 bytes.
pub(crate) fn link(id: &str) -> String {
    format!("sw{:013x}", digest(id.as_bytes()) >> 12)
}

/// Whether [`link`] made the name.
pub(crate) fn is_link(name: &str) -> bool {
    let digits = name.strip_prefix("sw").unwrap_or_default();
    digits.len() == LINK_DIGITS
        && digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// The host's link to the local network with this number.
pub(crate) fn local_link(vni: u32) -> String {
    format!("{LOCAL_LINK}{}", vni.saturating_sub(FIRST_LOCAL))
}

/// Whether [`local_link`] made the name.
pub(crate) fn is_local_link(name: &str) -> bool {
    name.strip_prefix(LOCAL_LINK).is_some_and(|number| number.parse::<u32>().is_ok())
}

/// The file that the ingress namespace is bound to.
pub(crate) fn ingress() -> String {
    format!("{PREFIX}{INGRESS}")
}

/// The link number `place` of a task, inside its namespace.
pub(crate) fn inside(place: usize) -> String {
    format!("eth{place}")
}

/// The file that the namespace of an overlay network is bound to.
pub(crate) fn overlay(vni: u32) -> String {
    format!("{OVERLAY}{vni}")
}

/// Whether [`overlay`] made the name of a namespace file.
pub(crate) fn is_overlay(file: &str) -> bool {
    vni_of_overlay(file).is_some()
}

/// The VXLAN identifier in the name of a namespace file.
pub(crate) fn vni_of_overlay(file: &str) -> Option<u32> {
    file.strip_prefix(OVERLAY)?.parse().ok()
}

/// The file a namespace is bound to.
pub(crate) fn netns(id: &str) -> String {
    format!("{PREFIX}{id}")
}

/// The id in the name of a namespace file.
pub(crate) fn id_of_netns(file: &str) -> Option<&str> {
    file.strip_prefix(PREFIX).filter(|id| *id != INGRESS)
}

/// Rejects ids that are not valid in a file name.
pub(crate) fn checked(id: &str) -> Result<&str, NetError> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    let good = (1..=64).contains(&id.len()) && id.bytes().all(plain);
    if good && id != INGRESS { Ok(id) } else { Err(NetError::BadId(id.to_owned())) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn other_links_are_not_taken_for_ours() {
        for name in ["swarm0", "switch0", "sw0", "sw-ing", "sw0123456789abg", "eth0"] {
            assert!(!is_link(name), "{name}");
        }
    }

    #[test]
    fn ids_that_leave_their_directory_are_refused() {
        for id in ["", "a/b", "../x", "a b", &"x".repeat(65)] {
            assert!(matches!(checked(id), Err(NetError::BadId(_))), "{id}");
        }
    }

    proptest! {
        /// Names have at most 15 bytes, as the kernel requires, and are recognised again.
        #[test]
        fn a_link_is_named_for_the_kernel(id in "[a-z0-9]{1,64}") {
            prop_assert_eq!(link(&id).len(), 15);
            prop_assert!(is_link(&link(&id)));
        }
    }
}
