//! `swarm user create|ls|update|rm`

mod create;
mod update;

use std::time::Duration;

use clap::builder::TypedValueParser;
use swarm_client::{Client, ClientError, SavedUser};
use swarm_crypto::ca::UserSecret;
use swarm_types::text::{natural_cmp, parse_duration};
use swarm_types::{Role, Timestamp};

use crate::flags::choices::one_of;
use crate::output::{ListFlags, Printer, Quiet, With};
use crate::view::{self, ReadArgs};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Create a user, and print the command that connects its machine
    Create(With<create::Create, Quiet>),
    /// List users
    #[command(visible_alias = "list")]
    Ls(With<ReadArgs, ListFlags>),
    /// Change the rights of a user, or give it a new token
    Update(With<update::Update, Quiet>),
    /// Remove users, and end their connections
    #[command(visible_alias = "remove")]
    Rm {
        /// Users by name or id
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
    },
}

pub(crate) async fn run(
    command: Command,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        Command::Create(args) => create::run(args.apply(out), client, out).await,
        Command::Update(args) => update::run(args.apply(out), client, out).await,
        Command::Ls(read) => {
            let read = read.apply(out);
            let mut users = read.unwrap(client.list_users(read.consistency()).await?, out);
            users.sort_by(|a, b| natural_cmp(a.name(), b.name()));
            out.list(&view::user::list(&users, Timestamp::now()))
        }
        Command::Rm { users } => {
            let remove = async |name: &str| {
                let user = client.user(name).await.map_err(ClientError::without_suggestion)?;
                client.remove_user(user.id).await
            };
            super::each(&users, out, remove).await
        }
    }
}

/// The value of `--expires`; `None` for never.
#[derive(Clone, Copy, Debug)]
struct Lifetime(Option<Duration>);

impl Lifetime {
    fn parse(text: &str) -> Result<Self, &'static str> {
        if text == "never" {
            return Ok(Self(None));
        }
        let days = text.strip_suffix('d').and_then(|days| days.parse::<u16>().ok());
        let days = days.map(|days| Duration::from_secs(u64::from(days) * 24 * 3600));
        let life = days.or_else(|| parse_duration(text).ok()).filter(|life| !life.is_zero());
        life.map(|life| Self(Some(life))).ok_or("expected a duration such as 90d or 12h, or never")
    }

    fn end(self) -> Option<Timestamp> {
        self.0.map(|life| Timestamp::now().after(life))
    }
}

fn role() -> impl TypedValueParser<Value = Role> {
    one_of(&[Role::Viewer, Role::Deployer, Role::Admin].map(|it| (it.as_str(), it)))
}

/// Prints the command that uses a token; with `--quiet` only the token.
fn print_token(saved: &SavedUser, secret: &UserSecret, out: &mut Printer) -> anyhow::Result<()> {
    let token = secret.token(&saved.root_digest);
    let token = String::from_utf8_lossy(token.expose());
    if out.quiet() {
        return Ok(out.line(token)?);
    }
    let name = saved.user.name();
    out.line(format_args!(
        "Run this command on the machine of {name}. It works once, for a day:\n"
    ))?;
    Ok(out
        .line(format_args!("    swarm context create prod --token {token} {}\n", saved.manager))?)
}
