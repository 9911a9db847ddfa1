//! `swarm config` and `swarm secret`: `create`, `rotate`, `ls`, `inspect` and `rm`.
//!
//! Secrets differ from configs in two ways: managers never return their data, and they can have a
//! driver.

use std::fs::File;
use std::io::{self, Read};

use anyhow::Context;
use swarm_client::{Changed, Client, ClientError, Consistency, PayloadApi, RotationEffect};
use swarm_types::labels::{self, Kind};
use swarm_types::spec::secret::{ConfigSpec, PayloadSpec, SecretSpec};
use swarm_types::spec::{Annotations, Driver};
use swarm_types::text::natural_cmp;
use swarm_types::validate::MAX_CONFIG_SIZE;
use swarm_types::{Config, Meta, Secret, Sensitive, Service, Timestamp};

use super::service::wait::{self, Wait};
use crate::flags::grammar;
use crate::output::{List, ListFlags, ListKind, ObjectFormat, Printer, Quiet, Row, With};
use crate::view::filter::{FilterArgs, Filters};
use crate::view::{ago, json, pretty};

/// Maximum number of bytes to read: twice the managers' limit. So managers refuse data that was cut
/// off here.
const MAX_BYTES: usize = 2 * MAX_CONFIG_SIZE;

static CONFIGS: ListKind = ListKind {
    table: "{{.ID}}\t{{.Name}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    headers: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("CreatedAt", "CREATED"),
        ("UpdatedAt", "UPDATED"),
        ("Labels", "LABELS"),
    ],
    raw: &[("id", "{{.ID}}"), ("name", "{{.Name}}")],
    quiet: "{{.ID}}",
    config_key: "configFormat",
};

static SECRETS: ListKind = ListKind {
    table: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    headers: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Driver", "DRIVER"),
        ("CreatedAt", "CREATED"),
        ("UpdatedAt", "UPDATED"),
        ("Labels", "LABELS"),
    ],
    raw: &[("id", "{{.ID}}"), ("name", "{{.Name}}"), ("driver", "{{.Driver}}")],
    quiet: "{{.ID}}",
    config_key: "secretFormat",
};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum ConfigCommand {
    /// Create a config from a file or standard input
    Create(Create),
    /// Give a config new data, and update all services that use it
    #[command(after_help = "Example:\n  swarm config rotate nginx.conf ./nginx.conf")]
    Rotate(With<Rotate, Quiet>),
    /// List configs
    #[command(visible_alias = "list")]
    Ls(With<Ls, ListFlags>),
    /// Show details of configs
    Inspect(With<Inspect, ObjectFormat>),
    /// Remove configs that no service uses
    #[command(visible_alias = "remove")]
    Rm(Rm),
}

#[derive(clap::Subcommand, Debug)]
pub(crate) enum SecretCommand {
    /// Create a secret from a file or standard input
    Create(Create),
    /// Give a secret new data, and update all services that use it
    #[command(after_help = "Example:\n  swarm secret rotate db_password ./new_password")]
    Rotate(With<Rotate, Quiet>),
    /// List secrets
    #[command(visible_alias = "list")]
    Ls(With<Ls, ListFlags>),
    /// Show details of secrets, without their data
    Inspect(With<Inspect, ObjectFormat>),
    /// Remove secrets that no service uses
    #[command(visible_alias = "remove")]
    Rm(Rm),
}

#[derive(clap::Args, Debug)]
pub(crate) struct Create {
    /// Label
    #[arg(long, short, value_name = "KEY[=VALUE]", value_parser = grammar::label)]
    label: Vec<(String, String)>,
    /// Driver that fills in placeholders on each node; only golang exists
    #[arg(long, value_name = "DRIVER", default_value = "", hide_default_value = true)]
    template_driver: String,
    name: String,
    /// File with the data; - reads standard input
    #[arg(value_name = "FILE|-")]
    file: String,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Rotate {
    #[command(flatten)]
    wait: Wait,
    name: String,
    /// File with the new data; - reads standard input
    #[arg(value_name = "FILE|-")]
    file: String,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Ls {
    #[command(flatten)]
    filter: FilterArgs,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Inspect {
    /// Print readable text instead of JSON
    #[arg(long)]
    pretty: bool,
    /// Names, ids or unique starts of ids
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Rm {
    /// Names, ids or unique starts of ids
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

impl Create {
    fn annotations(&self) -> Annotations {
        let labels = self.label.iter().cloned().collect();
        let mut annotations = Annotations::of(Kind::Payload, self.name.clone(), labels);
        annotations.outlive_stack();
        annotations
    }

    fn templating(&self) -> Option<Driver> {
        let name = self.template_driver.clone();
        (!name.is_empty()).then(|| Driver { name, ..Driver::default() })
    }
}

pub(crate) async fn run_config(
    command: ConfigCommand,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        ConfigCommand::Create(args) => {
            let spec = ConfigSpec {
                annotations: args.annotations(),
                data: read(&args.file)?.expose().to_vec(),
                templating: args.templating(),
            };
            let created = Config::create(client, &spec).await.context("create config")?;
            print_created(&created, out)
        }
        ConfigCommand::Rotate(args) => {
            let args = args.apply(out);
            rotate::<Config>(args, |spec, data| spec.data = data.expose().to_vec(), client, out)
                .await
        }
        ConfigCommand::Ls(args) => {
            let args = args.apply(out);
            let configs = Config::list(client, Consistency::Linearizable).await?.value;
            let entries = configs.into_iter().map(|it| Entry {
                id: it.id.to_string(),
                meta: it.meta.clone(),
                annotations: it.spec.annotations,
                driver: None,
            });
            out.list(&list(&CONFIGS, entries.collect(), &args.filter)?)
        }
        ConfigCommand::Inspect(args) => {
            let args = args.apply(out);
            inspect(args, json::config, pretty::config, client, out).await
        }
        ConfigCommand::Rm(args) => remove::<Config>(args, client, out).await,
    }
}

pub(crate) async fn run_secret(
    command: SecretCommand,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        SecretCommand::Create(args) => {
            let spec = SecretSpec {
                annotations: args.annotations(),
                data: read(&args.file)?,
                templating: args.templating(),
                driver: None,
            };
            let created = Secret::create(client, &spec).await.context("create secret")?;
            print_created(&created, out)
        }
        SecretCommand::Rotate(args) => {
            let args = args.apply(out);
            rotate::<Secret>(args, |spec, data| spec.data = data, client, out).await
        }
        SecretCommand::Ls(args) => {
            let args = args.apply(out);
            let secrets = Secret::list(client, Consistency::Linearizable).await?.value;
            let entries = secrets.into_iter().map(|it| Entry {
                id: it.id.to_string(),
                meta: it.meta.clone(),
                annotations: it.spec.annotations,
                driver: it.spec.driver,
            });
            out.list(&list(&SECRETS, entries.collect(), &args.filter)?)
        }
        SecretCommand::Inspect(args) => {
            let args = args.apply(out);
            inspect(args, json::secret, pretty::secret, client, out).await
        }
        SecretCommand::Rm(args) => remove::<Secret>(args, client, out).await,
    }
}

fn print_created<P: PayloadApi>(created: &P, out: &mut Printer) -> anyhow::Result<()> {
    let warnings = labels::check(Kind::Payload, &created.spec().annotations().labels);
    warnings.iter().flatten().for_each(|warning| out.warn(warning));
    Ok(out.line(created.id())?)
}

async fn rotate<P: PayloadApi>(
    args: Rotate,
    set_data: fn(&mut P::Spec, Sensitive),
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    args.wait.check()?;
    let present: P = client.payload(&args.name).await?;
    let mut spec = present.spec().clone();
    set_data(&mut spec, read(&args.file)?);
    let users = client.roll_out(&present, &spec).await.context(format!("rotate {}", P::KIND))?;
    converged(&users, args.wait, client, out).await
}

/// Prints the services that use the version, and waits until their tasks have it.
async fn converged(
    users: &[(Service, RotationEffect)],
    wait: Wait,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    users.iter().try_for_each(|(service, _)| out.line(&service.spec.annotations.name))?;
    for (service, effect) in users {
        let name = &service.spec.annotations.name;
        if *effect == RotationEffect::Undone {
            anyhow::bail!("service {name}: a rollback or a later change has undone the rotation");
        } else if service.job.is_some() {
            out.note(format_args!("job {name} gets the new version with its next run"));
        } else if *effect == RotationEffect::Deferred {
            out.warn(format_args!(
                "the update of service {name} stays paused: its running tasks keep the old version; \
                 run `swarm service rollback {name}`, or update the service again"
            ));
        } else {
            let mut changed = Changed::from(service.clone());
            if service.is_paused() {
                changed.include_earlier_update();
            }
            if service.is_paused() && *effect == RotationEffect::Unchanged {
                out.warn(format_args!(
                    "service {name} already has this version, and its update is paused: try it again with \
                     `swarm service update --force {name}`, or undo it with `swarm service rollback {name}`"
                ));
            }
            wait::converged(wait, &changed, client, out).await?;
        }
    }
    Ok(())
}

async fn inspect<P: PayloadApi>(
    args: Inspect,
    json: fn(&P) -> serde_json::Value,
    pretty: fn(&P) -> String,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    let find = async |name: &str| client.payload::<P>(name).await;
    let (found, missing) = super::look_up(&args.names, find).await;
    out.keep_content();
    if args.pretty {
        found.iter().try_for_each(|it| out.pretty(pretty(it)))?;
    } else {
        out.inspect(&found.iter().map(json).collect::<Vec<_>>())?;
    }
    super::all_done(&missing)
}

/// Removes each object with its older versions. Prints the warnings of the removals at the end.
async fn remove<P: PayloadApi>(args: Rm, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let mut warnings = Vec::new();
    let each = async |name: &str| {
        let found: P = client.payload(name).await.map_err(ClientError::without_suggestion)?;
        let of_removal = P::remove(client, found.id()).await?;
        client.remove_old_versions::<P>(&found.spec().annotations().name).await?;
        warnings.extend(of_removal);
        Ok::<(), ClientError>(())
    };
    let done = super::each(&args.names, out, each).await;
    warnings.iter().for_each(|warning| out.warn(warning));
    done
}

/// Row of a list of secrets or configs.
struct Entry {
    id: String,
    meta: Meta,
    annotations: Annotations,
    driver: Option<Driver>,
}

fn list(kind: &'static ListKind, mut all: Vec<Entry>, filter: &FilterArgs) -> anyhow::Result<List> {
    let filters = filter.of(&["id", "label", "name"])?;
    all.retain(|entry| matches(&filters, entry));
    all.sort_by(|a, b| natural_cmp(&a.annotations.name, &b.annotations.name));
    let now = Timestamp::now();
    let row = |entry: Entry| {
        let row = Row::new([
            ("ID", entry.id),
            ("Name", entry.annotations.name),
            ("Driver", entry.driver.unwrap_or_default().name),
            ("CreatedAt", ago(entry.meta.wall_created_at(), now)),
            ("UpdatedAt", ago(entry.meta.wall_updated_at(), now)),
        ]);
        row.labels(&entry.annotations.labels)
    };
    Ok(List::new(kind, all.into_iter().map(row).collect()))
}

fn matches(filters: &Filters, entry: &Entry) -> bool {
    filters.any("id", |start| entry.id.starts_with(start))
        && filters.any("name", |start| entry.annotations.name.starts_with(start))
        && filters.labels("label", &entry.annotations.labels)
}

/// Reads the data into a single buffer, which is erased afterwards. No other copy of a secret stays
/// in memory.
pub(super) fn read(file: &str) -> anyhow::Result<Sensitive> {
    let source: Box<dyn Read> = match file {
        "-" => Box::new(io::stdin().lock()),
        path => Box::new(File::open(path).with_context(|| format!("open {path}"))?),
    };
    let mut data = Vec::with_capacity(MAX_BYTES);
    let read = source.take(MAX_BYTES as u64).read_to_end(&mut data);
    let data = Sensitive::new(data);
    read.with_context(|| format!("read {file}"))?;
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::render_list;

    fn entry(name: &str) -> Entry {
        Entry {
            id: format!("id-{name}"),
            meta: Meta::default(),
            annotations: Annotations::of(
                Kind::Payload,
                name.to_owned(),
                [("stage".to_owned(), name.to_owned())].into(),
            ),
            driver: None,
        }
    }

    #[test]
    fn lists_are_sorted_by_name_and_filtered() {
        let list = |filters: &[(&str, &str)]| {
            let pairs = filters.iter().map(|(key, value)| ((*key).into(), (*value).into()));
            let entries = vec![entry("site-10"), entry("site-2"), entry("key")];
            let list = list(&CONFIGS, entries, &FilterArgs::new(pairs.collect())).unwrap();
            render_list(&list, "{{.Name}}")
        };

        assert_eq!(list(&[]), "key\nsite-2\nsite-10\n");
        assert_eq!(list(&[("name", "site")]), "site-2\nsite-10\n");
        assert_eq!(list(&[("id", "id-k"), ("label", "stage=key")]), "key\n");
    }

    #[test]
    fn data_comes_from_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("site.conf");
        std::fs::write(&path, "listen 80;").unwrap();

        assert_eq!(read(path.to_str().unwrap()).unwrap().expose(), b"listen 80;");
        assert!(read("/nonexistent").is_err());
    }
}
