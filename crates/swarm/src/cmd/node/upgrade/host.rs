//! A host to upgrade: what it has installed, and which node its daemon is.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use semver::Version;
use swarm_client::{Client, Info, LocalState, SshHost};
use swarm_types::NodeId;
use tokio::time::{Instant, sleep};

use super::{COMMAND, POLL, plan};
use crate::cmd::node::add::release::{Form, INSTALL_DEADLINE, Release, version_of};
use crate::cmd::node::add::ssh::Session;
use crate::output::Printer;
use crate::remote::store::Store;

/// How long a running daemon may fail to answer.
const ANSWER_DEADLINE: Duration = Duration::from_secs(30);

pub(super) struct Host {
    session: Arc<Session>,
    facts: Facts,
    /// The daemon's answer; `None` if it does not run.
    info: Option<Info>,
    /// The version of the release's file for this host.
    pub(super) target: Version,
}

/// The output of `survey.sh`.
#[derive(Default, Debug)]
struct Facts {
    form: Form,
    /// `None` if the program of a tarball does not start.
    installed: Option<Version>,
    /// An installation was interrupted, or the daemon still runs the program that it replaced.
    is_unfinished: bool,
    is_active: bool,
}

impl Facts {
    async fn read(session: &Session) -> anyhow::Result<Self> {
        let script = include_str!("survey.sh");
        let text = session.run_with(script, tokio::io::empty(), INSTALL_DEADLINE).await?;
        let mut facts = Self::default();
        for line in text.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["tarball"] => facts.form = Form::Tarball,
                ["version", version] => facts.installed = version.parse().ok(),
                ["unfinished"] => facts.is_unfinished = true,
                ["active"] => facts.is_active = true,
                _ => {}
            }
        }
        Ok(facts)
    }
}

impl Host {
    /// Logs in, and waits for the installation of an interrupted command. Changes nothing.
    pub(super) async fn open(
        url: &SshHost,
        release: &Release,
        out: &mut Printer,
    ) -> anyhow::Result<Self> {
        out.note(format_args!("{}: logging in", url.name()));
        let session = Arc::new(Session::open(url, out).await?);
        let facts = Facts::read(&session).await?;
        let file = release.file_for(&session, facts.form).await?;
        let target = version_of(&file).with_context(|| format!("{file:?} names no version"))?;
        let mut host = Self { session, facts, info: None, target };
        host.ask_daemon().await?;
        Ok(host)
    }

    async fn ask_daemon(&mut self) -> anyhow::Result<()> {
        self.info = None;
        let deadline = Instant::now() + ANSWER_DEADLINE;
        // Only systemd can tell that a daemon is down. One that is merely slow may hold the quorum.
        while self.facts.is_active && self.info.is_none() {
            match self.client().info().await {
                Ok(info) => self.info = Some(info),
                Err(error) if Instant::now() >= deadline => {
                    return Err(error).context(
                        "the daemon runs, but does not answer (to upgrade it anyway, stop it, and \
                         name its host)",
                    );
                }
                Err(_) => {
                    sleep(POLL).await;
                    self.facts = Facts::read(&self.session).await?;
                }
            }
        }
        match &self.info {
            Some(info) if info.state == LocalState::Locked => {
                bail!("the manager is locked: run `swarm unlock` on it, and repeat this command")
            }
            Some(info) if info.node.is_none() => {
                bail!("the host is not in a cluster: leave it out, or run `swarm node add`")
            }
            _ => Ok(()),
        }
    }

    fn client(&self) -> Client {
        self.session.client().for_command(COMMAND)
    }

    /// `None` if the daemon does not run.
    pub(super) fn node(&self) -> Option<NodeId> {
        self.info.as_ref()?.node
    }

    pub(super) fn manager_client(&self) -> Option<Client> {
        self.info.as_ref()?.is_manager.then(|| self.client())
    }

    /// Whether the daemon runs the release's version.
    pub(super) fn is_current(&self) -> bool {
        !self.facts.is_unfinished && self.facts.installed.as_ref() == Some(&self.target)
    }

    pub(super) fn downgrade_refusal(&self) -> Option<String> {
        let newer = self.facts.installed.as_ref().filter(|it| **it > self.target)?;
        Some(format!(
            "{self}: the host has {newer}, which is newer than {}: give a newer --release, or \
             --allow-downgrade",
            self.target
        ))
    }

    /// The cluster's own list of versions may be unreadable while this host's daemon is down.
    pub(super) fn gap_refusal(&self) -> Option<String> {
        plan::too_far(&self.to_string(), self.facts.installed.as_ref()?, &self.target)
    }

    /// A login that cannot be saved only has to be named again.
    pub(super) fn remember_login(&self) {
        if let Some((store, node)) = Store::find().zip(self.node()) {
            let _ = store.save_login(node, &self.session.url);
        }
    }

    pub(super) fn repair_advice(&self) -> String {
        format!(
            "see `journalctl --unit swarm` on it; to install a release that works, run `swarm node \
             upgrade --allow-downgrade --release URL|DIR {}`",
            self.session.url
        )
    }

    /// Installs the release. After a success, the daemon runs its program.
    pub(super) async fn upgrade(
        &mut self,
        release: &Release,
        out: &mut Printer,
    ) -> anyhow::Result<()> {
        let replaced = self.facts.installed.as_ref().filter(|it| **it != self.target);
        let replaced = replaced.map(|it| format!(" over {it}")).unwrap_or_default();
        out.note(format_args!("{self}: installing {}{replaced}", self.target));
        let settings = self.info.as_ref().and_then(|info| info.settings.as_ref());
        let has_autolock = settings.is_some_and(|it| it.autolock);
        let job = format!("has_autolock={has_autolock}\n{}", include_str!("job.sh"));
        let installed = release.run(&self.session, self.facts.form, &job).await;
        let checked = self.check(installed).await;
        checked.with_context(|| format!("the upgrade has stopped at {self}"))
    }

    /// The host's state counts more than the job's result, which a lost connection hides.
    async fn check(&mut self, installed: anyhow::Result<()>) -> anyhow::Result<()> {
        self.facts = Facts::read(&self.session).await.context(
            "the host does not answer, but may finish on its own; repeat this command when it is back",
        )?;
        self.ask_daemon().await?;
        let output = installed.as_ref().err().map(|it| format!("\n{it:#}")).unwrap_or_default();
        ensure!(self.info.is_some(), "the daemon does not start: {}{output}", self.repair_advice());
        if self.is_current() {
            return Ok(());
        }
        if installed.is_err() {
            bail!("the installation failed; fix the cause, and repeat this command{output}");
        }
        ensure!(
            !self.facts.is_unfinished,
            "the daemon does not run the installed program: see `systemctl cat swarm` on it"
        );
        Ok(())
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.session.url.name())
    }
}
