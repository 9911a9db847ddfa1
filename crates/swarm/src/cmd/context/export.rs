//! `swarm context export [--docker] [NAME]`
//!
//! Prints the value for `SWARM_CONTEXT`. With `--docker`, writes the files of the `docker` command,
//! and prints the variables that name them.

use swarm_client::UserContext;
use swarm_types::Timestamp;

use crate::output::Printer;
use crate::remote::managers;
use crate::remote::store::{Context, Store, write_private};
use crate::view::user::expiry;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm context export prod | gh secret set SWARM_CONTEXT
  eval \"$(swarm context export --docker prod)\"")]
pub(crate) struct Export {
    /// Write the certificate for the `docker` command, and print its variables for a shell
    #[arg(long)]
    docker: bool,
    /// Name of the context
    name: String,
}

pub(super) async fn run(args: Export, store: &Store, out: &mut Printer) -> anyhow::Result<()> {
    let mut context = store.load(&args.name)?;
    if let Context::User(user) = &mut context
        && user.is_renewable
    {
        *user = user.renewed().await?;
        store.update(&args.name, user)?;
    }
    match &context {
        _ if !args.docker => {
            if matches!(context, Context::User(_)) {
                out.note("This value contains the user's private key: store it only as a secret.");
            }
            Ok(out.line(context.export()?.as_str())?)
        }
        Context::Ssh(logins) => {
            let host = match logins.hosts.as_slice() {
                [only] => only,
                _ => managers::log_in(Some(&args.name), logins).await?.0,
            };
            Ok(out.line(format_args!("export DOCKER_HOST={host}"))?)
        }
        Context::User(user) => set_up_docker(user, &args.name, store, out).await,
    }
}

async fn set_up_docker(
    user: &UserContext,
    name: &str,
    store: &Store,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let address = user.working_address().await?;
    let folder = std::path::absolute(store.docker_folder(name))?;
    write_private(&folder.join("ca.pem"), user.root.as_bytes())?;
    write_private(&folder.join("cert.pem"), user.chain.as_bytes())?;
    write_private(&folder.join("key.pem"), user.key.expose())?;
    out.line(format_args!("export DOCKER_HOST={}", quoted(&format!("tcp://{address}"))))?;
    out.line(format_args!("export DOCKER_CERT_PATH={}", quoted(&folder.to_string_lossy())))?;
    out.line("export DOCKER_TLS_VERIFY=1")?;
    let ends = expiry(Some(user.certificate()?.not_after), Timestamp::now());
    out.note(format_args!(
        "The certificate expires {ends}. Repeat this command before then, and after `swarm ca --rotate`."
    ));
    Ok(())
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
