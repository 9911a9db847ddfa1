//! `docker build` on a node, in turns with a real Docker Engine.
//!
//! Both have BuildKit 0.13. The node's is compiled without optimization, which counts against Swarm.

use std::fs;

use docker_test::{Docker, Dockerd, Release, Storage, plugins};
use node_test::Node;
use testbed::Format;

use crate::containers::finish;
use crate::figure::{note, spread};
use crate::versus::timed;
use crate::{Effort, Outcome};

const DOCKERFILE: &str = "\
FROM busybox:test AS first
ARG MIB
RUN dd if=/dev/urandom of=/data bs=1M count=$MIB
FROM busybox:test
RUN mkdir /app
COPY --from=first /data /app/
COPY source /app/
";

pub(crate) fn run(effort: Effort) -> Outcome {
    let (rounds, mebibytes) = match effort {
        Effort::Full => (7, 50),
        Effort::Smoke => (1, 1),
    };
    let node = Node::start();
    node.mount_run_dirs();
    node.load_builder();
    let dockerd = Dockerd::start(Release::Stable, Storage::Disk);
    let swarm = Docker::at(&node.dir().join("run/docker.sock"));
    let docker = Docker::at(&dockerd.socket());
    let context = tempfile::tempdir()?;
    let source = context.path().join("source");
    fs::write(context.path().join("Dockerfile"), DOCKERFILE)?;
    fs::write(&source, "")?;
    let argument = format!("--build-arg=MIB={mebibytes}");
    let build = |engine: &Docker, cache: &str| {
        let mut command = engine.command(&["build", "--quiet", "--tag=app", &argument, cache, "."]);
        command.env("DOCKER_CONFIG", plugins()).env("BUILDX_CONFIG", node.dir().join("buildx"));
        timed(|| finish(command.current_dir(&context)))
    };
    // The first build starts the builder, which copies the base.
    for engine in [&swarm, &docker] {
        let _ = engine.run(&["load", "--input", &node.archive(Format::DockerArchive)]).ok();
        build(engine, "--no-cache=true");
    }

    note(format_args!("builds: n = {rounds} rounds in turns, a layer of {mebibytes} MiB"));
    for (name, cache, is_edited) in [
        ("docker_build", "--no-cache=true", false),
        ("docker_build_cached", "--no-cache=false", false),
        ("docker_build_edited", "--no-cache=false", true),
    ] {
        let mut ours = Vec::<f64>::new();
        let mut theirs = Vec::<f64>::new();
        for round in 0..rounds {
            if is_edited {
                fs::write(&source, format!("{round}"))?;
            }
            let mut turns = [(&swarm, &mut ours), (&docker, &mut theirs)];
            // Neither daemon always follows the other.
            turns.rotate_left(round % 2);
            for (engine, times) in turns {
                times.push(build(engine, cache));
            }
        }
        let mut ratios: Vec<f64> = ours.iter().zip(&theirs).map(|(a, b)| a / b).collect();
        spread(name, &mut ours, "s");
        spread(&format!("{name}_to_docker"), &mut ratios, "ratio");
    }
    Ok(())
}
