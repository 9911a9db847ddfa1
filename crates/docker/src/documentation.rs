//! `docs/reference/docker-compatibility.md` says what the code does.

use std::fmt::Write;
use std::path::Path;

use crate::routes::{Support, endpoints};

const HEAD: &str = "\
# Docker compatibility

Swarm serves the Docker Engine API, versions 1.24 to 1.52, and reports the engine version 29.0.0. A path without a
version gets 1.51. These clients are tested unmodified: `docker` 20.10 and 28, `docker compose` 2.26, docker-py,
aiodocker, dockerode, Ansible's `community.docker`, Testcontainers for Python and Node.js, Prometheus' service
discovery, and [Traefik and Portainer](../guides/own-proxy.md). Testcontainers needs `TESTCONTAINERS_RYUK_DISABLED=true`
if it can't pull its helper.

## Sockets

The API is at `/run/swarm/docker.sock`, at `/var/run/docker.sock` unless a Docker Engine has that, and on the managers'
port 2377 for [users](../guides/users.md). A worker serves only its own containers, images and volumes.

A container that mounts `/var/run/docker.sock` gets its own socket, with an admin's rights unless
[`swarm.api`](permissions.md#clients-in-containers) limits them. Its calls wait up to 30 s while the daemon restarts. A
service that mounts `/var/lib/docker/volumes` gets its node's volumes.

## Services

- An unsupported field is refused by name, with status 501.
- A task with a `single` [volume](volumes.md) waits for that volume's node. Backup and standby labels work in
  `docker stack deploy`, but moves, restores and failovers need `swarm volume`.
- Any update restarts a service that has given up. Scaling does so only if no task serves.
- A completed job runs again only if an update changes its tasks, or has `--force`.
- Another stack's short names resolve only with `swarm.dns.shared=true`. `STACK_SERVICE` always works.
- `docker stop` and `rm --force` make the service replace the container, unless its restart condition is `none`; under
  `swarm up`, they are then refused. On a manager, this doesn't count as a restart attempt.
- On a manager, `docker restart` replaces any container except a job's. On a worker, it needs the restart condition
  `any` with unlimited attempts.
- A container's id is `c` and its task's id in hexadecimal, padded to 64 digits.

## Containers and connections

- `docker run`, `docker compose` and `docker build` work on any node, in a cluster or not, but only on that node.
  `swarm up` deploys a compose file to the cluster.
- A stream such as `docker logs -f` ends after 2 s of silence once its client has closed its sending side. `attach` and
  `exec` end when both sides are closed, which takes up to 90 s to notice on port 2377.
- As in Docker, `docker exec` continues when its client leaves. A node runs up to 64 such commands, or 16 for a
  deployer.
- After an `attach` client leaves, the container has 30 s to read the remaining input.
- A request's URL and headers may total 256 KiB.

## Endpoints

<!-- SWARM_WRITE_DOCS=1 cargo test -p swarm-docker documentation -->

| endpoint | support | note |
|---|---|---|
";

#[test]
fn the_documentation_has_every_endpoint() {
    let mut expected = HEAD.to_owned();
    for endpoint in endpoints() {
        let (support, note) = match endpoint.support {
            Support::Served => ("yes", ""),
            Support::Differs(how) => ("differs", how),
            Support::Refused(why) => ("no", why),
        };
        let name = format!("`{} {}`", endpoint.method, endpoint.path);
        writeln!(expected, "| {name} | {support} | {note} |").unwrap();
    }
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/docker-compatibility.md");
    // The suite `parity` makes the rest of the page.
    let page = std::fs::read_to_string(&path).unwrap_or_default();
    expected += page.find("\n## Differences on purpose\n").map_or("", |start| &page[start..]);
    if std::env::var_os("SWARM_WRITE_DOCS").is_some() {
        std::fs::write(&path, &expected).unwrap();
    }

    let written = std::fs::read_to_string(&path).unwrap_or_default();

    assert_eq!(written, expected, "run this test with SWARM_WRITE_DOCS=1");
}
