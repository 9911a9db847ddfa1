//! Challenges: by signing a fresh challenge in its certificate request, a node proves that it currently holds
//! the key.
//!
//! Managers store no challenge. It consists of the time and a MAC over time and peer address, so it
//! is valid for a short time and for this peer only. A replay from another address fails.

use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hmac::Mac;
use sha2::{Digest, Sha256};

use crate::Key;

/// How long a challenge is valid.
const CHALLENGE_EXPIRY: Duration = Duration::from_secs(30);
/// Number of timestamp digits in a challenge.
const TIME_LEN: usize = 16;
/// Bytes of the MAC in a challenge. Timestamp and MAC together must fit into a common name.
const MAC_LEN: usize = 16;

/// Issues and verifies challenges. Only the instance that issued a challenge can verify it.
#[derive(Debug)]
pub struct Challenges(Key);

impl Challenges {
    /// Draws its key from the operating system.
    #[must_use]
    pub fn generate() -> Self {
        Self(Key::generate())
    }

    /// Issues a challenge for this peer. `now` is monotonic: the time since the host booted.
    #[must_use]
    pub fn word(&self, peer: SocketAddr, now: Duration) -> String {
        self.word_of(peer, u64::try_from(now.as_millis()).unwrap_or(u64::MAX))
    }

    /// Whether the challenge was issued to this peer and has not expired.
    #[must_use]
    pub fn is_good(&self, word: &str, peer: SocketAddr, now: Duration) -> bool {
        let given = word.get(..TIME_LEN).and_then(|text| u64::from_str_radix(text, 16).ok());
        let Some(given) = given else { return false };
        let age = now.checked_sub(Duration::from_millis(given));
        // Compares hashes, because the time of a comparison shows how many bytes match. For hashes this
        // reveals nothing about the challenges.
        let is_ours = Sha256::digest(word) == Sha256::digest(self.word_of(peer, given));
        is_ours && age.is_some_and(|age| age <= CHALLENGE_EXPIRY)
    }

    fn word_of(&self, peer: SocketAddr, given_ms: u64) -> String {
        let host = match peer.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        let given = given_ms.to_be_bytes();
        let port = peer.port().to_be_bytes();
        let mac = self.0.hmac(&[&given, &host.octets(), &port]).finalize().into_bytes();
        let mut word = format!("{given_ms:0width$x}", width = TIME_LEN);
        for byte in mac.iter().take(MAC_LEN) {
            // Writing to a string does not fail.
            let _ = write!(word, "{byte:02x}");
        }
        word
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1000);

    fn peer(port: u16) -> SocketAddr {
        ([10, 0, 0, 1], port).into()
    }

    #[test]
    fn a_word_is_good_for_its_peer_for_a_while() {
        let challenges = Challenges::generate();

        let word = challenges.word(peer(1), NOW);

        assert!(word.len() <= 64, "{word} is too long for a common name");
        assert!(challenges.is_good(&word, peer(1), NOW));
        assert!(challenges.is_good(&word, peer(1), NOW + CHALLENGE_EXPIRY));
        assert!(!challenges.is_good(
            &word,
            peer(1),
            NOW + CHALLENGE_EXPIRY + Duration::from_millis(1)
        ));
        assert!(!challenges.is_good(&word, peer(1), NOW - Duration::from_millis(1)), "not yet");
        assert!(!challenges.is_good(&word, peer(2), NOW));
        assert!(!challenges.is_good(&word, ([10, 0, 0, 2], 1).into(), NOW));
        assert!(!Challenges::generate().is_good(&word, peer(1), NOW));
    }

    #[test]
    fn no_other_text_is_good() {
        let challenges = Challenges::generate();
        let word = challenges.word(peer(1), NOW);
        let younger = format!("{:016x}{}", NOW.as_millis() + 1, &word[TIME_LEN..]);

        for text in ["", "x", "é", &word[1..], &word[..TIME_LEN], &format!("{word}0"), &younger] {
            assert!(!challenges.is_good(text, peer(1), NOW + Duration::from_secs(1)), "{text}");
        }
        for at in 0..word.len() {
            let mut other = word.clone().into_bytes();
            other[at] ^= 1;
            let other = String::from_utf8(other).unwrap();
            assert!(!challenges.is_good(&other, peer(1), NOW + Duration::from_secs(1)), "{other}");
        }
    }
}
