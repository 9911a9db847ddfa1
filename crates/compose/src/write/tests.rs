//! A file that is written for deployed services deploys the same services.

use swarm_types::IdSource;

use super::*;
use crate::convert::{Ids, Object, Stack};
use crate::tests::{client, read};

fn stack(text: &str) -> Stack {
    let project = read(text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    project.stack("shop", &client()).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// The objects that a deploy creates.
fn deployed(stack: &Stack) -> Objects {
    let mut ids = IdSource::seeded(1);
    let mut names = Ids::default();
    let mut objects = Objects::default();
    for network in &stack.networks {
        let spec = match network {
            Object::Own(spec) => spec.clone(),
            Object::External(name) => {
                let mut spec = NetworkSpec::default();
                spec.annotations.name.clone_from(name);
                spec
            }
        };
        let id = ids.draw();
        names.networks.insert(spec.annotations.name.clone(), id);
        objects.networks.insert(id, spec);
    }
    for config in &stack.configs {
        let Object::Own(spec) = config else { continue };
        names.configs.insert(spec.annotations.name.clone(), ids.draw());
        objects.configs.push(spec.clone());
    }
    for secret in &stack.secrets {
        if let Object::External(name) = secret {
            names.secrets.insert(name.clone(), ids.draw());
        }
    }
    let services = stack.services.iter();
    objects.services = services.map(|it| it.bind(&names).unwrap()).collect();
    objects
}

#[test]
fn a_written_file_deploys_the_same_services() {
    let text = r#"
services:
  web:
    image: web:1
    command: [sh, -c, "echo $$HOME"]
    environment: {PRICE: 5$$, "A-B": "", PLAIN: "yes"}
    extra_hosts: {db: 192.0.2.1}
    healthcheck: {test: run, interval: 10s, retries: 5}
    security_opt: [no-new-privileges]
    stop_grace_period: 1m30s
    ulimits: {nproc: 65535, nofile: {soft: 20000, hard: 40000}}
    ports: ["8080:80", {target: 53, published: 53, protocol: udp, mode: host}]
    networks: {default: , back: {aliases: [www]}, proxy: }
    configs: [{source: env, target: /etc/env, mode: 0400}]
    secrets: [{source: key, uid: "5"}]
    volumes:
      - data:/data:nocopy
      - logs:/logs
      - /cache
      - /srv:/srv:ro,shared
      - {type: tmpfs, target: /t, tmpfs: {size: 10000, mode: 0700}}
    deploy:
      replicas: 3
      labels: {traefik.enable: "true"}
      update_config: {parallelism: 0, order: start-first, max_failure_ratio: 0.25}
      resources: {limits: {cpus: "1.5", memory: 50M}, reservations: {cpus: "0.001"}}
      restart_policy: {condition: on-failure, delay: 1s, max_attempts: 3}
      placement: {constraints: [node.role==worker], preferences: [{spread: node.labels.az}]}
  agent: {image: web:1, networks: [host], deploy: {mode: global, endpoint_mode: dnsrr}}
  unchecked: {image: web:1, healthcheck: {disable: true}, networks: [bridge]}
  once: {image: web:1, deploy: {mode: replicated-job, replicas: 2}}
networks:
  back: {internal: true, driver_opts: {encrypted: ""}, ipam: {config: [{subnet: 10.5.0.0/24}]}}
  proxy: {external: true}
  host: {external: true, name: host}
  bridge: {external: true, name: bridge}
volumes: {data: {driver_opts: {type: tmpfs, device: tmpfs}, labels: {a: b}}, logs: {external: true}}
configs: {env: {file: raw.env, labels: {a: b}}}
secrets: {key: {external: true, name: shop_key}}
"#;
    let first = stack(text);
    let objects = deployed(&first);

    let written = objects.write("shop").unwrap();
    let again = written.replace("./configs/shop_env", "raw.env");
    let second = stack(&again);

    let sorted = |stack: &Stack| {
        let mut networks = stack.networks.clone();
        networks.sort_by_key(|network| format!("{network:?}"));
        networks
    };
    assert_eq!(deployed(&second).services, objects.services, "{written}");
    assert_eq!((sorted(&second), &second.configs), (sorted(&first), &first.configs), "{written}");
    assert_eq!(deployed(&second).write("shop").unwrap(), written);
}

#[test]
fn a_service_without_a_stack_keeps_its_name_on_its_networks() {
    let mut objects = deployed(&stack("services: {web: {image: web:1}}"));
    for service in &mut objects.services {
        service.annotations.name = "web".to_owned();
        service.annotations.labels.clear();
        swarm_types::labels::derive(service);
    }

    objects.adopt("others");

    assert_eq!(objects.stacks(), ["others"].into());
    let text = objects.write("others").unwrap();
    let others = read(&text).unwrap().stack("others", &client()).unwrap();
    let [service] = &others.services[..] else { panic!("{text}") };
    assert_eq!(service.spec.annotations.name, "others_web");
    assert_eq!(service.networks[0].network, "shop_default");
    assert!(service.networks[0].aliases.contains(&"web".to_owned()), "{text}");
}
