//! Installs a release with `scripts/install.sh`, which is part of this program.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use semver::Version;

use super::host::Host;
use super::report::each_host;
use super::ssh::{Session, quoted};
use crate::output::Printer;

const INSTALL_SH: &str = include_str!("../../../../../../scripts/install.sh");
/// `scripts/release` sets it.
const OWN_RELEASE: Option<&str> = option_env!("SWARM_RELEASE_URL");
/// How long an installation may take, with its downloads and the wait for the lock of apt.
pub(crate) const INSTALL_DEADLINE: Duration = Duration::from_secs(1800);

/// Which file of a release a host gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Form {
    /// The package on a host with apt, otherwise the tarball.
    #[default]
    Usual,
    Tarball,
}

/// Where the files of a release are.
pub(crate) enum Release {
    /// Enough for hosts that have Swarm.
    Unknown,
    /// Each host downloads its file.
    Url(String),
    /// The command uploads the file of each host.
    Folder { path: PathBuf, sums: String },
}

impl Release {
    pub(crate) fn find(given: Option<&str>) -> anyhow::Result<Self> {
        match given.or(OWN_RELEASE).unwrap_or_default() {
            "" => Ok(Self::Unknown),
            url if url.contains("://") => {
                // The address is an argument of curl, and a part of the errors of install.sh.
                ensure!(
                    url.split('/').nth(2).is_none_or(|host| !host.contains('@')),
                    "invalid --release: the password in the URL would be visible on the hosts; \
                     download the files, and name their folder"
                );
                Ok(Self::Url(url.to_owned()))
            }
            folder => {
                let path = PathBuf::from(folder);
                let sums = std::fs::read_to_string(path.join("SHA256SUMS"));
                let sums =
                    sums.with_context(|| format!("invalid --release: read {folder}/SHA256SUMS"))?;
                Ok(Self::Folder { path, sums })
            }
        }
    }

    /// Fails if neither the user nor the program names a release.
    pub(crate) fn require(&self) -> anyhow::Result<()> {
        ensure!(
            !matches!(self, Self::Unknown),
            "no release to install: give --release, with the address or folder of the files that \
             scripts/release makes"
        );
        Ok(())
    }

    /// Installs on the hosts without a daemon. Others keep their version.
    pub(super) async fn install(&self, hosts: &[Host], out: &mut Printer) -> anyhow::Result<()> {
        let bare = hosts.iter().filter(|host| host.info.is_none());
        let install =
            async |host: &Host| self.run(&host.session, Form::Usual, "install_release").await;
        each_host(bare, "installing", out, install).await
    }

    /// The name of the file that the host needs. Fails if the release lacks it.
    pub(crate) async fn file_for(&self, session: &Session, form: Form) -> anyhow::Result<String> {
        let script = format!("{}\ninstall_release --dry-run", self.prelude(form)?);
        let name = session.run(&script).await?.trim().to_owned();
        if let Self::Folder { path, sums } = self {
            // A host must not get any other file of this machine.
            let is_listed =
                sums.lines().any(|line| line.split_once("  ").is_some_and(|it| it.1 == name));
            ensure!(is_listed, "the host asks for a file outside of the release: {name:?}");
            ensure!(path.join(&name).is_file(), "invalid --release: the folder lacks {name}");
        }
        Ok(name)
    }

    /// Runs a script in which the command `install_release` installs this release.
    pub(crate) async fn run(
        &self,
        session: &Session,
        form: Form,
        script: &str,
    ) -> anyhow::Result<()> {
        let prelude = self.prelude(form)?;
        let Self::Folder { path, .. } = self else {
            let script = format!("{prelude}\n{script}");
            return session.run_with(&script, tokio::io::empty(), INSTALL_DEADLINE).await.map(drop);
        };
        let name = self.file_for(session, form).await?;
        let path = path.join(&name);
        let file = tokio::fs::File::open(&path)
            .await
            .with_context(|| format!("read {}", path.display()))?;
        let script = format!("{prelude}\ncat >\"$upload\"/{}\n{script}", quoted(&name));
        session.run_with(&script, file, INSTALL_DEADLINE).await.map(drop)
    }

    /// Defines `install_release [OPTION...]`. For a folder, it also creates the folder `$upload`.
    fn prelude(&self, form: Form) -> anyhow::Result<String> {
        self.require()?;
        let source = match self {
            Self::Unknown => String::new(),
            Self::Url(url) => format!("release={}", quoted(url)),
            Self::Folder { sums, .. } => format!(
                "upload=$(mktemp -d)\ntrap 'rm -r \"$upload\"' EXIT\n\
                 printf %s {} >\"$upload/SHA256SUMS\"\nrelease=file://$upload",
                quoted(sums)
            ),
        };
        let form = if form == Form::Tarball { "--tarball" } else { "" };
        Ok(format!(
            "{source}\ninstall_release() (set -- --url \"$release\" {form} \"$@\"\n{INSTALL_SH})"
        ))
    }
}

/// The version in the name of a release's file.
pub(crate) fn version_of(file: &str) -> Option<Version> {
    file.split('_').nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_with_a_password_is_refused() {
        assert!(Release::find(Some("https://ann:hunter2@example.com/v1")).is_err());
        assert!(Release::find(Some("https://example.com/swarm@1")).is_ok());
    }
}
