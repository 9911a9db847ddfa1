//! Clients in Python: docker-py, and Ansible's modules, from PyPI.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use docker_test::Docker;
use node_test::{Node, Ran};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/docker");
const SCRIPTKIT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tools/scriptkit");

/// Programs of a Python that has these packages, made once below the target folder.
pub(crate) fn programs(packages: &[&str]) -> PathBuf {
    let venv = Path::new(env!("CARGO_TARGET_TMPDIR")).join(packages.join("-"));
    let programs = venv.join("bin");
    let made = venv.join("made");
    if !made.exists() {
        // A pip of its own would take longer to install than the packages.
        let mut install = Command::new("python3");
        install.args(["-m", "pip", "--python"]).arg(programs.join("python"));
        install.args(["install", "--quiet", "--no-compile", "--disable-pip-version-check"]);
        must_run(Command::new("python3").args(["-m", "venv", "--without-pip"]).arg(&venv));
        must_run(install.args(packages));
        fs::write(&made, "").unwrap();
    }
    programs
}

/// Runs a step of an installation.
pub(crate) fn must_run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|why| panic!("{command:?}: {why}"));
    let _ = Ran::new(format!("{command:?}"), &output).ok();
}

#[test]
#[ignore = "needs root"]
fn scripts_and_playbooks_drive_a_swarm() {
    let programs = programs(&["docker", "ansible"]);
    let node = Node::ready();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));

    docker_py(&programs, &docker);
    // The second run finds everything as the first one left it.
    let changes = [playbook(&programs, &docker), playbook(&programs, &docker)];
    assert!(changes[0] > 0 && changes[1] == 0, "{changes:?}");
}

fn docker_py(programs: &Path, docker: &Docker) {
    let script = format!("{FILES}/swarm.py");
    let output = Command::new(programs.join("python"))
        .env("PYTHONPATH", SCRIPTKIT)
        .args(["-B", &script, &docker.host()])
        .output();
    assert_eq!(Ran::new(script, &output.unwrap()).ok(), "ok");
}

/// How many tasks of the playbook changed something.
fn playbook(programs: &Path, docker: &Docker) -> u32 {
    let api = format!("api={}", docker.host());
    let playbook = format!("{FILES}/swarm.yml");
    let mut command = Command::new(programs.join("ansible-playbook"));
    command.args(["--inventory", "localhost,", "--extra-vars", &api, &playbook]);
    let ran = Ran::new("ansible-playbook".to_owned(), &command.output().unwrap());
    let summary = ran.ok().split("changed=").nth(1).and_then(|rest| rest.split(' ').next());
    summary.and_then(|count| count.parse().ok()).unwrap_or_else(|| panic!("no summary: {ran}"))
}
