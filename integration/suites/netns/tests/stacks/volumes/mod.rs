//! Volumes on a cluster of three nodes.

mod auto_failover;
mod backups;
mod conversions;
mod fork;
mod history;
mod host_folder;
mod innodb;
mod log;
mod moves;
mod pauses;
mod placement;
mod pool_faults;
mod rehearsals;
mod rescue;
mod restarts;
mod restore_points;
mod space;
mod standby;
mod undo;

use std::fs;
use std::path::PathBuf;

use mkimage::{Config, Format, Layers};
use netns_test::Cluster;
use node_test::{Ran, until};

use crate::files::Folder;

const NODES: [&str; 3] = ["m1", "w1", "w2"];
/// Logs its start and its end in `/data/log`, and needs a second to stop.
const WRITER: &str = "trap 'sleep 1; echo end >>/data/log; exit 0' TERM; echo start >>/data/log; \
                      sleep 1000000 & wait";

/// Three nodes with the images `busybox:test`, and `db:1` and `db:2`, which declare `/data` as a
/// volume and run [`WRITER`].
struct Rig {
    cluster: Cluster,
    folder: Folder,
}

impl Rig {
    fn new() -> Self {
        let cluster = Cluster::up(2);
        cluster.load_image();
        for tag in ["1", "2"] {
            let config = Config {
                cmd: ["sh", "-c", WRITER].map(str::to_owned).into(),
                env: vec![format!("VERSION={tag}")],
                volumes: vec!["/data".to_owned()],
                ..Config::default()
            };
            let archive = tempfile::NamedTempFile::new().unwrap();
            let image = testbed::busybox(&format!("db:{tag}"), &config, Layers::Plain);
            image.write(Format::DockerArchive, archive.as_file()).unwrap();
            let _ = cluster.dev(&["image", "load", &archive.path().display().to_string()]).ok();
        }
        Self { folder: Folder::new(&cluster, "m1"), cluster }
    }

    /// Runs a command line on the manager. Its words are separated by spaces.
    #[track_caller]
    fn swarm(&self, line: &str) -> Ran {
        self.folder.swarm(&line.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    fn run(&self, line: &str) {
        let _ = self.swarm(line).ok();
    }

    /// Creates the service `db` with the volume `pg` on a worker, without waiting.
    #[track_caller]
    fn create_database(&self) -> Ran {
        self.swarm(
            "service create -d --name db --network host --constraint node.role==worker \
             --restart-delay 0s --update-monitor 100ms --mount source=pg,target=/data db:1",
        )
    }

    /// Gives a node more tasks than the others, so that the scheduler would avoid it.
    fn load(&self, node: &str) {
        self.run(&format!(
            "service create -d --name load --replicas 3 --network host --stop-signal KILL \
             --constraint node.hostname=={node} busybox:test sleep 1000000"
        ));
    }

    fn volume(&self, node: &str, name: &str) -> PathBuf {
        self.cluster.dir().join(node).join("state/volumes").join(name)
    }

    fn log(&self, node: &str, name: &str) -> String {
        let text = fs::read_to_string(self.volume(node, name).join("_data/log"));
        text.unwrap_or_default().trim_end().replace('\n', " ")
    }

    /// Waits for that many starts on a volume, and returns its node. No other node may have it, and
    /// every start must follow the end of the task before.
    #[track_caller]
    fn started(&self, name: &str, starts: usize) -> &'static str {
        until(&format!("{starts} starts on {name}"), || {
            let logs = NODES.map(|node| (node, self.log(node, name)));
            let written: Vec<_> = logs.iter().filter(|(_, log)| !log.is_empty()).collect();
            assert!(written.len() <= 1, "several nodes have {name}: {logs:?}");
            assert!(written.iter().all(|(_, log)| !log.contains("start start")), "{logs:?}");
            match written[..] {
                [(node, log)] if *log == vec!["start"; starts].join(" end ") => Ok(*node),
                _ => Err(format!("{logs:?}\n{}", self.swarm("ps --no-trunc"))),
            }
        })
    }

    /// Waits until the copy of `pg` on a node has seen that many starts, each after the end of the task
    /// before. Other nodes may have stale copies.
    #[track_caller]
    fn runs_on(&self, node: &str, starts: usize) {
        until(&format!("{starts} starts on {node}"), || match self.log(node, "pg") {
            log if log == vec!["start"; starts].join(" end ") => Ok(()),
            log => Err(format!("{log}\n{}", self.swarm("ps --no-trunc"))),
        });
    }

    /// A file of a volume.
    fn file(&self, node: &str, volume: &str, name: &str) -> PathBuf {
        self.volume(node, volume).join("_data").join(name)
    }

    /// Asserts that a command fails with exit code 1 and that text.
    #[track_caller]
    fn refuses(&self, line: &str, text: &str) {
        let ran = self.swarm(line);
        assert!(ran.refusal().contains(text), "{ran}");
    }

    /// Waits until a node has no unfinished copy.
    #[track_caller]
    fn has_no_staging(&self, node: &str) {
        until(&format!("{node} has no staging folder"), || {
            let left: Vec<_> =
                fs::read_dir(self.volume(node, ".work")).into_iter().flatten().collect();
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        });
    }

    /// Waits until the output of a command contains a text.
    #[track_caller]
    fn shows(&self, line: &str, text: &str) {
        until(&format!("`{line}` shows `{text}`"), || match self.swarm(line) {
            ran if ran.stdout.contains(text) => Ok(()),
            ran => Err(ran.to_string()),
        });
    }

    /// Waits until a command advises another one that contains `part`, and runs that as it was printed.
    /// `values` replace its placeholders.
    #[track_caller]
    fn follow(&self, line: &str, part: &str, values: &[(&str, &str)]) -> Ran {
        let advising = until(&format!("`{line}` advises `{part}`"), || match self.swarm(line) {
            ran if ran.advice(part).is_some() => Ok(ran),
            ran => Err(ran.to_string()),
        });
        advising.follow(part, |words| {
            let value = |word| values.iter().find(|(it, _)| *it == word).map_or(word, |it| it.1);
            self.folder.swarm(&words.iter().copied().map(value).collect::<Vec<_>>())
        })
    }

    /// Scales `db` to 0, and waits until its containers are gone.
    #[track_caller]
    fn stop_database(&self, node: &str) {
        self.run("service scale db=0");
        until("no container has the volume", || {
            let unused = ["volume", "ls", "-q", "--filter", "dangling=true"];
            let unused = self.cluster.swarm(node, &unused);
            if unused.ok().lines().any(|it| it == "pg") { Ok(()) } else { Err(unused.to_string()) }
        });
    }
}

fn other_worker(node: &str) -> &'static str {
    if node == "w1" { "w2" } else { "w1" }
}
