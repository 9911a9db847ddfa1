use swarm_types::NetworkId;
use swarm_types::spec::service::{DependencyCondition, PortConfig, PublishMode};

use super::*;
use crate::Object;
use crate::tests::{client, read_as};

fn up(text: &str) -> Stack {
    let project = read_as(text, Dialect::Compose);
    project.and_then(|it| it.stack("shop", &client())).unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn service_restarts_only_with_restart_policy() {
    let policy = |dialect, text: &str| {
        let text = format!("services: {{a: {{image: a, {text}}}}}");
        let stack = read_as(&text, dialect).unwrap().stack("shop", &client()).unwrap();
        let restart = &stack.services[0].spec.task.restart;
        (restart.condition, restart.replace_lost)
    };
    let never = (RestartCondition::None, true);
    let always = (RestartCondition::Any, false);
    for (text, expected) in [
        ("", never),
        ("restart: 'no'", never),
        ("restart: no", never),
        ("restart: unless-stopped", always),
        ("restart: on-failure", (RestartCondition::OnFailure, false)),
        ("deploy: {restart_policy: {delay: 1s}}", always),
    ] {
        assert_eq!(policy(Dialect::Compose, text), expected, "{text}");
    }
    assert_eq!(policy(Dialect::Stack, "restart: 'no'"), always);
}

#[test]
fn services_start_after_those_that_they_need() {
    let stack = up("services:
  api: {image: a, depends_on: [db, tool], links: ['cache:redis']}
  cache: {image: b}
  db: {image: b}
  tool: {image: b, deploy: {replicas: 0}}");

    let needed = stack.services[0].spec.depends_on.iter();
    let needed = needed.map(|it| (it.service.as_str(), it.condition));
    let started = DependencyCondition::Started;
    assert_eq!(needed.collect::<Vec<_>>(), [("shop_cache", started), ("shop_db", started)]);
}

#[test]
fn names_of_containers_and_links_resolve() {
    let stack = up("services:
  api: {image: a, links: ['db:database', db]}
  db: {image: b, container_name: my-db, networks: [back, front]}
  host: {image: b, container_name: x, network_mode: host, ports: ['80:80']}
networks: {back: {driver: bridge, driver_opts: {com.docker.network.bridge.name: br0}}, front: }");

    let [api, db, host] = &stack.services[..] else { panic!("{:?}", stack.services) };
    assert_eq!(api.networks[0].aliases, ["api"]);
    for network in &db.networks {
        assert_eq!(network.aliases, ["database", "my-db", "db"]);
    }
    assert_eq!((host.networks[0].network.as_str(), host.networks.len()), ("host", 1));
    let back = stack.networks.iter().find_map(|network| match network {
        Object::Own(spec) if spec.annotations.name == "shop_back" => Some(&spec.driver),
        _ => None,
    });
    assert_eq!(back, Some(&Default::default()), "bridge is the network that swarm makes");
    let [warning] = &stack.warnings[..] else { panic!("{:?}", stack.warnings) };
    assert!(warning.contains("bridge.name is ignored"), "{warning}");
}

#[test]
fn ipv6_address_in_the_mesh_gets_a_warning() {
    let text = "services: {a: {image: a, ports: ['[::]:80:80']}}";

    let warnings = read_as(text, Dialect::Compose).unwrap().warnings.join("\n");

    assert!(warnings.contains("ports.0: the routing mesh ignores the address ::"), "{warnings}");
}

#[test]
fn bind_creates_its_folder_and_expands_the_home_folder() {
    let stack = up("services:
  data: {image: a, volumes: ['./data:/data']}
  home: {image: a, volumes: ['~/x:/x:ro']}");

    let mount = &stack.services[0].spec.task.container().unwrap().mounts[0];
    assert!(
        mount.bind.as_ref().unwrap().create_mountpoint,
        "its folder is made when it is missing"
    );
    let home = &stack.services[1].spec.task.container().unwrap().mounts[0];
    assert_eq!(home.source, "/home/me/x");
}

#[test]
fn files_with_variables_are_read_as_dotenv() {
    let text = "services: {a: {image: a, environment: {OWN: own}, env_file:
        [up.env, later.env, {path: raw.env, format: raw}]}}";
    let stack = up(text);

    let env = &stack.services[0].spec.task.container().unwrap().env;
    let expected = ["EMPTY=", "LATER=a b-own", "OWN=own", "PW=a b", "RAW=\"a\"", "REF=word-a b"];
    assert_eq!(*env, expected);
}

#[test]
fn an_override_without_a_version_fits_any_file() {
    let source = |text: &str| crate::Source { name: "a".into(), text: text.into() };
    let files = vec![source("version: '2'\nservices: {a: {image: a}}"), source("services: {}")];
    let read = crate::load(files, "/project".as_ref(), &client(), Dialect::Compose, true);
    assert_eq!(read.unwrap().stack("s", &client()).unwrap().services.len(), 1);
}

#[test]
fn a_port_with_an_address_is_open_only_there() {
    let ports = |dialect, ports: &str| {
        let text = format!("services: {{db: {{image: a, ports: [{ports}]}}}}");
        let stack = read_as(&text, dialect)?.stack("s", &client())?;
        let ports = stack.services[0].spec.endpoint.ports.iter();
        let summary =
            |it: &PortConfig| (it.mode, it.host_ip.map(|ip| ip.to_string()), it.published);
        Ok::<_, crate::ComposeError>(ports.map(summary).collect::<Vec<_>>())
    };
    let local = [(PublishMode::Host, Some("127.0.0.1".to_owned()), 5432)];
    let open = [(PublishMode::Ingress, None, 5432)];
    for (text, expected) in [
        ("'127.0.0.1:5432:5432'", &local),
        ("{target: 5432, published: '5432', host_ip: 127.0.0.1}", &local),
        ("'0.0.0.0:5432:5432'", &open),
        ("'5432:5432'", &open),
    ] {
        assert_eq!(ports(Dialect::Compose, text).unwrap(), expected, "{text}");
        assert_eq!(ports(Dialect::Stack, text).unwrap(), expected, "{text}");
    }
    let only_ipv4 = ports(Dialect::Compose, "{target: 80, mode: host, host_ip: 0.0.0.0}").unwrap();
    assert!(format!("{only_ipv4:?}").contains("0.0.0.0"), "{only_ipv4:?}");
    let refusal = ports(Dialect::Compose, "'[::1]:80:80'").unwrap_err().to_string();
    assert!(refusal.contains("services.db.ports.0: ::1 is not supported yet"), "{refusal}");
}

#[test]
fn one_port_of_a_range_leads_to_all_containers() {
    let ports = |dialect, ports: &str| {
        let text = format!("services: {{web: {{image: a, ports: [{ports}]}}}}");
        let project = read_as(&text, dialect).unwrap();
        let stack = project.stack("s", &client()).unwrap();
        let ports = stack.services[0].spec.endpoint.ports.iter().map(|port| port.published);
        (ports.collect::<Vec<_>>(), project.warnings)
    };
    let warning = "services.web.ports.0: only port 8000 of the range is published: it balances \
                   requests over all containers";
    for dialect in [Dialect::Compose, Dialect::Stack] {
        let one = ports(dialect, "{target: 80, published: 8000-8002}");
        assert_eq!(one, (vec![8000], vec![warning.to_owned()]));
        assert_eq!(ports(dialect, "'8000-8001:80-81'"), (vec![8000, 8001], vec![]));
    }
    assert_eq!(ports(Dialect::Compose, "'8000-8002:80'").0, [8000]);
    // As with `docker stack deploy`.
    assert_eq!(ports(Dialect::Stack, "'8000-8002:80'").0, [8000, 8001, 8002]);
}

#[test]
fn a_fixed_address_is_that_of_the_service() {
    let text = "services: {dns: {image: a, networks: {n: {ipv4_address: 10.5.0.53}}}}
networks: {n: {ipam: {config: [{subnet: 10.5.0.0/24}]}}}";
    let ids =
        crate::Ids { networks: [("s_n".to_owned(), NetworkId::MIN)].into(), ..Default::default() };
    for (dialect, expected) in [(Dialect::Compose, vec!["10.5.0.53"]), (Dialect::Stack, vec![])] {
        let stack = read_as(text, dialect).unwrap().stack("s", &client()).unwrap();
        let spec = stack.services[0].bind(&ids).unwrap();
        assert_eq!(spec.task.networks[0].addresses, expected);
    }
}

#[test]
fn an_address_that_its_network_cannot_give_is_refused() {
    let v4 = "ipv4_address: 10.5.0.5";
    let v6 = "ipv6_address: 'fd00::5'";
    for (address, network, is_refused) in [
        (v4, "ipam: {config: [{subnet: 10.6.0.0/24}]}", true),
        (v4, "internal: true", false),
        (v6, "ipam: {config: [{subnet: 'fd00::/64'}]}", true),
        (v6, "enable_ipv6: true", true),
        (v6, "enable_ipv6: true, ipam: {config: [{subnet: 'fd00::/64'}]}", false),
        (v6, "external: true", false),
    ] {
        let text = "services: {a: {image: a, networks: {n: {ADDRESS}}}}\nnetworks: {n: {NETWORK}}";
        let text = text.replace("ADDRESS", address).replace("NETWORK", network);
        let stack = |dialect| read_as(&text, dialect).unwrap().stack("s", &client());
        let refusal = stack(Dialect::Compose).err().map(|it| it.to_string());
        let names_key = refusal.map(|it| it.contains("a.networks.n.ipv"));
        assert_eq!(names_key, is_refused.then_some(true), "{text}");
        assert!(stack(Dialect::Stack).is_ok(), "{text}");
    }
}

#[test]
fn unhealthy_tasks_are_kept_unless_a_label_says_otherwise() {
    for (dialect, text, expected) in [
        (Dialect::Compose, "", true),
        (Dialect::Compose, "labels: [swarm.health.restart=true]", false),
        (Dialect::Compose, "deploy: {labels: [swarm.health.restart=true]}", false),
        (Dialect::Stack, "", false),
        (Dialect::Stack, "labels: [swarm.health.restart=false]", true),
        (Dialect::Stack, "deploy: {labels: [swarm.health.restart=false]}", true),
    ] {
        let file = format!("services: {{a: {{image: a, {text}}}}}");
        let stack = read_as(&file, dialect).unwrap().stack("shop", &client()).unwrap();
        assert_eq!(stack.services[0].spec.keeps_unhealthy(), expected, "{dialect:?} {text}");
    }
}

#[test]
fn only_compose_records_the_parents_of_macvlan_networks() {
    let text = "services: {a: {image: a, networks: [lan, default]}, b: {image: a}}
networks: {lan: {driver: macvlan, driver_opts: {parent: eth0}}}";
    for (dialect, expected) in [(Dialect::Compose, ["eth0", ""]), (Dialect::Stack, ["", ""])] {
        let stack = read_as(text, dialect).unwrap().stack("s", &client()).unwrap();

        let fields = stack.services.iter().map(|it| &it.spec.annotations.fields);
        assert_eq!(Vec::from_iter(fields.map(|it| it.macvlan_parents.concat())), expected);
    }
}
