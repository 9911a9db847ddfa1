//! One file per command, with its usage, its options and then its code.

mod alert;
mod audit;
mod backup;
mod backup_key;
mod ca;
mod completion;
mod context;
mod cp;
#[cfg(feature = "daemon")]
mod daemon;
mod debug;
#[cfg(feature = "daemon")]
mod dev;
mod doctor;
mod down;
mod edits;
mod encryption;
mod events;
mod exec;
mod explain;
mod folder;
mod help;
mod history;
mod image;
#[cfg(feature = "daemon")]
mod import;
mod info;
mod init;
mod join;
mod join_token;
mod leave;
mod login;
mod logs;
mod man;
mod network;
mod node;
mod payload;
mod port_forward;
mod prune;
mod ps;
#[cfg(feature = "daemon")]
mod restore;
mod route;
mod run;
mod service;
mod stack;
mod stats;
mod task;
mod ui;
mod unlock;
mod unlock_key;
mod up;
mod update;
mod user;
mod version;
mod volume;
mod waiting;

use clap::Subcommand;
use swarm_client::Client;

use crate::global_options::Global;
use crate::output::{
    DeployFlags, EntryFormat, ListFlags, ListFormat, ObjectFormat, Printer, Quiet, With,
};
use crate::remote::Calls;

/// Commands that work on a node's host. The client alone does not have them.
pub(crate) const OF_THE_DAEMON: [&str; 4] = ["daemon", "dev", "import", "restore"];

/// A command. Its entry declares its output flags ([`With`]) and which daemon it calls ([`Calls`]).
#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run the daemon that makes this host a node
    #[cfg(feature = "daemon")]
    #[command(add = Calls::Nothing)]
    Daemon(daemon::Daemon),
    /// Create a cluster; this node becomes its first manager
    #[command(add = Calls::OneNode)]
    Init(With<init::Init, Quiet>),
    /// Join a cluster
    #[command(add = Calls::OneNode)]
    Join(With<join::Join, Quiet>),
    /// Show or replace the join tokens
    JoinToken(With<join_token::Token, Quiet>),
    /// Leave the cluster
    #[command(add = Calls::OneNode)]
    Leave(leave::Leave),
    /// Change the settings of the cluster
    Update(update::Update),
    /// Unlock this manager after a restart
    #[command(add = Calls::OneNode)]
    Unlock(unlock::Unlock),
    /// Show or replace the unlock key
    UnlockKey(With<unlock_key::UnlockKey, Quiet>),
    /// Show or replace the root certificate
    Ca(ca::Ca),
    /// Save the cluster, without volume data, in its repository or an encrypted file
    Backup(backup::Backup),
    /// Write the recovery file, which restores the cluster from its repository
    BackupKey(backup_key::BackupKey),
    /// Create a cluster from a backup, on a new host
    #[cfg(feature = "daemon")]
    #[command(add = Calls::ThisHost)]
    Restore(With<restore::Restore, Quiet>),
    /// Show the state of this node and its cluster
    Info(With<info::Info, ObjectFormat>),
    /// Manage nodes
    #[command(subcommand)]
    Node(node::Command),
    /// Manage users, who call the cluster from other machines
    #[command(subcommand)]
    User(user::Command),
    /// Manage this machine's connections to clusters
    #[command(subcommand, add = Calls::Nothing)]
    Context(context::Command),
    /// Manage images of this node
    #[command(subcommand)]
    Image(image::Command),
    /// Log in to a registry
    Login(login::Login),
    /// Log out of a registry
    #[command(add = Calls::Nothing)]
    Logout(login::Logout),
    /// Run a container on this node
    Run(With<Box<run::Run>, Quiet>),
    /// Manage services
    #[command(subcommand)]
    Service(service::Command),
    /// Manage networks
    #[command(subcommand)]
    Network(network::Command),
    /// Show the HTTPS addresses of services
    #[command(subcommand)]
    Route(route::Command),
    /// Manage configs
    #[command(subcommand)]
    Config(payload::ConfigCommand),
    /// Manage secrets
    #[command(subcommand)]
    Secret(payload::SecretCommand),
    /// Manage volumes
    #[command(subcommand)]
    Volume(volume::Command),
    /// Deploy the compose file of this folder and wait until its services run
    Up(With<up::Up, DeployFlags>),
    /// Remove the stack that `swarm up` deployed; its volumes stay
    Down(With<down::Down, Quiet>),
    /// Manage stacks
    #[command(subcommand)]
    Stack(stack::Command),
    /// Take over the stacks of a Docker swarm
    #[cfg(feature = "daemon")]
    #[command(add = Calls::ThisHost)]
    Import(With<import::Import, Quiet>),
    /// Manage tasks
    #[command(subcommand)]
    Task(task::Command),
    /// List the running tasks of all services
    Ps(With<ps::Ps, ListFlags>),
    /// Show the logs of a service or task
    Logs(With<logs::Logs, EntryFormat>),
    /// Run a command in a running task
    Exec(exec::Exec),
    /// Open a shell from another image beside a running task
    Debug(With<debug::DebugTask, Quiet>),
    /// Copy files between this machine and a task
    Cp(With<cp::Cp, Quiet>),
    /// Forward a local port to a port of a task
    PortForward(port_forward::PortForward),
    /// Show the CPU, memory and network usage of tasks
    Stats(With<stats::Stats, ListFlags>),
    /// Show events of the cluster as they happen, and past ones
    Events(With<events::Events, EntryFormat>),
    /// List who changed what, with the old and new values
    History(With<history::History, EntryFormat>),
    /// List who called what on each node, such as exec, cp and refused calls
    Audit(With<audit::Audit, ListFormat>),
    /// Open the web page of this manager in a browser
    Ui(With<ui::Ui, Quiet>),
    /// Show why each node can or cannot run a task, or what rebalancing or a node's loss would do
    Explain(With<explain::Explain, ListFlags>),
    /// List the problems of the cluster, check all nodes, and say how to fix each fault
    Doctor(With<doctor::Doctor, EntryFormat>),
    /// Manage the webhooks that get the problems of the cluster
    #[command(subcommand)]
    Alert(alert::Command),
    /// Run a test cluster on this machine
    #[cfg(feature = "daemon")]
    #[command(add = Calls::Nothing)]
    Dev(dev::Dev),
    /// Print the completion script for a shell
    #[command(add = Calls::Nothing)]
    Completion(completion::Completion),
    /// Write the man pages of all commands
    #[command(hide = true, add = Calls::Nothing)]
    Man(man::Man),
    /// Show version information
    Version(With<version::Version, ObjectFormat>),
    /// Show the help of a command
    #[command(add = Calls::Nothing)]
    Help(help::Help),
}

impl Command {
    /// Applies `--format` for the commands that declare [`DeployFlags`].
    pub(crate) fn start_events(&self, out: &mut Printer) -> anyhow::Result<()> {
        match self {
            Self::Up(it) => it.start_events(out),
            Self::Stack(stack::Command::Deploy(it)) => it.start_events(out),
            Self::Stack(stack::Command::Restore(it)) => it.start_events(out),
            Self::Stack(stack::Command::Rollback(it)) => it.start_events(out),
            _ => Ok(()),
        }
    }
}

pub(crate) async fn run(
    command: Command,
    global: &Global,
    client: Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        Command::User(command) => user::run(command, &client, out).await,
        Command::Context(command) => context::run(command, global, out).await,
        Command::PortForward(command) => port_forward::run(command, &client, out).await,
        #[cfg(feature = "daemon")]
        Command::Daemon(command) => daemon::run(command, out).await,
        Command::Completion(command) => completion::run(&command, out),
        Command::Man(command) => man::run(&command),
        Command::Help(command) => help::run(&command, out),
        Command::Version(command) => version::run(command.apply(out), &client, out).await,
        #[cfg(feature = "daemon")]
        Command::Dev(command) => dev::run(command, out).await,
        Command::Init(command) => init::run(command.apply(out), &client, out).await,
        Command::Join(command) => join::run(command.apply(out), &client, out).await,
        Command::JoinToken(command) => join_token::run(command.apply(out), &client, out).await,
        Command::Leave(command) => leave::run(command, &client, out).await,
        Command::Update(command) => update::run(command, &client, out).await,
        Command::Unlock(command) => unlock::run(command, &client, out).await,
        Command::UnlockKey(command) => unlock_key::run(command.apply(out), &client, out).await,
        Command::Ca(command) => ca::run(command, &client, out).await,
        Command::Backup(command) => backup::run(command, &client, out).await,
        Command::BackupKey(command) => backup_key::run(command, &client, out).await,
        #[cfg(feature = "daemon")]
        Command::Restore(command) => restore::run(command.apply(out), &client, out).await,
        Command::Info(command) => info::run(command.apply(out), &client, out).await,
        Command::Node(command) => node::run(command, global, &client, out).await,
        Command::Image(command) => image::run(command, &client, out).await,
        Command::Login(command) => login::run(command, &client, out).await,
        Command::Logout(command) => login::forget(command, out).await,
        Command::Run(command) => run::run(*command.apply(out), &client, out).await,
        Command::Service(command) => service::run(command, &client, out).await,
        Command::Network(command) => network::run(command, &client, out).await,
        Command::Route(command) => route::run(command, &client, out).await,
        Command::Config(command) => payload::run_config(command, &client, out).await,
        Command::Secret(command) => payload::run_secret(command, &client, out).await,
        Command::Volume(command) => volume::run(command, &client, out).await,
        Command::Up(command) => up::run(command.apply(out), &client, out).await,
        Command::Down(command) => down::run(command.apply(out), &client, out).await,
        Command::Stack(command) => stack::run(command, &client, out).await,
        #[cfg(feature = "daemon")]
        Command::Import(command) => import::run(command.apply(out), global, &client, out).await,
        Command::Task(command) => task::run(command, &client, out).await,
        Command::Ps(command) => ps::run(command.apply(out), &client, out).await,
        Command::Logs(command) => logs::run(command.apply(out), &client, out).await,
        Command::Exec(command) => exec::run(command, &client, out).await,
        Command::Debug(command) => debug::run(command.apply(out), &client, out).await,
        Command::Cp(command) => cp::run(command.apply(out), &client, out).await,
        Command::Stats(command) => stats::run(command.apply(out), &client, out).await,
        Command::Events(command) => events::run(command.apply(out), &client, out).await,
        Command::Audit(command) => audit::run(command.apply(out), &client, out).await,
        Command::History(command) => history::run(command.apply(out), &client, out).await,
        Command::Explain(command) => explain::run(command.apply(out), &client, out).await,
        Command::Ui(command) => ui::run(command.apply(out), &client, out).await,
        Command::Alert(command) => alert::run(command, &client, out).await,
        Command::Doctor(command) => {
            let doctor::Doctor {} = command.apply(out);
            doctor::run(&client, out).await
        }
    }
}

/// Runs an action for each name and prints the name afterwards. Errors are printed at the end.
async fn each<E: ToString>(
    names: &[String],
    out: &mut Printer,
    mut act: impl AsyncFnMut(&str) -> Result<(), E>,
) -> anyhow::Result<()> {
    let mut failed = Vec::new();
    for name in names {
        match act(name).await {
            Ok(()) => out.line(name)?,
            Err(error) => failed.push(error),
        }
    }
    all_done(&failed)
}

/// As [`each`], for an action that returns warnings.
async fn each_with_warnings(
    names: &[String],
    out: &mut Printer,
    mut act: impl AsyncFnMut(&str) -> anyhow::Result<Vec<String>>,
) -> anyhow::Result<()> {
    let mut failed = Vec::new();
    for name in names {
        match act(name).await {
            Ok(warnings) => {
                warnings.iter().for_each(|warning| out.warn(warning));
                out.line(name)?;
            }
            Err(error) => failed.push(format!("{error:#}")),
        }
    }
    all_done(&failed)
}

/// Looks up each name. Returns the objects, and the errors of the names that failed.
async fn look_up<T, E>(
    names: &[String],
    mut find: impl AsyncFnMut(&str) -> Result<T, E>,
) -> (Vec<T>, Vec<E>) {
    let mut found = Vec::new();
    let mut missing = Vec::new();
    for name in names {
        match find(name).await {
            Ok(one) => found.push(one),
            Err(error) => missing.push(error),
        }
    }
    (found, missing)
}

/// Fails if `failed` has entries, with one line per error.
fn all_done(failed: &[impl ToString]) -> anyhow::Result<()> {
    if failed.is_empty() {
        return Ok(());
    }
    let lines: Vec<String> = failed.iter().map(ToString::to_string).collect();
    anyhow::bail!(lines.join("\n"))
}
