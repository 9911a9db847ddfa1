//! Installs a release with `scripts/install.sh`, which is part of this program.
//!
//! The script verifies each download on the host. It comes from here, with its public keys, so the server
//! of a release is not trusted.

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
/// The variable that replaces the script's public keys. The hosts get this machine's value.
const KEY_VARIABLE: &str = "SWARM_RELEASE_PUBLIC_KEY";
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
    /// Each host downloads its file, and verifies the signature. An empty `key` stands for the script's own.
    Url { url: String, key: String },
    /// The command uploads the file of each host. It needs no signature.
    Folder { path: PathBuf, sums: String },
}

impl Release {
    pub(crate) fn find(given: Option<&str>) -> anyhow::Result<Self> {
        let given = given.or(OWN_RELEASE).unwrap_or_default();
        // As an address, it would name a folder of each host, which the script installs unverified.
        match given.strip_prefix("file://").unwrap_or(given) {
            "" => Ok(Self::Unknown),
            url if url.contains("://") => {
                // The address is an argument of curl, and a part of the errors of install.sh.
                ensure!(
                    url.split('/').nth(2).is_none_or(|host| !host.contains('@')),
                    "invalid --release: the password in the URL would be visible on the hosts; \
                     download the files, and name their folder"
                );
                let key = std::env::var(KEY_VARIABLE).unwrap_or_default();
                ensure!(
                    !key.contains("PRIVATE KEY"),
                    "{KEY_VARIABLE} has a private key: set it to the text of the .pub file"
                );
                Ok(Self::Url { url: url.to_owned(), key })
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
            Self::Url { url, key } => {
                format!("release={}\n{KEY_VARIABLE}={}", quoted(url), quoted(key))
            }
            Self::Folder { sums, .. } => format!(
                "upload=$(mktemp -d)\ntrap 'rm -r \"$upload\"' EXIT\n\
                 printf %s {} >\"$upload/SHA256SUMS\"\nrelease=file://$upload",
                quoted(sums)
            ),
        };
        let form = if form == Form::Tarball { "--tarball" } else { "" };
        let version = concat!("RELEASE_VERSION='", env!("CARGO_PKG_VERSION"), "'");
        let script = INSTALL_SH.replacen("RELEASE_VERSION=''", version, 1);
        Ok(format!(
            "{source}\ninstall_release() (set -- --url \"$release\" {form} \"$@\"\n{script})"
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

    #[test]
    fn file_address_names_a_folder_of_this_machine() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("SHA256SUMS"), "").unwrap();

        let release = Release::find(Some(&format!("file://{}", folder.path().display())));

        assert!(matches!(release, Ok(Release::Folder { .. })));
    }

    #[test]
    fn host_gets_the_key_and_expects_the_clients_version() {
        let key = "ssh-ed25519 AAAA ann's key";
        let release = Release::Url { url: "https://example.com/swarm".into(), key: key.into() };
        let report = format!("read_options \"$@\"; echo \"$expected ${KEY_VARIABLE}\"");
        let script = release.prelude(Form::Usual).unwrap().replace("main \"$@\"", &report);
        assert!(script.contains(&report), "the script would install Swarm on this machine");

        let mut shell = std::process::Command::new("sh");
        let output = shell.arg("-c").arg(format!("{script}\ninstall_release")).output().unwrap();

        let printed = String::from_utf8_lossy(&output.stdout);
        assert_eq!(printed, format!("{} {key}\n", env!("CARGO_PKG_VERSION")));
    }
}
