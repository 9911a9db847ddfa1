//! `swarm context create|use|ls|rm|export`

mod create;
mod export;

use crate::global_options::{DEFAULT_SOCKET, Global};
use crate::output::{List, ListFlags, ListKind, Printer, Quiet, Row, With};
use crate::remote::store::{Context, DEFAULT, Store};

const CONTEXTS: ListKind = ListKind {
    table: "{{.Name}}{{if .Current}} *{{end}}\t{{.User}}\t{{.Endpoint}}",
    headers: &[("Name", "NAME"), ("User", "USER"), ("Endpoint", "ENDPOINT")],
    raw: &[("name", "{{.Name}}"), ("user", "{{.User}}"), ("endpoint", "{{.Endpoint}}")],
    quiet: "{{.Name}}",
    config_key: "contextsFormat",
};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Connect this machine to a cluster, with a token, an OIDC token or ssh
    Create(With<create::Create, Quiet>),
    /// Set the context of later commands
    Use {
        /// Name of a context; default is the socket of this host
        name: String,
    },
    /// List contexts
    #[command(visible_alias = "list")]
    Ls(With<(), ListFlags>),
    /// Remove contexts and their keys from this machine
    #[command(visible_alias = "remove")]
    Rm {
        /// Names of contexts
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Print a context with its key for SWARM_CONTEXT, or set up the `docker` command
    Export(With<export::Export, Quiet>),
}

pub(crate) async fn run(
    command: Command,
    global: &Global,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let store = Store::open()?;
    match command {
        Command::Create(args) => create::run(args.apply(out), &store, out).await,
        Command::Export(args) => export::run(args.apply(out), &store, out).await,
        Command::Ls(flags) => {
            flags.apply(out);
            out.list(&list(&store))
        }
        Command::Rm { names } => {
            super::each(&names, out, async |name: &str| store.remove(name)).await
        }
        Command::Use { name } => {
            if name != DEFAULT {
                store.load(&name)?;
            }
            store.set_current(&name)?;
            if global.socket.path.is_some() || global.host.is_some() || global.context.is_some() {
                out.warn(
                    "SWARM_SOCKET, SWARM_HOST or SWARM_CONTEXT is set, and overrides this context",
                );
            }
            Ok(out.line(name)?)
        }
    }
}

fn list(store: &Store) -> List {
    let current = store.current();
    let row = |name: String| {
        let (user, endpoint) = match store.load(&name) {
            _ if name == DEFAULT => (String::new(), format!("unix://{DEFAULT_SOCKET}")),
            Ok(Context::Ssh(it)) => {
                (String::new(), Vec::from_iter(it.hosts.iter().map(ToString::to_string)).join(","))
            }
            Ok(Context::User(it)) => (it.user.clone(), it.addresses().join(",")),
            Err(error) => (String::new(), error.to_string()),
        };
        let is_current = name == current;
        Row::new([("Name", name), ("User", user), ("Endpoint", endpoint)])
            .with("Current", is_current)
    };
    List::new(&CONTEXTS, [DEFAULT.to_owned()].into_iter().chain(store.names()).map(row).collect())
}
