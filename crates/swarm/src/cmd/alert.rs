//! `swarm alert create|ls|rm|test`

use anyhow::{bail, ensure};
use clap::builder::TypedValueParser;
use swarm_client::{Client, Consistency};
use swarm_types::Timestamp;
use swarm_types::object::alert::{Alert, AlertKind};
use swarm_types::text::human_duration;

use crate::flags::choices::one_of;
use crate::output::{List, ListFlags, ListKind, Printer, Row, With};
use crate::view::ReadArgs;

const ALERTS: ListKind = ListKind {
    table: "{{.Name}}\t{{.Type}}\t{{.Problems}}\t{{.Status}}\t{{.Error}}",
    headers: &[
        ("Name", "NAME"),
        ("Type", "TYPE"),
        ("Problems", "PROBLEMS"),
        ("Status", "STATUS"),
        ("Error", "ERROR"),
    ],
    raw: &[("name", "{{.Name}}"), ("type", "{{.Type}}"), ("status", "{{.Status}}")],
    quiet: "{{.Name}}",
    config_key: "alertsFormat",
};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Send each problem that lasts a minute to a webhook, or send heartbeats
    Create {
        /// Name of the alert; it begins each message
        name: String,
        /// File with the address of the webhook; - for standard input
        #[arg(long, value_name = "FILE")]
        url_file: String,
        /// What to send: json (Slack, Mattermost, Discord), text (ntfy) or heartbeat [default: text if the
        /// host name contains "ntfy", otherwise json]
        #[arg(
            long = "type",
            value_name = "TYPE",
            value_parser = kind(),
            hide_possible_values = true
        )]
        kind: Option<AlertKind>,
        /// Send only faults and automatic failovers, as for a pager
        #[arg(long)]
        faults_only: bool,
    },
    /// List alerts, and whether their receivers answer
    #[command(visible_alias = "list")]
    Ls(With<ReadArgs, ListFlags>),
    /// Remove alerts
    #[command(visible_alias = "remove")]
    Rm {
        /// Names of alerts
        #[arg(required = true, value_name = "ALERT")]
        alerts: Vec<String>,
    },
    /// Send a test message now
    Test {
        /// Names of alerts [default: all]
        #[arg(value_name = "ALERT")]
        alerts: Vec<String>,
    },
}

pub(crate) async fn run(
    command: Command,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        Command::Create { name, url_file, kind, faults_only } => {
            client
                .create_alert(&name, kind, faults_only, &super::payload::read(&url_file)?)
                .await?;
            Ok(out.line(name)?)
        }
        Command::Ls(read) => {
            let read = read.apply(out);
            let alerts = read.unwrap(client.alerts(read.consistency()).await?, out);
            out.list(&List::new(&ALERTS, alerts.iter().map(row).collect()))
        }
        Command::Rm { alerts } => {
            super::each(&alerts, out, async |name: &str| client.remove_alert(name).await).await
        }
        Command::Test { mut alerts } => {
            if alerts.is_empty() {
                let all = client.alerts(Consistency::Linearizable).await?.value;
                alerts.extend(all.into_iter().map(|alert| alert.name));
            }
            ensure!(
                !alerts.is_empty(),
                "no alert exists: run `swarm alert create NAME --url-file FILE`"
            );
            super::each(&alerts, out, async |name: &str| test(client, name).await).await
        }
    }
}

async fn test(client: &Client, name: &str) -> anyhow::Result<()> {
    if let Some(error) = client.test_alert(name).await? {
        bail!("alert {name} was not delivered: {error}");
    }
    Ok(())
}

fn row(alert: &Alert) -> Row {
    let (status, error) = match &alert.delivery {
        None => ("unused".to_owned(), ""),
        Some(it) if it.error.is_empty() => ("ok".to_owned(), ""),
        Some(it) => {
            let time = human_duration(Timestamp::now().since(it.since)).to_lowercase();
            (format!("failing for {time}"), it.error.as_str())
        }
    };
    Row::new([
        ("Name", alert.name.clone()),
        (
            "Type",
            alert.kind.as_str().to_owned() + if alert.faults_only { ", faults only" } else { "" },
        ),
        ("Problems", alert.sent.len().to_string()),
        ("Status", status),
        ("Error", error.to_owned()),
    ])
}

fn kind() -> impl TypedValueParser<Value = AlertKind> {
    let kinds = [AlertKind::Json, AlertKind::Text, AlertKind::Heartbeat];
    one_of(&kinds.map(|it| (it.as_str(), it)))
}
