//! `cost [COUNT [COMMAND...]]`: measures attaching and detaching COUNT tasks on this host,
//! attaching them to a cluster network, and each change there. Prints lines of `name value unit`.
//! Run as root in a network namespace of its own, such as `unshare --net`. COMMAND runs while the
//! tasks are attached.

use std::collections::BTreeMap;
use std::io::{Write, stdout};
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::resource::{UsageWho, getrusage};
use swarm_net::{
    AttachRequest, ClusterNetwork, DataPath, Endpoint, HostPort, Mode, Net, NetworkAttachment,
    NetworkService, Options,
};
use tokio::task::JoinSet;

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let mut args = std::env::args().skip(1);
    let count = args.next().map_or(Ok(100), |count| count.parse())?;
    let dir = tempfile::tempdir()?;
    let options = Options {
        run_dir: dir.path().join("run"),
        state_dir: dir.path().join("state"),
        bridge: "swarm0".to_owned(),
        subnet: "172.29.0.0/16".parse()?,
        manager_port: 2377,
        is_isolated: false,
        mesh: None,
    };
    let net = Net::open(options.clone()).await?;
    let port = HostPort { target: 80, ..HostPort::default() };
    let request = AttachRequest {
        mode: Mode::Gateway,
        ports: vec![port],
        networks: Vec::new(),
        avoids_mesh: false,
    };

    let mark = Mark::now()?;
    let mut work = JoinSet::new();
    for number in 0..count {
        let net = net.clone();
        let request = request.clone();
        work.spawn(async move { net.attach(&format!("t{number}"), &request).await.map(drop) });
    }
    finish(work).await?;
    mark.print("attach", count)?;
    if let Some(program) = args.next() {
        Command::new(program).args(args).status()?;
    }
    let mark = Mark::now()?;
    let mut work = JoinSet::new();
    for number in 0..count {
        let net = net.clone();
        work.spawn(async move { net.detach(&format!("t{number}")).await });
    }
    finish(work).await?;
    mark.print("detach", count)?;
    cluster(&net, count).await?;
    drop(net);
    Ok(Net::purge(options).await?)
}

/// Number of endpoint changes. All tasks of the network learn of each.
const CHANGES: u32 = 20;

/// Connects tasks to a network with one service that contains all of them. Then one task repeatedly
/// stops and starts serving.
async fn cluster(net: &Net, count: u32) -> Result<(), Failure> {
    let address = |number: u32| Ipv4Addr::from(0x0a01_0100 + number);
    let endpoint = |number: u32| Endpoint {
        node_addr: Ipv4Addr::UNSPECIFIED,
        other_node_addrs: Vec::new(),
        ipv6: None,
        mac: None,
        task: Some(format!("c{number}")),
        service: Some("web".to_owned()),
        names: Vec::new(),
        serving: true,
        running: true,
        awaits_health: false,
        not_ready: false,
        speaks_tls: false,
        stack: String::new(),
        ports: Vec::new(),
    };
    let service = NetworkService {
        name: "web".to_owned(),
        virtual_ip: Some(Ipv4Addr::new(10, 1, 0, 2)),
        virtual_ipv6: None,
        aliases: Vec::new(),
        stack: String::new(),
    };
    let mut network = ClusterNetwork {
        id: "back".to_owned(),
        name: "back".to_owned(),
        vni: 70_000,
        subnet: "10.1.0.0/16".parse()?,
        gateway: Ipv4Addr::new(10, 1, 0, 1),
        mtu: 1450,
        internal: false,
        macvlan: None,
        encrypted: false,
        ingress: false,
        ipv6: false,
        ipv6_gateway: None,
        data_path: DataPath::default(),
        own_address: None,
        endpoints: (0..count).map(|number| (address(number), endpoint(number))).collect(),
        services: BTreeMap::from([("web".to_owned(), service)]),
    };
    let named = |network: &ClusterNetwork| {
        BTreeMap::from([(network.id.clone(), Arc::new(network.clone()))])
    };
    net.apply_networks(&named(&network)).await?;
    let mark = Mark::now()?;
    let mut work = JoinSet::new();
    for number in 0..count {
        let on = NetworkAttachment { network: network.id.clone(), address: address(number) };
        let request = AttachRequest {
            mode: Mode::Gateway,
            ports: Vec::new(),
            networks: vec![on],
            avoids_mesh: false,
        };
        let net = net.clone();
        work.spawn(async move { net.attach(&format!("c{number}"), &request).await.map(drop) });
    }
    finish(work).await?;
    mark.print("connect", count)?;
    let mark = Mark::now()?;
    for change in 0..CHANGES {
        network.endpoints.insert(address(0), Endpoint { serving: change % 2 == 1, ..endpoint(0) });
        net.apply_networks(&named(&network)).await?;
    }
    mark.print("change", CHANGES)?;
    Ok(())
}

async fn finish(mut work: JoinSet<Result<(), swarm_net::NetError>>) -> Result<(), Failure> {
    while let Some(done) = work.join_next().await {
        done??;
    }
    Ok(())
}

struct Mark {
    wall: Instant,
    cpu: Duration,
}

impl Mark {
    fn now() -> Result<Self, Failure> {
        Ok(Self { wall: Instant::now(), cpu: cpu()? })
    }

    fn print(&self, name: &str, count: u32) -> Result<(), Failure> {
        let wall = self.wall.elapsed() / count.max(1);
        let spent = (cpu()? - self.cpu) / count.max(1);
        writeln!(stdout(), "{name}_wall {} us", wall.as_micros())?;
        Ok(writeln!(stdout(), "{name}_cpu {} us", spent.as_micros())?)
    }
}

fn cpu() -> Result<Duration, Failure> {
    let usage = getrusage(UsageWho::RUSAGE_SELF)?;
    let micros = |time: nix::sys::time::TimeVal| time.tv_sec() * 1_000_000 + time.tv_usec();
    let total = micros(usage.user_time()) + micros(usage.system_time());
    Ok(Duration::from_micros(total.cast_unsigned()))
}
