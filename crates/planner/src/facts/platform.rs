//! Compares the platforms of an image with that of a node.

use swarm_types::host::go_architecture;
use swarm_types::spec::task::Platform;

/// Whether the image supports the node's platform. An empty list or field matches every node.
pub(crate) fn supports(supported: &[Platform], node: &Platform) -> bool {
    if supported.is_empty() {
        return true;
    }
    let matches = |wanted: &str, found: &str| wanted.is_empty() || wanted == found;
    let node_architecture = go_architecture(&node.architecture);
    supported.iter().any(|platform| {
        matches(&platform.os, &node.os)
            && matches(go_architecture(&platform.architecture), node_architecture)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_match_under_both_of_their_names() {
        let of = |os: &str, architecture: &str| Platform {
            os: os.to_owned(),
            architecture: architecture.to_owned(),
        };

        assert!(supports(&[], &of("linux", "x86_64")));
        assert!(supports(&[of("linux", "amd64")], &of("linux", "x86_64")));
        assert!(supports(&[of("linux", "aarch64")], &of("linux", "arm64")));
        assert!(supports(&[of("linux", "s390x"), of("", "")], &of("linux", "x86_64")));
        assert!(!supports(&[of("linux", "arm64")], &of("linux", "x86_64")));
        assert!(!supports(&[of("windows", "amd64")], &of("linux", "x86_64")));
    }
}
