//! Draws a script from a seed. The operator knows its own files, and nothing of the cluster.
//!
//! Each script uses a random subset of the [actions](crate::actions), so that rare ones meet (swarm
//! testing, Groce et al., ISSTA 2012).

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::actions::{
    CLUSTER_ACTIONS, CREATE_IDLE, DATA_ACTIONS, DEPLOYS, STACK_ACTIONS, UNDO_ACTIONS,
};
use crate::project::{MIGRATION, Project, STAGING, Service, image_number, is_folder, replicas};
use crate::releases::MISSPELLED_LABELS;
use crate::script::{Action, Script, Shape, StackAction, Step};

const STACKS: [&str; 6] = ["blog", "chat", "docs", "mail", "shop", "wiki"];
/// Steps of the cluster separate the rounds.
const ROUNDS: usize = 3;
const ACTIONS_PER_ROUND: usize = 3;
const NEWEST_IMAGE: u32 = 4;
/// Half of it holds all images, and the live data of all stacks with its copies.
const SMALL_DISK_MIB: u64 = 4000;
/// What an image declares. Each combination is another image that all nodes must load.
const DECLARATIONS: [&str; 6] = ["", "", "", "-mounted-port", "-scratch-ports", "-mounted-check"];

/// The owner of one stack, with her habits.
struct User {
    project: Project,
    actions: Vec<&'static str>,
    deploy: &'static str,
    is_deployer: bool,
    /// She draws from [`UNDO_ACTIONS`].
    goes_back: bool,
}

struct Operator {
    random: StdRng,
    script: Script,
}

pub(crate) fn draw(seed: u64) -> Script {
    let mut random = StdRng::seed_from_u64(seed);
    let (managers, workers) = *[(3, 0), (1, 2)].choose(&mut random).unwrap();
    let mtu = *[1500, 1500, 1420, 1280].choose(&mut random).unwrap();
    let shape = Shape { managers, workers, mtu, disk: None };
    let mut operator = Operator { random, script: Script { shape, steps: Vec::new() } };
    let mut users = STACKS.map(|name| operator.user(name));
    let possible =
        CLUSTER_ACTIONS.iter().filter(|it| managers == 1 || !it.contains("restore-state"));
    let mut actions: Vec<_> = possible.copied().collect();
    actions = actions.sample(&mut operator.random, ROUNDS).copied().collect();
    for action in actions {
        let node = shape.nodes().choose(&mut operator.random).unwrap().clone();
        for line in action.split("; ") {
            if let Some(count) = line.strip_prefix("WORK") {
                let count = if count.is_empty() { ACTIONS_PER_ROUND } else { 1 };
                users.iter_mut().for_each(|user| operator.work(user, count));
            } else if let Some(action) = line.strip_prefix("ALL: ") {
                users.iter_mut().for_each(|user| _ = operator.act(user, action));
            } else if line.contains("{each-node}") {
                shape.nodes().iter().for_each(|it| operator.push(&line.replace("{each-node}", it)));
            } else {
                // Without its only manager, a cluster would refuse all commands.
                let spare = if managers == 1 && node == "m1" { "w1" } else { &node };
                let line = line.replace("{node}", &node).replace("{spare-node}", spare);
                let line = operator.expand(&line, |_, _| None).unwrap();
                operator.push(&line);
            }
        }
    }
    if operator.script.steps.iter().any(|it| it.line == "await-space") {
        operator.script.shape.disk = Some(SMALL_DISK_MIB);
    }
    operator.script
}

impl Operator {
    fn push(&mut self, line: &str) {
        self.script.steps.push(Step::parse(line));
    }

    fn user(&mut self, name: &str) -> User {
        let mut actions: Vec<_> = STACK_ACTIONS.sample(&mut self.random, 7).copied().collect();
        actions.extend(DATA_ACTIONS.sample(&mut self.random, 2));
        let mut user = User {
            project: Project::new(name),
            actions,
            deploy: DEPLOYS.choose(&mut self.random).unwrap(),
            is_deployer: self.random.random_ratio(1, 4),
            goes_back: self.random.random_ratio(1, 3),
        };
        let policy = "restart={any|on-failure} mode={serve|exit-zero}";
        self.act(
            &mut user,
            &format!("set db image=witness:1{{|-mounted}} mount=data volume={{|fixed}} {policy}"),
        );
        self.act(
            &mut user,
            &format!("set web port={{port}} replicas={{1|2}} check={{|10s}} {policy}"),
        );
        if user.goes_back {
            user.actions = UNDO_ACTIONS.into();
            user.deploy = DEPLOYS[..4].choose(&mut self.random).unwrap();
            self.act(&mut user, "set db history=true log={|true|true}; {deploy}");
            return user;
        }
        for start in [
            "set db history=true log={|true}",
            "{on-host}set db mount=./files",
            "{on-host}set web build={copy|bind}",
            "set {service} registry={public|private}",
        ] {
            if self.random.random_ratio(1, 3) {
                self.act(&mut user, start);
            }
        }
        self.act(&mut user, "{deploy}");
        user
    }

    fn work(&mut self, user: &mut User, count: usize) {
        let drawn: Vec<_> =
            (0..50).map(|_| *user.actions.choose(&mut self.random).unwrap()).collect();
        drawn.into_iter().filter_map(|action| self.act(user, action)).take(count).for_each(drop);
    }

    /// Adds the steps of an action. `None` if the stack lacks what the action needs.
    fn act(&mut self, user: &mut User, action: &str) -> Option<()> {
        let mut drawn = BTreeMap::new();
        let text = self.expand(action, |operator, name| {
            drawn.entry(name.to_owned()).or_insert_with(|| operator.variable(user, name)).clone()
        })?;
        let before = user.project.clone();
        for line in text.split("; ") {
            if line == "UNDO" {
                self.undo(user, &before);
            } else {
                self.step(user, line);
            }
        }
        // Otherwise, each later deploy of these files would be refused.
        for (name, service) in user.project.services.clone() {
            let store = user.project.release(&name).store;
            if replicas(&service) > 1 && !store.is_empty() && !user.project.shares(&store) {
                self.step(user, &format!("set {name} replicas=1"));
            }
        }
        Some(())
    }

    fn step(&mut self, user: &mut User, line: &str) {
        let mut stack = user.project.name.clone();
        let mut line = line.to_owned();
        if user.project.services.values().any(|it| it["registry"] == "private") {
            for deploy in ["swarm up", "stack deploy"] {
                line = line.replace(deploy, &format!("{deploy} --with-registry-auth"));
            }
        }
        if let Some(command) = line.strip_prefix("STAGING ") {
            stack += STAGING;
            // A deployer has no rights on the second project.
            let manager = self.random.random_range(1..=self.script.shape.managers);
            line = format!("via=m{manager} {}", command.replace("swarm up", "swarm up -p STACK"));
        } else if line.contains("swarm ") || line.contains("docker ") {
            line = self.options(user) + &line;
        }
        let step = Step::parse(&format!("{stack}: {}", line.replace("STACK", &stack)));
        if let Action::Stack(_, StackAction::Edit(edit)) = &step.action {
            user.project.edit(edit);
        }
        self.script.steps.push(step);
    }

    /// Gives each service the settings that it had `before`.
    fn undo(&mut self, user: &mut User, before: &Project) {
        for (name, service) in &before.services {
            let current = &user.project.services[name];
            let changed = service.iter().filter(|(key, value)| current[*key] != **value);
            let settings: Vec<_> = changed.map(|(key, value)| format!("{key}={value}")).collect();
            if !settings.is_empty() {
                self.step(user, &format!("set {name} {}", settings.join(" ")));
            }
        }
    }

    /// Who runs a command, where, and how.
    fn options(&mut self, user: &User) -> String {
        let manager = self.random.random_range(1..=self.script.shape.managers);
        let role =
            if user.is_deployer && self.random.random_ratio(3, 4) { "deployer " } else { "" };
        let mishap = match self.random.random_range(0..16) {
            0 => "twice ".into(),
            1 => format!("interrupt={}ms ", self.random.random_range(100..4000)),
            _ => String::new(),
        };
        format!("{role}via=m{manager} {mishap}").replace("via=m1 ", "")
    }

    /// Replaces each `{a|b}` by one of its parts, and each `{name}` by its variable.
    fn expand(
        &mut self,
        template: &str,
        mut variable: impl FnMut(&mut Self, &str) -> Option<String>,
    ) -> Option<String> {
        let mut text = String::new();
        let mut rest = template;
        while let Some((before, after)) = rest.split_once('{') {
            let (inside, after) = after.split_once('}').unwrap();
            text += before;
            match inside.split('|').collect::<Vec<_>>()[..] {
                [name] => text += &variable(self, name)?,
                ref parts => text += parts.choose(&mut self.random)?,
            }
            rest = after;
        }
        Some(text + rest)
    }

    fn variable(&mut self, user: &User, name: &str) -> Option<String> {
        let services = &user.project.services;
        let serial = self.script.steps.len();
        let has_volume = |it: &Service| !it["mount"].is_empty() && !is_folder(&it["mount"]);
        let has_build = services.values().any(|it| !it["build"].is_empty());
        let mut service = |is_wanted: &dyn Fn(&Service) -> bool| {
            let names = services.iter().filter(|it| it.0 != MIGRATION && is_wanted(it.1));
            names.map(|it| it.0.clone()).collect::<Vec<_>>().choose(&mut self.random).cloned()
        };
        let newest = services.values().map(|it| image_number(&it["image"])).max().unwrap_or(1);
        Some(match name {
            "service" => service(&|_| true)?,
            "with-data" => service(&|it| !it["mount"].is_empty())?,
            "in-folder" => service(&|it| is_folder(&it["mount"]))?,
            "built" => service(&|it| !it["build"].is_empty())?,
            "removable" => service(&|_| services.len() > 2)?,
            "volume" => user.project.release(&service(&has_volume)?).store,
            "any-mount" => {
                let mut mounts =
                    vec!["data".to_owned(), "dtaa".to_owned(), format!("disk{serial}")];
                mounts.extend(self.variable(user, "on-host").map(|_| "./files".to_owned()));
                mounts.choose(&mut self.random)?.clone()
            }
            "bare-image" => format!("witness:{}", NEWEST_IMAGE.min(newest + 1)),
            "image" => {
                self.variable(user, "bare-image")? + DECLARATIONS.choose(&mut self.random)?
            }
            "create-idle" => CREATE_IDLE.into(),
            "create-members" => crate::members::CREATE.into(),
            "goes-back" => user.goes_back.then(String::new)?,
            "restore" => "swarm stack restore --yes --format json --timeout 40s".into(),
            "undo" => self.variable(user, "restore")? + " --snapshot UNDO-ID STACK",
            "rollback-data" => {
                "swarm stack rollback --data --yes --format json --progress-deadline 20s STACK"
                    .into()
            }
            "n" => serial.to_string(),
            "port" => (8000 + serial).to_string(),
            "misspelled" => (*MISSPELLED_LABELS.choose(&mut self.random)?).into(),
            "other-stack" => (*STACKS.iter().find(|it| **it != user.project.name)?).into(),
            "deploy" if has_build => format!("{} --build", user.deploy),
            "deploy" | "deploy-without-build" => user.deploy.into(),
            "any-deploy" => (*DEPLOYS.choose(&mut self.random)?).into(),
            "pulled" => service(&|it| !it["registry"].is_empty() && it["build"].is_empty())?,
            "on-host" => {
                (user.deploy.starts_with("swarm up") && !user.is_deployer).then(String::new)?
            }
            "by-up" => user.deploy.starts_with("swarm up").then(String::new)?,
            "by-swarm" => user.deploy.starts_with("swarm").then(String::new)?,
            _ => panic!("unknown variable {name}"),
        })
    }
}

#[test]
fn a_seed_gives_one_script_that_parses_again() {
    for seed in 0..20 {
        let text = draw(seed).to_string();
        println!("# seed {seed}\n{text}");

        assert_eq!(draw(seed).to_string(), text);
        assert_eq!(Script::parse(&text).to_string(), text);
    }
}
