//! Flags of `docker compose up` that are other names for what `swarm up` does.

use std::time::Duration;

use crate::cmd::service::wait::Wait;
use crate::cmd::waiting::Timeout;

#[derive(clap::Args, Debug)]
pub(super) struct ComposeFlags {
    /// Wait until the services run, also with --detach
    #[arg(long = "wait")]
    must_wait: bool,
    /// The same as --timeout, in seconds; 0 means no limit
    #[arg(long, value_name = "SECONDS", conflicts_with = "timeout")]
    wait_timeout: Option<u32>,
    /// Take newer images from the registries, also as base images of builds (always), or keep the images
    /// that the stack has (missing) [default: each service's `pull_policy`]
    #[arg(long, value_name = "POLICY", conflicts_with = "resolve_image", value_parser = pull_policy)]
    #[arg(num_args = 0..=1, default_missing_value = "always")]
    pub(super) pull: Option<Pull>,
}

/// A value of `--pull`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pull {
    Always,
    Missing,
}

impl ComposeFlags {
    /// Changes whether and how long the command waits.
    pub(super) fn apply(&self, wait: &mut Wait) -> anyhow::Result<()> {
        wait.detach &= !self.must_wait;
        if let Some(seconds) = self.wait_timeout.filter(|seconds| *seconds > 0) {
            anyhow::ensure!(!wait.detach, "--wait-timeout needs a command that waits: add --wait");
            wait.timeout = Timeout::after(Duration::from_secs(seconds.into()));
        }
        Ok(())
    }
}

fn pull_policy(text: &str) -> Result<Pull, &'static str> {
    match text {
        "always" => Ok(Pull::Always),
        "missing" => Ok(Pull::Missing),
        _ => Err(
            "only `always` and `missing` are supported, because nodes pull each image that they \
                  lack; before the name of a service, write --pull=always",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cmd::Command;
    use crate::options::Cli;
    use crate::output::tests::printer;

    fn wait(flags: &str) -> anyhow::Result<Wait> {
        let words = ["swarm", "up"].into_iter().chain(flags.split(' '));
        let Command::Up(up) = Cli::read(words.map(Into::into))?.command else { panic!() };
        let mut up = up.apply(&mut printer(None, false).0);
        up.compose.apply(&mut up.wait)?;
        Ok(up.wait)
    }

    #[test]
    fn wait_wins_over_detach_and_takes_its_limit_in_seconds() {
        let both = wait("-d --wait --wait-timeout 60 --pull always --remove-orphans").unwrap();

        assert!(!both.detach && wait("-d").unwrap().detach);
        assert!((30..=60).contains(&both.timeout.left().unwrap().as_secs()));
        assert_eq!(wait("--wait --wait-timeout 0").unwrap().timeout.left(), None);
        assert!(wait("-d --wait-timeout 60").is_err() && wait("--pull never").is_err());
    }
}
