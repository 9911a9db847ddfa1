use crate::tests::{client, read_as};
use crate::{ComposeError, Dialect, Stack};

const DIALECTS: [Dialect; 2] = [Dialect::Compose, Dialect::Stack];

fn stack(services: &str, dialect: Dialect) -> Result<Stack, ComposeError> {
    let text = format!("services: {{{services}}}\nvolumes: {{v: }}\nnetworks: {{n: }}");
    read_as(&text, dialect)?.stack("s", &client())
}

#[test]
fn modes_name_the_service_in_its_stack() {
    for dialect in DIALECTS {
        let services =
            "a: {image: a, container_name: app, dns_search: x, network_mode: 'container:tunnel',
            pid: 'service:vpn', ipc: 'service:vpn'}, vpn: {image: b, container_name: tunnel}";
        let stack = stack(services, dialect).unwrap();

        let [app, vpn] = [0, 1].map(|index| stack.services[index].spec.task.container().unwrap());
        assert_eq!([&app.network_mode, &app.pid, &app.ipc], ["service:s_vpn"; 3]);
        assert_eq!(vpn.ipc, "shareable");
        assert_eq!(stack.services[0].networks, []);
        assert!(
            stack.warnings.iter().all(|it| !it.contains("unsupported")),
            "{:?}",
            stack.warnings
        );
    }
}

#[test]
fn volumes_from_gives_the_same_mounts() {
    for dialect in DIALECTS {
        let services = "a: {image: a, volumes_from: ['b:ro'], volumes: ['/srv/a:/own']},
            b: {image: b, volumes_from: ['container:data'], volumes: ['/srv/b:/own', 'v:/v']},
            c: {image: c, container_name: data, volumes: [/var/db], tmpfs: /tmp}";
        let stack = stack(services, dialect).unwrap();

        let mounts = [0, 1, 2].map(|index| {
            let mounts = stack.services[index].spec.task.container().unwrap().mounts.iter();
            let mode = |read_only| if read_only { ":ro" } else { "" };
            let mounts =
                mounts.map(|it| format!("{}:{}{}", it.source, it.target, mode(it.read_only)));
            mounts.collect::<Vec<_>>().join(" ")
        });
        let expected = [
            "/srv/a:/own s_v:/v:ro s_c.1.var-db:/var/db:ro",
            "/srv/b:/own s_v:/v s_c.1.var-db:/var/db",
            if dialect == Dialect::Stack { "s_c.1.var-db:/var/db :/tmp" } else { ":/var/db :/tmp" },
        ];
        assert_eq!(mounts, expected);
    }
}

#[test]
fn impossible_sharing_is_refused_with_its_key() {
    let joins = "network_mode: 'service:b'";
    for (own, other, expected) in [
        ("network_mode: 'service:x'", "", "a.network_mode: there is no service \"x\""),
        ("pid: 'container:x'", "", "a.pid: no service of this file has the container_name"),
        ("ipc: 'service:a'", "", "a.ipc: the services join each other"),
        (joins, "pid: 'service:a'", "a.network_mode: the services join each other"),
        (format!("{joins}, pid: 'service:c'").as_str(), "", "a.pid: a service can join only one"),
        (format!("{joins}, ports: ['80:80']").as_str(), "", "a.ports: conflicts with network_mode"),
        (format!("{joins}, networks: [n]").as_str(), "", "a.networks: conflicts with network_mode"),
        (format!("{joins}, hostname: x").as_str(), "", "a.hostname: conflicts with network_mode"),
        (format!("{joins}, dns: 10.0.0.1").as_str(), "", "a.dns: conflicts with network_mode"),
        (
            format!("{joins}, extra_hosts: ['x:10.0.0.1']").as_str(),
            "",
            "a.extra_hosts: conflicts with",
        ),
        (
            "volumes_from: [b]",
            "volumes: [/x], deploy: {replicas: 2}",
            "each replica of b has its own",
        ),
        ("volumes_from: [b]", "", "a.volumes_from: service b has no volumes"),
        ("volumes_from: [b]", "volumes_from: [a]", "b.volumes_from: the services take"),
    ] {
        for dialect in DIALECTS {
            let services =
                format!("a: {{image: a, {own}}}, b: {{image: b, {other}}}, c: {{image: c}}");
            let refusal = stack(&services, dialect).expect_err(own).to_string();
            assert!(refusal.contains(expected), "{own}: {refusal}");
        }
    }
}
