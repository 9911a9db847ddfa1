//! `docs/reference/docker-compatibility.md` says what the code does.

use std::fmt::Write;
use std::path::Path;

use crate::routes::{Support, endpoints};

const HEAD: &str = "\
# Docker compatibility

Swarm serves the Docker Engine API for a cluster and its tasks, versions 1.24 to 1.52. These clients are
tested without changes: the `docker` command line 20.10 and 28 with `docker stack deploy`, docker-py,
aiodocker, dockerode, Ansible's `community.docker` modules for swarm mode, Testcontainers for Python and Node.js,
Prometheus' service discovery, Traefik's swarm provider, and Portainer's agent. [Traefik and Portainer](../guides/own-proxy.md)
says how to run these.

- The socket is `/run/swarm/docker.sock`, and also `/var/run/docker.sock` where no Docker Engine has it.
  `swarm daemon --docker-socket PATH|none` changes that.
- Managers also serve it on their port 2377, to [users](../guides/users.md#the-docker-command) with a certificate.
- A container that mounts `/var/run/docker.sock` gets a socket of its own with the API of its node, also where a
  Docker Engine runs. The socket works again after a restart of the daemon; calls in between wait up to 30 s.
- That socket has an admin's rights, unless the label `swarm.api` says `read` or `deploy`: see
  [the rights of a container](../guides/own-proxy.md#the-rights-of-a-container).
- Services that mount `/var/lib/docker/volumes` get the volumes of their node, in the same layout.
- A manager serves everything. A worker serves its own containers, images and volumes.
- Unlike in Docker, a task with a `single` [volume](volumes.md) waits for the node of that volume. Labels for backups and
  standby copies also work in `docker stack deploy`. Moves, restores and failovers need `swarm volume`.
- Unlike in Docker, `docker stack deploy` and any other update start a service again that has given up. A new number of
  replicas does so only if no task serves.
- Unlike in Docker, an update that leaves the tasks of a job as they are, such as `--label-add` or a repeated
  `docker stack deploy`, doesn't run a completed job again. Use `docker service update --force`.
- Unlike in Docker, a task of a stack resolves the short names and aliases of another stack's service only if that service
  has the label `swarm.dns.shared=true`. The full name, `STACK_SERVICE`, always works.
- `docker run` works on every node, in a cluster or not. These containers belong to their node: it restarts them by
  their policy, also after a restart of the daemon or the host. `docker compose` 2.26 works with them, and so only on one node;
  `swarm up` deploys a compose file to the cluster.
  [Networks](../guides/networks.md#networks-of-one-node) says what their networks do.
- `docker build`, `docker buildx` and `docker compose build` use the [BuildKit of the node](../guides/images.md#build-images).
- Testcontainers needs `TESTCONTAINERS_RYUK_DISABLED=true` where its helper's image cannot be pulled.
- Containers of services are tasks.
  `docker stop` and `rm --force` stop a container. Its service starts another one, unless its restart condition is
  `none`. On a manager this counts as no attempt; on a worker the restart policy decides. For such a service of
  `swarm up` both are refused, because Compose would leave the container stopped.
  `docker kill` sends the signal. On a manager, `docker restart` replaces the container under every policy, except in
  jobs. On a worker, it needs the restart condition `any` without a limit of attempts.
- A container's id is `c`, its task's id in hexadecimal, and zeros up to Docker's 64 digits. The first 12 digits are
  the default [host name](services.md#host-names), and the `c` keeps resolvers from reading that name as an IPv4 address.
- `docker version` shows the engine version 29.0.0, which belongs to API 1.52, and the version of Swarm beside it.
  A path without a version gets the answer of 1.51.
- A field of a service that Swarm does not support is refused with status 501 and its name.
- A stream such as `docker logs -f` ends when it has been quiet for 2 s after its client closed the connection, or only its
  sending side. `attach` and `exec` end when both sides are closed; on port 2377, it takes up to 90 s to notice that.
- As in Docker, the command of `docker exec` continues when its client leaves. Its input ends, which is Ctrl-D for a terminal.
  Until it exits, it counts for the node's limit of 64 commands, or 16 for a deployer.
- After the client of `attach` has left, the container has 30 s to read the remaining input.
- The URL and the headers of a request may have 256 KiB together; Docker allows 1 MiB.
- If several nodes have the same host name, constraints on `node.hostname` select only the first one.

This table is made from the code: `SWARM_WRITE_DOCS=1 cargo test -p swarm-docker documentation`.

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
