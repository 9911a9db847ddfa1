//! `swarm network create | ls | inspect | prune | rm`: networks that connect containers of all
//! nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnetwork::IpNetwork;
use serde_json::{Map, Value, json};
use swarm_client::{Client, ClientError, Consistency, TaskFilter};
use swarm_template::structure;
use swarm_types::labels::Kind;
use swarm_types::spec::network::{IpamConfig, IpamSpec, NetworkSpec};
use swarm_types::spec::{Annotations, Driver};
use swarm_types::text::natural_cmp;
use swarm_types::{Network, Task};

use super::prune::{confirmed, outrun};
use crate::flags::grammar;
use crate::output::{List, ListFlags, ListKind, ObjectFormat, Printer, Quiet, Row, With};
use crate::view::filter::{self, FilterArgs};
use crate::view::json;

static KIND: ListKind = ListKind {
    table: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}",
    headers: &[
        ("ID", "NETWORK ID"),
        ("Name", "NAME"),
        ("Driver", "DRIVER"),
        ("Scope", "SCOPE"),
        ("IPv6", "IPV6"),
        ("Internal", "INTERNAL"),
        ("Labels", "LABELS"),
        ("CreatedAt", "CREATED AT"),
    ],
    raw: &[("network_id", "{{.ID}}"), ("name", "{{.Name}}"), ("driver", "{{.Driver}}")],
    quiet: "{{.ID}}",
    config_key: "networksFormat",
};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum Command {
    /// Create a network
    Create(Create),
    /// List networks
    #[command(visible_alias = "list")]
    Ls(With<Ls, ListFlags>),
    /// Show details of networks
    Inspect(With<Inspect, ObjectFormat>),
    /// Remove networks that no service uses
    Prune(With<Prune, Quiet>),
    /// Remove networks
    #[command(visible_alias = "remove")]
    Rm(Rm),
}

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  swarm network create --driver overlay back
  swarm network create --driver overlay --subnet 10.77.0.0/24 --internal back")]
pub(crate) struct Create {
    /// Driver of the network: overlay or macvlan
    #[arg(long, short, default_value = "overlay")]
    driver: String,
    /// Subnet, such as 10.1.0.0/24; with --ipv6 also one such as fd00:1::/64 [default: a free one]
    #[arg(long, value_name = "SUBNET")]
    subnet: Vec<IpNetwork>,
    /// Address to keep free for a gateway [default: the first address of the subnet]
    #[arg(long, value_name = "IP", requires = "subnet")]
    gateway: Vec<IpAddr>,
    /// Part of the subnet from which containers get their addresses
    #[arg(long, value_name = "SUBNET", requires = "subnet")]
    ip_range: Vec<IpNetwork>,
    /// Address that no container gets
    #[arg(long, value_name = "NAME=IP", value_parser = grammar::pair, requires = "subnet")]
    aux_address: Vec<(String, String)>,
    /// Allow containers that do not belong to a service, such as those of `docker run`
    #[arg(long)]
    attachable: bool,
    /// Give containers no access to anything outside the network
    #[arg(long)]
    internal: bool,
    /// Make this the network of the routing mesh; the current one must be removed first
    #[arg(long)]
    ingress: bool,
    /// Label of the network
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = grammar::label)]
    label: Vec<(String, String)>,
    /// Driver option, such as com.docker.network.driver.mtu=1400
    #[arg(long, short, value_name = "KEY[=VALUE]", value_parser = grammar::label)]
    opt: Vec<(String, String)>,
    /// Give containers IPv6 addresses too; with --ingress: published ports take clients with IPv6
    #[arg(long)]
    ipv6: bool,
    name: String,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Ls {
    #[command(flatten)]
    filter: FilterArgs,
    /// Do not truncate ids
    #[arg(long)]
    no_trunc: bool,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Inspect {
    /// Also show the services of the network and their tasks
    #[arg(long, short)]
    verbose: bool,
    #[arg(required = true, value_name = "NETWORK")]
    networks: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Prune {
    /// Do not ask for confirmation
    #[arg(long, short)]
    force: bool,
    /// Remove only what matches KEY=VALUE; may be repeated
    #[arg(long = "filter", value_name = "KEY=VALUE", value_parser = filter::parse)]
    filters: Vec<(String, String)>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct Rm {
    /// Ignore missing networks
    #[arg(long, short)]
    force: bool,
    #[arg(required = true, value_name = "NETWORK")]
    networks: Vec<String>,
}

pub(crate) async fn run(
    command: Command,
    client: &Client,
    out: &mut Printer,
) -> anyhow::Result<()> {
    match command {
        Command::Create(args) => {
            let mut spec = spec(args)?;
            spec.annotations.outlive_stack();
            let created = client.create_network(&spec).await?;
            created.warnings.iter().for_each(|warning| out.warn(warning));
            Ok(out.line(created.network.id)?)
        }
        Command::Ls(args) => ls(&args.apply(out), client, out).await,
        Command::Inspect(args) => inspect(&args.apply(out), client, out).await,
        Command::Prune(args) => prune(args.apply(out), client, out).await,
        Command::Rm(args) => rm(&args, client, out).await,
    }
}

fn spec(args: Create) -> anyhow::Result<NetworkSpec> {
    let mut reserved = BTreeMap::<String, IpAddr>::new();
    for (name, address) in args.aux_address {
        let parsed = address.parse();
        let parsed = parsed.map_err(|_| {
            anyhow::anyhow!("--aux-address {name}={address}: {address:?} is not an IP address")
        })?;
        reserved.insert(name, parsed);
    }
    let plain =
        |subnet| IpamConfig { subnet, range: None, gateway: None, reserved: BTreeMap::new() };
    let mut configs: Vec<IpamConfig> = args.subnet.into_iter().map(plain).collect();
    for gateway in args.gateway {
        let earlier = config_of(&mut configs, gateway)?.gateway.replace(gateway);
        anyhow::ensure!(earlier.is_none(), "--gateway {gateway}: its subnet has a gateway already");
    }
    for range in args.ip_range {
        let earlier = config_of(&mut configs, range.ip())?.range.replace(range);
        anyhow::ensure!(earlier.is_none(), "--ip-range {range}: its subnet has a range already");
    }
    for (name, address) in reserved {
        config_of(&mut configs, address)?.reserved.insert(name, address);
    }
    Ok(NetworkSpec {
        annotations: Annotations::of(Kind::Network, args.name, args.label.into_iter().collect()),
        driver: Driver { name: args.driver, options: args.opt.into_iter().collect() },
        internal: args.internal,
        attachable: args.attachable,
        ingress: args.ingress,
        ipv6: args.ipv6,
        ipam: (!configs.is_empty()).then(|| IpamSpec { configs, ..IpamSpec::default() }),
        ..NetworkSpec::default()
    })
}

/// The subnet with the IP version of `address`. Managers check that it contains the address.
fn config_of(configs: &mut [IpamConfig], address: IpAddr) -> anyhow::Result<&mut IpamConfig> {
    let found = configs.iter_mut().find(|it| it.subnet.is_ipv6() == address.is_ipv6());
    found.ok_or_else(|| anyhow::anyhow!("no --subnet contains {address}"))
}

async fn ls(args: &Ls, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let filters = args.filter.of(&["driver", "id", "label", "name", "scope"])?;
    let ids = filters.expressions("id")?;
    let names = filters.expressions("name")?;
    let mut networks = client.networks(Consistency::Linearizable).await?.value;
    networks.retain(|network| {
        let spec = &network.spec;
        filters.any("driver", |driver| spec.driver.name == driver)
            && ids.matches(network.id.as_str())
            && names.matches(&spec.annotations.name)
            && filters.any("scope", |scope| scope == "swarm")
            && filters.labels("label", &spec.annotations.labels)
    });
    out.list(&list(networks, args.no_trunc))
}

fn list(mut networks: Vec<Network>, whole_ids: bool) -> List {
    networks.sort_by(|a, b| natural_cmp(&a.spec.annotations.name, &b.spec.annotations.name));
    let row = |network: Network| {
        let id = network.id.as_str();
        let view = if whole_ids { id } else { &id[..12] };
        let row = Row::new([
            ("ID", view.to_owned()),
            ("Name", network.spec.annotations.name.clone()),
            ("Driver", network.spec.driver.name.clone()),
            ("Scope", "swarm".to_owned()),
            ("IPv6", network.spec.ipv6.to_string()),
            ("Internal", network.spec.internal.to_string()),
            (
                "CreatedAt",
                json::time(network.meta.wall_created_at()).as_str().unwrap_or("").to_owned(),
            ),
        ]);
        row.labels(&network.spec.annotations.labels)
    };
    List::new(&KIND, networks.into_iter().map(row).collect())
}

async fn inspect(args: &Inspect, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let mut found = Vec::new();
    let mut missing = Vec::new();
    for name in &args.networks {
        match client.network(name, Consistency::Linearizable).await {
            Ok(network) => {
                let mut view = json::network(&network.value);
                if args.verbose {
                    view["Services"] = services(&network.value, client).await?;
                    view["Containers"] = containers(&network.value, client).await?;
                }
                found.push(view);
            }
            Err(error) => missing.push(error),
        }
    }
    out.inspect(&found)?;
    super::all_done(&missing)
}

/// Returns the services of a network with the addresses of their tasks, in Docker's format.
async fn services(network: &Network, client: &Client) -> anyhow::Result<Value> {
    let tasks = client.tasks(&TaskFilter::default(), Consistency::Linearizable).await?.value;
    let nodes = client.nodes(Consistency::Linearizable).await?.value;
    let host = |task: &Task| {
        let node = nodes.iter().find(|node| Some(node.id) == task.node);
        node.map(|node| node.status.addr.clone()).unwrap_or_default()
    };
    let mut view = Map::new();
    for row in client.services(Consistency::Linearizable).await?.value {
        let service = row.service;
        let vips = &service.endpoint.virtual_ips;
        let vip = vips.iter().find(|vip| vip.network == network.id);
        let addresses =
            tasks.iter().filter(|task| task.service() == Some(service.id)).filter_map(|task| {
                let attachment = task.networks.iter().find(|it| it.network == network.id)?;
                let address = attachment.addresses.first()?.ip().to_string();
                task.may_run().then(|| {
                    structure(json!({
                        "Name": task.name(),
                        "EndpointID": task.id.as_str(),
                        "EndpointIP": address,
                        "Info": { "Host IP": host(task) },
                    }))
                })
            });
        let addresses: Vec<Value> = addresses.collect();
        if vip.is_some() || !addresses.is_empty() {
            let vip = vip.map(|vip| vip.address.ip().to_string()).unwrap_or_default();
            let service_view = structure(
                json!({ "VIP": vip, "Ports": [], "LocalLBIndex": 0, "Tasks": addresses }),
            );
            view.insert(service.spec.annotations.name.clone(), service_view);
        }
    }
    Ok(Value::Object(view))
}

/// Returns the containers that do not belong to services, with their nodes.
async fn containers(network: &Network, client: &Client) -> anyhow::Result<Value> {
    let attached = TaskFilter { attachments: true, ..TaskFilter::default() };
    let tasks = client.tasks(&attached, Consistency::Linearizable).await?.value;
    let nodes = client.nodes(Consistency::Linearizable).await?.value;
    let mut view = Map::new();
    for task in tasks.iter().filter(|task| task.may_run()) {
        let Some(attachment) = task.networks.iter().find(|it| it.network == network.id) else {
            continue;
        };
        let node = nodes.iter().find(|node| Some(node.id) == task.node);
        let address = attachment.addresses.first().map(ToString::to_string);
        let ipv6 = attachment.addresses.iter().find(|it| it.is_ipv6()).map(ToString::to_string);
        let container = structure(json!({
            "Name": task.name(),
            "EndpointID": task.id.as_str(),
            "MacAddress": "",
            "IPv4Address": address.unwrap_or_default(),
            "IPv6Address": ipv6.unwrap_or_default(),
            "Node": node.map(|node| node.description.hostname.as_str()).unwrap_or_default(),
        }));
        view.insert(task.id.to_string(), container);
    }
    Ok(Value::Object(view))
}

async fn prune(args: Prune, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let filters = FilterArgs::new(args.filters).of(&["label", "label!"])?;
    if !args.force {
        confirmed("all custom networks not used by at least one service", "network", out)?;
    }
    let mut networks = client.networks(Consistency::Linearizable).await?.value;
    networks.retain(|network| {
        !network.spec.is_implicit() && filters.prunes(&network.spec.annotations.labels)
    });
    let mut removed = Vec::new();
    let mut failed = Vec::new();
    for network in networks {
        match client.prune_network(network.id).await {
            Ok(()) => removed.push(network.spec.annotations.name),
            // A service has started to use the network since it was listed.
            Err(error) if outrun(&error) => {}
            Err(error) => failed.push(error),
        }
    }
    if removed.is_empty() {
        out.note("no unused networks");
    } else {
        out.line("Deleted Networks:")?;
        removed.iter().try_for_each(|name| out.line(name))?;
    }
    super::all_done(&failed)
}

async fn rm(args: &Rm, client: &Client, out: &mut Printer) -> anyhow::Result<()> {
    let mut failed = Vec::new();
    for name in &args.networks {
        let removed = async {
            let found = client.network(name, Consistency::Linearizable).await;
            let network = found.map_err(ClientError::without_suggestion)?.value;
            client.remove_network(network.id).await
        };
        match removed.await {
            Ok(warnings) => {
                warnings.iter().for_each(|warning| out.warn(warning));
                out.line(name)?;
            }
            Err(error) if args.force && error.is_missing() => {}
            Err(error) => failed.push(error),
        }
    }
    super::all_done(&failed)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use swarm_types::IdSource;

    use super::*;
    use crate::output::tests::{render_list, render_object};

    #[derive(clap::Parser)]
    struct Cli {
        #[command(subcommand)]
        command: Command,
    }

    fn create(args: &[&str]) -> anyhow::Result<NetworkSpec> {
        let args = ["swarm", "create"].iter().chain(args);
        let Command::Create(args) = Cli::try_parse_from(args)?.command else {
            anyhow::bail!("another command")
        };
        spec(args)
    }

    #[test]
    fn flags_make_a_spec() {
        let spec = create(&[
            "--subnet",
            "10.1.0.0/24",
            "--gateway",
            "10.1.0.9",
            "--aux-address",
            "router=10.1.0.2",
            "--opt",
            "com.docker.network.driver.mtu=1400",
            "--internal",
            "--attachable",
            "back",
        ]);

        let spec = spec.unwrap();
        let config = &spec.ipam.as_ref().unwrap().configs[0];
        assert_eq!((&*spec.annotations.name, &*spec.driver.name), ("back", "overlay"));
        assert_eq!(config.gateway, Some([10, 1, 0, 9].into()));
        assert_eq!(config.reserved["router"], IpAddr::from([10, 1, 0, 2]));
        assert!(spec.internal && spec.attachable);
        assert!(create(&["--gateway", "10.1.0.9", "back"]).is_err());
        assert!(create(&["--subnet", "10.1.0.0/24", "--aux-address", "a=b", "back"]).is_err());
    }

    fn back() -> Network {
        Network::new(IdSource::seeded(1).draw(), create(&["back"]).unwrap())
    }

    #[test]
    fn inspect_knows_both_spellings_of_id_and_refuses_unknown_fields() {
        let network = back();
        let render = |format: &str| render_object(&json::network(&network), format);

        assert_eq!(render("{{.ID}} {{.Id}}"), Ok(format!("{0} {0}\n", network.id)));
        assert_eq!(render("{{if .Services}}x{{end}}{{len .Peers}}"), Ok("0\n".to_owned()));
        assert!(!render("{{json .}}").unwrap().contains("\"ID\""));
        for (format, known) in [("{{.Nope}}", "ID, IPAM, Id"), ("{{.IPAM.Nope}}", "Config, Driver")]
        {
            let refusal = render(format).unwrap_err();
            assert!(refusal.contains("field Nope") && refusal.contains(known), "{refusal}");
        }
    }

    #[test]
    fn networks_look_as_dockers_do() {
        let network = back();
        let id = network.id.as_str()[..12].to_owned();

        let expected =
            format!("NETWORK ID     NAME      DRIVER    SCOPE\n{id}   back      overlay   swarm\n");
        assert_eq!(render_list(&list(vec![network], false), "table"), expected);
    }
}
