//! Keeps the sockets that control this host from containers with the label `swarm.api`.

use std::path::Path;

use crate::Error;
use crate::sockets::file;

/// Through this directory a container reaches the files of every other one.
const PROCESSES: &str = "/proc";

/// Fails if a bind mount would let a container open one of `sockets`: `source` is the socket itself,
/// a directory above it, or a file in a directory of sockets.
/// Files are compared by device and inode, because symbolic links and bind
/// mounts can give a file several paths. Without `sockets`, every source is allowed. `label` is the
/// source as the user wrote it.
pub(super) fn refuse(
    source: &Path,
    label: &str,
    sockets: &[impl AsRef<Path>],
) -> Result<(), Error> {
    if sockets.is_empty() {
        return Ok(());
    }
    let Some((device, inode)) = file(source) else { return Ok(()) };
    if file(Path::new(PROCESSES)).is_some_and(|(processes, _)| processes == device) {
        return Err(refusal(label, PROCESSES));
    }
    for socket in sockets.iter().map(AsRef::as_ref) {
        // The daemon may make the socket later, so its directory counts.
        let directory = socket.parent().and_then(|it| it.canonicalize().ok());
        let mut above = directory.iter().flat_map(|it| it.ancestors());
        if file(socket) == Some((device, inode))
            || is_below(source, socket)
            || above.any(|it| file(it) == Some((device, inode)))
        {
            return Err(refusal(label, &socket.display().to_string()));
        }
    }
    Ok(())
}

fn refusal(source: &str, reached: &str) -> Error {
    let why = format!(
        "{source} leads to {reached}, which the label swarm.api forbids: mount \
         /var/run/docker.sock instead, or remove the label"
    );
    Error::BadConfig { field: "mounts", why }
}

fn is_below(source: &Path, dir: &Path) -> bool {
    let paths = source.canonicalize().ok().zip(dir.canonicalize().ok());
    paths.is_some_and(|(source, dir)| source.starts_with(dir))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_name_leads_to_a_control_socket() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir_all(at("run/swarm")).unwrap();
        fs::create_dir_all(at("run/other")).unwrap();
        for name in ["run/swarm/docker.sock", "run/swarm/harmless"] {
            fs::write(at(name), "").unwrap();
        }
        symlink(at("run"), at("link")).unwrap();
        fs::hard_link(at("run/swarm/docker.sock"), at("second.sock")).unwrap();
        let sockets = [at("run/swarm/docker.sock"), at("run/swarm/later.sock"), at("api")];
        fs::create_dir_all(at("api/other")).unwrap();
        let check = |source: &Path| refuse(source, "it", &sockets);

        for refused in
            ["run/swarm/docker.sock", "second.sock", "run/swarm", "link", "link/swarm", "api/other"]
        {
            assert!(check(&at(refused)).is_err(), "{refused}");
        }
        for refused in ["/", "/proc", "/proc/self/root"] {
            assert!(check(Path::new(refused)).is_err(), "{refused}");
        }
        for harmless in ["run/swarm/harmless", "run/other", "missing"] {
            assert!(check(&at(harmless)).is_ok(), "{harmless}");
        }
    }
}
