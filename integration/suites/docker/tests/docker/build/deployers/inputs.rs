//! The same builds on the node and with the deployer's own buildx.

use std::os::unix::fs::symlink;

use docker_test::{Docker, Dockerd, Release, Storage};
use mkimage::Format;

use super::super::{SLEEPER, assert_fails_with, write};
use super::{Deployer, manager};

/// Without these capabilities, root cannot read a file with mode 0.
const UP: &str = "setpriv --bounding-set -dac_override,-dac_read_search swarm up --build";
/// The project is in a folder of the context, which is her home.
const OUTSIDE: &str = "\
context: .., dockerfile: outside.Dockerfile, secrets: [npmrc], ssh: [default, 'deploy=~/keys/deploy'], \
additional_contexts: {tools: ../tools}";
/// With a wildcard, buildx would search `pgdata`, and fail.
const STEPS: &str = "\
FROM busybox:test
COPY --from=tools / /
COPY current/ café docs keys/agent.pub keys/deploy.pub /app/
RUN --mount=type=ssh ssh-add -T /app/agent.pub && ! ssh-add -T /app/deploy.pub && ! ssh-add -D
RUN --mount=type=ssh,id=deploy ssh-add -T /app/deploy.pub
RUN --mount=type=ssh,id=other --mount=type=secret,id=other ! ssh-add -l && test ! -e /run/secrets/other
RUN --mount=type=secret,id=npmrc cd /app && echo $(ls; cat code /run/secrets/npmrc; stat -c '%a %u' code) >/out
";
const PREPARE: &str = "\
cd; mkdir docs keys tools pgdata; touch pgdata/table café docs/a.txt docs/ignored; chmod 0 pgdata
truncate -s 300M unused; ln -s v2 current; echo docs/ignored >.dockerignore; echo token >.npmrc
for key in agent deploy; do ssh-keygen -q -t ed25519 -N '' -f keys/$key; done
{ echo /usr/bin/ssh-add; ldd /usr/bin/ssh-add; } | grep -o '/[^ ]*' | xargs cp --parents -Lt tools";

/// Runs the case for a deployer who builds on the node, and for one who builds with her own Docker.
fn on_both_paths(case: fn(&Deployer<'_>)) {
    let rig = manager();
    case(&Deployer::new(&rig, "shop", &["--build"]));

    let local = Deployer::new(&rig, "blog", &[]);
    let dockerd = Dockerd::start(Release::Stable, Storage::Memory);
    let base = rig.node.archive(Format::DockerArchive);
    let _ = Docker::at(&dockerd.socket()).run(&["load", "-i", &base]).ok();
    symlink(dockerd.socket(), local.home.path().join("docker.sock")).unwrap();
    case(&local);
}

#[test]
#[ignore = "needs root"]
fn build_gets_the_folders_secrets_and_agents_that_the_file_names() {
    on_both_paths(|it| {
        let home = it.home.path();
        let _ = it.shell(PREPARE).ok();
        write(&home.join("outside.Dockerfile"), STEPS);
        let secrets = "secrets: {npmrc: {file: ~/.npmrc}, other: {file: ~/.npmrc}}";
        let services = format!("services: {{app: {{build: {{{OUTSIDE}}}, {SLEEPER}}}}}");
        write(&it.path("compose.yaml"), &format!("{services}\n{secrets}"));
        let script = format!(
            "eval $(ssh-agent -s) >&2; trap 'kill $SSH_AGENT_PID' EXIT; ssh-add -q ~/keys/agent
             chmod 750 ~/v2/code; chown 0:5 ~/v2/code; {UP} >&2; swarm exec {}_app cat /out",
            it.stack
        );
        let tasks = || it.shell(&format!("swarm service ps -q {}_app", it.stack)).ok().to_owned();

        for word in ["first", "second"] {
            write(&home.join("v2/code"), &format!("{word}\n"));

            let expected = format!("a.txt agent.pub café code deploy.pub {word} token 750 0");
            assert_eq!(it.shell(&script).ok(), expected);
        }
        let before = tasks();
        let _ = it.shell(&script).ok();
        assert_eq!(tasks(), before, "an unchanged source restarts nothing");

        assert_fails_with(&it.shell(UP), "SSH_AUTH_SOCK");
        write(&home.join("outside.Dockerfile"), "FROM busybox:test\nCOPY pgdata /");
        let ran = it.shell(&script);
        assert_fails_with(&ran, "pgdata");
        assert_fails_with(&ran, "ermission denied");
    });
}
