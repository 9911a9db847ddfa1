//! `swarm route ls|logs`

mod logs;
mod wait;

use swarm_client::Client;
use swarm_types::Timestamp;
use swarm_types::route::RouteStatus;

pub(crate) use self::wait::served;
use crate::output::{List, ListFlags, ListFormat, ListKind, Printer, Row, With};
use crate::view::ReadArgs;
use crate::view::user::expiry;

static KIND: ListKind = ListKind {
    table: "{{.Name}}\t{{.Service}}\t{{.Port}}\t{{.State}}\t{{.Requests}}\t{{.ErrorRate}}\t{{.P95}}\t\
            {{.Issuer}}\t{{.Expires}}\t{{.Error}}",
    headers: &[
        ("Name", "NAME"),
        ("Service", "SERVICE"),
        ("Stack", "STACK"),
        ("Port", "PORT"),
        ("State", "STATE"),
        ("Requests", "REQ/MIN"),
        ("ErrorRate", "5XX"),
        ("P50", "P50"),
        ("P95", "P95"),
        ("P99", "P99"),
        ("Issuer", "ISSUER"),
        ("Expires", "EXPIRES"),
        ("ExpiresAt", "EXPIRES AT"),
        ("Error", "ERROR"),
    ],
    raw: &[("name", "{{.Name}}"), ("service", "{{.Service}}"), ("state", "{{.State}}")],
    quiet: "{{.Name}}",
    config_key: "routesFormat",
};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// List the HTTPS addresses of services, with their requests and certificates
    #[command(visible_alias = "list")]
    Ls(With<ReadArgs, ListFlags>),
    /// Show the access log of a stack
    Logs(With<logs::Logs, ListFormat>),
}

pub(crate) async fn run(
    command: Command,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        Command::Ls(read) => {
            let read = read.apply(out);
            let routes = read.unwrap(client.list_routes(read.consistency()).await?, out);
            let now = Timestamp::now();
            out.list(&List::new(&KIND, routes.iter().map(|it| row(it, now)).collect()))
        }
        Command::Logs(args) => logs::run(args.apply(out), client, out).await,
    }
}

fn row(route: &RouteStatus, now: Timestamp) -> Row {
    let state = match route.waits_for {
        None if route.is_failing => "failing".to_owned(),
        None => "ready".to_owned(),
        Some(need) => format!("waits for {}", need.as_str()),
    };
    let expires_at =
        route.expires_at.and_then(|at| jiff::Timestamp::from_nanosecond(at.0.into()).ok());
    Row::new([
        ("Name", route.address.clone()),
        ("Service", route.service_name.clone()),
        ("Stack", route.stack.clone()),
        ("Port", if route.port == 0 { String::new() } else { route.port.to_string() }),
        ("State", state),
        ("Requests", route.requests.tally.requests.to_string()),
        ("ErrorRate", route.requests.tally.error_percent()),
        ("P50", route.requests.percentile(50)),
        ("P95", route.requests.percentile(95)),
        ("P99", route.requests.percentile(99)),
        ("Issuer", route.issuer.map_or("", |it| it.as_str()).to_owned()),
        ("Expires", route.expires_at.map(|at| expiry(Some(at), now)).unwrap_or_default()),
        ("ExpiresAt", expires_at.map(|at| at.to_string()).unwrap_or_default()),
        ("Error", route.error()),
    ])
}
