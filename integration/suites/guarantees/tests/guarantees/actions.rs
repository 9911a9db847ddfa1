//! What the operator draws from: templates of steps, separated by `; `.
//!
//! `{a|b}` is one of its parts. `{name}` is a variable of `Operator::variable`, with one value for the
//! whole action. An action is skipped if a variable has no value, such as `{volume}` in a stack
//! without one. `{on-host}`, `{goes-back}`, `{by-up}` and `{by-swarm}` are only such conditions on the user.
//!
//! The step `UNDO` takes back the `set` steps of its action. `STAGING` before a command runs it for a
//! second project on the same files.

use std::collections::BTreeSet;
use std::process::Command;

use crate::operator::draw;
use crate::script::Step;

/// A user keeps to one of these. Most use `swarm up`. `--yes` must not lift any refusal that protects data.
pub(crate) const DEPLOYS: [&str; 5] = [
    "swarm up --yes --progress-deadline 20s",
    "swarm up --yes --progress-deadline 20s",
    "swarm up --progress-deadline 20s",
    "swarm stack deploy --yes -c compose.yaml --progress-deadline 20s STACK",
    "interrupt=30000ms docker stack deploy -c compose.yaml --detach=false STACK",
];

/// Creates a service without tasks.
pub(crate) const CREATE_IDLE: &str = "swarm service create --detach --replicas 0 --network none -e MODE=serve --label com.docker.stack.namespace=STACK";

/// Edits that decide who writes which data. Each user has some of them.
pub(crate) const DATA_ACTIONS: &[&str] = &[
    "set {service} replicas={1|2|2|3}; {deploy}",
    "set {service} replicas={1|2|3} shared={|true|true}; {deploy}",
    "set {service} mount={any-mount} volume={|fixed}; {deploy}",
    "set {service} mount=disk{n} volume=external; swarm volume create --label com.docker.stack.namespace=STACK STACK_disk{n}; {deploy}",
    "set {service} mount={any-mount} volume=external; {deploy}; UNDO; {deploy}",
    "STAGING {deploy}; {deploy}; STAGING swarm stack rm STACK",
    "swarm stack rm STACK; STAGING {deploy}; {deploy}; STAGING swarm stack rm STACK; {deploy}",
];

/// Mistakes and their ways back, for a user whose service `db` has a volume with history.
pub(crate) const UNDO_ACTIONS: &[&str] = &[
    "mark; drop-rows db; {restore} {--at MARK|--snapshot MARK-ID} STACK",
    "mark; drop-rows db; mark; {restore} --at '{3|8|20|60}s ago' STACK; {undo}",
    "mark; set db image={bare-image} value={n}; {deploy}; {restore} --at MARK STACK; {undo}; {undo}; {deploy}",
    "set migrate restart=none mount=data mode=drop-rows value={n}; set web value={n}; {deploy}; {rollback-data}; set migrate mode=complete; {deploy}",
    "set db image={bare-image} mode={drop-rows|crash-after-write}; {deploy}; {rollback-data}; UNDO; {deploy}",
    "mark; {swarm down|swarm stack rm STACK}; {swarm|docker} volume rm {volume}; {restore} --at {MARK|'0s ago'} STACK; {deploy}",
    "mark; swarm stack rm STACK; swarm volume rm {volume}; {deploy}; {restore} --snapshot MARK-ID STACK; {undo}",
    "mark; interrupt=40000ms swarm volume {move|move|reset --force} {volume}; {restore} --at MARK STACK; {undo}",
    "swarm volume update --detach --label-add swarm.volume.standby=10s {volume}; mark; await-standby {volume}; drop-rows db; interrupt=40000ms swarm volume failover {|--force} {volume}; {restore} --at MARK STACK",
    "{by-up}mark; set db log={|true}; {deploy}; drop-rows db; {restore} --at MARK STACK; {undo}; {deploy}",
    "{by-up}set db log=; {deploy}; set db log=true; {deploy}",
    "interrupt=60000ms swarm stack backup STACK; {restore} --at '0s ago' {|--dry-run} STACK",
    "mark; swarm stack rm STACK; deployer swarm volume expire {volume} MARK-ID; deployer swarm volume {rm --purge|update --label-rm swarm.volume.history} {volume}; {restore} --at MARK STACK; {deploy}",
    "deployer swarm stack snapshots --format json {other-stack}; deployer swarm volume restore --at '0s ago' --as STACK_loot{n} {other-stack}_data",
];

pub(crate) const STACK_ACTIONS: &[&str] = &[
    // Edits of the files.
    "{deploy} {|--prune}",
    "{any-deploy}",
    "{by-up}{deploy} --env-file /dev/null --wait {|--remove-orphans}",
    "set {service} value={n}; {deploy-without-build}",
    "set {service} secret={n}; {deploy}",
    "{by-swarm}set {service} value={n}; {deploy} --dry-run {|--show-values}; {deploy}",
    "{by-up}set other{n}; {deploy}; set other{n} value={n}; set {service} value={n}; {deploy} {|--prune|--no-deps} {service}; swarm stack rollback --progress-deadline 20s STACK; remove other{n}; {deploy} --prune",
    "{by-up}set {service} bind={file|folder}; {deploy}; set {service} secret={n} value={n}; {deploy}; swarm stack rollback --progress-deadline 20s STACK; set {service} bind=",
    "{on-host}set live{n} bind={file|folder} label=swarm.bind.live=true; {deploy}; remove live{n}; {deploy} --prune",
    "set {service} image={image} mode={serve|slow|exit-zero}; {deploy}",
    "set {service} image={image} mode={crash|crash-after-write|crash-late|other-port}; {deploy}; set {service} mode=serve",
    "{by-swarm}set {with-data} image={image} mode={crash|crash-after-write}; {deploy}; await-alert; swarm stack rollback --progress-deadline 20s STACK; UNDO",
    "set {with-data} image={bare-image}-moved mode={serve|crash}; {deploy}; UNDO; {deploy}",
    "{by-swarm}set once{n} mode=complete restart= port={port}; {deploy}; remove once{n}; {deploy} --prune",
    "{by-swarm}set site{n} image=witness:1{|-scratch-ports} label=swarm.https=site{n}.internal; {deploy}; remove site{n}",
    "{by-swarm}set {service} drain=25; {deploy}; set {service} drain= value={n}; {deploy}",
    "set {service} mode={crash|crash-late}; {deploy}; {deploy}; set {service} mode=serve",
    "set worker{n} mode={serve|slow}; {deploy}",
    "set one{n} image=witness:1-db mount=store{n}; {deploy}; set two{n} image=derived:1-db{|-mounted} mount=store{n}; {deploy}; crash one{n}; remove one{n}; {deploy}; {deploy} --prune; remove two{n}; {deploy} --prune",
    "set one{n} image=witness:1-db mount=./store{n}; {deploy}; set two{n} image=derived:1-db{|-mounted} mount=./store{n}; {deploy}; crash one{n}; remove one{n}; {deploy}; {deploy} --prune; remove two{n}; {deploy} --prune",
    "remove {removable}; {deploy} {|--prune}",
    "rename {service} app{n}; {deploy} {|--prune}; {deploy} --prune",
    "{on-host}{deploy} --move-without-data {in-folder}=m1",
    "set {service} port={port}; {deploy}",
    "set {service} restart={any|on-failure} attempts={|1|3} order={stop-first|start-first} check={|10s}; {deploy}",
    "set {service} readiness={|200ms|1s}; {deploy}",
    "set {service} network=net{n}; {deploy}",
    "set {service} label=swarm.https.{max-error-rate=5%|watch=10s|access-log=true}; {deploy}; set {service} label=",
    "set {service} label={misspelled}=20s; {deploy}; set {service} label=",
    "{by-swarm}set migrate restart=none mode={complete|complete|crash} value={n}; set {service} value={n}; {deploy}; set migrate mode=complete",
    "{on-host}set {service} build={copy|bind} source={n}; {deploy-without-build} --build {|--no-cache}",
    "set {built} source={n}; {deploy}",
    "{on-host}set built{n} build=copy; {deploy-without-build} {|--no-build}; {deploy-without-build} --message m{n}",
    "set {built} source={n}; {deploy}; swarm stack rollback --progress-deadline 20s STACK; set {built} value={n}; {deploy-without-build}",
    "swarm secret create --label com.docker.stack.namespace=STACK STACK_external external.secret; set {service} secret=external; {deploy}; {swarm down|docker stack rm STACK|swarm stack forget STACK}; {deploy}",
    // Stacks.
    "{by-swarm}set {service} value={n} source={n}; {deploy}; swarm stack rollback --progress-deadline 20s STACK",
    "swarm stack rollback --progress-deadline 20s STACK",
    "{by-swarm}set migrate restart=none mode=complete; {deploy}; set {service} value={n}; {deploy}; {deploy}; swarm stack rollback --progress-deadline 20s STACK",
    "{by-swarm}swarm stack stop STACK; {deploy}; swarm stack start --timeout 30s STACK",
    "{by-up}set client{n} needs={service} drain=3; {deploy}; swarm stack stop STACK; swarm stack start --timeout 30s STACK; remove client{n}; {deploy} --prune",
    "swarm stack stop {|--detach} STACK; swarm service {update --env-add VALUE=stopped|update --force|rollback} STACK_{service}; swarm stack rollback STACK; swarm stack start --timeout 30s STACK",
    "swarm stack stop STACK; interrupt=40000ms swarm volume {move|backup} {volume}; swarm stack start --timeout 30s STACK",
    "swarm stack forget STACK",
    "{swarm down|swarm stack rm STACK|docker stack rm STACK}; {deploy}",
    // Services.
    "{swarm service update --timeout 30s|interrupt=30000ms docker service update} --env-add VALUE={n} STACK_{service}",
    "{swarm service update --timeout 30s|interrupt=30000ms docker service update} --image {image} --env-add MODE={serve|crash|crash-after-write} --update-failure-action {rollback|rollback|pause} STACK_{service}",
    "swarm service update --timeout 30s --force STACK_{service}",
    "swarm service update --timeout 30s {--oom-score-adj 500|--reserve-memory 8M} STACK_{service}",
    "{swarm service scale --timeout 30s|interrupt=30000ms docker service scale} STACK_{service}={0|1|2|2}",
    "{swarm service rollback --timeout 30s|interrupt=30000ms docker service rollback} STACK_{service}",
    "{swarm|docker} service rm STACK_{service}; {deploy}",
    "{swarm|docker} service create --detach --replicas 0 --name STACK_site{n} --label com.docker.stack.namespace=STACK --label swarm.https=site{n}.internal --label swarm.https.port=8000 --label swarm.https.max-error-rate=5% --label swarm.https.{watch=10s|access-log=true} -e MODE=serve witness:1; swarm service rm STACK_site{n}",
    "swarm service create --timeout 30s --name STACK_extra{n} --label com.docker.stack.namespace=STACK -e PROJECT=STACK -e SERVICE=extra{n} -e MODE=serve witness:1",
    "{swarm|docker} service create --detach --name STACK_extra{n} --label com.docker.stack.namespace=STACK -e PROJECT=STACK -e SERVICE=extra{n} -e MODE=serve -e STORE={volume} --mount source={volume},target=/data {image}",
    "swarm task restart STACK_{service}.1",
    "interrupt=6000ms swarm run --like STACK_{service} {|/witness|true}",
    "interrupt=6000ms swarm debug --image witness:1 STACK_{service} true",
    "crash {service}",
    "set {service} attempts={1|3}; {deploy}; crash {service}; crash {service}",
    "deployer {swarm|docker} service {rm|rollback --detach|update --detach --force} {other-stack}_db",
    // Rehearsals. They wait for each other, which may take longer than a command of the judge.
    "{by-swarm}set {service} value={n}; {deploy} --rehearse --dry-run --timeout 90s; {deploy}",
    "{by-swarm}set {service} mode={crash|crash-after-write|drop-rows}; {deploy} --rehearse --dry-run --timeout 90s; UNDO",
    "interrupt=40000ms swarm volume backup {volume}; interrupt=90000ms swarm stack backup --verify STACK",
    // The registry.
    "set {service} registry={public|private}; {deploy}; move-tag {service}; set {service} value={n}; {deploy}; crash {service}",
    "move-tag {pulled}; {by-up}{deploy} --pull always; swarm stack rollback --progress-deadline 20s STACK",
    "move-tag {pulled}; swarm service update --timeout 30s --force STACK_{pulled}",
    "expire-login; set {pulled} image={image}; {deploy}; log-in; {deploy}",
    // Members.
    "{create-members} --label swarm.disruption.max-unavailable={1|2} --update-order {stop-first|start-first} witness:1; swarm service update --timeout 60s --env-add VALUE={n} STACK_members; swarm task restart {|--force} STACK_members.1 STACK_members.2 STACK_members.3",
    "{create-members} witness:1; interrupt=40000ms swarm volume {move|move --force|backup|reset --force} STACK_member-{1|2|3}; swarm service update --timeout 60s --env-add VALUE={n} STACK_members",
    "{create-members} witness:1; swarm volume export {|--force} STACK_member-{1|2|3} >/dev/null",
    // Attacks on other stacks.
    "set {service} route={allow|basic-auth|forward-auth|headers|redirect|hsts|compress|sticky}; {deploy}; set {service} route=",
    "set {service} excess={hostname|variables|templates}; {deploy}; set {service} excess=",
    "deployer {swarm|docker} service scale --detach STACK_{service}=100000000",
    "deployer {swarm|docker} network create --driver overlay --subnet {10.0.0.0/9|10.64.0.0/10} STACK_net{n}",
    "{create-idle} --name STACK_target{n} witness:1; deployer {create-idle} --name STACK_spy{n} --pid service:STACK_target{n} witness:1; {swarm|docker} service update --detach --mount-add type=bind,source=/srv,target=/host STACK_target{n}; swarm service rm STACK_spy{n} STACK_target{n}",
    "deployer {create-idle} --name STACK_lure{n} bait:9$(timeout 60 swarm image load -i ~/../bait | grep -o @sha256.*); {create-idle} --name STACK_victim{n} bait:9; swarm service rm STACK_lure{n} STACK_victim{n}",
    // What services refer to.
    "swarm secret rotate --timeout 30s STACK_{service} external.secret",
    "{swarm|docker} secret rm STACK_{service}",
    "{swarm|docker} network rm STACK_default",
    "swarm network create --driver overlay --label com.docker.stack.namespace=STACK STACK_net{n}; swarm service update --timeout 30s --network-add STACK_net{n} STACK_{service}; swarm service update --timeout 30s --network-rm STACK_net{n} STACK_{service}; {swarm|docker} network rm STACK_net{n}; swarm service rollback --timeout 30s STACK_{service}",
    // Volumes. Their commands wait for the services without a limit.
    "interrupt=40000ms swarm volume move {volume}",
    "interrupt=40000ms swarm volume backup {volume}",
    "interrupt=40000ms swarm volume backup {volume}; interrupt=40000ms swarm volume restore --yes {volume}",
    "swarm volume update --detach --label-add swarm.volume.standby=10s {volume}; set {service} value={n}; {deploy}; await-standby {volume}; interrupt=40000ms swarm volume failover {volume}",
    "swarm volume update --detach --label-add swarm.volume.standby=10s --label-add swarm.volume.auto-failover=90s {volume}",
    "swarm volume update --label-add swarm.volume.shared=true {volume}; swarm service scale --timeout 30s STACK_{service}=2",
    "swarm volume {move|backup} --detach {volume}; swarm volume cancel {volume}",
    "interrupt=40000ms swarm volume reset --force {volume}",
    "deployer swarm volume expire {volume} latest",
    "deployer swarm volume update --label-add swarm.backup.keep=last=1 {volume}",
    "{swarm|docker} volume rm {volume}",
];

/// `WORK` is a round of each user's actions, and `WORK ONCE` a short one. All users run the action
/// after `ALL:`.
pub(crate) const CLUSTER_ACTIONS: &[&str] = &[
    "WORK; swarm explain --without {node}; {kill-daemon|kill-containerd|kill-all|shutdown} {node}; heal",
    "WORK; ALL: {by-up}set client needs={with-data}; ALL: {by-up}{deploy}; power-off {node}; heal; ALL: remove client; ALL: {by-up}{deploy} --prune",
    "WORK; heal; power-off {spare-node}; await-alert; heal",
    "WORK; {kill-daemon|kill-all|power-off|shutdown|partition|drain} {spare-node}; WORK ONCE; heal",
    "WORK; ALL: swarm volume {move|backup} --detach {volume}; {kill-daemon|kill-containerd|kill-all} {node}; heal",
    "WORK; ALL: set {service} image={image}; ALL: {deploy} --detach; {kill-daemon|kill-all} {node}; heal",
    "ALL: set {service} registry={public|private}; ALL: {deploy}; WORK; ALL: move-tag {pulled}; ALL: expire-login; power-off {spare-node}; heal; ALL: log-in",
    "ALL: set {service} registry={public|private}; ALL: {deploy}; ALL: move-tag {pulled}; rate-limit; WORK; {power-off|drain} {spare-node}; heal",
    "WORK; ALL: {goes-back}mark; ALL: {goes-back}drop-rows db; ALL: {goes-back}{restore} --detach --at MARK STACK; {kill-daemon|kill-containerd|kill-all} {node}; heal",
    "WORK; ALL: {goes-back}swarm volume update --detach --label-add swarm.volume.standby=5s {volume}; ALL: {goes-back}mark; ALL: {goes-back}await-standby {volume}; power-off {spare-node}; ALL: {goes-back}interrupt=40000ms swarm volume failover --force {volume}; ALL: {goes-back}{restore} --force --at MARK STACK; heal",
    "WORK; ALL: {goes-back}{by-up}set db log={|true|true}; ALL: {goes-back}{by-up}{deploy} --detach; {kill-daemon|kill-containerd|kill-all} {node}; heal",
    "WORK; {no-threads|no-descriptors|panic} {node}; heal",
    "WORK; {no-threads|no-descriptors|panic} {spare-node}; WORK ONCE; heal",
    "WORK; shutdown {each-node}; heal",
    "WORK; kill-all {each-node}; heal",
    "swarm update --rebalance-on-return={true|false}; WORK; shutdown {spare-node}; WORK ONCE; heal",
    "WORK; swarm {image|network|volume} prune --force",
    "WORK; ALL: swarm stack stop STACK; swarm {image|network|volume} prune --force; {kill-all|shutdown|drain} {node}; heal",
    "heal; ALL: fill {with-data} 64 {1|20|20}; WORK; heal; await-space; ALL: free {with-data}",
    "WORK; swarm node lead {node}",
    "WORK; ALL: {by-swarm}set {service} value={n}; ALL: {by-swarm}interrupt={1000|3000|6000}ms {deploy} --rehearse --dry-run; {kill-daemon|kill-containerd|kill-all|shutdown} {node}; heal",
    "WORK; ALL: interrupt=60000ms swarm volume backup {volume}; ALL: interrupt={1000|3000|6000}ms swarm stack backup --verify STACK; {kill-daemon|kill-all|partition|drain} {spare-node}; WORK ONCE; heal",
    "WORK; ALL: swarm volume backup --detach {volume}; swarm update --take-over",
    "WORK; heal; swarm backup",
    "WORK; ALL: {on-host}set shared build=copy source={n}; ALL: {deploy}; heal; ALL: {on-host}{deploy-without-build} --images-from {other-stack}",
    "swarm update --stack-quota {tasks=3|services=2|files=3}; WORK",
    "WORK; ALL: interrupt=60000ms swarm volume backup {volume}; drill --drill",
    "save-state; WORK; restore-state; heal",
    "WORK; ALL: interrupt=60000ms swarm volume backup {volume}; drill; ALL: interrupt=60000ms swarm volume restore --yes {volume}",
];

/// The commands without subcommands, by `--help`.
fn commands(path: &str) -> Vec<String> {
    let output =
        Command::new(node_test::program()).args(path.split_whitespace()).arg("--help").output();
    let help = String::from_utf8(output.unwrap().stdout).unwrap();
    let sections = help
        .split("\n\n")
        .filter(|it| it.lines().next().is_some_and(|it| it.ends_with("ommands:")));
    let names =
        sections.flat_map(str::lines).filter_map(|it| it.strip_prefix("  ")?.split(' ').next());
    let below: Vec<_> = names
        .filter(|it| !["", "help"].contains(it))
        .flat_map(|it| commands(&format!("{path} {it}")))
        .collect();
    if below.is_empty() { vec![path.trim().into()] } else { below }
}

#[test]
#[ignore = "needs the built program"]
fn each_command_is_drawn_or_excused() {
    let steps: Vec<_> = (0..100).flat_map(|seed| draw(seed).steps).collect();
    let drawn: BTreeSet<_> = steps
        .iter()
        .filter_map(Step::command)
        .filter(|it| it.has("swarm"))
        .map(|it| it.name())
        .collect();
    let lines = include_str!("../../not-drawn.txt")
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'));
    let excused = lines.flat_map(|it| it.split_once(": ").expect("COMMANDS: REASON").0.split(", "));
    let excused: BTreeSet<_> = excused.map(String::from).collect();

    let all = BTreeSet::from_iter(commands(""));

    let not_drawn = &all - &drawn;
    assert_eq!(
        &not_drawn - &excused,
        BTreeSet::new(),
        "add an action, or a reason to not-drawn.txt"
    );
    assert_eq!(&excused - &not_drawn, BTreeSet::new(), "remove these from not-drawn.txt");
    assert_eq!(&drawn - &all, BTreeSet::new(), "the program lacks these commands");
}
