//! Scripts: the text that the operator writes and the judge runs. `README.md` has the grammar.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use guarantees::{Mishap, Mode, Release};

use crate::project::{Edit, Project, folder_of, image_number};

#[derive(Clone, Debug)]
pub(crate) struct Script {
    pub(crate) shape: Shape,
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) managers: u8,
    pub(crate) workers: u8,
    pub(crate) mtu: u16,
    /// The size of each node's disk in MiB; `None` leaves them on the disk of this machine.
    pub(crate) disk: Option<u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) line: String,
    pub(crate) action: Action,
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Stack(String, StackAction),
    Cluster(ClusterAction),
}

#[derive(Clone, Debug)]
pub(crate) enum StackAction {
    Edit(Edit),
    Run(Command),
    /// The processes of this service exit with 1.
    Crash(String, Mishap),
    /// The service writes a file to its store, again and again.
    Fill {
        service: String,
        mib: u64,
        times: u32,
    },
    /// The service deletes that file.
    Free(String),
    /// Waits for the next snapshot, and notes the time.
    Mark,
    /// From now on, no request to this published port may fail.
    Visit(u16),
    /// Waits until the alert about the last release is due.
    AwaitAlert,
    /// Waits until this volume has a standby copy.
    AwaitStandby(String),
    /// The log of this volume must be outside the pool, or must not.
    ExpectLog {
        volume: String,
        is_split: bool,
    },
    /// The tag of this service's image gets another build.
    MoveTag(String),
    /// The registry refuses the user's login, and those that the cluster has stored for her.
    ExpireLogin,
    LogIn,
}

#[derive(Clone, Debug)]
pub(crate) enum ClusterAction {
    Fault(Fault, String),
    /// [`Fault::KillAll`] after a forecast, with the effects that the script expects it to have, by service.
    PowerOff(String, Vec<(String, String)>),
    /// Waits until the alerts about the last `power-off` are due.
    AwaitAlert,
    /// Waits until the nodes have given back the space that they owe their hosts.
    AwaitSpace,
    /// The registry answers 429 until `heal`.
    RateLimit,
    Heal,
    SaveState,
    RestoreState,
    Rejoin(String),
    /// With `--drill` if `is_isolated`.
    Drill {
        is_isolated: bool,
    },
    Run(Command),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    KillDaemon,
    KillContainerd,
    KillAll,
    NoThreads,
    NoDescriptors,
    /// One background task of the daemon panics whenever it runs.
    Panic,
    Shutdown,
    Partition,
    Drain,
}

pub(crate) const FAULTS: [(&str, Fault); 9] = [
    ("kill-daemon", Fault::KillDaemon),
    ("kill-containerd", Fault::KillContainerd),
    ("kill-all", Fault::KillAll),
    ("no-threads", Fault::NoThreads),
    ("no-descriptors", Fault::NoDescriptors),
    ("panic", Fault::Panic),
    ("shutdown", Fault::Shutdown),
    ("partition", Fault::Partition),
    ("drain", Fault::Drain),
];

#[derive(Clone, Debug, Default)]
pub(crate) struct Command {
    /// The manager on which an admin runs it, or which a deployer calls first.
    pub(crate) manager: String,
    pub(crate) is_deployer: bool,
    /// A second client runs it at the same time.
    pub(crate) is_doubled: bool,
    /// The time until Ctrl-C.
    pub(crate) interrupt: Option<Duration>,
    /// Begins with `swarm` or `docker`.
    pub(crate) words: Vec<String>,
    /// `ok`, `failed` or `refused`, and a part of the output.
    pub(crate) expected: Option<(String, String)>,
}

impl Shape {
    pub(crate) fn nodes(self) -> Vec<String> {
        let managers = (1..=self.managers).map(|it| format!("m{it}"));
        managers.chain((1..=self.workers).map(|it| format!("w{it}"))).collect()
    }
}

impl Script {
    /// Panics at a bad line, and names it.
    pub(crate) fn parse(text: &str) -> Self {
        let mut lines =
            text.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'));
        let shape = lines.next().and_then(parse_shape);
        let shape = shape.expect("a script begins with `hosts managers=N workers=N mtu=N`");
        Self { shape, steps: lines.map(Step::parse).collect() }
    }

    /// The names of the images that the nodes need.
    pub(crate) fn images(&self) -> BTreeSet<&str> {
        let words = self.steps.iter().flat_map(|it| it.line.split([' ', '=']));
        let repositories = ["witness:", "postgres:", "derived:"];
        let named = words.filter(move |it| repositories.iter().any(|name| it.starts_with(name)));
        named.chain(["witness:1"]).collect()
    }
}

impl Step {
    pub(crate) fn parse(line: &str) -> Self {
        let words: Vec<_> = line.split_whitespace().collect();
        let action = match words[0].strip_suffix(':') {
            Some(stack) => {
                parse_stack_action(&words[1..]).map(|it| Action::Stack(stack.into(), it))
            }
            None => parse_cluster_action(&words).map(Action::Cluster),
        };
        Self { line: words.join(" "), action: action.unwrap_or_else(|| panic!("bad step: {line}")) }
    }

    /// For a step of a second project, the stack whose files it uses.
    pub(crate) fn stack(&self) -> Option<&str> {
        match &self.action {
            Action::Stack(name, _) => Some(folder_of(name)),
            Action::Cluster(_) => None,
        }
    }

    pub(crate) const fn command(&self) -> Option<&Command> {
        match &self.action {
            Action::Stack(_, StackAction::Run(it)) | Action::Cluster(ClusterAction::Run(it)) => {
                Some(it)
            }
            _ => None,
        }
    }
}

impl Command {
    /// The subcommand, such as `up` or `service update`.
    pub(crate) fn name(&self) -> String {
        let groups =
            ["config", "image", "network", "node", "secret", "service", "stack", "task", "volume"];
        self.words[1..=1 + usize::from(groups.contains(&&*self.words[1]))].join(" ")
    }

    /// The last word, which names the object of the command.
    pub(crate) fn object(&self) -> &str {
        self.words.last().unwrap()
    }

    pub(crate) fn has(&self, word: &str) -> bool {
        self.words.iter().any(|it| it == word)
    }

    /// The words that follow each use of an option.
    pub(crate) fn values(&self, option: &str) -> impl Iterator<Item = &str> {
        self.words.windows(2).filter(move |it| it[0] == option).map(|it| it[1].as_str())
    }

    /// The value that `--env-add` gives a variable. `prefix` is the name with `=`.
    pub(crate) fn added_variable(&self, prefix: &str) -> Option<&str> {
        self.values("--env-add").find_map(|it| it.strip_prefix(prefix))
    }

    /// What the options of `service update` make of a release.
    pub(crate) fn updated(&self, release: &Release) -> Release {
        Release {
            image: self.values("--image").next().map_or(release.image, image_number),
            value: self.added_variable("VALUE=").unwrap_or(&release.value).into(),
            mode: self.added_variable("MODE=").and_then(Mode::parse).unwrap_or(release.mode),
            ..release.clone()
        }
    }
}

fn setting<T: FromStr>(word: &str, key: &str) -> Option<T> {
    word.strip_prefix(key)?.parse().ok()
}

fn parse_shape(line: &str) -> Option<Shape> {
    let words = Vec::from_iter(line.split(' '));
    let (managers, workers, mtu, disk) = match words[..] {
        ["hosts", managers, workers, mtu] => (managers, workers, mtu, None),
        ["hosts", managers, workers, mtu, disk] => {
            (managers, workers, mtu, Some(setting(disk, "disk=")?))
        }
        _ => return None,
    };
    let managers = setting(managers, "managers=")?;
    let workers = setting(workers, "workers=")?;
    Some(Shape { managers, workers, mtu: setting(mtu, "mtu=")?, disk })
}

fn parse_stack_action(words: &[&str]) -> Option<StackAction> {
    Some(match *words {
        ["set", service, ref settings @ ..] => {
            let pairs = settings.iter().map(|it| {
                let (key, value) = it.split_once('=').filter(|it| Project::has_key(it.0))?;
                Some((key.into(), value.into()))
            });
            StackAction::Edit(Edit::Set(service.into(), pairs.collect::<Option<_>>()?))
        }
        ["rename", old, new] => StackAction::Edit(Edit::Rename(old.into(), new.into())),
        ["remove", service] => StackAction::Edit(Edit::Remove(service.into())),
        ["crash", service] => StackAction::Crash(service.into(), Mishap::Crash),
        ["drop-rows", service] => StackAction::Crash(service.into(), Mishap::DropRows),
        ["fill", service, mib, ref times @ ..] if times.len() <= 1 => StackAction::Fill {
            service: service.into(),
            mib: mib.parse().ok()?,
            times: times.first().unwrap_or(&"1").parse().ok()?,
        },
        ["free", service] => StackAction::Free(service.into()),
        ["mark"] => StackAction::Mark,
        ["await-standby", volume] => StackAction::AwaitStandby(volume.into()),
        ["expect-log", volume, place @ ("outside" | "inside")] => {
            StackAction::ExpectLog { volume: volume.into(), is_split: place == "outside" }
        }
        ["move-tag", service] => StackAction::MoveTag(service.into()),
        ["expire-login"] => StackAction::ExpireLogin,
        ["log-in"] => StackAction::LogIn,
        ["visit", port] => StackAction::Visit(port.parse().ok()?),
        ["await-alert"] => StackAction::AwaitAlert,
        _ => StackAction::Run(parse_command(words)?),
    })
}

fn parse_cluster_action(words: &[&str]) -> Option<ClusterAction> {
    Some(match (words, FAULTS.iter().find(|it| it.0 == words[0])) {
        (&[_, node], Some((_, fault))) => ClusterAction::Fault(*fault, node.into()),
        (&["power-off", node], _) => ClusterAction::PowerOff(node.into(), Vec::new()),
        (&["power-off", node, "=>", ref effects @ ..], _) => {
            let pairs =
                effects.iter().map(|it| it.split_once('=').map(|(a, b)| (a.into(), b.into())));
            ClusterAction::PowerOff(node.into(), pairs.collect::<Option<_>>()?)
        }
        (["await-alert"], _) => ClusterAction::AwaitAlert,
        (["await-space"], _) => ClusterAction::AwaitSpace,
        (["rate-limit"], _) => ClusterAction::RateLimit,
        (["heal"], _) => ClusterAction::Heal,
        (["save-state"], _) => ClusterAction::SaveState,
        (["restore-state"], _) => ClusterAction::RestoreState,
        (&["rejoin", node], _) => ClusterAction::Rejoin(node.into()),
        (["drill"], _) => ClusterAction::Drill { is_isolated: false },
        (["drill", "--drill"], _) => ClusterAction::Drill { is_isolated: true },
        _ => ClusterAction::Run(parse_command(words)?),
    })
}

fn parse_command(words: &[&str]) -> Option<Command> {
    let (options, rest) =
        words.split_at(words.iter().position(|it| ["swarm", "docker"].contains(it))?);
    let mut parts = rest.splitn(2, |it| *it == "=>");
    let words = parts.next()?.iter().map(ToString::to_string).collect();
    let mut command = Command { manager: "m1".into(), words, ..Command::default() };
    if let Some(expected) = parts.next() {
        let [result @ ("ok" | "failed" | "refused"), ref text @ ..] = *expected else {
            return None;
        };
        command.expected = Some((result.into(), text.join(" ")));
    }
    for option in options {
        match option.split_once('=').unwrap_or((option, "")) {
            ("deployer", "") => command.is_deployer = true,
            ("twice", "") => command.is_doubled = true,
            ("via", manager) => command.manager = manager.into(),
            ("interrupt", time) => {
                command.interrupt =
                    Some(Duration::from_millis(time.strip_suffix("ms")?.parse().ok()?));
            }
            _ => return None,
        }
    }
    Some(command)
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shape { managers, workers, mtu, disk } = self.shape;
        let disk = disk.map(|it| format!(" disk={it}")).unwrap_or_default();
        writeln!(f, "hosts managers={managers} workers={workers} mtu={mtu}{disk}")?;
        self.steps.iter().try_for_each(|it| writeln!(f, "{}", it.line))
    }
}
