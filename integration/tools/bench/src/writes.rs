//! Write throughput of three managers, compared with three members of etcd.
//!
//! Both clusters run on the same disk and in the same namespaces. The clients alternate between
//! them, so a slow period of the host affects both. Each client has its own connection to the
//! leader, with one write in flight. Swarm gets a service without tasks over mutual TLS. etcd gets a
//! value of the same size without TLS. Each round gives one ratio. `BENCH_ROUNDS` sets the number
//! of rounds.

mod etcd;

use std::time::{Duration, Instant};

use netns_test::Cluster;
use testkit::Wait;
use tokio::task::JoinSet;
use tonic::Code;

use crate::cluster::HostLoad;
use crate::control::{self, Control};
use crate::figure::{note, spread};
use crate::process::cpu;
use crate::{Effort, Outcome, setting};
use etcd::{Etcd, Keys};

const MANAGERS: u8 = 3;
/// How long there may be no leader.
const DEADLINE: Duration = Duration::from_secs(120);
/// Time between two looks.
const PAUSE: Duration = Duration::from_millis(50);

type Failure = Box<dyn std::error::Error + Send + Sync>;

pub(crate) fn run(effort: Effort) -> Outcome {
    let (rounds, time) = match effort {
        Effort::Full => (7, Duration::from_secs(3)),
        Effort::Smoke => (1, Duration::from_secs(1)),
    };
    let rounds = usize::try_from(setting("BENCH_ROUNDS", rounds)?)?;
    let host = HostLoad::look()?;
    let cluster = Cluster::of(MANAGERS, 0);
    cluster.load_image();
    let image = control::pinned_image(|words| cluster.swarm("m1", words));
    let rig = Rig { etcd: Etcd::up(&cluster, MANAGERS)?, cluster, image };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    for clients in [1, 8, 64] {
        let figures = runtime.block_on(rig.compare(clients, rounds, time));
        let mut figures = figures.map_err(|why| why.to_string())?;
        note(format_args!(
            "writes: {clients} clients, n = {rounds} rounds of {} s",
            time.as_secs()
        ));
        let name = |what: &str| format!("writes_{clients}_clients_{what}");
        spread(&name("swarm"), &mut figures.swarm, "1/s");
        spread(&name("etcd"), &mut figures.etcd, "1/s");
        spread(&name("ratio"), &mut figures.ratio, "ratio");
        spread(&name("swarm_entries"), &mut figures.entries, "per write");
        spread(&name("swarm_cpu"), &mut figures.swarm_cpu, "us");
        spread(&name("etcd_cpu"), &mut figures.etcd_cpu, "us");
    }
    host.report()
}

/// Both clusters; etcd ends before the namespaces it lives in.
struct Rig {
    etcd: Etcd,
    cluster: Cluster,
    image: String,
}

/// One value a round. Processor time is of all members together, for each write; `entries` are
/// those of the raft log, each of which waits for the disks of a quorum in turn.
#[derive(Default)]
struct Figures {
    swarm: Vec<f64>,
    etcd: Vec<f64>,
    ratio: Vec<f64>,
    entries: Vec<f64>,
    swarm_cpu: Vec<f64>,
    etcd_cpu: Vec<f64>,
}

impl Rig {
    async fn compare(
        &self,
        clients: usize,
        rounds: usize,
        time: Duration,
    ) -> Result<Figures, Failure> {
        let pids = self.pids()?;
        let mut ours = self.controls(clients).await?;
        let mut theirs = self.keys(clients).await?;
        let mut figures = Figures::default();
        for round in 0..rounds {
            // Take turns, since the second one may find the disk busy with writes of the first.
            let earlier = if round % 2 == 1 {
                Some(storm(&mut theirs, time, &self.etcd.pids()).await?)
            } else {
                None
            };
            let first = applied(&mut ours).await?;
            let swarm = storm(&mut ours, time, &pids).await?;
            let entries = applied(&mut ours).await? - first;
            let etcd = match earlier {
                Some(etcd) => etcd,
                None => storm(&mut theirs, time, &self.etcd.pids()).await?,
            };
            figures.entries.push(entries as f64 / swarm.writes);
            figures.ratio.push(swarm.rate / etcd.rate);
            figures.swarm.push(swarm.rate);
            figures.etcd.push(etcd.rate);
            figures.swarm_cpu.push(swarm.cpu_us);
            figures.etcd_cpu.push(etcd.cpu_us);
        }
        Ok(figures)
    }

    fn pids(&self) -> Result<Vec<u32>, Failure> {
        let pid = |at: u8| {
            let pid = self.cluster.status(&format!("m{at}"))["Pid"].as_u64();
            Ok(u32::try_from(pid.ok_or_else(|| format!("m{at} does not run"))?)?)
        };
        (1..=MANAGERS).map(pid).collect()
    }

    /// Connections to the leader, each used once.
    async fn controls(&self, clients: usize) -> Result<Vec<Creator>, Failure> {
        let wait = Wait::at_most(DEADLINE).every(PAUSE);
        let leader = wait.eventually("a manager leads", || self.cluster.leader("m1")).await;
        let address =
            self.cluster.status(&leader)["Address"].as_str().unwrap_or_default().to_owned();
        let state = self.cluster.dir().join(leader).join("state");
        let mut controls = Vec::new();
        for _ in 0..clients {
            let control = Control::at(&format!("{address}:2377"), &state);
            let mut control = control.map_err(|why| why.to_string())?;
            control.round_trip().await?;
            controls.push(Creator { control, image: self.image.clone() });
        }
        Ok(controls)
    }

    async fn keys(&self, clients: usize) -> Result<Vec<Keys>, Failure> {
        let leader = self.etcd.leader().await?;
        let mut keys = Vec::new();
        for _ in 0..clients {
            keys.push(Keys::at(&leader, control::request_size(&self.image)).await?);
        }
        Ok(keys)
    }
}

/// One write of a benchmark client.
trait Write: Send + 'static {
    fn write(&mut self) -> impl Future<Output = Result<(), tonic::Status>> + Send;
}

struct Creator {
    control: Control,
    image: String,
}

impl Write for Creator {
    async fn write(&mut self) -> Result<(), tonic::Status> {
        self.control.create(&self.image).await
    }
}

/// Writes as soon as somebody takes it: members that are busy may elect another leader.
async fn insist(client: &mut impl Write) -> Result<(), tonic::Status> {
    let start = Instant::now();
    loop {
        let written = client.write().await;
        let code = written.as_ref().map_or_else(tonic::Status::code, |()| Code::Ok);
        let may_pass = matches!(code, Code::Unavailable | Code::DeadlineExceeded);
        if !may_pass || start.elapsed() > DEADLINE {
            return written;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Index of the last entry that the leader has applied.
async fn applied(creators: &mut [Creator]) -> Result<u64, Failure> {
    let creator = creators.first_mut().ok_or("nobody writes")?;
    Ok(creator.control.round_trip().await?)
}

struct Pace {
    writes: f64,
    rate: f64,
    cpu_us: f64,
}

/// All clients write for that long.
async fn storm<W: Write>(
    clients: &mut Vec<W>,
    time: Duration,
    pids: &[u32],
) -> Result<Pace, Failure> {
    let used = || pids.iter().map(|pid| cpu(*pid)).sum::<std::io::Result<Duration>>();
    let before = used()?;
    let start = Instant::now();
    let mut writers = JoinSet::new();
    for mut client in clients.drain(..) {
        writers.spawn(async move {
            let mut written = 0_u32;
            while start.elapsed() < time {
                insist(&mut client).await?;
                written += 1;
            }
            Ok::<_, tonic::Status>((client, written))
        });
    }
    let mut all = 0;
    while let Some(ended) = writers.join_next().await {
        let (client, written) = ended??;
        clients.push(client);
        all += written;
    }
    let elapsed = start.elapsed();
    let spent = used()? - before;
    let all = f64::from(all);
    Ok(Pace {
        writes: all,
        rate: all / elapsed.as_secs_f64(),
        cpu_us: spent.as_secs_f64() * 1e6 / all,
    })
}
