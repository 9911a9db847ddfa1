//! Copies the data of volumes from the nodes of the Docker swarm to the nodes of this cluster.
//!
//! A copy is only consistent while no service writes to the volume: see [`super::downtime`].
//!
//! The managers treat any volume that a node reports as the data for that name. So a copy has a temporary
//! name until it is complete and synced.

use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use swarm_types::Node;
use swarm_types::object::node::NodeState;
use swarm_types::object::volume::{SCOPE_LABEL, VolumeScope};
use swarm_types::spec::NAMESPACE_LABEL;
use tokio::process::Command;

use crate::docker::{Address, Docker, SshHost};
use crate::read::ImportedVolume;
use crate::script::{Environment, PROGRAM, quoted};

/// Makes `$s` the prefix of commands that need root.
const ROOT: &str = "s=; [ \"$(id -u)\" = 0 ] || s='sudo -n'; ";
/// Options of `tar` that keep all attributes of files.
const TAR: &str = "$s tar --numeric-owner --xattrs --acls --sparse";
/// End of the name of a copy that is not complete yet.
const PARTIAL: &str = ".importing";
/// Output of [`measure`] for a volume with another driver or with options.
const EXTERNAL: &str = "external";
/// Maximum time to rename a copy. Its data is synced before.
const RENAME_TIMEOUT: Duration = Duration::from_secs(120);

/// A host that runs commands.
#[derive(Clone, PartialEq, Eq, Debug)]
enum CopyHost {
    Here,
    Ssh(SshHost),
}

/// The cluster that gets the volumes.
pub struct Target {
    pub nodes: Vec<Node>,
    /// Names of the volumes that the managers track.
    pub tracked: Vec<String>,
    /// Address of this node.
    pub address: String,
    pub environment: Environment,
}

impl Target {
    /// Refuses a name that is in use on any node. Tasks would start on that volume, and not on the copy.
    fn check_unused(&self, name: &str) -> anyhow::Result<()> {
        let holder = self.nodes.iter().find(|node| node.volume(name).is_some());
        let holder = holder.map(|node| node.description.hostname.as_str());
        refusal(name, holder, &self.tracked).map_or(Ok(()), |why| Err(anyhow::anyhow!(why)))
    }
}

fn refusal(name: &str, holder: Option<&str>, tracked: &[String]) -> Option<String> {
    let command = match holder {
        Some(node) => format!("swarm volume rm --node {node} {name}"),
        None if tracked.iter().any(|it| it == name) => format!("swarm volume rm {name}"),
        None => return None,
    };
    Some(format!(
        "volume {name} has data here already, so no service was stopped there: if you do not need \
         that data, run `{command}`"
    ))
}

/// A volume to copy, with its source and target hosts.
pub struct Copy {
    pub(super) volume: ImportedVolume,
    /// Size of the data.
    pub(super) bytes: u64,
    /// Several nodes have data under this name, so each keeps a copy of its own.
    is_per_node: bool,
    /// Directory of the data.
    data: String,
    from: CopyHost,
    to: CopyHost,
    environment: Environment,
}

/// Finds the hosts of all volumes and measures the data. Leaves out volumes that no task has created yet,
/// and those whose data is not in Docker's directory.
///
/// # Errors
///
/// A host cannot be found or reached, or this cluster has a volume of the same name.
pub async fn copies(
    docker: &mut Docker,
    volumes: Vec<ImportedVolume>,
    target: &Target,
    warn: &mut dyn FnMut(String),
) -> anyhow::Result<Vec<Copy>> {
    let manager = docker.node_id().await?;
    let address = docker.address();
    let mut copies = Vec::new();
    for volume in volumes {
        let name = &volume.name;
        let node = &volume.node;
        // A host that has joined again is listed twice.
        let heirs = target.nodes.iter().filter(|it| it.description.hostname == node.hostname);
        let heir = heirs.max_by_key(|it| it.status.state == NodeState::Ready);
        let heir = heir.with_context(|| {
            let host = &node.hostname;
            format!("volume {name} is on {host}, and no node here has that name: pass --node {host}=NODE")
        })?;
        let is_manager = manager.as_ref() == Some(&node.id);
        let from = match address {
            Address::Unix(_) if is_manager => CopyHost::Here,
            Address::Ssh(host) if is_manager => CopyHost::Ssh(host.clone()),
            address => host(address, &node.address, &target.address),
        };
        let to = if heir.status.addr == node.address {
            from.clone()
        } else {
            host(address, &heir.status.addr, &target.address)
        };
        let client = match address {
            Address::Unix(_) if from == CopyHost::Here => {
                format!("docker -H {}", quoted(&address.to_string()))
            }
            _ => "docker".to_owned(),
        };
        let found = run(&from, &measure(&client, name), &target.environment).await?;
        if found.trim_end() == EXTERNAL {
            warn(format!(
                "volume {name} on {} has a driver or options, and is not copied: create it here \
                 as `docker volume inspect {name}` shows it",
                node.hostname
            ));
            continue;
        }
        let Some((size, data)) = found.trim_end().split_once('\t') else {
            warn(format!("volume {name} is not on {} yet", node.hostname));
            continue;
        };
        target.check_unused(name)?;
        let is_twin =
            |it: &Copy| it.volume.name == *name && it.volume.node.hostname == node.hostname;
        anyhow::ensure!(
            !copies.iter().any(is_twin),
            "two nodes with volume {name} would both be copied to {}: give each a node of its own",
            node.hostname
        );
        let bytes = size.parse::<u64>().unwrap_or_default().saturating_mul(1024);
        let data = data.to_owned();
        let environment = target.environment.clone();
        copies.push(Copy { volume, bytes, is_per_node: false, data, from, to, environment });
    }
    let names: Vec<String> = copies.iter().map(|copy| copy.volume.name.clone()).collect();
    for copy in &mut copies {
        copy.is_per_node = names.iter().filter(|name| **name == copy.volume.name).count() > 1;
    }
    Ok(copies)
}

/// A script that prints a volume's size in KiB and its directory. Its output is empty if the volume
/// does not exist. The directory of an [`EXTERNAL`] volume is empty as soon as its tasks have stopped.
fn measure(client: &str, volume: &str) -> String {
    let volume = quoted(volume);
    format!(
        "{ROOT}all=$({client} volume ls --quiet --filter name={volume}) || exit 1; \
         printf '%s\\n' \"$all\" | grep -qxF -e {volume} || exit 0; \
         kind=$({client} volume inspect --format '{{{{.Driver}}}}{{{{if .Options}}}}+{{{{end}}}}' {volume}) || exit 1; \
         [ \"$kind\" = local ] || {{ echo {EXTERNAL}; exit 0; }}; \
         dir=$({client} volume inspect --format '{{{{.Mountpoint}}}}' {volume}) && $s du -sk \"$dir\""
    )
}

impl Copy {
    /// The volume and its node.
    #[must_use]
    pub const fn volume(&self) -> &ImportedVolume {
        &self.volume
    }

    /// Creates the empty volume for the partial copy. It replaces one left by a failed import.
    pub(super) async fn prepare(&self) -> anyhow::Result<()> {
        let swarm = swarm_function();
        let partial = partial_name(&self.volume.name);
        let script = format!(
            "{swarm}swarm volume rm --force {partial} && swarm volume create {} {partial}",
            self.labels()
        );
        run(&self.to, &script, &self.environment).await.map(drop)
    }

    /// Gives the complete copy the name of the volume.
    pub(super) async fn commit(&self) -> anyhow::Result<()> {
        let script = commit_script(&self.volume.name);
        run_within(RENAME_TIMEOUT, &self.to, &script, &self.environment).await
    }

    /// Fills the partial copy, and syncs it.
    pub(super) async fn carry_out(&self) -> anyhow::Result<()> {
        let data = quoted(&self.data);
        let find_dir = find_partial(&self.volume.name);
        if self.from == self.to {
            let script = format!("{find_dir}$s cp -a {data}/. \"$dir\" && $s sync -f \"$dir\"");
            return run(&self.from, &script, &self.environment).await.map(drop);
        }
        let script = format!("{ROOT}{TAR} -C {data} -cf - .");
        let mut sender = command(&self.from, &script, &self.environment);
        let sender = sender.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut sender = sender.spawn()?;
        let data: Stdio = sender.stdout.take().context("tar has no output")?.try_into()?;
        let script = format!("{find_dir}{TAR} -C \"$dir\" -xpf - && $s sync -f \"$dir\"");
        let mut receiver = command(&self.to, &script, &self.environment);
        let received = receiver.stdin(data).kill_on_drop(true).status().await?;
        // Otherwise the sender would wait for a reader.
        drop(receiver);
        let sent = sender.wait().await?;
        anyhow::ensure!(sent.success() && received.success(), "tar failed; see above");
        Ok(())
    }

    /// The flags with the labels of the volume.
    fn labels(&self) -> String {
        let mut label = match self.volume.stack.as_str() {
            "" => String::new(),
            stack => format!("--label {}", quoted(&format!("{NAMESPACE_LABEL}={stack}"))),
        };
        if self.is_per_node {
            label += &format!(" --label {SCOPE_LABEL}={}", VolumeScope::PerNode.as_str());
        }
        label
    }
}

/// The name of the partial copy of a volume, as a word of a script.
fn partial_name(volume: &str) -> String {
    quoted(&format!("{volume}{PARTIAL}"))
}

/// The start of a script that calls `swarm` as root.
fn swarm_function() -> String {
    format!("{ROOT}swarm() {{ $s \"${{{PROGRAM}:-swarm}}\" \"$@\"; }}; ")
}

/// The start of a script in which `$dir` is the directory of the partial copy.
fn find_partial(volume: &str) -> String {
    format!(
        "{}dir=$(swarm volume inspect --format '{{{{.Mountpoint}}}}' {}) || exit 1; ",
        swarm_function(),
        partial_name(volume)
    )
}

/// A script that renames the partial copy. A node keeps each volume in a directory of its name, so
/// that is one atomic step. `volume create` then only makes the node report it.
fn commit_script(volume: &str) -> String {
    format!(
        "{}old=${{dir%/*}}; new=${{old%{PARTIAL}}}; \
         $s mv -T \"$old\" \"$new\" && $s sync \"${{new%/*}}\" && \
         swarm volume create {}",
        find_partial(volume),
        quoted(volume)
    )
}

/// The host with that address. `own` is the address of this one.
fn host(from: &Address, address: &str, own: &str) -> CopyHost {
    if address == own {
        return CopyHost::Here;
    }
    let (user, port) = match from {
        Address::Ssh(host) => (host.login.rsplit_once('@').map(|(user, _)| user), host.port),
        Address::Unix(_) => (None, None),
    };
    let login = user.map_or_else(|| address.to_owned(), |user| format!("{user}@{address}"));
    CopyHost::Ssh(SshHost { login, port })
}

fn command(host: &CopyHost, script: &str, environment: &Environment) -> Command {
    let mut command = match host {
        CopyHost::Here => {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            command
        }
        // The user's login shell may not be a POSIX shell.
        CopyHost::Ssh(host) => host.command(&format!("sh -c {}", quoted(script))),
    };
    command.envs(environment.clone());
    command
}

/// Runs a script to its end. Returns its output.
async fn run(host: &CopyHost, script: &str, environment: &Environment) -> anyhow::Result<String> {
    let mut command = command(host, script, environment);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await?;
    let why = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{}", why.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// As [`run`], for a script that must end within `limit`.
async fn run_within(
    limit: Duration,
    host: &CopyHost,
    script: &str,
    environment: &Environment,
) -> anyhow::Result<()> {
    let ran = tokio::time::timeout(limit, run(host, script, environment)).await;
    ran.with_context(|| format!("no answer within {} s", limit.as_secs()))?.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn script_that_hangs_fails_at_its_deadline() {
        let environment = crate::script::environment("socket".into()).unwrap();

        let ran = run_within(Duration::ZERO, &CopyHost::Here, "exec sleep 60", &environment).await;

        assert_eq!(ran.unwrap_err().to_string(), "no answer within 0 s");
    }

    #[test]
    fn volume_of_the_same_name_is_refused_on_any_node_and_without_one() {
        let tracked = ["pg".to_owned()];

        let on_node = refusal("pg", Some("w2"), &[]).unwrap();
        let without_node = refusal("pg", None, &tracked).unwrap();

        assert!(on_node.ends_with("`swarm volume rm --node w2 pg`"), "{on_node}");
        assert!(without_node.ends_with("`swarm volume rm pg`"), "{without_node}");
        assert_eq!(refusal("files", None, &tracked), None);
    }

    #[test]
    fn each_host_is_reached_as_the_manager_is() {
        let ssh = |login: &str, port| CopyHost::Ssh(SshHost { login: login.to_owned(), port });
        for (from, address, expected) in [
            ("ssh://me@vm1:2222", "192.0.2.2", ssh("me@192.0.2.2", Some(2222))),
            ("ssh://vm1", "192.0.2.2", ssh("192.0.2.2", None)),
            ("unix:///x", "192.0.2.2", ssh("192.0.2.2", None)),
            ("unix:///x", "192.0.2.1", CopyHost::Here),
        ] {
            assert_eq!(host(&from.parse().unwrap(), address, "192.0.2.1"), expected);
        }
    }
}
