//! Unpacks the context of a build, and reads its Dockerfile.

use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;
use tokio::io::AsyncRead;

use super::BuildError;
use crate::Error;
use crate::archive::{decompress, stream};
use crate::free_space::FreeSpace;

/// The context, within the directory of its build.
pub(super) const DIR: &str = "context";
/// Begins the names of the directories and cgroups of builds.
pub(super) const PREFIX: &str = "build-";
const IGNORE: &str = ".dockerignore";
const MAX_DOCKERFILE_BYTES: u64 = 4 << 20;
/// How often, and at which interval, the removal of a build's directory is tried.
const REMOVAL_ATTEMPTS: (u32, Duration) = (100, Duration::from_millis(100));

/// Makes a directory for a build that only root may enter: a context may have secrets and setuid programs.
pub(super) fn directory(parent: &Path) -> Result<TempDir, Error> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(PREFIX).permissions(Permissions::from_mode(0o700));
    builder.tempdir_in(parent).map_err(Error::io("make a directory for the build"))
}

/// Removes the directory of a build once no process works in it. On a busy host, buildah runs on for a moment
/// after its parent was killed, and would create its files again. Blocks the thread.
pub(super) fn remove(dir: TempDir) {
    let path = dir.path().canonicalize().unwrap_or_else(|_| dir.path().to_owned());
    let is_used = || {
        let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        processes
            .any(|it| fs::read_link(it.path().join("cwd")).is_ok_and(|cwd| cwd.starts_with(&path)))
    };
    for _ in 0..REMOVAL_ATTEMPTS.0 {
        if !is_used() && (fs::remove_dir_all(&path).is_ok() || !path.exists()) {
            break;
        }
        std::thread::sleep(REMOVAL_ATTEMPTS.1);
    }
    drop(dir);
}

/// Returns the directory of a new build, with the context in [`DIR`].
pub(super) async fn receive(
    source: impl AsyncRead + Send + Unpin,
    space: FreeSpace,
) -> Result<TempDir, Error> {
    let dir = directory(&space.dir)?;
    stream::read(source, move |pieces| {
        let failed = |error| Error::io("unpack the build context")(error);
        let context = dir.path().join(DIR);
        fs::create_dir(&context).map_err(failed)?;
        let plain = decompress::plain(BufReader::new(pieces)).map_err(failed)?;
        let mut archive = tar::Archive::new(plain);
        archive.set_preserve_permissions(true);
        for entry in archive.entries().map_err(failed)? {
            let mut entry = entry.map_err(failed)?;
            let reserve = space.reserve.saturating_add(entry.size());
            FreeSpace::of(&space.dir, reserve).check("the build context")?;
            // `unpack_in` writes nothing outside of the directory, also not through links.
            entry.unpack_in(&context).map_err(failed)?;
        }
        // A client that is still writing would miss the answer.
        io::copy(&mut archive.into_inner(), &mut io::sink()).map_err(failed)?;
        Ok(dir)
    })
    .await
}

/// Reads the Dockerfile at `name` in the context. Clients know the words of the error from Docker.
pub(super) fn dockerfile(context: &Path, name: &str) -> Result<String, BuildError> {
    let name = if name.is_empty() { "Dockerfile" } else { name };
    let root = context.canonicalize().map_err(Error::io("read the build context"))?;
    let names = [Some(name), (name == "Dockerfile").then_some("dockerfile")].into_iter().flatten();
    let mut paths =
        names.filter_map(|it| root.join(it.trim_start_matches('/')).canonicalize().ok());
    let missing = || BuildError::Invalid(format!("Cannot locate specified Dockerfile: {name}"));
    let path = paths.find(|it| it.starts_with(&root) && it.is_file()).ok_or_else(missing)?;
    let mut text = Vec::new();
    let read =
        File::open(path).and_then(|it| it.take(MAX_DOCKERFILE_BYTES + 1).read_to_end(&mut text));
    if read.map_err(Error::io("read the Dockerfile"))? as u64 > MAX_DOCKERFILE_BYTES {
        let limit = MAX_DOCKERFILE_BYTES >> 20;
        return Err(BuildError::Invalid(format!("the Dockerfile is larger than {limit} MiB")));
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// The `.dockerignore` of the context, in the form that buildah reads as Docker does: without blanks after `!`.
pub(super) fn ignored(context: &Path) -> Result<String, BuildError> {
    if !context.join(IGNORE).is_file() {
        return Ok(String::new());
    }
    let line = |line: &str| match line.trim().strip_prefix('!') {
        Some(pattern) => ["!", pattern.trim(), "\n"].concat(),
        None => [line, "\n"].concat(),
    };
    Ok(dockerfile(context, IGNORE)?.lines().map(line).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exception_of_the_ignore_file_loses_its_blanks() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(ignored(dir.path()).unwrap(), "");

        fs::write(dir.path().join(IGNORE), "*.md\n ! README.md \n").unwrap();

        assert_eq!(ignored(dir.path()).unwrap(), "*.md\n!README.md\n");
    }

    #[test]
    fn dockerfile_outside_of_the_context_is_not_read() {
        let dir = tempfile::tempdir().unwrap();
        let context = dir.path().join(DIR);
        fs::create_dir(&context).unwrap();
        fs::write(dir.path().join("outside"), "secret").unwrap();
        fs::write(context.join("dockerfile"), "FROM a").unwrap();
        std::os::unix::fs::symlink("../outside", context.join("link")).unwrap();

        assert_eq!(dockerfile(&context, "").unwrap(), "FROM a");
        for name in ["../outside", "link", "."] {
            assert!(dockerfile(&context, name).is_err(), "{name}");
        }
    }
}
