//! Each honoured key has a value that is not the default, and the value is in the specs.

use std::collections::BTreeSet;

use super::tests::honoured;
use crate::Dialect;
use crate::tests::{client, read_as};

/// Keys whose effect other tests show, or that have none: images are not built, all ports are exposed,
/// and names of ports are for people.
const ELSEWHERE: [&str; 12] = [
    "include.*.path",
    "include.*.project_directory",
    "services.*.build",
    "services.*.depends_on.*.required",
    "services.*.env_file.*.required",
    "services.*.expose",
    "services.*.extends.file",
    "services.*.extends.service",
    "services.*.ports.*.app_protocol",
    "services.*.ports.*.name",
    "services.*.profiles",
    "services.*.volumes_from",
];

/// An example key with its value, and the part of the specs that it causes.
type Example = (&'static str, &'static str);

const FILE_REFERENCE: &[Example] = &[
    ("gid: 1", r#"gid: "1""#),
    ("mode: 9", "mode: 9"),
    ("target: /x", r#"FileTarget { name: "/x""#),
    ("uid: 1", r#"uid: "1""#),
];

const DEVICE_REQUEST: &[Example] = &[
    ("capabilities: [video]", r#"capabilities: ["video"#),
    ("count: 7", "count: 7"),
    ("device_ids: [GPU-a]", r#"ids: ["GPU-a"]"#),
];

const ROLLOUT: &[Example] = &[
    ("delay: 9s", "delay: 9s"),
    ("failure_action: continue", "failure_action: Continue"),
    ("failure_action: rollback", "failure_action: Rollback"),
    ("max_failure_ratio: 0.5", "max_failure_millionths: 500000"),
    ("monitor: 9s", "monitor: 9s"),
    ("order: start-first", "order: StartFirst"),
    ("parallelism: 9", "parallelism: 9"),
];

/// Each entry has the path of a mapping, a service or file that contains the mapping, and examples. The
/// test puts each example in place of `@`.
const EXAMPLES: &[(&str, &str, &[Example])] = &[
    (
        "services.*",
        "@",
        &[
            ("cap_add: [SYS_TIME]", r#"capability_add: ["CAP_SYS_TIME"]"#),
            ("cap_drop: [CHOWN]", r#"capability_drop: ["CAP_CHOWN"]"#),
            ("command: run", r#"args: ["run"]"#),
            ("configs: [c]", r#"configs: [("s_c", FileTarget { name: "c""#),
            ("container_name: x", r#"aliases: ["x", "a"]"#),
            ("cpu_period: 50000, cpu_quota: 25000", "limits: Limits { nano_cpus: 500000000"),
            ("cpu_quota: 50000", "limits: Limits { nano_cpus: 500000000"),
            ("cpus: 0.5", "limits: Limits { nano_cpus: 500000000"),
            (
                "depends_on: [b]",
                r#"Dependency { service: "s_b", condition: Started, restart: false }"#,
            ),
            ("deploy: {replicas: 2}", "replicas: 2"),
            (
                "devices: ['/dev/a:/dev/b:r']",
                r#"Device { source: "/dev/a", target: "/dev/b", permissions: "r" }"#,
            ),
            ("gpus: all", "count: -1"),
            ("runtime: nvidia", r#"driver: "nvidia""#),
            ("dns: 192.0.2.1", r#"nameservers: ["192.0.2.1"]"#),
            ("dns_opt: ['ndots:1']", r#"options: ["ndots:1"]"#),
            ("dns_search: example.org", r#"search: ["example.org"]"#),
            ("entrypoint: run", r#"command: ["run"]"#),
            ("env_file: up.env", r#""PW=a b""#),
            ("environment: {A: 1}", r#"env: ["A=1"]"#),
            ("extends: b", r#"args: ["b"]"#),
            ("extra_hosts: ['x:192.0.2.1']", r#"hosts: ["192.0.2.1 x"]"#),
            ("group_add: [video]", r#"groups: ["video"]"#),
            ("healthcheck: {test: run}", r#"test: ["CMD-SHELL", "run"]"#),
            ("hostname: x", r#"hostname: "x""#),
            ("image: x", r#"image: "x""#),
            ("init: true", "init: Some(true)"),
            ("ipc: host", r#"ipc: "host""#),
            ("isolation: process", "isolation: Process"),
            ("labels: {x: y}", r#""com.docker.stack.namespace": "s", "x": "y"}, command"#),
            (
                "links: ['b:x']",
                r#"Dependency { service: "s_b", condition: Started, restart: false }"#,
            ),
            ("logging: {driver: local}", r#"log_driver: Some(Driver { name: "local""#),
            ("mem_limit: 1g", "limits: Limits { nano_cpus: 0, memory_bytes: 1073741824"),
            (
                "mem_reservation: 1g",
                "reservations: Reservations { nano_cpus: 0, memory_bytes: 1073741824",
            ),
            ("memswap_limit: 2g, mem_limit: 1g", "swap_bytes: Some(1073741824)"),
            ("memswap_limit: -1", "swap_bytes: Some(-1)"),
            ("network_mode: none", r#"Attachment { network: "none""#),
            ("networks: [n]", r#"Attachment { network: "s_n""#),
            ("oom_score_adj: 9", "oom_score_adj: 9"),
            ("pid: host", r#" pid: "host""#),
            ("pids_limit: 9", "pids: 9"),
            (
                "platform: linux/arm64",
                r#"["node.platform.os==linux", "node.platform.arch==aarch64"]"#,
            ),
            ("ports: ['80:81']", "protocol: Tcp, target: 81, published: 80, mode: Ingress"),
            ("privileged: true", "privileged: true"),
            ("pull_policy: always", "always_pulls: true"),
            ("pull_policy: never", "never_pulls: true"),
            ("read_only: true", "read_only: true"),
            ("restart: always", "condition: Any"),
            ("restart: 'on-failure:9'", "condition: OnFailure"),
            ("scale: 2", "replicas: 2"),
            ("secrets: [s]", r#"secrets: [("s_s", FileTarget { name: "s""#),
            ("security_opt: [no-new-privileges]", "no_new_privileges: true"),
            ("security_opt: ['apparmor:mine']", "apparmor_profile: \"mine\""),
            ("security_opt: ['seccomp=unconfined']", "seccomp: Some(Unconfined)"),
            ("shm_size: 1g", "shm_size_bytes: 1073741824"),
            ("stdin_open: true", "open_stdin: true"),
            ("stop_grace_period: 9s", "stop_grace_period: 9s"),
            ("stop_signal: SIGINT", r#"stop_signal: "SIGINT""#),
            ("sysctls: {net.core.somaxconn: 9}", r#"sysctls: {"net.core.somaxconn": "9"}"#),
            ("tmpfs: /x", r#"kind: Tmpfs, source: "", target: "/x""#),
            ("tmpfs: '/x:size=1k'", "size_bytes: 1024"),
            ("tmpfs: '/x:mode=011'", "mode: 9"),
            ("tmpfs: '/x:noexec,uid=1'", r#"options: [["noexec"], ["uid", "1"]]"#),
            ("tty: true", "tty: true"),
            ("ulimits: {nofile: 9}", r#"Ulimit { name: "nofile", soft: 9, hard: 9 }"#),
            ("user: x", r#" user: "x""#),
            ("userns_mode: host", r#"userns_mode: "host""#),
            ("volumes: ['v:/v']", r#"kind: Volume, source: "s_v", target: "/v""#),
            ("working_dir: /x", r#" dir: "/x""#),
        ],
    ),
    ("services.*.configs.*", "configs: [{source: c, @}]", FILE_REFERENCE),
    ("services.*.configs.*", "configs: [{@}]", &[("source: c", r#"configs: [("s_c""#)]),
    ("services.*.secrets.*", "secrets: [{source: s, @}]", FILE_REFERENCE),
    ("services.*.secrets.*", "secrets: [{@}]", &[("source: s", r#"secrets: [("s_s""#)]),
    (
        "services.*.depends_on.*",
        "depends_on: {b: {@}}",
        &[("condition: service_healthy", "condition: Healthy"), ("restart: true", "restart: true")],
    ),
    (
        "services.*.deploy",
        "deploy: {@}",
        &[
            ("endpoint_mode: dnsrr", "mode: DnsRr"),
            ("labels: {x: y}", r#""swarm.health.restart": "false", "x": "y"}"#),
            ("mode: global", "mode: Global"),
            ("mode: global-job", "mode: GlobalJob"),
            ("mode: replicated-job", "mode: ReplicatedJob"),
            ("placement: {constraints: [node.id==a]}", r#"constraints: ["node.id==a"]"#),
            ("replicas: 2", "replicas: 2"),
            ("resources: {limits: {pids: 9}}", "pids: 9"),
            ("restart_policy: {delay: 9s}", "delay: 9s"),
            ("rollback_config: {parallelism: 9}", "rollback: Some(UpdateConfig { parallelism: 9"),
            ("update_config: {parallelism: 9}", "update: Some(UpdateConfig { parallelism: 9"),
        ],
    ),
    (
        "services.*.deploy.placement",
        "deploy: {placement: {@}}",
        &[
            ("constraints: [node.id==a]", r#"constraints: ["node.id==a"]"#),
            ("max_replicas_per_node: 2", "max_replicas: 2"),
            ("preferences: [{spread: node.labels.x}]", r#"Spread { descriptor: "node.labels.x" }"#),
        ],
    ),
    (
        "services.*.deploy.placement.preferences.*",
        "deploy: {placement: {preferences: [{@}]}}",
        &[("spread: node.labels.x", r#"Spread { descriptor: "node.labels.x" }"#)],
    ),
    (
        "services.*.deploy.resources",
        "deploy: {resources: {@}}",
        &[("limits: {pids: 9}", "pids: 9"), ("reservations: {memory: 1k}", "memory_bytes: 1024")],
    ),
    (
        "services.*.deploy.resources.limits",
        "deploy: {resources: {limits: {@}}}",
        &[
            ("cpus: 0.5", "limits: Limits { nano_cpus: 500000000"),
            ("memory: 1k", "limits: Limits { nano_cpus: 0, memory_bytes: 1024"),
            ("pids: 9", "pids: 9"),
        ],
    ),
    (
        "services.*.deploy.resources.reservations",
        "deploy: {resources: {reservations: {@}}}",
        &[
            ("cpus: 0.5", "reservations: Reservations { nano_cpus: 500000000"),
            ("memory: 1k", "reservations: Reservations { nano_cpus: 0, memory_bytes: 1024"),
            ("devices: [{capabilities: [gpu]}]", "count: -1"),
            ("generic_resources: [{discrete_resource_spec: {kind: a, value: 1}}]", "Discrete {"),
        ],
    ),
    (
        "services.*.deploy.resources.reservations.devices.*",
        "deploy: {resources: {reservations: {devices: [{driver: nvidia, @}]}}}",
        DEVICE_REQUEST,
    ),
    (
        "services.*.deploy.resources.reservations.devices.*",
        "deploy: {resources: {reservations: {devices: [{@}]}}}",
        &[("driver: amd", r#"driver: "amd""#)],
    ),
    ("services.*.gpus.*", "gpus: [{@}]", DEVICE_REQUEST),
    ("services.*.gpus.*", "gpus: [{@}]", &[("driver: amd", r#"driver: "amd""#)]),
    (
        "services.*.deploy.resources.reservations.generic_resources.*",
        "deploy: {resources: {reservations: {generic_resources: [{@}]}}}",
        &[("discrete_resource_spec: {kind: a, value: 1}", "Discrete {")],
    ),
    (
        "services.*.deploy.resources.reservations.generic_resources.*.discrete_resource_spec",
        "deploy: {resources: {reservations: {generic_resources: [{discrete_resource_spec: {@}}]}}}",
        &[("kind: fpga, value: 1", r#"kind: "fpga""#), ("value: 7, kind: a", "value: 7")],
    ),
    (
        "services.*.deploy.restart_policy",
        "deploy: {restart_policy: {@}}",
        &[
            ("condition: on-failure", "condition: OnFailure"),
            ("delay: 9s", "delay: 9s"),
            ("max_attempts: 9", "max_attempts: 9"),
            ("window: 9s", "window: 9s"),
        ],
    ),
    ("services.*.deploy.rollback_config", "deploy: {rollback_config: {@}}", ROLLOUT),
    ("services.*.deploy.update_config", "deploy: {update_config: {@}}", ROLLOUT),
    (
        "services.*.devices.*",
        "devices: [{source: /a, target: /a, @}]",
        &[("permissions: r", r#"permissions: "r""#)],
    ),
    ("services.*.devices.*", "devices: [{source: /a, @}]", &[("target: /b", r#"target: "/b""#)]),
    ("services.*.devices.*", "devices: [{@}]", &[("source: /a", r#"source: "/a""#)]),
    (
        "services.*.env_file.*",
        "env_file: [{path: raw.env, @}]",
        &[("format: raw", r#""RAW=\"a\"""#)],
    ),
    ("services.*.env_file.*", "env_file: [{@}]", &[("path: up.env", r#""PW=a b""#)]),
    (
        "services.*.healthcheck",
        "healthcheck: {test: run, @}",
        &[
            ("interval: 9s", "interval: 9s"),
            ("retries: 9", "retries: 9"),
            ("start_interval: 9s", "start_interval: 9s"),
            ("start_period: 9s", "start_period: 9s"),
            ("timeout: 9s", "timeout: 9s"),
        ],
    ),
    (
        "services.*.healthcheck",
        "healthcheck: {@}",
        &[("disable: true", r#"test: ["NONE"]"#), ("test: [CMD, run]", r#"test: ["CMD", "run"]"#)],
    ),
    (
        "services.*.logging",
        "logging: {@}",
        &[
            ("driver: local", r#"log_driver: Some(Driver { name: "local""#),
            ("options: {max-size: 1m}", r#"options: {"max-size": "1m"}"#),
        ],
    ),
    (
        "services.*.networks.*",
        "networks: {n: {@}}",
        &[
            ("aliases: [x]", r#"aliases: ["x", "a"]"#),
            ("ipv4_address: 192.0.2.9", r#"addresses: ["192.0.2.9"]"#),
            ("ipv6_address: 'fd00::9'", r#"addresses: ["fd00::9"]"#),
        ],
    ),
    (
        "services.*.ports.*",
        "ports: [{target: 80, @}]",
        &[
            ("host_ip: 127.0.0.1", "host_ip: Some(127.0.0.1)"),
            ("mode: host", "mode: Host"),
            ("protocol: sctp", "protocol: Sctp"),
            ("protocol: udp", "protocol: Udp"),
            ("published: 81", "published: 81"),
        ],
    ),
    ("services.*.ports.*", "ports: [{@}]", &[("target: 81", "target: 81")]),
    (
        "services.*.ulimits.*",
        "ulimits: {nofile: {@}}",
        &[("hard: 9", "hard: 9"), ("soft: 9", "soft: 9")],
    ),
    (
        "services.*.volumes.*",
        "volumes: [{type: volume, target: /v, @}]",
        &[
            ("consistency: cached", "consistency: Cached"),
            ("read_only: true", r#"target: "/v", read_only: true"#),
            ("source: v", r#"source: "s_v""#),
            ("volume: {nocopy: true}", "no_copy: true"),
        ],
    ),
    (
        "services.*.volumes.*",
        "volumes: [{type: bind, source: /b, target: /v, @}]",
        &[("bind: {propagation: shared}", "propagation: Shared")],
    ),
    (
        "services.*.volumes.*",
        "volumes: [{type: tmpfs, target: /v, @}]",
        &[("tmpfs: {size: 1k}", "size_bytes: 1024")],
    ),
    ("services.*.volumes.*", "volumes: [{type: tmpfs, @}]", &[("target: /w", r#"target: "/w""#)]),
    ("services.*.volumes.*", "volumes: [{target: /v, @}]", &[("type: tmpfs", "kind: Tmpfs")]),
    (
        "services.*.volumes.*.bind",
        "volumes: [{type: bind, source: /b, target: /v, bind: {@}}]",
        &[
            ("create_host_path: true", "create_mountpoint: true"),
            ("create_host_path: false", "create_mountpoint: false"),
            ("propagation: shared", "propagation: Shared"),
        ],
    ),
    (
        "services.*.volumes.*.tmpfs",
        "volumes: [{type: tmpfs, target: /v, tmpfs: {@}}]",
        &[("mode: 9", "mode: 9"), ("size: 1k", "size_bytes: 1024")],
    ),
    (
        "services.*.volumes.*.volume",
        "volumes: [{type: volume, source: v, target: /v, volume: {@}}]",
        &[("nocopy: true", "no_copy: true"), ("subpath: x", r#"subpath: "x""#)],
    ),
    (
        "configs.*",
        "configs: {c: {content: x, @}}",
        &[
            (
                "labels: {x: y}",
                r#"name: "s_c", labels: {"com.docker.stack.namespace": "s", "x": "y"}"#,
            ),
            ("name: x", r#"ConfigSpec { annotations: Annotations { name: "x""#),
            ("template_driver: x", r#"templating: Some(Driver { name: "x""#),
        ],
    ),
    (
        "configs.*",
        "configs: {c: {@}}",
        &[
            ("content: yz", "data: [121, 122]"),
            ("environment: WORD", "data: [119, 111, 114, 100]"),
            ("external: true", r#"configs: [External("c")]"#),
            ("file: raw.env", "data: [82, 65, 87, 61"),
        ],
    ),
    ("configs.*.external", "configs: {c: {external: {@}}}", &[("name: x", r#"[External("x")]"#)]),
    (
        "secrets.*",
        "secrets: {s: {driver: x, @}}",
        &[
            ("driver_opts: {x: y}", r#"options: {"x": "y"}"#),
            (
                "labels: {x: y}",
                r#"name: "s_s", labels: {"com.docker.stack.namespace": "s", "x": "y"}"#,
            ),
            ("name: x", r#"SecretSpec { annotations: Annotations { name: "x""#),
            ("template_driver: x", r#"templating: Some(Driver { name: "x""#),
        ],
    ),
    (
        "secrets.*",
        "secrets: {s: {@}}",
        &[
            ("driver: x", r#"driver: Some(Driver { name: "x""#),
            ("environment: WORD", "data: Sensitive(4 bytes)"),
            ("external: true", r#"secrets: [External("s")]"#),
            ("file: raw.env", "data: Sensitive(8 bytes)"),
        ],
    ),
    ("secrets.*.external", "secrets: {s: {external: {@}}}", &[("name: x", r#"[External("x")]"#)]),
    (
        "networks.*",
        "networks: {n: {@}}",
        &[
            ("attachable: true", "attachable: true"),
            ("driver: x", r#"driver: Driver { name: "x""#),
            ("driver_opts: {x: y}", r#"options: {"x": "y"}"#),
            ("enable_ipv6: true", "ipv6: true"),
            ("external: true", r#"networks: [External("n")]"#),
            ("internal: true", "internal: true"),
            ("ipam: {driver: x}", r#"IpamSpec { driver: Driver { name: "x""#),
            (
                "labels: {x: y}",
                r#"name: "s_n", labels: {"com.docker.stack.namespace": "s", "x": "y"}"#,
            ),
            ("name: x", r#"NetworkSpec { annotations: Annotations { name: "x""#),
        ],
    ),
    ("networks.*.external", "networks: {n: {external: {@}}}", &[("name: x", r#"[External("x")]"#)]),
    (
        "networks.*.ipam",
        "networks: {n: {ipam: {@}}}",
        &[
            ("config: [{subnet: 192.0.2.0/24}]", "addr: 192.0.2.0, prefix: 24"),
            ("driver: x", r#"IpamSpec { driver: Driver { name: "x""#),
        ],
    ),
    (
        "networks.*.ipam.config.*",
        "networks: {n: {ipam: {config: [{subnet: 192.0.2.0/24, @}]}}}",
        &[
            ("aux_addresses: {x: 192.0.2.9}", r#"reserved: {"x": 192.0.2.9}"#),
            ("gateway: 192.0.2.9", "gateway: Some(192.0.2.9)"),
            ("ip_range: 192.0.2.0/25", "prefix: 25"),
        ],
    ),
    (
        "networks.*.ipam.config.*",
        "networks: {n: {ipam: {config: [{@}]}}}",
        &[("subnet: 192.0.2.0/24", "addr: 192.0.2.0, prefix: 24")],
    ),
    (
        "volumes.*",
        "volumes: {v: {@}}",
        &[
            ("driver: x", r#"driver: Some(Driver { name: "x""#),
            ("driver_opts: {x: y}", r#"options: {"x": "y"}"#),
            ("external: true", r#"source: "v""#),
            ("labels: {x: y}", r#"labels: {"com.docker.stack.namespace": "s", "x": "y"}, subpath"#),
            ("name: x", r#"source: "x""#),
        ],
    ),
    ("volumes.*.external", "volumes: {v: {external: {@}}}", &[("name: x", r#"source: "x""#)]),
];

/// The specs of a service with these keys, or of a file with them and a service that uses its network and
/// volume.
fn specs(mapping: &str, keys: &str) -> String {
    let is_service = mapping.starts_with("services");
    let text = if is_service {
        let image = if keys.contains("image:") { "" } else { "image: a, " };
        format!(
            "services: {{a: {{{image}{keys}}}, b: {{image: b, command: b}}}}
networks: {{n: {{enable_ipv6: true, ipam: {{config: [{{subnet: 'fd00::/64'}}]}}}}}}
volumes: {{v: }}
configs: {{c: {{content: x}}}}
secrets: {{s: {{environment: WORD}}}}"
        )
    } else {
        let top = |key: &str, value: &str| {
            if keys.starts_with(key) { String::new() } else { format!("{key}: {value}\n") }
        };
        let others = top("networks", "{n: }") + &top("volumes", "{v: }");
        format!("services: {{a: {{image: a, networks: [n], volumes: ['v:/v']}}}}\n{others}{keys}")
    };
    let stack = read_as(&text, Dialect::Compose).and_then(|project| project.stack("s", &client()));
    let stack = stack.unwrap_or_else(|error| panic!("{error}\n{text}"));
    if is_service { format!("{:?}", stack.services[0]) } else { format!("{stack:?}") }
}

#[test]
fn every_honoured_key_is_in_the_specs() {
    let mut tried = BTreeSet::new();
    let mut missing = Vec::new();
    for (mapping, frame, examples) in EXAMPLES {
        let without = if *frame == "@" { specs(mapping, "") } else { String::new() };
        for (example, expected) in *examples {
            let key = example.split(':').next().unwrap_or_default();
            tried.insert(format!("{mapping}.{key}"));
            let specs = specs(mapping, &frame.replace('@', example));
            if !specs.contains(expected) || without.contains(expected) {
                missing.push(format!("{mapping}: {example}: no {expected} in\n  {specs}"));
            }
        }
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));

    let honoured = honoured().filter(|path| path.contains('.'));
    let honoured = honoured.filter(|path| !ELSEWHERE.contains(&path.as_str()));
    assert_eq!(tried, honoured.collect::<BTreeSet<_>>());
}
