//! Hardware addresses: those that Swarm computes, and those that users write.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::netlink::route::Mac;

/// The hardware address of one link of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MacAddress(pub(crate) [u8; 6]);

/// A text that is not a [`MacAddress`].
#[derive(Debug, thiserror::Error)]
#[error("invalid MAC address {0}: use six bytes with an even first one, as in 02:11:22:33:44:55")]
pub struct InvalidMac(String);

impl MacAddress {
    /// The hardware address of a link with this IP address, unless a user chose another one.
    #[must_use]
    pub fn of(address: Ipv4Addr) -> Self {
        Self(of(address))
    }

    /// The IP address from which [`MacAddress::of`] computes this one.
    #[must_use]
    pub fn address(self) -> Option<Ipv4Addr> {
        address(self.0)
    }
}

impl FromStr for MacAddress {
    type Err = InvalidMac;

    /// Refuses multicast addresses and the zero address, which no link can have.
    fn from_str(text: &str) -> Result<Self, InvalidMac> {
        let byte = |part: &str| {
            let is_hex = part.len() == 2 && part.bytes().all(|digit| digit.is_ascii_hexdigit());
            if is_hex { u8::from_str_radix(part, 16).ok() } else { None }
        };
        let bytes: Option<Vec<u8>> = text.split([':', '-']).map(byte).collect();
        let bytes = bytes.and_then(|bytes| <[u8; 6]>::try_from(bytes).ok());
        let bytes = bytes.filter(|bytes| bytes[0] & 1 == 0 && *bytes != [0; 6]);
        bytes.map(Self).ok_or_else(|| InvalidMac(text.to_owned()))
    }
}

impl fmt::Display for MacAddress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

/// A hardware address that is computed from the IP address. So entries in the neighbours' ARP
/// tables stay valid when an address is reused.
pub(crate) fn of(address: Ipv4Addr) -> Mac {
    let [a, b, c, d] = address.octets();
    [0x02, 0x42, a, b, c, d]
}

/// The IP address in a hardware address that [`of`] made.
pub(crate) fn address(mac: Mac) -> Option<Ipv4Addr> {
    match mac {
        [0x02, 0x42, a, b, c, d] => Some(Ipv4Addr::new(a, b, c, d)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_a_link_can_have_are_read() {
        let read = |text: &str| text.parse::<MacAddress>().ok().map(|mac| mac.to_string());

        assert_eq!(read("02-AB-22-33-44-55").as_deref(), Some("02:ab:22:33:44:55"));
        for text in ["", "02:11", "01:00:00:00:00:01", "00:00:00:00:00:00", "02:+1:22:33:44:55"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
