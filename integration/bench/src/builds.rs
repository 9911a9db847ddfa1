//! `docker build` on a node, in turns with plain `buildah` on the same Dockerfile.

use std::fs;
use std::process::Command;

use docker_test::Docker;
use node_test::Node;
use testbed::Format;

use crate::containers::finish;
use crate::figure::{note, spread};
use crate::versus::timed;
use crate::{Effort, Outcome};

const DOCKERFILE: &str = "\
FROM base:1 AS first
ARG MIB
RUN dd if=/dev/urandom of=/data bs=1M count=$MIB
FROM base:1
RUN mkdir /app
COPY --from=first /data /app/
COPY Dockerfile /app/
";

pub(crate) fn run(effort: Effort) -> Outcome {
    let (rounds, mebibytes) = match effort {
        Effort::Full => (7, 50),
        Effort::Smoke => (1, 1),
    };
    let node = Node::start();
    let archive = node.archive(Format::DockerArchive);
    let _ = node.swarm(&["image", "load", "-i", &archive]).ok();
    let docker = Docker::at(&node.dir().join("run/docker.sock"));
    let dir = tempfile::tempdir()?;
    let context = dir.path().join("context");
    fs::create_dir(&context)?;
    // Plain buildah needs a base image with a history. The test image has none, and a build of it has one.
    fs::write(context.join("Dockerfile"), "FROM busybox:test\n")?;
    let mut base = docker.command(&["build", "--tag=base:1", "."]);
    seconds(base.env("DOCKER_BUILDKIT", "0").current_dir(&context));
    let archive = dir.path().join("base.tar").display().to_string();
    seconds(&mut docker.command(&["save", "--output", &archive, "base:1"]));
    fs::write(context.join("Dockerfile"), DOCKERFILE)?;
    let buildah = |words: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--mount", "--net", "buildah", "--storage-driver", "overlay"]);
        command.arg("--root").arg(dir.path().join("store"));
        command.arg("--runroot").arg(dir.path().join("run")).args(words);
        command
    };
    seconds(&mut buildah(&["pull", &format!("docker-archive:{archive}")]));

    note(format_args!("builds: n = {rounds} rounds, a layer of {mebibytes} MiB"));
    let argument = format!("--build-arg=MIB={mebibytes}");
    for (name, cache) in
        [("docker_build", "--no-cache=true"), ("docker_build_cached", "--no-cache=false")]
    {
        let words = ["build", "--tag=app", "--network=host", &argument, cache];
        let (mut times, mut ratios) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            let mut plain = buildah(&words);
            let least =
                seconds(plain.args(["--layers", "--pull=never", "."]).current_dir(&context));
            let mut ours = docker.command(&words);
            let time = seconds(ours.arg(".").env("DOCKER_BUILDKIT", "0").current_dir(&context));
            times.push(time);
            ratios.push(time / least);
        }
        spread(name, &mut times, "s");
        spread(&format!("{name}_to_buildah"), &mut ratios, "ratio");
    }
    Ok(())
}

fn seconds(command: &mut Command) -> f64 {
    timed(|| finish(command))
}
