//! `swarm import --from URL [--secrets] [--volumes] [--apply] [DIR]`
//!
//! Reads a Docker swarm through its API. Writes a compose file for each stack, and a script that makes
//! everything here. Asks before it changes the Docker swarm.

mod check;

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use swarm_client::{Client, Consistency, PayloadApi};
use swarm_compose::{CONFIGS, file_name};
use swarm_import::deployed::Deployed;
use swarm_import::docker::{Address, Docker};
use swarm_import::downtime::{Deploy, Downtime};
use swarm_import::read::{Answers, Import as Found, StackFile, volumes as found_volumes};
use swarm_import::script;
use swarm_import::secrets::{self, Wanted};
use swarm_import::volumes::{self, Target};
use swarm_types::Secret;
use swarm_types::text::grammar;

use crate::global_options::Global;
use crate::output::Printer;
use crate::prompt;

/// Name of the script that makes everything.
const SCRIPT: &str = "apply.sh";

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm import --from unix:///var/run/docker.sock
  swarm import --from ssh://root@192.0.2.1 --secrets --volumes --apply")]
pub(crate) struct Import {
    /// Docker API of a manager: ssh://[USER@]HOST[:PORT] or unix:///var/run/docker.sock
    #[arg(long, value_name = "URL")]
    from: Address,
    /// Also create the secrets here; a short service there reads them
    #[arg(long)]
    secrets: bool,
    /// Image with a shell for that service [default: one that the manager has]
    #[arg(long, requires = "secrets")]
    image: Option<String>,
    /// Also copy the data of volumes; the services that use them stop there
    #[arg(long)]
    volumes: bool,
    /// Deploy the files here; services with writable mounts or conflicting ports stop there
    #[arg(long)]
    apply: bool,
    /// Name of a node there, and of the node here that takes its place; by default the same
    #[arg(long = "node", value_name = "OLD=NEW", value_parser = grammar::pair)]
    nodes: Vec<(String, String)>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Directory for the files; existing files are kept
    #[arg(default_value = "docker-swarm")]
    dir: PathBuf,
}

pub(crate) async fn run(
    args: Import,
    global: &Global,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let docker = &mut Docker::connect(&args.from).await?;
    let mut answers = answers(docker).await?;
    answers.check()?;
    for (old, new) in &args.nodes {
        anyhow::ensure!(
            answers.replace_node(old, new),
            "--node {old}={new}: the old cluster has no node {old}"
        );
    }
    let found = Found::read(&answers);
    let files = found.files();
    check::new_files(&found, &answers, &files, &args.dir)?;
    write(&found, &files, &args.dir, out)?;
    if files.iter().any(|file| !found.volume_names(&file.stack).is_empty()) {
        out.note(
            "Unlike in Docker, a task with a `single` volume waits while the node of the volume is \
             down. A volume of a service with one replica is `single`; for a cache, give it the \
             label swarm.volume.scope=per-node.",
        );
    }
    if args.secrets {
        secrets(&args, docker, &found, client, out).await?;
    }
    if args.volumes || args.apply {
        let tracked = client.cluster_volumes(Consistency::Linearizable).await?.value;
        let target = Target {
            tracked: tracked.iter().map(|it| it.volume.name().to_owned()).collect(),
            nodes: client.nodes(Consistency::Linearizable).await?.value,
            address: client.info().await?.host(),
            environment: script::environment(global.socket())?,
        };
        let stacks = check::load(&found, &files, &args.dir, out)?;
        let specs: Vec<_> = stacks.iter().flat_map(check::specs).collect();
        let deployed = Deployed::new(&found, &answers.services, &specs);
        check::warn_of_lost_labels(&found, &target.nodes, out);
        // Stacks whose dry run is complete only when the nodes have their labels.
        let mut ports = Vec::new();
        let mut constrained = Vec::new();
        if args.apply {
            for stack in &stacks {
                let held = deployed.ports_of_docker(&found, &check::specs(stack), &target.nodes);
                let client = client.allowing_port_conflicts(!held.is_empty());
                let relaxed = check::without_label_constraints(stack);
                let is_constrained = relaxed != *stack;
                check::dry_run(&found, relaxed, &client, out).await?;
                if is_constrained {
                    constrained.push((stack.clone(), client));
                }
                ports.extend(held);
            }
        }
        let needed: BTreeSet<String> =
            stacks.iter().flat_map(|stack| found.volume_names(&stack.name)).collect();
        let mut copies = Vec::new();
        if args.volumes {
            let mut placed = found_volumes(&answers);
            placed.retain(|volume| deployed.needs(volume));
            copies = volumes::copies(docker, placed, &target, &mut |line| out.warn(line)).await?;
        }
        let copied: Vec<_> = copies.iter().map(|copy| copy.volume().clone()).collect();
        let lacks_volumes = check::lacks_volumes(&needed, &copied, &target.nodes, out);
        anyhow::ensure!(
            !(lacks_volumes && args.apply),
            "services would start on empty volumes, so no service was stopped on the old cluster: \
             see above"
        );
        let deploy = match (args.apply, target.nodes.iter().any(|it| found.shares_host(it))) {
            (false, _) => Deploy::Later,
            (true, false) => Deploy::OnOtherHosts,
            (true, true) => Deploy::OnSharedHosts,
        };
        let downtime = Downtime::new(&answers.services, copies, &deployed, deploy);
        if !downtime.is_empty() {
            agreed(&args, &downtime.announcement(), out)?;
        }
        check::label_nodes(&found, &target.nodes, client, out).await?;
        for (stack, client) in constrained {
            check::dry_run(&found, stack, &client, out).await?;
        }
        if !downtime.is_empty() {
            downtime.carry_out(docker, &mut |line| out.note(line)).await?;
        }
        if args.apply {
            check::reported(&copied, client).await?;
            check::released(&ports, client).await?;
        }
    }
    let script = args.dir.join(SCRIPT);
    if !args.apply {
        out.note(format_args!("Read the files, then run: sh {}", script.display()));
        return Ok(());
    }
    let mut apply = tokio::process::Command::new("sh");
    apply.arg(&script).envs(script::environment(global.socket())?);
    let applied = apply.status().await.with_context(|| format!("run {}", script.display()))?;
    anyhow::ensure!(
        applied.success(),
        "not everything was deployed: correct the files, then run `sh {}`; to restart a stopped \
         service on the old cluster, run `docker service rollback NAME`",
        script.display()
    );
    Ok(())
}

async fn answers(docker: &mut Docker) -> anyhow::Result<Answers> {
    let mut configs = docker.get("/configs").await?;
    for config in configs.as_array_mut().into_iter().flatten() {
        // Some lists leave out the data.
        if config["Spec"]["Data"].is_null() {
            let id = config["ID"].as_str().unwrap_or_default().to_owned();
            *config = docker.get(&format!("/configs/{id}")).await?;
        }
    }
    Ok(Answers {
        services: docker.get("/services").await?,
        networks: docker.get("/networks").await?,
        secrets: docker.get("/secrets").await?,
        configs,
        nodes: docker.get("/nodes").await?,
        tasks: docker.get("/tasks").await?,
    })
}

/// Writes all files, and prints what each has and lacks.
fn write(found: &Found, files: &[StackFile], dir: &Path, out: &mut Printer) -> anyhow::Result<()> {
    let make = |dir: &Path| {
        // Environment variables may have passwords.
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
        made.with_context(|| format!("create {}", dir.display()))
    };
    make(&dir.join(CONFIGS))?;
    found.warnings.iter().for_each(|warning| out.warn(warning));
    for config in &found.objects.configs {
        let path = dir.join(CONFIGS).join(file_name(&config.annotations.name));
        keep_or_write(&path, &config.data, out)?;
    }
    for file in files {
        let path = dir.join(file.file_name());
        keep_or_write(&path, file.text.as_bytes(), out)?;
        out.line(path.display())?;
        file.warnings.iter().for_each(|warning| out.warn(format_args!("  {warning}")));
    }
    keep_or_write(&dir.join(SCRIPT), script::script(found, files).as_bytes(), out)
}

/// Writes a file, unless there is one: the user may have changed it.
fn keep_or_write(path: &Path, data: &[u8], out: &mut Printer) -> anyhow::Result<()> {
    let name = path.display();
    if let Ok(present) = fs::read(path) {
        if present != data {
            out.warn(format_args!("{name} differs from what was found, and is kept"));
        }
        return Ok(());
    }
    let file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| file.write_all(data));
    written.with_context(|| format!("write {name}"))
}

/// Asks for confirmation before changing the Docker swarm.
fn agreed(args: &Import, what: &str, out: &mut Printer) -> anyhow::Result<()> {
    if args.yes {
        out.note(what.trim_end());
        return Ok(());
    }
    let yes = prompt::agreed(format_args!("{what}Continue? [y/N] "), out).context(
        "this changes the other cluster, and there is no terminal to confirm: pass --yes",
    )?;
    anyhow::ensure!(yes, "cancelled; the files are written");
    Ok(())
}

/// Creates the secrets here that are missing.
async fn secrets(
    args: &Import,
    docker: &mut Docker,
    found: &Found,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let present = Secret::list(client, Consistency::Linearizable).await?.value;
    let present: BTreeSet<String> =
        present.into_iter().map(|it| it.spec.annotations.name).collect();
    let mut wanted = Vec::new();
    for (id, secret) in found.secrets() {
        let name = &secret.annotations.name;
        if secret.templating.as_ref().is_some_and(|driver| !driver.name.is_empty()) {
            out.warn(format_args!(
                "secret {name} is a template, so its source cannot be read: create it again"
            ));
        } else if secret.driver.is_none() && !present.contains(name) {
            wanted.push(Wanted { id: id.to_string(), name: name.clone() });
        }
    }
    if wanted.is_empty() {
        return Ok(());
    }
    let place = secrets::place(docker, args.image.as_deref()).await?;
    let question = format!(
        "A service there will read {} secrets, with the image {}. It prints them encrypted, with a key \
         that is used once. Afterwards it is removed.\n",
        wanted.len(),
        place.image
    );
    agreed(args, &question, out)?;
    let mut data = secrets::read(docker, &place, &wanted).await?;
    for (_, secret) in found.secrets() {
        let name = &secret.annotations.name;
        if let Some(data) = data.remove(name) {
            let spec = swarm_types::spec::secret::SecretSpec { data, ..secret.clone() };
            Secret::create(client, &spec).await.with_context(|| format!("create secret {name}"))?;
            out.line(format_args!("secret {name}"))?;
        }
    }
    Ok(())
}
