//! The stock `docker` command against Swarm and against a real Docker Engine, in turns.
//!
//! Each daemon has default settings, a containerd of the same version, its data on the same disk and its
//! run directories in memory. The rows are in [`containers`] and [`services`]. `SWARM_VERSUS` selects
//! some of them, by names with commas between.

mod containers;
mod engine;
mod services;

use docker_test::{Dockerd, Release, Storage};
use node_test::Node;
use testbed::Format;

use self::engine::Engine;
pub(crate) use self::engine::timed;
use crate::figure::{note, spread};
use crate::{Effort, Outcome};

/// One comparison.
struct Row {
    name: &'static str,
    unit: &'static str,
    rounds: usize,
    /// Makes what all rounds need.
    prepare: fn(&Engine<'_>),
    /// One round.
    measure: fn(&Engine<'_>) -> f64,
    /// The same round by `ctr`, on Swarm's containerd.
    floor: Option<fn(&Engine<'_>) -> f64>,
}

impl Row {
    const fn new(
        name: &'static str,
        rounds: usize,
        prepare: fn(&Engine<'_>),
        measure: fn(&Engine<'_>) -> f64,
    ) -> Self {
        Self { name, unit: "s", rounds, prepare, measure, floor: None }
    }
}

pub(crate) fn run(effort: Effort) -> Outcome {
    let rows = selected(&std::env::var("SWARM_VERSUS").unwrap_or_default())?;
    let node = Node::start();
    node.mount_run_dirs();
    let dockerd = Dockerd::start(Release::Stable, Storage::Disk);
    let archive = node.archive(Format::DockerArchive);
    let socket = node.dir().join("run/docker.sock");
    let swarm = Engine::new(&socket, node.netns(), node.dir(), &archive, effort);
    let docker =
        Engine::new(&dockerd.socket(), &dockerd.netns, dockerd.dir.path(), &archive, effort);
    swarm.ctr(&["images", "import", &archive]);

    for row in rows {
        let rounds = swarm.size(row.rounds, 1);
        note(format_args!("versus {}: n = {rounds} rounds in turns", row.name));
        compare(row, rounds, &swarm, &docker);
    }
    Ok(())
}

/// The rows that `names` asks for; all if it is empty.
fn selected(names: &str) -> Result<Vec<&'static Row>, String> {
    let all: Vec<&Row> = containers::ROWS.iter().chain(services::ROWS).collect();
    let names: Vec<&str> = names.split_terminator(',').collect();
    let known: Vec<&str> = all.iter().map(|row| row.name).collect();
    if let Some(unknown) = names.iter().find(|name| !known.contains(name)) {
        return Err(format!("SWARM_VERSUS has no row {unknown}; there are: {}", known.join(",")));
    }
    Ok(all.into_iter().filter(|row| names.is_empty() || names.contains(&row.name)).collect())
}

fn compare(row: &Row, rounds: usize, swarm: &Engine<'_>, docker: &Engine<'_>) {
    (row.prepare)(swarm);
    (row.prepare)(docker);
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    let mut floors = Vec::new();
    for round in 0..rounds {
        let mut turns = [(swarm, &mut ours), (docker, &mut theirs)];
        // Neither daemon always follows the other.
        turns.rotate_left(round % 2);
        for (engine, values) in turns {
            values.push((row.measure)(engine));
        }
        floors.extend(row.floor.map(|floor| floor(swarm)));
    }
    swarm.clear();
    docker.clear();

    let name = format!("versus_{}", row.name);
    for (other, mut values) in [("docker", theirs), ("ctr", floors)] {
        if !values.is_empty() {
            let mut ratios: Vec<f64> = ours.iter().zip(&values).map(|(a, b)| a / b).collect();
            spread(&format!("{name}_to_{other}"), &mut ratios, "ratio");
            spread(&format!("{name}_{other}"), &mut values, row.unit);
        }
    }
    spread(&format!("{name}_swarm"), &mut ours, row.unit);
}
